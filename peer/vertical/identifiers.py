"""Normalization of the identifiers and timestamps on which tables are joined, and the holdout split
(SPEC 15.4).
"""

from __future__ import annotations

import re
import unicodedata
from collections.abc import Callable, Collection, Sequence
from datetime import UTC, datetime, tzinfo
from hashlib import sha256
from typing import Final
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

from protocol.vertical import JoinRule

from ..learning.errors import DataError
from ..tabular.dates.date_formats import detect_date_format
from ..tabular.io.table import quote_cell
from ..text.user_messages import add_hint, suggest_options

MISSING: Final = frozenset({"", "na", "n/a", "nan", "null", "-"})
INTEGER: Final = re.compile(r"([+-]?\d{1,64})(?:[.,]0{1,2})?")
UNIX_TIME: Final = re.compile(r"(1\d{9})(?:\d{3}|\.\d+)?")
"""Seconds or milliseconds since 1970, from 2001 to 2033. Larger numbers look like compact dates
such as 2026123118.
"""

UTC_OFFSET: Final = re.compile(
    r":\d\d.*?(?:(?P<hours>[+-](?:0\d|1[0-4]))(?::?(?P<minutes>[0-5]\d))?|Z|UTC|GMT)$",
    re.IGNORECASE,
)


def normalize_identifiers(
    cells: Sequence[str], join: JoinRule, timezone: str | None, locate: Callable[[int], str]
) -> list[str]:
    """Normalize the row identifiers or timestamps on which the parties join their tables, with ""
    for missing ones.

    `locate` maps a cell's index to a description of its position, for a DataError.
    """
    texts = [unicodedata.normalize("NFKC", cell).strip() for cell in cells]
    if join.kind == "exact":
        return texts
    texts = ["" if text.casefold() in MISSING else text for text in texts]
    if join.kind == "text":
        return [text.casefold() for text in texts]
    if join.kind == "time":
        return [
            "" if at is None else str(at - at % join.bucket_s)
            for at in _parse_times(texts, timezone, locate)
        ]
    matches = [INTEGER.fullmatch(text) for text in texts]
    for index, (text, match) in enumerate(zip(texts, matches, strict=True)):
        if text and match is None:
            raise DataError(
                f"The identifier {quote_cell(text)} in {locate(index)} is not an integer.",
                suggest_options(
                    "correct it, or use --id-kind text",
                    "correct it, or compare identifiers as text",
                    "id-kind",
                ),
            )
    return [str(int(match[1])) if match else "" for match in matches]


def describe_partial_matches(name: str, identifiers: Collection[str], join: JoinRule) -> list[str]:
    """Return a warning if some identifiers are written in a way that the other tables may not
    share, so that only the rest would match.
    """
    if join.kind not in ("text", "exact"):
        return []
    matches = [match for match in map(INTEGER.fullmatch, identifiers) if match is not None]
    unusual = [match[0] for match in matches if match[0] != str(int(match[1]))]
    if not unusual:
        return []
    problem = (
        f"{len(unusual):,} values of {name} have leading zeros or decimals, such as {unusual[0]}, and match only identifiers that are "
        "written the same way."
    )
    return [
        add_hint(problem, "To compare them as numbers, create the task with --id-kind integer.")
    ]


def are_padded_integers(identifiers: Collection[str]) -> bool:
    """Return True if all identifiers are distinct integers, of which some have leading zeros or
    decimals.
    """
    numbers = set()
    is_padded = False
    for identifier in identifiers:
        match = INTEGER.fullmatch(identifier)
        if match is None:
            return False
        number = int(match[1])
        numbers.add(number)
        is_padded = is_padded or identifier != str(number)
    return is_padded and len(numbers) == len(identifiers)


def _parse_times(
    texts: Sequence[str], timezone: str | None, locate: Callable[[int], str]
) -> list[int | None]:
    """Convert timestamps to Unix time. A date without a time of day denotes that day in UTC."""
    zone = _load_timezone(timezone)
    form = detect_date_format(texts)
    moments = (
        form.parse(texts).tolist() if form is not None and form.has_date else [None] * len(texts)
    )
    times: list[int | None] = []
    for index, (text, moment) in enumerate(zip(texts, moments, strict=True)):
        if (unix := UNIX_TIME.fullmatch(text)) or not text:
            times.append(int(unix[1]) if unix else None)
            continue
        if form is None or not isinstance(moment, datetime):
            raise DataError(
                f"{quote_cell(text)} in {locate(index)} is not a date and time.",
                "write times like 2026-12-31T18:05+01:00",
            )
        if form.is_unclear:
            raise DataError(
                f"The order of day and month in {quote_cell(text)} is ambiguous.",
                "write dates like 2026-12-31",
            )
        if offset := UTC_OFFSET.search(text):
            moment = datetime.fromisoformat(
                f"{moment}{offset['hours'] or '+00'}:{offset['minutes'] or '00'}"
            )
        elif zone is None and form.has_clock:
            raise DataError(
                f"The time {quote_cell(text)} in {locate(index)} has no time zone.",
                suggest_options(
                    "add --timezone, for example Europe/Berlin or UTC",
                    "name the time zone",
                    "timezone",
                ),
            )
        else:
            moment = moment.replace(tzinfo=zone if form.has_clock else UTC)
        times.append(int(moment.timestamp()))
    return times


def _load_timezone(name: str | None) -> tzinfo | None:
    try:
        return None if name is None else UTC if name.upper() == "UTC" else ZoneInfo(name)
    except ZoneInfoNotFoundError, ValueError, OSError:
        raise DataError(
            f"The time zone {quote_cell(name or '')} is unknown.",
            "use a name such as Europe/Berlin",
        ) from None


def hash_identifier(identifier: str) -> bytes:
    """Return an 8-byte hash of a row identifier for local use. Never send it, because it can be
    reversed by guessing identifiers.
    """
    return sha256(identifier.encode()).digest()[:8]


def hash_canonical(identifier: str) -> bytes:
    """Hash a row identifier for local use, ignoring case and integer formatting so that every
    --id-kind gives the same hash.
    """
    return hash_identifier(
        str(int(match[1])) if (match := INTEGER.fullmatch(identifier)) else identifier.casefold()
    )


def split_holdout(identifiers: Collection[str], join: JoinRule) -> tuple[list[str], list[str]]:
    """Split row identifiers into (training, held-out) lists, holding out the last 20% by time for
    timestamps and by hash otherwise.
    """
    if join.kind == "time":
        ordered = sorted(identifiers, key=int)
    else:
        ordered = sorted(identifiers, key=hash_identifier)
    boundary = len(ordered) - len(ordered) // 5
    return ordered[:boundary], ordered[boundary:]
