"""Staggered, concurrent connection attempts to several addresses, as in RFC 8305.

An address that does not answer delays the next one by a fraction of a second, not by its timeout.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Awaitable, Callable, Sequence
from typing import Final

from ..core.events import Address

STAGGER_S: Final = 0.25
"""Seconds between the starts of two attempts, as RFC 8305 section 5 recommends."""

MAX_SPREAD_S: Final = 3.0
"""Seconds within which all attempts start, however many there are."""


async def dial_concurrently[T](
    addresses: Sequence[Address],
    connect: Callable[[Address], Awaitable[T]],
    discard: Callable[[T], None],
) -> AsyncGenerator[tuple[Address, asyncio.Task[T]]]:
    """Yield each address with its finished attempt, in the order in which the attempts finish.

    Closing the generator cancels the remaining attempts, and passes the connections that were never
    yielded to `discard`.
    """
    gap_s = min(STAGGER_S, MAX_SPREAD_S / max(len(addresses), 1))

    async def connect_in_turn(turn: int, address: Address) -> T:
        await asyncio.sleep(turn * gap_s)
        return await connect(address)

    attempts = {
        asyncio.create_task(connect_in_turn(turn, address)): address
        for turn, address in enumerate(addresses)
    }
    try:
        while attempts:
            finished, _ = await asyncio.wait(attempts, return_when=asyncio.FIRST_COMPLETED)
            attempt = next(attempt for attempt in attempts if attempt in finished)
            yield attempts.pop(attempt), attempt
    finally:
        for attempt in attempts:
            attempt.cancel()
        for result in await asyncio.gather(*attempts, return_exceptions=True):
            if not isinstance(result, BaseException):
                discard(result)
