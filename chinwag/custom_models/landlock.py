"""Landlock, with which an unprivileged Linux process gives up the right to write outside some folders.

The restriction also binds compiled code and child processes. The constants are those of the kernel's `linux/landlock.h`.
"""

from __future__ import annotations

import ctypes
import os
import struct
import sys
from collections.abc import Iterable
from typing import Final

# These system calls have the same numbers on x86-64 and ARM.
CREATE_RULESET: Final = 444
ADD_RULE: Final = 445
RESTRICT_SELF: Final = 446

QUERY_VERSION: Final = 1
RULE_PATH_BENEATH: Final = 1
PR_SET_NO_NEW_PRIVS: Final = 38

WRITE_FILE: Final = 1 << 1
REMOVE_AND_CREATE: Final = 0b1_1111_1111 << 4
MOVE: Final = 1 << 13
TRUNCATE: Final = 1 << 14

MIN_VERSION: Final = 2
"""The first version (Linux 5.19) that can allow moving a file to another folder. The next one adds TRUNCATE."""


def restrict_writes(folders: Iterable[str]) -> bool:
    """Let this thread and its descendants change files only below `folders`. Return False if the system cannot enforce that."""
    if sys.platform != "linux":
        return False
    libc = ctypes.CDLL(None)

    def call(*arguments: int | bytes) -> int:
        return int(libc.syscall(*(ctypes.c_long(value) if isinstance(value, int) else value for value in arguments)))

    version = call(CREATE_RULESET, 0, 0, QUERY_VERSION)
    if version < MIN_VERSION:
        return False
    rights = WRITE_FILE | REMOVE_AND_CREATE | MOVE
    if version > MIN_VERSION:
        rights |= TRUNCATE
    attributes = struct.pack("=Q", rights)
    ruleset = call(CREATE_RULESET, attributes, len(attributes), 0)
    if ruleset < 0:
        return False
    try:
        for folder in filter(os.path.isdir, folders):
            descriptor = os.open(folder, os.O_PATH)
            result = call(ADD_RULE, ruleset, RULE_PATH_BENEATH, struct.pack("=Qi", rights, descriptor), 0)
            os.close(descriptor)
            if result < 0:
                return False
        libc.prctl(PR_SET_NO_NEW_PRIVS, *map(ctypes.c_ulong, (1, 0, 0, 0)))
        return call(RESTRICT_SELF, ruleset, 0) == 0
    finally:
        os.close(ruleset)
