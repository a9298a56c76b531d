"""The worker process's jobs for vertical federated learning: inspecting a local table, and resuming
training or prediction.

`peer/core/vertical/message_routing.py` schedules them.
"""

from __future__ import annotations

import shutil
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import assert_never

import msgspec
from msgspec.structs import replace

from protocol.tensors import Arrays
from protocol.vertical import VERTICAL, JoinRule, VerticalRequest
from protocol.wire import WireError, decode

from ..core.jobs import JobResult
from ..core.vertical.jobs import (
    AdvanceRun,
    CheckTable,
    CloseParty,
    InspectTable,
    PartnerCalled,
    PredictionsWritten,
    ResumeRun,
    RunEnded,
    RunProgressed,
    RunStart,
    StartAnswer,
    StartPrediction,
    TableChecked,
    TableInspected,
    VerticalJob,
    WritePredictions,
)
from ..core.vertical.stored_state import TableSettings, VerticalTask
from ..home.atomic_files import make_private_folder
from ..home.datasets import DatasetRegistry
from ..learning.errors import DataError, describe_os_error
from ..tabular.io.file_validation import source_id, source_label
from ..tabular.io.output_format import write_table
from .bfv import import_seal
from .feature_party import Partner
from .label_party import Lead
from .prediction_table import append_predictions
from .protocol_generators import Call, StepError, Steps
from .table_loader import inspect_table, load_table


class VerticalWorker:
    """The executor of vertical learning jobs in the worker process.

    Unfinished computations exist only in its memory, so they are reported as interrupted after a
    restart. `restore_source` takes the home folder and a source, and adds the options that the
    source's dataset keeps, such as its encoding.
    """

    def __init__(
        self, restore_source: Callable[[str, str], str] = lambda home, source: source
    ) -> None:
        self._restore_source = restore_source
        self._parties: dict[bytes, Lead | Partner] = {}
        self._runs: dict[str, Steps[tuple[Arrays, RunEnded]]] = {}

    def run_job(self, job: VerticalJob, task_id: bytes, home: str) -> tuple[Arrays, JobResult]:
        """Run a job of vertical federated learning, and return its arrays and its result."""
        match job:
            case AdvanceRun():
                return self._advance(job, task_id, home)
            case InspectTable():
                table, join = _identify_table(job, home)
                located = self._locate(home, table)
                inspection = inspect_table(located, join, job.model, job.drop, job.kinds)
                table = replace(inspection.table, source=table.source)
                make_private_folder(Path(home, VERTICAL))
                return {}, TableInspected(replace(inspection, table=table))
            case CheckTable():
                table, join = _identify_table(job, home)
                rows = load_table(self._locate(home, table), join)
                return {}, TableChecked(table, rows.notes)
            case WritePredictions():
                return {}, _write_predictions(job)
            case _:
                assert_never(job)

    def _locate(self, home: str, table: TableSettings) -> TableSettings:
        return replace(table, source=self._restore_source(home, table.source))

    def _advance(self, job: AdvanceRun, task_id: bytes, home: str) -> tuple[Arrays, JobResult]:
        """Start or resume a run, until it calls another party, reports progress or ends."""
        task = msgspec.msgpack.decode(job.task, type=VerticalTask)
        if task_id not in self._parties:
            kind = Lead if task.is_lead else Partner
            self._parties[task_id] = kind(Path(home, VERTICAL), task)
        party = self._parties[task_id]
        party.task = task
        party.names = job.names
        party.now = job.now
        party.locate = partial(self._locate, home)
        command = job.command
        try:
            if not isinstance(command, ResumeRun):
                run = self._run(party, command)
                step = next(run)
            elif job.run not in self._runs:
                return {}, RunEnded("interrupted", "The trainer was restarted.", "try again")
            elif command.status == "ok":
                run = self._runs.pop(job.run)
                step = run.send(command.payload)
            else:
                run = self._runs.pop(job.run)
                step = run.throw(StepError(command.status))
        except StopIteration as end:
            output: tuple[Arrays, RunEnded] = end.value
            return output
        self._runs[job.run] = run
        if isinstance(step, Call):
            return {}, PartnerCalled(step.party, step.step, step.batch, step.number, step.payload)
        return {}, RunProgressed(step.stage, step.fraction)

    def _run(self, party: Lead | Partner, command: RunStart) -> Steps[tuple[Arrays, RunEnded]]:
        """Run an operation as a generator. Expected errors are reported in its result."""
        ended = RunEnded()
        try:
            if isinstance(command, CloseParty):
                del self._parties[party.task.id]
                folder = party.files.path if command.erase else party.files.path / "spool"
                shutil.rmtree(folder, ignore_errors=True)
            elif isinstance(party, Partner):
                assert isinstance(command, StartAnswer)
                request = decode(VerticalRequest, command.request)
                payload = yield from party.answer(request, command.payload)
                ended = RunEnded(payload=payload)
            elif isinstance(command, StartPrediction):
                return (yield from party.predict(command.rows, command.keep_outliers))
            else:
                yield from party.train()
        except StepError as error:
            ended = RunEnded(error.status, error.message, error.remedy)
        except DataError as error:
            ended = RunEnded("failed", error.sentence, error.next)
        except WireError as error:
            message = f"Another device sent an invalid message: {error}."
            ended = RunEnded("failed", message, "create a new task")
        except OSError as error:
            message = f"A file cannot be used: {describe_os_error(error)}."
            ended = RunEnded("failed", message, "chinwag doctor")
        if not isinstance(command, StartPrediction):
            ended = replace(ended, report=party.report)
            party.report = {}
        return {}, ended


def _write_predictions(job: WritePredictions) -> PredictionsWritten:
    """Write a table in its own format, with the predictions from a JSON file appended."""
    predictions = msgspec.json.decode(Path(job.predictions).read_bytes())
    table = append_predictions(job.source, job.join_on, predictions, job.out, "file")
    with open(job.out, "wb") as file:
        return PredictionsWritten(write_table(file, job.out, *table))


def _identify_table(job: InspectTable | CheckTable, home: str) -> tuple[TableSettings, JoinRule]:
    """Return a job's table with the id and name of its privacy budget, and its join rule."""
    import_seal()
    join = decode(JoinRule, job.join)
    source = job.table.source
    dataset = DatasetRegistry(Path(home)).find(source)
    budget = source_id(source) if dataset is None else dataset.budget
    return replace(job.table, dataset=budget, label=source_label(source)), join
