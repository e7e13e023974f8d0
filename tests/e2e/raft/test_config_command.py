"""`pg-witness config` on generated files, as people save them. PyYAML and Python's JSON parser judge the results."""

import json
import os
import pty
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest
import yaml
from framework import paths

pytestmark = pytest.mark.ours

SECRET = "0123 #a: \"b' \\ é😀"
SAVED = {
    "plain": lambda text: text.encode(),
    "bom-crlf": lambda text: text.replace("\n", "\r\n").encode("utf-8-sig"),
    "cr": lambda text: text.replace("\n", "\r").encode(),
    "utf-16": lambda text: text.encode("utf-16"),
    "no-final-newline": lambda text: text.rstrip().encode(),
}


def config(*words, status=0, **options):
    done = subprocess.run(
        [paths.pg_witness(), "config", *words], check=False, capture_output=True, text=True, timeout=60, **options
    )
    assert done.returncode == status, done
    return done.stderr if status else done.stdout


@pytest.fixture
def server(tmp_path):
    hosts = ["pg1=10.0.1.1", "pg2=10.0.2.1", "witness=10.0.3.9"]
    subprocess.run([paths.pg_witness(), "new-cluster", "orders", *hosts], cwd=tmp_path, check=True, capture_output=True)
    return tmp_path / "orders/pg1"


@pytest.mark.parametrize("saved", SAVED)
@pytest.mark.parametrize(
    ("name", "load", "section"), [("patroni.yml", yaml.safe_load, "etcd3"), ("pg-witness.json", json.loads, "probe")]
)
def test_secret_is_set_and_everything_else_is_kept(server, saved, name, load, section):
    file, link = server / name, server / "link"
    text = file.read_text()
    file.write_bytes(SAVED[saved](text))
    file.chmod(0o640)
    link.symlink_to(file)
    expected = load(text)
    old, expected[section]["password"] = expected[section]["password"], SECRET

    assert config("get", link, f"{section}.password") == f"{old}\n"
    assert config("set", link, f"{section}.password", input=f"{SECRET}\r\n").startswith("Changed")
    assert config("set", link, f"{section}.password", input=SECRET).startswith("Unchanged")
    assert load(file.read_text()) == expected == json.loads(config("get", link))
    assert [it for it in text.splitlines() if it not in file.read_text().splitlines()] == [
        it for it in text.splitlines() if old in it
    ]
    assert link.is_symlink() and file.stat().st_mode & 0o777 == 0o640


def test_added_keys_and_items_are_removed_without_a_trace(server):
    file, record = server / "patroni.yml", "bootstrap.dcs.postgresql.pg_hba=hostssl a b 10.0.4.1/32 ldap ldapport=1"
    text = file.read_text()
    config("set", file, "tags.nosync=true", "postgresql.parameters.cron.database_name=app")
    for _ in range(2):
        config("add", file, record)
    found = yaml.safe_load(file.read_text())
    assert found["tags"] == {"nosync": True} and found["postgresql"]["parameters"]["cron.database_name"] == "app"
    first, second, *_ = found["bootstrap"]["dcs"]["postgresql"]["pg_hba"]
    assert record.endswith(first) and second.startswith("local")
    config("remove", file, "tags", "postgresql.parameters.cron.database_name", record)
    assert file.read_text() == text


@pytest.mark.parametrize(
    ("words", "message"),
    [
        (["set", "log.level=debug", "probe.syncheck=true"], "did you mean sync_check?"),
        (["set", "probe.password=123"], "write a string in quotes"),
        (["set", "log.level=debug", "probe.password"], "a line of text on standard input"),
        (["set", "clusters.1.name=a"], "the list has no item 1"),
        (["add", "probe.allow=10.0.0.1"], "set the whole list"),
        (["get", "probe.allow"], "has no key probe.allow"),
    ],
)
def test_refusal_changes_nothing(server, words, message):
    file = server / "pg-witness.json"
    before = file.read_bytes(), sorted(server.iterdir())
    assert message in config(words[0], file, *words[1:], status=1, input="")
    assert (file.read_bytes(), sorted(server.iterdir())) == before


def test_concurrent_commands_lose_no_change(server):
    file = server / "patroni.yml"
    with ThreadPoolExecutor(6) as pool:
        list(pool.map(lambda it: config("set", file, f"tags.t{it}={it}"), range(6)))
    assert yaml.safe_load(file.read_text())["tags"] == {f"t{it}": it for it in range(6)}


def test_terminal_does_not_show_a_secret(server):
    file, (ours, theirs) = server / "patroni.yml", pty.openpty()
    command = [paths.pg_witness(), "config", "set", file, "etcd3.password"]
    with (
        subprocess.Popen(command, stdin=theirs, stdout=theirs, stderr=theirs) as process,
        open(ours, "r+b", 0) as terminal,
    ):
        assert terminal.read(1)
        terminal.write(b"hidden\n")
        assert process.wait(60) == 0 and b"hidden" not in terminal.read(4096)
    os.close(theirs)
    assert config("get", file, "etcd3.password") == "hidden\n"


def test_copy_sets_all_keys_or_none(server):
    source, file = server / "source.json", server / "pg-witness.json"
    source.write_text(json.dumps({"probe": {"password": SECRET}, "notify": {"syslog": ["udp://a:514"]}}))
    before = file.read_text()
    assert "has no key http" in config("copy", source, file, "notify", "http", status=1)
    assert file.read_text() == before
    config("copy", source, file, "notify", "probe.password")
    expected = json.loads(before) | {"notify": {"syslog": ["udp://a:514"]}}
    expected["probe"]["password"] = SECRET
    assert json.loads(file.read_text()) == expected
