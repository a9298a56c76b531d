"""The invariants of `sim/invariants.py`, checked on real daemons through their stores, logs and
REST responses.

Unlike the simulator, the testbed cannot see every transaction. An invariant that cannot be checked
from outside is reported as "not observed" with a reason, and never as holding.

conserved   The states in the newest epoch, including in-doubt updates, sum to the local statistics
            plus one starter marker.
once        Every exchange in one side's log or store is also recorded by the other side, and by
            neither side twice.
finite      All stored values are finite.
bounded     No daemon exceeds `MAX_DAEMON_MIB` or has more in-doubt exchanges per part than it can
            have neighbours.
settled     Running daemons that can reach each other are connected, and no exchange between them
            stays in doubt.
pooled      Every daemon predicts with the pooled statistics of the running participants and of the
            absent ones that it stores.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final

import numpy as np

from peer.core.events import TaskId
from peer.core.overlay.partial_view import MAX_NEIGHBOURS
from peer.core.persisted_records import HoldState, KeepResult, Saved
from peer.core.tasks.owner_decision import OwnerDecision
from protocol.cards.tasks import Task
from protocol.membership.identity import PeerId
from protocol.signed_envelopes import open_card
from protocol.tensors import Array, Arrays
from protocol.wire import decode

from ..reporting.results import HOLDS, NOT_OBSERVED
from ..sim.invariants import POOLED_TOLERANCE, find_components
from ..sim.peer_measurements import measure_spread

MAX_DAEMON_MIB: Final = 124.0
"""The memory limit of a daemon, excluding its trainer. It is about 1.5 times the memory of an idle
daemon.
"""

ROUNDING_TOLERANCE: Final = 1e-11
"""The rounding tolerance relative to the summed magnitudes. It allows for a thousand exchanges that
each lose 1e-16.
"""

TIMESTAMP_TOLERANCE_S: Final = 1.0
"""The tolerance in seconds for comparing the log timestamps of two daemons, since an effect may be
logged before its cause.
"""

EPOCH_EXIT_EVENTS: Final = ("epoch.began", "task.left", "task.accepted")
"""The log events which indicate that a peer has left its current statistics epoch."""

STARTER: Final = "starter"

TOTAL_UNOBSERVED: Final = (
    f"{NOT_OBSERVED}the core's input events are not logged; an exception stops the daemon and leaves a traceback, "
    "which `running` and `foreseen` detect"
)

HISTORY_UNOBSERVED: Final = f"{NOT_OBSERVED}stores do not retain intermediate states"
"""The verdict for `narrowed` and `recentred`, which require every intermediate state."""

UNOBSERVABLE_VERDICTS: Final[Mapping[str, str]] = {
    "total": TOTAL_UNOBSERVED,
    "narrowed": HISTORY_UNOBSERVED,
    "recentred": HISTORY_UNOBSERVED,
}
"""The verdicts for invariants that cannot be checked from outside a daemon."""

WEIGHTS_UNOBSERVED: Final = f"{NOT_OBSERVED}training changes the weights between exchanges, and stores retain only the latest values"

Line = Mapping[str, Any]
"""A parsed line of a daemon's log, with the keys `at` and `event` and the event's fields."""


@dataclass(frozen=True, slots=True, eq=False)
class NetworkSnapshot:
    """The persisted state and running status of all testbed devices at one moment, indexed by
    device number.
    """

    task: TaskId
    peers: tuple[PeerId, ...]
    names: tuple[str, ...]
    stores: tuple[Saved, ...]
    is_up: tuple[bool, ...]

    def accepted(self, k: int) -> bool:
        """Return True if the owner of device `k` has accepted the task."""
        record = self.stores[k].tasks.get(self.task)
        return record is not None and record.decision == OwnerDecision.ACCEPTED

    def card(self) -> Task | None:
        """Return the task definition from the first device database that contains it, or None."""
        cards = [store.tasks[self.task].card for store in self.stores if self.task in store.tasks]
        return decode(Task, open_card("task", cards[0])[1]) if cards else None


# Checks on stored state


def check_conserved(snapshot: NetworkSnapshot) -> str:
    """Check that gossip averaging conserves mass: the sum of the peers' running averages must equal
    the sum of their local statistics.

    Return "holds", or a message saying why the check failed or could not be made.
    """
    states = {
        k: store.states[snapshot.task, "statistics"]
        for k, store in enumerate(snapshot.stores)
        if (snapshot.task, "statistics") in store.states
    }
    if not states:
        return f"{NOT_OBSERVED}no store contains statistics"
    newest = max(state.epoch for state in states.values())
    members = [k for k, state in states.items() if state.epoch == newest]
    if gone := [snapshot.names[k] for k in members if not snapshot.accepted(k)]:
        return f"{NOT_OBSERVED}{gone[0]} left the task with part of the sum, and the others have not yet started a new epoch"
    own = {k: snapshot.stores[k].states[snapshot.task, "own"].arrays for k in members}
    for name in states[members[0]].arrays:
        marker = 1.0 if name == STARTER else 0.0
        stored = [states[k].arrays[name] for k in members] + [
            delta[name] for k in members for delta in _iter_committed_in_doubt(snapshot, k, newest)
        ]
        local = [own[k][name] for k in members]
        size = marker + sum(float(np.abs(a).max()) for a in local)
        error = float(np.abs(sum(stored) - sum(local) - marker).max())
        if not error <= ROUNDING_TOLERANCE * size:
            detail = f"a sum of {name} that is off by {error / (size or 1.0):.3g} relative to their local statistics"
            return f"the {len(members)} stores of epoch {newest.number} hold {detail}"
    return HOLDS


def _iter_committed_in_doubt(snapshot: NetworkSnapshot, k: int, epoch: object) -> Iterable[Arrays]:
    """Yield the averaging updates that device `k` has not applied yet, although the other peer in
    the exchange has committed its half.
    """
    for prepared in snapshot.stores[k].prepared.values():
        if (
            prepared.part == "statistics"
            and prepared.task == snapshot.task
            and prepared.epoch == epoch
            and prepared.partner in snapshot.peers
        ):
            partner = snapshot.stores[snapshot.peers.index(prepared.partner)]
            if (
                partner.applied.get((snapshot.peers[k], prepared.task, prepared.part))
                == prepared.xid
            ):
                yield prepared.delta


def check_finite(snapshot: NetworkSnapshot) -> str:
    """Check that no device has saved a NaN or infinite value.

    Return "holds", or a message saying why the check failed or could not be made.
    """
    for k, store in enumerate(snapshot.stores):
        stored: list[HoldState | KeepResult] = [*store.states.values(), *store.results.values()]
        for state in stored:
            if not all(np.isfinite(array).all() for array in state.arrays.values()):
                return f"{state.part} of {snapshot.names[k]} contains non-finite values"
    if any(store.states for store in snapshot.stores):
        return HOLDS
    return f"{NOT_OBSERVED}no store holds anything"


def check_bounded(snapshot: NetworkSnapshot, peak_mib: Sequence[float | None]) -> str:
    """Check each daemon's peak memory and its number of unresolved averaging exchanges against
    their limits.

    Return "holds", or a message saying why the check failed or could not be made.
    """
    card = snapshot.card()
    limit = MAX_NEIGHBOURS * (len(card.parts) if card is not None else 1)
    for k, (store, mib) in enumerate(zip(snapshot.stores, peak_mib, strict=True)):
        if len(store.prepared) > limit:
            return f"{snapshot.names[k]} is in doubt about {len(store.prepared)} exchanges; the bound is {limit}"
        if mib is not None and mib > MAX_DAEMON_MIB:
            return f"{snapshot.names[k]} took {mib:.0f} MiB; the bound is {MAX_DAEMON_MIB:.0f}"
    if any(mib is not None for mib in peak_mib):
        return HOLDS
    return f"{NOT_OBSERVED}this system does not report peak memory use"


# Checks on exchanges


@dataclass(frozen=True, slots=True)
class LoggedExchange:
    """A completed pairwise averaging exchange, as recorded in the log of one of its two peers."""

    by: int
    partner: int
    part: str
    at: float
    is_initiator: bool


def check_once(
    snapshot: NetworkSnapshot, logs: Sequence[Sequence[Line]], killed: Iterable[int]
) -> str:
    """Check from logs and saved state that both peers applied each averaging exchange exactly once.
    Return "holds" or an explanation.

    Devices in `killed` may have lost their last log line. An initiator may abandon an exchange if
    averaging restarts before it learns the outcome; peers report that error themselves.
    """
    numbers = {peer.hex(): k for k, peer in enumerate(snapshot.peers)}
    logged: dict[str, list[LoggedExchange]] = {}
    for k, lines in enumerate(logs):
        for line in lines:
            if line["event"] == "exchange.committed" and line["peer"] in numbers:
                entry = LoggedExchange(
                    k, numbers[line["peer"]], line["part"], line["at"], bool(line["began_here"])
                )
                logged.setdefault(line["xid"], []).append(entry)
    if not logged:
        return f"{NOT_OBSERVED}no exchange was completed"
    crashed = set(killed)
    for xid, sides in logged.items():
        if twice := [k for k, count in Counter(side.by for side in sides).items() if count > 1]:
            return f"{snapshot.names[twice[0]]} applied one exchange twice"
        if len(sides) == 1 and (
            message := _check_one_sided(snapshot, logs, bytes.fromhex(xid), sides[0], crashed)
        ):
            return message
    return _check_stored_exchanges(snapshot, logs, logged, crashed)


def _check_one_sided(
    snapshot: NetworkSnapshot,
    logs: Sequence[Sequence[Line]],
    xid: bytes,
    side: LoggedExchange,
    crashed: set[int],
) -> str | None:
    """Check an averaging exchange that only one of its two peers logged, and return a failure
    message if it was not atomic.

    Return None if the other peer crashed, saved it without logging, still awaits the outcome or has
    restarted averaging.
    """
    other, name, partner = side.partner, snapshot.names[side.by], snapshot.names[side.partner]
    if other in crashed:
        return None
    if side.is_initiator:
        is_applied = (
            snapshot.stores[other].applied.get((snapshot.peers[side.by], snapshot.task, side.part))
            == xid
        )
        return (
            None if is_applied else f"{name} applied an exchange but its partner {partner} did not"
        )
    if xid in snapshot.stores[other].prepared or _has_left(logs[other], side.part, side.at):
        return None
    return f"{name} applied an exchange that {partner} treated as aborted"


def _check_stored_exchanges(
    snapshot: NetworkSnapshot,
    logs: Sequence[Sequence[Line]],
    logged: Mapping[str, Sequence[LoggedExchange]],
    crashed: set[int],
) -> str:
    """Check that each peer's last saved averaging exchanges are also known to the peers that
    initiated them.

    Return "holds" or a failure message.
    """
    for k, store in enumerate(snapshot.stores):
        for (peer, task, part), xid in store.applied.items():
            if peer not in snapshot.peers or task != snapshot.task:
                continue
            initiator = snapshot.peers.index(peer)
            is_logged = any(side.by == initiator for side in logged.get(xid.hex(), ()))
            if is_logged or xid in snapshot.stores[initiator].prepared or initiator in crashed:
                continue
            if not _has_left(
                logs[initiator],
                part,
                min((side.at for side in logged.get(xid.hex(), ())), default=0.0),
            ):
                return f"{snapshot.names[k]} applied an exchange of which {snapshot.names[initiator]} has no record"
    return HOLDS


def _has_left(lines: Iterable[Line], part: str, since: float) -> bool:
    """Return True if a device's log shows that it restarted gossip averaging of `part`
    ("statistics" or "weights") after the time `since`.
    """
    is_next = False
    for line in lines:
        has_left = line["event"] in EPOCH_EXIT_EVENTS
        if part == "weights":
            is_settled = line["event"] == "result.published" and line["is_settled"]
            has_left |= line["event"] == "result.fetched" or (is_settled and is_next)
            is_next = line["event"] in EPOCH_EXIT_EVENTS or (is_next and not is_settled)
        if has_left and line["at"] >= since - TIMESTAMP_TOLERANCE_S:
            return True
    return False


# Final checks


def check_settled(
    snapshot: NetworkSnapshot,
    before: NetworkSnapshot,
    links: Mapping[int, Iterable[int]],
    reach: Mapping[int, Iterable[int]],
) -> str:
    """Check that mutually reachable devices are connected and that no averaging exchange has been
    stuck since the snapshot `before`.

    `links` and `reach` are the adjacency lists of the actual and the possible connections between
    running devices. Return "holds" or a failure message.
    """
    linked, reachable = find_components(links), find_components(reach)
    if linked != reachable:
        return f"the running peers form {len(linked)} disconnected networks"
    for k, store in enumerate(snapshot.stores):
        if snapshot.is_up[k]:
            for xid, prepared in store.prepared.items():
                is_partner_up = (
                    prepared.partner in snapshot.peers
                    and snapshot.is_up[snapshot.peers.index(prepared.partner)]
                )
                if is_partner_up and xid in before.stores[k].prepared:
                    return f"{snapshot.names[k]} is still in doubt about an exchange"
    return HOLDS


def check_pooled(
    snapshot: NetworkSnapshot, own: Mapping[int, Arrays], components: Iterable[Sequence[int]]
) -> str:
    """Check that gossip has converged: each peer's saved statistics must equal the true mean over
    its connected component.

    `own` holds the local statistics of each device that has enough rows to participate. Return
    "holds" or an explanation.
    """
    checked = 0
    for component in components:
        members = [k for k in component if k in own and snapshot.accepted(k)]
        if not members:
            continue
        first = snapshot.stores[members[0]].results.get((snapshot.task, "statistics"))
        stored = first.facts.get("devices", ()) if first is not None else ()
        contributors = members + [
            k for k in own if k not in component and snapshot.peers[k].hex() in stored
        ]
        expected = {
            name: sum(own[k][name] for k in contributors) / len(contributors)
            for name in own[members[0]]
            if name != STARTER
        }
        for k in members:
            checked += 1
            result = snapshot.stores[k].results.get((snapshot.task, "statistics"))
            if result is None:
                return f"{snapshot.names[k]} has no result"
            error = max(
                float(np.linalg.norm(result.arrays[n] - t)) / (float(np.linalg.norm(t)) + 1e-300)
                for n, t in expected.items()
            )
            if not error <= POOLED_TOLERANCE:
                return f"the statistics of {snapshot.names[k]} are off by {error:.3g} from those of the {len(members)} peers present"
    return HOLDS if checked else f"{NOT_OBSERVED}there are no participants"


def compute_spread(snapshot: NetworkSnapshot) -> float | None:
    """Return the largest relative distance between a running device's model and the mean model, or
    None if there are no models.
    """
    running = [model for k, model in flatten_models(snapshot).items() if snapshot.is_up[k]]
    return measure_spread(running) if running else None


def flatten_models(snapshot: NetworkSnapshot) -> dict[int, Array]:
    """Return the stored model of each device that has one, as a flat vector."""
    card = snapshot.card()
    part = "weights" if card is not None and "weights" in card.parts else "statistics"
    results = [store.results.get((snapshot.task, part)) for store in snapshot.stores]
    # Sort by name because the store returns arrays in arbitrary order.
    return {
        k: np.concatenate([np.ravel(array) for _, array in sorted(result.arrays.items())])
        for k, result in enumerate(results)
        if result is not None
    }
