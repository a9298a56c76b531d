"""Planted bugs, each with the invariant that it violates and the script of faults that reveals it.

Several are past bugs that the soak found. To keep a new finding, reduce its seed to a script in
`scripts.py` and plant the bug here.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

import numpy as np
import pytest

from peer.core import exchange_coordinator, owner_commands
from peer.core.events import Persist
from peer.core.gossip.exchanges import GossipExchanges
from peer.core.gossip.state import gossip_average
from peer.core.gossip.state.statistics import StatisticsPart
from peer.core.gossip.training_run_sync import TrainingRunSync
from peer.core.overlay.connection_table import Links
from peer.core.overlay.partial_view import View
from peer.core.persisted_records import Apply
from peer.core.secagg.statistics import SecureStatistics
from peer.core.tasks.epoch_schedule import EpochSchedule
from protocol.exchange import Exchanges
from protocol.messages import Aborted, Done
from scenarios.sim.inputs_and_results import World

from . import scripts, secagg_bugs

Patch = Callable[[pytest.MonkeyPatch], None]


@dataclass(frozen=True, slots=True)
class Bug:
    says: str
    invariant: str
    script: Callable[[], World]
    plant: Patch


def send_done_before_persisting(patch: pytest.MonkeyPatch) -> None:
    original = GossipExchanges.apply

    def patched(self: GossipExchanges, *arguments: Any) -> list[Any]:
        actions = original(self, *arguments)
        late = [
            a
            for a in actions
            if isinstance(a, Persist) and any(isinstance(r, Apply) for r in a.records)
        ]
        return [a for a in actions if a not in late] + late if late else actions

    patch.setattr(GossipExchanges, "apply", patched)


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
        return original(
            self, link, partner, Done(xid=message.xid) if isinstance(message, Aborted) else message
        )

    patch.setattr(Exchanges, "_handle_outcome", patched)


def apply_asymmetric_update(patch: pytest.MonkeyPatch) -> None:
    original = Exchanges._compute_delta

    def patched(self: Exchanges, flight: Any) -> Any:
        return {
            n: a * (0.999 if flight.is_initiator else 1.0)
            for n, a in original(self, flight).items()
        }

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
            return original(
                self,
                {
                    n: a * (np.float64(1.0) / max(12 - self.exchanges_in_epoch, 0))
                    for n, a in delta.items()
                },
                *arguments,
            )

    patch.setattr(StatisticsPart, "apply_exchange", patched)


def remember_closed_links(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(Links, "pop", Links.get)


def never_resolve_in_doubt(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(Exchanges, "resolve", lambda self, link, partner: [])


def keep_departed_peers(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(EpochSchedule, "request", lambda self, *_: None)


def split_epoch_transaction(patch: pytest.MonkeyPatch) -> None:
    """Reintroduce a past bug: a crash between two transactions left a peer in the old epoch without
    its prepared updates.
    """
    for module in (exchange_coordinator, owner_commands):
        patch.setattr(module, "merge_persists", lambda actions: actions)


def never_train_afresh(patch: pytest.MonkeyPatch) -> None:
    """Keep the training run after a departure, so that the control variates retain the departed
    peer's influence.
    """
    patch.setattr(TrainingRunSync, "_restart", lambda self, tracker, now: [])


def narrow_bounds_within_epoch(patch: pytest.MonkeyPatch) -> None:
    """Overwrite the global minimum and maximum with local values when the dataset changes."""
    original = gossip_average.replace_contribution

    def patched(manifest: Any, held: Any, before: Any, own: Any) -> Any:
        after, is_too_wide = original(manifest, held, before, own)
        return {
            **after,
            **{s.name: own[s.name] for s in manifest.tensors if s.rule != "mean"},
        }, is_too_wide

    patch.setattr(gossip_average, "replace_contribution", patched)


def keep_stale_bounds(patch: pytest.MonkeyPatch) -> None:
    """Suppress the new epoch that a shrinking minimum or maximum requires."""
    original = gossip_average.replace_contribution
    patch.setattr(
        gossip_average, "replace_contribution", lambda *arrays: (original(*arrays)[0], False)
    )


def raise_on_lost_link(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(Exchanges, "link_lost", lambda self, link: self._active[link])


def forget_who_was_met(patch: pytest.MonkeyPatch) -> None:
    original = View.load
    patch.setattr(View, "load", lambda self, cards, met, now: original(self, cards, (), now))


def keep_an_older_aggregate(patch: pytest.MonkeyPatch) -> None:
    original = SecureStatistics.on_fetched

    def patched(self: SecureStatistics, *arguments: Any, **options: Any) -> list[Any]:
        if self.is_shared:
            return []
        return original(self, *arguments, **options)

    patch.setattr(SecureStatistics, "on_fetched", patched)


BUGS = (
    Bug("a lost link raises an exception", "total", scripts.rows_change, raise_on_lost_link),
    Bug(
        "prepared updates are dropped before the next epoch is durable",
        "once",
        scripts.initiator_leaves_while_in_doubt,
        split_epoch_transaction,
    ),
    Bug(
        "DONE is sent before the responder's update is durable",
        "once",
        scripts.crashes_during_exchanges,
        send_done_before_persisting,
    ),
    Bug(
        "applied exchanges are forgotten on RESOLVE",
        "once",
        scripts.crashes_during_exchanges,
        forget_applied_exchanges,
    ),
    Bug(
        "ABORTED is taken for DONE", "once", scripts.crashes_during_exchanges, treat_aborted_as_done
    ),
    Bug(
        "an initiator takes a thousandth less than its partner gives",
        "conserved",
        scripts.rows_change,
        apply_asymmetric_update,
    ),
    Bug(
        "changed rows replace what was mixed",
        "conserved",
        scripts.rows_change,
        replace_changed_rows,
    ),
    Bug("a division by a count that may be 0", "finite", scripts.rows_change, divide_by_zero_count),
    Bug(
        "links that were closed are remembered",
        "bounded",
        scripts.rows_change,
        remember_closed_links,
    ),
    Bug(
        "in-doubt exchanges are never resolved",
        "settled",
        scripts.crashes_during_exchanges,
        never_resolve_in_doubt,
    ),
    Bug(
        "a minimum rises in the epoch that is running",
        "narrowed",
        scripts.extremes_are_removed,
        narrow_bounds_within_epoch,
    ),
    Bug(
        "a minimum that nobody has any more stays",
        "pooled",
        scripts.extremes_are_removed,
        keep_stale_bounds,
    ),
    Bug(
        "a departed peer stays in the average", "pooled", scripts.device_leaves, keep_departed_peers
    ),
    Bug(
        "a peer that died unobserved is never lost",
        "pooled",
        scripts.device_dies_while_all_others_are_off,
        forget_who_was_met,
    ),
    Bug(
        "a departed peer stays in the control variates",
        "recentred",
        scripts.device_leaves_training,
        never_train_afresh,
    ),
    Bug(
        "masks are not bound to both names",
        "masked",
        scripts.secure_sum_with_copied_key,
        secagg_bugs.omit_peer_ids_from_masks,
    ),
    Bug(
        "masks are not bound to the step",
        "masked",
        scripts.rows_change_between_steps,
        secagg_bugs.omit_step_from_masks,
    ),
    Bug(
        "masks are reused for changed data",
        "masked",
        scripts.rows_change_during_a_sum,
        secagg_bugs.reuse_masks_for_changed_data,
    ),
    Bug(
        "a device with old rows completes the quorum of two with new ones",
        "hidden",
        scripts.two_devices_change_rows,
        secagg_bugs.count_repeated_rows_as_new,
    ),
    Bug(
        "the rows of an aborted sum count as new again",
        "hidden",
        scripts.cohort_changes_after_aborted_sums,
        secagg_bugs.count_repeated_rows_as_new,
    ),
    Bug(
        "aggregated rows count as new again",
        "hidden",
        scripts.one_device_changes_rows_after_an_update,
        secagg_bugs.count_repeated_rows_as_new,
    ),
    Bug(
        "a device that was offline keeps an older aggregate",
        "pooled",
        scripts.device_sleeps_through_a_sum,
        keep_an_older_aggregate,
    ),
    Bug(
        "the zero check words are ignored",
        "summed",
        scripts.secure_sum,
        secagg_bugs.skip_check_words,
    ),
    Bug(
        "the total of a group counts beside those of its halves",
        "summed",
        scripts.network_outgrows_one_cohort,
        secagg_bugs.count_a_group_and_its_halves,
    ),
)
