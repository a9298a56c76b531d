"""The core's knowledge of this device's rows for a task. Only the trainer holds the rows."""

from __future__ import annotations

from protocol.cards.tasks import Task

from ..events import Action, TaskId, Train
from ..jobs import JobFailed, LoadRows, RowsOpened
from ..notifications import TaskFailed


class LocalRows:
    """The outcome of the last read of a task's data source, and the problem that stops its use."""

    def __init__(self, task_id: TaskId, task: Task) -> None:
        self._task_id = task_id
        self._task = task
        self.opened: RowsOpened | None = None
        """The description of this device's rows, once the trainer has read them."""
        self.is_reading = False
        self.problem: str | None = None
        """The failure of a read or of a later job, which stops all work on the task."""
        self.advice: str | None = None
        """The next step for `problem`, or else for `file_problem`."""
        self.file_problem: str | None = None
        """The reason why the last read could not use the data file. Unless `problem` is set too,
        earlier rows stand in for it.
        """

    @property
    def n_train(self) -> int:
        return 0 if self.opened is None else self.opened.train_rows

    @property
    def origin(self) -> str | None:
        """The id of the privacy budget of the rows, once they are read."""
        return None if self.opened is None else self.opened.origin

    @property
    def view(self) -> str | None:
        """The id of the rows in their snapshot, if one is stored."""
        return None if self.opened is None else self.opened.view

    @property
    def are_enough(self) -> bool:
        """True if the rows suffice for a contribution."""
        if self._task.epsilon is not None:
            # A device without rows adds noise like any other. Staying out would show that no row
            # meets the task's filter.
            return self.opened is not None
        return self.n_train >= self._task.thresholds.min_rows

    @property
    def are_usable(self) -> bool:
        """True if the rows have been read, and no job on them has failed since."""
        return self.opened is not None and not self.problem

    def begin_read(self) -> list[Action]:
        """Return the job that reads the rows, or no job if one is under way."""
        if self.is_reading:
            return []
        self.is_reading = True
        return [Train(self._task_id, LoadRows())]

    def end_read(self) -> None:
        self.is_reading = False

    def note_failed_read(self, failure: JobFailed) -> list[Action]:
        """Record that the source cannot be read, and return the notification if that is news.

        Such a source is read again from time to time, which must not repeat the notification.
        """
        is_known = self.problem == failure.error
        self.file_problem = failure.error
        self.fail(failure.error, failure.next)
        return [] if is_known else [TaskFailed(self._task.name, failure.error, failure.next)]

    def note_file_state(self, opened: RowsOpened) -> list[Action]:
        """Record whether earlier rows stand in for the file, and return the notification if they
        have just begun to.
        """
        is_known = self.file_problem is not None
        self.file_problem = opened.file_problem
        self.advice = opened.file_advice
        if opened.file_problem is None or is_known:
            return []
        return [TaskFailed(self._task.name, opened.file_problem, opened.file_advice)]

    def adopt(self, opened: RowsOpened) -> None:
        self.clear_problem()
        self.opened = opened

    def fail(self, problem: str, advice: str | None) -> None:
        self.problem = problem
        self.advice = advice

    def clear_problem(self) -> None:
        self.problem = None

    def discard(self) -> None:
        """Forget the rows until they are read again."""
        self.opened = None
