"""Explain why a peer is unreachable and suggest a next step.

No probes are sent. The diagnosis uses the peer's `trouble` field, which holds the last error
reported by `peer/links/connection_errors.py` or by the connection.
"""

from __future__ import annotations

import sys
from collections.abc import Mapping
from typing import Any, Final, NamedTuple

from protocol.capabilities import UNSUPPORTED_PROTOCOL
from protocol.connection import describe_close
from protocol.messages import CloseCode

from ..links.connection_errors import STALLED_HANDSHAKE


class Advice(NamedTuple):
    """A diagnosis (`why`), a suggested action (`next`) and an optional command. `{name}` in the
    text stands for the device's name.
    """

    why: str
    next: str
    command: str | None = None


UPDATE_COMMAND: Final = "chinwag update status"

VERSION_MISMATCH: Final = Advice(
    "{name} and this device run incompatible versions of Chinwag.",
    "Update Chinwag on the device with the older version. Data, consent decisions and models are kept.",
    UPDATE_COMMAND,
)
MEMBERSHIP_EXPIRED: Final = Advice(
    "{name}'s membership has expired, or one of the two clocks is wrong.",
    "Check both clocks. If they are correct, start {name} while a device that can invite is online, which renews the membership. "
    "If every such device is lost, recover the network with: chinwag recover",
)
OUTDATED: Final = Advice(
    "{name} is refused, because its software is too old to take part in anything.",
    "Install the current Chinwag on {name}. It keeps its membership and its data.",
)
AWAITS_RECOVERY: Final = Advice(
    "{name} has not been seen since the network was recovered.",
    "If {name} is lost, revoke it. Otherwise run the command that the new founder printed on it:",
    "chinwag recover LINK",
)
NOT_A_MEMBER: Final = Advice(
    "{name} is no longer a member of this network.",
    "If it has moved to a recovered network, follow it with chinwag recover LINK. Otherwise, to add it back, invite it again.",
    "chinwag invite --confirm",
)

ADVICE: Final[Mapping[str, Advice]] = {
    "nothing listens there": Advice(
        "{name} is switched on, but Chinwag is not running on it.",
        "On {name}, type this:",
        "chinwag start --background",
    ),
    "no answer in time": Advice(
        "Nothing answers at {name}'s address: it is off, asleep, or behind a firewall.",
        "Check that {name} is on and connected to this network. If it is, run this on it:",
        "chinwag doctor",
    ),
    "no route to host": Advice(
        "{name}'s address cannot be reached: it is off or in another network.",
        "Check that {name} is on and connected to this network. It reconnects automatically.",
    ),
    "network is unreachable": Advice(
        "This device has no route to {name}: one of them is offline.",
        "Check that both are online. They reconnect automatically.",
    ),
    "another peer answers there": Advice(
        "Another device has {name}'s address now.",
        "Check that {name} is on and connected to this network. It reconnects automatically.",
    ),
    STALLED_HANDSHAKE.lower(): Advice(
        "{name} accepts a connection, but then nothing arrives: it is overloaded, or the network drops large packets.",
        "If this lasts, lower the MTU of the tunnel or interface on both devices.",
    ),
    "its membership has": MEMBERSHIP_EXPIRED,
    "its membership ended": MEMBERSHIP_EXPIRED,
    "this device's membership has ended": MEMBERSHIP_EXPIRED,
    describe_close(CloseCode.NOT_MEMBER): MEMBERSHIP_EXPIRED,
    "does not accept this peer as a member": NOT_A_MEMBER,
    "is not a member of this network": NOT_A_MEMBER,
    "the other side speaks": VERSION_MISMATCH,
    describe_close(CloseCode.VERSION): VERSION_MISMATCH,
    UNSUPPORTED_PROTOCOL: OUTDATED,
}
"""Advice keyed by a substring of the last connection error."""

LOCAL_NETWORK_DENIED: Final = Advice(
    "{name}'s address cannot be reached: it is off or in another network, or macOS denies Chinwag access to the local network.",
    "If {name} is on, allow Python on this Mac under System Settings > Privacy & Security > Local Network.",
)
"""Advice for "no route to host" on macOS, which reports a missing Local Network permission with
that error.
"""

STOPPED_RESPONDING: Final = Advice(
    "{name} suddenly stopped responding. It may have lost power or be out of Wi-Fi range.",
    "Check that {name} is on and connected to this network. It reconnects automatically.",
)
NOT_SEEN_SINCE_START: Final = Advice(
    "{name} has not been seen since Chinwag started on this device.",
    "Check that {name} is on and connected to this network. It reconnects automatically.",
)


def explain_unreachable(peer: Mapping[str, Any], *, awaits_recovery: bool = False) -> Advice | None:
    """Return advice for an unreachable peer, given its entry in `GET /peers`.

    Return None if the peer is live, revoked or disconnected without an error, as most peers in a
    large network are.
    """
    if peer["state"] in ("live", "revoked"):
        return None
    error = (peer.get("trouble") or "").lower()
    template = next((advice for fragment, advice in ADVICE.items() if fragment in error), None)
    if sys.platform == "darwin" and "no route to host" in error:
        template = LOCAL_NETWORK_DENIED
    if awaits_recovery:
        template = AWAITS_RECOVERY
    if template is None and peer["state"] == "quiet" and not error:
        return None
    template = template or (
        STOPPED_RESPONDING if peer["last_heard"] is not None else NOT_SEEN_SINCE_START
    )
    return Advice(
        template.why.format(name=peer["name"]),
        template.next.format(name=peer["name"]),
        template.command,
    )
