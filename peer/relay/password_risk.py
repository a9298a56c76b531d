"""The test of whether a broker's password would cross the network without TLS."""

from __future__ import annotations

from collections.abc import Iterable

from ..home.local_hosts import is_loopback_host
from ..home.mqtt_settings import BrokerSettings


def find_password_risk(broker: BrokerSettings, stored: Iterable[BrokerSettings] = ()) -> str | None:
    """Return the warning that the password would reach another computer without TLS, if it would.

    A `stored` broker that already gets the same password goes on without one.
    """
    if not broker.password or broker.uses_tls or is_loopback_host(broker.address[0]):
        return None
    if any((each.url, each.password) == (broker.url, broker.password) for each in stored):
        return None
    return f"{broker.url} does not use TLS, so anyone on the way can read the password."
