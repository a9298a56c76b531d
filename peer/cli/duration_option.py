"""The click parameter type for durations, which commands on several subjects share."""

from __future__ import annotations

import re
from typing import Any

import click

SECONDS_PER_UNIT = {"s": 1, "m": 60, "h": 3_600, "d": 86_400}


class DurationOption(click.ParamType):  # type: ignore[type-arg]  # generic only in click 8.4 and later
    """A click parameter type that converts a duration such as 90s, 10m, 2h or 1d to seconds."""

    name = "time"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> int:
        if isinstance(value, int):
            return value
        if parsed := re.fullmatch(r"(\d{1,6})\s*([smhd])", str(value).strip().lower()):
            return int(parsed[1]) * SECONDS_PER_UNIT[parsed[2]]
        self.fail(f"{value!r} is not a duration; write 90s, 10m, 2h or 1d", param, ctx)
