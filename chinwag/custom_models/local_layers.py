"""Keeping a script's local layers in step with the shared weights.

A private head fits only the body with which it was trained. Whenever the shared weights go back,
the local layers therefore go back with them.
"""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

import numpy as np

from peer.client.model_adapters import ModelAdapter
from peer.home.local_layers import (
    BEST,
    CANDIDATE,
    LATEST,
    MISSING_BEST_WARNING,
    Layers,
    read_best_layers,
    read_layers,
    write_layers,
)
from peer.local_api.script_instructions import Instruction
from protocol.custom_models.messages import Progress
from protocol.custom_models.task_definition import CustomTask

from .task_lookup import Reporter


class LocalLayers:
    """The copies of one model's local layers, in memory and in the home folder."""

    def __init__(self, home: Path, adapter: ModelAdapter, reporter: Reporter) -> None:
        self._home = home
        self._adapter = adapter
        self._reporter = reporter
        self._task_id = b""
        self._unbounded = _find_not_finite(adapter.copy_local())
        """The tensors that are not finite by design, such as attention masks."""
        self._at_start: Layers = {}
        """The last finite layers with which a round started."""
        self._before_best: Layers = {}
        """The layers that `load_best` has replaced, until the script has submitted others."""
        self._kept_best: str | None = None

    def restore(self, task_ids: Sequence[str]) -> None:
        """Follow the first of these tasks, and load the layers of the first that has any."""
        self._task_id = bytes.fromhex(task_ids[0])
        self._kept_best = None
        for task_id in task_ids if self._adapter.local else ():
            stored = read_layers(self._home, bytes.fromhex(task_id))
            # Release 0.14 also stored layers that were not finite.
            if stored is not None and self._check_finite(stored):
                self._adapter.write_local(stored)
                return

    def start_round(self, turn: Instruction) -> None:
        """Remember the layers that go with a turn's weights. A retry keeps its local weights."""
        if not self._adapter.local or not turn.has_weights:
            return
        layers = self._adapter.copy_local()
        if not self._check_finite(layers):
            return
        self._at_start = layers
        if turn.candidate is not None:
            write_layers(self._home, self._task_id, CANDIDATE, layers, turn.candidate)

    def rewind(self) -> None:
        """Return to the layers from the start of the round, whose update was refused."""
        self._before_best = {}
        self._adapter.write_local(self._at_start)

    def save(self) -> None:
        """Store the layers for a restart of the script."""
        self._before_best = {}
        layers = self._adapter.copy_local()
        if layers and self._check_finite(layers):
            write_layers(self._home, self._task_id, LATEST, layers)

    def keep_if_best(self, turn: Instruction) -> None:
        """Store the candidate's layers as the best ones, if its round has turned out the best."""
        if not self._adapter.local or turn.best is None or turn.best == self._kept_best:
            return
        layers = read_layers(self._home, self._task_id, CANDIDATE, turn.best)
        if layers is not None:
            write_layers(self._home, self._task_id, BEST, layers, turn.best)
            self._kept_best = turn.best

    def load_best(self, task: CustomTask, best: Progress) -> None:
        """Load the layers that belong to the best checkpoint, or warn that there are none."""
        if not self._adapter.local:
            return
        layers = read_best_layers(self._home, self._task_id, task, best)
        if layers is None:
            self._reporter.warn(MISSING_BEST_WARNING)
            return
        self._before_best = self._before_best or self._adapter.copy_local()
        self._adapter.write_local(layers)

    def undo_best(self) -> None:
        """Undo `load_best`, because training continues from the latest shared weights."""
        if self._before_best:
            self._adapter.write_local(self._before_best)
            self._before_best = {}

    def _check_finite(self, layers: Layers) -> bool:
        """Return True if training has left the layers finite. Otherwise warn and return False."""
        names = sorted(_find_not_finite(layers) - self._unbounded)
        if names:
            self._reporter.warn(
                f"the local tensor {names[0]!r} contains NaN or infinity, so this device keeps an "
                "earlier copy of its local layers; check the data, or lower the learning rate"
            )
        return not names


def _find_not_finite(layers: Layers) -> set[str]:
    return {name for name, array in layers.items() if not np.isfinite(array).all()}
