"""Check that the documented packages and events are those of the source."""

import re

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


def test_reading_list_can_be_read_in_an_afternoon():
    page = (ROOT / "docs/development/architecture.md").read_text("utf-8")
    section = page.partition("## Where to start reading")[2].partition("\n## ")[0]
    files = re.findall(r"\| `(\S+\.py)` \|", section)
    assert 0 < len(files) <= 15
    assert sum(len((ROOT / file).read_text("utf-8").splitlines()) for file in files) <= 4500
