"""Detection of changes to the tasks' data files.

Files are polled, because change notification (inotify, FSEvents) differs between platforms and does
not work on network drives. The watcher tells rows that were appended to a large table from all
other changes, and `peer/core/update_pacing.py` decides when to read them.
"""

from __future__ import annotations

import glob
import os
import threading
import time
from collections.abc import Callable, Mapping
from typing import Final

from protocol.light_dataclasses import dataclass

from ..core.events import RowsAppended, RowsChanged, TaskId
from ..home.config import TaskTable
from ..tabular.io.formats.conversion_to_csv import MAX_FILE_BYTES
from ..tabular.io.source_spec import Source, stat_source
from .append_tracker import AppendTracker, LogState

POLL_S: Final = 5.0
"""Polling interval in seconds. A change is reported once two consecutive polls agree, so a
half-written file is not read.
"""

STILL_S: Final = 0.3
"""Seconds without a change after which a file that its owner awaits counts as complete."""

MAX_DEBOUNCE_S: Final = 30.0
"""Seconds after which a constantly changing file, such as a log, is read anyway, up to its last
complete line.
"""

MAX_RETRY_S: Final = 600.0
"""Seconds to which the pause between failed reads grows. Each read starts the trainer, which costs
a small device several seconds.
"""

MAX_READ_TIME_FRACTION: Final = 0.1
"""Maximum fraction of time spent re-reading a constantly changing file, so that a large one cannot
keep the device busy.
"""

MIN_PACED_LINES: Final = 2000
"""A shorter table is read at every change. One percent of it is less than the 20 rows for which the
release rule waits by default.
"""

SIZE_WARNING_FRACTION: Final = 0.8
"""The part of the size limit from which a task warns. A log that took a year to get there has three
months left.
"""

FileStamp = tuple[int, int, int] | None
"""The result of `Source.stat`, which is None if the files are inaccessible."""


@dataclass(frozen=True, slots=True)
class _ReadState:
    """A task's source, the state of its files and the stamp of its test file when a read began."""

    source: str
    log: LogState
    test_stamps: tuple[FileStamp, ...]


@dataclass(frozen=True, slots=True)
class LastRead:
    """The state of a task's files with which later ones are compared."""

    stamps: tuple[FileStamp, ...]
    state: _ReadState | None


class DataFileWatcher:
    """Polling detector of changes to the tasks' data files since they were last read.

    `begin_read`, `poll`, `list_unread`, `list_changed` and `observe` read files, so the daemon
    calls them in other threads.
    """

    def __init__(
        self, clock: Callable[[], float] = time.monotonic, *, is_paced: bool = True
    ) -> None:
        self._clock = clock
        self._is_paced = is_paced
        self._lock = threading.RLock()
        self._trackers: dict[str, AppendTracker] = {}
        self._read_states: dict[TaskId, _ReadState] = {}
        self._has_unread_rows: set[TaskId] = set()
        self._text_bytes: dict[TaskId, int] = {}
        self._read: dict[TaskId, tuple[FileStamp, ...]] = {}
        self._seen: dict[TaskId, tuple[FileStamp, ...]] = {}
        self._changing: dict[TaskId, float] = {}
        """Per task, the time at which its files began to change, or were last read while
        changing.
        """
        self._retry_at: dict[TaskId, float] = {}
        self._retry_delay_s: dict[TaskId, float] = {}
        """Per task, the pause before the latest retry, until a read succeeds."""
        self._began: dict[TaskId, float] = {}
        self._read_duration_s: dict[TaskId, float] = {}

    def begin_read(self, task: TaskId, table: TaskTable) -> bool:
        """Record the size and modification time of a task's data files before a read. Return True
        if they are still being written.
        """
        with self._lock:
            stamps = _read_stamps(table)
            self._read[task] = stamps
            self._has_unread_rows.discard(task)
            if table.source:
                log = self.observe(table.source)
                self._read_states[task] = _ReadState(table.source, log, stamps[1:])
                self._text_bytes[task] = log.text_bytes
            else:
                self._read_states.pop(task, None)
            self._began[task] = self._clock()
            return task in self._changing

    def end_read(self, task: TaskId) -> None:
        """Record how long reading a task's data files took, even if it failed. The duration limits
        how often they are reloaded.
        """
        self._read_duration_s[task] = self._clock() - self._began[task]

    def get_last_read(self, task: TaskId) -> LastRead | None:
        """Return the record of a task's last read, or None if it has none."""
        if task not in self._read:
            return None
        return LastRead(self._read[task], self._read_states.get(task))

    def restore_read(self, task: TaskId, read: LastRead) -> None:
        """Undo `begin_read` after a refused trial, so that a change is still reported."""
        self._read[task] = read.stamps
        self._read_states.pop(task, None)
        if read.state is not None:
            self._read_states[task] = read.state

    def schedule_retry(self, task: TaskId) -> None:
        """Schedule a task's data files to be read again after a failure, with a pause that doubles
        from one failure to the next.

        The end of a lock or of a shortage of memory changes neither a file's size nor its time, so
        polling would not notice it.
        """
        if task in self._retry_at or self._text_bytes.get(task, 0) > MAX_FILE_BYTES:
            return
        doubled_s = min(2 * self._retry_delay_s.get(task, 0.0), MAX_RETRY_S)
        self._retry_delay_s[task] = max(doubled_s, self._reread_interval_s(task))
        self._retry_at[task] = self._clock() + self._retry_delay_s[task]

    def cancel_retry(self, task: TaskId) -> None:
        """Record that a task's data files have been read without a problem."""
        self._retry_at.pop(task, None)
        self._retry_delay_s.pop(task, None)

    def observe(self, source: str) -> LogState:
        """Return the present state of a source's files. All tasks and forecasts on these files
        share one tracker.
        """
        parsed = Source.parse(source)
        with self._lock:
            if parsed.location not in self._trackers:
                self._trackers[parsed.location] = AppendTracker(parsed, self._clock)
            return self._trackers[parsed.location].refresh()

    def poll(self, tables: Mapping[TaskId, TaskTable]) -> list[RowsChanged | RowsAppended]:
        """Return an event for each task whose data has changed.

        Changed files are reported once they are stable or have kept changing for too long. A file
        that stays missing counts as changed, so that the task reports it. A failed load is retried
        after a delay. Tasks whose data was never loaded are ignored.
        """
        with self._lock:
            events = [self._poll_task(task, table) for task, table in tables.items()]
        return [event for event in events if event is not None]

    def list_unread(self, tables: Mapping[TaskId, TaskTable]) -> list[RowsAppended]:
        """Return an event for each task with appended rows that pacing holds back, or would hold
        back after the next polls.
        """
        with self._lock:
            events = [self._find_appended_rows(task, table) for task, table in tables.items()]
        return [event for event in events if event is not None]

    def list_changed(self, tables: Mapping[TaskId, TaskTable]) -> list[TaskId]:
        """Return the tasks whose files hold anything that they have not read, without the usual
        delay. A file that is being written will be read up to its last complete line.
        """
        stamps = {task: _read_stamps(table) for task, table in tables.items()}
        with self._lock:
            changed = [
                task
                for task in tables
                if task in self._has_unread_rows
                or self._read.get(task, stamps[task]) != stamps[task]
            ]
        if changed:
            time.sleep(STILL_S)
        for task in changed:
            is_growing = _read_stamps(tables[task]) != stamps[task]
            with self._lock:
                self._changing.pop(task, None)
                if is_growing:
                    self._changing[task] = self._clock()
        return changed

    def has_unseen_change(self, task: TaskId) -> bool:
        """Return True if a task's file has changed, and no poll has reported that yet. Folders and
        paced logs are not examined, because the event loop calls this.
        """
        read = self._read_states.get(task)
        # A poll that finds the source removed empties the stamps before the next read begins.
        stamps = self._read.get(task)
        if read is None or not stamps or task in self._has_unread_rows:
            return False
        source = Source.parse(read.source)
        has_many_files = os.path.isdir(source.path) or glob.has_magic(source.location)
        return not has_many_files and source.stat() != stamps[0]

    def skip_pacing(self, task: TaskId) -> None:
        """Have a task's appended rows read promptly once, because the rows of its last read can no
        longer be loaded.
        """
        self._read_states.pop(task, None)

    def describe_size(self, task: TaskId) -> dict[str, int] | None:
        """Return the size of a task's source and the limit on it, or None if the limit is still
        far.
        """
        size_bytes = self._text_bytes.get(task, 0)
        if size_bytes < SIZE_WARNING_FRACTION * MAX_FILE_BYTES:
            return None
        return {"size_bytes": size_bytes, "limit_bytes": MAX_FILE_BYTES}

    def _poll_task(self, task: TaskId, table: TaskTable) -> RowsChanged | RowsAppended | None:
        if task in self._retry_at and self._clock() >= self._retry_at[task]:
            del self._retry_at[task]
            return RowsChanged(task)
        stamps = _read_stamps(table)
        is_due = self._is_due(task, stamps)
        # The tracker's sweep can find an edit some polls after the rows that were appended along
        # with it.
        is_sweeping = task in self._has_unread_rows and self._read[task] == stamps
        if not is_due and not is_sweeping:
            return None
        appended = self._find_appended_rows(task, table)
        if appended is None:
            self._has_unread_rows.discard(task)
            return RowsChanged(task)
        self._has_unread_rows.add(task)
        return appended if is_due else None

    def _find_appended_rows(self, task: TaskId, table: TaskTable) -> RowsAppended | None:
        """Return the growth of a large table since it was read, or None if it has not grown or has
        changed in any other way.
        """
        read = self._read_states.get(task)
        if read is None or not self._is_paced or read.source != table.source:
            return None
        if read.test_stamps != _read_stamps(table)[1:]:
            return None
        log = self.observe(read.source)
        self._text_bytes[task] = log.text_bytes
        if (
            log.generation is not read.log.generation
            or log.text_bytes == read.log.text_bytes
            or not log.n_lines
        ):
            return None
        # The lines of compressed files are not counted, so they are taken to be as long as the
        # others.
        n_earlier = read.log.n_lines + round(
            log.binary_bytes * log.n_lines / (log.text_bytes - log.binary_bytes)
        )
        if n_earlier < MIN_PACED_LINES:
            return None
        return RowsAppended(task, max(log.n_lines - read.log.n_lines, 1), n_earlier)

    def _is_due(self, task: TaskId, stamps: tuple[FileStamp, ...]) -> bool:
        before = self._seen.get(task)
        self._seen[task] = stamps
        if self._read.get(task, stamps) == stamps:
            self._changing.pop(task, None)
            return False
        now = self._clock()
        since = self._changing.setdefault(task, now)
        if stamps == before:
            del self._changing[task]
        elif now - since >= self._reread_interval_s(task):
            self._changing[task] = now
        else:
            return False
        self._read[task] = stamps
        return True

    def _reread_interval_s(self, task: TaskId) -> float:
        return max(MAX_DEBOUNCE_S, self._read_duration_s.get(task, 0.0) / MAX_READ_TIME_FRACTION)


def _read_stamps(table: TaskTable) -> tuple[FileStamp, ...]:
    return tuple(stat_source(path) for path in (table.source, table.test) if path)
