#!/usr/bin/env python3
"""Reads the code of the witness's crate, and prints figures of its shape.

    tests/shape.py                # as it is now
    tests/shape.py d48b66f HEAD   # of these commits, side by side

Tests, comments and blank lines do not count."""

import io
import re
import subprocess
import sys
import tarfile
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent

#: The lines of code of each file, by its path.
Sources = dict[str, str]
#: The files whose methods each file calls.
Calls = dict[str, set[str]]


def sources(commit: str | None = None) -> Sources:
    if commit is None:
        texts = {str(file.relative_to(ROOT)): file.read_text() for file in ROOT.glob("src/**/*.rs")}
    else:
        packed = subprocess.run(["git", "archive", commit, "src"], cwd=ROOT, check=True, stdout=subprocess.PIPE)
        with tarfile.open(fileobj=io.BytesIO(packed.stdout)) as tar:
            texts = {it.name: file.read().decode() for it in tar
                     if it.name.endswith(".rs") and (file := tar.extractfile(it))}
    return {path: code(text) for path, text in texts.items() if not re.search(r"/(tests|testing)\b", path)}


def code(text: str) -> str:
    lines = text.partition("#[cfg(test)]\nmod tests {")[0].splitlines()
    return "".join(f"{line}\n" for line in lines if line.strip() and not line.lstrip().startswith("//"))


def of(files: Sources, *rooms: str) -> Sources:
    return {path: text for path, text in files.items() if path.split("/")[1] in rooms}


def count(pattern: str, files: Sources) -> int:
    return sum(len(re.findall(pattern, text, re.MULTILINE)) for text in files.values())


def cells(files: Sources) -> int:
    """Fields of structs that can be changed through a shared reference."""
    structs = re.findall(r"\bstruct .*\{\n((?: .*\n)*)", "".join(files.values()))
    return len(re.findall(r": (?:Option<)?(?:Rc<)?(?:RefCell|Cell|OnceCell|Mutex)<", "".join(structs)))


def calls(files: Sources, of_type: str) -> Calls:
    """Among the files that have methods of this type. No import shows these."""
    blocks = {path: "".join(re.findall(rf"^impl (?:\w+ for )?{of_type} \{{\n(?: .*\n)*", text, re.MULTILINE))
              for path, text in files.items()}
    homes = {name: path for path, block in blocks.items() for name in re.findall(r"\bfn (\w+)", block)}
    called = r"\b(?:self|this|member|driver)(?:\s*\.clone\(\))?\s*\.(\w+)\(|\bSelf::(\w+)"
    return {path: {homes[name] for name in map("".join, re.findall(called, block)) if name in homes} - {path}
            for path, block in blocks.items()}


def in_circles(graph: Calls) -> list[str]:
    """The files that are reached again by following their calls."""
    def reached(start: str) -> set[str]:
        found, left = set[str](), list(graph[start])
        while left:
            if (path := left.pop()) not in found:
                found.add(path)
                left += graph[path]
        return found

    return sorted(path for path in graph if path in reached(path))


def longest_function(files: Sources) -> str:
    function = r"^( *)(?:pub\S* )?(?:const |async )?fn (\w+)[^;{]*\{\n(?:\1 .*\n)*"
    lines, name = max((found[0].count("\n") + 1, found[2])
                      for text in files.values() for found in re.finditer(function, text, re.MULTILINE))
    return f"{lines}, {name}"


def figures(files: Sources) -> dict[str, object]:
    member, driver = of(files, "member"), of(files, "driver")
    lines, longest = max((text.count("\n"), path) for path, text in files.items())
    return {
        "cells in member and election": cells(of(files, "member", "election")),
        "cells in driver": cells(driver),
        "borrows in member": count(r"\.borrow(_mut)?\(\)", member),
        "borrows in driver": count(r"\.borrow(_mut)?\(\)", driver),
        "async functions in member": count(r"\basync fn ", member),
        "async functions in driver": count(r"\basync fn ", driver),
        "files of member in a circle": len(in_circles(calls(member, "Member"))),
        "files of driver in a circle": len(in_circles(calls(driver, "Driver"))),
        "lines of member and driver": count(r"\n", member | driver),
        "lines of config": count(r"\n", of(files, "config")),
        "lines of the crate": count(r"\n", files),
        "longest file": f"{lines}, {longest.removeprefix('src/')}",
        "longest function": longest_function(files),
    }


def main() -> None:
    if {"-h", "--help"} & set(sys.argv):
        print(__doc__)
        return
    commits: list[str | None] = [*sys.argv[1:]] or [None]
    columns = [figures(sources(commit)) for commit in commits]
    for name in columns[0]:
        print(f"{name:30}", *(f"{column[name]!s:>28}" for column in columns))


if __name__ == "__main__":
    main()
