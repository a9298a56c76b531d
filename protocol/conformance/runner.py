"""Selection, scheduling and grading of conformance cases."""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import Future
from contextlib import closing
from dataclasses import dataclass, replace
from threading import RLock, Thread
from typing import Final

from cryptography import x509

from protocol.messages import Hello

from .case import Case, Level, NotRun, Role, id_sort_key
from .fixtures import Kit
from .frame_trace import FrameTrace
from .peer_test_harness import Connector, Trial
from .supervision import Supervisor
from .transports import TcpConnector, get_peer_certificate, make_tls_context
from .verdicts import Behaviour, Ending, Hung, InvalidFrame, NotRecommended, Refused, Verdict

TIMEOUT_S: Final = 2.0
"""Time allowed for one response, about 100 times the latency on a LAN."""

MAX_UNCHECKED_CASES: Final = 20
"""Runs up to this size skip the handshake check, so that implementers can see individual handshake
cases fail.
"""

MAX_LOAD_PER_CORE: Final = 4.0
"""Runnable processes per core above which a timeout says nothing about the target. At ten per core,
a correct peer has missed the five seconds of a TLS handshake.
"""


@dataclass(frozen=True, slots=True)
class CaseOutcome:
    """The result and duration of one conformance test. `says` explains a failure and is empty on
    success.
    """

    case: Case
    behaviour: Behaviour
    ending: Ending
    says: str
    seconds: float
    frames: tuple[str, ...] = ()
    """One line for each frame that was sent or received, if the run is traced."""
    time_zone: str | None = None
    """The time zone of the target, if the kit has started it."""

    @property
    def is_passed(self) -> bool:
        return self.behaviour in (Behaviour.OK, Behaviour.NON_STRICT)

    @property
    def is_failed(self) -> bool:
        return self.behaviour in (Behaviour.FAILED, Behaviour.ERROR)


LATE_SECTIONS: Final = ([5, 9], [5, 10])
"""SPEC sections that run last, because their cases add hundreds of members and may fill the
target's peer table.
"""


def select_cases(
    cases: Iterable[Case],
    profiles: Iterable[str],
    role: Role,
    only: Iterable[str] = (),
    *,
    is_managed: bool = False,
) -> list[Case]:
    """Select conformance cases by protocol area (`profiles`) and by the tested peer's role.

    `only` restricts them to ids, clauses or sections ("3.2.3/1", "3.2.3", "3.2"). Cases that need
    a target of their own are left out, unless `is_managed` says that the kit starts the targets.
    """
    wanted, profiles = list(only), set(profiles)
    return [
        c
        for c in cases
        if c.profile in profiles
        and c.role is role
        and (is_managed or not c.needs_own_target)
        and (not wanted or any(matches_filter(c, w) for w in wanted))
    ]


def matches_filter(case: Case, wanted: str) -> bool:
    return case.id == wanted or case.clause == wanted or case.clause.startswith(wanted + ".")


def run(
    cases: Iterable[Case],
    kit: Kit,
    connector: Connector,
    *,
    timeout_s: float = TIMEOUT_S,
    is_strict: bool = False,
    clock: Callable[[], float] = time.monotonic,
    wall: Callable[[], float] = time.time,
    is_traced: bool = False,
    supervisor: Supervisor | None = None,
    is_required: Callable[[Case], bool] = lambda case: False,
) -> Iterator[CaseOutcome]:
    """Run cases and yield their outcomes. Slow cases run in background threads, and the rest run
    sequentially.

    If `is_strict` is True, violating a SHOULD is a failure. Before a large run, raises NotRun if a
    listening tested peer sends no HELLO. A case during which one of the `supervisor`'s peers
    crashes is graded as an error. In a case that `is_required`, refusing an owner's action fails.
    """
    supervisor = supervisor or Supervisor()
    cases = list(cases)
    slow, last = [c for c in cases if runs_in_background(c)], [c for c in cases if c.is_last]
    others = [c for c in cases if not runs_in_background(c) and not c.is_last]
    others.sort(
        key=lambda c: (
            id_sort_key(c.clause)[:2] in LATE_SECTIONS and not c.is_early,
            id_sort_key(c.clause)[:2],
            not c.is_early,
        )
    )

    invite_lock = RLock()

    def trial(seed: int = 1) -> Trial:
        return Trial(
            kit,
            connector,
            clock,
            timeout_s,
            wall,
            invite_lock,
            trace=FrameTrace(clock) if is_traced else None,
            seed=seed,
            is_strict=is_strict,
        )

    def run_one(case: Case) -> CaseOutcome:
        prepared = replace(trial(case.seed), is_required=is_required(case))
        return _run_supervised_case(case, prepared, supervisor)

    if sum(case.role is Role.LISTENER for case in cases) > MAX_UNCHECKED_CASES:
        _expect_greeting(trial(), supervisor)

    waiting = [_start_in_thread(run_one, case) for case in slow]
    for case in others:
        yield run_one(case)
    for future in waiting:
        yield future.result()
    for case in last:
        yield run_one(case)


def _start_in_thread(run_one: Callable[[Case], CaseOutcome], case: Case) -> Future[CaseOutcome]:
    """Start a case in a daemon thread, so that an interrupted run does not wait up to a minute for
    it.
    """
    future: Future[CaseOutcome] = Future()

    def work() -> None:
        try:
            future.set_result(run_one(case))
        except BaseException as error:  # As with an executor, `Future.result` re-raises the error.
            future.set_exception(error)

    Thread(target=work, daemon=True).start()
    return future


def runs_in_background(case: Case) -> bool:
    """Return True if the case mostly waits for the tested peer and should run concurrently."""
    return case.is_slow or case.role is Role.DIALER


def check_network(connector: TcpConnector, kit: Kit) -> None:
    """Raise NotRun if the target's certificate belongs to another network than the kit's.

    Any other problem is left to the cases, which name its clause.
    """
    try:
        with closing(connector.open_tls(make_tls_context(kit.new_member()))) as link:
            leaf = x509.load_der_x509_certificate(get_peer_certificate(link) or b"")
    except Verdict, ValueError:
        return
    if leaf.issuer != x509.load_der_x509_certificate(kit.target.leaf).issuer:
        raise NotRun(
            "No cases were run, because the target belongs to another network: its certificate does not come from the root.pem of this folder.",
            "start the target with the key and certificates of this folder, or let chinwag conformance check start it",
        )


def _expect_greeting(trial: Trial, supervisor: Supervisor) -> None:
    """Check before a run that the tested peer sends its handshake message, or raise NotRun.

    This avoids hundreds of timeouts if it is misconfigured.
    """
    try:
        trial.dial(trial.borrow_member()).expect(Hello)
    except Verdict as verdict:
        crash = supervisor.restart_crashed_peers(has_failed=True)
        if crash is not None:
            raise NotRun(
                f"No cases were run, because {crash}", "fix the crash and run the command again"
            ) from None
        raise NotRun(
            f"No cases were run, because the target does not greet a member of its network: {verdict}.",
            "restart the target with the current setup folder and run the command again; --only 3.3.1 tests just the handshake",
        ) from None
    finally:
        trial.end()


def _run_supervised_case(case: Case, trial: Trial, supervisor: Supervisor) -> CaseOutcome:
    """Run a case, and grade it as an error if a peer has crashed meanwhile."""
    if supervisor.is_broken:
        reason = "not run, because a peer that has crashed cannot be restarted"
        return CaseOutcome(case, Behaviour.ERROR, Ending.NONE, reason, 0.0)
    n_earlier_crashes = supervisor.n_crashes
    outcome = _run_case(case, trial)
    has_failed = outcome.behaviour not in (Behaviour.OK, Behaviour.UNIMPLEMENTED)
    crash = supervisor.restart_crashed_peers(has_failed=has_failed)
    if crash is None and has_failed and supervisor.n_crashes > n_earlier_crashes:
        crash = "a peer crashed while this case was running; another case reports its output"
    if crash is None:
        return outcome
    return replace(outcome, behaviour=Behaviour.ERROR, ending=Ending.NONE, says=crash)


def measure_load() -> float:
    """Return the last minute's runnable processes per core, or 0 if the system does not tell."""
    if not hasattr(os, "getloadavg"):
        return 0.0
    return float(os.getloadavg()[0]) / (os.cpu_count() or 1)


def _is_timeout(error: BaseException | None) -> bool:
    """Return True if an error is a timeout, or was raised while one was handled."""
    if error is None or isinstance(error, InvalidFrame):
        return False
    return isinstance(error, Hung | TimeoutError) or _is_timeout(error.__context__)


def _run_case(case: Case, trial: Trial) -> CaseOutcome:
    began = trial.clock()
    try:
        case.run(trial)
        behaviour = Behaviour.OK
        ending = Ending.CLEAN if trial.has_ended_cleanly else Ending.NONE
        message = ""
    except Verdict as verdict:
        is_should = case.level is Level.SHOULD or isinstance(verdict, NotRecommended)
        is_lenient = is_should and not trial.is_strict and verdict.behaviour is Behaviour.FAILED
        behaviour = Behaviour.NON_STRICT if is_lenient else verdict.behaviour
        if isinstance(verdict, Refused) and trial.is_required:
            behaviour = Behaviour.FAILED
        ending = verdict.ending
        message = str(verdict)
        if _is_timeout(verdict) and (load := measure_load()) > MAX_LOAD_PER_CORE:
            behaviour = Behaviour.INCONCLUSIVE
            ending = Ending.NONE
            message = f"this computer is overloaded, with {load:.0f} runnable processes per core. Repeat the case when it is idle: {message}"
    finally:
        trial.end()
    frames = tuple(trial.trace.lines) if trial.trace is not None else ()
    return CaseOutcome(case, behaviour, ending, message, trial.clock() - began, frames)
