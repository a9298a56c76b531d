"""Secure aggregation over a node's connections, for callers that have already agreed on the
participants.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from random import Random
from typing import Protocol, assert_never

from protocol.exchange import Refusal, SendMessage, SendPayload
from protocol.membership.identity import PeerId
from protocol.messages import Message
from protocol.secagg.fixed_cohort_sessions import (
    STEPS,
    Effect,
    KeysAgreed,
    SecureSums,
    SumsAborted,
    TotalReady,
)
from protocol.secagg.input_collection import ROUND_TIMEOUT_S
from protocol.secagg.masking import NO_POINT, FixedPointVector, PairwiseKeys

from ..events import Action, LinkId, Seconds
from ..overlay.connection_table import Link, Links
from ..overlay.reputation import Reputation
from .session_frames import choose_link, encode_sends, has_capability


class SumClient(Protocol):
    """The callbacks through which `SumRunner` reports a secure aggregation's progress to its
    caller. They may call `SumRunner` again.
    """

    def on_ready(self, now: Seconds) -> list[Action]:
        """Handle the completion of key agreement for secure aggregation, after which this device
        may submit its first vector.
        """

    def on_total(self, total: FixedPointVector, now: Seconds) -> list[Action]:
        """Handle the sum of all members' inputs for the current secure aggregation step."""

    def on_abort(self, reason: str, now: Seconds) -> list[Action]:
        """Handle the failure of the secure aggregation session, which will deliver no further
        sums.
        """

    def check_egress(self, peer: PeerId, masked_input: bytes, now: Seconds) -> Refusal | None:
        """Check a masked input against the owner's consent and log it. Return a refusal if it may
        not be sent to `peer`.
        """


class SumRunner:
    """Runs secure aggregation sessions over the peer's connections, and delivers each sum or
    failure to a `SumClient` callback.
    """

    def __init__(self, me: PeerId, links: Links, random: Random, reputation: Reputation) -> None:
        self._links, self._reputation = links, reputation
        self._sums = SecureSums(
            me, self, lambda size: random.getrandbits(8 * size).to_bytes(size, "big")
        )
        self._clients: dict[bytes, SumClient] = {}

    # Interface for clients

    def open(
        self,
        session: bytes,
        members: Iterable[PeerId],
        client: SumClient,
        now: Seconds,
        timeout_s: float = ROUND_TIMEOUT_S,
        direct: Iterable[PeerId] = (),
    ) -> list[Action]:
        """Open a secure aggregation session, which aborts after `timeout_s` seconds without
        progress. Each needs a new 32-byte id.

        `direct` lists the members with which keys and first inputs are exchanged without requests.
        """
        self._clients[session] = client
        return self._apply_effects(self._sums.open(session, members, now, timeout_s, direct), now)

    def contribute(
        self, session: bytes, values: FixedPointVector, now: Seconds, point: bytes = b""
    ) -> list[Action]:
        """Submit this device's vector to a session's next secure sum. `point` is a hash of any
        state on which the members must agree.
        """
        return self._apply_effects(
            self._sums.contribute(session, values, now, point or NO_POINT), now
        )

    def close(self, session: bytes, now: Seconds) -> list[Action]:
        """End a secure aggregation session, whether or not it has reached its result."""
        return self._apply_effects(self._sums.close(session, now), now)

    def discard(self, session: bytes, now: Seconds) -> list[Action]:
        """Close a secure aggregation session and delete its state at once. Use this only if no
        member still needs its inputs.
        """
        actions = self.close(session, now)
        self._sums.discard(session)
        self._clients.pop(session, None)
        return actions

    def get_keys(self, session: bytes) -> PairwiseKeys:
        """Return the pairwise masking keys of a secure aggregation session that has completed key
        agreement.
        """
        return self._sums.get_keys(session)

    def get_missing(self, session: bytes) -> list[PeerId]:
        """Return the members of a secure aggregation session whose public key or current masked
        input has not arrived.
        """
        return self._sums.get_missing(session)

    # Interface for the exchange coordinator

    def receive(self, link: Link, message: Message, now: Seconds) -> list[Action] | None:
        """Handle a secure aggregation message and return the resulting actions, or None if it
        belongs to another subprotocol.
        """
        assert link.peer is not None
        effects = self._sums.receive(link.id, link.peer, message, now)
        return None if effects is None else self._apply_effects(effects, now)

    def receive_chunk(self, link: Link, xid: bytes, piece: bytes, now: Seconds) -> list[Action]:
        return self._apply_effects(self._sums.receive_chunk(link.id, xid, piece, now), now)

    def on_hello(self, link: Link, now: Seconds) -> list[Action]:
        assert link.peer is not None
        if has_capability(link, STEPS):
            return self._apply_effects(self._sums.peer_connected(link.id, link.peer), now)
        return []

    def link_lost(self, link: LinkId, now: Seconds) -> list[Action]:
        return self._apply_effects(self._sums.link_lost(link, now), now)

    def tick(self, now: Seconds) -> list[Action]:
        actions = self._apply_effects(self._sums.tick(now), now)
        self._clients = {
            session: client for session, client in self._clients.items() if session in self._sums
        }
        return actions

    def next_deadline(self) -> float | None:
        return self._sums.next_deadline() if self._clients else None

    @property
    def members(self) -> set[PeerId]:
        """The other peers in all open secure aggregation sessions. Connections to them must stay
        open.
        """
        return self._sums.members if self._clients else set()

    @property
    def wanted(self) -> set[PeerId]:
        """The members of open secure aggregation sessions to which this device still needs a
        connection.
        """
        return {member for member in self.members if not self._links.get_established(member)}

    # Callbacks for protocol.secagg.fixed_cohort_sessions.SumContext

    def link_to(self, peer: PeerId) -> int | None:
        return choose_link(self._links, peer, STEPS)

    def check_egress(
        self, session: bytes, peer: PeerId, masked_input: bytes, now: float
    ) -> Refusal | None:
        return self._clients[session].check_egress(peer, masked_input, Seconds(now))

    def _apply_effects(self, effects: Sequence[Effect], now: Seconds) -> list[Action]:
        actions: list[Action] = []
        for effect in effects:
            match effect:
                case SendMessage() | SendPayload():
                    actions += encode_sends(self._links, effect, self._sums.get_input_size)
                case KeysAgreed(session):
                    actions += self._clients[session].on_ready(now)
                case TotalReady(session, total, others):
                    # Fast sums must not exhaust a member's message rate limit.
                    for member in others:
                        self._reputation.credit_exchange(member, now)
                    actions += self._clients[session].on_total(total, now)
                case SumsAborted(session, reason):
                    actions += self._clients[session].on_abort(reason, now)
                case _:
                    assert_never(effect)
        return actions
