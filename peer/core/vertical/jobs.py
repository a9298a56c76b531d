"""The trainer jobs of vertical learning. `peer/vertical/jobs.py` runs them."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any

from msgspec import Struct

from ..jobs import Job, JobResult

if TYPE_CHECKING:
    from .stored_state import TableSettings
    from .task_builder import TableInspection


class StartTraining(Struct, frozen=True):
    """The lead trains the joint model."""


class StartPrediction(Struct, frozen=True):
    """The lead predicts the rows of a table, whatever the values of the columns `keep_outliers`."""

    rows: TableSettings
    keep_outliers: Sequence[str] = ()


class StartAnswer(Struct, frozen=True):
    """A partner answers an encoded `VerticalRequest`."""

    request: bytes
    payload: bytes


class CloseParty(Struct, frozen=True):
    """A party deletes its temporary files, or all of them if `erase` is true."""

    erase: bool


class ResumeRun(Struct, frozen=True):
    """A run continues with a partner's reply, or with an error unless `status` is "ok"."""

    status: str
    payload: bytes = b""


RunStart = StartTraining | StartPrediction | StartAnswer | CloseParty


class PartnerCalled(JobResult, frozen=True):
    """The run waits for the party with the index `party` to run a protocol step."""

    party: int
    step: str
    batch: int
    number: int
    payload: bytes


class RunProgressed(JobResult, frozen=True):
    """The run has paused, so that other jobs can run."""

    stage: str
    fraction: float


class RunEnded(JobResult, frozen=True):
    """The outcome of a run. A prediction also returns the arrays of `Lead.predict`."""

    status: str = "ok"
    error: str | None = None
    next: str | None = None
    payload: bytes = b""
    report: Mapping[str, Any] = {}
    """The entries to add to the task's stored report."""
    notes: Sequence[str] = ()


class AdvanceRun(Job[PartnerCalled | RunProgressed | RunEnded], frozen=True):
    """Start or resume the run with the id `run`."""

    run: str
    command: RunStart | ResumeRun
    task: bytes
    """The encoded `VerticalTask`, as it was when the job was requested."""
    names: list[str]
    now: float


class TableInspected(JobResult, frozen=True):
    """The inferred column types and the size of a table."""

    inspection: TableInspection


class InspectTable(Job[TableInspected], frozen=True):
    """Inspect a local table under an encoded `JoinRule`."""

    table: TableSettings
    join: bytes
    model: str | None
    drop: Sequence[str]
    kinds: Mapping[str, str]


class TableChecked(JobResult, frozen=True):
    """The settings of a table, completed by the id and name of its privacy budget, and notes."""

    table: TableSettings
    notes: Sequence[str]


class CheckTable(Job[TableChecked], frozen=True):
    """Verify that a local table loads under an encoded `JoinRule`."""

    table: TableSettings
    join: bytes


class PredictionsWritten(JobResult, frozen=True):
    """The number of rows that were written."""

    rows: int


class WritePredictions(Job[PredictionsWritten], frozen=True):
    """Copy the table `source` to `out`, and append the predictions from a JSON file."""

    source: str
    join_on: str
    predictions: str
    out: str


VerticalJob = AdvanceRun | InspectTable | CheckTable | WritePredictions
