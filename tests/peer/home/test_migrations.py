"""Opening the database of an earlier release."""

import sqlite3
from contextlib import closing

from peer.home import migrations
from peer.home.database import has_tables, initialize_database


def test_missing_tables_are_added_and_stored_values_stay(tmp_path):
    with closing(sqlite3.connect(":memory:", isolation_level=None)) as database:
        initialize_database(database, tmp_path)
        for table in ("migrations", "shown", "grants"):
            database.execute(f"DROP TABLE {table}")
        database.execute("INSERT INTO own VALUES ('value/older-members/ab', x'00')")
        before = database.execute("SELECT * FROM own").fetchall()
        initialize_database(database, tmp_path)
        assert has_tables(database, "shown", "grants")
        assert database.execute("SELECT * FROM own").fetchall() == before


def test_each_step_runs_once(tmp_path, monkeypatch):
    calls = []
    monkeypatch.setitem(migrations.DATABASE_STEPS, "later", calls.append)
    with closing(sqlite3.connect(":memory:", isolation_level=None)) as database:
        initialize_database(database, tmp_path)
        initialize_database(database, tmp_path)
    assert calls == [database]
