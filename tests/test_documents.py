"""Check that the files, Python names, links and limits cited in the documentation match the
repository.
"""

from __future__ import annotations

import re
from functools import cache
from pathlib import Path
from pkgutil import resolve_name
from types import ModuleType

import msgspec
import pytest

from peer.core import signed_document_sync
from peer.core.overlay import membership, partial_view, reputation
from peer.core.tasks import table
from peer.learning.model_plugins import GROUP as ENTRY_POINT_GROUP
from peer.links import handshake_limits
from protocol.membership import peer_records
from scenarios.settings import TABLES

ROOT = Path(__file__).parents[1]
PACKAGES = "benchmarks|chinwag|peer|protocol|scenarios|tests"
DOCUMENTS = sorted(
    path.relative_to(ROOT).as_posix()
    for glob in ("*.md", "docs/**/*.md", "benchmarks/*.md", "protocol/conformance/*.md")
    for path in ROOT.glob(glob)
)

FILE = re.compile(r"(?<![\w./-])[\w.-][\w./-]*\.(?:py|js|md|svg|ipynb|jsonl|cnf)\b(?!/)")
NAME = re.compile(rf"(?<![\w./@-])(?:{PACKAGES})(?:\.[A-Za-z_]\w*)+(?![\w/-])")
IMPORT = re.compile(rf"\bfrom ((?:{PACKAGES})[\w.]*) import ([\w, ]+)")
EXAMPLE_FILE = re.compile(r"`([\w/]+)\.py`[^`]*\n\n```python\n")
"""Matches an example file that a page lists in full and that need not exist in the repository."""

LINK = re.compile(r"\]\(([^)\s]+)\)")

SETTINGS = {
    f"{table}.{field.name}"
    for table, settings in TABLES.items()
    for field in msgspec.structs.fields(settings)
}
"""Scenario settings, such as `protocol.model`, that look like module paths."""

EVENTS = set(
    re.findall(
        r'"(peer\.[a-z]+)"',
        "".join(path.read_text("utf-8") for path in (ROOT / "peer").rglob("*.py")),
    )
)
"""Event names, such as `peer.connected`, that look like module paths."""


def read_document(document: str) -> str:
    return (ROOT / document).read_text("utf-8")


@cache
def files() -> list[str]:
    """Return the path of every repository file, with a leading slash."""
    folders = [ROOT / name for name in (".ci", "docs", "examples", *PACKAGES.split("|"))]
    return [
        f"/{path.relative_to(ROOT).as_posix()}"
        for path in [*ROOT.glob("*"), *(p for f in folders for p in f.rglob("*"))]
        if path.is_file()
    ]


@pytest.mark.parametrize("document", DOCUMENTS)
def test_cited_files_exist(document: str) -> None:
    """A page may cite a file by its full path or by any trailing part of it."""
    text = read_document(document)
    new = [f"{name}.py" for name in EXAMPLE_FILE.findall(text)]
    named = {
        name.lstrip("./") if name.startswith("../") else name
        for name in FILE.findall(LINK.sub("]", text))
    }
    assert (
        sorted(
            name
            for name in named
            if not any(path.endswith(f"/{name}") for path in [*files(), *map("/{}".format, new)])
        )
        == []
    )


@pytest.mark.parametrize("document", DOCUMENTS)
def test_cited_python_names_resolve(document: str) -> None:
    text = read_document(document)
    new = {name.replace("/", ".") for name in EXAMPLE_FILE.findall(text)}
    names = {
        name
        for name in NAME.findall(text)
        if name not in SETTINGS | EVENTS | {ENTRY_POINT_GROUP} and not FILE.fullmatch(name)
    }
    names |= {
        f"{module}:{name.strip()}"
        for module, found in IMPORT.findall(text)
        for name in found.split(",")
    }
    assert sorted(name for name in names - new if not exists(name)) == []


def exists(name: str) -> bool:
    try:
        resolve_name(name)
    except ImportError, AttributeError:
        return False
    return True


@pytest.mark.parametrize("document", DOCUMENTS)
def test_relative_links_resolve(document: str) -> None:
    broken = []
    for link in LINK.findall(read_document(document)):
        target, _, heading = link.partition("#")
        if re.match(r"[a-z]+:", link):
            continue
        path = (ROOT / document).parent / target if target else ROOT / document
        if not path.exists() or (heading and heading not in headings(path)):
            broken.append(link)
    assert broken == []


@pytest.mark.parametrize("document", DOCUMENTS)
def test_table_rows_are_whole(document: str) -> None:
    """A row that lacks its first cells breaks its table, and the site builds without a warning."""
    prose = re.sub(r"^```.*?^```", "", read_document(document), flags=re.MULTILINE | re.DOTALL)
    rows = [line.strip() for line in prose.splitlines() if line.endswith(" |")]
    assert [row for row in rows if not row.startswith("|")] == []


def test_index_lists_every_page() -> None:
    listed = re.findall(r"^\| \[[^]]+\]\(([^)]+)\)", read_document("docs/index.md"), re.MULTILINE)
    pages = {name.removeprefix("docs/") for name in DOCUMENTS if name.startswith("docs/")}
    pages |= {f"../{name}" for name in DOCUMENTS if name.startswith("benchmarks/")}
    assert pages - set(listed) == {"index.md"}


def headings(path: Path) -> set[str]:
    """Return the link anchors of a Markdown file's headings."""
    found = re.findall(r"^#+ (.+)$", path.read_text("utf-8"), re.MULTILINE)
    return {re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-") for heading in found}


LIMITS: dict[str, tuple[ModuleType, list[float]]] = {
    "unauthenticated connections": (
        handshake_limits,
        [handshake_limits.MAX_UNAUTHENTICATED, handshake_limits.MAX_PER_HOST],
    ),
    "failed handshakes": (
        handshake_limits,
        [handshake_limits.ALL_HANDSHAKES_PER_S, handshake_limits.HOST_HANDSHAKES_PER_S],
    ),
    "messages that lead to no exchange": (
        reputation,
        [reputation.MESSAGES_PER_S, reputation.MESSAGES_BURST],
    ),
    "signature checks": (reputation, [reputation.SIGNED_PER_S, reputation.SIGNED_BURST]),
    "neighbours, candidate addresses": (partial_view, [partial_view.MAX_NEIGHBOURS]),
}
"""Maps rows of docs/reference/limits.md to the defining module and the row's leading values."""


GROWING_LISTS = {
    "running tasks": peer_records.MAX_TASKS,
    "unfinished tasks, including offers": signed_document_sync.MAX_TASKS,
    "all tasks and revisions": table.MAX_STORED_TASKS,
    "revocations": membership.MAX_REVOCATIONS,
}


@pytest.mark.parametrize(("name", "limit"), GROWING_LISTS.items())
def test_documented_sizes_of_lists_match_constants(name, limit):
    assert f"| {name} | {limit:,} |" in read_document("docs/reference/limits.md")


@pytest.mark.parametrize("limit", LIMITS)
def test_documented_limits_match_constants(limit: str) -> None:
    module, expected = LIMITS[limit]
    [(value, source)] = re.findall(
        rf"^\| {limit} \| [^|]+ \| ([^|]+) \| ([^|]+) \|$",
        read_document("docs/reference/limits.md"),
        re.MULTILINE,
    )
    documented = [float(number.replace(",", "")) for number in re.findall(r"\d[\d,]*(?<!,)", value)]
    assert documented[: len(expected)] == expected
    assert f"`{module.__name__.replace('.', '/')}.py`" in source
