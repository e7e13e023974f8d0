"""Builds the manual as a site with mdBook. The README is the front page, and its table of pages is the index."""

import re
import shutil
import tempfile
from html.parser import HTMLParser
from pathlib import Path
from urllib.parse import unquote, urlsplit

from .common import ROOT, Fault, run

MANUAL, PICTURE = "src/manual/", "image/page.png"
LINK = re.compile(r"\[([^\]]+)\]\(([^)]+)\)")


def build(site: Path) -> None:
    """Replaces the contents of the directory `site`. Fails if an internal link is broken."""
    readme = (ROOT / "README.md").read_text()
    index = summary(readme, {page.name for page in (ROOT / MANUAL).glob("*.md")})
    with tempfile.TemporaryDirectory() as directory:
        source = Path(directory) / "src"
        shutil.copytree(ROOT / MANUAL, source, ignore=shutil.ignore_patterns("*.txt"))
        shutil.copy(ROOT / PICTURE, source)
        for name in ("book.toml", "book.css"):
            shutil.copy(Path(__file__).with_name(name), directory)
        (source / "SUMMARY.md").write_text(index)
        (source / "index.md").write_text(LINK.sub(_front_page_link, readme))
        run("mdbook", "build", "--dest-dir", site, directory)
    if broken := broken_links(site):
        raise Fault("\n  ".join(["the site has broken links:", *broken]))


def summary(readme: str, pages: set[str]) -> str:
    """Returns mdBook's index. Fails unless the README's table lists exactly the files in `pages`."""
    section = readme.partition("\n## Manual\n")[2].partition("\n## ")[0].replace(MANUAL, "")
    lines, listed = ["# Summary", "", "[Overview](index.md)"], set()
    for part, links in re.findall(r"(?m)^\| ([^|]+) \| (\[.*) \|$", section):
        lines += ["", f"# {part.capitalize()}", ""]
        for link in LINK.finditer(links):
            lines.append(f"- {link[0]}")
            listed.add(link[2])
    if listed != pages:
        raise Fault(f"the README's table of pages and {MANUAL} differ in: {', '.join(sorted(listed ^ pages))}")
    return "\n".join(lines) + "\n"


def _front_page_link(link: re.Match[str]) -> str:
    """Returns a link of the README for the site. A file that the site lacks is named instead of linked."""
    text, target = link.groups()
    if target.startswith(MANUAL) or target == PICTURE:
        return f"[{text}]({Path(target).name})"
    return link[0] if target.startswith(("https://", "#")) else f"{text} (`{target}` in the source)"


class _Page(HTMLParser):
    def __init__(self, file: Path) -> None:
        super().__init__()
        self.anchors: set[str] = set()
        self.links: list[str] = []
        self.feed(file.read_text())

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        for name, value in attrs:
            if value and name == "id":
                self.anchors.add(value)
            elif value and name in ("href", "src") and tag != "base":
                self.links.append(value)


def broken_links(site: Path) -> list[str]:
    """Returns each link to a file or anchor that the site lacks. Links to other sites are not followed."""
    files = {str(file.relative_to(site)) for file in site.rglob("*")}
    pages = {file.name: _Page(file) for file in sorted(site.glob("*.html"))}
    broken = []
    for name, page in pages.items():
        for link in page.links:
            url = urlsplit(link)
            target, anchor = unquote(url.path) or name, unquote(url.fragment)
            is_found = anchor in pages[target].anchors if anchor and target in pages else target in files
            if not url.scheme and not is_found:
                broken.append(f"{name}: {link}")
    return broken
