"""The limits on one example, which are checked before it is read or decoded."""

from __future__ import annotations

import io
import stat
from pathlib import Path
from typing import BinaryIO, Final

from ..learning.embeddings import Medium
from ..learning.errors import describe_os_error

MAX_FILE_BYTES: Final[dict[Medium, int]] = {"image": 2**27, "sound": 2**32, "text": 2**24}
"""The size of the largest file. A sound is read in excerpts, so it may be as large as a WAV file
can be.
"""

MAX_PIXELS: Final = 50_000_000
"""The largest picture that is decoded in full. It covers the 48 megapixels of a phone."""

MAX_JPEG_PIXELS: Final = 110_000_000
"""The largest baseline JPEG picture. It is reduced while it is decoded, which saves memory."""

MAX_WEBP_PIXELS: Final = 20_000_000
"""The largest WebP or AVIF picture. Pillow holds about four copies of one while it decodes it."""

MAX_SAMPLES_PER_S: Final = 8 * 384_000
"""The largest product of a sound's channels and sampling rate. An excerpt then takes 123 MB."""


class UnreadableError(Exception):
    """An example cannot be used. The message completes a sentence that begins with its name."""


def open_example(content: Path | bytes, medium: Medium) -> BinaryIO:
    """Open a file, or bytes in memory, for reading. Raises UnreadableError."""
    if isinstance(content, bytes):
        _check_size(len(content), medium)
        return io.BytesIO(content)
    try:
        status = content.stat()
        if not stat.S_ISREG(status.st_mode):
            raise UnreadableError("is not a regular file")
        _check_size(status.st_size, medium)
        return content.open("rb")
    except OSError as error:
        raise UnreadableError(f"cannot be read: {describe_os_error(error)}") from None


def stamp_file(path: Path) -> str:
    """Return a text that changes with a file's content or permissions."""
    try:
        status = path.stat()
    except OSError:
        return ""
    return f"{status.st_size} {status.st_mtime_ns} {status.st_ctime_ns}"


def _check_size(size_bytes: int, medium: Medium) -> None:
    if size_bytes == 0:
        raise UnreadableError("is empty")
    if size_bytes > MAX_FILE_BYTES[medium]:
        raise UnreadableError(f"is larger than {MAX_FILE_BYTES[medium] >> 20:,} MiB")
