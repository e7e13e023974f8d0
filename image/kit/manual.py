"""The manual of `src/manual/*.md` as man pages: `pg-witness(8)` has the commands,
`pg-witness.json(5)` the configuration, and each other topic a page in section 7.

The converter knows the Markdown that those files use, and refuses what it does not know: headings,
paragraphs, lists, tables, code, links, and `**bold**`."""

import re

from .common import ROOT, Fault

#: Pages that are not `pg-witness-NAME.7`, and what each is called.
PLACES = {"commands": ("pg-witness", 8), "configuration": ("pg-witness.json", 5)}

#: Widths of the columns of a table, in characters, by how many there are.
WIDTHS = {2: (22, 44), 3: (20, 22, 20), 4: (15, 15, 14, 14), 5: (12, 10, 10, 13, 11)}


def pages(version):
    """Every manual page: `{"pg-witness.8": TEXT, ...}`."""
    made = {}
    for file in sorted((ROOT / "src/manual").glob("*.md")):
        name, section = place(file.stem)
        made[f"{name}.{section}"] = page(file.read_text(), name, section, version)
    return made


def aliases() -> dict[str, str]:
    """Returns the file name of each alias in section 7, with that of its page."""
    rows = (line.split() for line in (ROOT / "src/manual/aliases.txt").read_text().splitlines())
    return {f"pg-witness-{alias}.7": f"pg-witness-{topic}.7" for alias, topic, *_ in rows}


def place(topic):
    return PLACES.get(topic, (f"pg-witness-{topic}", 7))


def page(markdown, name, section, version):
    """One page as roff."""
    title, _, body = markdown.partition("\n")
    if not title.startswith("# "):
        raise Fault(f"the page for {name}({section}) does not begin with a title")
    about = title[2:].strip()
    about = about.removeprefix(f"{name}: ")
    head = [
        # The first line has man call tbl.
        "'\\\" t",
        f'.TH {escaped(name).upper()} {section} "" "pg-witness {version}" "pg-witness"',
        # Left-aligned, without hyphens: narrow columns hold names of files and keys.
        # groff 1.23 restores both settings from AD and HY at each paragraph.
        ".ad l", ".nh", ".ds AD l", ".nr HY 0",
        ".SH NAME", f"{escaped(name)} \\- {inline(about)}",
        ".SH DESCRIPTION",
    ]
    return "\n".join(head + blocks(body.splitlines())) + "\n"


def blocks(lines):
    """The lines of roff for lines of Markdown."""
    made, at = [], 0
    while at < len(lines):
        line = lines[at]
        taken = 1
        if not line.strip():
            pass
        elif heading := re.match(r"(#{2,6}) +(.+)", line):
            word = ".SH" if len(heading[1]) == 2 else ".SS"
            made.append(f'{word} "{inline(heading[2]).replace(chr(34), "")}"')
        elif fence := re.match(r" {0,3}```", line):
            end = next((i for i in range(at + 1, len(lines)) if lines[i].startswith(fence[0])), None)
            if end is None:
                raise Fault(f"a block of code without its end: {line}")
            made += code(lines[at + 1:end])
            taken = end + 1 - at
        elif line.startswith("    "):
            taken = run_of(lines, at, lambda other: other.startswith("    ") or not other.strip())
            made += code([other[4:] for other in lines[at:at + taken]])
        elif line.startswith("|"):
            taken = run_of(lines, at, lambda other: other.startswith("|"))
            made += table(lines[at:at + taken])
        elif item := re.match(r"([*-]|\d+\.) +", line):
            width = len(item[0])
            taken = 1 + run_of(lines, at + 1,
                               lambda other: other.startswith(" " * width) and other.strip())
            text = " ".join(other[width:].strip() for other in lines[at:at + taken])
            made += entry(item[1], text)
        elif line.startswith((">", "<!--", "![", "***", "---")):
            raise Fault(f"the manual pages have no form for this line: {line}")
        else:
            taken = run_of(lines, at, is_text)
            # An indented paragraph continues an entry of a list.
            start = '.IP "" 4' if line.startswith(" ") else ".PP"
            made += [start, filled(" ".join(other.strip() for other in lines[at:at + taken]))]
        at += taken
    return made


def is_text(line):
    return bool(line.strip()) and not re.match(r"#{2,6} |```|    |\||[*-] |\d+\. ", line)


def run_of(lines, at, belongs):
    """How many lines from `at` on belong together; blank ones at their end do not count."""
    end = at
    while end < len(lines) and belongs(lines[end]):
        end += 1
    while end > at and not lines[end - 1].strip():
        end -= 1
    return end - at


def entry(mark, text):
    """An entry of a list; one that explains an option has it as its tag."""
    if term := re.match(r"(`[^`]+`(?:, `[^`]+`)*): +(.*)", text):
        return [".TP", inline(term[1]), filled(term[2])]
    mark = "\\(bu" if mark in "*-" else mark
    return [f".IP {mark} 4", filled(text)]


def code(lines):
    return [".PP", ".RS 4", ".nf", *(guarded(escaped(line)) for line in lines), ".fi", ".RE"]


def table(rows):
    """A table by tbl(1): its text is set in blocks that wrap."""
    cells = [[cell.strip().replace("\\|", "|") for cell in re.split(r"(?<!\\)\|", row.strip())[1:-1]]
             for row in rows]
    if len(cells) < 3 or not all(re.fullmatch(r":?-+:?", cell) for cell in cells[1]):
        raise Fault(f"a table without a line below its head: {rows[0]}")
    head, _, *body = cells
    widths = WIDTHS.get(len(head))
    if widths is None or any(len(row) != len(head) for row in body):
        raise Fault(f"a table whose rows differ, or of {len(head)} columns: {rows[0]}")
    # A terminal has no pages: without `nokeep`, tbl warns of a row that happens to cross the end of one.
    made = [".PP", ".TS", "tab(\t) nokeep;"]
    if any(head):
        made.append(" ".join(f"lbw({width}n)" for width in widths))
    made.append(" ".join(f"lw({width}n)" for width in widths) + ".")
    for row in [head] * any(head) + body:
        line = "\t".join(f"T{{\n{filled(cell)}\nT}}" for cell in row)
        # The name of another page can be wider than the column.
        made.append(re.sub(r"(?<=\(see pg\\-witness)\S+", lambda name: name[0].replace("\\-", "\\-\\:"), line))
    return [*made, ".TE"]


def filled(text):
    return guarded(inline(text))


def guarded(line):
    """A line that roff does not take for a request."""
    return f"\\&{line}" if line.startswith((".", "'")) else line


def inline(text):
    """Code, links and bold within a line."""
    made, is_bold = [], False
    text = re.sub(r"`[^`]+`|\[([^\]]+)\]\(([^)]+)\)", lambda found: linked(found) if found[1] else found[0], text)
    for part in re.split(r"(`[^`]+`)", text):
        if len(part) > 2 and part.startswith("`"):
            # Long names may be broken where their parts meet.
            name = re.sub(r"([_/:]|\\-)(?=\w)", r"\1\\:", escaped(part[1:-1]))
            made.append(f"\\fB{name}\\fP")
        else:
            part = re.sub(r"<(https?://[^>]+)>", r"\1", part)
            # Bold text can contain code, and so continue in a later part.
            for at, words in enumerate(escaped(part).split("**")):
                is_bold ^= at > 0
                made.append(f"\\fB{words}\\fP" if is_bold else words)
    return "".join(made)


def linked(link):
    """A link as its text, with the page or the address that it leads to."""
    text, target = link[1], link[2]
    if target.startswith("#"):
        return text
    if found := re.fullmatch(r"([a-z0-9-]+)\.md(?:#.*)?", target):
        name, section = place(found[1])
        return f"{text} (see {name}({section}))"
    return f"{text} ({target})" if target.startswith("http") else text


def escaped(text):
    """Text without what means something to roff. A minus stays one that can be copied."""
    return text.replace("\\", "\\e").replace("-", "\\-").replace("'", "\\(aq").replace("`", "\\(ga") \
        .replace("^", "\\(ha").replace("~", "\\(ti")
