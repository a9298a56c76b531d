"""Consent grants and the policy check that decides whether data-derived messages may be sent.

The immutable task card fixes a task's purpose, columns and disclosures; any change creates a new
task that needs new consent. A grant further restricts the recipients, end date, hours, rate, power
source and network. `signed_grant.py` defines its stored form.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import asdict
from enum import Enum
from typing import Any, Final, NamedTuple

from protocol.light_dataclasses import dataclass

DAY_MIN: Final = 24 * 60

CLOSING_MIN: Final = 5
"""Minutes before the end of the sharing hours in which no session with noise begins. The end would
abort it, and waste what all its members have paid. At most half of the hours are closed like this.
"""

EXPIRING_S: Final = 60.0
"""Seconds before a grant's end in which no session with noise begins. They are fewer than for the
sharing hours, because no later chance follows.
"""

MAX_RETRY_DELAY_S: Final = 3600.0
"""Retry delay in seconds when a denial has no known end. This is the longest delay that the
protocol allows.
"""

UNCONFIRMED_RETRY_S: Final = 5.0
"""Retry delay in seconds while a member's confirmation or another owner's agreement is missing.
It is short so that learning starts soon afterwards.
"""


MAX_TOPIC_BYTES: Final = 200
"""Maximum length of a publishing topic, which leaves ample room for suffixes within MQTT's
limit.
"""


@dataclass(frozen=True, slots=True)
class PublishTarget:
    """MQTT broker URL and topic where predictions are published unencrypted for home automation.

    If `is_asked` is true, the device predicts rows that others post there. Otherwise it predicts
    the newest row of its own file.
    """

    broker: str
    topic: str
    is_asked: bool = False

    def __post_init__(self) -> None:
        """Raise ValueError with a user-facing message if the topic is invalid."""
        is_text = (
            isinstance(self.broker, str)
            and isinstance(self.topic, str)
            and isinstance(self.is_asked, bool)
        )
        if (
            not is_text
            or not 0 < len(self.topic.encode()) <= MAX_TOPIC_BYTES
            or not self.topic.isprintable()
        ):
            raise ValueError(f"a topic must be 1 to {MAX_TOPIC_BYTES} bytes of printable text")
        if set(self.topic) & set("+#") or self.topic[0] in "$/" or self.topic[-1] == "/":
            raise ValueError("a topic must be a single path, such as home/heating, without + and #")


@dataclass(frozen=True, slots=True)
class Grant:
    """The device owner's consent terms for one task, which limit when and with whom the device
    shares data-derived messages.

    The defaults allow everything that the task's definition declares, until the task ends.

    Attributes
    ----------
    until
        The end that the owner has set, as a Unix timestamp.
    hours
        Start and end in minutes since local midnight. The range wraps around if the end precedes
        the start.
    every_s
        Minimum number of seconds between two disclosures of the same kind of data, such as model
        weights.
    only
        Peers that may receive data, or None for all.
    not_on_battery, not_metered
        Share only while the device is known to be on mains power, or on an unmetered connection.
    publish
        Destination where predictions may be published to readers outside the task.
    is_whole
        False if the stored terms are corrupt, in which case they allow nothing.
    standing
        The id of the standing grant that accepted the task, or "" if the owner did.
    standing_until
        The end of that standing grant. The earlier of the two ends applies.
    """

    until: float | None = None
    hours: tuple[int, int] | None = None
    every_s: float = 0.0
    only: tuple[bytes, ...] | None = None
    not_on_battery: bool = False
    not_metered: bool = False
    publish: PublishTarget | None = None
    is_whole: bool = True
    standing: str = ""
    standing_until: float | None = None

    def __post_init__(self) -> None:
        """Raise ValueError with a user-facing message if the allowed hours, minimum sending
        interval or recipient list is invalid.
        """
        if self.hours is not None and not (
            self.hours[0] != self.hours[1] and all(0 <= minute < DAY_MIN for minute in self.hours)
        ):
            raise ValueError("hours must be two different times of day")
        if not 0.0 <= self.every_s <= 31 * 86_400:
            raise ValueError("the time between two exchanges must be between zero and one month")
        if self.only is not None and not self.only:
            raise ValueError(
                "at least one device must be allowed; to share with nobody, run chinwag leave"
            )

    @property
    def end(self) -> float | None:
        """The Unix time at which the grant expires, or None if it has no end."""
        ends = [end for end in (self.until, self.standing_until) if end is not None]
        return min(ends, default=None)

    def has_expired(self, now: float) -> bool:
        return self.end is not None and not now < self.end

    def to_dict(self) -> dict[str, Any]:
        """Return the owner's consent terms (expiry, hours, recipients and other limits) as a
        JSON-compatible dictionary.

        Its `until` is the end that applies, which is the only one that earlier releases read.
        """
        terms = {
            name: value
            for name, value in asdict(self).items()
            if name not in ("is_whole", "standing", "standing_until")
        }
        terms["until"] = self.end
        if self.standing:
            terms["standing"] = self.standing
            terms["ends_apart"] = [self.until, self.standing_until]
        return terms | {
            "only": [peer.hex() for peer in self.only] if self.only is not None else None
        }

    def to_json(self) -> str:
        """Serialize the owner's consent terms as JSON, without a signature."""
        return json.dumps(self.to_dict())

    @classmethod
    def read(cls, text: str) -> Grant:
        """Parse the owner's consent terms from unsigned JSON.

        If it is malformed, return DAMAGED, a set of terms that forbids all sharing.
        """
        try:
            terms = json.loads(text)
            hours, only = terms["hours"], terms["only"]
            peers = tuple(bytes.fromhex(peer) for peer in only) if only is not None else None
            when = (int(hours[0]), int(hours[1])) if hours is not None else None
            on_battery = bool(terms.get("not_on_battery", False))
            metered = bool(terms.get("not_metered", False))
            outlet = PublishTarget(**terms["publish"]) if terms.get("publish") else None
            until, standing_until = read_ends(terms)
            return cls(
                until,
                when,
                float(terms["every_s"]),
                peers,
                on_battery,
                metered,
                outlet,
                standing=terms.get("standing", ""),
                standing_until=standing_until,
            )
        except ValueError, KeyError, TypeError, IndexError:
            return DAMAGED


DAMAGED: Final = Grant(is_whole=False)


def read_ends(terms: Mapping[str, Any]) -> tuple[float | None, float | None]:
    """Return the owner's end and the standing grant's from stored terms. Release 0.14.0 stored
    only the earlier one.
    """
    if not terms.get("standing"):
        return terms["until"], None
    until, standing_until = terms.get("ends_apart", (None, terms["until"]))
    return until, standing_until


def parse_time_of_day(text: str) -> int:
    """Convert a time such as "22:00" to minutes since midnight, or raise ValueError with a
    user-facing message.
    """
    hour, _, minute = text.partition(":")
    if not (
        hour.isdecimal()
        and hour.isascii()
        and minute.isdecimal()
        and minute.isascii()
        and len(hour) < 3
        and len(minute) == 2
    ):
        raise ValueError(f"{text[:20]!r} is not a time of day, such as 22:00")
    minutes = 60 * int(hour) + int(minute)
    if int(minute) > 59 or minutes >= DAY_MIN:
        raise ValueError(f"{text!r} is not a time of day, such as 22:00")
    return minutes


def format_time_of_day(minute: int) -> str:
    """Format minutes since midnight as "HH:MM"."""
    return f"{minute // 60:02}:{minute % 60:02}"


class DenialReason(Enum):
    """A reason why the owner's consent terms forbid sending a data-derived message. Each value is a
    user-facing explanation.
    """

    NOT_ACCEPTED = "this device's owner has not accepted the task"
    DAMAGED = "the stored grant is damaged or has been altered"
    PAUSED = "sharing is paused"
    NOT_COMPARED = "this device's owner has not compared the words with it yet"
    EXPOSES_OTHERS = "sharing would expose an owner who has not agreed"
    OVER = "the grant has expired"
    OTHER_HOURS = "the grant allows sharing only at other hours"
    ON_BATTERY = "this device runs on its battery"
    POWER_UNKNOWN = "this device cannot tell whether it runs on its battery"
    METERED = "this device's connection is metered"
    NETWORK_UNKNOWN = "this device cannot tell whether its connection is metered"
    OTHER_PEERS = "the grant allows sharing only with other devices"
    NOT_PUBLISHED = "this device's owner has not allowed it to be published"
    TOO_SOON = "the grant's minimum interval has not passed yet"
    CLOSING = "sharing ends too soon to begin a session with noise"

    @property
    def means_away(self) -> bool:
        """True if the denial ends without the owner, so that the device counts as switched off.

        Such a device sends nothing, but its rows stay in the model. Any other denial of a whole
        task withdraws them.
        """
        return self in _AWAY_REASONS


SESSION_REASONS: Final = frozenset(
    {DenialReason.OTHER_PEERS, DenialReason.TOO_SOON, DenialReason.CLOSING}
)
"""The reasons that deny a whole task only if it is secure. They stop its sessions, but not the
publication of its predictions, which has no recipients and counts its own interval.
"""

_AWAY_REASONS: Final = frozenset(
    {
        DenialReason.OTHER_HOURS,
        DenialReason.ON_BATTERY,
        DenialReason.POWER_UNKNOWN,
        DenialReason.METERED,
        DenialReason.NETWORK_UNKNOWN,
        *SESSION_REASONS,
    }
)


class DeviceConditions(NamedTuple):
    """Current power and network state. A field is None if the operating system does not report
    it.
    """

    on_battery: bool | None = None
    is_metered: bool | None = None


class DisclosureRequest(NamedTuple):
    """The circumstances of a data-derived message that is about to be sent, to be checked against
    the owner's consent terms.

    `minute` counts from local midnight. `to` is the recipient, and `last` is when the same kind of
    data was last sent; None skips either check. `is_waiting` means that the owner has not yet
    confirmed the recipient. `is_public` means that the message goes to an MQTT broker, where anyone
    can read it. `is_held` means that the release rule holds back the open task that it belongs to.
    `begins_noisy_session` means that it would begin a session that costs privacy budget.
    """

    at: float
    minute: int
    to: bytes | None = None
    last: float | None = None
    is_paused: bool = False
    is_waiting: bool = False
    around: DeviceConditions = DeviceConditions()
    is_public: bool = False
    is_held: bool = False
    begins_noisy_session: bool = False


def find_denial_reason(grant: Grant | None, request: DisclosureRequest) -> DenialReason | None:
    """Check a proposed disclosure against the owner's consent terms (`grant`), and return the
    reason for denying it, or None.

    A missing grant or an invalid value such as NaN leads to a denial.
    """
    if grant is None:
        return DenialReason.NOT_ACCEPTED
    if not grant.is_whole:
        return DenialReason.DAMAGED
    if request.is_paused:
        return DenialReason.PAUSED
    if request.is_waiting:
        return DenialReason.NOT_COMPARED
    if request.is_held:
        return DenialReason.EXPOSES_OTHERS
    if grant.has_expired(request.at):
        return DenialReason.OVER
    if (
        grant.hours is not None
        and not (request.minute - grant.hours[0]) % DAY_MIN
        < (grant.hours[1] - grant.hours[0]) % DAY_MIN
    ):
        return DenialReason.OTHER_HOURS
    if grant.not_on_battery and request.around.on_battery is not False:
        return DenialReason.ON_BATTERY if request.around.on_battery else DenialReason.POWER_UNKNOWN
    if grant.not_metered and request.around.is_metered is not False:
        return DenialReason.METERED if request.around.is_metered else DenialReason.NETWORK_UNKNOWN
    if grant.only is not None and request.to is not None and request.to not in grant.only:
        return DenialReason.OTHER_PEERS
    if request.is_public and grant.publish is None:
        return DenialReason.NOT_PUBLISHED
    if (
        grant.every_s > 0.0
        and request.last is not None
        and not request.at - request.last >= grant.every_s
    ):
        return DenialReason.TOO_SOON
    if request.begins_noisy_session and _ends_soon(grant, request):
        return DenialReason.CLOSING
    return None


def _ends_soon(grant: Grant, request: DisclosureRequest) -> bool:
    """Return True if the grant, or today's sharing hours, would end in the middle of a session."""
    if grant.has_expired(request.at + EXPIRING_S):
        return True
    if grant.hours is None:
        return False
    start, end = grant.hours
    length_min = (end - start) % DAY_MIN
    return (end - request.minute) % DAY_MIN <= min(CLOSING_MIN, length_min // 2)


def compute_retry_delay(
    grant: Grant | None, request: DisclosureRequest, reason: DenialReason
) -> float:
    """Return the number of seconds to wait before retrying a disclosure that the owner's consent
    terms denied for `reason`.
    """
    if reason in (DenialReason.NOT_COMPARED, DenialReason.EXPOSES_OTHERS):
        return UNCONFIRMED_RETRY_S
    if grant is not None and reason is DenialReason.OTHER_HOURS and grant.hours is not None:
        return min(60.0 * ((grant.hours[0] - request.minute) % DAY_MIN), MAX_RETRY_DELAY_S)
    if grant is not None and reason is DenialReason.TOO_SOON and request.last is not None:
        return min(max(request.last + grant.every_s - request.at, 0.0), MAX_RETRY_DELAY_S)
    return MAX_RETRY_DELAY_S
