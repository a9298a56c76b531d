"""The model of the tested peer's weights and control variate in `logistic` (SPEC 7.5).

A peer draws its batches as it likes. On copies of one row, all weights can still be predicted. On
varied rows only their mean over the classes can, which no gradient of the loss changes.
"""

from __future__ import annotations

from typing import Final

import numpy as np

from ...reference_training import stack_weights
from ...sample_tables import CLASSES
from ...verdicts import Failed
from ..local_training import (
    COMPLETE_COPIES,
    COPIES,
    N_ROWS,
    VARIED_TABLE,
    TrainingProbe,
    check_int8_scale,
)
from .history import History, Model

TOLERANCES: Final = {"f32": 1e-4, "int8": 0.05}
"""The accepted error, relative to the norms of the weights before and after a step. In int8, each
of 21 weights is rounded by up to a hundredth of the largest.
"""


class TrainingModel(Model):
    """Three tasks, of which the first has varied rows and changes its scale."""

    def __init__(self, history: History) -> None:
        super().__init__(history)
        self._probes = [
            TrainingProbe(self.trial, VARIED_TABLE),
            TrainingProbe(self.trial, COPIES),
            TrainingProbe(self.trial, COMPLETE_COPIES, encoding="int8"),
        ]
        history.steps |= {self.exchange: 36, self.change_scale: 3}

    def exchange(self) -> None:
        probe = self.draw("task", self._probes)
        magnitude = self.draw(probe.fixture.task.name, [1e-3, 1.0, 30.0, 2000.0])
        self._exchange(probe, magnitude)

    def change_scale(self) -> None:
        probe = self._probes[0]
        shift = self.random.uniform(-1.0, 1.0)
        stretch = self.random.uniform(0.8, 1.15)
        self.note("7.5.5", f"{probe.fixture.task.name}: the scaling is revised")
        probe.link = probe.link.connect_new_peer()
        probe.read_weights()  # A peer that has just restarted ignores scalings until it is ready.
        probe.expected.rescale(probe.change_scale(shift, stretch))
        self._exchange(probe, 1.0)

    def _exchange(self, probe: TrainingProbe, magnitude: float) -> None:
        """Exchange weights whose largest intercept is `magnitude`, and check the local update."""
        n_rows = self.random.choice(
            [1, 7, 256, N_ROWS]
        )  # No partner has more than the pooled rows.
        name = probe.fixture.task.name
        self.note(
            "5.2.5", f"{name}: an exchange with {n_rows} rows and weights up to {magnitude:g}"
        )
        probe.link = probe.link.connect_new_peer()
        # Large intercepts make the outputs large on any rows. Small coefficients keep the norm
        # within the bound of SPEC 7.4.1, also in another scale.
        generator = np.random.default_rng(self.random.getrandbits(64))
        ours = min(magnitude, 30.0) * generator.uniform(-1.0, 1.0, probe.expected.weights.shape)
        ours[-1, self.random.randrange(len(CLASSES))] = magnitude
        exchange = probe.prepare_weights(ours, n_rows)
        offered, digest = exchange.swap()
        exchange.commit(digest)
        probe.follow_exchange(exchange, offered, offered)

        self.note("7.5.4", f"{name}: the weights after the next local update are read")
        weights = probe.read_weights()
        if probe.fixture.task.encoding == "int8":
            self.note("5.3.7", f"{name}: their scale is checked")
            check_int8_scale(weights, probe.expected.weights)
            self.note("7.5.4", f"{name}: their values are checked")
        difference = weights - probe.expected.weights
        error = np.linalg.norm(difference.mean(axis=1) if probe is self._probes[0] else difference)
        size = np.linalg.norm(stack_weights(offered)) + np.linalg.norm(probe.expected.weights)
        if not error <= TOLERANCES[probe.fixture.task.encoding] * (1.0 + size):
            raise Failed(f"the weights differ from the specified ones by the norm {error:.4g}")
