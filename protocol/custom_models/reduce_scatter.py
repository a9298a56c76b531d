"""A chunked reduce-scatter and all-gather of masked integer vectors (SPEC 14.3).

The vector is cut into stripes, and each stripe into one chunk per member. A member adds up all
members' masked versions of its chunk and sends the total back. It therefore sends less than twice
the vector, whatever the number of members. Only a window of stripes is in flight, and totals
overwrite the input, so the extra memory is constant. This module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from typing import Any, Final, NamedTuple

import numpy as np
from cryptography.hazmat.primitives.ciphers import Cipher, algorithms
from numpy.typing import NDArray

from ..membership.identity import PeerId
from ..secagg.masking import PairwiseKeys
from ..tensors import MAX_CHUNK_BYTES

Words = NDArray[Any]

DIRECT_ROUNDS: Final = "direct-rounds"
"""The HELLO capability of peers that are each other's direct partners in a round, with fewer
messages and masks (SPEC 14.3.8).
"""

CHECK_WORDS: Final = 4
"""The number of zero words appended to each chunk. They are nonzero in the total if the masks did
not cancel.
"""

WINDOW_CHUNKS: Final = 16
"""The number of chunks in flight. Their 4 MiB fill a gigabit link with a round trip of 30 ms."""

_MASK_BLOCK_BYTES: Final = 128 * 1024
"""The size of the blocks in which a chunk is masked, so that the block and its key stream stay in
the cache.
"""


class ReductionFailed(Exception):
    """A secure all-reduce failed, because a peer sent an unexpected or wrongly sized chunk or the
    masks did not cancel.
    """


class OutgoingChunk(NamedTuple):
    """A slice of a vector to send to a peer during a secure all-reduce: either this peer's masked
    values or their sum over all peers.
    """

    to: PeerId
    is_total: bool
    payload: memoryview


class MaskStream:
    """A generator of pairwise ChaCha20 masks for securely aggregating a vector chunk by chunk.

    All peers must mask chunks in the same order.

    A masked chunk goes only to its owner, and a mask that the owner knows hides nothing from it.
    This peer and each of its `direct` partners therefore leave their mask out of the chunks that
    either of them owns. With four members, that halves the key stream.
    """

    def __init__(self, keys: PairwiseKeys, session: bytes, direct: Collection[PeerId] = ()) -> None:
        self._me = keys.me
        # With two members, no mask would remain.
        self._direct = direct if len(keys.secrets) > 1 else ()
        self._streams = {}
        for other in keys.secrets:
            cipher = Cipher(algorithms.ChaCha20(keys.derive_key(other, session), bytes(16)), None)
            self._streams[other] = cipher.encryptor()
        self._zeros = memoryview(bytes(_MASK_BLOCK_BYTES))
        self._buffer = bytearray(_MASK_BLOCK_BYTES)

    def mask(self, values: Words, owner: PeerId) -> Words:
        """Return the next chunk of this peer's vector, which `owner` will sum, with its pairwise
        secure aggregation masks applied.

        A few zeros are appended before masking. If they are nonzero in the sum over all peers, the
        masks did not cancel.
        """
        chunk = np.concatenate([values, np.zeros(CHECK_WORDS, values.dtype)])
        mask = np.frombuffer(self._buffer, chunk.dtype)
        partners = [
            other
            for other in self._streams
            if other not in self._direct or owner not in (self._me, other)
        ]
        for start in range(0, len(chunk), len(mask)):
            block = chunk[start : start + len(mask)]
            for other in partners:
                self._streams[other].update_into(self._zeros[: block.nbytes], self._buffer)
                if self._me < other:
                    block += mask[: len(block)]
                else:
                    block -= mask[: len(block)]
        return chunk


class ReduceScatter:
    """One peer's state in a secure all-reduce, in which each peer sums one slice of everyone's
    masked vectors and broadcasts it.

    `words` is the output buffer: an integer vector that holds the element-wise sum once
    `is_complete` is True.
    """

    def __init__(self, me: PeerId, members: Sequence[PeerId], words: Words) -> None:
        self._me, self._members, self._words = me, members, words
        self._n_stripes = -(
            -len(words) // (len(members) * (MAX_CHUNK_BYTES // words.itemsize - CHECK_WORDS))
        )
        self._window = max(2, WINDOW_CHUNKS // len(members))
        self._inputs, self._totals = dict.fromkeys(members, 0), dict.fromkeys(members, 0)
        """The number of stripes for which each member's masked input and total have arrived."""
        self._partial_sums: dict[int, Words] = {}
        self._source: tuple[MaskStream, Callable[[int, int], Words]] | None = None

    @property
    def is_complete(self) -> bool:
        return min(self._totals.values()) == self._n_stripes

    def needs(self, member: PeerId) -> bool:
        """Return True if the all-reduce is still waiting for data from the peer `member`."""
        return min(self._inputs[member], self._totals[member]) < self._n_stripes

    def list_slowest(self) -> list[PeerId]:
        """Return the peers that are holding up the all-reduce: those from which the fewest chunks
        have arrived.
        """
        counts = {
            member: self._inputs[member] + self._totals[member]
            for member in self._members
            if member != self._me
        }
        return [member for member, count in counts.items() if count == min(counts.values())]

    def count_bytes(self, owner: PeerId) -> int:
        """Return the encoded size in bytes of the slices of the vector that the peer `owner` sums
        in the all-reduce.
        """
        spans = (self._locate(stripe, owner) for stripe in range(self._n_stripes))
        return sum(stop - start + CHECK_WORDS for start, stop in spans) * self._words.itemsize

    def start(
        self, masks: MaskStream, read_input: Callable[[int, int], Words]
    ) -> list[OutgoingChunk]:
        """Start the all-reduce and return the first masked chunks to send.

        `read_input(start, stop)` supplies each range of the local vector. It is called once per
        range, before that range's total is written.
        """
        self._source = masks, read_input
        return self._fill_window()

    def receive(
        self, sender: PeerId, payload: bytes | memoryview, *, is_total: bool
    ) -> list[OutgoingChunk]:
        """Process a member's next masked chunk or summed chunk, and return the chunks to send next.
        Raises ReductionFailed.

        Masked chunks may arrive before `start`.
        """
        stripe = (self._totals if is_total else self._inputs)[sender]
        start, stop = self._locate(stripe, sender if is_total else self._me)
        if is_total:
            limit = self._inputs[self._me]
        else:
            limit = min(self._totals[self._me] + self._window, self._n_stripes)
        if stripe >= limit or len(payload) != (stop - start + CHECK_WORDS) * self._words.itemsize:
            raise ReductionFailed("a member sent an unexpected chunk")
        chunk = np.frombuffer(payload, self._words.dtype)
        if not is_total:
            return self._add_input(sender, chunk) + self._fill_window()
        self._store_total(sender, chunk)
        return self._fill_window()

    def _locate(self, stripe: int, owner: PeerId) -> tuple[int, int]:
        index = stripe * len(self._members) + self._members.index(owner)
        count = self._n_stripes * len(self._members)
        return index * len(self._words) // count, (index + 1) * len(self._words) // count

    def _fill_window(self) -> list[OutgoingChunk]:
        if self._source is None:
            return []
        masks, read_input = self._source
        outgoing: list[OutgoingChunk] = []
        while (stripe := self._inputs[self._me]) < min(
            min(self._totals.values()) + self._window, self._n_stripes
        ):
            for owner in self._members:
                masked = masks.mask(read_input(*self._locate(stripe, owner)), owner)
                if owner == self._me:
                    outgoing += self._add_input(owner, masked)
                else:
                    outgoing.append(OutgoingChunk(owner, False, masked.data.cast("B")))
        return outgoing

    def _add_input(self, sender: PeerId, chunk: Words) -> list[OutgoingChunk]:
        stripe = self._inputs[sender]
        self._inputs[sender] += 1
        if stripe in self._partial_sums:
            self._partial_sums[stripe] += chunk
        else:
            self._partial_sums[stripe] = chunk.copy()
        if min(self._inputs.values()) <= stripe:
            return []
        total = self._partial_sums.pop(stripe)
        self._store_total(self._me, total)
        payload = total.data.cast("B")
        return [
            OutgoingChunk(member, True, payload) for member in self._members if member != self._me
        ]

    def _store_total(self, owner: PeerId, total: Words) -> None:
        if total[-CHECK_WORDS:].any():
            raise ReductionFailed("the masks do not cancel")
        start, stop = self._locate(self._totals[owner], owner)
        self._words[start:stop] = total[:-CHECK_WORDS]
        self._totals[owner] += 1
