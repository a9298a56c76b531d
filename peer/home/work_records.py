"""The owner's last decision under each name of a task or study, stored in `decisions.json`.

Work that is closed and created again has a new id, and the core forgets old ids in time. The owner
knows it by its name, so the restrictions are kept by name.
"""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import Final, Literal

import msgspec

from ..consent.exposure import Exposure
from ..consent.grants import Grant
from ..text.errors import ControlError, Exit
from .atomic_files import write_atomic

FILE: Final = "decisions.json"


class WorkRecord(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The last acceptance of a name, and any refusal since.

    Attributes
    ----------
    id
        The id of the accepted work, or an empty string if the owner has only refused.
    is_left
        True if the owner has left that work, or a later one of the name.
    declined_id
        The original id of a later task that the owner has declined. `declined.json` tells whether
        that was undone.
    terms
        The grant, as JSON.
    dataset
        The id of the dataset that `source` belonged to.
    absent
        The card's columns that `mapping` replaces only because the file lacked them. Any other
        column that it replaces by NA or a constant is withheld.
    shared
        The withheld columns that the owner has shared with this work only.
    exposure
        What the work disclosed, if it was a task with a built-in model.
    permitted_id
        The original id of a task that the owner lets the Python API accept, whatever the rest of
        the record says.
    """

    id: str = ""
    is_left: bool = False
    declined_id: str = ""
    terms: str = ""
    is_reviewed: bool = False
    source: str | None = None
    dataset: str = ""
    mapping: dict[str, str] = {}
    absent: list[str] = []
    shared: list[str] = []
    exposure: Exposure | None = None
    permitted_id: str = ""

    @property
    def grant(self) -> Grant:
        return Grant.read(self.terms) if self.terms else Grant()

    @property
    def inherited_grant(self) -> Grant:
        """The terms of a later namesake, which gets the restrictions and nothing else."""
        return replace(self.grant, publish=None, standing="", standing_until=None)


WorkKind = Literal["task", "study"]

WorkRecords = dict[WorkKind, dict[str, WorkRecord]]
"""The records by kind and by name. A task and a study may have the same name."""


def load_work_records(home: Path) -> WorkRecords:
    """Return the stored records. Raises ControlError if the file is unusable."""
    path = home / FILE
    try:
        return msgspec.json.decode(path.read_bytes(), type=WorkRecords)
    except FileNotFoundError:
        return {}
    except (OSError, msgspec.DecodeError) as error:
        remedy = "restore it from a backup, or delete it to forget the restrictions of ended work"
        raise ControlError(f"{path} cannot be read: {error}.", remedy, Exit.FAILED) from None


def save_work_records(home: Path, records: WorkRecords) -> None:
    """Store the records. Raises ControlError."""
    path = home / FILE
    try:
        write_atomic(path, msgspec.json.encode(records, order="deterministic"))
    except OSError as error:
        sentence = f"{path} cannot be written: {error.strerror}."
        raise ControlError(sentence, "free some disk space", Exit.FAILED) from None
