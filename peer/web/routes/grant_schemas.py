"""Conversion of grants, the owner's per-task sharing terms, to and from their REST
representation.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from typing import Any

import msgspec

from ...consent.grants import Grant, PublishTarget, format_time_of_day, parse_time_of_day
from ...local_api.api_client import ControlError, Exit
from ..requests import RequestModel
from ..responses import GrantTold, Partner, PlainGrant


class NewOutlet(RequestModel, frozen=True):
    """An MQTT topic, at a configured broker, where any client of that broker can read the model's
    predictions.

    With `is_asked`, predictions are made for rows published to TOPIC/rows instead of the latest
    local row.
    """

    broker: str
    topic: str
    is_asked: bool = False


class Terms(RequestModel, frozen=True):
    """A request to set the owner's limits on sharing data for a task. An omitted field imposes no
    limit.

    `until` is a Unix timestamp. `hours` holds start and end times such as "22:00". `every_s` is the
    minimum number of seconds between exchanges. `only` lists permitted peers by id, short id or
    name. `not_on_battery` and `not_metered` block sharing on battery power or a metered network. If
    `publish` is null, predictions stay on this device.
    """

    until: float | None = None
    hours: tuple[str, str] | None = None
    every_s: float = 0.0
    only: tuple[str, ...] | None = None
    not_on_battery: bool = False
    not_metered: bool = False
    publish: NewOutlet | None = None

    def to_grant(self, peers: Sequence[bytes] | None) -> Grant:
        """Convert the requested consent terms to a `Grant`.

        `peers` holds the ids of the permitted recipients, or None for all. Raises ControlError if
        the terms are invalid.
        """
        try:
            if self.hours is not None:
                hours = (parse_time_of_day(self.hours[0]), parse_time_of_day(self.hours[1]))
            else:
                hours = None
            only = tuple(peers) if peers is not None else None
            if self.publish is not None:
                outlet = PublishTarget(
                    self.publish.broker, self.publish.topic, self.publish.is_asked
                )
            else:
                outlet = None
            return Grant(
                self.until, hours, self.every_s, only, self.not_on_battery, self.not_metered, outlet
            )
        except ValueError as error:
            raise ControlError(
                f"Invalid terms: {error}.", "chinwag grant --help", Exit.USAGE
            ) from None


def parse_full_id(text: str) -> bytes | None:
    """Parse a full hexadecimal peer id, or return None. No lookup is made, because a long-absent
    peer may no longer be known.
    """
    return bytes.fromhex(text) if re.fullmatch("[0-9a-f]{64}", text) else None


def describe_grant(task: Mapping[str, Any], names: Mapping[str, str]) -> GrantTold:
    """Return the owner's consent terms for a task, with a task summary. `names` maps peer ids to
    names.
    """
    grant = msgspec.convert(task["grant"], PlainGrant)
    hours = None
    if grant.hours is not None:
        hours = (format_time_of_day(grant.hours[0]), format_time_of_day(grant.hours[1]))
    only = None
    if grant.only is not None:
        only = [Partner(id=peer, name=names.get(peer, "")) for peer in grant.only]
    return GrantTold(
        id=task["id"],
        name=task["name"],
        about=task["about"],
        leaves=task["leaves"],
        ends=task["ends"],
        columns=[column["name"] for column in task["columns"]],
        until=grant.until,
        hours=hours,
        every_s=grant.every_s,
        only=only,
        not_on_battery=grant.not_on_battery,
        not_metered=grant.not_metered,
        publish=grant.publish,
        standing=grant.standing,
        is_whole=grant.is_whole,
        record=grant.record,
        shut=grant.shut,
    )
