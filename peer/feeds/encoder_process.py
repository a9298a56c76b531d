"""The daemon's handle on `encoder_server.py`, which runs only while there is work for it."""

from __future__ import annotations

import asyncio
import hashlib
import os
import sys
from contextlib import suppress
from functools import cache, partial
from pathlib import Path
from typing import Final

import msgspec

from ..background_loops import start_loop
from ..learning.embeddings import VECTOR_UNITS
from ..text.errors import ControlError, Exit
from .encoder_requests import Answer, Encode, EncodedContent, Request, Update
from .storage import Feed, FeedState, MediaSettings

IDLE_S: Final = 60.0
"""Seconds without a request after which the process exits, and so frees its memory."""

TIMEOUT_S: Final = 900.0
"""Seconds after which a request counts as stuck. Loading PyTorch can take minutes on a small
device.
"""

MAX_ANSWER_BYTES: Final = 2**22

MAX_REMEMBERED: Final = 64
"""The number of answered examples whose vectors stay in memory, so that teaching them encodes
nothing again. The page answers 50 at once, and a vector takes up to 40 kB as a list.
"""


class EncoderProcess:
    """Passes requests to one child process, in the order of their arrival."""

    def __init__(self, home: Path) -> None:
        self._home = home
        self._lock = asyncio.Lock()
        self._process: asyncio.subprocess.Process | None = None
        self._keeper: asyncio.Task[None] | None = None
        self._used_at = 0.0
        self._remembered: dict[tuple[str, bytes], EncodedContent] = {}
        """The latest vectors, by the digest of their encoder and the hash of their content."""

    async def ask(self, request: Request) -> Answer:
        """Return the answer to a request. Raises ControlError."""
        async with self._lock:
            try:
                async with asyncio.timeout(TIMEOUT_S):
                    answer = await self._exchange(request)
            except OSError, msgspec.DecodeError:
                self._stop()
                raise ControlError(
                    "The process that encodes examples ended unexpectedly.",
                    "check that the device has 1 GB of free memory",
                    Exit.FAILED,
                ) from None
            except asyncio.CancelledError:
                self._stop()  # Its next line would answer the cancelled request.
                raise
            self._used_at = asyncio.get_running_loop().time()
        if answer.error is not None:
            raise ControlError(answer.error, answer.next, Exit.SCHEMA)
        return answer

    async def encode(self, request: Encode) -> dict[str, float]:
        """Return the vector of one example, by column name. Raises ControlError."""
        vector = (await self._encode_once(request)).vector
        names = request.embedding.name_columns(len(vector))
        return {name: units / VECTOR_UNITS for name, units in zip(names, vector, strict=True)}

    async def update(self, feed: Feed, settings: MediaSettings) -> FeedState:
        """Bring a feed's table up to date, and return its state. Raises ControlError."""
        encoded = {
            key: content
            for (digest, key), content in self._remembered.items()
            if digest == settings.embedding.digest
        }
        state = None
        while state is None:
            state = (await self.ask(Update(str(feed.folder), settings, encoded))).state
        return state

    async def _encode_once(self, request: Encode) -> EncodedContent:
        key = (request.embedding.digest, await asyncio.to_thread(_hash_content, request))
        encoded = self._remembered.pop(key, None) or (await self.ask(request)).encoded
        assert encoded is not None
        self._remembered[key] = encoded
        if len(self._remembered) > MAX_REMEMBERED:
            del self._remembered[next(iter(self._remembered))]
        return encoded

    async def _exchange(self, request: Request) -> Answer:
        if self._process is None or self._process.returncode is not None:
            self._process = await self._start()
            self._keeper = start_loop("idle encoder", partial(self._stop_when_idle, self._process))
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        self._process.stdin.write(msgspec.json.encode(request) + b"\n")
        return msgspec.json.decode(await self._process.stdout.readline(), type=Answer)

    async def _start(self) -> asyncio.subprocess.Process:
        environment = {
            **os.environ,
            "PYTHONPATH": os.pathsep.join(filter(None, sys.path)),
            "HF_HUB_OFFLINE": "1",
        }
        return await asyncio.create_subprocess_exec(
            *(sys.executable, "-P", "-m", "peer.feeds.encoder_server", str(self._home)),
            stdin=asyncio.subprocess.PIPE,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.DEVNULL,
            env=environment,
            limit=MAX_ANSWER_BYTES,
        )

    async def _stop_when_idle(self, process: asyncio.subprocess.Process) -> None:
        """End the process once it is idle, or when the daemon cancels its tasks on stopping."""
        loop = asyncio.get_running_loop()
        try:
            while True:
                await asyncio.sleep(1.0)
                if not self._lock.locked() and loop.time() > self._used_at + IDLE_S:
                    break
        finally:
            if self._process is process:
                self._stop()
            await process.wait()

    def _stop(self) -> None:
        if self._process is not None:
            with suppress(ProcessLookupError):
                self._process.kill()
        self._process = None


def _hash_content(request: Encode) -> bytes:
    """Return the hash under which `MediaTable` would store the vector."""
    if request.text is not None:
        return hashlib.sha256(request.text.encode(errors="replace")).digest()
    with Path(request.path).open("rb") as file:
        return hashlib.file_digest(file, "sha256").digest()


@cache
def get_encoder_process(home: Path) -> EncoderProcess:
    """Return the process that all feeds and requests of a daemon share, to bound its memory."""
    return EncoderProcess(home)
