"""The scores of the peers' models, which every backend of an experiment samples in the same way."""

from __future__ import annotations

from dataclasses import replace

import numpy as np

from peer.learning.encoded_dataset import Rows

from ..sim.inputs_and_results import Sample
from .local_training import Array, LocalTraining, Score, keep_finite


class PeerScorer:
    """Adds scores to samples. `weights` holds the last sampled model of each peer that has one."""

    def __init__(self, training: LocalTraining) -> None:
        self._training = training
        self._scored: dict[int, Score] = {}
        self.weights: dict[int, Array] = {}

    def add_score(self, sample: Sample, weights: Array | None, test: Rows) -> Sample:
        """Return a sample with the score of `weights`. An unchanged model is not scored again."""
        peer = sample.peer
        if weights is None:
            self.weights.pop(peer, None)
            return sample
        if peer not in self.weights or not np.array_equal(weights, self.weights[peer]):
            self.weights[peer] = weights.astype(np.float32)
            self._scored[peer] = self._training.score(weights, test, peer)
        score = self._scored[peer]
        return replace(sample, score=keep_finite(score.value), named_scores=score.named)
