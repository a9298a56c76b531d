"""The store names the oldest SQLite that it can write with."""

import sqlite3
from contextlib import closing

import pytest

from peer.home.database import StoreError, initialize_database
from peer.home.store import Store


def test_sqlite_without_upserts_is_refused(tmp_path, monkeypatch):
    with closing(sqlite3.connect(":memory:", isolation_level=None)) as database:
        monkeypatch.setattr(sqlite3, "sqlite_version_info", (3, 24, 0))
        initialize_database(database, tmp_path)
    monkeypatch.setattr(sqlite3, "sqlite_version_info", (3, 23, 1))
    monkeypatch.setattr(sqlite3, "sqlite_version", "3.23.1")
    with pytest.raises(StoreError, match=r"SQLite 3\.24 or newer, .* has 3\.23\.1"):
        Store(tmp_path / "home")
