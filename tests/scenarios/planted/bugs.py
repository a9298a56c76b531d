"""Planted bugs, each of which a seed of the `fault-everything` scenario must detect.

An entry gives a description, the violated invariant, the detecting seed and the patch. Changes to the core can alter seeded runs;
`python -m tests.scenarios.planted.bugs` then finds a new seed for each undetected bug.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

import numpy as np
import pytest

from peer.core import exchange_coordinator, owner_commands
from peer.core.events import Persist
from peer.core.exchange_coordinator import ExchangeCoordinator
from peer.core.model_state import gossip_average
from peer.core.model_state.statistics import StatisticsPart
from peer.core.model_state.weights import WeightsPart
from peer.core.overlay.connection_table import Links
from peer.core.persisted_records import Apply
from peer.core.tasks.participation import Participation
from protocol.exchange import Exchanges
from protocol.messages import Aborted, Done
from scenarios.sim.simulator import Simulation
from scenarios.soak import generate_world

from . import secagg_bugs

Patch = Callable[[pytest.MonkeyPatch], None]


@dataclass(frozen=True, slots=True)
class Bug:
    says: str
    invariant: str
    seed: int
    plant: Patch


def send_done_before_persisting(patch: pytest.MonkeyPatch) -> None:
    original = ExchangeCoordinator._apply_effects

    def patched(self: ExchangeCoordinator, *arguments: Any) -> list[Any]:
        actions = original(self, *arguments)
        late = [a for a in actions if isinstance(a, Persist) and any(isinstance(r, Apply) for r in a.records)]
        return [a for a in actions if a not in late] + late if late else actions

    patch.setattr(ExchangeCoordinator, "_apply_effects", patched)


def forget_applied_exchanges(patch: pytest.MonkeyPatch) -> None:
    original = Exchanges._handle_resolve

    def patched(self: Exchanges, *arguments: Any) -> list[Any]:
        self._applied.clear()
        return original(self, *arguments)

    patch.setattr(Exchanges, "_handle_resolve", patched)


def treat_aborted_as_done(patch: pytest.MonkeyPatch) -> None:
    """Make the initiator apply its update even after ABORTED."""
    original = Exchanges._handle_outcome

    def patched(self: Exchanges, link: int, partner: Any, message: Any) -> list[Any]:
        return original(self, link, partner, Done(xid=message.xid) if isinstance(message, Aborted) else message)

    patch.setattr(Exchanges, "_handle_outcome", patched)


def apply_asymmetric_update(patch: pytest.MonkeyPatch) -> None:
    original = Exchanges._compute_delta

    def patched(self: Exchanges, flight: Any) -> Any:
        return {n: a * (0.999 if flight.is_initiator else 1.0) for n, a in original(self, flight).items()}

    patch.setattr(Exchanges, "_compute_delta", patched)


def replace_changed_rows(patch: pytest.MonkeyPatch) -> None:
    def patched(self: StatisticsPart, own: Any, now: float) -> list[Any]:
        self.own = dict(own)
        if self.mixed is None:
            return [*self.enter(self._epoch, now), self._make_input_record()]
        self.mixed = {**own, "starter": self.mixed["starter"]}
        return [self._make_state_record(), self._make_input_record()]

    patch.setattr(StatisticsPart, "set_local_input", patched)


def divide_by_zero_count(patch: pytest.MonkeyPatch) -> None:
    original = StatisticsPart.apply_exchange

    def patched(self: StatisticsPart, delta: Any, *arguments: Any) -> list[Any]:
        with np.errstate(all="ignore"):
            return original(self, {n: a * (np.float64(1.0) / max(12 - self.exchanges_in_epoch, 0)) for n, a in delta.items()}, *arguments)

    patch.setattr(StatisticsPart, "apply_exchange", patched)


def remember_closed_links(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(Links, "pop", Links.get)


def never_resolve_in_doubt(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(Exchanges, "resolve", lambda self, link, partner: [])


def keep_departed_peers(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(Participation, "request_epoch", lambda self, *_: None)


def split_epoch_transaction(patch: pytest.MonkeyPatch) -> None:
    """Reintroduce a past bug: a crash between two transactions left a peer in the old epoch without its prepared updates."""
    for module in (exchange_coordinator, owner_commands):
        patch.setattr(module, "merge_persists", lambda actions: actions)


def skip_drift_correction(patch: pytest.MonkeyPatch) -> None:
    """Disable drift correction, so that control variates retain departed peers' influence."""
    patch.setattr(WeightsPart, "recentre", lambda self, shift: [])


def narrow_bounds_within_epoch(patch: pytest.MonkeyPatch) -> None:
    """Overwrite the global minimum and maximum with local values when the dataset changes."""
    original = gossip_average.replace_contribution

    def patched(manifest: Any, held: Any, before: Any, own: Any) -> Any:
        after, is_too_wide = original(manifest, held, before, own)
        return {**after, **{s.name: own[s.name] for s in manifest.tensors if s.rule != "mean"}}, is_too_wide

    patch.setattr(gossip_average, "replace_contribution", patched)


def keep_stale_bounds(patch: pytest.MonkeyPatch) -> None:
    """Suppress the new epoch that a shrinking minimum or maximum requires."""
    original = gossip_average.replace_contribution
    patch.setattr(gossip_average, "replace_contribution", lambda *arrays: (original(*arrays)[0], False))


def raise_on_closed_link(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(Links, "get", lambda self, link: self._links[link])


BUGS = (
    Bug("data from a closed link raises an exception", "total", 69, raise_on_closed_link),
    Bug("prepared updates are dropped before the next epoch is durable", "once", 3, split_epoch_transaction),
    Bug("DONE is sent before the responder's update is durable", "once", 3, send_done_before_persisting),
    Bug("applied exchanges are forgotten on RESOLVE", "once", 364, forget_applied_exchanges),
    Bug("ABORTED is taken for DONE", "once", 14, treat_aborted_as_done),
    Bug("an initiator takes a thousandth less than its partner gives", "conserved", 0, apply_asymmetric_update),
    Bug("changed rows replace what was mixed", "conserved", 0, replace_changed_rows),
    Bug("a division by a count that may be 0", "finite", 0, divide_by_zero_count),
    Bug("links that were closed are remembered", "bounded", 0, remember_closed_links),
    Bug("in-doubt exchanges are never resolved", "settled", 14, never_resolve_in_doubt),
    Bug("a minimum rises in the epoch that is running", "narrowed", 1001, narrow_bounds_within_epoch),
    Bug("a minimum that nobody has any more stays", "pooled", 1001, keep_stale_bounds),
    Bug("a departed peer stays in the average", "pooled", 2, keep_departed_peers),
    Bug("a lost peer stays in the control variates", "recentred", 194, skip_drift_correction),
    Bug("masks are not bound to both names", "masked", 4034, secagg_bugs.omit_peer_ids_from_masks),
    Bug("masks are not bound to the step", "masked", 4006, secagg_bugs.omit_step_from_masks),
    Bug("masks are reused for changed data", "masked", 4000, secagg_bugs.reuse_masks_for_changed_data),
    Bug("two devices with new rows are taken for enough", "hidden", 4000, secagg_bugs.accept_two_fresh_inputs),
    Bug("rows count as new until a total is there", "hidden", 4000, secagg_bugs.count_rows_as_new_until_the_total_is_there),
    Bug("the zero check words are ignored", "summed", 4000, secagg_bugs.skip_check_words),
    Bug("the total of a group counts beside those of its halves", "summed", 5004, secagg_bugs.count_a_group_and_its_halves),
)


class Hunt(Simulation):
    """Simulation of one `fault-everything` seed that stops when the given invariant is violated."""

    def __init__(self, seed: int, invariant: str) -> None:
        super().__init__(generate_world(seed), seed)
        self._invariant = invariant

    def _is_over(self) -> bool:
        return self._invariant in self.invariants._violations


def detects_bug(bug: Bug, seed: int) -> bool:
    """Return True if running this seed with the bug planted violates the expected invariant."""
    with pytest.MonkeyPatch.context() as patch:
        bug.plant(patch)
        return any(violation.name == bug.invariant for violation in Hunt(seed, bug.invariant).run().violations)


if __name__ == "__main__":
    for escaped in [bug for bug in BUGS if not detects_bug(bug, bug.seed)]:
        first = escaped.seed // 1000 * 1000
        found = next((seed for seed in range(first, first + 200) if detects_bug(escaped, seed)), "none of 200 seeds")
        print(f"{escaped.plant.__name__}: {found}")
