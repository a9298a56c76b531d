"""The kinds of series, the owner's setting of one, and the only list of names that suggest one.

The numbers alone often cannot tell: 0.4 kWh in each quarter of an hour looks just like 0.4 kW.
`kind_inference.py` compares them with the name. Feeds and commands use this module too, so it does
not import NumPy.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final

from ...learning.errors import DataError
from ...learning.forecasting.report import SERIES_KINDS, SeriesKind
from ..mapping.column_names import KIND_KEY_SUFFIX
from .series_selection import matches

AMOUNT_UNITS: Final = {
    "wh": "Wh", "kwh": "kWh", "mwh": "MWh", "gwh": "GWh", "kvarh": "kvarh", "kvah": "kVAh",
    "mj": "MJ", "gj": "GJ", "m3": "m³", "m³": "m³", "ccf": "CCF", "therms": "therms", "dl": "dL",
}  # fmt: skip
LEVEL_UNITS: Final = {
    "w": "W", "kw": "kW", "mw": "MW", "watt": "W", "watts": "W", "kva": "kVA", "ma": "mA",
    "amps": "A", "%": "%", "percent": "%", "°c": "°C", "°f": "°F", "hz": "Hz", "hpa": "hPa",
    "ppm": "ppm",
}  # fmt: skip
"""Units as they occur in names, and their usual spelling."""

AMOUNT_WORDS: Final = frozenset({
    "energy", "energie", "consumption", "consumed", "verbrauch", "verbruik", "consommation",
    "consumo", "yield", "ertrag", "electricity", "usage", "volume", "litres", "liters", "gallons",
    "rain", "rainfall", "precipitation", "pulses", "sales", "sold", "orders", "visits", "cost",
    "revenue",
})  # fmt: skip

LEVEL_WORDS: Final = frozenset({
    "temperature", "temperatur", "temp", "celsius", "fahrenheit", "dewpoint", "humidity", "hum",
    "moisture", "pressure", "barometer", "frequency", "freq", "battery", "signal", "rssi", "snr",
    "linkquality", "speed", "gust", "flow", "illuminance", "lux", "radiation", "irradiance", "uv",
    "co", "pm", "voc", "noise", "load", "demand", "leistung", "weight", "distance", "depth",
    "height", "occupancy",
})  # fmt: skip
"""Quantities that are levels. Of these and `AMOUNT_WORDS`, the last in a name counts, because
Home Assistant puts the device first, as in rain_gauge_temperature.
"""

ELECTRICAL_WORDS: Final = frozenset({"power", "voltage", "current", "factor"})
"""Levels that also begin the names of amounts, as in "power consumption"."""

OVERRIDING_WORDS: Final = frozenset({
    *LEVEL_UNITS, "rate", "price", "intensity", "probability", "level", "tank", "remaining",
    "stored", "capacity", "soc", "memory", "mem", "ram", "cpu", "gpu", "disk",
})  # fmt: skip
"""Words that make a level wherever they stand, as in "consumption (W)" and "tank litres"."""

MOMENTARY_WORDS: Final = frozenset({*ELECTRICAL_WORDS, *LEVEL_UNITS, "rate"})
"""Levels whose total is a sum over phases or devices, and not over time."""

TOTAL_WORDS: Final = frozenset({
    "total", "counter", "cumulative", "lifetime", "today", "daily", "weekly", "monthly", "yearly",
    "event",
})  # fmt: skip

QUALIFIERS: Final = frozenset({
    *TOTAL_WORDS, *AMOUNT_UNITS, "import", "imported", "export", "exported", "delivered",
    "returned", "produced", "production", "used", "use", "net", "sum", "amount", "in", "out", "mm",
    "l", "eur", "usd", "gbp",
})  # fmt: skip
"""Words that can follow an amount's word without naming another quantity."""

ANGLE_WORDS: Final = frozenset({
    "direction", "dir", "winddir", "windrichtung", "wd", "bearing", "heading",
    "azimuth",
})  # fmt: skip

RATIO: Final = re.compile(
    r"(/|per[ _])(s|min|h|hr|[km]?wh|m3|m³)\b|(?<![a-z])([uµμm]?g|ct|eur)_?(m3|[km]wh)"
)
"""Pattern for the units of flows, prices and concentrations."""

JOINED_WORD: Final = re.compile(r"total|energy|today|counter|direction|(?<=[a-z]{3})kwh\b")
"""Pattern for the words that firmware writes without a separator, as in "totalenergy"."""

WINDOWS_S: Final = {
    re.compile(r"hourly|(last|past)[ _]?hour|(?<!\d)(1[ _]?h|60[ _]?min)"): 3600,
    re.compile(r"(?<!\d)24[ _]?h"): 86_400,
}
"""Patterns for the names of sums over a moving window, and the window's length."""


@dataclass(frozen=True, slots=True)
class NameHint:
    """The `kind` that a name suggests, if any. It is never "total", which needs the numbers.

    `is_ambiguous` is true if the name also suggests something else. `mentions_total` is true if it
    has a word such as "today", and `window_s` is set if it names a time such as the last hour.
    `is_momentary` is true if it names something that cannot accumulate, as in "total power".
    """

    kind: SeriesKind | None
    is_ambiguous: bool = False
    mentions_total: bool = False
    window_s: int | None = None
    is_momentary: bool = False


def interpret_name(name: str, unit: str | None = None) -> NameHint:
    """Return what the name and the unit of a series suggest about its readings."""
    text = _normalize(f"{name} {unit or ''}", name)
    words = _split_words(text)
    kind, is_ambiguous = _classify_words(words)
    if RATIO.search(text):
        kind = "level"
        is_ambiguous = False
    windows_s = [length_s for pattern, length_s in WINDOWS_S.items() if pattern.search(text)]
    mentions_total = not TOTAL_WORDS.isdisjoint(words)
    is_momentary = not is_ambiguous and not MOMENTARY_WORDS.isdisjoint(words)
    return NameHint(kind, is_ambiguous, mentions_total, max(windows_s, default=None), is_momentary)


def names_an_amount(name: str, unit: str | None = None) -> bool:
    """Return True if a name or unit is that of a quantity that adds up over time, such as rain."""
    return interpret_name(name, unit).kind == "amount"


def find_unit_in_name(name: str) -> str | None:
    """Return the unit with which a name such as "kwh" or "water_m3" ends, for display."""
    text = _normalize(name, name)
    words = _split_words(text)
    if not words or RATIO.search(text):
        return None
    return AMOUNT_UNITS.get(words[-1]) or LEVEL_UNITS.get(words[-1])


def find_stated_kind(mapping: Mapping[str, str], *names: str) -> SeriesKind | None:
    """Return the kind that a mapping states for a series with any of these names.

    An entry for the name takes precedence over a pattern. Raises DataError for an unknown kind.
    """
    stated = {
        key.removesuffix(KIND_KEY_SUFFIX): kind
        for key, kind in mapping.items()
        if key.endswith(KIND_KEY_SUFFIX) and kind
    }
    keys = [name for name in names if name in stated]
    keys += [key for key in reversed(stated) if any(matches(key, name) for name in names)]
    if not keys:
        return None
    kind = stated[keys[0]]
    if kind not in SERIES_KINDS:
        raise DataError(
            f"The readings of {keys[0]} cannot be {kind!r}.",
            f"choose one of {', '.join(SERIES_KINDS)}",
        )
    return kind


def _normalize(text: str, name: str) -> str:
    """Return `text`, which begins with `name`, in lower case and without the name's prefix."""
    # The prefix of a feed's column names the device or a group of readings, as in ENERGY.Voltage.
    prefix = re.match(r".*\w\.(?=[^\W\d])", name)
    if prefix is not None:
        text = text[prefix.end() :]
    text = re.sub(r"(?<=[a-z]{2})(?=[A-Z])", " ", text).lower()
    return JOINED_WORD.sub(r" \g<0> ", text)


def _split_words(text: str) -> list[str]:
    return re.findall(r"m3|°[cf]|[^\W\d_]+|%", text)


def _classify_words(words: list[str]) -> tuple[SeriesKind | None, bool]:
    """Return the kind that the words of a name suggest, and whether they also suggest another."""
    last_amount = _find_last(words, AMOUNT_WORDS | AMOUNT_UNITS.keys())
    last_level = _find_last(words, LEVEL_WORDS | ELECTRICAL_WORDS)
    last_overriding = _find_last(words, OVERRIDING_WORDS)
    last_angle = _find_last(words, ANGLE_WORDS)
    if last_angle > max(last_amount, last_level, last_overriding):
        return "angle", False
    if last_overriding >= 0 or last_level > last_amount:
        return "level", last_amount > max(last_level, last_overriding)
    if words == ["gas"]:
        # With other words, it is usually a sensor of air quality.
        return "amount", False
    if last_amount < 0:
        return None, False
    if not AMOUNT_UNITS.keys().isdisjoint(words):
        return "amount", not QUALIFIERS.issuperset(words[last_amount + 1 :]) and "meter" in words
    if not ELECTRICAL_WORDS.isdisjoint(words):
        return "level", True
    return "amount", not QUALIFIERS.issuperset(words[last_amount + 1 :])


def _find_last(words: list[str], vocabulary: frozenset[str]) -> int:
    """Return the position of the last word that is in a vocabulary, or -1."""
    return max((place for place, word in enumerate(words) if word in vocabulary), default=-1)
