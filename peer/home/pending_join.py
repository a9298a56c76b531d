"""A request for membership that waits until the inviter's owner has confirmed its words.

The inviter knows the device by its new key, so the seeds of that key must outlast a restart.
"""

from __future__ import annotations

from pathlib import Path
from typing import Final

import msgspec

from .atomic_files import write_atomic

FILE: Final = "pending-join.json"


class PendingJoin(msgspec.Struct, frozen=True, kw_only=True):
    """The arguments of `chinwag join`, and the `secret` from which its keys derive.

    `peer` is this device's future id, and `since` the Unix time of the first request. `refusal`
    says why the wait has ended without membership.
    """

    link: str
    at: tuple[str, ...]
    leave_network: bool
    secret: bytes
    since: float
    peer: str = ""
    words: tuple[str, ...] = ()
    refusal: str | None = None


def load_pending_join(home: Path) -> PendingJoin | None:
    """Return the stored request, or None. One that is lost needs a new invite."""
    try:
        return msgspec.json.decode((home / FILE).read_bytes(), type=PendingJoin)
    except OSError, msgspec.DecodeError:
        return None


def save_pending_join(home: Path, request: PendingJoin | None) -> None:
    """Store a request, or with None delete the stored one. Raises OSError."""
    if request is None:
        (home / FILE).unlink(missing_ok=True)
    else:
        write_atomic(home / FILE, msgspec.json.encode(request))
