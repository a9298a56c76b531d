"""The one function that changes the owner's consent to a task or study.

Commands, the web page, the REST API and standing consent all describe what they change, and
`change_consent` applies that to the record in force. Whatever a change does not name stays as it
is, so that no request widens a consent by omission.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Final, NamedTuple

import msgspec
from msgspec import UNSET, UnsetType

from .grants import Grant, PublishTarget

_PLAIN_TERMS: Final = ("hours", "every_s", "only", "not_on_battery", "not_metered", "publish")
"""The terms that a change simply replaces."""


class ConsentRecord(msgspec.Struct, frozen=True, kw_only=True):
    """What the owner has agreed to for one task or study.

    With `is_reviewed`, each question of a study needs the owner's approval.
    """

    grant: Grant = Grant()
    is_reviewed: bool = False


class StandingLink(NamedTuple):
    """The id of a standing grant, and its end as a Unix time."""

    id: str
    until: float | None


class ConsentChange(msgspec.Struct, frozen=True, kw_only=True):
    """The parts of a consent that a request names. The terms are those of `Grant`.

    `standing` is the standing grant that accepts the work or takes it over.
    """

    until: float | UnsetType | None = UNSET
    hours: tuple[int, int] | UnsetType | None = UNSET
    every_s: float | UnsetType = UNSET
    only: tuple[bytes, ...] | UnsetType | None = UNSET
    not_on_battery: bool | UnsetType = UNSET
    not_metered: bool | UnsetType = UNSET
    publish: PublishTarget | UnsetType | None = UNSET
    is_reviewed: bool | UnsetType = UNSET
    standing: StandingLink | None = None


def change_consent(record: ConsentRecord, change: ConsentChange, now: float) -> ConsentRecord:
    """Return the record that results from a change at the Unix time `now`.

    Raises
    ------
    ValueError
        If a term is invalid. The message is meant for the owner.
    """
    named = {name: getattr(change, name) for name in _PLAIN_TERMS}
    terms = {name: value for name, value in named.items() if value is not UNSET}
    grant = replace(record.grant, **terms)
    if change.until is not UNSET:
        grant = _change_end(grant, change.until, now)
    if change.standing is not None:
        grant = replace(grant, standing=change.standing.id, standing_until=change.standing.until)
    is_reviewed = record.is_reviewed if change.is_reviewed is UNSET else change.is_reviewed
    return ConsentRecord(grant=grant, is_reviewed=is_reviewed)


def _change_end(grant: Grant, until: float | None, now: float) -> Grant:
    """Set or remove the owner's own end."""
    if until == grant.end:
        # Clients send back all the terms that they have read, and this may be the standing
        # grant's date.
        return grant
    if until is not None and grant.standing_until is not None and grant.standing_until <= now:
        # No standing grant renews expired work, so only the owner's own date can continue it.
        return replace(grant, until=until, standing_until=None)
    return replace(grant, until=until)
