"""Fault injection for the simulator. `Fault` documents each kind of fault."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Final, Protocol

from peer.core import events as ev

from .event_queue import EventQueue
from .host import SimulatedHost
from .inputs_and_results import Fault, World
from .invariants import InvariantChecker
from .network import Barrier, SimulatedNetwork
from .trace import Trace

BARRIERS: Final = {"partition": (True, False), "one_way": (False, False), "clog": (False, True)}
"""For each blocking fault, whether it also blocks incoming traffic and whether it blocks traffic
among the affected peers.
"""


class FaultTarget(Protocol):
    """The parts of a simulation on which faults act."""

    world: World
    task_id: ev.TaskId
    hosts: list[SimulatedHost]
    network: SimulatedNetwork
    queue: EventQueue
    trace: Trace
    invariants: InvariantChecker

    def start(self, host: SimulatedHost) -> None: ...

    def rejoin(self, host: SimulatedHost) -> None: ...


class FaultInjector:
    """A scheduler that starts and ends the faults of one simulation."""

    def __init__(self, simulation: FaultTarget) -> None:
        self._simulation = simulation

    def plan(self, faults: Iterable[Fault]) -> None:
        for fault in faults:
            self._simulation.queue.at(fault.at, self._begin, (fault,))

    def _begin(self, fault: Fault) -> None:
        run = self._simulation
        facts = {"peers": list(fault.peers), "until": fault.until, "value": fault.value}
        run.trace.add(run.queue.now, -1, f"fault.{fault.kind}", facts)
        run.invariants.record_change(fault.peers if fault.kind == "rows_change" else ())
        if fault.kind in BARRIERS:
            is_both, is_total = BARRIERS[fault.kind]
            barrier = Barrier(frozenset(fault.peers), is_both, is_total)
            run.network.raise_barrier(barrier)
            self._schedule_recovery(fault, lambda: run.network.lift_barrier(barrier))
        elif fault.kind == "broker_off":
            run.network.switch_broker(is_on=False)
            self._schedule_recovery(fault, lambda: run.network.switch_broker(is_on=True))
        elif fault.kind == "bridge":
            run.network.split_networks(frozenset())
            self._schedule_recovery(
                fault, lambda: run.network.split_networks(frozenset(run.world.elsewhere))
            )
        elif fault.kind == "slow_link":
            run.network.model.limit_hosts(fault.peers, fault.value)
            self._schedule_recovery(fault, lambda: run.network.model.limit_hosts(fault.peers, None))
        elif fault.kind == "cut":
            run.network.break_links(fault.peers, 1.0 if fault.value is None else fault.value)
        else:
            for number in fault.peers:
                _HOST_FAULT_HANDLERS[fault.kind](self, run.hosts[number], fault)

    def _schedule_recovery(self, fault: Fault, end: Callable[[], None]) -> None:
        """Schedule the callback `end` for the fault's end time, unless the fault is permanent."""
        run = self._simulation

        def recover() -> None:
            run.trace.add(
                run.queue.now, -1, f"fault.{fault.kind}.over", {"peers": list(fault.peers)}
            )
            run.invariants.record_change()
            end()

        if fault.until is not None:
            run.queue.at(fault.until, recover)

    def _crash(self, host: SimulatedHost, fault: Fault) -> None:
        if fault.value == 1.0:
            host.fails_at_write = True
        else:
            host.power_off(is_silent=True)

        def reboot() -> None:
            host.fails_at_write = False
            self._simulation.start(host)

        self._schedule_recovery(fault, reboot)

    def _restart(self, host: SimulatedHost, fault: Fault) -> None:
        host.stop()
        at = fault.at if fault.until is None else fault.until
        self._schedule_recovery(
            Fault(fault.at, fault.kind, fault.peers, at), lambda: self._simulation.start(host)
        )

    def _stop(self, host: SimulatedHost, fault: Fault) -> None:
        host.stop()
        host.is_silent = True
        self._schedule_recovery(fault, lambda: self._simulation.start(host))

    def _slow_cpu(self, host: SimulatedHost, fault: Fault) -> None:
        host.cpu = host.usual_cpu * (0.1 if fault.value is None else fault.value)
        self._schedule_recovery(fault, lambda: setattr(host, "cpu", host.usual_cpu))

    def _skew_clock(self, host: SimulatedHost, fault: Fault) -> None:
        if fault.kind == "clock_jump":
            host.skew_clock(jump=fault.value or 0.0)
        else:
            host.skew_clock(drift=fault.value or 0.0)
            self._schedule_recovery(fault, lambda: host.skew_clock(drift=0.0))

    def _fill_disk(self, host: SimulatedHost, fault: Fault) -> None:
        host.is_disk_full = True

        def free_space() -> None:
            host.is_disk_full = False
            self._simulation.start(host)

        self._schedule_recovery(fault, free_space)

    def _leave(self, host: SimulatedHost, fault: Fault) -> None:
        task = self._simulation.task_id
        host.feed(ev.LeaveTask(task, erase=fault.value == 1.0))
        self._schedule_recovery(fault, lambda: self._simulation.rejoin(host))

    def _change_rows(self, host: SimulatedHost, fault: Fault) -> None:
        if host.trainer.rows is None:
            return
        if fault.rows is None:
            host.trainer.keep(0.5 if fault.value is None else fault.value)
        else:
            host.trainer.rows = fault.rows
        host.feed(ev.RowsChanged(self._simulation.task_id))

    def _approve(self, host: SimulatedHost, fault: Fault) -> None:
        host.feed(ev.Approve(self._simulation.task_id))


_HOST_FAULT_HANDLERS: Final[dict[str, Callable[[FaultInjector, SimulatedHost, Fault], None]]] = {
    "crash": FaultInjector._crash,
    "restart": FaultInjector._restart,
    "stop": FaultInjector._stop,
    "slow_cpu": FaultInjector._slow_cpu,
    "clock_jump": FaultInjector._skew_clock,
    "clock_drift": FaultInjector._skew_clock,
    "full_disk": FaultInjector._fill_disk,
    "leave": FaultInjector._leave,
    "rows_change": FaultInjector._change_rows,
    "approve": FaultInjector._approve,
}
