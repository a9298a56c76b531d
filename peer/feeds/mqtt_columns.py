"""Topic filters, and the names of the columns that their messages fill. This module performs no
I/O.

A name leaves out the levels that all filters share, which usually name the installation or the
device, so it is the same on every device. When the filters change, a topic keeps the names that it
had under the first filters that matched it.

    filter                topic                        payload                   column
    tele/plug/SENSOR      tele/plug/SENSOR             {"ENERGY": {"Power": 41}} ENERGY.Power
    zigbee2mqtt/+         zigbee2mqtt/cellar           {"humidity": 61.5}        cellar.humidity
    node/sensor/+/state   node/sensor/pressure/state   1013.2                    pressure
"""

from __future__ import annotations

import json
import re
from collections.abc import Sequence
from typing import Final

from ..tabular.io.cells.label_text import shorten_label
from .storage import MqttSettings

TIME_COLUMN: Final = "time"

WILDCARDS: Final = ("+", "#")

GENERIC_LEVELS: Final = ("state", "value")
"""Last levels of a topic that do not say what was measured."""


def check_topic_filter(topic_filter: str) -> str | None:
    """Return what is wrong with a topic filter, or None if it is valid."""
    levels = topic_filter.split("/")
    if not topic_filter or not topic_filter.isprintable() or len(topic_filter) > 1000:
        return "it must have 1 to 1,000 printable characters"
    if any(wildcard in level and level != wildcard for level in levels for wildcard in WILDCARDS):
        return "+ and # must stand alone between slashes"
    if "#" in levels[:-1]:
        return "# must be the last level"
    return None


class ColumnNamer:
    """Assigns a column to each field of each topic. `sources` holds the topic and the keys that
    fill each column, and is updated.
    """

    def __init__(self, settings: MqttSettings, sources: dict[str, str]) -> None:
        generations = [*settings.earlier_topics, settings.topics]
        self._generations = [
            [topic_filter.split("/") for topic_filter in topics] for topics in generations
        ]
        self._sources = sources
        self._names: dict[tuple[str, ...], str] = {}
        for name, source in list(sources.items()):
            topic, *path = json.loads(source)
            if _matches(self._generations[-1], topic.split("/")):
                self._names[topic, *path] = name
            else:  # A sensor that replaces this one may continue its column.
                del sources[name]

    def find(self, topic: str, path: tuple[str, ...], *, is_plain: bool) -> str:
        """Return the column of a field. If its natural name belongs to another field, a number is
        added.
        """
        known = self._names.get((topic, *path))
        if known is not None:
            return known
        stem = _format_name([*self._list_distinctive_levels(topic, is_plain=is_plain), *path])
        name = stem
        number = 1
        while name in self._sources:
            number += 1
            name = shorten_label(f"{stem}_{number}")
        return name

    def list_columns(self, topic: str, path: tuple[str, ...]) -> list[str]:
        """Return the columns that a topic has filled from the keys `path`, or from below them."""
        prefix = (topic, *path)
        return [name for source, name in self._names.items() if source[: len(prefix)] == prefix]

    def reserve(self, name: str, topic: str, path: tuple[str, ...]) -> None:
        """Keep a column for the field that it was found for."""
        if name not in self._sources:
            self._sources[name] = json.dumps([topic, *path])
            self._names[topic, *path] = name

    def _list_distinctive_levels(self, topic: str, *, is_plain: bool) -> list[str]:
        levels = topic.split("/")
        filters = next(
            (each for each in self._generations if _matches(each, levels)), self._generations[-1]
        )
        n_leading = _count_shared_levels(filters)
        if not is_plain:
            n_trailing = _count_shared_levels([each[n_leading:][::-1] for each in filters])
            return levels[n_leading : len(levels) - n_trailing]
        if len(levels) > 1 and levels[-1] in GENERIC_LEVELS:
            levels.pop()
        return levels[n_leading:] or levels[-1:]


def _matches(filters: Sequence[Sequence[str]], levels: Sequence[str]) -> bool:
    """Return True if the levels of a topic match those of any filter."""
    for pattern in filters:
        has_length = len(levels) == len(pattern) or (
            pattern[-1] == "#" and len(levels) >= len(pattern) - 1
        )
        if has_length and all(
            wanted in (level, *WILDCARDS) for wanted, level in zip(pattern, levels, strict=False)
        ):
            return True
    return False


def _count_shared_levels(filters: Sequence[Sequence[str]]) -> int:
    """Return the number of leading levels that are the same literal text in all filters."""
    shared = 0
    for levels in zip(*filters, strict=False):
        if len(set(levels)) > 1 or levels[0] in WILDCARDS:
            break
        shared += 1
    return shared


def _format_name(parts: Sequence[str]) -> str:
    """Join the parts of a column name, without the characters that have a meaning in a CSV header
    or in a mapping.
    """
    name = re.sub(r"[^\w. -]", "_", ".".join(filter(None, parts))).strip() or "value"
    if name.lower() == TIME_COLUMN:
        return "sender_time"
    return shorten_label(name)
