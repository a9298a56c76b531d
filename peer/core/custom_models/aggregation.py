"""Secure aggregation of the model updates of one round's cohort, called its roster (SPEC 14.3).

The members agree on keys and compute a small secure sum of their example counts, metrics and
per-tensor scales. The summed scales give a common unit in which the total cannot overflow. A masked
reduce-scatter then adds the updates.

Small running statistics enter the first sum themselves. Giving each of their values a scale would
also keep their precision, but the sum of the magnitudes beside the sum of the values could reveal a
single member's update.

Each round has new keys, because keeping them would save little time and would need rules against
the reuse of masks. Chunks are masked and sent on the event loop: a round is limited by CPU time,
which a worker thread would not reduce.
"""

from __future__ import annotations

import hashlib
from dataclasses import replace
from typing import Final

import numpy as np
from numpy.typing import NDArray

from protocol.custom_models.messages import (
    MAX_EXAMPLES,
    MAX_MAGNITUDE,
    PRECISE_ROUNDS,
    Progress,
    Roster,
    RoundSummary,
)
from protocol.custom_models.reduce_scatter import (
    MaskStream,
    OutgoingChunk,
    ReduceScatter,
    ReductionFailed,
)
from protocol.exchange import Refusal
from protocol.frames import chunk_frame
from protocol.membership.identity import PeerId
from protocol.secagg.masking import FixedPointVector
from protocol.tensors import digest

from ...learning.custom_models.weight_updates import (
    Delta,
    Layout,
    Requantizer,
    Update,
    split_blocks,
)
from ...learning.secagg.wide_range_sums import (
    LIMBS,
    decode_wide,
    decode_wide_array,
    encode_wide,
    encode_wide_array,
)
from ...privacy.device_level import compute_unit
from ..events import Action, Seconds, Send
from .base import RoundProtocol
from .checkpoints import record_round
from .stand_in import record_contributors

KEY_TIMEOUT_S: Final = 10.0
"""Maximum seconds for key agreement, which takes one round trip between devices that have announced
that they are ready.
"""


class Aggregation:
    """One device's state in an attempt to securely aggregate a round's model updates. It ends with
    either `result` or `failure`.

    `context` is any further data on which the members must agree. It enters the session id, and
    so does `is_precise`, which is true for the rounds of SPEC 14.3.9 and false for an app's steps.
    """

    def __init__(
        self,
        owner: RoundProtocol,
        roster: Roster,
        update: Update,
        now: Seconds,
        context: bytes = b"",
        *,
        is_precise: bool = False,
    ) -> None:
        assert owner.run.checkpoint is not None
        self._owner = owner
        self.roster = roster
        self.summed = update
        """This device's input to the sum."""
        self._wide_blocks: list[tuple[int, slice]] = []
        if is_precise:
            context += PRECISE_ROUNDS.encode()
        if is_precise and not owner.settings.is_private:
            self._wide_blocks = owner.layout.wide_blocks
        self._before = owner.run.checkpoint.progress
        self._channel, self._sums = owner.channel, owner.channel.context.sums
        self.session = hashlib.sha256(
            b"chinwag round\0" + owner.run.task_id + update.base + roster.encode() + context
        ).digest()
        self.members = [PeerId(member) for member in roster.members]
        self._links = {
            member: self._channel.links[member] for member in self.members if member != owner.me
        }
        self._direct = list(self._links)
        self._total = update.delta.words
        """The summed words. They replace those of the update unless it is needed afterwards."""
        self._scales = update.delta.scales
        """The scales of the update if it were expressed in words like those of the total."""
        if owner.settings.control_variates or owner.settings.bits == 8:
            self._total = np.empty(len(self._total), f"<i{owner.settings.bits // 8}")
            ratio = np.iinfo(update.delta.words.dtype).max / np.iinfo(self._total.dtype).max
            self._scales = ratio * update.delta.scales
        self._reduction = ReduceScatter(owner.me, self.members, self._total)
        self._has_total = False
        """True once the small secure sum has ended, and any reduce-scatter may begin."""
        self.result: tuple[Progress, Delta] | None = None
        """The updated training history and the mean model update, valid once `is_complete`."""
        self._joined: set[PeerId] = set()
        self.expires_at = now + min(KEY_TIMEOUT_S, owner.settings.deadline)
        self.is_spent = False
        """True once values derived from the update may have left. The update must then never enter
        another roster.
        """
        self.failure: str | None = None

    @property
    def is_masked(self) -> bool:
        return True

    @property
    def is_complete(self) -> bool:
        return self._has_total and self._reduction.is_complete

    def open(self, now: Seconds) -> list[Action]:
        """Start this round's secure aggregation by agreeing on pairwise masking keys with the other
        members.
        """
        for member in self._links:
            self._channel.expect(
                member, self._make_xid(False), self._reduction.count_bytes(self._owner.me)
            )
            self._channel.expect(member, self._make_xid(True), self._reduction.count_bytes(member))
        actions = self._sums.open(
            self.session, self.members, self, now, 2 * self._owner.settings.deadline, self._direct
        )
        if self.is_spent:
            # All keys had arrived already, so a member whose status lacks the roster has left it
            # and will not join it later.
            self._joined.update(self._links)
        return actions

    def close(self, now: Seconds) -> list[Action]:
        """Close this round's secure aggregation session and discard its state, which no member
        needs after success or failure.
        """
        return self._sums.discard(self.session, now)

    def list_slowest(self) -> list[PeerId]:
        """Return the members whose key or data this round's secure aggregation is still waiting
        for.
        """
        if self._has_total:
            return self._reduction.list_slowest()
        return self._sums.get_missing(self.session)

    def list_departed(self) -> list[PeerId]:
        """Return the peers that disconnected or abandoned this round's secure aggregation while
        their data was still needed.
        """
        departed = []
        for member, link in self._links.items():
            status = self._channel.received.get(link.id) if member in self._channel.peers else None
            has_moved_on = status is not None and status.round > self._before.round
            if status is not None and status.roster == self.roster:
                self._joined.add(member)
            elif self._needs(member, has_moved_on) and (
                status is None or member in self._joined or has_moved_on
            ):
                departed.append(member)
        return departed

    def _needs(self, member: PeerId, has_moved_on: bool) -> bool:
        """Return True if the attempt cannot be completed without `member`. `has_moved_on` means
        that it is already in a later round.
        """
        return self._reduction.needs(member)

    def on_ready(self, now: Seconds) -> list[Action]:
        update = self.summed
        self.is_spent = True
        self.expires_at = now + self._owner.settings.deadline
        metrics = [update.metrics[name] for name in self.roster.metrics]
        values = [
            update.examples,
            update.is_retry,
            *(count for _, count in metrics),
            *(value * count for value, count in metrics),
        ]
        values += (self._weight * self._scales).tolist()
        blocks = [update.delta.read_block(index, block) for index, block in self._wide_blocks]
        statistics = self._weight * np.concatenate([np.empty(0, np.float64), *blocks])
        words = np.concatenate([encode_wide(values), encode_wide_array(statistics)])
        actions = self._owner.record_release(self.members)
        return actions + self._sums.contribute(self.session, words, now)

    def on_total(self, total: FixedPointVector, now: Seconds) -> list[Action]:
        owner = self._owner
        n_metrics = len(self.roster.metrics)
        n_members = len(self.members)
        n_words = LIMBS * (2 + 2 * n_metrics + len(self._scales))
        values = np.array(decode_wide(total[:n_words]), np.float64)
        statistics = decode_wide_array(total[n_words:])
        (examples, retries), counts, sums, scales = np.split(
            values, [2, 2 + n_metrics, 2 + 2 * n_metrics]
        )
        weight = examples if owner.settings.weighting == "examples" else n_members
        units = self._compute_units(scales, weight, n_members)
        has_valid_counts = 1 <= examples <= MAX_EXAMPLES and np.all(counts >= 1)
        is_bounded = np.all(np.abs(statistics) <= 2 * MAX_MAGNITUDE * weight)
        if units is None or not has_valid_counts or not is_bounded:
            return self.on_abort("a member contributed impossible values", now)
        means = np.clip(sums / counts, -MAX_MAGNITUDE, MAX_MAGNITUDE).tolist()
        summary = RoundSummary(
            self._before.round + 1, n_members, round(examples), self.roster.metrics, tuple(means)
        )
        progress = record_round(self._before, summary, owner.settings, is_comparable=not retries)
        progress = replace(
            progress,
            digest=self.session,
            members=self.roster.members if owner.settings.fixed_roster else None,
        )
        if owner.settings.control_variates:
            progress = record_contributors(progress, self.roster)
        self._has_total = True
        exact = split_blocks((statistics / weight).astype(np.float32), self._wide_blocks)
        self.result = (progress, Delta(self._total, units / weight, exact))
        return self._start_reduction(owner.layout, units, now)

    def _compute_units(
        self, scales: NDArray[np.float64], weight: float, n_inputs: int
    ) -> NDArray[np.float64] | None:
        """Return each tensor's unit in the sum, given the summed scales and weights. Return None if
        a member's input was impossible.
        """
        if self._owner.settings.is_private:
            # Noisy updates share one unit and are added exactly. Rounding them again would not be
            # covered by the privacy analysis.
            return (
                np.full(len(scales), compute_unit(self._owner.task)) if weight == n_inputs else None
            )
        largest = np.iinfo(self._total.dtype).max
        # The margin leaves room for every member to round up.
        units = scales * (largest / (largest - 2 * n_inputs))
        is_bounded = np.all(units >= self._weight * self._scales) and np.all(
            units * largest <= 2 * MAX_MAGNITUDE * weight
        )
        return units if is_bounded and weight > 0 else None

    def _start_reduction(
        self, layout: Layout | None, units: NDArray[np.float64], now: Seconds
    ) -> list[Action]:
        """Start the masked sum of the updates. Without a `layout`, this device's words are summed
        as they are.
        """
        delta = self.summed.delta
        self.expires_at = now + self._owner.settings.deadline
        masks = MaskStream(self._sums.get_keys(self.session), self.session, self._direct)
        try:
            if layout is None or self._owner.settings.is_private:
                chunks = self._reduction.start(masks, lambda start, stop: delta.words[start:stop])
            else:
                source = Requantizer(
                    layout,
                    delta.words,
                    self._weight * delta.scales / units,
                    self._owner.random.getrandbits(128),
                    8 * self._total.itemsize,
                )
                chunks = self._reduction.start(masks, source.read)
        except ReductionFailed as error:
            return self.on_abort(str(error), now)
        return self._send(chunks, now) + self._sums.close(self.session, now)

    def on_abort(self, reason: str, now: Seconds) -> list[Action]:
        self.failure, self._owner.due = reason, now
        return []

    def on_chunk(self, peer: PeerId, xid: bytes, data: bytes, now: Seconds) -> list[Action] | None:
        """Handle a chunk of another member's masked update or of the aggregate. Return None if it
        is not part of this aggregation.
        """
        if xid[:-1] != self.session[:15] or self.failure is not None:
            return None
        self.expires_at = now + self._owner.settings.deadline
        try:
            chunks = self._reduction.receive(peer, data, is_total=bool(xid[-1]))
        except ReductionFailed as error:
            return self.on_abort(str(error), now)
        if self._reduction.is_complete:
            self._owner.due = now
        return self._send(chunks, now)

    @property
    def _weight(self) -> float:
        return self.summed.examples if self._owner.settings.weighting == "examples" else 1

    def _make_xid(self, is_total: bool) -> bytes:
        return self.session[:15] + bytes([is_total])

    def _send(self, chunks: list[OutgoingChunk], now: Seconds) -> list[Action]:
        actions: list[Action] = []
        frame = b""
        payload_digest = b""
        previous = None
        for to, is_total, payload in chunks:
            if payload is not previous:
                # A total goes to all members, so they share one frame and one digest.
                frame = chunk_frame(self._make_xid(is_total), payload)
                payload_digest = digest(payload)
                previous = payload
            part = "total" if is_total else "update"
            if not self._channel.release(
                to,
                part,
                self.session,
                payload,
                now,
                is_masked=not is_total,
                payload_digest=payload_digest,
            ):
                return actions + self.on_abort("the grant does not allow it", now)
            actions.append(Send(self._links[to].id, frame))
        return actions

    def check_egress(self, peer: PeerId, masked_input: bytes, now: Seconds) -> Refusal | None:
        if self._channel.release(peer, "update", self.session, masked_input, now, is_masked=True):
            return None
        return Refusal("policy")
