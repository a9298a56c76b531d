"""MQTT broker settings, stored in `relay.json`. The file is owner-only because it holds
passwords.
"""

from __future__ import annotations

import re
from pathlib import Path
from typing import Final
from urllib.parse import unquote

import msgspec

from protocol.light_dataclasses import dataclass
from protocol.membership.joining import Invite, InviterBroker
from protocol.membership.peer_records import parse_address

from .atomic_files import make_private_folder, write_atomic
from .config import ConfigError

RETAINED_FILE: Final = "retained.json"
"""The list of topics on which published predictions are retained."""

FILE: Final = "relay.json"

PORTS: Final = {"mqtt": 1883, "mqtts": 8883, "wss": 443}
"""Default port of each URL scheme. mqtts uses TLS, and wss a WebSocket over TLS, which web proxies
and firewalls let through.
"""

WEBSOCKET_PATH: Final = "/mqtt"
"""The path that most brokers expect. Mosquitto accepts any."""

URL: Final = re.compile(
    r"(?:(?P<scheme>\w+)://)?(?:(?P<user>[^:@/]+)(?::(?P<password>.*))?@)?(?P<host>\[[0-9a-fA-F:.%\w]+\]|[\w.-]+)(?::(?P<port>\d{1,5}))?"
    r"(?P<path>/[A-Za-z0-9_.~%/-]*)?"
)

MAX_BROKERS: Final = 4
"""Maximum number of brokers. Each costs one connection and one thread."""

EXAMPLE: Final = "chinwag relay use mqtts://broker.example:8883"


class BrokerSettings(msgspec.Struct, frozen=True, omit_defaults=True):
    """Connection settings for one MQTT broker.

    `authority` is a CA file, for brokers that the system does not trust. `certificate` and `key`
    are client certificate files. `pin` is the hex SHA-256 of the only accepted server certificate.
    `is_own` marks a broker run by this device (`peer/relay/mosquitto.py`). `proxy` is the web proxy
    through which a wss broker was first reached. A service does not see the environment of its
    owner's shell.
    """

    url: str
    user: str | None = None
    password: str | None = None
    authority: str | None = None
    certificate: str | None = None
    key: str | None = None
    pin: str | None = None
    is_own: bool = False
    proxy: str | None = None

    @property
    def uses_tls(self) -> bool:
        """True if the connection to the broker uses TLS."""
        return self.url.startswith(("mqtts:", "wss:"))

    @property
    def websocket_path(self) -> str | None:
        """The path of the broker's WebSocket, or None if the connection uses none."""
        match = URL.fullmatch(self.url)
        assert match is not None
        return match["path"] if match["scheme"] == "wss" else None

    @property
    def address(self) -> tuple[str, int]:
        match = URL.fullmatch(self.url)
        assert match is not None
        return match["host"].strip("[]"), int(match["port"])


@dataclass(frozen=True, slots=True)
class BadUrl(Exception):
    """A broker URL is invalid. `why` holds the message for the user."""

    why: str


def parse_broker_url(text: str) -> BrokerSettings:
    """Parse "mqtts://user:password@host:port", of which only the host is required. Raises
    BadUrl.
    """
    match = URL.fullmatch(text.strip())
    text = re.sub(r"(?s)^(\s*\w+://)?.*@", r"\1***@", text)  # Errors must not show the password.
    if match is None:
        raise BadUrl(
            f"{text!r} is not a broker address; an example is mqtts://homeassistant.local:8883."
        )
    scheme = (match["scheme"] or "mqtt").lower()
    if scheme not in PORTS:
        raise BadUrl(
            f"A broker's address begins with mqtt://, mqtts:// or wss://, not with {scheme}://."
        )
    port = int(match["port"] or PORTS[scheme])
    if not 0 < port < 65_536:
        raise BadUrl(f"{text!r}: a port is a number from 1 to 65535.")
    path = match["path"] or ""
    if scheme == "wss":
        path = path or WEBSOCKET_PATH
    elif path.removeprefix("/"):
        raise BadUrl(f"{text!r}: only a wss:// address has a path.")
    else:
        path = ""
    password = match["password"] and unquote(match["password"])
    return BrokerSettings(
        f"{scheme}://{match['host'].lower()}:{port}{path}",
        unquote(match["user"] or "") or None,
        password,
    )


def load_brokers(home: Path) -> tuple[BrokerSettings, ...]:
    """Load the configured brokers, or return () if there is no file. Raises ConfigError if it is
    unreadable.
    """
    try:
        return msgspec.json.decode((home / FILE).read_bytes(), type=tuple[BrokerSettings, ...])
    except FileNotFoundError:
        return ()
    except OSError, msgspec.MsgspecError:
        raise ConfigError(f"{home / FILE} cannot be read.", f"delete it; then {EXAMPLE}") from None


def save_brokers(home: Path, brokers: tuple[BrokerSettings, ...]) -> None:
    """Write the broker settings atomically. Raises OSError on failure."""
    make_private_folder(home)
    write_atomic(home / FILE, msgspec.json.format(msgspec.json.encode(brokers)))


def broker_for_invite(brokers: tuple[BrokerSettings, ...]) -> InviterBroker | None:
    """Return the details of this device's own broker for inclusion in invites, or None if it runs
    none.
    """
    own = next((broker for broker in brokers if broker.is_own), None)
    if own is None or own.user is None or own.password is None or own.pin is None:
        return None
    return InviterBroker(
        port=own.address[1],
        user=own.user,
        password=own.password,
        certificate=bytes.fromhex(own.pin),
    )


def brokers_from_invite(invite: Invite) -> tuple[BrokerSettings, ...]:
    """Return settings for the broker named in an invite, one for each of the inviter's hosts."""
    broker = invite.broker
    if broker is None:
        return ()
    hosts = dict.fromkeys(parse_address(address)[0] for address in invite.addresses)
    return tuple(
        BrokerSettings(
            f"mqtts://{f'[{host}]' if ':' in host else host}:{broker.port}",
            broker.user,
            broker.password,
            pin=broker.certificate.hex(),
        )
        for host in hosts
    )
