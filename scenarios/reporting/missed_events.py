"""Detection of the events that a scenario schedules but that did not happen in a run.

A run can end before `[stop] seconds`, because its peers have completed enough rounds or exchanges,
or have diverged. A fault can also be due in time and find nothing to act on. The results would then
appear to show that the peers survived it.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

import msgspec

from ..cells import Cell
from ..settings import ScheduledFault
from ..sim.inputs_and_results import Fault, Outcome, World
from .results import CellResult, is_online


class Trigger(NamedTuple):
    """The kind of trace event that shows a fault's effect, and the explanation if there is none."""

    event_kind: str
    explanation: str


TRIGGERS: Final = {
    "crash": Trigger("fault.power_failed", "its peers wrote no exchange to disk"),
    "full_disk": Trigger("fault.disk_full", "its peers wrote nothing to disk"),
    "approve": Trigger("approval.given", "its peers had no request to approve"),
}
"""The kinds of faults that can depend on an action of the peer."""

ONLINE_FAULTS: Final = ("crash", "restart", "cut", "leave")
"""The kinds of faults that act only on a running peer."""

PASSING_FAULTS: Final = ("stop", "partition", "one_way", "clog", "slow_cpu", "slow_link")
"""The kinds of faults that act on a peer if it runs at any time before they end."""

UPKEEP_EVENTS: Final = {
    "sleeps": "sleep",
    "rotations": "rotation",
    "locks": "lock",
    "partitions": "partition",
    "restores": "restore",
    "replacements": "replacement",
}
"""The kind of fault that each count in `[upkeep]` stands for."""


def add_missed_events(cell: Cell, world: World, outcome: Outcome, result: CellResult) -> CellResult:
    """Return the result with the events that did not happen, and the faults that fail its test."""
    missed = find_missed_events(cell, world, outcome, result)
    # A fault has acted even if the run did not last until its end.
    ends = set(_list_ends_after(cell, world, _find_end(outcome)))
    idle = {name: reason for name, reason in missed.items() if name not in ends}
    idle |= find_faults_without_effect(cell, result)
    return msgspec.structs.replace(result, missed_events=missed, idle_faults=idle)


def find_missed_events(
    cell: Cell, world: World, outcome: Outcome, result: CellResult
) -> dict[str, str]:
    """Return the reason for each scheduled event that did not happen, keyed by its name."""
    end_s = _find_end(outcome)
    reason = f"the run ended at {outcome.seconds:.6g} s"
    names = (*_list_starts_after(cell, world, end_s), *_list_ends_after(cell, world, end_s))
    missed = dict.fromkeys(names, reason)
    for fault in world.faults:
        if fault.at < end_s and (cause := _explain_idle_fault(cell, world, outcome, result, fault)):
            missed[_name_fault(fault.kind, fault.at)] = cause
    return missed


def find_faults_without_effect(cell: Cell, result: CellResult) -> dict[str, str]:
    """Return the reason for each attack or fault that was due but found nobody to act through.

    These are not among the `missed_events`, which an earlier release's run must reproduce.
    """
    idle = {}
    # A share of 0 declares no attacker, as in the control cell of a sweep.
    if cell.attack.kind != "none" and (cell.attack.peers or cell.attack.share > 0):
        attackers = [peer for peer in result.peers if peer.liar is not None]
        name = f"[attack] {cell.attack.kind}"
        if not attackers:
            idle[name] = f"a share of {cell.attack.share:g} rounds to no peer"
        elif not any(peer.bytes_sent for peer in attackers):
            idle[name] = "no attacker sent anything"
    for declared in cell.faults:
        if declared.kind in PASSING_FAULTS and not _has_found_running_peer(declared, result):
            idle[_name_fault(declared.kind, declared.at_s)] = "its peers were offline throughout"
    return idle


def find_missed_upkeep(cell: Cell, faults: Sequence[Fault]) -> dict[str, str]:
    """Return the reason for each count in `[upkeep]` that the `faults` of a run fall short of."""
    counts = Counter(fault.kind for fault in faults)
    missed = {}
    for setting, kind in UPKEEP_EVENTS.items():
        planned = getattr(cell.upkeep, setting)
        if counts[kind] < planned:
            reason = f"only {counts[kind]} of {planned} fitted into [upkeep] days"
            missed[f"One of the [upkeep] {setting}"] = reason
    return missed


def _name_fault(kind: str, at_s: float) -> str:
    return f"[[fault]] {kind} at {at_s:g} s"


def _find_end(outcome: Outcome) -> float:
    # A skipped step lies after the end, even if the daemons were stopped later than it was due.
    return min(outcome.seconds, math.nextafter(outcome.first_skipped_s, -math.inf))


def _list_starts_after(cell: Cell, world: World, end_s: float) -> Iterator[str]:
    """Yield the names of the faults and joins that had not begun when a run ended at `end_s`."""
    if cell.attack.kind != "none" and cell.attack.at_s >= end_s > 0:
        yield f"[attack] at {cell.attack.at_s:g} s"
    for fault in cell.faults:
        if fault.at_s >= end_s:
            yield _name_fault(fault.kind, fault.at_s)
    if cell.peers.late and cell.peers.late_at_s >= end_s:
        yield f"The join at [peers] late_at_s = {cell.peers.late_at_s:g}"
    if cell.churn.kind != "none" and not _has_churned(cell, world, end_s):
        yield "The first absence of [churn]"


def _list_ends_after(cell: Cell, world: World, end_s: float) -> Iterator[str]:
    """Yield the names of the last steps that were still due when a run ended at `end_s`."""
    for fault in cell.faults:
        if fault.until_s is not None and fault.at_s < end_s < fault.until_s:
            yield f"The end at {fault.until_s:g} s of {_name_fault(fault.kind, fault.at_s)}"
    has_late_edit = any(fault.kind == "rows_change" and fault.at >= end_s for fault in world.faults)
    if cell.data.grows_every_s is not None and has_late_edit:
        yield "The last append of [data] grows_every_s"
    until_s = cell.churn.until_s
    if until_s is not None and until_s > end_s and _has_churned(cell, world, end_s):
        yield f"The return of all peers at [churn] until_s = {until_s:g}"


def _has_churned(cell: Cell, world: World, end_s: float) -> bool:
    # Each absence is a `stop`, and so are some of the file's own faults.
    n_stops = sum(fault.kind == "stop" and fault.at < end_s for fault in world.faults)
    n_scripted = sum(fault.kind == "stop" and fault.at_s < end_s for fault in cell.faults)
    return n_stops > n_scripted


def _has_found_running_peer(declared: ScheduledFault, result: CellResult) -> bool:
    """Return True if one of a fault's peers would have been online at some time while it lasted."""
    schedule = (declared.kind, declared.at_s)
    own = [fault for fault in result.faults if (fault["kind"], fault["at"]) == schedule]
    others = [fault for fault in result.faults if fault not in own]
    until_s = math.inf if declared.until_s is None else declared.until_s
    # A peer comes online only when it joins, or when another fault ends.
    changes = [fault["until"] or fault["at"] for fault in others]
    moments = [declared.at_s, *(at for at in changes if declared.at_s < at < until_s)]
    peers = [peer for fault in own for peer in fault["peers"]]
    return any(is_online(peer, at, others) for peer in peers for at in moments)


def _explain_idle_fault(
    cell: Cell, world: World, outcome: Outcome, result: CellResult, fault: Fault
) -> str | None:
    """Return the reason why a fault acted on none of its peers, or None if it acted on one."""
    if fault.kind in ONLINE_FAULTS and not _has_running_peer(fault, result):
        return "its peers were offline"
    if fault.kind in ("partition", "one_way") and len(set(fault.peers)) == len(world.peers):
        return "it named all peers, and so separated none"
    if _needs_trigger(cell, fault) and not _was_triggered(fault, world, outcome):
        return TRIGGERS[fault.kind].explanation
    return None


def _has_running_peer(fault: Fault, result: CellResult) -> bool:
    """Return True if one of a fault's peers was online when it began."""
    earlier = [each for each in result.faults if each["at"] < fault.at or each["kind"] == "join"]
    return any(is_online(peer, fault.at, earlier) for peer in fault.peers)


def _needs_trigger(cell: Cell, fault: Fault) -> bool:
    """Return True if a fault takes effect only through an action of the peer."""
    if fault.kind == "approve":
        # All cells share the faults, including those of a sweep that are meant to ask nobody.
        is_immediate = cell.axes.get("protocol.updates") == "immediate"
        return cell.protocol.privacy == "sums" and not is_immediate
    if fault.kind == "full_disk":
        return not cell.algorithm.has_rule  # A peer without a disk stops at once.
    return fault.kind == "crash" and fault.value == 1


def _was_triggered(fault: Fault, world: World, outcome: Outcome) -> bool:
    """Return True if the trace shows a fault's effect before the same fault is repeated."""
    repeats = [f.at for f in world.faults if f.kind == fault.kind and f.peers == fault.peers]
    next_at = min((at for at in repeats if at > fault.at), default=math.inf)
    effects = [event for event in outcome.trace if event["kind"] == TRIGGERS[fault.kind].event_kind]
    return any(each["peer"] in fault.peers and fault.at <= each["at"] < next_at for each in effects)
