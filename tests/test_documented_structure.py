"""Check that the documented packages and events are those of the source."""

import ast
import re

import peer
from tests.test_documents import ROOT, read_document


def test_package_tree_lists_every_package() -> None:
    """Each line of the tree starts with a folder, which is indented below its parent."""
    tree = re.search(
        r"## Packages\n\n```\n(.*?)```",
        read_document("docs/development/architecture.md"),
        re.DOTALL,
    )[1]
    parents: list[str] = []
    listed = set()
    for line in tree.splitlines():
        depth = (len(line) - len(line.lstrip())) // 2
        parents[depth:] = [line.split()[0].removesuffix("/")]
        listed.add("/".join(parents))
    packages = {
        path.parent.relative_to(ROOT).as_posix()
        for top in ("chinwag", "scenarios", "peer", "protocol")
        for path in (ROOT / top).rglob("__init__.py")
    }
    assert listed == {
        package for package in packages if not package.startswith("protocol/conformance/")
    }


def test_map_of_a_peer_names_exactly_its_packages():
    listed = re.findall(r"^([a-z_/]+) {3,}", peer.__doc__, re.MULTILINE)
    packages = {path.parent.name for path in (ROOT / "peer").glob("*/__init__.py")}
    assert {name for name in listed if "/" not in name} == packages
    assert all((ROOT / "peer" / name).is_dir() for name in listed)


def test_event_table_lists_every_event() -> None:
    sources = "".join(path.read_text("utf-8") for path in (ROOT / "peer").rglob("*.py"))
    emitted = set(re.findall(r'(?:tag=|publish\(\s*)"([a-z]+\.[a-z_]+)"', sources))
    table = (
        read_document("docs/reference/rest.md")
        .partition("| Subject | Events |")[2]
        .partition("\n\n")[0]
    )
    documented = set(re.findall(r"`([a-z_.]+)`", table))
    assert sorted(emitted - documented) == []
    assert sorted(name for name in documented if f'"{name}"' not in sources) == []


def count_function_lines(path):
    """Return the lengths of a module's functions, and of its methods under `Class.method`."""
    lengths = {}
    for node in ast.parse((ROOT / path).read_text("utf-8")).body:
        members = node.body if isinstance(node, ast.ClassDef) else [node]
        prefix = f"{node.name}." if isinstance(node, ast.ClassDef) else ""
        for member in members:
            if isinstance(member, ast.FunctionDef | ast.AsyncFunctionDef):
                lengths[prefix + member.name] = member.end_lineno - member.lineno + 1
    return lengths


def test_reading_path_is_short_and_names_functions_that_exist():
    page = (ROOT / "docs/development/architecture.md").read_text("utf-8")
    section = page.partition("## Where to start reading")[2].partition("\n## ")[0]
    steps = re.findall(r"^\|[^|]*\| (`.+?`) \| `(\S+)` \|", section, re.MULTILINE)
    assert len(steps) == section.count("\n|") - 2
    lengths = [
        count_function_lines(path)[name]
        for names, path in steps
        for name in re.findall("`(.+?)`", names)
    ]
    assert sum(lengths) <= 1000
    assert len(section.split()) < 700
    paths = set(re.findall(r"`(\S+\.py)`", section))
    defined = set().union(*map(count_function_lines, paths))
    assert set(re.findall(r"`([A-Z]\w+\.\w+)`", section)) <= defined
