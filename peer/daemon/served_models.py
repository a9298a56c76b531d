"""The renewal and deletion of the stored models from which this device predicts.

A change of the owner's settings, a taught example, a file that shrinks, the model of a new training
run and the outcome of a training are taken over at once. Other changes of the rows or of the shared
model are paced by a token bucket, because a log never stops changing.
"""

from __future__ import annotations

import asyncio
import json
import math
import time
from collections.abc import Awaitable, Callable, Collection, Mapping
from pathlib import Path
from typing import Any, Final, NamedTuple

import msgspec

from protocol.tensors import Arrays

from ..core.events import TaskId, Train, Trained
from ..core.jobs import JobFailed, RowsOpened
from ..core.model_jobs import Serving
from ..home.config import TaskTable
from ..home.served_files import (
    FINAL_ROWS,
    Basis,
    RowsVersion,
    ServedFile,
    ServedIndex,
    hash_shared_model,
    list_served_tasks,
    read_metadata,
)
from ..worker.requests import REPORT_KEY, ModelRenewed, ReadSettings, RenewModel

PAUSE_PER_CPU_SECOND: Final = 200.0
"""Seconds of pause for each CPU second of a renewal, which allows seven CPU minutes a day."""

MIN_PAUSE_S: Final = 60.0
MAX_PAUSE_S: Final = 600.0
"""Bounds on that pause. The first limits the writes, and the second the age of a model."""

BURST_S: Final = 3600.0
"""The pauses that a quiet task saves up, so that at least six renewals need not wait."""


class ServingInputs(NamedTuple):
    """A task's signed card, the owner's settings for it, and the arrays of its shared model.

    `is_learning` is False while the task may not share or has ended. The core then leaves changes
    of its file unread. `run` numbers the gossip training behind the arrays. A new run begins when
    rows are withdrawn. `final_round` counts the exchanges of a gossip training that has ended, and
    `is_training` is True while one is under way. `version` names the arrays of a kept model.
    The served model may read the `local_columns`.
    """

    card: bytes
    table: TaskTable
    settings: ReadSettings
    arrays: Arrays
    is_media: bool
    is_learning: bool
    run: int = 0
    final_round: int | None = None
    is_training: bool = False
    version: int | None = None
    has_ended: bool = False
    epoch: int | None = None
    local_columns: tuple[str, ...] = ()

    @property
    def serving(self) -> Serving:
        return Serving(**self.table.serving, local_columns=self.local_columns)


class _Read(NamedTuple):
    """A read by the trainer. With a `problem`, it has loaded an earlier snapshot or nothing."""

    rows: RowsVersion
    problem: str | None
    is_loaded: bool


class _TaskState:
    def __init__(self, file: ServedFile) -> None:
        self.file = file
        self.lock = asyncio.Lock()
        self.read: _Read | None = None
        self.next_renewal = -math.inf
        self.has_failed = False
        self.is_interim = False
        self.is_final = False
        self.run = 0
        self.final_round: int | None = None
        self._arrays: Arrays = {}
        self._digest = hash_shared_model({})

    def hash_model(self, arrays: Arrays) -> str:
        """Hash the shared model, unless it has the same arrays as before. Trees have megabytes."""
        if list(map(id, arrays.values())) != list(map(id, self._arrays.values())):
            self._arrays = arrays
            self._digest = hash_shared_model(arrays)
        return self._digest


class ServedModels:
    """Keeps each task's stored model up to date.

    `get_inputs` returns None for a task that has no model to store. `is_trainer_taken` says whether
    a renewal for a task would wait for the work of another.
    """

    def __init__(
        self,
        home: Path,
        get_inputs: Callable[[TaskId], ServingInputs | None],
        run_job: Callable[[Train], Awaitable[Trained]],
        clock: Callable[[], float] = time.monotonic,
        is_trainer_taken: Callable[[TaskId], bool] = lambda task: False,
    ) -> None:
        self._is_trainer_taken = is_trainer_taken
        self._home = home
        self._get_inputs = get_inputs
        self._run_job = run_job
        self._clock = clock
        self._states: dict[TaskId, _TaskState] = {}

    def get_file(self, task: TaskId) -> ServedFile:
        return self._get_state(task).file

    def record_read(self, task: TaskId, rows: RowsVersion, result: RowsOpened | JobFailed) -> None:
        """Remember which rows the trainer holds. The model follows those, not a growing file."""
        if isinstance(result, JobFailed):
            self._get_state(task).read = _Read(rows, result.error, is_loaded=False)
        else:
            self._get_state(task).read = _Read(rows, result.file_problem, is_loaded=True)

    def forget_read(self, task: TaskId) -> None:
        """Stop following the trainer's rows, which a paused task does not replace after an edit."""
        self._get_state(task).read = None

    def skip_pause(self, task: TaskId) -> None:
        """Let the next renewals of a task's model run at once, because its owner awaits them."""
        self._get_state(task).next_renewal = -math.inf

    def delete_outdated(self, accepted: Collection[TaskId]) -> None:
        """Delete the models of left and revised tasks once their rows or settings have changed.

        Nothing reads the files of such tasks unless the owner asks for a prediction.
        """
        for task in set(list_served_tasks(self._home)).difference(accepted):
            self.forget_read(task)
            file = self.get_file(task)
            if not _is_still_valid(file.read_index(), self._get_inputs(task)):
                file.delete()

    async def refresh(self, task: TaskId, *, is_asked: bool = True) -> ServedIndex | None:
        """Renew a task's stored model if that is due. Return its index, or None if there is no
        stored model for the owner's settings. Unless it `is_asked` for, the passing states of a
        training are skipped.
        """
        state = self._get_state(task)
        if is_asked and self._is_trainer_taken(task) and (index := await self._find_usable(task)):
            return index
        async with state.lock:
            inputs = self._get_inputs(task)
            if inputs is None:
                return None
            job = await asyncio.to_thread(_plan_renewal, state, inputs)
            if self._is_due(state, job, inputs, is_asked=is_asked):
                # A model that never stops changing would outdate its report before it is read.
                is_quiet = state.next_renewal < self._clock() - MAX_PAUSE_S
                with_report = is_quiet and not inputs.is_training
                job = msgspec.structs.replace(
                    job, is_interim=inputs.is_training, with_report=with_report, epoch=inputs.epoch
                )
                await self._renew(state, Train(task, job, inputs.arrays))
                state.is_interim = inputs.is_training
                state.is_final = job.is_final
                state.run = inputs.run
                state.final_round = inputs.final_round
            index = state.file.read_index()
        if index is None or not index.basis.has_settings_of(job.basis):
            return None
        return index

    async def _find_usable(self, task: TaskId) -> ServedIndex | None:
        """Return the index of a stored model that may answer until its renewal gets its turn.

        It must follow the owner's settings, and must not hold rows that have been withdrawn.
        """
        state = self._get_state(task)
        inputs = self._get_inputs(task)
        index = state.file.read_index()
        if inputs is None or index is None:
            return None
        job = await asyncio.to_thread(_plan_renewal, state, inputs)
        is_withdrawn = (
            job.basis.rows.size_bytes < index.basis.rows.size_bytes or inputs.run != state.run
        )
        if is_withdrawn or inputs.is_media or not index.basis.has_settings_of(job.basis):
            return None
        return index

    async def find_report(self, task: TaskId) -> Mapping[str, Any] | None:
        """Return the report that was stored with a task's model, if that model is up to date.

        It saves starting the trainer merely to show the scores of a resting model.
        """
        state = self._get_state(task)
        async with state.lock:
            inputs = self._get_inputs(task)
            found = await asyncio.to_thread(state.file.read)
            if inputs is None or found is None:
                return None
            job = await asyncio.to_thread(_plan_renewal, state, inputs)
        index, content = found
        text = read_metadata(content).get(REPORT_KEY)
        return json.loads(text) if text and index.basis == job.basis else None

    def _get_state(self, task: TaskId) -> _TaskState:
        if task not in self._states:
            self._states[task] = _TaskState(ServedFile(self._home, task))
        return self._states[task]

    def _is_due(
        self, state: _TaskState, job: RenewModel, inputs: ServingInputs, *, is_asked: bool
    ) -> bool:
        index = state.file.read_index()
        is_rested = self._clock() >= state.next_renewal
        if state.has_failed and not is_rested:
            return False
        if index is None or not index.basis.has_settings_of(job.basis):
            return True
        if job.is_final and not state.is_final and not state.file.has_arrays(FINAL_ROWS):
            return True
        follows_read = job.settings is None or job.problem is not None
        if follows_read and bool(index.problem) != bool(job.problem):
            return True
        growth_bytes = job.basis.rows.size_bytes - index.basis.rows.size_bytes
        if inputs.is_learning and not follows_read and growth_bytes > 0 and not index.problem:
            # The task is about to read its file. A log must not be read twice.
            return False
        if state.is_interim and not inputs.is_training:
            return True
        is_outcome = inputs.final_round not in (None, state.final_round)
        is_urgent = inputs.is_media or growth_bytes < 0 or inputs.run != state.run or is_outcome
        is_passing = inputs.is_training and not is_asked and index.basis.rows == job.basis.rows
        is_outdated = index.basis != job.basis or index.importance is msgspec.UNSET
        return is_outdated and (is_urgent or (is_rested and not is_passing))

    async def _renew(self, state: _TaskState, request: Train) -> None:
        result = (await self._run_job(request)).result
        state.has_failed = isinstance(result, JobFailed) or state.file.read_index() is None
        pause_s = MAX_PAUSE_S
        if isinstance(result, ModelRenewed) and not state.has_failed:
            pause_s = min(max(PAUSE_PER_CPU_SECOND * result.cpu_s, MIN_PAUSE_S), MAX_PAUSE_S)
        now = self._clock()
        start = min(max(state.next_renewal, now - BURST_S), now)
        state.next_renewal = start + pause_s


def _plan_renewal(state: _TaskState, inputs: ServingInputs) -> RenewModel:
    """Return the job that would store the present model, with the trainer's rows if they apply."""
    rows = RowsVersion.observe(inputs.table)
    serving = inputs.serving
    digest = serving.add_rules_version(state.hash_model(inputs.arrays))
    basis = Basis(serving, rows, digest, inputs.version)
    is_final = inputs.has_ended and serving.use != "shared"
    if state.read is not None and state.read.rows != rows and not inputs.is_learning:
        state.read = None  # The trainer's rows are outdated, and nothing will replace them.
    if is_final and state.file.has_arrays(FINAL_ROWS):
        state.read = None  # A restarted trainer has read the newer rows too.
    read = state.read
    if read is None or read.rows.settings != rows.settings:
        return RenewModel(inputs.card, basis, inputs.settings, is_final=is_final)
    basis = msgspec.structs.replace(basis, rows=read.rows)
    settings = None if read.is_loaded else inputs.settings
    return RenewModel(inputs.card, basis, settings, read.problem, is_final=is_final)


def _is_still_valid(index: ServedIndex | None, inputs: ServingInputs | None) -> bool:
    """Return True if the settings are unchanged, and the file is unchanged or merely missing."""
    if index is None or inputs is None:
        return False
    rows = RowsVersion.observe(inputs.table)
    basis = Basis(inputs.serving, rows, index.basis.model, inputs.version)
    return basis.has_settings_of(index.basis) and rows.stamp in (None, index.basis.rows.stamp)
