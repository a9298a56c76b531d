"""Detection of battery power and metered networks, so that an owner can forbid sharing under these
conditions.

On Linux the battery state comes from sysfs and the metered state from NetworkManager over D-Bus. On
other platforms both are unknown.
"""

from __future__ import annotations

import math
import subprocess
import time
from pathlib import Path
from typing import Final

from ..consent.grants import DeviceConditions

SUPPLIES: Final = Path("/sys/class/power_supply")

BUS: Final = Path("/run/dbus/system_bus_socket")

METERED_QUERY: Final = (
    *(
        "busctl",
        "--system",
        "--auto-start=no",
        "get-property",
        "org.freedesktop.NetworkManager",
        "/org/freedesktop/NetworkManager",
    ),
    *("org.freedesktop.NetworkManager", "Metered"),
)

METERED: Final = {"u 1": True, "u 2": False, "u 3": True, "u 4": False}
"""NetworkManager's values for yes, no, guessed yes and guessed no. It reports 0 for unknown."""

QUERY_TIMEOUT_S: Final = 2.0

QUERY_INTERVAL_S: Final = 60.0
"""Seconds between queries. The state changes when a laptop switches networks, and each query spawns
a process.
"""


class DeviceConditionMonitor:
    """Monitor of the battery and metered-network state. The network is queried only on request and
    at most once a minute.
    """

    def __init__(self) -> None:
        self.latest = DeviceConditions()
        self._queried_at = -math.inf

    def poll(self, *, at_network: bool) -> DeviceConditions:
        """Poll the battery and, optionally, the metered-network state. May block for up to
        `QUERY_TIMEOUT_S` seconds.
        """
        metered, now = self.latest.is_metered, time.monotonic()
        if at_network and now - self._queried_at >= QUERY_INTERVAL_S:
            metered, self._queried_at = is_metered(), now
        self.latest = DeviceConditions(on_battery(), metered)
        return self.latest


def on_battery(supplies: Path = SUPPLIES) -> bool | None:
    """Return True if a system battery is discharging, or None if that is unknown. Batteries of
    peripherals are ignored.
    """
    try:
        readings = [
            {name: _read(supply / name) for name in ("type", "scope", "status")}
            for supply in supplies.iterdir()
        ]
    except OSError:
        return None
    return any(
        supply["type"] == "Battery"
        and supply["scope"] != "Device"
        and supply["status"] == "Discharging"
        for supply in readings
    )


def is_metered() -> bool | None:
    """Return True if NetworkManager reports a metered connection, or None if that is unknown."""
    if not BUS.exists():
        return None
    try:
        output = subprocess.run(
            METERED_QUERY, capture_output=True, text=True, timeout=QUERY_TIMEOUT_S, check=False
        ).stdout
    except OSError, subprocess.SubprocessError:
        return None
    return METERED.get(output.strip())


def _read(file: Path) -> str:
    try:
        return file.read_text(encoding="ascii", errors="replace").strip()
    except OSError:
        return ""
