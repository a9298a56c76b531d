"""The learning tasks known to a peer, including those that require newer software.

This module decodes each card into its kind. Other code uses the `KnownTask` interface, or the
collection of the one kind that it serves.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable
from random import Random

from protocol.cards.tasks import Task, UnsupportedTask, open_task
from protocol.custom_models.task_definition import open_custom_task
from protocol.membership.identity import PeerId
from protocol.wire import WireError

from ... import __version__
from ...learning.models import kind_of
from ...learning.plugin_errors import describe_error
from ..custom_models.training_run import CustomRun
from ..events import TaskId
from ..persisted_records import KeepTask, Saved
from .known_task import KnownTask
from .owner_decision import OwnerDecision
from .participation import Participation
from .reporting.summary import UnsupportedTaskOffer, check_size
from .revisions import TaskLineage

MAX_STORED_TASKS = 768
"""Maximum number of task definitions, including closed and superseded ones. This limits a flood of
them to 45 MiB.
"""


def open_usable_task(card: bytes) -> tuple[PeerId, Task | UnsupportedTask]:
    """Verify a card and return its signer and its task. Raises WireError if it is invalid.

    A task whose plug-in cannot describe it counts as unsupported. The core calls the same hooks
    later, where an exception would stop the daemon at every start.
    """
    signer, task = open_task(card, __version__)
    if task.package is None or isinstance(task, UnsupportedTask):
        return signer, task
    try:
        check_size(task)
        family = kind_of(task)
        family.shows(task)
        family.bounds(task, 1.0)
    except WireError:
        raise
    except Exception as error:
        return signer, UnsupportedTask(
            task.name,
            task.about,
            task.model,
            task.network,
            task.author,
            task.created,
            task.ends,
            unknown=(f"package {task.package}",),
            package=task.package,
            fault=describe_error(error),
        )
    return signer, task


def check_definition(task: Task | UnsupportedTask) -> None:
    """Raise WireError if this version could run a task, but the task's arrays are too large to
    send.
    """
    if isinstance(task, Task):
        check_size(task)


def decode_stored_task(card: bytes) -> Task | UnsupportedTask | None:
    """Decode a signed task definition from the database, or return None if it fails this version's
    validation.
    """
    try:
        _, task = open_usable_task(card)
        check_definition(task)
    except WireError:
        return None
    return task


class TaskTable:
    """All learning tasks that this peer knows, by id: those with built-in models, custom models or
    a format too new to run.
    """

    def __init__(self, me: PeerId, period_s: float | None, random: Random, saved: Saved) -> None:
        self.lineage = TaskLineage(saved)
        self.closed: set[TaskId] = set()
        """Tasks that their author has closed or revised."""
        self._me, self._period_s, self._random = me, period_s, random
        self.supported: dict[TaskId, Participation] = {}
        self.by_name: dict[str, list[Participation]] = {}
        """The tasks of `supported` that have each name."""
        self.custom: dict[TaskId, CustomRun] = {}
        """Tasks whose model a user script trains."""
        self.unsupported: dict[TaskId, UnsupportedTaskOffer] = {}
        """Tasks created by a newer version. They are stored, forwarded and listed, but never
        run.
        """
        self._subscribers: list[Callable[[Participation], None]] = []

    def subscribe(self, on_task: Callable[[Participation], None]) -> None:
        """Call `on_task` for every task with a built-in model: at once for those that are known,
        and later for each that is added.
        """
        self._subscribers.append(on_task)
        for participation in self.supported.values():
            on_task(participation)

    def get(self, task: TaskId) -> KnownTask | None:
        return self.get_runnable(task) or self.unsupported.get(task)

    def get_runnable(self, task: TaskId) -> Participation | CustomRun | None:
        """Return a task that this release can run, and for which the owner can therefore give a
        grant.
        """
        return self.supported.get(task) or self.custom.get(task)

    def add(self, record: KeepTask, task: Task | UnsupportedTask, saved: Saved) -> None:
        """Register a task and restore any state that `saved` holds for it."""
        decision = OwnerDecision(record.decision)
        if isinstance(task, UnsupportedTask):
            if (definition := open_custom_task(record.card)) is not None:
                self.custom[record.task] = CustomRun(
                    record.task,
                    record.card,
                    decision,
                    task,
                    definition,
                    self.custom.values(),
                )
            else:
                self.unsupported[record.task] = UnsupportedTaskOffer(
                    record.task, record.card, decision, task
                )
            return
        stream = Random(self._random.getrandbits(64))
        self.supported[record.task] = Participation(
            self._me,
            record.task,
            record.card,
            task,
            decision,
            self._period_s,
            stream,
            saved,
        )
        self.by_name.setdefault(task.name, []).append(self.supported[record.task])
        for on_task in self._subscribers:
            on_task(self.supported[record.task])

    def list_revisions(self, task: TaskId) -> list[Participation]:
        """Return a built-in task and its earlier revisions, newest first."""
        ids = [task, *self.lineage.list_former(task)]
        return [self.supported[each] for each in ids if each in self.supported]

    def find_secure_predecessor(self, task: TaskId) -> Participation | None:
        """Return the newest secure revision before an open task, or None if it has none."""
        if self.supported[task].task.has_private_sums:
            return None
        former = filter(None, map(self.supported.get, self.lineage.list_former(task)))
        return next((each for each in former if each.task.has_private_sums), None)

    def list_runnable(self) -> list[Participation | CustomRun]:
        return [*self.supported.values(), *self.custom.values()]

    def list_all(self) -> list[KnownTask]:
        return [*self.list_runnable(), *self.unsupported.values()]

    def list_newest(self) -> list[KnownTask]:
        """Return all known tasks except those whose definition has been replaced by a newer
        revision.
        """
        return [known for known in self.list_all() if not self.lineage.is_superseded(known.task_id)]

    def list_gossiped(self) -> list[KnownTask]:
        """Return the tasks to advertise to neighbours, the newest open ones first. Amended copies
        are omitted, because each peer computes its own.
        """
        originals = [known for known in self.list_all() if known.original_id == known.task_id]
        return sorted(
            originals, key=lambda known: (known.task_id in self.closed, -known.task.created)
        )

    @property
    def is_full(self) -> bool:
        return len(self.supported) + len(self.custom) + len(self.unsupported) >= MAX_STORED_TASKS

    def digest(self) -> bytes:
        """Return a hash of the known tasks' ids, which peers compare on connecting to detect
        missing task definitions.
        """
        return hashlib.sha256(
            b"".join(sorted(known.task_id for known in self.list_gossiped()))
        ).digest()
