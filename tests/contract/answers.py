"""Asks the program under test, and turns its answer into facts. `record` and the tests ask alike."""

import json
import os
import re
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path

from framework import paths
from framework.network import Machine

from .releases import Facts

TYPES = {dict: "object", list: "list", str: "text", bool: "truth", int: "number", float: "number"}


def fields(value: object, path: str = "") -> Iterator[str]:
    """Each field of a JSON value; with its type, unless it is null."""
    yield f"field {path}" + ("" if value is None else f": {TYPES[type(value)]}")
    if isinstance(value, dict):
        for key, inner in value.items():
            yield from fields(inner, f"{path}.{key}")
    elif isinstance(value, list):
        for inner in value:
            yield from fields(inner, f"{path}[]")


def of_text(text: str) -> Facts:
    """The fields of JSON, or the names and labels of metrics. Words for people may change."""
    if text.startswith("{"):
        return set(fields(json.loads(text)))
    samples = re.findall(r"^(\w+)(\{.*\})? \S+$", text, re.MULTILINE) if text.startswith("# ") else []
    return {fact for name, labels in samples
            for fact in [f"metric {name}", *(f"metric {name}: {label}" for label in re.findall(r'(\w+)="', labels))]}


def missing(recorded: Facts, found: Facts) -> Facts:
    """The recorded facts that an answer lacks. A field that was null may have any type now."""
    return recorded - found - {fact.partition(": ")[0] for fact in found if fact.startswith("field ")}


def command(machine: Machine, line: str, folder: Path) -> Facts:
    """The exit status of a command line, the fields of what it prints, and the files that `new-cluster` writes."""
    with tempfile.TemporaryDirectory(dir=folder) as home:
        child = machine.do(lambda: subprocess.Popen(
            [os.path.abspath(paths.pg_witness()), *line.split()], cwd=folder, env={"HOME": home}, text=True,
            stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL))
        with child:
            # `--watch` ends with its reader.
            printed = child.stdout.readline() if "--watch" in line else child.stdout.read()
    (folder / "report").unlink(missing_ok=True)
    generated = folder / "orders"
    written = [f"writes {file.relative_to(generated)}" for file in generated.rglob("*") if file.is_file()]
    if generated.exists():
        shutil.rmtree(generated)
    return {f"exit {child.returncode}", *written, *(of_text(printed) if "--watch" not in line else ())}


def fetch(machine: Machine, request: str) -> tuple[int, str, str]:
    """Status, media type and body for `METHOD HOST:PORT/PATH [HEADER: VALUE]`."""
    method, url, *header = request.split(" ", 2)
    authority, _, path = url.partition("/")

    def ask() -> tuple[int, str, str]:
        with closing(HTTPConnection(authority, timeout=70)) as connection:
            connection.request(method, f"/{path}", headers=dict(it.split(": ") for it in header))
            answer = connection.getresponse()
            return answer.status, answer.headers.get_content_type(), answer.read().decode()

    return machine.do(ask)


def route(machine: Machine, request: str) -> Facts:
    """What the page answers; nothing if it does not."""
    try:
        status, kind, body = fetch(machine, request)
    except ConnectionRefusedError:
        return set()
    return {f"status {status}", f"type {kind}", *of_text(body)}


def configuration(case: str, within: Path) -> Facts:
    """What `check-config` makes of a case of the tables in `tests/data/config`: the settings in
    effect, the defaults among them, and the variables that it has not ignored."""
    with tempfile.TemporaryDirectory(dir=within) as folder:
        env, files, named = {}, {}, None
        for line in case.replace("$DIR", folder).splitlines():
            mark, rest = line[:2], line[2:]
            if mark == "$ ":
                name, value = rest.split("=", 1)
                env[name] = value.replace("\\n", "\n")
            elif mark == "@ ":
                named = rest.split()[1]
            elif mark == "> ":
                name, _, mode = rest.partition(" ")
                lines = files[name, int(mode or "600", 8)] = []
                named = named or name
            elif files:
                lines.append(f"{line}\n")
        for (name, mode), lines in files.items():
            file = Path(folder, name)
            file.parent.mkdir(exist_ok=True)
            file.write_text("".join(lines))
            file.chmod(mode)
        words = [] if named in (None, "nothing") else [named]
        done = subprocess.run([os.path.abspath(paths.pg_witness()), "check-config", *words], cwd=folder, env=env,
                              capture_output=True, text=True, timeout=60)
    told = done.stdout.replace(folder, "$DIR")
    settings = [*re.findall(r"^    (\w[\w ]*?)  +([^\s,]+)", told, re.MULTILINE),
                *re.findall(r"^(log level|log format|http|probe)[^:\n]*: (every [^;]*|[^\s,]+)", told, re.MULTILINE)]
    return {f"exit {done.returncode}", *(f"{key} {value}" for key, value in settings),
            *(f"reads {name}" for name in env if not re.search(f"{name}.*ignored", told))}
