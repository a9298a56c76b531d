"""The click parameter type for durations, which commands on several subjects share."""

from __future__ import annotations

from typing import Any

import click

from ..text.durations import parse_whole_seconds


class DurationOption(click.ParamType):  # type: ignore[type-arg]  # generic only in click 8.4 and later
    """A click parameter type that converts a duration such as 90s, 10m, 2h or 1d to seconds."""

    name = "time"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> int:
        if isinstance(value, int):
            return value
        seconds = parse_whole_seconds(str(value))
        if seconds is not None:
            return seconds
        self.fail(f"{value!r} is not a duration; write 90s, 10m, 2h or 1d", param, ctx)
