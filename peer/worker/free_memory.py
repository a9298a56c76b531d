"""Returning freed memory to the operating system."""

from __future__ import annotations

import ctypes
import sys


def release_free_memory() -> None:
    """Make glibc give up its free pages. It otherwise keeps the tens of megabytes that the blocks of a large table leave behind."""
    if sys.platform != "linux":
        return
    trim = getattr(ctypes.CDLL(None), "malloc_trim", None)  # musl has no such function, and does not need one.
    if trim is not None:
        trim(0)
