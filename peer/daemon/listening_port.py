"""The TCP port on which the daemon accepts other peers."""

from __future__ import annotations

import errno
import logging
import tomllib
from collections.abc import Sequence
from contextlib import suppress
from typing import Final

from ..discovery.interfaces import InterfaceChoice, InterfaceSetting
from ..home.config import DEFAULT_PAGE_PORT, DEFAULT_PORT, Home
from ..home.local_hosts import is_loopback_host
from ..links.transport import AddressFilter, Transport
from ..text.errors import ControlError, Exit

log = logging.getLogger(__name__)

SPARE_PORTS: Final = range(DEFAULT_PAGE_PORT + 1, DEFAULT_PAGE_PORT + 16)
"""The ports for further daemons on one computer, of which discovery accepts 16. They are tried in
order, so that a daemon usually gets the same one again.
"""


async def listen(transport: Transport, port: int, home: Home, admits: AddressFilter) -> int:
    """Listen on all interfaces and return the port. Raises ControlError.

    An address can appear after the start, so `admits` restricts the connections instead of the
    binding. If the owner has chosen no port and the default one is in use, as by another user's
    daemon, a spare port is taken.
    """
    try:
        return await transport.listen(None, port, admits)
    except OSError as error:
        failure = error
    if failure.errno == errno.EADDRINUSE and port == DEFAULT_PORT and not _is_port_configured(home):
        for spare in SPARE_PORTS:
            with suppress(OSError):
                await transport.listen(None, spare, admits)
                log.warning("Port %d is in use, so this peer listens on port %d.", port, spare)
                return spare
    raise ControlError(
        f"Port {port} cannot be used: {failure.strerror or failure}.",
        f"set another port (0: any free one) under [peer] in {home.config}",
        Exit.FAILED,
    ) from failure


def is_listed_address(
    host: str, configured: InterfaceSetting, choices: Sequence[InterfaceChoice]
) -> bool:
    """Return True if the setting `interfaces` lets the peer port answer at a local address."""
    if configured == "auto" or is_loopback_host(host):
        return True
    address, _, zone = host.partition("%")
    for choice in choices:
        # Several interfaces can have the same link-local address.
        is_same_zone = zone in ("", str(choice.interface.index), choice.interface.name)
        if is_same_zone and any(str(network.ip) == address for network in choice.networks):
            return True
    return False


def _is_port_configured(home: Home) -> bool:
    """Return False only if config.toml is known to leave the port at its default."""
    try:
        document = tomllib.loads(home.config.read_text(encoding="utf-8-sig"))
    except OSError, ValueError:
        return True
    return "port" in document.get("peer", {})
