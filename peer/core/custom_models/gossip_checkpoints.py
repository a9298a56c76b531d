"""The stored and the downloaded models of asynchronous gossip (SPEC 14.10).

Three models travel exactly, through `model_transfers.py`: the initial weights, and the final and
the best model for a device that has missed them.

The checkpoint holds the weights after this device's last round, and has the digest of the initial
weights until it is final. Its file also holds the replica's weights, its control variate and the
initial weights while training lasts, and then the best model if there is one.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace

from protocol.custom_models.messages import CUSTOM, MAX_HISTORY, GossipState, Progress
from protocol.membership.identity import PeerId
from protocol.wire import decode

from ...learning.custom_models.weight_updates import Layout, Weights
from ..persisted_records import StoreValue
from .checkpoints import Checkpoint, make_best_checkpoint
from .common_models import CommonModel, CommonModels
from .contributor_table import ContributorTable
from .final_merging import list_parts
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


class GossipCheckpoints:
    """The models that a device holds beside its checkpoint, from one set of initial weights.

    It reads the run's checkpoint, and leaves it to the protocol to replace that.
    """

    def __init__(self, run: CustomRun, channel: Channel, layout: Layout) -> None:
        self.training: Training | None = None
        self.table = ContributorTable(channel.context.me)
        self.common: CommonModel | None = None
        """The newest common model whose verdict has been applied to the checkpoint."""
        self.is_best_saved = True
        self._run = run
        self._channel = channel
        self._layout = layout
        self._initial: Checkpoint | None = None
        self._best: Checkpoint | None = None

    def begin(self, digest: bytes, reference: Weights) -> Training:
        """Start training from the initial weights `reference`."""
        task = self._run.definition
        replica = Replica(self._layout, task.training, digest, reference, self.table)
        exchanges = Exchanges(self._channel, replica, task.training.deadline)
        self.training = Training(replica, exchanges, CommonModels(self._channel, task, replica))
        self._initial = Checkpoint(Progress(0, digest, ()), reference[None])
        return self.training

    def _end_training(self) -> None:
        self.training = None
        self._initial = None

    # Common models

    def adopt_common(self, common: CommonModel) -> Checkpoint:
        """Apply the verdict on the previous common model, and return the next checkpoint. Training
        ends if `common` is final.
        """
        checkpoint = self._run.checkpoint
        assert checkpoint is not None
        assert self.training is not None
        commons = self.training.commons
        verdict = common.progress
        previous = self.common
        self.common = common
        for model in (previous, common):
            if model is not None and self._lacks_best(verdict, model.progress.digest):
                self._keep_best(verdict, commons.codec.decode(model.payload))
        history = checkpoint.progress.history
        if not verdict.stopped:
            progress = replace(
                checkpoint.progress,
                history=commons.insert_score(history, common.header.score),
                best=verdict.best,
                best_digest=verdict.best_digest,
            )
            return Checkpoint(progress, checkpoint.state)
        self._end_training()
        earlier = [summary for summary in history if summary.round < verdict.round]
        history = (*earlier[-MAX_HISTORY + 1 :], *verdict.history)
        weights = commons.codec.decode(common.payload)
        return Checkpoint(replace(verdict, history=history), weights[None])

    def _lacks_best(self, progress: Progress, digest: bytes | None) -> bool:
        """Return True if `digest` names the best model of `progress`, and this device lacks it."""
        if digest is None or digest != progress.best_digest or progress.best is None:
            return False
        return self._best is None or self._best.progress.digest != digest

    def _keep_best(self, progress: Progress, weights: Weights) -> None:
        assert progress.best is not None
        assert progress.best_digest is not None
        self._best = make_best_checkpoint(progress.best, progress.best_digest, weights)
        self.is_best_saved = False

    # Exact transfers

    def get_model(self, part: str) -> Checkpoint | None:
        """Return the model that a neighbour's request for `part` downloads, if there is one."""
        return {"checkpoint": self._initial or self._run.checkpoint, "best": self._best}.get(part)

    def list_final_holders(self, peers: Sequence[PeerId]) -> list[PeerId]:
        """Return those of `peers` with a better final model that is no decodable common model."""
        holders = []
        for peer in peers:
            status = self._channel.peers[peer]
            state = status.gossip
            if state is None or state.devices is None or status.digest is None:
                continue
            if self.training is not None and state.reference == self.training.replica.digest:
                continue
            if (state.devices, status.digest) > self._final_rank:
                holders.append(peer)
        return holders

    def list_initial_holders(self, peers: Sequence[PeerId], trained_round: int) -> list[PeerId]:
        """Return those of `peers` whose initial weights this device must adopt.

        Devices of a cluster may have seeded different weights. Those that are in use prevail.
        """
        checkpoint = self._run.checkpoint
        digest = checkpoint.progress.digest if checkpoint else b""
        holders = []
        for peer in peers:
            status = self._channel.peers[peer]
            if status.gossip is None or status.gossip.devices is not None or status.digest is None:
                continue
            prevails = (status.round > 1, status.digest) > (trained_round > 1, digest)
            if status.digest != digest and prevails:
                holders.append(peer)
        return holders

    def list_best_holders(self, peers: Sequence[PeerId]) -> list[PeerId]:
        """Return those of `peers` with the missing best model of a finished run."""
        checkpoint = self._run.checkpoint
        if checkpoint is None or not checkpoint.progress.stopped or not self._run.is_active:
            return []
        holders = []
        for peer in peers:
            state = self._channel.peers[peer].gossip
            if state is not None and self._lacks_best(checkpoint.progress, state.best):
                holders.append(peer)
        return holders

    @property
    def _final_rank(self) -> tuple[int, bytes]:
        """The order among final models, of which a partitioned network can produce several."""
        checkpoint = self._run.checkpoint
        if checkpoint is None or not checkpoint.progress.stopped:
            return -1, b""
        return _count_devices(checkpoint.progress), checkpoint.progress.digest

    def accept_best(self, model: Checkpoint) -> bool:
        """Keep a downloaded best model, or return False if it is not the one that is missing."""
        checkpoint = self._run.checkpoint
        if checkpoint is None or not self._lacks_best(checkpoint.progress, model.progress.digest):
            return False
        self._keep_best(checkpoint.progress, model.state[0])
        return True

    def accept_final(self, progress: Progress) -> bool:
        """End training for a downloaded model, or return False unless it is a better final one."""
        if not progress.stopped or (_count_devices(progress), progress.digest) <= self._final_rank:
            return False
        self._end_training()
        self.common = None
        self.table.forget_masses()
        if self._run.is_finished and self._final_rank[1] not in list_parts(progress):
            # The table describes the other side of a partition than the model does.
            self.table = ContributorTable(self._channel.context.me)
        return True

    def describe(self) -> GossipState:
        """Describe the models that this device can supply."""
        state = GossipState(
            common=self.common.header.number if self.common else 0,
            best=self._best.progress.digest if self._best else None,
        )
        if self.training is not None:
            averaging = self.training.commons.tree.current
            return replace(state, reference=self.training.replica.digest, averaging=averaging)
        if self._run.checkpoint is None:
            return state
        if not self._run.checkpoint.progress.stopped:
            # An unloaded checkpoint still has the digest of the initial weights.
            return replace(state, reference=self._run.checkpoint.progress.digest)
        reference = self.common.header.reference if self.common else None
        devices = _count_devices(self._run.checkpoint.progress)
        return replace(state, reference=reference, devices=devices)

    # Storage

    def take_unsaved_best(self) -> Checkpoint | None:
        """Return the best model if it has changed since the last call."""
        if self.is_best_saved:
            return None
        self.is_best_saved = True
        return self._best

    def list_private_rows(self) -> list[Weights]:
        """Return the arrays that are stored with the checkpoint."""
        assert self._run.checkpoint is not None
        rows = []
        if self.training is not None:
            replica = self.training.replica
            rows += [replica.weights, replica.control, replica.codec.reference]
        if self._best and self._best.progress.digest == self._run.checkpoint.progress.best_digest:
            rows.append(self._best.state[0])
        return rows

    def save_record(self) -> StoreValue:
        """Update the run's `gossip_record`, and return the request to store it."""
        header = self.training.replica.describe() if self.training else None
        record = GossipRecord(self.table.list_contributors(), self.table.list_controls(), header)
        self._run.gossip_record = record.encode()
        return StoreValue(CUSTOM, self._run.gossip_key, self._run.gossip_record)

    def restore(self, stored: Checkpoint) -> Checkpoint:
        """Resume from a stored checkpoint, and return it without its private rows."""
        progress = stored.progress
        rows = list(stored.state[1:])
        record = GossipRecord((), ())
        if self._run.gossip_record is not None:
            record = decode(GossipRecord, self._run.gossip_record)
        if not progress.stopped:
            weights, control, reference, *rows = rows
        if not progress.stopped and not self._run.is_unloaded:
            replica = self.begin(progress.digest, reference.copy()).replica
            replica.weights[:] = weights
            replica.control[:] = control
            if record.header is not None:
                replica.restore(record.header)
        self.table.restore(record.contributors, record.controls, progress.round)
        if rows:
            self._keep_best(progress, rows[0].copy())
        self.is_best_saved = True
        return Checkpoint(progress, stored.state[:1].copy())


def _count_devices(progress: Progress) -> int:
    return progress.history[-1].devices if progress.history else 0
