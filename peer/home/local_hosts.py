"""The host names and addresses at which traffic stays on this computer."""

from __future__ import annotations

import ipaddress


def is_loopback_host(host: str) -> bool:
    """Return True for `localhost` and for loopback addresses. No name is looked up."""
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host.lower() == "localhost"
