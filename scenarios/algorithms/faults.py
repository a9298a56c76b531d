"""The effect of each kind of fault on devices that run the user's algorithm."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Final

from ..sim.faults import BARRIERS
from ..sim.inputs_and_results import Fault
from ..sim.network import Barrier
from .device import Device, Environment

Recovery = Callable[[], None]

DEFAULT_SLOWDOWN: Final = 0.1
DEFAULT_KEPT_ROWS: Final = 0.5


def begin_fault(environment: Environment, fault: Fault) -> None:
    """Start a fault, and schedule its end."""
    facts = {"peers": list(fault.peers), "until": fault.until, "value": fault.value}
    environment.trace.add(environment.queue.now, -1, f"fault.{fault.kind}", facts)
    links = environment.links
    recoveries: list[Recovery | None] = []
    if fault.kind in BARRIERS:
        barrier = Barrier(frozenset(fault.peers), *BARRIERS[fault.kind])
        links.raise_barrier(barrier)
        recoveries.append(partial(links.lift_barrier, barrier))
    elif fault.kind == "slow_link":
        links.model.limit_hosts(fault.peers, fault.value)
        recoveries.append(partial(links.model.limit_hosts, fault.peers, None))
    elif fault.kind == "cut":
        links.break_links(set(fault.peers), 1.0 if fault.value is None else fault.value)
    else:
        handler = _DEVICE_FAULTS[fault.kind]
        recoveries = [handler(environment.devices[number], fault) for number in fault.peers]
    until = fault.until
    if until is None and fault.kind == "restart":
        until = fault.at
    pending = [recovery for recovery in recoveries if recovery is not None]
    if until is not None and pending:
        environment.queue.at(until, _end_fault, (environment, fault, pending))


def _end_fault(environment: Environment, fault: Fault, recoveries: list[Recovery]) -> None:
    facts = {"peers": list(fault.peers)}
    environment.trace.add(environment.queue.now, -1, f"fault.{fault.kind}.over", facts)
    for recover in recoveries:
        recover()


def _switch_off(device: Device, fault: Fault) -> Recovery:
    device.go_offline()
    if fault.kind == "leave" and fault.value == 1.0:
        device.model = None
    return device.come_online


def _slow_down(device: Device, fault: Fault) -> Recovery:
    factor = DEFAULT_SLOWDOWN if fault.value is None else fault.value
    device.cpu *= factor

    def recover() -> None:
        device.cpu /= factor

    return recover


def _shift_clock(device: Device, fault: Fault) -> None:
    device.clock_offset_s += fault.value or 0.0


def _drift_clock(device: Device, fault: Fault) -> Recovery:
    _set_clock_rate(device, 1.0 + (fault.value or 0.0))
    return partial(_set_clock_rate, device, 1.0)


def _set_clock_rate(device: Device, rate: float) -> None:
    device.clock_offset_s += device.environment.queue.now * (device.clock_rate - rate)
    device.clock_rate = rate


def _change_rows(device: Device, fault: Fault) -> None:
    if fault.rows is None:
        device.trainer.keep(DEFAULT_KEPT_ROWS if fault.value is None else fault.value)
    else:
        device.trainer.rows = fault.rows
    device.begin_round()  # The peer may have been waiting for enough rows.


_DEVICE_FAULTS: Final[dict[str, Callable[[Device, Fault], Recovery | None]]] = {
    **dict.fromkeys(("crash", "restart", "stop", "full_disk", "leave"), _switch_off),
    "slow_cpu": _slow_down,
    "clock_jump": _shift_clock,
    "clock_drift": _drift_clock,
    "rows_change": _change_rows,
}
