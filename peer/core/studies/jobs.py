"""The trainer jobs of studies. `peer/worker/studies.py` runs them, and `card` is always an encoded
`StudyCard`.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from msgspec import Struct

from ...text.reading_doubt import ReadingDoubt
from ..jobs import AlgorithmJob, Job, JobDone, JobResult


class StudyFile(Struct, frozen=True):
    """The file that a study reads. An enrolment also knows the ids of its dataset and budget.

    With `settles`, an acceptance completes the mapping with what the file proves.
    """

    source: str
    mapping: Mapping[str, str]
    dataset: str = ""
    origin: str = ""
    settles: bool = False


class StudyColumnsInferred(JobResult, frozen=True):
    """The encoded `StudyColumn` of each column."""

    columns: list[bytes]


class InferStudyColumns(Job[StudyColumnsInferred], frozen=True):
    """Infer the types of the columns for a new study."""

    source: str
    columns: Sequence[str]
    person: str | None


class NegativeAge(Struct, frozen=True):
    """Two date columns of which `start` is the later in `n_rows`. Queries call their age `name`."""

    name: str
    start: str
    end: str
    n_rows: int


class StudyPreviewed(JobResult, frozen=True):
    """The result of checking a file against a study, for its owner to review before accepting."""

    rows: int
    notes: list[str]
    unmatched: Sequence[Mapping[str, Any]]
    has_doubtful_labels: bool
    unconfirmed_units: Sequence[Mapping[str, str]]
    doubts: list[ReadingDoubt]
    binary_columns: list[str]
    standing_notes: list[str]
    """The `notes`, followed by sentences on the unmatched labels and the unconfirmed units."""
    negative_ages: list[NegativeAge]


class UnitsUnknown(JobResult, frozen=True):
    """The file cannot be read until the owner has answered the questions about `units`."""

    units: Sequence[Mapping[str, str]]
    error: str
    next: str | None


class PreviewStudy(Job[StudyPreviewed | UnitsUnknown], frozen=True):
    """Read a file without registering it, and compare its labels with the analyst's spellings."""

    card: bytes
    file: StudyFile
    spellings: Mapping[str, Sequence[str]]


class StudyFileRegistered(JobResult, frozen=True):
    """The description of a study's file that the enrolment stores."""

    rows: int
    notes: list[str]
    origin: str
    dataset: str
    label: str
    spellings: dict[str, list[str]]
    units: dict[str, str]
    doubts: list[ReadingDoubt]
    settled: dict[str, str]


class RegisterStudyFile(Job[StudyFileRegistered], frozen=True):
    """Read and register the file with which the owner accepts a study."""

    card: bytes
    study: bytes
    file: StudyFile


class StudyViewTaken(JobResult, frozen=True):
    """The id of the current rows of an exact study, for the ledger."""

    view: str


class ReadStudyRows(Job[StudyViewTaken | StudyFileRegistered], frozen=True):
    """Take a snapshot of an exact study's rows, or freeze those of a private study."""

    card: bytes
    file: StudyFile | None


class QuestionAnswered(JobResult, frozen=True):
    """The answer as JSON, or the reason why there is none.

    `doubts` concern the units of this device's columns, and are only for its owner.
    """

    answer: bytes | None = None
    error: str | None = None
    doubts: Sequence[ReadingDoubt] = ()


class AnswerQuestion(AlgorithmJob[QuestionAnswered], frozen=True, kw_only=True):
    """Answer an encoded `Question` together with the other devices."""

    card: bytes
    file: StudyFile | None
    question: bytes
    devices: int
    peer: bytes
    role: int
    key: bytes
    """With `role`, this device's part in the protocol that hides small counts."""
    copy: str | None
    """The name of the frozen rows, or None if this device contributes none."""
    view: str | None
    """The stored rows to freeze first, as permitted by the release rule."""
    keep: Sequence[str]
    """The other frozen rows that must not be deleted then."""


class DeleteStudyRows(Job[JobDone], frozen=True):
    """Delete a study's frozen rows."""


StudyJob = (
    InferStudyColumns
    | PreviewStudy
    | RegisterStudyFile
    | ReadStudyRows
    | AnswerQuestion
    | DeleteStudyRows
)
