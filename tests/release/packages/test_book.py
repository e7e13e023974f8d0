"""The index and the link check of the manual's site. These tests need no mdBook."""

from pathlib import Path

import pytest
from kit import book
from kit.common import ROOT, Fault

pytestmark = pytest.mark.smoke


def test_readme_lists_every_page() -> None:
    readme, pages = (ROOT / "README.md").read_text(), {page.name for page in (ROOT / book.MANUAL).glob("*.md")}
    assert "# Start\n\n- [Getting started](getting-started.md)\n" in book.summary(readme, pages)
    with pytest.raises(Fault, match="differ in: unlisted.md"):
        book.summary(readme, pages | {"unlisted.md"})


def test_missing_files_and_anchors_are_reported(tmp_path: Path) -> None:
    valid = ["#own", "b.html", "b.html#other", "https://example.org/c.html"]
    broken = ["#other", "b.html#own", "c.html", "../b.html"]
    (tmp_path / "a.html").write_text('<h1 id="own">' + "".join(f'<a href="{link}">' for link in valid + broken))
    (tmp_path / "b.html").write_text('<h1 id="other"><img src="page.png">')
    assert book.broken_links(tmp_path) == [*(f"a.html: {link}" for link in broken), "b.html: page.png"]
