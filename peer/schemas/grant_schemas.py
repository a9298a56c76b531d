"""Conversion of grants, the owner's per-task sharing terms, to and from their REST
representation.
"""

from __future__ import annotations

import math
import re
from collections.abc import Callable, Collection, Mapping
from typing import Any

import msgspec
from msgspec import UNSET, UnsetType

from ..consent.consent_changes import ConsentChange, ConsentRecord, change_consent
from ..consent.grants import Grant, PublishTarget, format_time_of_day, parse_time_of_day
from ..text.errors import ControlError, Exit
from .requests import Acceptance, RequestModel
from .responses import GrantTold, Partner, PlainGrant


class NewOutlet(RequestModel, frozen=True):
    """An MQTT topic, at a configured broker, where any client of that broker can read the model's
    predictions.

    With `is_asked`, predictions are made for rows published to TOPIC/rows instead of the latest
    local row.
    """

    broker: str
    topic: str
    is_asked: bool = False


class TermChanges(RequestModel, frozen=True):
    """Changes to the owner's limits on sharing data for a task. An omitted field stays as it is.

    `until` is a Unix timestamp. The end of a standing grant that accepted the task applies too.
    `hours` holds start and end times such as "22:00". `every_s` is the minimum number of seconds
    between exchanges. `only` lists permitted peers by id, short id or name. `not_on_battery` and
    `not_metered` block sharing on battery power or a metered network. If `publish` is null,
    predictions stay on this device.
    """

    until: float | UnsetType | None = UNSET
    hours: tuple[str, str] | UnsetType | None = UNSET
    every_s: float | UnsetType = UNSET
    only: tuple[str, ...] | UnsetType | None = UNSET
    not_on_battery: bool | UnsetType = UNSET
    not_metered: bool | UnsetType = UNSET
    publish: NewOutlet | UnsetType | None = UNSET

    def apply(self, grant: Grant, resolve_peer: Callable[[str], bytes], now: float) -> Grant:
        """Return the grant with these changes. Raises ControlError if the terms are invalid."""
        fields = msgspec.structs.asdict(self)
        try:
            if isinstance(self.hours, tuple):
                fields["hours"] = tuple(map(parse_time_of_day, self.hours))
            if isinstance(self.only, tuple):
                fields["only"] = tuple(
                    parse_full_id(peer) or resolve_peer(peer) for peer in self.only
                )
            if isinstance(self.publish, NewOutlet):
                fields["publish"] = PublishTarget(*msgspec.structs.astuple(self.publish))
            return change_consent(ConsentRecord(grant=grant), ConsentChange(**fields), now).grant
        except ValueError as error:
            raise ControlError(
                f"Invalid terms: {error}.", "chinwag grant --help", Exit.USAGE
            ) from None


class Terms(TermChanges, frozen=True):
    """A request to set the owner's limits on sharing data for a task, with the fields of
    `TermChanges`. An omitted field imposes no limit.
    """

    until: float | None = None
    hours: tuple[str, str] | None = None
    every_s: float = 0.0
    only: tuple[str, ...] | None = None
    not_on_battery: bool = False
    not_metered: bool = False
    publish: NewOutlet | None = None


class AcceptanceOnTerms(Acceptance, frozen=True):
    """An `Acceptance` whose `terms` hold before any sum or model leaves the device."""

    terms: TermChanges | None = None


def parse_full_id(text: str) -> bytes | None:
    """Parse a full hexadecimal peer id, or return None. No lookup is made, because a long-absent
    peer may no longer be known.
    """
    return bytes.fromhex(text) if re.fullmatch("[0-9a-f]{64}", text) else None


def describe_grant(
    task: Mapping[str, Any], names: Mapping[str, str], cohort: Collection[bytes], now: float
) -> GrantTold:
    """Return the owner's consent terms for a task, with a task summary. `names` maps peer ids to
    names, and `cohort` holds the other devices of a secure task.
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
        ends_apart=grant.ends_apart,
        targets=task["form"]["targets"] if task.get("form") else [],
        warnings=[
            *_warn_of_end(grant, task["ends"], now),
            *_warn_of_recipients(grant, task, names, cohort),
        ],
    )


def _warn_of_end(grant: PlainGrant, task_ends: float | None, now: float) -> list[str]:
    own_end, _ = grant.ends_apart or (grant.until, None)
    end = min(grant.until or math.inf, task_ends or math.inf)
    if grant.until is not None and grant.until <= now:
        return ["The grant has ended, so nothing is shared until you set a later end."]
    if own_end is not None and own_end != grant.until:
        return ["The standing consent ends before your date, unless you renew it."]
    if now < end < now + grant.every_s:
        return ["The interval is longer than the time that is left, so nothing more may be shared."]
    return []


def _warn_of_recipients(
    grant: PlainGrant, task: Mapping[str, Any], names: Mapping[str, str], cohort: Collection[bytes]
) -> list[str]:
    if grant.only is None:
        return []
    needed = task["thresholds"]["min_peers"] - 1
    has_too_few = len(set(grant.only)) < needed
    if task.get("custom") and task["custom"]["protocol"] != "gossip" and has_too_few:
        return [f"A round needs {needed} other devices, so this device can never contribute."]
    if task["privacy"] != "sums" or task.get("custom"):
        return []
    peers = {peer.hex() for peer in cohort}.difference(grant.only)
    excluded = ", ".join(sorted(names.get(peer, peer[:8]) for peer in peers))
    if excluded:
        return [
            f"A secure sum goes to every device of the task, so this device stays away while you exclude {excluded}."
        ]
    if has_too_few:
        return [f"A secure sum needs {needed} other devices, so this device can never contribute."]
    return []
