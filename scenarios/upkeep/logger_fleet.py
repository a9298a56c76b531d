"""A simulated fleet of data loggers, and the upkeep that happens to it without its owner: rotation,
locks, restores and replacements.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from itertools import combinations
from typing import Final

import msgspec

from peer.core import events as ev
from peer.core.events import TaskId, Train, Trained
from peer.core.jobs import JobFailed, LoadRows, RowsOpened
from peer.core.node import NodeConfig
from peer.core.release_rule.jobs import CompareRows
from peer.learning.encoded_dataset import Rows
from peer.learning.errors import DataError
from peer.worker.last_reads import LastReads, OpenedRows
from peer.worker.release_rule.jobs import keep_last_reads
from peer.worker.requests import ReadSettings
from protocol.cards.tasks import Task
from protocol.connection import DEAD_S
from protocol.membership.identity import MemberCertificate, issue_leaf

from ..sim.network import Barrier
from ..sim.simulator import make_member_identity
from .backups import Backup
from .secagg_test_network import MIN_ROWS, Consortium, Device, MultiTaskTrainer

NOISE: Final = 0.1
"""The standard deviation of the noise in a reading, which is otherwise a linear function of the two
features.
"""


class LogTrainer(MultiTaskTrainer):
    """A simulated trainer whose log can be short or locked. It falls back on earlier rows through
    the production code.
    """

    def __init__(self, find_task: Callable[[TaskId], Task], rows: Rows) -> None:
        super().__init__(find_task, rows)
        self.is_locked = False
        self.last_reads = LastReads(self.snapshots)
        self._results: dict[str, Trained] = {}
        """The result of opening each view, which stands for reading its stored copy again."""

    def run(self, request: Train, now: float) -> Trained:
        if isinstance(request.job, CompareRows):
            request = replace(request, job=keep_last_reads(request.job, self.last_reads))
        if not isinstance(request.job, LoadRows):
            return super().run(request, now)
        try:
            opened = self.last_reads.open(
                request.task,
                {"source": "log.csv"},
                MIN_ROWS,
                lambda settings: self._open_log(request, settings, now),
            )
        except DataError as error:
            return request.answer(JobFailed(error.sentence))
        if opened.problem is None:
            return opened.data
        result = msgspec.structs.replace(
            _get_rows(opened.data), file_problem=opened.problem.sentence
        )
        return request.answer(result, opened.data.arrays)

    def _open_log(self, job: Train, settings: ReadSettings, now: float) -> OpenedRows[Trained]:
        view = settings.get("view")
        if view is None:
            if self.is_locked:
                raise DataError("log.csv cannot be read: another program has locked it.")
            result = super().run(job, now)
            view = _get_rows(result).view
            assert view is not None
            self._results[view] = result
        elif (
            view not in self.snapshots.views
            or self.snapshots.views[view].snapshot not in self.snapshots.copies
        ):
            raise DataError("The kept copy of the rows is missing.")
        result = self._results[view]
        return OpenedRows(result, _get_rows(result).train_rows, view)


def _get_rows(event: Trained) -> RowsOpened:
    assert isinstance(event.result, RowsOpened)
    return event.result


class Logger(Device):
    """A device that appends readings to one log. With a `window`, the log keeps only that many of
    its latest rows.
    """

    trainer: LogTrainer
    window: int | None = None

    @property
    def has_usable_log(self) -> bool:
        return not self.trainer.is_locked and len(self.rows) >= MIN_ROWS


class LoggerFleet(Consortium):
    """A network of `size` loggers, with `spares` further devices that stay switched off until they
    replace one.
    """

    def __init__(self, size: int, spares: int, seed: int) -> None:
        self._all: list[Logger] = []
        super().__init__(size + spares, seed)
        self.loggers = self._all[:size]
        """The devices in service, whether or not they are awake. The first one has founded the
        network.
        """
        self.just_restored: list[Logger] = []
        """The devices that were restored from a backup since the delays were last checked."""
        self._spares = self._all[size:]
        self._barrier: Barrier | None = None
        for spare in self._spares:
            spare.power_off(is_silent=False)

    def can_reach(self, first: Device, second: Device) -> bool:
        """Return True if both devices are awake and no partition separates them."""
        return (
            first.is_up
            and second.is_up
            and not self.network.is_stopped(first.number, second.number)
        )

    def list_reachable(self, holder: Logger) -> list[Logger]:
        return [logger for logger in self.loggers if self.can_reach(holder, logger)]

    def append(self, logger: Logger, count: int) -> None:
        """Append readings to a log, and drop the oldest ones that exceed its window."""
        excess = 0 if logger.window is None else max(len(logger.rows) + count - logger.window, 0)
        self.edit(logger, add=count, remove=excess)

    def rotate(self, logger: Logger) -> None:
        """Start a new log, which holds a single reading."""
        self.edit(logger, add=1, remove=len(logger.rows))

    def set_locked(self, logger: Logger, *, is_locked: bool) -> None:
        """Lock or unlock a log. The daemon reads it again in either case, as it does after a change
        and while it retries.
        """
        logger.trainer.is_locked = is_locked
        self.set_rows(logger, logger.rows)

    def restore(self, logger: Logger, backup: Backup) -> None:
        """Replace the home folder of a running device by a backup. Its log stays as it is."""
        logger.power_off(is_silent=False)
        self.run(1.0)
        backup.restore()
        self.just_restored.append(logger)
        logger.trainer.last_reads = LastReads(logger.trainer.snapshots)
        self.wake(logger)

    def retire(self, logger: Logger) -> None:
        """Let a device fail for good."""
        logger.power_off(is_silent=False)
        self.loggers.remove(logger)

    def replace(self, failed: Logger) -> None:
        """Let the founder revoke a failed device and invite a spare, which accepts all tasks. The
        founder must be awake.
        """
        founder = self.loggers[0]
        founder.feed(ev.RevokePeer(failed.peer))
        spare = self._spares.pop(0)
        issuer = founder.identity
        assert issuer.authority_key is not None
        assert issuer.authority is not None
        leaf = issue_leaf(
            issuer.authority_key, issuer.authority, spare.identity.key.public_key(), founder.now()
        )
        spare.identity = replace(spare.identity, leaf=leaf)
        spare.certificate = MemberCertificate.from_der(leaf)
        self.loggers.append(spare)
        self.wake(spare)
        self.run(2.0)
        for task in self.tasks:
            spare.feed(ev.AcceptTask(task))

    def partition(self, side: list[Logger]) -> None:
        """Cut the devices of `side` off from the others, and wait until all of them have
        noticed.
        """
        self._barrier = Barrier(frozenset(logger.number for logger in side), is_both=True)
        self.network.raise_barrier(self._barrier)
        self.run(2 * DEAD_S)

    def heal(self) -> None:
        """End the partition, and let the devices discover each other again."""
        assert self._barrier is not None
        self.network.lift_barrier(self._barrier)
        self._barrier = None
        for first, second in combinations(self.online, 2):
            first.feed(ev.Candidate(second.address))
        self.run(2 * DEAD_S)  # Dials that began during the partition must time out first.

    def draw_rows(self, count: int) -> Rows:
        features = self._generator.random((count, 2))
        return Rows(features, features @ (1.0, -2.0) + self._generator.normal(0.0, NOISE, count))

    def _make_device(self, number: int, rows: Rows) -> Device:
        logger = Logger(
            number,
            make_member_identity(number),
            NodeConfig(f"logger-{number}"),
            LogTrainer(self._find_task, rows),
        )
        self._all.append(logger)
        return logger
