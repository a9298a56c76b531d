"""Seeded mechanical changes to the JavaScript peer, which are made without knowledge of the cases.

The peer's source has one statement per line and spaces around its operators, so no parser is
needed. A change that breaks the syntax is discarded.
"""

import re
import subprocess
from dataclasses import dataclass
from random import Random

from ...interop.javascript_peer import SOURCE

UNUSED_FILES = {"mqtt.js", "relay.js", "stdio.js", "vectors.js"}
"""The files whose code `chinwag conformance check` never runs."""

SWAPS = {
    "+": "-",
    "-": "+",
    "*": "/",
    "/": "*",
    "+=": "-=",
    "-=": "+=",
    "<": ">=",
    "<=": "<",
    ">": "<=",
    ">=": ">",
    "===": "!==",
    "!==": "===",
    "&&": "||",
    "||": "&&",
    "true": "false",
    "false": "true",
}

NEARBY_LINES = 25

OPERATOR = re.compile(r"(?<= )(?:[-+]=?|[*/]|[<>]=?|[=!]==|&&|\|\|)(?= |$)|\b(?:true|false)\b")
INTEGER = re.compile(r"(?<![\w.])(?<!e-)(?:0x[\da-f]+|\d+(?:_\d+)*)(?=n?\b)(?!\.)")
DECIMAL = re.compile(r"(?<![\w.])\d+(?:\.\d+|e-\d+)")
STATEMENT = re.compile(r"(?<=  )(?!const |let |return\b)[a-z].*;$")
NOT_CODE = re.compile(r'^\s*(?:/?\*|import ).*|"[^"]*"|`[^`]*`|//.*')
COMMENT = re.compile(r"(?://|/\*\*|^ *\* ).*", re.MULTILINE)
SECTION = re.compile(r"(?<![\d.])\d+\.\d+|(?<=SPEC )\d+(?!\.?\d)")


@dataclass(frozen=True, slots=True)
class Change:
    """A replacement of the text `old` at a position in a file. Lines are numbered from 1."""

    file: str
    line: int
    column: int
    old: str
    new: str

    @property
    def name(self):
        return f"{self.file}:{self.line}:{self.column}: {self.old} -> {self.new or 'nothing'}"

    def apply(self):
        """Return the changed text of the file."""
        lines = (SOURCE / self.file).read_text(encoding="utf-8").split("\n")
        line = lines[self.line - 1]
        lines[self.line - 1] = line[: self.column] + self.new + line[self.column + len(self.old) :]
        return "\n".join(lines)


def list_changes(file, number, line):
    """Return every swapped operator, changed constant and dropped statement of one line."""
    code = NOT_CODE.sub(lambda match: "#" * len(match[0]), line)
    edits = [(match, SWAPS[match[0]]) for match in OPERATOR.finditer(code)]
    edits += [(match, str(int(match[0], 0) + 1)) for match in INTEGER.finditer(code)]
    edits += [(match, str(2 * float(match[0]))) for match in DECIMAL.finditer(code)]
    statement = STATEMENT.match(code, len(code) - len(code.lstrip()))
    if statement:
        edits.append((statement, ""))
    return [
        Change(file, number, match.start(), line[match.start() : match.end()], new)
        for match, new in edits
    ]


def draw_changes(seed, count):
    """Return a uniform sample of the changes. A larger sample extends a smaller one."""
    changes = []
    for path in sorted(SOURCE.glob("*.js")):
        if path.name in UNUSED_FILES:
            continue
        for number, line in enumerate(path.read_text(encoding="utf-8").split("\n"), 1):
            changes += list_changes(path.name, number, line)
    Random(seed).shuffle(changes)
    sample = []
    while len(sample) < count:
        change = changes.pop()
        if has_valid_syntax(change.apply()):
            sample.append(change)
    return sample


def has_valid_syntax(source):
    command = ["node", "--input-type=module", "--check"]
    return subprocess.run(command, input=source.encode(), capture_output=True).returncode == 0


def list_cited_sections(change):
    """Return the sections and chapters of the specification that comments cite near a change or
    at the top of its file. If there are none, return those of the whole file.
    """
    lines = (SOURCE / change.file).read_text(encoding="utf-8").split("\n")
    nearby = lines[max(change.line - NEARBY_LINES, 0) : change.line + NEARBY_LINES]
    return find_citations(lines[:3] + nearby) or find_citations(lines)


def find_citations(lines):
    comments = " ".join(COMMENT.findall("\n".join(lines)))
    sections = set(SECTION.findall(comments))
    for chapter, first, last in re.findall(r"(\d+)\.(\d+) to \1\.(\d+)", comments):
        sections.update(f"{chapter}.{number}" for number in range(int(first), int(last)))
    return sorted(sections)
