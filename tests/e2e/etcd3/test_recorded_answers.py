"""The same requests in the same order get the same answers from pg-witness as they got from etcd.
`etcd-*`: the life of a cluster as Patroni 4.1.5 led it with that etcd, from its bootstrap to a `reinit`.
`patroni-*`: all that the client of that Patroni can ask, as `record.py` keeps it."""

import json

import pytest
from framework.paths import ROOT

from e2e.etcd3.stores import Names, PgWitness, has_written

#: One exchange a line, in the order of the server's revisions.
RECORDED = ROOT / "tests/data/etcd3"


def translated(request, etcd, ours):
    """The request with the numbers that `ours` has for what `etcd` numbered."""
    if isinstance(request, list):
        return [translated(part, etcd, ours) for part in request]
    if not isinstance(request, dict):
        return request
    names = {number: name for name, number in etcd.leases.items()}
    request = {name: translated(part, etcd, ours) for name, part in request.items()}
    for name in ("ID", "lease"):
        if name in request:
            request[name] = ours.leases.get(names.get(request[name]), "12345")
    if "mod_revision" in request:
        request["mod_revision"] = ours.revision(etcd.revisions[int(request["mod_revision"])])
    return request


@pytest.mark.parametrize("life", ["etcd-3.4.23", "etcd-3.5.16", "patroni-3.0.2", "patroni-3.0.4", "patroni-3.1.2",
                                  "patroni-3.2.2", "patroni-3.3.7"])
def test_a_recorded_life(tmp_path, life):
    etcd, ours = Names(), PgWitness(tmp_path)
    try:
        for number, line in enumerate((RECORDED / f"{life}.jsonl").read_text().splitlines()):
            exchange = json.loads(line)
            path, expected = exchange["path"], exchange["answer"]
            answer = ours.ask(path, translated(exchange["request"], etcd, ours))
            if path == "lease/grant":
                etcd.leases[f"lease-{number}"], ours.leases[f"lease-{number}"] = expected["ID"], answer["ID"]
            if has_written(path, expected):
                etcd.wrote(f"at-{number}", expected)
                ours.wrote(f"at-{number}", answer)
            assert ours.common(answer) == etcd.common(expected), f"exchange {number}: {line}"
    finally:
        ours.process.kill()
