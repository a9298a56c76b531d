"""Pictures with more than eight bits per value, as thermal and scientific cameras write them.

Such a picture rarely fills the range of its type, so it is scaled by the range of its own values.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Any, Final

import numpy as np
from numpy.typing import NDArray
from PIL import Image

MIN_LEVELS: Final = 64
"""The number of levels below which the upper byte of the values does not describe a picture."""

RESERVED_VALUES: Final = (0, 2**16 - 1, -9999, -(2**15), float(np.finfo(np.float32).min))
"""The usual marks of a dead, saturated or missing pixel, which do not count toward the range."""

OUTLIER_SHARE: Final = 1e-4
"""The share of the values that is clipped at each end, so that a hot pixel cannot set the range."""

MAX_SIDE: Final = 2048
"""A larger picture is sampled at intervals, which bounds the memory for its values."""

_DEEP_COLOUR: Final = re.compile(r"(RGB[AX]?;16)([BLN])")


def read_deep_values(image: Image.Image, reopen: Callable[[], Any]) -> NDArray[Any] | None:
    """Return the values of a loaded picture, or None if eight bits describe it."""
    step = max(min(image.size) // MAX_SIDE, 1)
    if image.mode.startswith(("I", "F")):
        return np.asarray(image)[::step, ::step]
    if image.format not in ("PNG", "TIFF") or image.mode not in ("RGB", "RGBA"):
        return None
    # Pillow keeps only the upper byte of a colour. The opposite byte order yields the lower one.
    again = reopen()
    tiles = [tile._replace(args=_swap_byte_order(tile.args)) for tile in again.tile]
    if tiles == again.tile:
        return None
    upper = np.asarray(image)[::step, ::step, :3].copy()
    if np.ptp(upper) >= MIN_LEVELS:
        return None
    again.tile = tiles
    lower = np.asarray(again)[::step, ::step, :3]
    values: NDArray[np.uint16] = upper.astype(np.uint16) << 8 | lower
    return values


def _swap_byte_order(arguments: Any) -> Any:
    """Return a decoder's arguments, which are or begin with its raw mode, for the other order."""
    if isinstance(arguments, tuple):
        return (_swap_byte_order(arguments[0]), *arguments[1:])
    match = _DEEP_COLOUR.fullmatch(arguments)
    if match is None:
        return arguments
    return match[1] + ("L" if match[2] == "B" else "B")


def scale_to_bytes(values: NDArray[Any]) -> Image.Image:
    """Return a picture in which the range of the values spans from black to white."""
    finite = values[np.isfinite(values)]
    low, high = _find_range(finite[~np.isin(finite, RESERVED_VALUES)], OUTLIER_SHARE)
    if low == high:
        low, high = _find_range(finite, 0.0)
    scaled = np.nan_to_num(values.astype(np.float32), copy=False, nan=low).clip(low, high)
    scaled -= low
    scaled *= 255 / (high - low or 1.0)
    return Image.fromarray(scaled.round().astype(np.uint8))


def _find_range(values: NDArray[Any], outlier_share: float) -> tuple[float, float]:
    if not len(values):
        return 0.0, 0.0
    low, high = np.quantile(values, [outlier_share, 1 - outlier_share], method="nearest")
    return float(low), float(high)
