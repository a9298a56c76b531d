"""The download of an encoder to which the owner has agreed in the web page.

It runs in a child process, which is the only part of the daemon that contacts the Hugging Face Hub.
The child writes its `Progress` as lines of JSON.
"""

from __future__ import annotations

import asyncio
import os
import sys
from collections.abc import AsyncIterator
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import suppress
from pathlib import Path
from typing import Final, cast

import msgspec

from ..learning.embeddings import Medium
from ..learning.errors import DataError
from ..media.encoder_files import download_encoder, plan_download
from ..text.errors import ControlError, Exit

REPORT_INTERVAL_S: Final = 0.5


class Progress(msgspec.Struct, frozen=True):
    """The state of a download, or the `error` that ended it with the advice `next`."""

    size_bytes: int = 0
    done_bytes: int = 0
    error: str | None = None
    next: str | None = None


class EncoderDownload:
    """A download that goes on in the background, also if the page is closed."""

    def __init__(self, name: str, medium: Medium) -> None:
        self.progress = Progress()
        self.task = asyncio.create_task(self._follow(name, medium), name="encoder download")
        """The task raises ControlError if the download fails."""

    async def _follow(self, name: str, medium: Medium) -> None:
        async for progress in _run_child("download", name, medium):
            self.progress = progress


async def fetch_size(name: str, medium: Medium) -> int:
    """Ask the Hub for an encoder's size in bytes. Raises ControlError."""
    [progress] = [each async for each in _run_child("plan", name, medium)]
    return progress.size_bytes


async def _run_child(*arguments: str) -> AsyncIterator[Progress]:
    process = await asyncio.create_subprocess_exec(
        *(sys.executable, "-P", "-m", __name__, *arguments),
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.DEVNULL,
        env={**os.environ, "PYTHONPATH": os.pathsep.join(filter(None, sys.path))},
    )
    assert process.stdout is not None
    try:
        async for line in process.stdout:
            progress = msgspec.json.decode(line, type=Progress)
            if progress.error is not None:
                raise ControlError(progress.error, progress.next, Exit.FAILED)
            yield progress
        if await process.wait():
            raise ControlError("The download ended unexpectedly.", "try again", Exit.FAILED)
    finally:
        if process.returncode is None:
            with suppress(ProcessLookupError):
                process.kill()
        await process.wait()


def _measure_cache(name: str) -> int:
    """Return the bytes of an encoder in the Hugging Face cache, including incomplete files."""
    from huggingface_hub.constants import HF_HUB_CACHE

    size_bytes = 0
    for path in Path(HF_HUB_CACHE, f"models--{name.replace('/', '--')}").glob("blobs/*"):
        with suppress(OSError):  # A file is renamed once it is complete.
            size_bytes += path.stat().st_size
    return size_bytes


def main() -> None:
    # Libraries may print, so the reports get a descriptor of their own.
    reports = os.fdopen(os.dup(sys.stdout.fileno()), "wb", buffering=0)
    os.dup2(sys.stderr.fileno(), sys.stdout.fileno())

    def report(progress: Progress) -> None:
        reports.write(msgspec.json.encode(progress, enc_hook=str) + b"\n")

    verb, name = sys.argv[1:3]
    medium = cast(Medium, sys.argv[3])
    try:
        size_bytes = plan_download(name, medium)
        report(Progress(size_bytes))
        if verb == "download":
            with ThreadPoolExecutor(1) as executor:
                download = executor.submit(download_encoder, name, medium)
                while wait([download], REPORT_INTERVAL_S).not_done:
                    report(Progress(size_bytes, min(_measure_cache(name), size_bytes)))
                download.result()
    except DataError as error:
        report(Progress(error=error.sentence, next=error.next))


if __name__ == "__main__":
    main()
