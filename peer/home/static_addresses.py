"""Additions to the `static` addresses in config.toml."""

from __future__ import annotations

from collections.abc import Iterable

import msgspec

from .config import Home, load_config
from .config_changes import save_changes


def save_static_addresses(home: Home, addresses: Iterable[str]) -> None:
    """Save the inviter's addresses as static peers, so that the daemon can connect where multicast
    discovery does not work.

    IPv6 link-local addresses without a zone are omitted, because they cannot be dialled.
    """
    config = load_config(home)
    dialable = [text for text in addresses if "%" in text or not text.startswith("[fe80:")]
    static = tuple(dict.fromkeys([*config.peer.static, *dialable]))
    peer = msgspec.structs.replace(config.peer, static=static)
    save_changes(home, config, msgspec.structs.replace(config, peer=peer))
