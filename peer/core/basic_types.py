"""The types of times and identifiers that events and persisted records share."""

from __future__ import annotations

from typing import NewType

Seconds = NewType("Seconds", float)
"""Unix timestamp supplied by the caller. Certificates, records and tasks expire by wall-clock
time.
"""

LinkId = NewType("LinkId", int)
"""Identifier of an ordered byte stream to another peer. The caller assigns it and never reuses
it.
"""

TaskId = NewType("TaskId", bytes)
"""SHA-256 of a task's signed body."""
