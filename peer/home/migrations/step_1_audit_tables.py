"""The tables for the audit log, the grant history, audit checkpoints and secure aggregation
contributions, which the databases of release 0.1.0 lack.

Except for `heads`, they are not in `TABLES`, because the record of past disclosures must survive a
change of network or key. A task's newest grant is the one in force.
"""

from __future__ import annotations

import sqlite3
from typing import Final

AUDIT_SCHEMA: Final = """
CREATE TABLE IF NOT EXISTS sent (n INTEGER PRIMARY KEY, line TEXT, hash BLOB);
CREATE TABLE IF NOT EXISTS sent_sums (n INTEGER PRIMARY KEY, line TEXT, hash BLOB);
CREATE TABLE IF NOT EXISTS grants (n INTEGER PRIMARY KEY, task BLOB, text TEXT, signature BLOB);
CREATE TABLE IF NOT EXISTS witnesses (peer BLOB, number INTEGER, hash BLOB, at REAL, name TEXT, PRIMARY KEY (peer, number));
CREATE TABLE IF NOT EXISTS shown (
    n INTEGER PRIMARY KEY, task BLOB, number INTEGER, starter BLOB, rows BLOB, company BLOB, roster BLOB, is_of_new INTEGER
);
CREATE TABLE IF NOT EXISTS heads (peer BLOB PRIMARY KEY, card BLOB);
"""


def create_audit_tables(database: sqlite3.Connection) -> None:
    for statement in AUDIT_SCHEMA.split(";"):
        database.execute(statement)
