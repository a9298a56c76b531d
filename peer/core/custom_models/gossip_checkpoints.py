"""The stored and the downloaded models of asynchronous gossip (SPEC 14.10).

Three models travel exactly, through `model_transfers.py`: the initial weights, and the final and
the best model for a device that has missed them.

The checkpoint holds the weights after this device's last round, and has the digest of the initial
weights until it is final. Its file also holds the replica's weights, its control variate and the
initial weights while training lasts, and then the best model if there is one.
"""

from __future__ import annotations

from dataclasses import dataclass, replace

from protocol.custom_models.messages import (
    CUSTOM,
    MAX_HISTORY,
    GossipState,
    Progress,
)
from protocol.membership.identity import PeerId
from protocol.wire import decode

from ...learning.custom_models.weight_updates import Weights
from ..events import Action, Persist, Seconds
from ..persisted_records import StoreValue
from .base import RoundProtocol
from .checkpoints import Checkpoint, StoreCheckpoint
from .common_models import CommonModel, CommonModels
from .contributor_table import ContributorTable
from .gossip_replica import GossipRecord, Replica
from .pairwise_exchanges import Exchanges
from .payload_transfers import Download
from .peer_messaging import Channel
from .training_run import CustomRun


@dataclass(frozen=True, slots=True)
class Training:
    """The state that exists from the arrival of the initial weights until the final model."""

    replica: Replica
    exchanges: Exchanges
    commons: CommonModels

    def list_downloads(self) -> list[Download]:
        return self.exchanges.list_downloads() + self.commons.list_downloads()


class GossipCheckpoints(RoundProtocol):
    """The part of `AsynchronousGossip` that starts, stores, restores and ends its state."""

    def __init__(self, run: CustomRun, channel: Channel) -> None:
        super().__init__(run, channel)
        self._reset()
        if run.checkpoint is not None:
            self._restore(run.checkpoint)

    def _reset(self) -> None:
        self._training: Training | None = None
        self._table = ContributorTable(self.me)
        self._initial: Checkpoint | None = None
        self._best: Checkpoint | None = None
        self._is_best_saved = True
        self._common: CommonModel | None = None
        """The newest common model whose verdict has been applied to the checkpoint."""
        self._trained_round = 0

    def _begin(self, digest: bytes, reference: Weights) -> Training:
        self._reset()
        replica = Replica(self.layout, self.settings, digest, reference, self._table)
        exchanges = Exchanges(self.channel, replica, self.settings.deadline)
        self._training = Training(
            replica, exchanges, CommonModels(self.channel, self.task, replica)
        )
        self._initial = Checkpoint(Progress(0, digest, ()), reference[None])
        return self._training

    def seed(self, state: Weights) -> None:
        super().seed(state)
        checkpoint = self.run.checkpoint
        if checkpoint is not None and checkpoint.state is state:
            self._begin(checkpoint.progress.digest, state[0])

    def _end_training(self) -> None:
        self._training = None
        self._initial = None

    @property
    def has_results(self) -> bool:
        return self._is_best_saved and not self._list_best_holders()

    # Common models

    def _adopt_common(self, training: Training, common: CommonModel, now: Seconds) -> list[Action]:
        """Apply the verdict on the previous common model, and finish if `common` is final."""
        checkpoint = self.run.checkpoint
        assert checkpoint is not None
        codec = training.commons.codec
        verdict = common.progress
        previous = self._common
        self._common = common
        for model in (previous, common):
            if model is not None and self._lacks_best(verdict, model.progress.digest):
                self._keep_best(verdict, codec.decode(model.payload))
        history = checkpoint.progress.history
        if not verdict.stopped:
            progress = replace(
                checkpoint.progress,
                history=training.commons.insert_score(history, common.header.score),
                best=verdict.best,
                best_digest=verdict.best_digest,
            )
            self._set_checkpoint(Checkpoint(progress, checkpoint.state))
            return []
        earlier = [summary for summary in history if summary.round < verdict.round]
        history = (*earlier[-MAX_HISTORY + 1 :], *verdict.history)
        final = Checkpoint(replace(verdict, history=history), codec.decode(common.payload)[None])
        actions = training.exchanges.cancel(now)
        self._end_training()
        return actions + self._complete_round(final, ())

    def _lacks_best(self, progress: Progress, digest: bytes | None) -> bool:
        """Return True if `digest` names the best model of `progress`, and this device lacks it."""
        if digest is None or digest != progress.best_digest or progress.best is None:
            return False
        return self._best is None or self._best.progress.digest != digest

    def _keep_best(self, progress: Progress, weights: Weights) -> None:
        assert progress.best is not None
        assert progress.best_digest is not None
        own = Progress(progress.best.round - 1, progress.best_digest, (), progress.best)
        self._best = Checkpoint(own, weights[None])
        self._is_saved = False
        self._is_best_saved = False

    # Exact transfers

    def _get_model(self, part: str) -> Checkpoint | None:
        return {"checkpoint": self._initial or self.run.checkpoint, "best": self._best}.get(part)

    def _fetch_checkpoint(self, now: Seconds) -> list[Action]:
        if self.transfers.downloads:
            return []
        part = "checkpoint"
        sources = self._list_sources()
        if not sources:
            part = "best"
            sources = self._list_best_holders()
        if not sources:
            return []
        return self.transfers.request(self.random.choice(sources), part, now)

    def _list_sources(self) -> list[PeerId]:
        """Return the peers with a final model or initial weights that this device must adopt."""
        finals = []
        starts = []
        # Devices of a cluster may have seeded different weights. Those that are in use prevail.
        own_start = (self._trained_round > 1, self._digest or b"")
        for peer, status in self.channel.peers.items():
            state = status.gossip
            if state is None or status.digest is None or not self.transfers.is_available(peer):
                continue
            if state.devices is not None:
                is_decodable = self._training is not None and state.reference == self._digest
                if not is_decodable and (state.devices, status.digest) > self._final_rank:
                    finals.append(peer)
            elif status.digest != self._digest and (status.round > 1, status.digest) > own_start:
                starts.append(peer)
        if finals or self._is_finished:
            return finals
        if self.script != "absent":
            return starts
        # A device without a script needs them only to connect neighbours that have no link.
        peers = self.channel.peers
        return [peer for peer in starts if peers.keys() - {peer, *peers[peer].peers}]

    @property
    def _final_rank(self) -> tuple[int, bytes]:
        """The order among final models, of which a partitioned network can produce several."""
        if not self._is_finished:
            return -1, b""
        assert self.run.checkpoint is not None
        return _count_devices(self.run.checkpoint.progress), self.run.checkpoint.progress.digest

    def _list_best_holders(self) -> list[PeerId]:
        if self.run.checkpoint is None or not self._is_finished or not self.run.is_active:
            return []
        holders = []
        for peer, status in self.channel.peers.items():
            digest = status.gossip.best if status.gossip else None
            is_available = self.transfers.is_available(peer)
            if is_available and self._lacks_best(self.run.checkpoint.progress, digest):
                holders.append(peer)
        return holders

    def _on_model(self, peer: PeerId, part: str, model: Checkpoint) -> bool:
        progress = model.progress
        if part == "best":
            checkpoint = self.run.checkpoint
            if checkpoint is None or not self._lacks_best(checkpoint.progress, progress.digest):
                return False
            self._keep_best(checkpoint.progress, model.state[0])
        elif progress.stopped and (_count_devices(progress), progress.digest) > self._final_rank:
            self._end_training()
            self._common = None
            self._set_checkpoint(model)
        elif progress.round == 0 and not self._is_finished and progress.digest != self._digest:
            self._begin(progress.digest, model.state[0])
            self._set_checkpoint(model)
        else:
            return False
        return True

    def _build_gossip_state(self) -> GossipState:
        """Describe the models that this device can supply."""
        state = GossipState(
            common=self._common.header.number if self._common else 0,
            best=self._best.progress.digest if self._best else None,
        )
        if self._training is not None:
            averaging = self._training.commons.tree.current
            return replace(state, reference=self._training.replica.digest, averaging=averaging)
        if self.run.checkpoint is None:
            return state
        reference = self._common.header.reference if self._common else None
        devices = _count_devices(self.run.checkpoint.progress)
        return replace(state, reference=reference, devices=devices)

    # Storage

    def _save(self, now: Seconds) -> list[Action]:
        actions: list[Action] = []
        if self._best is not None and not self._is_best_saved:
            actions.append(Persist((StoreCheckpoint(self.run.task_id, "best", self._best),)))
        self._is_best_saved = True
        return actions + super()._save(now)

    def _list_private_rows(self) -> list[Weights]:
        assert self.run.checkpoint is not None
        rows = []
        if self._training is not None:
            replica = self._training.replica
            rows += [replica.weights, replica.control, replica.codec.reference]
        if self._best and self._best.progress.digest == self.run.checkpoint.progress.best_digest:
            rows.append(self._best.state[0])
        return rows

    def _list_private_values(self) -> list[StoreValue]:
        header = self._training.replica.describe() if self._training else None
        record = GossipRecord(self._table.list_contributors(), self._table.list_controls(), header)
        self.run.gossip_record = record.encode()
        return [StoreValue(CUSTOM, self.run.gossip_key, self.run.gossip_record)]

    def _restore(self, stored: Checkpoint) -> None:
        """Resume from a stored checkpoint, and remove the private rows from it."""
        progress = stored.progress
        rows = list(stored.state[1:])
        self.run.checkpoint = Checkpoint(progress, stored.state[:1].copy())
        record = GossipRecord((), ())
        if self.run.gossip_record is not None:
            record = decode(GossipRecord, self.run.gossip_record)
        if not progress.stopped:
            weights, control, reference, *rows = rows
            replica = self._begin(progress.digest, reference.copy()).replica
            replica.weights[:] = weights
            replica.control[:] = control
            if record.header is not None:
                replica.restore(record.header)
        self._table.restore(record.contributors, record.controls, progress.round)
        self._trained_round = progress.round
        if rows:
            self._keep_best(progress, rows[0].copy())
        self._is_saved = True
        self._is_best_saved = True


def _count_devices(progress: Progress) -> int:
    return progress.history[-1].devices if progress.history else 0
