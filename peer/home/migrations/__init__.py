"""The steps that bring a home folder of an earlier release up to date.

Every step only adds data. A signed update passes its probation only if it reports each stored value
as the previous release does, and that release must still open the folder after a rollback. For the
same reasons, no step raises `SCHEMA_VERSION`.

A step of the database runs once, in the transaction that records its name. The other steps need the
owner's rows or a running catalog, so their callers run them, and their results mark them as done:

    step_2_dataset_settings.py               mappings and budgets from before the registry
    core/release_rule/history_import.py      contributions from before the ledger
    worker/dataset_snapshots.py              snapshots without the file's values
    worker/stored_encodings.py               datasets without an encoding
"""

from __future__ import annotations

import sqlite3
from collections.abc import Callable, Mapping
from typing import Final

from .step_1_audit_tables import create_audit_tables

DATABASE_STEPS: Final[Mapping[str, Callable[[sqlite3.Connection], None]]] = {
    "audit-tables": create_audit_tables
}
"""The steps in their order. A name is never used again, nor is "older-members"."""


def apply_migrations(database: sqlite3.Connection) -> None:
    """Run the steps that a database has not had yet, within the caller's transaction."""
    database.execute("CREATE TABLE IF NOT EXISTS migrations (name TEXT PRIMARY KEY)")
    for name, step in DATABASE_STEPS.items():
        if database.execute("INSERT OR IGNORE INTO migrations VALUES (?)", (name,)).rowcount:
            step(database)
