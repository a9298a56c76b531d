"""Response schemas for consent grants and the audit log."""

from __future__ import annotations

import msgspec
from msgspec import UNSET, UnsetType

from ...local_api.response_model import ResponseModel
from .device_status import Outlet


class Partner(ResponseModel, frozen=True):
    """A peer with which the owner allows a task to share data. `name` is empty if the peer is no
    longer known.
    """

    id: str
    name: str


class Allowed(ResponseModel, frozen=True, kw_only=True):
    """The terms under which the owner allows a task to share data, with a summary of the task.

    `hours` holds start and end times such as "22:00". `every_s` is the minimum number of seconds
    between exchanges. `standing` is the id of the standing grant that accepted the task, and
    `ends_apart` then holds the owner's end and that grant's. `until` is the earlier one.
    """

    id: str
    name: str
    about: str
    leaves: str
    ends: int | None
    columns: list[str]
    until: float | None
    hours: tuple[str, str] | None
    every_s: float
    only: list[Partner] | None
    not_on_battery: bool
    not_metered: bool
    publish: Outlet | None
    standing: str | UnsetType = UNSET
    ends_apart: tuple[float | None, float | None] | UnsetType = UNSET


class GrantTold(Allowed, frozen=True, kw_only=True):
    """The owner's current consent terms for a task, with their enforcement status.

    `is_whole` is false if the stored terms are corrupt and therefore permit nothing. `record` is
    their id in the audit log. `shut` is the reason why sharing is blocked at the moment, if it is.
    `targets` are read besides `columns`. `warnings` names the terms that cannot be met.
    """

    is_whole: bool
    record: str | None
    shut: str | None
    targets: list[str] | UnsetType = UNSET
    warnings: list[str] | UnsetType = UNSET

    key_order = (
        "id name about leaves ends columns hours only until every_s not_on_battery not_metered "
        "publish is_whole record shut"
    )


class GrantSigned(Allowed, frozen=True, kw_only=True):
    """The owner's consent terms for a task as signed by this device, with the signing time and
    public key.
    """

    at: float
    key: str


class Grants(ResponseModel, frozen=True):
    """The owner's consent terms for every accepted task."""

    grants: list[GrantTold]


class SentSum(ResponseModel, frozen=True):
    """Audit log totals for one task and recipient. `to` is null for data sent to all peers."""

    task: str
    name: str
    to: str | None
    who: str
    times: int
    bytes: int
    since: float = msgspec.field(name="from")
    until: float
    own: int | UnsetType = UNSET


class SentLine(ResponseModel, frozen=True):
    """One audit log entry, which records when and to whom data was sent for a task, and how many
    bytes.

    `n` is its sequence number. Entries before number `first` have been compacted. `columns`
    lists the local columns that the task reads, in its first entry of each quarter of an hour and
    after each change. Releases up to 0.16.0 did not record it.
    """

    n: int
    first: int
    at: float
    task: str
    name: str
    part: str
    to: str | None
    who: str
    epoch: int
    bytes: int
    digest: str
    columns: list[str] | UnsetType = UNSET
    is_result: bool | UnsetType = UNSET
    is_own: bool | UnsetType = UNSET
    is_masked: bool | UnsetType = UNSET
    grant: str | UnsetType = UNSET


class SentTold(ResponseModel, frozen=True):
    """The audit log of outgoing data: totals and recent entries.

    `grants` holds the consent records that authorized the entries, with null for any that is
    missing or has an invalid signature. `head` identifies the end of the log's hash chain, and can
    be stored elsewhere to detect tampering.
    """

    sums: list[SentSum]
    lines: list[SentLine]
    grants: dict[str, GrantSigned | None]
    head: str
