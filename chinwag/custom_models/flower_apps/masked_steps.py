"""The arithmetic of a masked step: from a reply to quantized values, and from their sum to the
replies that the strategy receives.

Arrays are summed as differences from the arrays in the request. The differences are small, so
quantizing them loses less.
"""

from __future__ import annotations

import os
from collections.abc import Mapping
from typing import Any

import numpy as np

from peer.client.model_adapters import ModelError
from peer.learning.custom_models.weight_updates import Delta, Layout, encode_delta
from peer.privacy.device_level import compute_unit, privatize_update
from protocol.custom_models.messages import MAX_STEP_NUMBERS
from protocol.custom_models.reply_descriptions import Description, TensorEntry
from protocol.custom_models.task_definition import CustomTask, SharedTensor

from ..app_session import Step, StepInput
from .replies import SplitReply, Tensor, build_mean_replies


def encode_reply(
    task: CustomTask, reply: SplitReply, bases: Mapping[str, Tensor], clip_norm: float | None
) -> StepInput:
    """Return the input to a masked step. The update is clipped to `clip_norm`, if given. Raises
    ModelError if it is not finite.
    """
    settings = task.training
    numbers = [1.0 if settings.is_private else reply.examples, *reply.weigh_numbers()]
    layout = _build_layout(reply.description)
    if max(len(numbers), len(layout.tensors)) > MAX_STEP_NUMBERS:
        raise ModelError(
            f"A masked reply can hold {MAX_STEP_NUMBERS:,} arrays and {MAX_STEP_NUMBERS // 2 - 1:,} metric values."
        )
    change = np.empty(layout.size, _choose_precision(reply.description))
    views = iter(layout.split(change).values())
    for entry, tensor in zip(reply.description.tensors, reply.tensors, strict=True):
        if tensor.size:
            view = next(views).reshape(entry.shape)
            np.subtract(tensor, _find_base(entry, bases), out=view, dtype=change.dtype)
    try:
        if settings.is_private:
            layout.measure_peaks(change)
            delta = Delta(
                privatize_update(task, change, os.urandom),
                np.full(len(layout.tensors), compute_unit(task)),
            )
        else:
            if clip_norm is not None:
                change *= clip_norm / max(float(np.linalg.norm(change)), clip_norm)
            delta = encode_delta(layout, change, settings.bits)
    except ValueError as error:
        raise ModelError(
            f"{error}, so nothing was sent. Check the data, or lower the learning rate."
        ) from None
    return StepInput(
        reply.description.encode(), numbers, [tensor.size for tensor in layout.tensors], delta
    )


def decode_mean(task: CustomTask, step: Step, bases: Mapping[str, Tensor], count: int) -> list[Any]:
    """Return `count` reply contents that hold the weighted mean of a masked step. With open
    metrics, there is one per contributor.
    """
    description = Description.decode(step.parts[0])
    sums, mean = step.read_sums(task.training.bits)
    precision = _choose_precision(description)
    pieces = zip(_build_layout(description).split(mean.words).values(), mean.scales, strict=True)
    tensors = []
    for entry in description.tensors:
        if 0 in entry.shape:
            tensors.append(np.zeros(entry.shape))
            continue
        words, scale = next(pieces)
        tensor = words.astype(precision).reshape(entry.shape)
        tensor *= precision(scale)
        tensor += _find_base(entry, bases)
        if entry.key.endswith("running_var"):
            # Rounding can take the variance of an inactive channel below zero.
            np.maximum(tensor, 0.0, out=tensor)
        tensors.append(tensor)
    return build_mean_replies(description, sums[1:], tensors, count)


def _build_layout(description: Description) -> Layout:
    entries = [entry for entry in description.tensors if 0 not in entry.shape]
    return Layout(
        [
            SharedTensor(f"{index} ({entry.key[:40]!a})", "F32", (int(np.prod(entry.shape)),))
            for index, entry in enumerate(entries)
        ]
    )


def _choose_precision(description: Description) -> Any:
    if any(np.dtype(entry.dtype) == np.float64 for entry in description.tensors):
        return np.float64
    return np.float32


def _find_base(entry: TensorEntry, bases: Mapping[str, Tensor]) -> Tensor | float:
    base = bases.get(entry.key)
    return base if base is not None and base.shape == entry.shape else 0.0
