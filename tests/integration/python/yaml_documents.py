"""Generates YAML documents from a seed, and prints those that PyYAML reads, with their values.

    yaml_documents.py SEED COUNT

The output has the format of tests/data/config/yaml_scalars.txt. The documents are laid out as people
write them, with careless indentation; some are then damaged, and some are random sequences of tokens.
"""

import json
import random
import re
import sys

import yaml
from yaml_scalars import canonical

WORDS = [
    "a",
    "b",
    "key",
    "10.0.0.1:2222",
    "4MB",
    "0123",
    "yes",
    "~",
    "1.5",
    "-x",
    "a#b",
    "a:b",
    "%p",
    "/a/%f",
    "&&",
    "é",
    "it's",
    "a,b",
    "[x]",
    "?x",
    ":x",
    "-",
    "--",
    "---",
    "...",
    "=",
    "a\\b",
    "\ufeff",
    "\xa0",
]
ESCAPES = [
    "\\n",
    "\\t",
    "\\\t",
    "\\ ",
    "\\x41",
    "\\u00e9",
    "\\U0001F511",
    '\\"',
    "\\\\",
    "\\/",
    "\\\n",
    "\\\n\n ",
    "\\0\\a\\b\\v\\f\\r\\e\\N\\_\\L\\P",
]
TAGS = ["!!str", "!", "!!map", "!!seq", "!!int", "!!null", "!!set", "!<tag:yaml.org,2002:str>", "!e!s%74r", "!!binary"]
TOKENS = [
    "a",
    "b",
    "1",
    " ",
    " ",
    "  ",
    "\n",
    "\n",
    "\n ",
    "\n  ",
    "\r",
    "\x85",
    "\u2028",
    "\t",
    ":",
    ": ",
    ":\n",
    "- ",
    "-",
    "? ",
    "?",
    ",",
    "[",
    "]",
    "{",
    "}",
    "'",
    '"',
    "#",
    " #",
    "|",
    ">",
    "|\n",
    ">\n ",
    "+",
    "&x ",
    "&x",
    "*x",
    "! ",
    "!!str ",
    "<<: ",
    "---",
    "...",
    "\\",
    "%",
]
HEADERS = [
    "",
    "",
    "",
    "",
    "---\n",
    "--- ",
    "# c\n\n",
    "\ufeff",
    "%YAML 1.1\n---\n",
    "%FOO bar # c\n--- # c\n",
    "%TAG !e! tag:yaml.org,2002:\n---\n",
]
FOOTERS = ["", "\n", "\n", "\n\n", "\n  ", "\n...\n", "\n...\n... # c\n", "\n# c"]


class Writer:
    """Writes one random document."""

    def __init__(self, rng: random.Random) -> None:
        self.rng = rng
        self.anchors = 0

    def pick(self, *choices: str) -> str:
        return self.rng.choice(choices)

    def new_line(self, indent: int) -> str:
        """Returns line breaks and an indentation of about `indent`."""
        width = self.rng.choice([0, indent - 1, indent, indent, indent + 1, indent + 2])
        return self.pick("\n", "\n", "\n", " \n", "\n\n", "\n  \n\n", "\u2028") + " " * width

    def gap(self, indent: int) -> str:
        """Returns the white space between two tokens inside brackets."""
        return self.pick("", "", " ", " ", self.new_line(indent), " # c" + self.new_line(indent))

    def words(self, indent: int, vocabulary: list[str]) -> str:
        text = self.rng.choice(vocabulary)
        while self.rng.random() < 0.35:
            text += self.pick(" ", "  ", self.new_line(indent)) + self.rng.choice(vocabulary)
        return text

    def properties(self) -> str:
        found = []
        if self.rng.random() < 0.1:
            self.anchors += 1
            found.append(f"&a{self.anchors} ")
        if self.rng.random() < 0.04:
            found.append(self.pick(*TAGS) + " ")
        self.rng.shuffle(found)
        return "".join(found)

    def scalar(self, indent: int) -> str:
        if self.anchors and self.rng.random() < 0.15:
            return f"*a{self.rng.randint(1, self.anchors)}"
        style = self.pick("plain", "plain", "single", "double")
        if style == "single":
            return "'" + self.words(indent, [*WORDS, "", "\t", "# c", '"']).replace("'", "''") + "'"
        if style == "double":
            return '"' + self.words(indent, [*WORDS[:9], "", "\t", "'", *ESCAPES]) + '"'
        return self.words(indent, WORDS[:12] * 4 + WORDS)

    def key(self) -> str:
        return self.properties() + self.pick("a", "b", "c", "d e", "'f'", '"g"', "h:i", "j ", "-k", "a", "b", "c", "<<")

    def flow(self, indent: int, depth: int) -> str:
        if depth == 0 or self.rng.random() < 0.5:
            return self.properties() + self.scalar(indent)
        opener, closer = list(self.pick("[]", "{}"))
        text = self.properties() + opener
        for remaining in reversed(range(self.rng.randint(0, 3))):
            text += self.gap(indent)
            if self.rng.random() < (0.9 if opener == "{" else 0.15):
                text += self.pick("", "", "", "? ", "?") + self.key() + self.pick(": ", ": ", ":", " : ")
            text += self.flow(indent, depth - 1) + self.gap(indent) + ("," if remaining else self.pick("", ","))
        return text + self.gap(indent) + closer

    def block_scalar(self, indent: int) -> str:
        text = self.pick("|", ">") + self.pick("", "", "-", "+", "1", "2-", "+1") + self.pick("", "", " # c")
        for _ in range(self.rng.randint(0, 5)):
            text += "\n" + self.pick("", " " * (indent + 1), " " * (indent + 1) + self.pick(*WORDS, " a", "\ta", "# c"))
        return text

    def block(self, indent: int, depth: int) -> str:
        """Returns a node that follows an indicator in column `indent - 1`."""
        kind = self.pick("map", "map", "list", "flow", "flow", "text", "none") if depth else "flow"
        if kind == "none":
            return self.properties()
        if kind == "text":
            return self.properties() + self.pick("", "", self.new_line(indent)) + self.block_scalar(indent)
        if kind == "flow":
            start = self.pick("", "", "", "\n" + " " * indent)
            return start + self.flow(indent, 2) + self.pick("", "", "", " ", " # c", "# c")
        column = max(0, indent + self.rng.choice([0, 1, 1, 3, -1 if kind == "list" else 0]))
        text = self.properties()
        for _ in range(self.rng.randint(1, 3)):
            margin = self.pick("\n", "\n", "\n", "\n\n", "\n # c\n") + " " * column
            if kind == "list" and self.rng.random() < 0.3:
                text += f"{margin}- {self.key()}: {self.block(column + 3, depth - 1)}"
            elif kind == "list":
                text += f"{margin}- {self.block(column + 1, depth - 1)}"
            elif self.rng.random() < 0.1:
                text += f"{margin}? {self.key()}{margin}: {self.block(column + 1, depth - 1)}"
            else:
                text += f"{margin}{self.key()}: {self.block(column + 1, depth - 1)}"
        return text

    def document(self) -> str:
        if self.rng.random() < 0.3:
            return self.pick("", "a:", "a: [", "- ") + "".join(self.rng.choices(TOKENS, k=self.rng.randint(1, 9)))
        text = self.pick(*HEADERS) + self.block(0, self.rng.randint(1, 3)) + self.pick(*FOOTERS)
        while self.rng.random() < 0.3:
            at = self.rng.randint(0, len(text))
            text = text[:at] + self.pick("", *TOKENS) + text[at + self.rng.randint(0, 2) :]
        return text.replace("\n", self.pick("\n", "\n", "\n", "\r\n"))


def is_compared(node: yaml.Node, ancestors: tuple[yaml.Node, ...] = ()) -> bool:
    """Returns False for the known differences, which concern no setting: a recursive alias, a collection
    with the tag of another type (such as `!!set`), and keys such as 1 and True, which are equal in Python."""
    if node in ancestors:
        return False
    if isinstance(node, yaml.MappingNode):
        has_text_keys = all(key.tag.endswith((":str", ":null", ":merge", ":value")) for key, _ in node.value)
        children = [child for pair in node.value for child in pair]
        return (
            has_text_keys and node.tag.endswith(":map") and all(is_compared(it, (*ancestors, node)) for it in children)
        )
    if isinstance(node, yaml.SequenceNode):
        return node.tag.endswith(":seq") and all(is_compared(it, (*ancestors, node)) for it in node.value)
    return True


def read(document: str) -> str | None:
    """Returns PyYAML's value of a document, or None if it has none to compare."""
    try:
        loader = yaml.SafeLoader(document)
        root = loader.get_single_node()
        if root is not None and not is_compared(root):
            return None
        value = canonical(root and loader.construct_document(root))
    except (yaml.YAMLError, ValueError, LookupError, OverflowError):
        return None
    # The Rust side writes these two control characters as numbers.
    return re.sub(r"\\.", lambda it: {"\\b": "\\u0008", "\\f": "\\u000c"}.get(it[0], it[0]), value)


def main() -> None:
    rng = random.Random(int(sys.argv[1]))
    for _ in range(int(sys.argv[2])):
        document = Writer(rng).document()
        if (value := read(document)) is not None:
            print(f"{json.dumps(document)}\t{value}")


if __name__ == "__main__":
    main()
