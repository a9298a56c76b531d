"""The connection from an invited device to its inviter through an MQTT broker."""

from __future__ import annotations

import asyncio
import secrets
import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from protocol.membership.identity import PeerId
from protocol.relay.topics import MAILBOX_BYTES, derive_join_namespace

from ..home.mqtt_settings import BrokerSettings


@asynccontextmanager
async def connect_to_inviter(
    settings: BrokerSettings, inviter: PeerId, timeout_s: float
) -> AsyncIterator[socket.socket]:
    """Open a byte stream to the inviter through a broker for the duration of the context. Raises
    OSError.
    """
    # Imported here so that aiomqtt is loaded only when a broker is actually used.
    from .mqtt_client import MqttClient
    from .stream_multiplexer import StreamMultiplexer

    broker = MqttClient(settings)
    namespace = derive_join_namespace(inviter)
    local_mailbox = secrets.token_bytes(MAILBOX_BYTES)
    pipes = StreamMultiplexer(broker, lambda sock, namespace, mailbox: sock.close())
    broker.on_message = lambda topic, message: pipes.handle_message(
        namespace, local_mailbox, message
    )
    if not await broker.connect():
        raise OSError(broker.error)
    connection_task = asyncio.create_task(broker.wait_closed())
    try:
        broker.subscribe([namespace.inbox(local_mailbox)])
        async with asyncio.timeout(timeout_s):
            sock = await pipes.connect(namespace, local_mailbox, namespace.mailbox(inviter))
        yield sock
    finally:
        pipes.close()
        connection_task.cancel()
        await asyncio.gather(connection_task, return_exceptions=True)
