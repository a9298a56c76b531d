"""Tests of colour contrast and distinguishability in light and dark mode, including red-green
colour blindness.
"""

from __future__ import annotations

import re
from itertools import combinations

import numpy as np
import pytest

from peer.reports.style import COLOURS, SHEET
from scenarios.reporting.report import CURVE_COLORS

LIGHT, DARK = (
    dict(re.findall(r"--(\w+): (#[0-9a-f]{3,6});", part)) for part in COLOURS.split("@media")
)

SEEN_BY = {
    "typical": np.eye(3),
    "deuteranopia": np.array(
        [[0.367, 0.861, -0.228], [0.280, 0.673, 0.047], [-0.012, 0.043, 0.969]]
    ),
    "protanopia": np.array(
        [[0.152, 1.053, -0.205], [0.115, 0.786, 0.099], [-0.004, -0.048, 1.052]]
    ),
}
"""Colour blindness simulation matrices on linear RGB (Machado, Oliveira and Fernandes 2009, full
severity).
"""


def linear(colour: str) -> np.ndarray:
    digits = colour[1:] if len(colour) == 7 else "".join(c + c for c in colour[1:])
    value = np.array([int(digits[k : k + 2], 16) for k in (0, 2, 4)]) / 255
    return np.where(value <= 0.04045, value / 12.92, ((value + 0.055) / 1.055) ** 2.4)


def contrast(one: str, other: str) -> float:
    """Return the WCAG 2 contrast ratio of two colours."""
    low, high = sorted(
        float(np.array([0.2126, 0.7152, 0.0722]) @ linear(colour)) for colour in (one, other)
    )
    return (high + 0.05) / (low + 0.05)


def lab(rgb: np.ndarray) -> np.ndarray:
    """Convert linear RGB to CIE L*a*b*, where distances approximate perceived differences."""
    xyz = np.array(
        [[0.4124, 0.3576, 0.1805], [0.2126, 0.7152, 0.0722], [0.0193, 0.1192, 0.9505]]
    ) @ np.clip(rgb, 0, 1)
    x, y, z = (
        f if (f := np.cbrt(v)) > 6 / 29 else 7.787 * v + 16 / 116
        for v in xyz / [0.9505, 1.0, 1.089]
    )
    return np.array([116 * y - 16, 500 * (x - y), 200 * (y - z)])


@pytest.mark.parametrize("colours", [LIGHT, DARK], ids=["light", "dark"])
def test_text_and_lines_have_enough_contrast(colours: dict[str, str]) -> None:
    assert {
        name
        for name in ("ink", "soft", "green", "orange")
        if contrast(colours[name], colours["page"]) < 4.5
    } == set()
    assert {
        name for name in (*CURVE_COLORS, "edge") if contrast(colours[name], colours["page"]) < 3.0
    } == set()


@pytest.mark.parametrize("colours", [LIGHT, DARK], ids=["light", "dark"])
@pytest.mark.parametrize("eyes", SEEN_BY)
def test_series_colours_are_distinguishable(colours: dict[str, str], eyes: str) -> None:
    seen = {name: lab(SEEN_BY[eyes] @ linear(colours[name])) for name in CURVE_COLORS}
    assert {
        (a, b) for a, b in combinations(CURVE_COLORS, 2) if np.linalg.norm(seen[a] - seen[b]) < 15
    } == set()


def test_used_colours_are_defined_in_both_modes() -> None:
    used = set(re.findall(r"var\(--(\w+)\)", SHEET)) - {"targets"}
    assert used - LIGHT.keys() == set()
    assert LIGHT.keys() == DARK.keys()
