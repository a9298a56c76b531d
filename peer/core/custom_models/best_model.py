"""The weights from which the best round started, and their download by a device that has missed
them (SPEC 14.4.3). Asynchronous gossip keeps its own, in `gossip_checkpoints.py`.
"""

from __future__ import annotations

from collections.abc import Iterable

import numpy as np

from protocol.custom_models.messages import (
    Progress,
)
from protocol.membership.identity import PeerId

from ...learning.custom_models.weight_updates import Weights
from .checkpoints import Checkpoint, is_best_of, make_best_checkpoint
from .model_transfers import Transfers
from .training_run import CustomRun


class BestModel:
    """The best model of one run, and the neighbours' answers to requests for it."""

    def __init__(self, run: CustomRun, n_attackers: int) -> None:
        self._run = run
        self._n_attackers = n_attackers
        self.model: Checkpoint | None = None
        self._is_saved = True
        self._answers: dict[PeerId, Weights | None] = {}
        """The peers that were asked for the current checkpoint's best model, with their answers."""

    def keep_if_best(self, progress: Progress) -> None:
        """Keep the current weights as the best model if the training history `progress` reports a
        new best metric. They are stored with the next checkpoint.
        """
        checkpoint = self._run.checkpoint
        if checkpoint is None or progress.best is None or progress.best is checkpoint.progress.best:
            return
        weights = checkpoint.state[0].copy()  # The round changes them in place.
        self.model = make_best_checkpoint(progress.best, checkpoint.progress.digest, weights)
        self._is_saved = False

    def take_unsaved(self) -> Checkpoint | None:
        """Return the model if it has changed since the last call."""
        unsaved = None if self._is_saved else self.model
        self._is_saved = True
        return unsaved

    def list_sources(self, peers: Iterable[PeerId], transfers: Transfers) -> list[PeerId]:
        """Return those of the `peers` that can still be asked, if the model is missing."""
        checkpoint = self._run.checkpoint
        if checkpoint is None or checkpoint.progress.best is None:
            return []
        if is_best_of(self.model, checkpoint.progress):
            return []
        return [
            peer for peer in peers if peer not in self._answers and transfers.is_available(peer)
        ]

    def note_request(self, peer: PeerId) -> None:
        self._answers[peer] = None

    def forget_answers(self) -> None:
        self._answers.clear()

    def accept(self, peer: PeerId, model: Checkpoint) -> bool:
        """Keep a downloaded model, or return False if it is not the one that is missing."""
        checkpoint = self._run.checkpoint
        if checkpoint is None or not is_best_of(model, checkpoint.progress):
            return False
        weights = model.state[0]
        self._answers[peer] = weights
        answers = [each for each in self._answers.values() if each is not None]
        # One of the peers that agree must be honest. Their weights may differ by rounding.
        agreeing = [
            each for each in answers if each is weights or np.allclose(each, weights, atol=1e-6)
        ]
        if len(agreeing) <= self._n_attackers:
            return False
        self.model = model
        self._is_saved = False
        return True
