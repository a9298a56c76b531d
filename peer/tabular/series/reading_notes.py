"""The wording of the notes on how a log's readings were resampled."""

from __future__ import annotations

from typing import Final

import numpy as np

from ...learning.forecasting.report import SeriesKind
from ...learning.forecasting.resampling import Event, Events
from ...learning.forecasting.series import Integers
from .kind_inference import Doubt

KINDS: Final[dict[SeriesKind, str]] = {
    "level": "is averaged over time",
    "amount": "is added up",
    "total": "is a running total, of which the increase counts",
    "angle": "is a direction in degrees",
}
"""The completions of a sentence that begins with the name of a series."""

DOUBTS: Final[dict[Doubt, str]] = {
    "unnamed": "its name does not say whether the readings should be added up",
    "ambiguous": "its name suggests different things",
    "accumulates": "its numbers keep rising like a meter's, which does not fit its name or the task",
    "falls": "its name suggests a running total, but its numbers often fall",
    "steady": "its numbers hardly change, unlike most consumption",
    "short": "there are too few readings to be sure",
    "window": "each reading seems to cover the last hour or day, so the readings overlap",
    "wraps": "its numbers jump between 0 and 360 like a direction's",
    "range": "its name suggests a direction, but its numbers are not degrees from 0 to 360",
}

RIVAL_KINDS: Final[dict[tuple[SeriesKind, Doubt | None], SeriesKind]] = {
    ("amount", "window"): "level",
    ("total", "window"): "level",
    ("amount", "accumulates"): "total",
    ("total", "accumulates"): "level",
    ("amount", "falls"): "total",
    ("level", "wraps"): "angle",
    ("level", "range"): "angle",
}
"""The other reading for each guess that the numbers contradict. The owner must choose one."""

EVENTS: Final[dict[Event, str]] = {
    "contradicted": "readings that their neighbours contradict were set aside",
    "repeated": "different amounts with the same time were averaged",
    "gap": "the log has gaps, for which the values are unknown",
    "bridged": "the increase during a gap was spread evenly over it",
    "silence": "hours without readings count as zero, because such gaps occur on most days",
    "reset": "the total was reset, and counted on from zero",
    "jump": "a jump of the total is too large to be real, and counts as zero",
    "backwards": "the total runs backwards, which gives negative values",
}


def describe_events(name: str, events: Events) -> list[str]:
    """Return a note for each irregularity of the column `name`."""
    return [
        f"{name}: {EVENTS[event]} ({_count_occasions(times_s)})."
        for event, times_s in events.items()
        if len(times_s)
    ]


def describe_wrong_times(times_s: Integers) -> str:
    """Return the note for readings that were set aside because of their times."""
    return f"Readings whose times the other rows contradict were set aside, because the clock was wrong ({_count_occasions(times_s)})."


def _count_occasions(times_s: Integers) -> str:
    last = np.datetime_as_string(np.datetime64(int(times_s[-1]), "s"), unit="m").replace("T", " ")
    if len(times_s) == 1:
        return f"once, at {last}"
    return f"{len(times_s):,} times, last at {last}"
