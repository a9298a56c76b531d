"""Conversion of MQTT messages to named values. This module performs no I/O.

A column's name depends only on the topic filters and on the message, so it is the same at every start and on every device. It leaves out
the levels that all filters share, which usually name the installation or the device.

    filter                  topic                        payload                       column
    tele/plug/SENSOR        tele/plug/SENSOR             {"ENERGY": {"Power": 41}}     ENERGY.Power
    zigbee2mqtt/+           zigbee2mqtt/cellar           {"humidity": 61.5}            cellar.humidity
    node/sensor/+/state     node/sensor/pressure/state   1013.2                        pressure
"""

from __future__ import annotations

import math
import re
from collections.abc import Iterator, Sequence
from typing import Any, Final

import msgspec

from ..tabular.io.label_text import shorten_label

Value = float | str

TIME_COLUMN: Final = "time"

WILDCARDS: Final = ("+", "#")

GENERIC_LEVELS: Final = ("state", "value")
"""Last levels of a topic that do not say what was measured."""

MISSING_TEXTS: Final = frozenset({"", "nan", "none", "null", "unknown", "unavailable"})

SWITCH_TEXTS: Final = frozenset({"on", "off", "true", "false", "open", "closed"})
"""The only plain texts that are readings. Others are log lines, commands or availability messages."""

NUMBER: Final = re.compile(r"[+-]?(\d+\.?\d*|\.\d+)([eE][+-]?\d+)?", re.ASCII)

TIMESTAMP: Final = re.compile(r"\d{4}-\d\d-\d\d[T ]\d\d:\d\d")
"""Times in a payload are skipped. They come from the sender's clock, which is often unset, and the row has the time of arrival."""

MAX_PAYLOAD_BYTES: Final = 16 * 1024
"""Larger messages are device lists or images. A reading of a three-phase meter takes about 1 KiB."""

MAX_DEPTH: Final = 4
MAX_LIST_ITEMS: Final = 16
MAX_TEXT_CHARS: Final = 64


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


class PayloadDecoder:
    """Decoder of the messages that match a set of topic filters."""

    def __init__(self, topic_filters: Sequence[str]) -> None:
        filters = [topic_filter.split("/") for topic_filter in topic_filters]
        self._n_leading = _count_shared_levels(filters)
        self._n_trailing = _count_shared_levels([levels[self._n_leading :][::-1] for levels in filters])

    def decode(self, topic: str, payload: bytes) -> dict[str, Value]:
        """Return the values of a message by column name. The result is empty if the message holds no reading."""
        if len(payload) > MAX_PAYLOAD_BYTES:
            return {}
        levels = topic.split("/")
        distinctive = levels[self._n_leading : len(levels) - self._n_trailing]
        text = payload.decode(errors="replace").strip()
        if text.startswith("{"):
            try:
                document = msgspec.json.decode(text)
            except (msgspec.DecodeError, RecursionError):
                return {}
            return {_format_name([*distinctive, *path]): value for path, value in _flatten(document, ())}
        value = _convert_text(text.strip('"'))
        if value is None or (isinstance(value, str) and value.lower() not in SWITCH_TEXTS):
            return {}
        if len(levels) > 1 and levels[-1] in GENERIC_LEVELS:
            levels.pop()
        return {_format_name(levels[self._n_leading :] or levels[-1:]): value}


def _count_shared_levels(filters: Sequence[Sequence[str]]) -> int:
    """Return the number of leading levels that are the same literal text in all filters."""
    shared = 0
    for levels in zip(*filters, strict=False):
        if len(set(levels)) > 1 or levels[0] in WILDCARDS:
            break
        shared += 1
    return shared


def _flatten(node: Any, path: tuple[str, ...]) -> Iterator[tuple[tuple[str, ...], Value]]:
    """Yield the path and the value of every reading in a JSON document. List items are numbered from 1."""
    if isinstance(node, list) and len(node) <= MAX_LIST_ITEMS:
        node = {str(number): item for number, item in enumerate(node, 1)}
    if isinstance(node, dict):
        for key, child in node.items() if len(path) < MAX_DEPTH else ():
            yield from _flatten(child, (*path, key))
    elif isinstance(node, bool):
        yield path, str(node).lower()
    elif isinstance(node, int | float | str):
        value = _convert_text(str(node).strip())
        if value is not None:
            yield path, value


def _convert_text(text: str) -> Value | None:
    """Return a text as a number or a category, or None if it is neither."""
    if NUMBER.fullmatch(text):
        number = float(text)
        return number if math.isfinite(number) else None
    if text.lower() in MISSING_TEXTS or len(text) > MAX_TEXT_CHARS or not text.isprintable() or TIMESTAMP.match(text):
        return None
    return text


def _format_name(parts: Sequence[str]) -> str:
    """Join the parts of a column name, without the characters that have a meaning in a CSV header or in a mapping."""
    name = re.sub(r"[^\w. -]", "_", ".".join(filter(None, parts))).strip() or "value"
    if name.lower() == TIME_COLUMN:
        return "sender_time"
    return shorten_label(name)
