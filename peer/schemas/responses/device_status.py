"""Response schemas for this device's status, connections and login sessions."""

from __future__ import annotations

from typing import Literal

from msgspec import UNSET, UnsetType

from ...local_api.response_model import ResponseModel
from ...status.membership_records import Copy, MembershipStatus
from ...status.status_fields import WaitAction, WaitStatus
from .task_status import TaskStatus
from .vertical import VerticalStatus


class Exchange(ResponseModel, frozen=True):
    """The time of the last completed pairwise averaging step, and the name of the partner
    device.
    """

    at: float
    name: str


class Relay(ResponseModel, frozen=True):
    """The status of an MQTT broker connection.

    `trouble` is the connection error, if any. `members` counts network members at the broker, and
    `links` counts connections relayed by it.
    """

    url: str
    is_connected: bool
    trouble: str | None
    members: int
    links: int


class Outlet(ResponseModel, frozen=True):
    """An MQTT topic on which this device publishes predictions.

    If `is_asked` is true, the inputs are rows that clients send through the broker. Otherwise the
    input is the latest row of the local data.
    """

    broker: str
    topic: str
    is_asked: bool


class Published(Outlet, frozen=True, kw_only=True):
    """The status of publishing a task's predictions over MQTT. `trouble` is the error that prevents
    publishing, if any. `is_reading` is true while the first prediction is being made.
    """

    is_confirmed: bool | UnsetType = UNSET
    is_reading: bool | UnsetType = UNSET
    is_stopping: bool | UnsetType = UNSET

    task: str
    is_connected: bool
    trouble: str | None


class Member(ResponseModel, frozen=True):
    """Another device in the network, with its online state and software capabilities.

    `lacks` names the kinds of work that it stays out of: secure aggregation, studies, custom
    models or gossip training. `is_capable` and `is_current` are both true unless it lacks secure
    aggregation.
    """

    id: str
    name: str
    is_online: bool
    is_capable: bool
    may_invite: bool
    is_current: bool
    capabilities: list[str]
    lacks: list[str] | UnsetType = UNSET
    version: str | UnsetType | None = UNSET
    platform: str | UnsetType | None = UNSET
    python: str | UnsetType | None = UNSET

    key_order = "id name is_online is_capable is_current capabilities lacks"


class UpdateStatus(ResponseModel, frozen=True):
    """This device's software version and update state.

    `release` is the newest version from the trusted publisher, whose key is `root`. `is_launched`
    is true if the daemon can restart itself into a new version.
    """

    version: str
    platform: str
    python: str
    state: str
    message: str
    next: str | None
    root: str | None
    release: str | None
    expires: int | None
    install_at: float | None
    is_automatic: bool
    is_launched: bool
    action: WaitAction | UnsetType = UNSET


class FeedStatus(ResponseModel, frozen=True):
    """A feed that keeps the file `source` of a dataset up to date from the database, broker or
    folder at `address`.

    `updated_at` is the time of the last query or reading. While `error` is set, the last good table
    stays in use, and `next` suggests a repair. `warning` describes a problem that does not stop the
    feed. `skipped` counts the messages and values that were not recorded.
    """

    dataset: str
    kind: Literal["sql", "mqtt", "media"]
    address: str
    source: str
    every_s: int | None
    rows: int
    updated_at: float | None
    failing_since: float | None
    error: str | None
    next: str | None
    warning: str | None
    skipped: int = 0
    skipped_example: str | None = None


class ForwardingStatus(ResponseModel, frozen=True):
    """The connections that this device forwards between other members.

    `state` is `metered` while the owner's terms exclude the current network. `forwarded_bytes`
    counts from the start of the daemon.
    """

    state: Literal["on", "off", "metered"]
    n_streams: int
    forwarded_bytes: int


class LostForwarder(ResponseModel, frozen=True):
    """Members that this device cannot reach, because their only forwarder is off, revoked or too
    old. `wait.devices` names them.
    """

    wait: WaitStatus
    why: str
    next: str


class FailingLoop(ResponseModel, frozen=True):
    """A background loop of the daemon that has failed `n_failures` times in a row, and has not yet
    recovered. `error` is the type of the last exception.
    """

    name: str
    error: str
    n_failures: int


class DeviceWarning(ResponseModel, frozen=True):
    """A problem that leaves the daemon running. `kind` is `remote-page` if the page's address
    cannot be used, `upgraded` if the installation has changed since the daemon started, and
    `restored-consent` for a consent from a backup that waits for the owner.
    """

    kind: str
    message: str
    next: str
    hint: str


class Joining(ResponseModel, frozen=True):
    """This device's request to join a network whose inviter must confirm the `words`. `refusal`
    says why it has ended without membership.
    """

    words: list[str]
    refusal: str | None


class Status(ResponseModel, frozen=True, kw_only=True):
    """The status of this device. Times are Unix timestamps in seconds.

    `refused` counts rejected or dropped connections by reason. `summing_peers` counts live peers
    that support secure aggregation.
    """

    name: str
    peer: str
    short: str
    network: str
    version: str
    pid: int
    since: float
    port: int
    addresses: list[str]
    alone_since: float | None
    why_alone: str | None
    live_peers: int
    summing_peers: int
    known_peers: int
    members: list[Member]
    paused_since: float | None
    is_revoked: bool
    may_invite: bool
    certificate_until: float
    membership: MembershipStatus
    copy: Copy | None
    last_exchange: Exchange | None
    refused: dict[str, int]
    relays: list[Relay]
    forwarding: ForwardingStatus | UnsetType = UNSET
    lost_forwarders: list[LostForwarder] | UnsetType = UNSET
    vertical: VerticalStatus | UnsetType = UNSET
    updates: UpdateStatus | UnsetType = UNSET
    feeds: list[FeedStatus] | UnsetType = UNSET
    failing_loops: list[FailingLoop] | UnsetType = UNSET
    joining: Joining | UnsetType = UNSET
    device_warnings: list[DeviceWarning] | UnsetType = UNSET
    published: list[Published]
    tasks: list[TaskStatus]


class Paused(ResponseModel, frozen=True):
    """The time at which sharing was paused, or null if it is not paused."""

    paused_since: float | None


class Reloaded(ResponseModel, frozen=True):
    """The result of reloading the configuration files. `changed` is true if the peer or MQTT broker
    settings changed.
    """

    changed: bool


class Stopping(ResponseModel, frozen=True):
    """The acknowledgement of a request to stop the daemon."""

    stopping: bool


class Link(ResponseModel, frozen=True):
    """A single-use login link for the web page and its lifetime in seconds."""

    url: str
    valid_s: int


class Entered(ResponseModel, frozen=True):
    """The response to a successful login on the web page. `name` is this device's name."""

    name: str
