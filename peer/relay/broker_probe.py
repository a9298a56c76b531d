"""Testing an MQTT broker with a round-trip message, and adding it to or removing it from the saved
settings.
"""

from __future__ import annotations

import asyncio
import secrets
import shlex
from contextlib import suppress
from pathlib import Path
from typing import Final

from protocol.membership.joining import Invite
from protocol.relay.stream import MAX_MESSAGE_BYTES
from protocol.relay.topics import TOPIC_ROOT

from ..home.mqtt_settings import (
    MAX_BROKERS,
    BrokerSettings,
    brokers_from_invite,
    load_brokers,
    save_brokers,
)
from ..text.errors import ControlError, Exit
from ..text.user_messages import UserMessage, get_cause
from .mqtt_client import CERTIFICATE_REMEDIES, MqttClient
from .web_proxy import remember_proxy

ECHO_S: Final = 5.0
"""Seconds to wait for the test message to be delivered back."""


LARGE_ECHO_S: Final = 15.0
"""Seconds to wait for a message of the maximum size, which allows for a link of 250 kbit/s."""


async def probe_broker(settings: BrokerSettings) -> str | None:
    """Test that an MQTT broker accepts a connection and delivers ordinary, retained and large
    messages.

    Return a description of the first failure, or None if all tests pass.
    """
    broker = MqttClient(settings)
    if not await broker.connect():
        return broker.error
    connection = asyncio.create_task(broker.wait_closed())
    try:
        if not await _echo(broker, connection, 16, ECHO_S, retain=False):
            return UserMessage(
                f"it delivers no messages; let this user read and write {TOPIC_ROOT}/#",
                cause="delivery",
            )
        if not await _echo(broker, connection, 16, ECHO_S, retain=True):
            return UserMessage(
                "it does not keep retained messages (in Mosquitto: retain_available)",
                cause="delivery",
            )
        if not await _echo(broker, connection, MAX_MESSAGE_BYTES, LARGE_ECHO_S, retain=True):
            problem = f"it does not pass messages of {MAX_MESSAGE_BYTES // 1024} KiB"
            return UserMessage(
                f"{problem} (in Mosquitto: max_packet_size and message_size_limit)",
                cause="delivery",
            )
    finally:
        connection.cancel()
        await asyncio.gather(connection, return_exceptions=True)
    return None


async def _echo(
    broker: MqttClient, connection: asyncio.Task[None], size: int, timeout_s: float, *, retain: bool
) -> bool:
    """Publish `size` random bytes to a test topic, and return True if the broker delivers them back
    within `timeout_s` seconds.

    With `retain`, the message is published before subscribing, which tests the broker's support for
    retained messages.
    """
    topic, token = f"{TOPIC_ROOT}/{secrets.token_hex(16)}", secrets.token_bytes(size)
    echoed: asyncio.Future[None] = asyncio.Future()
    broker.on_message = lambda *message: (
        echoed.set_result(None) if message == (topic, token) and not echoed.done() else None
    )
    if not retain:
        broker.subscribe([topic])
    broker.publish(topic, token, retain=retain)
    if retain:
        broker.subscribe([topic])
    await asyncio.wait([echoed, connection], timeout=timeout_s, return_when=asyncio.FIRST_COMPLETED)
    if retain:
        broker.publish(topic, b"", retain=True)
    return echoed.done()


def save_probed_broker(home: Path, settings: BrokerSettings, error: str | None) -> None:
    """Save the settings of an MQTT broker that has passed its connection test. They take effect
    when the daemon next reloads.

    `error` is the test's failure message, or None. Raises ControlError if the test failed or too
    many brokers are configured.
    """
    if error is not None:
        raise ControlError(
            f"The broker {settings.url} cannot be used: {error}.",
            _suggest_remedy(error, settings),
            Exit.UNREACHABLE,
        )
    others = tuple(broker for broker in load_brokers(home) if not _replaces(settings, broker))
    if len(others) >= MAX_BROKERS:
        raise ControlError(
            f"{MAX_BROKERS} brokers are in use already.",
            f"chinwag relay leave {shlex.quote(others[0].url)}",
            Exit.REFUSED,
        )
    save_brokers(home, (*others, remember_proxy(settings)))


def _replaces(settings: BrokerSettings, existing: BrokerSettings) -> bool:
    """Return True if new MQTT broker settings supersede a saved entry, because they have the same
    URL or upgrade it to TLS.
    """
    if existing.url == settings.url:
        return True
    same = (existing.address[0], existing.user, existing.password) == (
        settings.address[0],
        settings.user,
        settings.password,
    )
    return same and settings.uses_tls and not existing.uses_tls


async def save_inviter_broker(home: Path, invite: Invite) -> None:
    """Test the addresses of the MQTT broker named in a network invite, and save the first that
    works. Do nothing if none does.
    """
    candidates = brokers_from_invite(invite)
    # Probe concurrently, because the user is waiting.
    errors = await asyncio.gather(*map(probe_broker, candidates))
    if None in errors:
        with suppress(ControlError):  # The broker limit has been reached.
            save_probed_broker(home, candidates[errors.index(None)], None)


def remove_saved_broker(home: Path, url: str | None) -> tuple[BrokerSettings, ...]:
    """Remove the broker at `url`, or all brokers if it is None, and return the rest. Raises
    ControlError if none matches.
    """
    existing = load_brokers(home)
    remaining = tuple(broker for broker in existing if url is not None and broker.url != url)
    if len(remaining) == len(existing):
        raise ControlError(
            f"{url} is not used." if url else "No broker is used.", "chinwag relay", Exit.USAGE
        )
    save_brokers(home, remaining)
    return remaining


def _suggest_remedy(error: str, settings: BrokerSettings) -> str:
    cause = get_cause(error)
    if cause == "proxy":
        return "check HTTPS_PROXY, or ask the proxy's administrator to allow CONNECT to this broker"
    if cause == "websocket":
        return "check the path, and that this port of the broker has the protocol websockets"
    if cause == "certificate":
        return f"chinwag relay use {shlex.quote(settings.url)} --ca FILE, with the certificate of the broker's authority"
    if cause in CERTIFICATE_REMEDIES:
        return CERTIFICATE_REMEDIES[cause]
    if cause == "login":
        return f"chinwag relay use {shlex.quote(settings.url)} --user NAME"
    if cause == "delivery":
        return "docs/guides/relay.md shows how a broker is set up"
    return (
        "check the host and port and that the broker is running; chinwag doctor checks this device"
    )
