"""Formatting of quantities and lists, and escaping of untrusted text for terminals, logs, notebooks
and web pages.

This module depends only on the standard library, so any layer can import it cheaply.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from itertools import groupby
from typing import Final

COLOUR_OR_CHARACTER: Final = re.compile(r"\x1b\[[0-9;]*m|.", re.DOTALL)
"""Pattern that matches an ANSI colour sequence, as written by `click.style`, or any single
character.
"""

MAX_JOINED_NAMES: Final = 6
"""Most names in a sentence, which should stay within two lines of a terminal."""

MAX_LISTED_NAMES: Final = 12
"""Most names in a list of columns, classes or files."""

_TIME_UNITS: Final = ((86_400, "day", "days"), (3_600, "h", "h"), (60, "min", "min"))


def format_bytes(count: float) -> str:
    """Format a byte count in decimal units, such as "999 B", "12.3 kB" or "5 GB"."""
    for unit in ("B", "kB", "MB"):
        if count < 999.5:
            return f"{count:.3g} {unit}"
        count /= 1000
    return f"{count:.3g} GB" if count < 999.5 else f"{count:,.0f} GB"


def format_duration(seconds: float) -> str:
    """Format a duration in one rounded unit, such as "59 s", "1 h", "90 min" or "3 days"."""
    for size_s, singular, several in _TIME_UNITS:
        count = seconds / size_s
        # Rounding a count between one and two would change it by up to a third.
        if count >= 2 or abs(count - 1) < 0.01:
            return plural(round(count), singular, several)
    return f"{max(seconds, 0):.0f} s"


def format_long_span(seconds: int) -> str:
    """Format whole minutes as the words after "next", such as "hour", "24 hours" or "7 days"."""
    if seconds > 86_400 and seconds % 86_400 == 0:
        return plural(seconds // 86_400, "day")
    if seconds % 3600 == 0:
        return plural(seconds // 3600, "hour").removeprefix("1 ")
    return plural(seconds // 60, "minute").removeprefix("1 ")


def format_quantity(value: float, unit: str | None = None) -> str:
    """Format a measurement for reading, such as "0.33 m³", "28.6 kWh" or "101,325 Pa"."""
    if unit == "°":
        return f"{value:.0f}°"
    if abs(value) >= 100:
        text = f"{value:,.0f}"
    elif abs(value) >= 10:
        text = f"{value:.3g}"
    else:
        # Nine decimals remove the rounding errors of values that are really zero.
        text = f"{round(value, 9) + 0.0:.2g}"
    if not unit:
        return text
    return f"{text} {unit}"


def plural(count: int, word: str, words: str | None = None) -> str:
    """Format a count with the singular or plural of a noun, such as "1 peer" or "1,797 rows"."""
    return f"{count:,} {word if count == 1 else words or word + 's'}"


def format_count(count: float, word: str, *, is_estimated: bool) -> str:
    """Format a rounded count with its noun, such as "3 peers" or "about 1,797 rows"."""
    text = plural(round(count), word)
    return f"about {text}" if is_estimated else text


def join_names(names: Sequence[str], limit: int = MAX_JOINED_NAMES) -> str:
    """Join names for a sentence, as in "a, b and c". Beyond `limit` names, the last item counts the
    rest.
    """
    if len(names) > limit:
        return format_list(names, limit - 1)
    if len(names) < 2:
        return "".join(names)
    return f"{', '.join(names[:-1])} and {names[-1]}"


def format_list(names: Iterable[str], limit: int = MAX_LISTED_NAMES) -> str:
    """List up to `limit` names with commas and count the rest, as in "a, b and 3 more"."""
    items = list(names)
    listed = ", ".join(items[:limit])
    if len(items) <= limit:
        return listed
    return f"{listed} and {len(items) - limit:,} more"


def group_numbered(names: Iterable[str]) -> list[list[str]]:
    """Group neighbouring names that differ only in their numbers, such as those of pixels."""
    return [list(group) for _, group in groupby(names, lambda name: re.sub(r"\d+", "0", name))]


def format_sentence(text: str) -> str:
    """Put `text` on one line, capitalize it and end it with a period unless it has final
    punctuation.
    """
    text = " ".join(text.split())
    text = text[:1].upper() + text[1:]
    if text.endswith((".", "?", "!")):
        return text
    return text + "."


def escape_unprintable(text: str, *, is_one_line: bool = False) -> str:
    """Escape control characters and other unprintable characters in `text`.

    Newlines, tabs and colour sequences are preserved unless `is_one_line` is set, as it is for log
    entries.
    """
    if text.isprintable():
        return text
    allowed = "" if is_one_line else "\n\t"
    pieces = text if is_one_line else COLOUR_OR_CHARACTER.findall(text)
    return "".join(
        p if len(p) > 1 or p in allowed or p.isprintable() else p.encode("unicode_escape").decode()
        for p in pieces
    )


def format_score(value: float | None, metric: str | None) -> str:
    """Format accuracy and explained variance as percentages, and other metrics with two
    decimals.
    """
    if value is None:
        return "–"
    return f"{100 * value:.0f} %" if metric in ("accuracy", "explained") else f"{value:.2f}"
