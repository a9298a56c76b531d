"""The participants whose training a run's model lacks, which `status` and exports name."""

from __future__ import annotations

from protocol.custom_models.messages import (
    CUSTOM,
)
from protocol.membership.identity import PeerId

from ..events import Action, Persist
from ..persisted_records import StoreValue
from .final_merging import list_parts
from .peer_messaging import Channel
from .training_run import CustomRun


class MissingDevices:
    """The evidence for a run's `missing` devices, and their storage."""

    def __init__(self, run: CustomRun, channel: Channel) -> None:
        self._run = run
        self._channel = channel
        self._finals: set[tuple[PeerId, bytes | None]] = set()
        """The digests of the final models that this device and the participants have announced."""

    def record(self, omitted: set[PeerId]) -> list[StoreValue]:
        """Update the run's `missing` devices, given those whose updates the checkpoint lacks, and
        return the request to store any change.
        """
        missing = omitted | self._list_finished_apart()
        return self._set_missing(tuple(self._channel.list_names(missing)))

    def list_participants(self) -> set[PeerId]:
        """Return the devices that are known to train this model, including this one."""
        channel = self._channel
        participants = {channel.context.me, *channel.peers}
        # The cluster of a device that is offline is unknown.
        if not self._run.cluster and not any(each.cluster for each in channel.received.values()):
            participants.update(channel.context.view.list_participants(self._run.task_id))
        return participants

    def compare_finals(self) -> list[Action]:
        """Add the devices that have finished with another model to the run's `missing` ones."""
        # Apps have no common digest, and noise can end one line of models at several points.
        task = self._run.definition
        if task.app is not None or task.training.is_private:
            return []
        checkpoint = self._run.checkpoint
        digest = checkpoint.progress.digest if checkpoint else None
        self._finals.add((self._channel.context.me, digest))
        statuses = self._channel.peers.items()
        self._finals |= {(peer, each.digest) for peer, each in statuses if each.phase == "finished"}
        names = {*self._run.missing, *self._channel.list_names(self._list_finished_apart())}
        records = self._set_missing(tuple(sorted(names)))
        return [Persist(tuple(records))] if records else []

    def _list_finished_apart(self) -> set[PeerId]:
        """Return the devices whose final model, from across a partition, this one lacks."""
        if self._run.checkpoint is None:
            return set()
        parts = list_parts(self._run.checkpoint.progress)
        apart = {peer for peer, digest in self._finals if digest not in parts}
        if not apart:
            return set()
        history = self._run.checkpoint.progress.history
        devices = self.list_participants() | {peer for peer, _ in self._finals}
        # Devices that miss the total of the last round repeat it, although the model holds them.
        if history and history[-1].devices >= len(devices):
            return set()
        return apart

    def _set_missing(self, missing: tuple[str, ...]) -> list[StoreValue]:
        if missing == self._run.missing:
            return []
        self._run.missing = missing
        key = f"missing/{self._run.task_id.hex()}"
        return [StoreValue(CUSTOM, key, "\n".join(missing).encode())]
