"""The TCP port on which the daemon accepts other peers."""

from __future__ import annotations

import errno
import logging
import tomllib
from contextlib import suppress
from typing import Final

from ..home.config import DEFAULT_PAGE_PORT, DEFAULT_PORT, Home
from ..links.transport import Transport
from ..text.errors import ControlError, Exit

log = logging.getLogger(__name__)

SPARE_PORTS: Final = range(DEFAULT_PAGE_PORT + 1, DEFAULT_PAGE_PORT + 16)
"""The ports for further daemons on one computer, of which discovery accepts 16. They are tried in
order, so that a daemon usually gets the same one again.
"""


async def listen(transport: Transport, port: int, home: Home) -> int:
    """Listen on all interfaces and return the port. Raises ControlError.

    If the owner has chosen no port and the default one is in use, as by another user's daemon, a
    spare port is taken.
    """
    try:
        return await transport.listen(None, port)
    except OSError as error:
        failure = error
    if failure.errno == errno.EADDRINUSE and port == DEFAULT_PORT and not _is_port_configured(home):
        for spare in SPARE_PORTS:
            with suppress(OSError):
                await transport.listen(None, spare)
                log.warning("Port %d is in use, so this peer listens on port %d.", port, spare)
                return spare
    raise ControlError(
        f"Port {port} cannot be used: {failure.strerror or failure}.",
        f"set another port (0: any free one) under [peer] in {home.config}",
        Exit.FAILED,
    ) from failure


def _is_port_configured(home: Home) -> bool:
    """Return False only if config.toml is known to leave the port at its default."""
    try:
        document = tomllib.loads(home.config.read_text(encoding="utf-8-sig"))
    except (OSError, ValueError):
        return True
    return "port" in document.get("peer", {})
