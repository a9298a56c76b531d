"""One request for membership, as the daemon and `chinwag join` without a daemon make it."""

from __future__ import annotations

import asyncio
import os
import time
from collections.abc import Sequence
from pathlib import Path

import msgspec

from protocol.membership.identity import Identity
from protocol.membership.joining import GUEST_WAIT_S

from ..home.mqtt_settings import load_brokers
from ..home.pending_join import PendingJoin, load_pending_join
from ..links import join_client
from ..links.verification_words import NO_NETWORK, derive_verification_words
from ..relay.inviter_connection import connect_to_inviter


def prepare_request(
    home: Path, link: str, at: Sequence[str], *, leave_network: bool
) -> PendingJoin:
    """Return a new request, or the one that waits for the same link, which has used that up."""
    waiting = load_pending_join(home)
    if waiting is not None and waiting.link == link and waiting.refusal is None:
        return waiting
    return PendingJoin(
        link=link,
        at=tuple(at),
        leave_network=leave_network,
        secret=os.urandom(64),
        since=time.time(),
    )


async def request_membership(
    home: Path,
    request: PendingJoin,
    name: str,
    locator: join_client.Locator,
    own_id: bytes | None = None,
) -> Identity | PendingJoin:
    """Return the new identity, or the request with its words if the inviter's owner has yet to
    confirm those. Raises ControlError.
    """
    try:
        return await join_client.join(
            request.link,
            name,
            load_brokers(home),
            connect_relay=connect_to_inviter,
            own_id=own_id,
            locator=locator,
            secret=request.secret,
            expires=request.since + GUEST_WAIT_S if request.words else None,
        )
    except join_client.Unconfirmed as wait:
        words = await asyncio.to_thread(
            derive_verification_words, NO_NETWORK, wait.inviter, wait.peer
        )
        return msgspec.structs.replace(request, peer=wait.peer.hex(), words=words)
