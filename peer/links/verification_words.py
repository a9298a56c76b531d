"""The short authentication string: three words that users compare to detect a man-in-the-middle
attack when a device joins.

The words are derived from the network id and both devices' keys. An attacker must find a key that
yields the same words on both sides. One key in 768³ (29 bits) does, and each attempt costs 16 MiB
of memory and about 50 ms.
"""

from __future__ import annotations

import hashlib
import subprocess
import sys
from functools import lru_cache
from pathlib import Path
from typing import Final

WORDS: Final = tuple(Path(__file__).with_name("words.txt").read_text("ascii").split())
"""The word list: short nouns that differ in more than one letter, so that they are easy to
distinguish when read aloud.
"""

NO_NETWORK: Final = bytes(32)
"""The network id in the words of a guest, which learns the real one only with its certificate."""

WORD_COUNT: Final = 3

SCRYPT_COST: Final = 2**14
"""The scrypt cost parameter N. With 1 KiB blocks, it requires 16 MiB."""


@lru_cache(64)
def derive_verification_words(network: bytes, inviter: bytes, joiner: bytes) -> tuple[str, ...]:
    """Derive the three words that two users compare to detect a man-in-the-middle attack when a
    device joins the network.

    The inputs are the 32-byte ids of the network, inviter and joiner. The derivation is slow, so
    call it in a thread.
    """
    digest = _hash_in_subprocess(network + inviter + joiner)
    number, words = int.from_bytes(digest, "big"), []
    for _ in range(WORD_COUNT):
        number, index = divmod(number, len(WORDS))
        words.append(WORDS[index])
    return tuple(words)


def _hash_ids(ids: bytes) -> bytes:
    return hashlib.scrypt(ids, salt=b"chinwag/1 words", n=SCRYPT_COST, r=8, p=1, dklen=32)


def _hash_in_subprocess(ids: bytes) -> bytes:
    """Compute the scrypt hash in a child process, or in this process if the child fails.

    glibc keeps the freed 16 MiB buffer in every thread that has used one, so each invite would
    enlarge the daemon permanently.
    """
    try:
        return subprocess.run(
            [sys.executable, "-IS", __file__], input=ids, capture_output=True, check=True
        ).stdout
    except OSError, subprocess.CalledProcessError:
        return _hash_ids(ids)


if __name__ == "__main__":
    sys.stdout.buffer.write(_hash_ids(sys.stdin.buffer.read()))
