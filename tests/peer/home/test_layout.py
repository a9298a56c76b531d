"""Every entry of a home folder is declared. The fixtures in tests/lan check the same after each
test on real daemons.
"""

import re
from pathlib import Path

import pytest

from peer.home.layout import ENTRIES, find_entry
from tests.promises import homes
from tests.promises.promised import RELEASES

ROOT = Path(__file__).parents[3]

NAME_IN_HOME = re.compile(r'(?:home|home\.path) / "([\w.-]+)"|Path\(home, "([\w.-]+)"')


@pytest.mark.parametrize("release", RELEASES)
def test_used_home_folder_has_only_declared_entries(release, tmp_path):
    databases = list(homes.unpack(release, tmp_path).rglob("state.db"))
    assert databases
    for database in databases:
        assert [
            path.name for path in database.parent.iterdir() if find_entry(path.name) is None
        ] == []


def test_names_in_the_source_are_declared():
    names = set()
    for path in [*ROOT.glob("peer/**/*.py"), *ROOT.glob("chinwag/**/*.py")]:
        text = path.read_text("utf-8")
        names.update(first or second for first, second in NAME_IN_HOME.findall(text))
        if path.parent.name == "home":
            names.update(re.findall(r'^\w*(?:FILE|FOLDER): Final = "(.+)"$', text, re.MULTILINE))
    names.remove("probation.csv")  # It is written to a temporary copy of the home folder.
    assert {"splits.json", "standing-grants.json", "studies"} <= names
    assert sorted(name for name in names if find_entry(name) is None) == []


def test_unknown_name_has_no_entry():
    assert find_entry("notes.txt") is None


def test_reference_lists_every_entry():
    text = (ROOT / "docs/reference/home-folder.md").read_text("utf-8")
    rows = re.findall(r"^\| `(.+?)` \| (.+) \| (yes|no) \|$", text, re.MULTILINE)
    assert rows == [
        (entry.pattern, entry.content, "yes" if entry.is_moved else "no") for entry in ENTRIES
    ]
