"""Connections to a wss broker through a web proxy, by HTTP CONNECT. The proxy sees only the
broker's name and encrypted traffic.

This module uses the standard library, because aiomqtt's proxy option needs PySocks and its own
socket, which would prevent certificate pinning.
"""

from __future__ import annotations

import base64
import http.client
import re
import socket
import urllib.request
from typing import Final
from urllib.parse import unquote, urlsplit

import msgspec

from ..home.mqtt_settings import BrokerSettings
from ..links.connection_errors import describe_connection_error

DEFAULT_PORT: Final = 80

REFUSALS: Final = {
    "403": "does not allow this broker or port",
    "407": "needs a user and password; write them as HTTPS_PROXY=http://USER:PASSWORD@HOST:PORT",
}


class ProxyError(ValueError):
    """A web proxy cannot be used or refuses the connection. The message is for the owner and holds
    no password.
    """


def find_proxy(settings: BrokerSettings) -> str | None:
    """Return the proxy for a broker: that of HTTPS_PROXY or the system unless NO_PROXY excludes the
    broker, or else the saved one.
    """
    if settings.websocket_path is None:
        return None
    configured = urllib.request.getproxies().get("https")
    if configured is None:
        return settings.proxy
    host, port = settings.address
    if urllib.request.proxy_bypass(host) or urllib.request.proxy_bypass(f"{host}:{port}"):
        return None
    return configured


def remember_proxy(settings: BrokerSettings) -> BrokerSettings:
    """Return the settings with the proxy that this process would use."""
    return msgspec.structs.replace(settings, proxy=find_proxy(settings))


def describe_proxy(proxy: str) -> str:
    """Return a proxy's host and port without its credentials."""
    address = proxy.rpartition("@")[2].rpartition("://")[2]
    # Some providers append the credentials, as in HOST:PORT:USER:PASSWORD.
    host_and_port = re.match(r"(\[[^\]]*\]|[\w.-]*)(:\d+\b)?", address)
    assert host_and_port is not None
    return host_and_port[0]


def open_tunnel(proxy: str, address: tuple[str, int], timeout_s: float) -> socket.socket:
    """Return a socket that a proxy has connected to `address`. The proxy resolves the name. Raises
    ProxyError.
    """
    subject = f"the proxy {describe_proxy(proxy)}"
    try:
        parts = urlsplit(proxy if "://" in proxy else f"http://{proxy}")
        port = parts.port or DEFAULT_PORT
    except ValueError:
        raise ProxyError(f"{subject} is not an address such as http://proxy.example:3128") from None
    if parts.scheme != "http" or not parts.hostname:
        raise ProxyError(f"{subject} must have an address that begins with http://")
    headers = {}
    if parts.username is not None:
        credentials = f"{unquote(parts.username)}:{unquote(parts.password or '')}"
        headers["Proxy-Authorization"] = f"Basic {base64.b64encode(credentials.encode()).decode()}"
    connection = http.client.HTTPConnection(parts.hostname, port, timeout=timeout_s)
    connection.set_tunnel(*address, headers=headers)
    try:
        connection.connect()
    except http.client.HTTPException:
        connection.close()
        raise ProxyError(f"{subject} does not answer like a web proxy") from None
    except OSError as error:
        connection.close()
        raise ProxyError(f"{subject} {_describe_failure(error)}") from None
    tunnel: socket.socket = connection.sock
    return tunnel


def _describe_failure(error: OSError) -> str:
    # http.client gives the proxy's status only in the text of its error.
    status = re.match(r"Tunnel connection failed: (\d+)", str(error))
    if status is None:
        return f"cannot be used ({describe_connection_error(error)})"
    if status[1] == "401":
        return REFUSALS["407"]
    return REFUSALS.get(status[1], f"cannot reach it (HTTP status {status[1]})")
