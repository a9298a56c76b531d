"""The results of a large table's last read and score, which spare a restart that work.

A result is stored beside the task's served model, and is deleted with it. Its key is a digest of
all that it depends on. A file's stamp includes its inode and change time, so it also shows an edit
that keeps the size and the modification time.

Only a read that has a snapshot is recalled. Its rows are loaded from there when a job needs them,
so they are those that the result describes, whatever has happened to the file.
"""

from __future__ import annotations

import hashlib
from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec
import numpy as np

from protocol.cards.tasks import open_built_in_task
from protocol.tensors import Arrays

from .. import __version__
from ..core.jobs import Job, JobResult, RowsOpened, ScoreModel
from ..core.release_rule.jobs import CompareRows
from ..home.datasets import DatasetRegistry
from ..home.served_files import ServedFile
from ..learning.errors import DataError
from ..tabular.io.growing_file_reader import ProgressCallback, has_unterminated_line
from ..tabular.io.source_spec import FileStamp, Source, stat_source
from ..worker.dataset_snapshots import get_store
from ..worker.jobs import JobRunner
from ..worker.remembered_headers import restore_header
from ..worker.requests import EarlierRead, JobOutput, OpenRows, needs_opened_rows
from ..worker.task_snapshots import resume_view
from .trainer_pipe import LENGTHS, PipeError, pack, parse_lengths, unpack

MIN_ROWS: Final = 10_000
"""A shorter table is read in a fraction of the time that the trainer takes to start."""

READ: Final = "read"
SCORE: Final = "score"
"""The suffixes of the files that hold the results."""


class RecallingRunner(JobRunner):
    """A runner that answers a task's first read, and its scores, from stored results."""

    def __init__(self, home: str, on_progress: ProgressCallback | None = None) -> None:
        super().__init__(home, on_progress)
        self._folder = Path(home)
        self._reads: dict[bytes, EarlierRead | None] = {}
        """The last read of each task, or None if its results are not kept."""
        self._unloaded: dict[bytes, tuple[OpenRows, Arrays]] = {}

    def run(self, job: Job[JobResult], task: bytes, arrays: Arrays) -> JobOutput:
        if isinstance(job, OpenRows):
            return self._read(job, task, arrays)
        key = None
        if isinstance(job, ScoreModel) and self._reads.get(task) is not None:
            key = _digest(pack([job, self._reads[task]], dict(sorted(arrays.items()))))
        if key and task in self._unloaded and (known := self._recall(task, SCORE, key)):
            return known
        if task in self._unloaded and needs_opened_rows(job) and not isinstance(job, CompareRows):
            self._load(task)
        output = super().run(job, task, arrays)
        if key:
            self._store(task, SCORE, key, output)
        return output

    def _read(self, job: OpenRows, task: bytes, arrays: Arrays) -> JobOutput:
        for freed in job.freed_ids:
            self._unloaded.pop(freed, None)
        file = ServedFile(self._folder, task)
        is_replay = bool(job.settings.get("view"))
        stamps = _stamp_files(job)
        if not (is_replay or job.is_trial or task in self._reads) and file.has_arrays(READ):
            known = self._recall(task, READ, self._identify_read(job))
            if known is not None and self._defer(job, task, known):
                return known
        if not is_replay:
            file.delete_arrays(READ)
            file.delete_arrays(SCORE)
        output = super().run(job, task, arrays)
        result = output[1]
        assert isinstance(result, RowsOpened)
        self._unloaded.pop(task, None)
        self._reads[task] = None
        if result.view is None or result.rows < MIN_ROWS or result.file_problem is not None:
            return output
        self._reads[task] = EarlierRead(job.card, result.view)
        if not is_replay:
            # The first read stores the dataset's reading and split, so the key is taken afterwards.
            key = self._identify_read(job)
            if stamps == _stamp_files(job):
                self._store(task, READ, key, output)
        return output

    def _identify_read(self, job: OpenRows) -> bytes:
        """Return the key of a read, which covers the dataset's reading, budget and split."""
        settings = job.settings.copy()
        source = settings["source"]
        plans = settings.get("plans")
        # This setting only says how a half-written last line is read.
        is_cut = settings.pop("is_growing", False) and has_unterminated_line(Source.parse(source))
        try:
            settings["source"] = restore_header(self._folder, source)
        except DataError:
            return b""  # The read reports this.
        dataset = DatasetRegistry(self._folder).find(source)
        inputs = (
            (job.card, job.tree_limits, job.with_fingerprints, job.n_first_rows),
            (settings, is_cut, _stamp_files(job)),
            (dataset and dataset.budget, plans and stat_source(plans)),
        )
        return _digest(msgspec.json.encode(inputs, order="sorted"))

    def _defer(self, job: OpenRows, task: bytes, known: JobOutput) -> bool:
        """Prepare to load the rows of a recalled read. Return False if their copy is gone."""
        arrays, result = known
        assert isinstance(result, RowsOpened)
        assert result.view is not None
        source = restore_header(self._folder, job.settings["source"])
        store = get_store(str(self._folder / "snapshots"))
        card = open_built_in_task(job.card)
        if not resume_view(store, task, card, {**job.settings, "source": source}, result.view):
            return False
        self._reads[task] = EarlierRead(job.card, result.view)
        self._unloaded[task] = job, arrays
        return True

    def _load(self, task: bytes) -> None:
        job, arrays = self._unloaded[task]
        earlier = self._reads[task]
        assert earlier is not None
        settings = job.settings | {"view": earlier.view}
        try:
            super().run(
                msgspec.structs.replace(job, settings=settings, earlier=earlier), task, arrays
            )
        except DataError:
            # The copy is damaged, and the file has to stand in, as after any restart of the worker.
            self._reads[task] = None
            super().run(msgspec.structs.replace(job, earlier=None), task, {})
        del self._unloaded[task]

    def _recall(self, task: bytes, suffix: str, key: bytes) -> JobOutput | None:
        stored = ServedFile(self._folder, task).read_arrays(suffix)
        if not key or not stored or stored["key"].tobytes() != key:
            return None
        message = stored["message"].tobytes()
        end = LENGTHS.size + parse_lengths(message[: LENGTHS.size])[0]
        result, arrays = unpack(message[LENGTHS.size : end], message[end:])
        assert isinstance(result, JobResult)
        return arrays, result

    def _store(self, task: bytes, suffix: str, key: bytes, output: JobOutput) -> None:
        arrays, result = output
        with suppress(OSError, PipeError):  # The next start then reads the file.
            pieces = {"key": key, "message": pack(result, arrays)}
            stored = {name: np.frombuffer(piece, np.uint8) for name, piece in pieces.items()}
            ServedFile(self._folder, task).write_arrays(suffix, stored)


def _stamp_files(job: OpenRows) -> list[FileStamp | None]:
    sources = (job.settings["source"], job.settings.get("test"))
    return [stat_source(source) for source in sources if source]


def _digest(content: bytes) -> bytes:
    return hashlib.sha256(__version__.encode() + content).digest()
