"""Readiness, reload, shutdown and watchdog notifications for systemd.

This implements sd_notify(3): messages go to the datagram socket named in the environment. Without
such a socket, nothing is sent.
"""

from __future__ import annotations

import asyncio
import os
import socket
import sys
import time
from collections.abc import MutableMapping
from typing import Final

SEND_TIMEOUT_S: Final = 0.5
"""Seconds to wait for one send. It is short because sending blocks the event loop."""


class SystemdNotifier:
    """Client of the service manager that supervises this process.

    `socket_name` is empty if there is no service manager. `watchdog_s` is the watchdog timeout, or
    None if the watchdog is disabled.
    """

    def __init__(self, socket_name: str = "", watchdog_s: float | None = None) -> None:
        self._address = f"\0{socket_name[1:]}" if socket_name.startswith("@") else socket_name
        self._watchdog_s = watchdog_s

    @classmethod
    def from_environment(
        cls, environment: MutableMapping[str, str] = os.environ
    ) -> SystemdNotifier:
        """Create a client from the systemd environment variables, and remove them so that child
        processes cannot send notifications.
        """
        address = environment.pop("NOTIFY_SOCKET", "")
        timeout_us = environment.pop("WATCHDOG_USEC", "")
        pid = environment.pop("WATCHDOG_PID", "")
        is_watched = (
            timeout_us.isdecimal() and int(timeout_us) > 0 and pid in ("", str(os.getpid()))
        )
        return cls(
            address if address[:1] in ("/", "@") else "",
            int(timeout_us) / 1e6 if is_watched else None,
        )

    def ready(self, status: str) -> None:
        """Report that the daemon is ready, with a one-line status for `systemctl status`."""
        self._send("READY=1", f"STATUS={status}")

    def reloading(self) -> None:
        """Report that a reload has started. It lasts until the next call to `ready`."""
        self._send("RELOADING=1", f"MONOTONIC_USEC={time.monotonic_ns() // 1000}")

    def stopping(self) -> None:
        self._send("STOPPING=1", "STATUS=")

    async def run_watchdog(self) -> None:
        """Ping the watchdog twice per timeout period, so that the process is restarted if its event
        loop hangs.
        """
        while self._watchdog_s is not None:
            self._send("WATCHDOG=1")
            await asyncio.sleep(self._watchdog_s / 2)

    def _send(self, *lines: str) -> None:
        if sys.platform == "win32" or not self._address:
            return
        try:
            with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sender:
                sender.settimeout(SEND_TIMEOUT_S)
                sender.sendto("\n".join(lines).encode(), self._address)
        except OSError:
            pass  # The peer keeps running if the service manager is unreachable.
