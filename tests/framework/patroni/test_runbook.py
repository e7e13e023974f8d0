"""Most runbooks are executed only in the slow tiers. This test notices at once if an edit of the manual breaks one."""

import ast
import importlib

from framework import paths
from framework.patroni.runbook import blocks

TESTS = paths.ROOT / "tests"
#: The functions that take a heading, each with its default page.
READERS = {"Runbook": None, "blocks": None, "follow_link": None, "follow": "maintenance.md"}


def sections_in(file):
    """Yields the page and the heading of each call that names both with constants."""
    calls = (it for it in ast.walk(ast.parse(file.read_text())) if isinstance(it, ast.Call))
    for call in calls:
        reader = ast.unparse(call.func).split(".")[-1]
        if reader not in READERS:
            continue
        constants = vars(importlib.import_module(".".join(file.relative_to(TESTS).with_suffix("").parts)))
        arguments = [*call.args, *(it.value for it in call.keywords)]
        values = (it.value if isinstance(it, ast.Constant) else constants.get(ast.unparse(it)) for it in arguments)
        texts = [it for it in values if isinstance(it, str)]
        page = next((it for it in texts if it.endswith(".md")), READERS[reader])
        heading = next((it for it in texts if it[:1].isupper()), None)
        if page and heading:
            yield page, heading


def test_every_runbook_that_a_test_names_has_steps_with_hosts():
    files = (file for part in ("e2e", "framework", "release") for file in (TESTS / part).rglob("*.py"))
    sections = {section for file in files for section in sections_in(file)}
    assert ("backups.md", "Setting up pgBackRest") in sections
    assert [section for section in sorted(sections) if not blocks(*section)] == []
