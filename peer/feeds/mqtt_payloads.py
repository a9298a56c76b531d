"""Parsing of MQTT payloads into fields that keep the sender's own text. This module performs no
I/O.
"""

from __future__ import annotations

import json
import math
import re
from dataclasses import dataclass, field
from typing import Any, Final

FAILURE_TEXT: Final = "unavailable"
"""The cell that records the failure of a sensor."""

PLACEHOLDER_TEXTS: Final = frozenset({"", "nan", "-nan", "none", "null"})
"""Beside other values, these may only mean that a sensor has nothing new to report."""

MISSING_TEXTS: Final = PLACEHOLDER_TEXTS | {"unknown", FAILURE_TEXT}

SWITCH_TEXTS: Final = frozenset({"on", "off", "true", "false", "open", "closed"})
"""The only plain texts that are readings. Others are log lines, commands or availability
messages.
"""

TIME_KEYS: Final = frozenset({"time", "timestamp", "ts", "datetime"})

NUMBER: Final = re.compile(r"[+-]?(\d+\.?\d*|\.\d+)([eE][+-]?\d+)?", re.ASCII)

HEX_ADDRESS: Final = re.compile(r"\d{2,}[eE]\d+|\d[eE]\d{3,}")
"""Pattern for addresses such as 26011E23, which only look like numbers."""

DECIMAL_COMMA: Final = re.compile(r"[+-]?(0,\d+|\d+,(\d{1,2}|\d{4,}))", re.ASCII)
"""Pattern for numbers such as 21,5. With three digits after it, the comma could also separate
thousands.
"""

WITH_UNIT: Final = re.compile(r"(?P<number>[+-]?[\d.,]+) ?°?(?P<unit>%|[^\W\d_]{1,3}3?(/[hs])?)")

STRING_OR_NON_FINITE: Final = re.compile(
    r'(?P<string>"(?:[^"\\]|\\.)*+"?)|-?\b(nan|inf|infinity)\b', re.IGNORECASE
)
"""JSON has no NaN, but firmware that formats numbers with printf sends it."""

MAX_PAYLOAD_BYTES: Final = 16 * 1024
"""Larger messages are device lists or images. A reading of a three-phase meter takes about 1
KiB.
"""

MAX_DEPTH: Final = 10
"""LoRaWAN decoders nest a reading up to about seven levels deep, counting lists."""

MAX_TEXT_CHARS: Final = 64

MAX_LIST_ITEMS: Final = 32
"""This covers the cells of a battery. A longer list would use up the table's columns."""

EXAMPLE_CHARS: Final = 30


@dataclass(frozen=True, slots=True)
class Field:
    """One value of a message. `path` holds its keys in a JSON document, or the unit of a plain
    number that states one.
    """

    path: tuple[str, ...]
    text: str
    is_number: bool

    @property
    def is_missing(self) -> bool:
        return self.text.lower() in MISSING_TEXTS


@dataclass(slots=True)
class Payload:
    """The fields of each record in a message, and a description of each part that was skipped.
    `is_plain` is false for JSON.
    """

    records: list[list[Field]] = field(default_factory=list)
    skipped: list[str] = field(default_factory=list)
    is_plain: bool = False


def parse_payload(data: bytes) -> Payload:
    """Parse a number, a switch state or a JSON document. A list of objects that each have a time
    gives one record for each.
    """
    if len(data) > MAX_PAYLOAD_BYTES:
        return Payload(skipped=[f"a message above {MAX_PAYLOAD_BYTES // 1024} KiB"])
    text = data.decode("utf-8-sig", errors="replace").strip("\0 \t\r\n")
    if not text.startswith(("{", "[")):
        return _parse_plain(text.strip('"'))
    text = STRING_OR_NON_FINITE.sub(lambda match: match["string"] or "null", text)
    try:
        document = json.loads(text, parse_int=str, parse_float=str, strict=False)
    except ValueError, RecursionError:
        return Payload(skipped=["invalid JSON"])

    records = [document]
    if isinstance(document, list) and all(map(_has_time, document)):
        records = document
    payload = Payload()
    for record in records:
        payload.records.append([])
        _collect_fields(record, (), payload)
    return payload


def _has_time(node: Any) -> bool:
    return isinstance(node, dict) and any(key.lower() in TIME_KEYS for key in node)


def _parse_plain(text: str) -> Payload:
    if not text:  # This only clears a retained message.
        return Payload()
    if text.lower() in SWITCH_TEXTS | MISSING_TEXTS:
        return Payload([[Field((), text, is_number=False)]], is_plain=True)
    number = text
    path: tuple[str, ...] = ()
    measurement = WITH_UNIT.fullmatch(text)
    if measurement is not None:
        # The unit becomes part of the name, so that 900 W and 1.2 kW cannot end up in one column.
        number = measurement["number"]
        path = (measurement["unit"].replace("%", "percent"),)
    if DECIMAL_COMMA.fullmatch(number):
        number = number.replace(",", ".")
    if not _is_number(number):
        return Payload(skipped=[f"the text {text[:EXAMPLE_CHARS]!r}"])
    return Payload([[Field(path, number, is_number=True)]], is_plain=True)


def _collect_fields(node: Any, path: tuple[str, ...], payload: Payload) -> None:
    """Add the values below a node of a JSON document to the last record. List items are numbered
    from 1.
    """
    problem = None
    if isinstance(node, list) and len(node) > MAX_LIST_ITEMS:
        problem = f"a list of more than {MAX_LIST_ITEMS} items"
    elif isinstance(node, list | dict) and len(path) == MAX_DEPTH:
        problem = f"nesting beyond {MAX_DEPTH} levels"
    elif isinstance(node, list):
        for number, child in enumerate(node, 1):
            _collect_fields(child, (*path, str(number)), payload)
    elif isinstance(node, dict):
        for key, child in node.items():
            _collect_fields(child, (*path, key), payload)
    elif isinstance(node, bool):
        payload.records[-1].append(Field(path, str(node).lower(), is_number=False))
    else:
        text = (node or "").strip()
        if len(text) > MAX_TEXT_CHARS or not text.isprintable():
            problem = "a long or unprintable text"
        else:
            payload.records[-1].append(Field(path, text, _is_number(text)))
    if problem is None:
        return
    if path:
        problem += f" in {'.'.join(path)[:EXAMPLE_CHARS]!r}"
    payload.skipped.append(problem)


def _is_number(text: str) -> bool:
    if len(text) > MAX_TEXT_CHARS or not NUMBER.fullmatch(text) or HEX_ADDRESS.fullmatch(text):
        return False
    return math.isfinite(float(text))
