"""The queue of REST predictions in front of the trainer.

The trainer works in order, and must be killed to stop a job. Requests therefore wait here, where
they can still be dropped. Each task's owner and its token have a queue of their own, with at most
one job in the trainer, so neither delays the other or the task's own jobs for long.
"""

from __future__ import annotations

import asyncio
from collections import Counter, defaultdict
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Final

from starlette.requests import Request

from ..text.errors import Exit
from .auth import RequestRefused

MAX_TOKEN_REQUESTS: Final = 32
"""The requests with one token that may wait or run. So many long lists take a few seconds."""


class PredictionQueue:
    def __init__(self) -> None:
        self._locks: defaultdict[tuple[bytes, bool], asyncio.Lock] = defaultdict(asyncio.Lock)
        self._lengths: Counter[tuple[bytes, bool]] = Counter()

    @asynccontextmanager
    async def take_turn(
        self, request: Request, task: bytes, *, has_token: bool
    ) -> AsyncIterator[None]:
        """Wait for the turn of a request whose body has been read.

        Raises RequestRefused if the token's queue is full, or if the client has gone meanwhile.
        """
        key = task, has_token
        if has_token and self._lengths[key] >= MAX_TOKEN_REQUESTS:
            problem = f"{MAX_TOKEN_REQUESTS} requests with this token are already waiting."
            raise RequestRefused(
                429, problem, "try again later, with many rows in one request", Exit.FAILED
            )
        self._lengths[key] += 1
        try:
            async with self._locks[key]:
                if await request.is_disconnected():
                    raise RequestRefused(408, "The client has gone.", None, Exit.FAILED)
                yield
        finally:
            self._lengths[key] -= 1
