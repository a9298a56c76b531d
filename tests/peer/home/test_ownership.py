"""New entries of a home folder are durable, and belong to its owner even if root creates them."""

import os
from pathlib import Path

import pytest

from peer.cli import main
from peer.home import atomic_files

pytestmark = pytest.mark.skipif(os.name != "posix", reason="It needs owners and links.")

OTHER = 4321


def test_each_new_folder_is_flushed_with_its_parent(tmp_path, monkeypatch):
    flushed = []
    monkeypatch.setattr(atomic_files, "sync_folder", flushed.append)
    for _ in range(2):
        atomic_files.make_private_folder(tmp_path / "a" / "b")
    assert flushed == [tmp_path / "a", tmp_path, tmp_path / "a" / "b", tmp_path / "a"]


@pytest.fixture
def owners(monkeypatch):
    """Simulate root and a table of owners, so that the tests need no privilege."""
    table = {}
    real_stat = Path.stat

    def stat(path, **options):
        fields = list(real_stat(path, **options))
        fields[4] = fields[5] = table.get(fields[1], 0)
        return os.stat_result(fields)

    monkeypatch.setattr(os, "geteuid", lambda: 0)
    monkeypatch.setattr(os, "lchown", lambda path, uid, _: table.update({os.stat(path)[1]: uid}))
    monkeypatch.setattr(Path, "stat", stat)
    return lambda path: table.update({os.stat(path)[1]: OTHER})


def test_root_leaves_every_entry_to_the_owner_of_the_home_folder(tmp_path, owners):
    home = tmp_path / "home"
    home.mkdir()
    owners(home)
    atomic_files.make_private_folder(home / "feeds" / "meter")
    atomic_files.make_private_file(home / "feeds" / "meter" / "table.csv")
    atomic_files.write_atomic(home / "token", b"")
    assert {path.stat().st_uid for path in home.rglob("*")} == {OTHER}


def test_linked_settings_stay_linked(tmp_path):
    home = tmp_path / "home"
    assert main(["--home", str(home), "init", "--name", "old"]) == 0
    kept = (home / "config.toml").rename(tmp_path / "kept.toml")
    (home / "config.toml").symlink_to(kept)
    assert main(["--home", str(home), "init", "--name", "new"]) == 0
    assert (home / "config.toml").is_symlink()
    assert '"new"' in kept.read_text()
