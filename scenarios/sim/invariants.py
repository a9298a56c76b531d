"""Safety and liveness invariants checked in every simulation.

A failure is recorded as a `Violation` with the seed, the time and the preceding events. The checks
use persisted state rather than the peers' own reports.

total       The core handles every event in every state without raising.
conserved   The weighted updates of the two sides of an exchange cancel, up to rounding. Otherwise a
            peer's state changes only
            through an epoch restart, a change in its data or training.
once        No exchange is applied twice, or by one side only once the initiator knows the outcome.
            The exception is an exchange
            whose epoch either side has left; peers report that error themselves.
narrowed    Within an epoch, a minimum, maximum or union moves monotonically towards its global
            value and never overshoots.
finite      All stored and published values are finite.
bounded     The core retains no closed links, and its links, dials and neighbours stay within their
            limits.
settled     After the last fault, running peers that can reach each other are connected, and no
            exchange remains in doubt
            except with a peer that may be banned.
pooled      Two epochs after the last fault, every peer predicts with the pooled statistics of the
            participants.
recentred   By then, connected participants are in one training run, and the row-weighted control
            variates of its contributors sum
            to zero. Devices that are switched off count, and those that left do not
            (gradient-trained models only).

`secagg_invariants.py` adds checks for secure aggregation, for which `pooled` means that all
connected peers use the same aggregate.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial, reduce
from typing import Any, Final

import numpy as np

from peer.core.events import TaskId
from peer.core.gossip.state.run_state import RUN_STORAGE_NAME
from peer.core.node import MAX_DIALS, MAX_LINKS
from peer.core.overlay.partial_view import MAX_CANDIDATES, MAX_NEIGHBOURS
from peer.core.persisted_records import (
    Apply,
    EraseTask,
    HoldState,
    KeepPause,
    KeepResult,
    KeepTask,
    Prepare,
    Settle,
)
from peer.core.tasks.owner_decision import OwnerDecision
from peer.learning.local_statistics import layout
from peer.learning.stats.sufficient_statistics import has_several_peers
from peer.learning.training.gossip_sgd import rescale_control
from peer.worker.jobs import select_prefixed
from protocol.cards.tasks import Task
from protocol.exchange import Epoch
from protocol.membership.identity import PeerId
from protocol.merge_rules import merge_array
from protocol.secagg.masking import hash_arrays
from protocol.tensors import Array, Arrays

from . import secagg_invariants
from .event_queue import EventQueue
from .host import SimulatedHost
from .inputs_and_results import Violation, World
from .network import SimulatedNetwork
from .trace import Trace

BANNABLE_ATTACKS: Final = ("garbage_bytes", "false_sizes")
"""Attacks that violate the protocol and cause increasingly long bans. Exchanges with a banned peer
stay in doubt on both sides.
"""

GOSSIP_INVARIANTS: Final = (
    "total",
    "conserved",
    "once",
    "narrowed",
    "finite",
    "bounded",
    "settled",
    "pooled",
    "recentred",
)

NAMES: Final = (*GOSSIP_INVARIANTS, *secagg_invariants.NAMES)

ROUNDING_TOLERANCE: Final = 1e-12
"""The relative rounding tolerance. One float64 addition loses about 1e-16, and states are sums over
thousands of rows.
"""

POOLED_TOLERANCE: Final = 1e-6
"""The relative tolerance between published and pooled statistics.

It is larger than the convergence threshold (1e-7, `peer/core/gossip/state/gossip_average.py`) and
smaller than the effect of one row in 100,000.
"""

DRIFT_TOLERANCE: Final = 1e-4
"""The tolerance for |sum(n h)| / sum(|n h|), where h is a peer's control variate and n its row
count.

It allows for rounding in conversions between feature scalings, and is far below the effect of one
lost update.
"""

RECOVERY_TIME_S: Final = 240.0
"""The time allowed for convergence after the last fault, in seconds and in addition to twice
`lost_after_s`.

It covers detecting a half-open link (45 s), dial backoff (60 s), the exchange period of an idle
network (60 s) and two epochs.
"""

IN_FLIGHT_S: Final = 30.0
"""The age in seconds below which a prepared exchange may still be in progress."""

NONCONTRIBUTING_ATTACKS: Final = ("silence", "false_sizes", "copied_key")
"""Attacks under which the attacker completes no exchange, so that the other peers cannot include
its data.
"""


@dataclass(slots=True)
class ExchangeProgress:
    """The invariant checker's record of one pairwise averaging exchange: its two peers, the
    responder's update and whether it has ended.
    """

    part: str
    initiator: int
    epoch: Epoch
    at: float
    responder_update: Arrays | None = None
    """The update that the responder applied, multiplied by its weight."""
    responder: int = -1
    is_settled: bool = False
    is_left: bool = False
    """True if the exchange was resolved because the initiator left the epoch or the task."""


class InvariantChecker:
    """A checker that inspects every storage write of the simulated peers and records the first
    violation of each protocol invariant.
    """

    def __init__(
        self,
        world: World,
        seed: int,
        task: Task,
        task_id: TaskId,
        hosts: Sequence[SimulatedHost],
        network: SimulatedNetwork,
        queue: EventQueue,
        trace: Trace,
    ) -> None:
        self._world, self._seed, self._task, self._task_id = world, seed, task, task_id
        self._hosts, self._network, self._queue, self._trace = hosts, network, queue, trace
        self._numbers = {h.peer: h.number for h in hosts}
        self._states: dict[tuple[int, str], HoldState] = {}
        self._exchanges: dict[bytes, ExchangeProgress] = {}
        self._rows_changed: dict[int, float] = {}
        self._changed_at = max((p.joins_at for p in world.peers), default=0.0)
        self._violations: dict[str, Violation] = {}
        self._checked = {"total", "conserved", "once", "finite", "bounded"}
        self._manifest = layout(task, "statistics")
        self._bounds = tuple(spec for spec in self._manifest.tensors if spec.rule != "mean")
        self._names_of_bounds = frozenset(spec.name for spec in self._bounds)
        self._pool: dict[str, Array] = {}
        """The global value of each minimum, maximum or union over all data that any peer has ever
        held.
        """
        if self._bounds:
            self._checked.add("narrowed")
        self._secagg = None
        if task.has_private_sums:
            self._secagg = secagg_invariants.SecAggChecker(task_id, hosts, self._record_violation)

    def record_change(self, rows_of: Iterable[int] = ()) -> None:
        """Record that a fault has just started or ended, which restarts the time allowed for
        convergence.

        `rows_of` lists the peers whose training data the fault changed.
        """
        self._changed_at = max(self._changed_at, self._queue.now)
        for host in rows_of:
            self._rows_changed[host] = self._queue.now

    def violations(self) -> tuple[Violation, ...]:
        return tuple(self._violations.values())

    def verdicts(self) -> dict[str, str]:
        """Map each invariant to "holds" or a failure message, omitting those that this run could
        not check.
        """
        return {
            n: self._violations[n].says if n in self._violations else "holds"
            for n in NAMES
            if n in self._violations or n in self._checked
        }

    def _record_violation(self, name: str, message: str) -> None:
        if name not in self._violations:
            self._violations[name] = Violation(
                name, self._seed, round(self._queue.now, 6), message, self._trace.last()
            )

    def record_exception(self, host: int, message: str) -> None:
        """Record an invariant violation because the state machine of a simulated peer raised an
        exception.
        """
        self._record_violation(
            "total", f"the core of {self._name(host)} raised an exception: {message}"
        )

    # Checks on every transaction

    def check_transaction(self, host: int, records: tuple[Any, ...]) -> None:
        """Check the safety invariants against a database transaction that a simulated peer has just
        committed.
        """
        records = tuple(
            record for record in records if getattr(record, "task", self._task_id) == self._task_id
        )
        if self._secagg is not None:
            self._secagg.check_transaction(host, records)
        states: dict[str, HoldState] = {}
        is_left = False
        for record in records:
            match record:
                case HoldState():
                    states[record.part] = record
                    self._check_finite(host, record.part, record.arrays)
                case KeepResult():
                    self._check_finite(host, record.part, record.arrays)
                case Prepare(xid, _, part, _, epoch, _):
                    self._exchanges[xid] = ExchangeProgress(part, host, epoch, self._queue.now)
                case KeepTask(_, _, "left") | EraseTask() | KeepPause():
                    is_left = True
        if self._bounds:
            self._check_bounds(host, states)
        moved = False
        for record in records:
            if isinstance(record, Apply):
                self._check_apply(host, record, states[record.part])
                moved = True
            elif isinstance(record, Settle):
                moved |= self._check_resolution(host, record.xid, states, is_left=is_left)
        if "statistics" in states and not moved:
            self._check_source(host, states["statistics"], states.get("own"))
        if is_left:
            self._states.pop((host, "statistics"), None)
        if "weights" in states:
            self._hosts[host].unsaved_weights.pop(self._task_id, None)
        for part, state in states.items():
            self._states[host, part] = state

    def _check_apply(self, host: int, record: Apply, after: HoldState) -> None:
        exchange = self._exchanges.get(record.xid)
        if exchange is None:
            self._record_violation(
                "once",
                f"{self._name(host)} applied an exchange that its initiator has not made durable",
            )
        elif exchange.responder_update is not None:
            self._record_violation("once", f"{self._name(host)} applied one exchange twice")
        elif exchange.is_settled and not exchange.is_left:
            self._record_violation(
                "once",
                f"{self._name(host)} applied an exchange after {self._name(exchange.initiator)} aborted it",
            )
        else:
            exchange.responder_update = self._compute_weighted_update(host, record.part, after)
            exchange.responder = host
            if exchange.is_settled:
                del self._exchanges[record.xid]

    def _check_resolution(
        self, host: int, xid: bytes, states: Mapping[str, HoldState], *, is_left: bool
    ) -> bool:
        """Check that the initiator of an averaging exchange reached the same outcome as its
        partner.

        Return True if it applied its update.
        """
        if (exchange := self._exchanges.get(xid)) is None:
            return False  # The exchange belongs to another task.
        after = states.get(exchange.part) or self._states.get((host, exchange.part))
        exchange.is_settled = True
        exchange.is_left = is_left or after is None or after.epoch != exchange.epoch
        is_moved = exchange.part in states and not exchange.is_left
        if is_moved:
            if exchange.responder_update is None:
                self._record_violation(
                    "once", f"{self._name(host)} applied an exchange but its partner did not"
                )
            else:
                self._check_opposite(
                    host,
                    exchange,
                    self._compute_weighted_update(host, exchange.part, states[exchange.part]),
                )
        elif exchange.responder_update is None:
            return False
        elif (
            not exchange.is_left
            and self._epoch(exchange.responder, exchange.part) == exchange.epoch
        ):
            self._record_violation(
                "once",
                f"{self._name(exchange.responder)} applied an exchange that {self._name(host)} treated as aborted",
            )
        del self._exchanges[xid]
        return is_moved

    def _compute_weighted_update(self, host: int, part: str, after: HoldState) -> Arrays:
        """Return the change that one averaging exchange made to a peer's arrays.

        Changes to model weights are multiplied by its averaging weight.
        """
        before = self._states.get((host, part))
        if before is None:
            self._record_violation(
                "conserved", f"{self._name(host)} exchanged state that it had not persisted"
            )
            return {}
        weight = after.facts["last_weight"] if part == "weights" else 1
        names = [
            n
            for n in after.arrays
            if (n.startswith("weights/") if part == "weights" else n not in self._names_of_bounds)
        ]
        held = {**before.arrays, **self._hosts[host].unsaved_weights.get(self._task_id, {})}
        return {n: weight * (after.arrays[n] - held[n]) for n in names}

    def _check_opposite(
        self, host: int, exchange: ExchangeProgress, initiator_update: Arrays
    ) -> None:
        assert exchange.responder_update is not None
        if exchange.part == "weights" and self._task.protocol == "robust":
            return  # Preserving the mean would preserve an attacker's share of it.
        states = [
            self._states[h, exchange.part].arrays
            for h in (host, exchange.responder)
            if (h, exchange.part) in self._states
        ]
        for name, change in initiator_update.items():
            residual = float(np.abs(change + exchange.responder_update[name]).max())
            if residual == 0.0:
                continue
            if exchange.part == "weights":
                weight = max(
                    len(self._hosts[h].trainer.rows or ()) for h in (host, exchange.responder)
                )
            else:
                weight = 1
            size = weight * max(float(np.abs(arrays[name]).max()) for arrays in states) + float(
                np.abs(change).max()
            )
            if not residual <= ROUNDING_TOLERANCE * size:
                names = f"{self._name(host)} and {self._name(exchange.responder)}"
                self._record_violation(
                    "conserved",
                    f"{names} did not apply opposite updates: {name} is off by {residual / size:.3g} of its size",
                )

    def _check_source(self, host: int, after: HoldState, own_after: HoldState | None) -> None:
        """Record a violation if a peer's gossip average changed for any reason other than an
        exchange, a restart or new local data.
        """
        own_before, before = self._states.get((host, "own")), self._states.get((host, "statistics"))
        own = own_after or own_before
        if own is None:
            self._record_violation(
                "conserved", f"{self._name(host)} has statistics but no local data"
            )
        elif int(after.facts["exchanges_in_epoch"]) == 0 and (
            before is None or after.epoch != before.epoch
        ):
            if not all(
                np.array_equal(after.arrays[n], own.arrays[n]) for n in own.arrays if n != "starter"
            ):
                self._record_violation(
                    "conserved",
                    f"{self._name(host)} did not start the epoch from its local statistics",
                )
        elif before is not None and own_before is not None:
            for name, value in own.arrays.items():
                if name == "starter" or name in self._names_of_bounds:
                    continue
                residual = (
                    after.arrays[name] - before.arrays[name] - (value - own_before.arrays[name])
                )
                size = max(
                    float(np.abs(a).max())
                    for a in (
                        after.arrays[name],
                        before.arrays[name],
                        value,
                        own_before.arrays[name],
                    )
                )
                if not float(np.abs(residual).max()) <= ROUNDING_TOLERANCE * size:
                    self._record_violation(
                        "conserved",
                        f"{self._name(host)} changed its state inconsistently with its local data",
                    )

    def _check_bounds(self, host: int, states: Mapping[str, HoldState]) -> None:
        """Check a peer's gossiped minima, maxima and set unions, and record any violation.

        They may contain only values from some peer's data, and may not lose a merged value until
        averaging restarts.
        """
        if (own := states.get("own")) is not None:
            self._pool = {
                spec.name: merge_array(
                    spec, self._pool.get(spec.name, own.arrays[spec.name]), own.arrays[spec.name]
                )
                for spec in self._bounds
            }
        after, before = states.get("statistics"), self._states.get((host, "statistics"))
        if after is None:
            return
        for spec in self._bounds:
            now, name = after.arrays[spec.name], f"{spec.name} of {self._name(host)}"
            if self._pool and not np.array_equal(
                merge_array(spec, now, self._pool[spec.name]), self._pool[spec.name]
            ):
                self._record_violation(
                    "narrowed", f"{name} contains a value that is in no peer's data"
                )
            if (
                before is None
                or before.epoch != after.epoch
                or int(after.facts["exchanges_in_epoch"]) == 0
            ):
                continue
            if not np.array_equal(merge_array(spec, now, before.arrays[spec.name]), now):
                self._record_violation("narrowed", f"{name} lost a merged value within an epoch")

    def _check_finite(self, host: int, part: str, arrays: Arrays) -> None:
        if not all(math.isfinite(np.vdot(a, a)) or np.isfinite(a).all() for a in arrays.values()):
            self._record_violation(
                "finite", f"{part} of {self._name(host)} contains non-finite values"
            )

    # Periodic and final checks

    def check_nodes(self) -> None:
        """Record a violation for any running peer that exceeds a resource limit or has an unmasked
        secure aggregation input.
        """
        for host in self._hosts:
            if self._secagg is not None:
                self._secagg.inspect_host(host)
            node = host.node
            if node is None or host.is_busy:
                continue
            view = node._view
            links = {link.id for link in node._links}
            open_ends = self._network.open_ends(host.number)
            bounds = {
                "links that are closed": (len(links - open_ends), 0),
                "links": (len(links), MAX_LINKS),
                "dials under way": (view.dials_under_way, MAX_DIALS),
                "neighbours": (len(view.neighbours), MAX_NEIGHBOURS + MAX_LINKS),
                "candidates": (len(view._candidates), MAX_CANDIDATES),
                "exchanges in doubt": (
                    len(host.disk.prepared),
                    len(self._task.parts) * MAX_NEIGHBOURS,
                ),
            }
            for resource, (count, limit) in bounds.items():
                if count > limit:
                    self._record_violation(
                        "bounded",
                        f"{self._name(host.number)} has {count} {resource}; the bound is {limit}",
                    )

    def finish(self) -> None:
        """Run the end-of-simulation invariant checks.

        Convergence is checked only if the peers have had time to recover from the last fault.
        """
        self.check_nodes()
        if self._secagg is not None:
            self._checked |= set(secagg_invariants.NAMES)
            self._secagg.finish()
        if self._queue.now < self._changed_at + RECOVERY_TIME_S + 2 * self._world.lost_after_s:
            return
        self._checked.add("settled")
        self._check_connected()
        for host in self._hosts:
            old = [
                x
                for x in host.disk.prepared
                if self._exchanges[x].at < self._queue.now - IN_FLIGHT_S
            ]
            waiting = sorted({self._numbers[host.disk.prepared[x].partner] for x in old})
            waiting = [
                k
                for k in waiting
                if not {self._world.peers[n].liar for n in (k, host.number)} & set(BANNABLE_ATTACKS)
            ]
            if host.is_up and any(self._hosts[k].is_up for k in waiting):
                self._record_violation(
                    "settled", f"{self._name(host.number)} is still in doubt about an exchange"
                )
        if (
            not any(p.liar in NONCONTRIBUTING_ATTACKS for p in self._world.peers)
            and not self._is_iterating()
        ):
            self._checked.add("pooled")
            if self._secagg is None:
                self._check_pooled()
            else:
                self._check_same_aggregate()
            is_gossiped = "weights" in self._task.parts and self._secagg is None
            if is_gossiped and not any(p.liar for p in self._world.peers):
                self._checked.add("recentred")
                self._check_recentred()

    def components(self) -> list[list[int]]:
        """Group the running hosts into connected components by network reachability."""
        up = [h.number for h in self._hosts if h.is_up]
        reach = {
            k: [
                n
                for n in self._network.list_reachable(k)
                if self._hosts[n].is_up and not self._network.is_stopped(k, n)
            ]
            for k in up
        }
        return find_components(reach)

    def _check_connected(self) -> None:
        links = {h.number: self._network.neighbours(h.number) for h in self._hosts if h.is_up}
        linked = find_components(links)
        if linked != self.components():
            self._record_violation(
                "settled", f"the running peers form {len(linked)} disconnected networks"
            )

    def _is_iterating(self) -> bool:
        """Return True if the task is k-means and some peer has not yet finished its current
        iteration.
        """
        if "centres" not in self._task.parts:
            return False
        participants = [h for h in self._hosts if h.is_up and self._is_participant(h.number)]
        used = [h.disk.results.get((self._task_id, "statistics")) for h in participants]
        return any(
            r is not None and r.epoch != self._epoch(h.number, "statistics")
            for h, r in zip(participants, used, strict=True)
        )

    def _check_pooled(self) -> None:
        for component in self.components():
            participants = [k for k in component if self._is_participant(k)]
            if not participants:
                continue
            contributors = self._list_contributors(participants)
            if contributors is None:
                continue
            own = [self._states[k, "own"].arrays for k in contributors]
            expected = {
                n: sum(o[n] for o in own) / len(own)
                for n in own[0]
                if n != "starter" and n not in self._names_of_bounds
            }
            bounds = {
                spec.name: reduce(partial(merge_array, spec), (o[spec.name] for o in own))
                for spec in self._bounds
            }
            for number in participants:
                result = self._hosts[number].disk.results.get((self._task_id, "statistics"))
                if result is None:
                    self._record_violation("pooled", f"{self._name(number)} has no result")
                    continue
                size = {n: float(np.linalg.norm(t)) + 1e-300 for n, t in expected.items()}
                error = max(
                    float(np.linalg.norm(result.arrays[n] - t)) / size[n]
                    for n, t in expected.items()
                )
                for name, bound in bounds.items():
                    if not np.array_equal(result.arrays[name], bound):
                        self._record_violation(
                            "pooled",
                            f"{name} that {self._name(number)} uses is not that of the {len(participants)} peers present",
                        )
                if not error <= POOLED_TOLERANCE:
                    message = f"the statistics of {self._name(number)} are off by {error:.3g} from those of the {len(participants)} peers present"
                    self._record_violation("pooled", message)

    def _list_contributors(self, participants: list[int]) -> list[int] | None:
        """Return the peers whose statistics a connected group must use: its own members, and absent
        peers whose statistics it stores.

        Return None if an absent peer's rows have changed, because the group may rightly hold an
        earlier version.
        """
        result = self._hosts[participants[0]].disk.results.get((self._task_id, "statistics"))
        if result is not None:
            listed = {
                self._numbers[PeerId(bytes.fromhex(peer))]
                for peer in result.facts.get("devices", ())
            }
        else:
            listed = set()
        reachable = next(
            component for component in self.components() if participants[0] in component
        )
        absent = sorted(listed.difference(reachable))
        if any(k in self._rows_changed for k in absent):
            return None
        return participants + absent

    def _check_same_aggregate(self) -> None:
        for component in self.components():
            participants = [k for k in component if self._is_participant(k)]
            used = {
                self._name(k): self._hosts[k].disk.results.get((self._task_id, "statistics"))
                for k in participants
            }
            # A result combined from several groups may carry a different epoch on each peer, so
            # compare its digest instead.
            shared = {
                name: r
                for name, r in used.items()
                if r is not None and has_several_peers(r.facts["peers"])
            }
            epochs = {
                name: (0, hash_arrays(r.arrays)) if "groups" in r.facts else r.epoch
                for name, r in shared.items()
            }
            if epochs and (
                behind := [name for name in used if epochs.get(name) != max(epochs.values())]
            ):
                self._record_violation(
                    "pooled", f"{' and '.join(behind)} do not use the latest aggregate"
                )

    def _check_recentred(self) -> None:
        """Record a violation unless the control variates of a training run, weighted by their row
        counts, sum to zero.

        This invariant applies only to simulations without Byzantine peers.
        """
        if any(
            exchange.part == "weights" and exchange.responder_update is not None
            for exchange in self._exchanges.values()
        ):
            return  # The responder has applied its update and the initiator has not yet.
        trained = [
            k
            for k in range(len(self._hosts))
            if (k, "weights") in self._states and (k, RUN_STORAGE_NAME) in self._states
        ]
        runs = {k: self._states[k, RUN_STORAGE_NAME].facts["number"] for k in trained}
        for component in self.components():
            participants = [k for k in component if k in runs and self._is_participant(k)]
            if len(participants) < 2:
                continue
            if len({self._epoch(k, "weights") for k in participants}) > 1:
                self._record_violation(
                    "recentred",
                    f"the {len(participants)} peers present differ in their training run or scaling",
                )
            absent = [k for k in runs if k not in component and runs[k] >= runs[participants[0]]]
            if any(runs[k] > runs[participants[0]] for k in absent):
                continue  # Another part of the network has discarded its variates for a later run.
            weighted = [
                self._compute_weighted_control(k, participants[0]) for k in participants + absent
            ]
            size = float(sum(np.linalg.norm(v) for v in weighted))
            if (
                size > 0.0
                and not (residual := float(np.linalg.norm(sum(weighted))) / size) <= DRIFT_TOLERANCE
            ):
                self._record_violation(
                    "recentred",
                    f"the control variates of the {len(weighted)} contributors add up to {residual:.3g} of their size",
                )

    def _compute_weighted_control(self, host: int, reference: int) -> Array:
        """Return a peer's row count times its control variate as one vector, in the feature scaling
        of the peer `reference`.
        """
        scalings = []
        for number in (host, reference):
            arrays = self._states[number, "weights"].arrays
            scalings.append(
                select_prefixed("training/", arrays) or select_prefixed("preparation/", arrays)
            )
        state = self._states[host, "weights"]
        control = rescale_control(self._task, select_prefixed("control/", state.arrays), *scalings)
        vector: Array = np.concatenate([np.ravel(control[name]) for name in sorted(control)])
        return int(state.facts["rows"]) * vector

    def _is_participant(self, number: int) -> bool:
        host = self._hosts[number]
        accepted = (
            self._task_id in host.disk.tasks
            and host.disk.tasks[self._task_id].decision == OwnerDecision.ACCEPTED
        )
        return (
            accepted
            and (number, "own") in self._states
            and len(host.trainer.rows or ()) >= self._task.thresholds.min_rows
        )

    def _epoch(self, host: int, part: str) -> Epoch | None:
        state = self._states.get((host, part))
        return state.epoch if state is not None else None

    def _name(self, host: int) -> str:
        return self._world.peers[host].name


def find_components(links: Mapping[int, Iterable[int]]) -> list[list[int]]:
    """Return the connected components of a graph as sorted lists, ordered by their smallest
    member.
    """
    components: list[list[int]] = []
    seen: set[int] = set()
    for first in sorted(links):
        if first in seen:
            continue
        part, frontier = {first}, [first]
        while frontier:
            for other in links[frontier.pop()]:
                if other in links and other not in part:
                    part.add(other)
                    frontier.append(other)
        seen |= part
        components.append(sorted(part))
    return components
