"""Encoding a script's update for its daemon, with a warning if that harms a running statistic.

A model whose statistics are wrong still shows a normal training loss, because training uses those
of each batch.
"""

from __future__ import annotations

import os
from dataclasses import dataclass
from typing import Final

import numpy as np

from peer.client.model_adapters import ModelError
from peer.learning.custom_models.weight_updates import Delta, Layout, Weights, encode_delta
from peer.local_api.script_instructions import Instruction
from peer.privacy.device_level import compute_unit, privatize_update
from protocol.custom_models.task_definition import CustomTask

from .task_lookup import Reporter

NOT_FINITE_ADVICE: Final = (
    "Check the data, or lower the learning rate. If the script goes on, it must create a new "
    "optimizer, because the state of the old one may not be finite either."
)

RELATIVE_TOLERANCE: Final = 0.1
ABSOLUTE_TOLERANCE: Final = 1e-3
"""The rounding step from which a statistic counts as harmed. The absolute part spares the variance
of an inactive channel, and is what batch normalization adds to every variance in Keras.
"""


@dataclass(frozen=True, slots=True)
class UpdateEncoder:
    """Quantizes the updates of one task. `card_layout` differs from the model's `layout` if the
    card lists groups of tensors.
    """

    task: CustomTask
    layout: Layout
    card_layout: Layout
    reporter: Reporter

    def encode(self, shared: Weights, change: Weights, turn: Instruction) -> Delta:
        """Return the update that adds `change` to `shared`. Raises ModelError unless finite."""
        settings = self.task.training
        try:
            if settings.is_private or self.card_layout is not self.layout:
                self.layout.measure_peaks(change)
            if not settings.is_private:
                delta = encode_delta(self.card_layout, change, settings.update_bits)
                self._check_rounding(shared, delta)
                return delta
        except ValueError as error:
            raise ModelError(f"{error}, so nothing was sent. {NOT_FINITE_ADVICE}") from None
        self._check_clipping(change)
        words = privatize_update(self.task, change, os.urandom)
        return Delta(words, np.full(len(self.task.tensors), compute_unit(self.task)))

    def _check_rounding(self, shared: Weights, delta: Delta) -> None:
        """Warn of the first statistic that is rounded more coarsely than its small values allow."""
        settings = self.task.training
        if not self.task.is_masked:
            return
        exact = {index for index, _ in self.card_layout.wide_blocks}
        steps = delta.scales * 2 ** (settings.update_bits - settings.bits)
        for index, block in self.card_layout.statistic_blocks:
            if index in exact or steps[index] <= ABSOLUTE_TOLERANCE:
                continue
            values = np.abs(shared[block] + delta.read_block(index, block))
            # Single means are often near zero, whereas every variance is a divisor.
            is_variance = self.card_layout.tensors[index].role == "variance"
            if is_variance:
                small = float(values.min())
            else:
                small = float(np.median(values[values > 0])) if values.any() else np.inf
            if steps[index] > RELATIVE_TOLERANCE * small + ABSOLUTE_TOLERANCE:
                name = self._get_name(block.start + int(values.argmin()))
                self.reporter.warn(
                    f"the values of the running statistic {name!r} differ so widely that rounding "
                    f"erases the small ones, which can ruin predictions; standardize the inputs, "
                    "or list it in local=[...]"
                )
                return

    def _check_clipping(self, change: Weights) -> None:
        """Warn of the first statistic whose change alone exceeds the task's `clip_norm`."""
        limit = self.task.training.clip_norm
        assert limit is not None
        for _, block in self.layout.statistic_blocks:
            if np.linalg.norm(change[block].astype(np.float64)) > limit:
                self.reporter.warn(
                    f"the running statistic {self._get_name(block.start)!r} changes by more than "
                    "clip_norm, so clipping holds it back and shortens the whole update; list it in "
                    "local=[...], or use group or layer normalization"
                )
                return

    def _get_name(self, position: int) -> str:
        index, _ = next(self.layout.iterate_blocks(position))
        return self.layout.tensors[index].name
