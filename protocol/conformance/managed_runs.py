"""Runs in which the kit starts the targets itself.

The cases are divided into batches, and each batch gets a new network and a new target. Together the
cases bring more members and tasks than a peer has to keep.
"""

from __future__ import annotations

import os
import secrets
import time
from collections.abc import Generator, Iterable, Iterator
from contextlib import ExitStack
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from queue import Queue
from threading import Event, Thread
from typing import Final

from .case import Case, NotRun, Role
from .fixtures import Kit
from .levels import TRAINING, find_level
from .live_network import DaemonFactory, LiveNetwork
from .peer_test_harness import Connector
from .runner import CaseOutcome, run
from .supervision import Supervisor
from .targets import HOST, Implementation, Target, choose_time_zone, move_target, set_time_zone
from .transports import JoinerLauncher, ListeningConnector, TcpConnector
from .verdicts import Behaviour, Ending, SetupFailed, Verdict

DIAL_TIMEOUT_S: Final = 60.0
"""Time to wait for a target to connect. It equals the target's maximum backoff after failed
attempts.
"""

CROWDED_SECTIONS: Final = ("5.9", "5.10", "5.11")
"""Sections whose cases bring hundreds of members, so that each needs a target of its own."""


def split_into_batches(cases: Iterable[Case]) -> list[list[Case]]:
    """Group the cases that can share a target. Those that run beside daemons come last."""
    batches: dict[tuple[Role, str], list[Case]] = {}
    for case in sorted(cases, key=lambda case: (list(Role).index(case.role), case.needs_training)):
        batches.setdefault((case.role, _name_batch(case)), []).append(case)
    return list(batches.values())


def _name_batch(case: Case) -> str:
    if case.role is Role.JOINER:
        return case.id  # A program joins only once.
    if case.needs_own_target:
        return case.id
    if case.profile == "history":
        return f"{case.id} seed {case.seed}"  # Only a new target makes a history repeatable.
    if case.role is not Role.LISTENER:
        return ""
    if case.needs_training:
        return (
            "trained parts"  # These rely on the arithmetic of training, so they follow its cases.
        )
    if find_level(case) is TRAINING:
        return TRAINING.name  # These cases build on each other, so their order matters.
    if case.is_slow and case.clause in ("5.6.3", "5.6.5", "5.7.4"):
        return "stalled"  # A stalled transfer may keep a peer from starting other cases' ones.
    section = case.clause.rpartition(".")[0]
    chapter = int(section.partition(".")[0])
    if case.varies_setting:
        return f"settings {min(chapter, 12)}"  # Together they bring too many tasks for one peer.
    if section in CROWDED_SECTIONS:
        return section
    if case.profile == "owner" and section in ("7.1", "7.2", "7.3"):
        return f"owner {section}"  # A peer may refuse more open tasks than its record can name.
    if case.profile in ("records", "owner") and chapter >= 7:
        return f"{case.profile} {min(chapter, 10)}"
    return case.profile


@dataclass(frozen=True, slots=True)
class Batch:
    """Cases that share a target, and their outcomes or the error that has ended them."""

    cases: list[Case]
    results: Queue[CaseOutcome | BaseException] = field(default_factory=Queue)


@dataclass(slots=True)
class ManagedRun:
    """Runs cases against an implementation, in `jobs` batches at a time. The peers keep their state
    and logs below `folder`.
    """

    implementation: Implementation
    create_daemon: DaemonFactory
    folder: Path
    timeout_s: float
    jobs: int = 1
    is_strict: bool = False
    is_traced: bool = False
    _cleanups: list[ExitStack] = field(default_factory=list)
    _is_stopped: Event = field(default_factory=Event)

    def run(self, cases: list[Case]) -> Generator[CaseOutcome]:
        """Yield the outcome of every case. Closing the generator kills all processes. Raises NotRun
        if the target does not start.

        The outcomes come batch by batch. The first failure is then that of the earliest rule, and
        not of whichever later case happened to reach its consequences first.
        """
        batches = [Batch(batch) for batch in split_into_batches(cases)]
        waiting = iter(batches)
        workers = [
            Thread(target=self._work, args=(waiting,), daemon=True) for _ in range(self.jobs)
        ]
        for worker in workers:
            worker.start()
        try:
            for batch in batches:
                for _ in batch.cases:
                    result = batch.results.get()
                    if isinstance(result, BaseException):
                        raise result
                    yield result
            for worker in workers:
                worker.join()
        finally:
            self._is_stopped.set()
            for cleanup in list(self._cleanups):
                cleanup.close()

    def _work(self, batches: Iterator[Batch]) -> None:
        for batch in batches:
            try:
                with ExitStack() as cleanup:
                    self._cleanups.append(cleanup)
                    time_zone = choose_time_zone(batch.cases[0].seed)
                    for outcome in self._run_batch(batch.cases, time_zone, cleanup):
                        if self._is_stopped.is_set():
                            return
                        batch.results.put(replace(outcome, time_zone=time_zone))
            except BaseException as error:  # The main thread raises it again.
                batch.results.put(error)
                if self._is_stopped.is_set():
                    return

    def _run_batch(
        self, batch: list[Case], time_zone: str, cleanup: ExitStack
    ) -> Iterator[CaseOutcome]:
        kit = Kit(int(time.time()), secrets.token_bytes(16))
        supervisor = Supervisor()
        cleanup.callback(supervisor.close)
        try:
            connector = self._connect(batch, time_zone, kit, supervisor, cleanup)
        except SetupFailed as error:
            raise NotRun(
                f"The cases cannot be run, because {error}", "see docs/development/conformance.md"
            ) from None
        except Verdict as verdict:
            crash = supervisor.restart_crashed_peers(has_failed=True)
            cause = verdict if crash is None else SetupFailed(crash)
            yield CaseOutcome(batch[0], cause.behaviour, cause.ending, str(cause), 0.0)
            for case in batch[1:]:
                yield CaseOutcome(
                    case,
                    Behaviour.UNIMPLEMENTED,
                    Ending.NONE,
                    "the target has not joined the daemons",
                    0.0,
                )
            return
        yield from run(
            batch,
            kit,
            connector,
            timeout_s=self.timeout_s,
            is_strict=self.is_strict,
            is_traced=self.is_traced,
            supervisor=supervisor,
            is_required=lambda case: find_level(case) is not None,
        )

    def _connect(
        self,
        batch: list[Case],
        time_zone: str,
        kit: Kit,
        supervisor: Supervisor,
        cleanup: ExitStack,
    ) -> Connector:
        """Start whatever a batch needs, in a folder that is named after its first case."""

        def launch(target: Target) -> None:
            if self._is_stopped.is_set():
                raise SetupFailed("the run has ended")
            supervisor.launch(target)

        role = batch[0].role
        suffix = f"-seed-{batch[0].seed}" if batch[0].profile == "history" else ""
        folder = self.folder / (batch[0].id.replace("/", "-") + suffix)
        folder.mkdir()
        if role is Role.PARTICIPANT:
            return LiveNetwork(
                kit, folder, self.implementation, self.create_daemon, launch, time_zone
            )
        if role is Role.JOINER:
            launcher = JoinerLauncher(
                self.implementation.build_join_command(folder),
                environment=set_time_zone(os.environ, time_zone),
            )
            cleanup.callback(launcher.close)
            return launcher

        for name, content in kit.files().items():
            (folder / name).write_bytes(content)
        if role is Role.DIALER:
            listeners = ListeningConnector.bind(HOST, 0, len(batch), DIAL_TIMEOUT_S)
            launch(self.implementation.create(folder, listeners.addresses, time_zone))
            return listeners
        target = self.implementation.create(folder, (), time_zone)
        launch(target)
        kit.invites = target.invite
        kit.owner = target.owner
        kit.move = partial(move_target, target)
        return TcpConnector(HOST, target.port)
