"""Churn models that determine when each peer is offline: a day of phone usage, independent
sessions, shifts, or a trace from a CSV file.

Phones participate while they charge on Wi-Fi, mostly at night. In the synthetic model, the
probability of being online follows a daily cosine, each phone is shifted by up to three time zones,
and session lengths are exponentially distributed. This reproduces the shape, but not the figures,
of the measurements by Hegedűs, Danner and Jelasity (JPDC 2021).
"""

from __future__ import annotations

import math
from collections.abc import Mapping
from pathlib import Path
from typing import Final

import numpy as np

from peer.learning.errors import DataError
from peer.tabular.io.cells.number_formats import parse_floats
from peer.tabular.io.table import read_table

from .settings import Churn

Absence = tuple[int, float, float | None]
"""An offline interval as (peer, start, end). An end of None means that the peer does not return."""

DAILY_AMPLITUDE: Final = 0.8
"""The daily amplitude of the online probability, relative to its mean. At noon the probability is a
fifth of the mean.
"""

MAX_ZONE_OFFSET_DAYS: Final = 0.125
"""The maximum time zone offset of a phone, in days."""

STEPS_PER_SESSION: Final = 10
"""The number of simulation steps per mean session. A finer resolution has no measurable effect."""

SESSION_SPREAD: Final = 1.0
"""The standard deviation of the log duration of a session. Nine sessions in ten last between a
fifth and five times the median.
"""

WARM_UP_SESSIONS: Final = 50
"""The number of median sessions simulated before the run, so that peers start at independent points
of their cycles.
"""

COLUMNS: Final = ("peer", "on_s", "off_s")
"""The columns of a trace: a zero-based peer index and an online interval in seconds. An empty
`off_s` leaves the peer online.
"""

MAX_LISTED_COLUMNS: Final = 6
"""The maximum number of column names listed in an error message."""


class ChurnTraceError(Exception):
    """Raised when a churn trace is missing or invalid."""


def compute_absences(
    churn: Churn,
    count: int,
    seconds: float,
    folder: str,
    rng: np.random.Generator,
    names: Mapping[str, int] | None = None,
) -> list[Absence]:
    """Return the offline intervals of all peers. Raise `ChurnTraceError` if the trace file is
    invalid. `names` gives the indices of the peers that a trace may name.
    """
    end = seconds if churn.until_s is None else min(churn.until_s, seconds)
    match churn.kind:
        case "none":
            return []
        case "phones":
            return [
                absence
                for k in range(count)
                for absence in _simulate_phone(k, churn, end, end < seconds, rng)
            ]
        case "sessions":
            online = {k: _draw_sessions(churn, end, rng) for k in range(count)}
        case "shifts":
            online = {k: _list_shifts(churn, k / count, end) for k in range(count)}
        case _:
            if churn.trace is None:
                raise ChurnTraceError(
                    "[churn] kind = 'trace' requires the setting 'trace', which names the CSV file of online intervals."
                )
            online = _read_online_intervals(Path(folder) / churn.trace, count, names or {})
    return _invert_intervals(online, end, end < seconds)


def _simulate_phone(
    k: int, churn: Churn, end: float, comes_back: bool, rng: np.random.Generator
) -> list[Absence]:
    night = rng.uniform(-MAX_ZONE_OFFSET_DAYS, MAX_ZONE_OFFSET_DAYS)
    step = churn.session_s / STEPS_PER_SESSION

    def share(at: float) -> float:
        swung = churn.online * (
            1.0 + DAILY_AMPLITUDE * math.cos(2.0 * math.pi * (at / churn.day_s - night))
        )
        return min(max(swung, 0.01), 0.99)

    intervals: list[Absence] = []
    is_on, off_at = bool(rng.random() < share(0.0)), 0.0
    for n in range(1, math.ceil(end / step)):
        at = n * step
        # This two-state Markov chain has the stationary online probability share(at) and a mean
        # online session of session_s.
        leaves, comes = 1.0 / STEPS_PER_SESSION, share(at) / (1.0 - share(at)) / STEPS_PER_SESSION
        if rng.random() < min(leaves if is_on else comes, 1.0):
            is_on = not is_on
            if is_on:
                intervals.append((k, off_at, at))
            else:
                off_at = at
    return intervals if is_on else [*intervals, (k, off_at, end if comes_back else None)]


def _draw_sessions(churn: Churn, end: float, rng: np.random.Generator) -> list[tuple[float, float]]:
    """Draw one peer's online intervals. Online and offline periods alternate and are log-normally
    distributed.
    """
    offline_ratio = (1.0 - churn.online) / churn.online
    sessions = []
    start = -WARM_UP_SESSIONS * churn.session_s / churn.online
    while start < end:
        stop = start + churn.session_s * rng.lognormal(sigma=SESSION_SPREAD)
        if stop > 0.0:
            sessions.append((max(start, 0.0), stop))
        start = stop + offline_ratio * churn.session_s * rng.lognormal(sigma=SESSION_SPREAD)
    return sessions


def _list_shifts(churn: Churn, phase: float, end: float) -> list[tuple[float, float]]:
    """List the online intervals of a peer whose daily shift starts at the fraction `phase` of the
    day.
    """
    shifts = []
    for day in range(-1, math.ceil(end / churn.day_s)):
        start = (day + phase) * churn.day_s
        stop = start + churn.online * churn.day_s
        if stop > 0.0:
            shifts.append((max(start, 0.0), stop))
    return shifts


def _invert_intervals(
    online: Mapping[int, list[tuple[float, float]]], end: float, comes_back: bool
) -> list[Absence]:
    """Convert each peer's online intervals to offline intervals. A peer without intervals is
    offline throughout.
    """
    intervals: list[Absence] = []
    for peer, spans in online.items():
        off_at = 0.0
        for on, off in sorted(spans):
            if off_at < on and off_at < end:
                intervals.append((peer, off_at, min(on, end) if on < end or comes_back else None))
            off_at = max(off_at, off)
        if off_at < end:
            intervals.append((peer, off_at, end if comes_back else None))
    return intervals


def _read_online_intervals(
    path: Path, count: int, names: Mapping[str, int]
) -> dict[int, list[tuple[float, float]]]:
    """Read a churn trace CSV file and return each peer's online intervals as (start, end) in
    seconds.

    Raise `ChurnTraceError` if it is invalid.
    """
    times: dict[int, list[tuple[float, float]]] = {k: [] for k in range(count)}
    try:
        table = read_table(str(path))
        if absent := [name for name in COLUMNS if name not in table.names]:
            named = ", ".join(table.names[:MAX_LISTED_COLUMNS])
            raise ChurnTraceError(
                f"{path.name} has no column {absent[0]!r}; expected peer, on_s and off_s, but found {named}."
            )
        positions = [table.names.index(name) for name in COLUMNS]
        for block in table.blocks():
            columns = [block.columns[position] for position in positions]
            for line, *cells in zip(block.lines, *columns, strict=True):
                where = table.describe_line(line)
                if not cells[0].isdecimal():  # A number is always an index.
                    cells[0] = str(names.get(cells[0], cells[0]))
                values, invalid = parse_floats(cells, table.has_decimal_comma)
                if invalid:
                    raise ChurnTraceError(
                        f"{where}: {COLUMNS[invalid[0]]} is {cells[invalid[0]]!r}, which is not a number."
                    )
                peer_index, on, off = values
                if not peer_index.is_integer() or int(peer_index) not in times:
                    raise ChurnTraceError(
                        f"{where}: there is no peer {cells[0] or 'without a number'}; the {count} peers are 0 to {count - 1}."
                    )
                off = math.inf if math.isnan(off) else off
                if not 0.0 <= on < off:
                    raise ChurnTraceError(
                        f"{where}: peer {int(peer_index)} is on from {cells[1] or '?'} to {cells[2]} s; expected 0 <= on_s < off_s."
                    )
                times[int(peer_index)].append((on, off))
    except DataError as error:
        raise ChurnTraceError(f"[churn] trace: {error.sentence}") from None
    return times
