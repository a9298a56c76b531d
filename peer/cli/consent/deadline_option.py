"""The click parameter type for the time at which consent ends."""

from __future__ import annotations

from datetime import datetime, timedelta
from typing import Any

import click


class DeadlineOption(click.DateTime):
    """A click parameter type for a local date and time. A date without a time means the end of that
    day.
    """

    def convert(
        self, value: Any, param: click.Parameter | None, ctx: click.Context | None
    ) -> datetime:
        parsed: datetime = super().convert(value, param, ctx)
        try:
            return (parsed + timedelta(days=":" not in str(value))).astimezone()
        except OverflowError, OSError, ValueError:
            self.fail(f"{value!r} is out of range", param, ctx)
