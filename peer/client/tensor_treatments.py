"""The treatment of each array that a model holds, and the table that states it."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

import numpy as np

from protocol.custom_models.messages import MAX_MAGNITUDE

from ..text.formatting import format_list
from .frameworks.interface import (
    STATISTICS,
    Framework,
    ModelError,
    ModelTensor,
    Treatment,
    check_has_shape,
)

FLOAT_TYPES: Final = {"float16": "F16", "bfloat16": "BF16", "float32": "F32", "float64": "F64"}

SHARED: Final[tuple[Treatment, ...]] = ("parameter", "buffer", "variance", "counter")

TABLE_ROWS: Final[Mapping[str, Sequence[Treatment]]] = {
    "shared parameters": ("parameter",),
    "shared buffers": ("buffer", "variance", "counter"),
    "verified equal": ("constant", "derived", "integers", "frozen"),
    "kept on this device": ("private", "ignored", "opaque"),
}

MAX_NAMES_PER_ROW: Final = 6

BUFFERS_NOTE: Final = (
    "shared buffers travel unmasked with this device's initial weights, and the card has checksums "
    "of the verified arrays; to keep one that describes your data, list it in local=[...]"
)


def choose_treatment(framework: Framework, name: str, tensor: ModelTensor) -> Treatment:
    """Return a tensor's treatment, given also its type and values. Raises ModelError if it should
    be averaged and cannot be.
    """
    check_has_shape(name, tensor)
    if tensor.treatment not in ("parameter", "buffer", "variance"):
        return tensor.treatment
    is_parameter = tensor.treatment == "parameter"
    if tensor.is_integer:
        return "ignored" if is_parameter else "integers"
    is_number = "float" in tensor.type_name or "complex" in tensor.type_name
    if 0 in tensor.shape or not is_number:
        return "ignored"
    if tensor.type_name not in FLOAT_TYPES:
        raise ModelError(
            f"The tensor {name!r} is {tensor.type_name}, which cannot be averaged. Store it in 16 "
            "to 64 bits, as real pairs if it is complex, or list it in local=[...]."
        )
    # An attention mask has infinite or huge values.
    if not is_parameter and (np.abs(framework.read(tensor)) > np.float64(MAX_MAGNITUDE)).any():
        return "constant"
    return tensor.treatment


def format_treatments(treatments: Mapping[str, Treatment]) -> list[str]:
    """Return the lines of a table that counts the arrays with each treatment and names a few."""
    lines = []
    for title, kinds in TABLE_ROWS.items():
        names = [name for kind in kinds for name in treatments if treatments[name] == kind]
        # The statistics of batch normalization must not crowd out a script's own buffers.
        names.sort(key=lambda name: name.endswith((*STATISTICS, "num_batches_tracked")))
        listed = format_list(names, MAX_NAMES_PER_ROW)
        lines.append(f"  {title:<20}{len(names):>6,}  {listed}".rstrip())
    if {"buffer", "constant", "derived"} & set(treatments.values()):
        lines.append(BUFFERS_NOTE)
    return lines
