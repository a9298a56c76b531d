"""The MQTT clients that this process keeps connected: those of the relay, the publishers and the
feeds.

The daemon imports this module even without a broker, so it must not import aiomqtt.
"""

from __future__ import annotations

from collections.abc import Container
from typing import Protocol


class RunningClient(Protocol):
    """The part of `MqttClient` that reacts to a change of address."""

    def is_connected_from(self, hosts: Container[str]) -> bool: ...

    def force_reconnect(self) -> None: ...


running_clients: set[RunningClient] = set()
"""Like the device's addresses, these belong to the whole process."""


def reconnect_from(hosts: Container[str]) -> None:
    """Replace the connections from lost local addresses, which would last until their timeout."""
    for client in running_clients:
        if client.is_connected_from(hosts):
            client.force_reconnect()
