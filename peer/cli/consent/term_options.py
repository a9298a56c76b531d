"""The options with which commands set a task's terms."""

from __future__ import annotations

import re
from collections.abc import Callable
from dataclasses import dataclass, fields
from datetime import datetime
from functools import wraps
from typing import Any, Final

import click

from ..duration_option import DurationOption
from .deadline_option import DeadlineOption


class HoursOption(click.ParamType):  # type: ignore[type-arg]  # generic only in click 8.4 and later
    """A click parameter type for a daily time window such as 22:00-06:00."""

    name = "hours"

    def convert(
        self, value: Any, param: click.Parameter | None, ctx: click.Context | None
    ) -> list[str]:
        if parsed := re.fullmatch(r"(\d{1,2}:\d\d)\s*[-–]\s*(\d{1,2}:\d\d)", str(value).strip()):
            return [parsed[1], parsed[2]]
        self.fail(f"{value!r} is not a time window; write 22:00-06:00", param, ctx)


@dataclass(frozen=True, kw_only=True)
class TermOptions:
    """The terms that the owner typed. `every` is in seconds."""

    only: tuple[str, ...] = ()
    hours: list[str] | None = None
    every: int | None = None
    until: datetime | None = None
    not_on_battery: bool = False
    not_metered: bool = False
    no_terms: bool = False

    def to_body(self) -> dict[str, Any]:
        """Return the fields of a request that these options name. `no_terms` names them all."""
        body = {
            "until": None if self.until is None else self.until.timestamp(),
            "hours": self.hours,
            "every_s": self.every or 0,
            "only": self.only or None,
            "not_on_battery": self.not_on_battery,
            "not_metered": self.not_metered,
        }
        named = {name: value for name, value in body.items() if value or self.no_terms}
        if self.every is not None:
            named["every_s"] = self.every
        return named


TERM_OPTIONS: Final = (
    click.option(
        "--only",
        multiple=True,
        metavar="PEER",
        help="Share only with this device. May be repeated.",
    ),
    click.option(
        "--hours",
        type=HoursOption(),
        help="Share only during these hours in local time, e.g. 22:00-06:00.",
    ),
    click.option(
        "--every",
        type=DurationOption(),
        help="Share at most once per interval, e.g. 90s, 10m, 2h or 1d.",
    ),
    click.option(
        "--until",
        type=DeadlineOption(["%Y-%m-%d", "%Y-%m-%d %H:%M"]),
        help="Stop sharing at this time, or at the end of this day.",
    ),
    click.option("--not-on-battery", is_flag=True, help="Do not share while on battery power."),
    click.option("--not-metered", is_flag=True, help="Do not share over a metered connection."),
    click.option(
        "--no-terms", is_flag=True, help="Remove all existing terms first. A publication continues."
    ),
)


def add_term_options(callback: Callable[..., None]) -> Callable[..., None]:
    """Add `TERM_OPTIONS` to a command, which receives their values as the argument `terms`."""

    @wraps(callback)
    def collect(**values: Any) -> None:
        typed = {field.name: values.pop(field.name) for field in fields(TermOptions)}
        callback(terms=TermOptions(**typed), **values)

    decorated: Callable[..., None] = collect
    for option in reversed(TERM_OPTIONS):
        decorated = option(decorated)
    return decorated
