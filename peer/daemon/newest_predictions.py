"""The prediction for the newest row of each task's table, which `chinwag publish` sends after every
reading.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from functools import partial

import msgspec

from protocol.light_dataclasses import dataclass
from protocol.tensors import Arrays

from ..core.events import TaskId, Train, Trained
from ..core.model_jobs import NewestPredicted, PredictNewest, Serving, UseModel
from ..home.served_files import ServedFile
from ..tabular.io.source_spec import Source
from ..worker.requests import FollowLog
from .append_tracker import LogState
from .data_watcher import MIN_PACED_LINES
from .forecast_cache import NO_TASK
from .log_follower import Continuation, LogFollower, hash_model


@dataclass(frozen=True, slots=True)
class _Entry:
    """The settings and the model (`basis`) of the trainer's last result, and the follower of the
    log.
    """

    basis: object
    follower: LogFollower


class NewestPredictions:
    """Answers `PredictNewest` from the appended lines where it can, and otherwise passes it to
    `run_job`.
    """

    def __init__(
        self,
        run_job: Callable[[Train], Awaitable[Trained]],
        observe: Callable[[str], LogState],
        get_file: Callable[[TaskId], ServedFile],
    ) -> None:
        self._get_file = get_file
        self._run_job = run_job
        self._observe = observe
        self._entries: dict[TaskId, _Entry] = {}

    async def run(self, request: Train) -> Trained:
        """Return the result of a `UseModel` job, whose query is `PredictNewest`."""
        job = request.job
        assert isinstance(job, UseModel)
        query = job.query
        assert isinstance(query, PredictNewest)
        # The shared model follows from the job's arrays, and any other must be stored.
        file = None if job.serving == Serving() else self._get_file(request.task)
        if not _needs_only_last_line(query.source) or (file and not job.is_stored):
            return await self._run_job(request)
        state = await asyncio.to_thread(self._observe, query.source)
        if state.n_lines < MIN_PACED_LINES and len(state.sizes) == 1:
            return await self._run_job(request)

        version = hash_model(request.arrays) if file is None else file.read_index()
        basis = (query.source, query.mapping, version)
        entry = self._entries.pop(request.task, None)
        if entry is not None and entry.basis == basis:
            predicted = await self._follow(entry, request, state)
            if predicted is not None:
                return request.answer(predicted)
        response = await self._run_job(request)
        if not isinstance(response.result, NewestPredicted) or not state.n_lines:
            return response
        follow = FollowLog(job.card, query.source, query.mapping)
        opened = await self._run_job(Train(NO_TASK, follow))
        if "tail" in opened.arrays:
            follower = LogFollower(
                partial(_continue_prediction, follow, opened.arrays, file, response.result), state
            )
            self._entries[request.task] = _Entry(basis, follower)
        return response

    async def _follow(
        self, entry: _Entry, request: Train, state: LogState
    ) -> NewestPredicted | None:
        encoded = await entry.follower.renew(state, request.arrays)
        if encoded is None:
            return None
        self._entries[request.task] = entry
        return msgspec.json.decode(encoded, type=NewestPredicted)


def _needs_only_last_line(source: str) -> bool:
    """Return False if a row of the table takes values from earlier lines."""
    if not source:
        return False
    return Source.parse(source).layout.keys().isdisjoint({"pivot", "carry"})


def _continue_prediction(
    job: FollowLog, outputs: Arrays, file: ServedFile | None, last: NewestPredicted
) -> Continuation:
    from ..worker.live_predictions import LivePrediction

    return LivePrediction(job, outputs, file, last)
