"""Byzantine-robust training, and gossip without control variates, in which each device averages its
model with its neighbours' unmasked models (SPEC 14.5).

`gossip` averages with one neighbour as soon as any has a new model, and with all of them in the
last round. `robust` waits for a round's models and aggregates them robustly. A device that has
fallen behind adopts the others' weights and applies its update on top of them.

Models are downloaded rather than exchanged atomically. A prepared update would cost a durable copy
of the model, and training does not need an exactly preserved mean.
"""

from __future__ import annotations

from abc import abstractmethod
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import ClassVar, Final

import numpy as np

from protocol.custom_models.messages import (
    MAX_EXAMPLES,
    MAX_MAGNITUDE,
    Progress,
    RoundSummary,
    RunStatus,
)
from protocol.custom_models.task_definition import MAX_ROBUST_PARTNERS
from protocol.membership.identity import PeerId

from ...learning.custom_models.optimizers import apply_outer_step
from ...learning.custom_models.weight_updates import Weights
from ...learning.training.robust_aggregation import aggregate_robustly
from ..events import Action, Seconds
from .base import RoundProtocol
from .checkpoints import Checkpoint, record_round
from .peer_messaging import Channel
from .training_run import CustomRun

START_GRACE_S: Final = 5.0
"""Seconds after a script's first round in which the last round of gossip also waits for idle
devices. Scripts that are started together attach at different times, and a few short rounds would
otherwise end without the slowest.
"""


@dataclass(slots=True)
class _Pull:
    """The pending and finished downloads of neighbours' latest models, which this device then
    averages.
    """

    part: str
    queue: list[PeerId]
    progress: dict[PeerId, Progress] = field(default_factory=dict)
    models: list[Weights] = field(default_factory=list)


class MixingProtocol(RoundProtocol):
    """Base class of the gossip and robust protocols, in which devices download and combine each
    other's unmasked models.
    """

    max_lag: ClassVar[int]
    """The number of rounds by which a model may be behind and still be mixed in."""
    max_downloads: ClassVar[int]

    def __init__(self, run: CustomRun, channel: Channel) -> None:
        super().__init__(run, channel)
        self._pull: _Pull | None = None
        self._latest: dict[PeerId, RoundSummary] = {}
        """The summary of the last model that each device contributed."""

    @abstractmethod
    def _select_partners(self, now: Seconds) -> list[PeerId]:
        """Return the peers whose models to average with the local one in this round, or [] if this
        device must keep waiting.
        """

    @abstractmethod
    def _average_metric(self, values: Sequence[float], examples: Sequence[int]) -> float: ...

    @property
    def _is_mixing(self) -> bool:
        return (
            self.published is not None
            and self.published.progress.round > self._round
            and not self._is_finished
        )

    @property
    def _is_ready(self) -> bool:
        return self.update is not None or self._is_mixing

    @property
    def _needs_weights(self) -> bool:
        # The published model holds a submitted update, and is not stored.
        return self._is_mixing or super()._needs_weights

    def _advance_round(self, now: Seconds) -> list[Action]:
        if self._pull is None and not self._is_finished:
            self._start_pull(now)
        if (pull := self._pull) is None:
            return []
        actions: list[Action] = []
        while pull.queue and len(self.transfers.downloads) < self.max_downloads:
            if (peer := pull.queue.pop()) in self.channel.peers:
                actions += self.transfers.request(peer, pull.part, now)
        if self.transfers.downloads:
            return actions
        self._pull, self.due = None, now
        return self._mix(pull) if pull.part == "update" else self._catch_up(pull)

    def _cancel_round(self, now: Seconds) -> list[Action]:
        self._pull = None
        return []

    def _start_pull(self, now: Seconds) -> None:
        sources = self._list_sources()
        if not sources:
            self._publish()
        if self._is_mixing and (partners := self._select_partners(now)):
            assert self.published is not None
            self._pull = _Pull("update", partners)
            self._on_model(self.me, "update", self.published)
        elif sources and self._take_slot(now):
            self._pull = _Pull("checkpoint", sources)

    def _publish(self, staleness: int = 1) -> None:
        """Apply the local training update to a copy of the weights, and make the result available
        for neighbours to download.

        The update is divided by `staleness`, which is one plus the number of rounds that this
        device missed.
        """
        update, self.update = self.update, None
        if update is None or self.run.checkpoint is None or update.base != self._digest:
            return
        state = self.run.checkpoint.state.copy()
        apply_outer_step(self.layout, self.settings, state, update.delta.divide(staleness), 0)
        values = tuple(value for value, _ in update.metrics.values())
        summary = RoundSummary(self._round + 1, 1, update.examples, tuple(update.metrics), values)
        self.published = Checkpoint(Progress(summary.round, update.base, (summary,)), state)

    def _on_model(self, peer: PeerId, part: str, model: Checkpoint) -> bool:
        if self._pull is None or (
            part == "update"
            and (len(model.progress.history), model.progress.digest) != (1, self._digest)
        ):
            return False
        self._pull.progress[peer] = model.progress
        self._pull.models.append(model.state[0])
        return True

    def _mix(self, pull: _Pull) -> list[Action]:
        before = self.run.checkpoint
        if before is None or len(pull.progress) < max(2, 2 * self.settings.attackers + 1):
            return []
        self._latest |= {peer: progress.history[0] for peer, progress in pull.progress.items()}
        # Gossip meets one device per round, so its metrics also draw on the devices that it has met
        # recently.
        oldest = self._round + 1 - self.max_lag * len(self.channel.peers)
        recent = [summary for summary in self._latest.values() if summary.round >= oldest]
        progress = record_round(before.progress, self._summarize(recent), self.settings)
        for peer in pull.progress:
            self.channel.context.view.record_exchange(peer)
        checkpoint = Checkpoint(progress, self._combine(pull.models, before.state[0]))
        self._best.keep_if_best(progress)
        return self._complete_round(checkpoint, pull.progress.keys() & self._list_awaited())

    def _combine(self, models: list[Weights], centre: Weights) -> Weights:
        if len(models) > 1:
            return aggregate_robustly(models, centre, self.settings.attackers)[None]
        return models[0][None]

    def _summarize(self, summaries: list[RoundSummary]) -> RoundSummary:
        names, values = self._latest[self.me].names, []
        for name in names:
            reports = [summary for summary in summaries if name in summary.names]
            reported = [report.metrics[name] for report in reports]
            values.append(self._average_metric(reported, [report.examples for report in reports]))
        examples = min(sum(summary.examples for summary in summaries), MAX_EXAMPLES)
        clipped = tuple(np.clip(values, -MAX_MAGNITUDE, MAX_MAGNITUDE).tolist())
        return RoundSummary(self._round + 1, len(summaries), examples, names, clipped)

    # Catching up

    def _list_sources(self) -> list[PeerId]:
        """Return the peers from which to download a newer checkpoint, or [] if this device is not
        behind.

        It counts as behind only if the peers that claim to be ahead outnumber the tolerated
        attackers.
        """
        peers = {
            p: s
            for p, s in self.channel.peers.items()
            if s.digest and self.transfers.is_available(p) and self._wants_checkpoint(s)
        }
        if sum(map(self._is_ahead, peers.values())) > self.settings.attackers:
            return sorted(
                peers, key=lambda peer: (peers[peer].phase == "finished", peers[peer].round)
            )[-2 * self.settings.attackers - 1 :]
        if self._round or (self._digest and not self.may_seed):
            return []
        return [
            peer
            for peer, status in peers.items()
            if status.round == 0 and (status.digest or b"") > (self._digest or b"")
        ][:1]

    def _is_ahead(self, status: RunStatus) -> bool:
        if status.digest != self._digest:
            own_rank = (self._round, self._digest or b"")
            return status.round > 0 and (status.round, status.digest or b"") > own_rank
        return status.phase == "finished" or status.round > self._round + self.max_lag

    def _catch_up(self, pull: _Pull) -> list[Action]:
        ranked = sorted(
            pull.progress.values(),
            key=lambda progress: (progress.stopped is not None, progress.round),
            reverse=True,
        )
        is_initial = len(ranked) == 1 and ranked[0].round == self._round == 0
        if is_initial or len(ranked) > self.settings.attackers:
            if self.run.checkpoint:
                centre = self.run.checkpoint.state[0]
            else:
                centre = np.zeros_like(pull.models[0])
            previous_round = self._round
            progress = ranked[0 if is_initial else self.settings.attackers]
            self._set_checkpoint(Checkpoint(progress, self._combine(pull.models, centre)))
            self.published = None
            self._publish(staleness=1 + max(self._round - previous_round, 0))
        return []

    # Waiting for partners

    def _list_publishers(self, oldest_round: int) -> list[PeerId]:
        peers = self.channel.peers.items()
        return [
            p
            for p, s in peers
            if s.published >= max(oldest_round, 1)
            and s.digest == self._digest
            and self.transfers.is_available(p)
        ]

    def _gather_round(self, now: Seconds) -> list[PeerId]:
        """Return the peers that have finished training this round's model.

        Return [] while too few have finished, or while slower peers still have time before the
        deadline.
        """
        current = self._list_publishers(self._round + 1)
        has_quorum = len(current) + 1 >= self._quorum
        outstanding = [
            peer
            for peer in self._list_awaited()
            if peer not in current and self.transfers.is_available(peer)
        ]
        if self._has_deadline_passed(has_quorum, now) and has_quorum:
            self._stragglers.mark(outstanding)
            outstanding = []
        self._explain_wait(len(current) + 1, outstanding)
        return current if has_quorum and not outstanding else []


class GossipProtocol(MixingProtocol):
    """Gossip learning, in which a device averages its model with one random neighbour's after each
    round of local training.
    """

    max_lag = 2
    max_downloads = 1

    def __init__(self, run: CustomRun, channel: Channel) -> None:
        super().__init__(run, channel)
        self._grace_ends_at: float | None = None

    def set_attached(self, is_attached: bool) -> None:
        super().set_attached(is_attached)
        if is_attached:
            self._grace_ends_at = None

    def _select_partners(self, now: Seconds) -> list[PeerId]:
        if self._grace_ends_at is None:
            self._grace_ends_at = now + min(START_GRACE_S, self.settings.deadline)
        if self._round + 1 == self.settings.rounds:
            partners = self._gather_round(now)
            has_idle = any(status.phase == "idle" for status in self.channel.peers.values())
            if self._round and has_idle and not self._has_reached(self._grace_ends_at, now):
                return []
            return partners
        candidates = self._list_new_models() if self._round else self._gather_round(now)
        near = [peer for peer in candidates if self.channel.is_gossip_neighbour(peer)]
        return [self.random.choice(near or candidates)] if candidates else []

    def _list_new_models(self) -> list[PeerId]:
        peers = self.channel.peers
        active = [peer for peer, status in peers.items() if status.phase != "idle"]
        self._explain_wait(len(active) + 1, active)
        if len(active) + 1 < self._quorum:
            return []
        recent = self._list_publishers(self._round + 1 - self.max_lag)
        return [
            peer
            for peer in recent
            if peer not in self._latest
            or peers[peer].published > min(self._latest[peer].round, self._round)
        ]

    def _on_model(self, peer: PeerId, part: str, model: Checkpoint) -> bool:
        """Add a peer's downloaded weights to this round's running average, and return False if they
        are unusable.

        A running average keeps memory use independent of the number of peers.
        """
        is_usable = super()._on_model(peer, part, model)
        if self._pull is not None and len(self._pull.models) == 2:
            weights = [
                p.history[0].examples if self.settings.weighting == "examples" else 1
                for p in self._pull.progress.values()
            ]
            mean, newest = self._pull.models.pop(0), self._pull.models[0]
            newest -= mean
            newest *= weights[-1] / sum(weights)
            newest += mean
        return is_usable

    def _average_metric(self, values: Sequence[float], examples: Sequence[int]) -> float:
        return float(np.average(values, weights=examples))


class RobustProtocol(MixingProtocol):
    """Byzantine-robust training, in which a device aggregates several neighbours' models per round
    to tolerate a poisoned minority.
    """

    max_lag = 0
    max_downloads = MAX_ROBUST_PARTNERS

    def _select_partners(self, now: Seconds) -> list[PeerId]:
        current = self._gather_round(now)
        return self.random.sample(current, min(len(current), MAX_ROBUST_PARTNERS))

    def _average_metric(self, values: Sequence[float], examples: Sequence[int]) -> float:
        return float(np.median(values))
