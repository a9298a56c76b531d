"""Tests that a peer transfers completely and is never runnable on two devices, even after an
interruption.
"""

from __future__ import annotations

import errno
import shutil
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from peer.home import identity_transfer
from peer.home.config import (
    Config,
    ConfigError,
    Home,
    NoPeerHere,
    PeerTable,
    load_config,
    load_identity,
    save_config,
    save_identity,
)
from peer.home.declined_tasks import DeclinedRequests
from peer.home.store import Store, StoreBusy
from protocol.membership.identity import found_network

pytestmark = pytest.mark.slow_file

ADA = found_network(b"r" * 32, b"a" * 32, b"p" * 32, time.time())
BOB = found_network(b"R" * 32, b"A" * 32, b"P" * 32, time.time())


@pytest.fixture
def old(tmp_path: Path) -> Home:
    """Create a home with settings, a database, a tensor file and a postponed task."""
    home = Home(tmp_path / "old")
    save_config(home, Config(peer=PeerTable(name="kitchen-pi")))
    save_identity(home, ADA)
    Store(home.path).close()
    (home.tensors / "large").write_bytes(b"weights")
    DeclinedRequests(home.path).postpone("ab", 0.0)
    return home


@pytest.fixture
def new(tmp_path: Path) -> Home:
    return Home(tmp_path / "new")


def can_start(home: Home) -> bool:
    """Return True if a daemon could start with the test identity in this home."""
    try:
        return load_identity(home).peer == ADA.peer
    except NoPeerHere:
        return False


def check_arrived(old: Home, stick: Path, new: Home) -> None:
    """Assert that the new home holds the complete peer and that no other copy remains."""
    assert (can_start(old), can_start(new)) == (False, True)
    assert load_identity(new).root_key is not None
    assert load_config(new).peer.name == "kitchen-pi"
    assert (new.tensors / "large").read_bytes() == b"weights"
    assert list(DeclinedRequests(new.path).tasks) == ["ab"]
    assert not stick.exists()
    assert [
        path.name
        for path in old.path.rglob("*")
        if path.suffix in (".pem", ".key", ".db", ".toml", ".json")
    ] == []


@pytest.mark.parametrize(
    "name",
    ["daemon.log", "dropped/rows.csv", "relay.json", "state.db.0a1b.tmp", "notes-of-the-owner.txt"],
)
def test_transfer_leaves_other_files_in_place(old, tmp_path, name):
    (old.path / name).parent.mkdir(exist_ok=True)
    (old.path / name).write_bytes(b"local")
    identity_transfer.export_peer(old, tmp_path / "stick")
    assert (old.path / name).read_bytes() == b"local"
    assert not (tmp_path / "stick" / name).exists()


@pytest.mark.parametrize(
    "name",
    [
        "splits.json",
        "standing-grants.json",
        "checkpoints/ab",
        "snapshots/ab/rows",
        "studies/ab/1",
        "vertical/ab/batch",
    ],
)
def test_transfer_moves_state_outside_the_database(old, new, tmp_path, name):
    (old.path / name).parent.mkdir(parents=True, exist_ok=True)
    (old.path / name).write_bytes(b"state")
    identity_transfer.export_peer(old, tmp_path / "stick")
    identity_transfer.import_peer(new, tmp_path / "stick")
    check_arrived(old, tmp_path / "stick", new)
    assert (new.path / name).read_bytes() == b"state"
    assert not (old.path / name).exists()


def test_transfer_moves_all_state(old: Home, new: Home, tmp_path: Path) -> None:
    database = old.database.read_bytes()
    identity_transfer.export_peer(old, tmp_path / "stick")
    assert (can_start(old), can_start(Home(tmp_path / "stick"))) == (False, False)
    identity_transfer.import_peer(new, tmp_path / "stick")
    assert new.database.read_bytes() == database
    check_arrived(old, tmp_path / "stick", new)


class PowerCut(BaseException):
    """A simulated power failure, which bypasses `except Exception` cleanup."""


def inject_power_cut(step: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """Raise PowerCut before the file operation with the given index."""
    left = step

    def counted(does: Callable[..., Any]) -> Callable[..., Any]:
        def perhaps(*arguments: Any, **more: Any) -> Any:
            nonlocal left
            left -= 1
            if left < 0:
                raise PowerCut
            return does(*arguments, **more)

        return perhaps

    monkeypatch.setattr(identity_transfer, "write_atomic", counted(identity_transfer.write_atomic))
    monkeypatch.setattr(identity_transfer.os, "rename", counted(identity_transfer.os.rename))
    monkeypatch.setattr(identity_transfer.shutil, "rmtree", counted(shutil.rmtree))
    monkeypatch.setattr(Path, "unlink", counted(Path.unlink))


@pytest.mark.slow
def test_interrupted_transfer_never_duplicates_peer_and_resumes(old: Home, tmp_path: Path) -> None:
    cuts = {"export_peer": 0, "import_peer": 0}
    for what in cuts:
        for step in range(100):
            here, there, stick = (
                tmp_path / f"{what}{step}" / name for name in ("old", "new", "stick")
            )
            shutil.copytree(old.path, here)
            places = {"export_peer": (Home(here), stick), "import_peer": (Home(there), stick)}
            if what == "import_peer":
                identity_transfer.export_peer(Home(here), stick)
            with pytest.MonkeyPatch.context() as patch:
                inject_power_cut(step, patch)
                try:
                    getattr(identity_transfer, what)(*places[what])
                except PowerCut:
                    cuts[what] += 1
                else:
                    break
            assert sum(map(can_start, (Home(here), Home(there), Home(stick)))) <= 1
            getattr(identity_transfer, what)(*places[what])
            if what == "export_peer":
                identity_transfer.import_peer(Home(there), stick)
            check_arrived(Home(here), stick, Home(there))
    assert min(cuts.values()) >= 10


def test_export_to_full_disk_leaves_peer_in_place(
    old: Home, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail(path: Path, data: bytes) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")

    with monkeypatch.context() as patch:
        patch.setattr(identity_transfer, "write_atomic", fail)
        with pytest.raises(OSError, match="No space left"):
            identity_transfer.export_peer(old, tmp_path / "stick")
    assert can_start(old)
    identity_transfer.export_peer(old, tmp_path / "stick")


def test_interrupted_export_can_be_cancelled(
    old: Home, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with monkeypatch.context() as patch:
        inject_power_cut(3, patch)
        with pytest.raises(PowerCut):
            identity_transfer.export_peer(old, tmp_path / "stick")
    assert not can_start(old)
    identity_transfer.import_peer(old, old.path)
    assert can_start(old)
    assert load_config(old).peer.name == "kitchen-pi"


def test_running_peer_cannot_be_exported(old: Home, tmp_path: Path) -> None:
    store = Store(old.path)
    with pytest.raises(StoreBusy):
        identity_transfer.export_peer(old, tmp_path / "stick")
    store.close()
    assert can_start(old)


def test_transfer_never_overwrites_another_peer(old: Home, new: Home, tmp_path: Path) -> None:
    save_identity(new, BOB)
    save_config(new, Config(peer=PeerTable(name="laptop")))
    identity_transfer.export_peer(old, tmp_path / "stick")
    with pytest.raises(ConfigError, match="There is a peer in"):
        identity_transfer.import_peer(new, tmp_path / "stick")
    with pytest.raises(ConfigError, match="stick is not empty"):
        identity_transfer.export_peer(new, tmp_path / "stick")
    assert load_identity(new).peer == BOB.peer
    with pytest.raises(ConfigError, match="No peer is on its way"):
        identity_transfer.import_peer(Home(tmp_path / "third"), tmp_path / "nothing")


def test_export_into_own_home_is_rejected(old: Home) -> None:
    with pytest.raises(ConfigError, match="is in the folder that the peer leaves"):
        identity_transfer.export_peer(old, old.path / "stick")
    assert can_start(old)
