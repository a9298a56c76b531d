"""Shared memory in which the daemon and a training script exchange weights and updates, instead of
sending them over HTTP.

The daemon creates an anonymous file for each attached script, and the script opens it through
/proc. Only the daemon's own user may do that, and the kernel frees the memory when both processes
have closed it. HTTP requests still decide whose turn it is, so the two never write at the same
time. Where the file cannot be created or opened, as on other systems than Linux, the values travel
in the HTTP bodies.
"""

from __future__ import annotations

import mmap
import os
import secrets
import sys
from typing import Final

MAX_BUFFER_BYTES: Final = 32 * 1024 * 1024
"""Maximum size of a buffer, enough for four million values. Larger models are streamed, so that
they need no further copy in memory.
"""

# These are Linux's values. Portable builds of Python, such as conda-forge's, lack the constants and
# `os.memfd_create`.
MFD_CLOEXEC: Final = 1
MFD_ALLOW_SEALING: Final = 2
F_ADD_SEALS: Final = 1033
F_SEAL_SHRINK: Final = 2


class ScriptBuffer:
    """One process's mapping of a buffer. `weights` is written by the daemon, and `update` by the
    script.
    """

    def __init__(self, descriptor: int, name: str, weights_bytes: int) -> None:
        self.name = name
        self._descriptor = descriptor
        memory = memoryview(mmap.mmap(descriptor, 0))
        self.weights = memory[:weights_bytes]
        self.update = memory[weights_bytes:]

    @property
    def address(self) -> str:
        """The text from which `open_buffer` maps the same memory in another process."""
        return f"{os.getpid()} {self._descriptor} {self.name} {len(self.weights)}"

    def close(self) -> None:
        """Close the file and unmap its memory. The buffer must not be used afterwards."""
        self.weights.release()
        self.update.release()
        os.close(self._descriptor)


def create_buffer(weights_bytes: int, update_bytes: int) -> ScriptBuffer | None:
    """Create a buffer, or return None if it would be too large or the system cannot provide one."""
    if sys.platform != "linux":
        return None
    import ctypes
    import fcntl

    size_bytes = weights_bytes + update_bytes
    create_file = getattr(ctypes.CDLL(None), "memfd_create", None)
    if size_bytes > MAX_BUFFER_BYTES or create_file is None:
        return None
    name = f"chinwag-{secrets.token_hex(16)}"
    descriptor = create_file(name.encode(), MFD_CLOEXEC | MFD_ALLOW_SEALING)
    if descriptor < 0:
        return None
    try:
        os.ftruncate(descriptor, size_bytes)
        # If a script could shorten the file, the daemon would be killed by its next access to the
        # mapping.
        fcntl.fcntl(descriptor, F_ADD_SEALS, F_SEAL_SHRINK)
        return ScriptBuffer(descriptor, name, weights_bytes)
    except OSError:
        os.close(descriptor)
        return None


def open_buffer(address: str) -> ScriptBuffer | None:
    """Map the daemon's buffer, or return None if this process cannot reach it."""
    pid, number, name, weights_bytes = address.split()
    path = f"/proc/{pid}/fd/{number}"
    try:
        # If the daemon runs in a container, the same path can lead to a file of an unrelated
        # process.
        if os.readlink(path) != f"/memfd:{name} (deleted)":
            return None
        descriptor = os.open(path, os.O_RDWR)
    except OSError:
        return None
    try:
        return ScriptBuffer(descriptor, name, int(weights_bytes))
    except OSError:
        os.close(descriptor)
        return None
