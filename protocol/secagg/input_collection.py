"""Collection of a cohort's masked inputs, one aggregation round at a time (SPEC 5.9.8 to 5.9.11).

Partial sums stay masked until they cover the entire cohort, so any member may compute them for the
others. Small inputs are requested from each member directly. For large inputs a peer requests the
partial sums of blocks of 1, 2, 4, ... members (recursive doubling), and receives 5 payloads instead
of 31 in a cohort of 32. `session.py` forms the cohorts.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import field
from typing import Final, NamedTuple

from ..exchange import SendMessage, Subject
from ..light_dataclasses import dataclass
from ..membership.identity import PeerId
from ..messages import Collect, Share
from ..tensors import BadTensor, ChunkAssembler
from . import masking
from .cohort import Cohort, derive_round_id
from .masking import FixedPointVector

MEMBER_TIMEOUT_S: Final = 5.0
"""Seconds that a required member may be disconnected before the session is aborted."""

ROUND_TIMEOUT_S: Final = 120.0
"""Seconds without progress before the session is aborted. A member may have millions of rows to
process.
"""

NOISY_ROUND_TIMEOUT_S: Final = 600.0
"""Seconds that replace both timeouts in a differentially private session, whose privacy cost an
abort would waste. They outlast the restart of a router or broker.
"""

DECISIVE_ROUND_TIMEOUT_S: Final = 86_400.0
"""Seconds for which the last round of a private model of one sum waits for its members. An abort
would leave neither a model nor any budget, so the wait outlasts a laptop's night.
"""

MAX_DIRECT_BYTES: Final = 256 * 1024
"""Maximum total bytes to request from members individually, about 0.1 s on slow Wi-Fi.

Above this size a peer requests blocks, which saves bandwidth but adds sequential round trips.
"""

MIN_MEMBERS_FOR_BLOCKS: Final = 8
"""Cohort size from which blocks save over half of the messages, whose handling dominates the cost
of small sums.
"""


class MemberBlock(NamedTuple):
    """A group of up to 2^power secure aggregation participants, any of which can be asked for the
    sum of the group's masked inputs.
    """

    members: tuple[PeerId, ...]
    power: int


def find_block(members: tuple[PeerId, ...], index: int, power: int) -> tuple[PeerId, ...]:
    """Split `members` into consecutive blocks of 2^power peers, and return the block that contains
    `members[index]`.
    """
    start = index >> power << power
    return members[start : start + (1 << power)]


def plan_direct_requests(members: tuple[PeerId, ...], me: PeerId) -> tuple[MemberBlock, ...]:
    """Return a download plan for secure aggregation in which this peer requests each other
    participant's masked input individually.
    """
    return tuple(MemberBlock((member,), 0) for member in members if member != me)


def plan_block_requests(members: tuple[PeerId, ...], me: PeerId) -> tuple[MemberBlock, ...]:
    """Return a download plan for secure aggregation that groups the other participants into blocks
    of 1, 2, 4, ... peers, each fetched as one masked partial sum.

    Different requesters try a block's peers in different orders, which spreads the load.
    """
    own_index, blocks = members.index(me), []
    for power in range((len(members) - 1).bit_length()):
        if sibling := find_block(members, own_index ^ 1 << power, power):
            first = (own_index & (1 << power) - 1) % len(sibling)
            blocks.append(MemberBlock(sibling[first:] + sibling[:first], power))
    return tuple(blocks)


@dataclass(slots=True)
class _Round:
    """The state of one secure aggregation round: this peer's masked input, the peers to download
    from and the masked values received so far.
    """

    id: bytes
    own: bytes
    blocks: tuple[MemberBlock, ...]
    collected: dict[MemberBlock, bytes] = field(default_factory=dict)

    @property
    def missing(self) -> list[MemberBlock]:
        return [piece for piece in self.blocks if piece not in self.collected]


@dataclass(slots=True)
class _Request:
    """An outstanding request for a masked input or partial sum, with its partially received
    response.
    """

    link: int
    piece: MemberBlock
    assembly: ChunkAssembler | None = None
    digest: bytes = b""


@dataclass(slots=True)
class MaskedInputCollector:
    """Runs the rounds of one secure aggregation session: masks this peer's input, downloads the
    others' masked inputs and sums them.

    `digest` identifies the session, and `secrets` maps every other participant to the X25519 secret
    shared with it.
    """

    me: PeerId
    roster: Cohort
    digest: bytes
    secrets: dict[PeerId, bytes]
    last_progress_at: float
    part: str = ""
    step: int = 0
    point: bytes = b""
    is_over: bool = False
    timeout_s: float = ROUND_TIMEOUT_S
    prefers_blocks: bool = False
    """True to collect even small inputs by blocks in a large cohort."""
    _rounds: list[_Round] = field(default_factory=list)
    """The two most recent rounds. Another member may be one round behind."""
    _requests: dict[bytes, _Request] = field(default_factory=dict)
    _unreachable_since: dict[MemberBlock, float] = field(default_factory=dict)
    member_timeout_s: float = MEMBER_TIMEOUT_S

    def start_round(
        self,
        part: str,
        step: int,
        point: bytes,
        values: FixedPointVector,
        now: float,
        *,
        may_ask_blocks: bool = False,
    ) -> None:
        """Start the next secure aggregation round by masking this peer's input `values` and
        planning which masked inputs to download.

        `may_ask_blocks` allows downloading partial sums instead of individual inputs, which all
        participants must support.
        """
        self.part, self.step, self.point, self.last_progress_at = part, step, point, now
        round_id, members = derive_round_id(self.digest, part, step, point), self.roster.members
        masked_input = masking.mask_input(values, round_id, self.me, self.secrets)
        is_large = len(masked_input) * (len(members) - 1) > MAX_DIRECT_BYTES
        is_large |= self.prefers_blocks and len(members) >= MIN_MEMBERS_FOR_BLOCKS
        if is_large and may_ask_blocks:
            pieces = plan_block_requests(members, self.me)
        else:
            pieces = plan_direct_requests(members, self.me)
        self._rounds = [*self._rounds[-1:], _Round(round_id, masked_input, pieces)]
        self._requests = {}

    def request_missing(
        self,
        task: bytes,
        link_to: Callable[[PeerId], int | None],
        random_bytes: Callable[[int], bytes],
        awaited: Iterable[PeerId] = (),
    ) -> list[SendMessage]:
        """Return messages that request the masked inputs still needed for this aggregation round,
        skipping pending requests and unreachable peers. The members in `awaited` send theirs
        without a request.
        """
        effects = []
        requested = {request.piece for request in self._requests.values()}
        requested |= {MemberBlock((member,), 0) for member in awaited}
        for piece in self._missing:
            if piece in requested:
                continue
            link = next(
                (link for member in piece.members if (link := link_to(member)) is not None), None
            )
            if link is None:
                self._unreachable_since.setdefault(piece, self.last_progress_at)
                continue
            xid = random_bytes(16)
            self._requests[xid] = _Request(link, piece)
            self._unreachable_since.pop(piece, None)
            block = piece.power or None
            message = Collect(
                xid=xid,
                task=task,
                roster=self.digest,
                part=self.part,
                step=self.step,
                point=self.point,
                block=block,
            )
            effects.append(SendMessage(link, message, Subject(task, self.part)))
        return effects

    def end(self) -> None:
        """End this secure aggregation session and cancel its downloads. Slower participants can
        still fetch the stored masked inputs.
        """
        self.is_over = True
        self._requests.clear()

    @property
    def size(self) -> int:
        """Size in bytes of one masked input in the current round, or 0 before the first round."""
        return len(self._rounds[-1].own) if self._rounds else 0

    @property
    def masked_inputs(self) -> dict[bytes, bytes]:
        """This peer's masked inputs for the last two secure aggregation rounds, keyed by round
        id.
        """
        return {round_state.id: round_state.own for round_state in self._rounds}

    def get_partial_sum(self, round_id: bytes, power: int) -> bytes | None:
        """Return the sum of one round's masked inputs over the block of 2^power consecutive
        participants that includes this peer, or None if any is missing.
        """
        round_state = next(
            (round_state for round_state in self._rounds if round_state.id == round_id), None
        )
        if round_state is None or power == 0:
            return round_state.own if round_state is not None else None
        block = {*find_block(self.roster.members, self.roster.members.index(self.me), power)}
        others = {
            piece: round_state.collected.get(piece)
            for piece in round_state.blocks
            if block.issuperset(piece.members)
        }
        received = [state for state in others.values() if state is not None]
        if len(received) == len(others):
            return masking.sum_masked_inputs([round_state.own, *received])
        return None

    @property
    def _missing(self) -> list[MemberBlock]:
        return self._rounds[-1].missing if self._rounds else []

    @property
    def is_complete(self) -> bool:
        """True once the masked inputs of all other members have arrived for the current aggregation
        round.
        """
        return bool(self._rounds) and not self._missing

    def needs_input_from(self, member: PeerId) -> bool:
        """Return True if `member` can supply a masked input or partial sum that the current round
        still lacks.
        """
        return any(member in piece.members for piece in self._missing)

    @property
    def aggregate(self) -> FixedPointVector | None:
        """The unmasked aggregate of the completed round, or None if the masks do not cancel."""
        return masking.unmask_aggregate(
            [self._rounds[-1].own, *self._rounds[-1].collected.values()]
        )

    # Incoming messages

    def has_request(self, xid: bytes, link: int | None = None) -> bool:
        """Return True if this peer's request for a masked input with id `xid` is pending, and was
        sent on the connection `link` if one is given.
        """
        request = self._requests.get(xid)
        return request is not None and link in (None, request.link)

    def receive_share(self, share: Share) -> str | None:
        """Prepare to receive the masked input that a SHARE message announces. Return an abort
        reason if its size is wrong, or None.
        """
        request = self._requests[share.xid]
        if request.assembly is not None:
            return None
        if share.size != self.size:
            return "size"
        request.assembly, request.digest = ChunkAssembler(share.xid, share.size), share.digest
        return None

    def receive_chunk(self, xid: bytes, data: bytes, now: float) -> str | None:
        """Store a chunk of a masked input. Return an abort reason if the size or digest is wrong,
        otherwise None.
        """
        request = self._requests[xid]
        if request.assembly is None:
            return None
        self.last_progress_at = now
        try:
            if not request.assembly.add(data):
                return None
        except BadTensor as error:
            return str(error)
        del self._requests[xid]
        if request.assembly.digest() != request.digest:
            return "digest"
        self._rounds[-1].collected[request.piece] = request.assembly.payload()
        return None

    def add_input(self, member: PeerId, masked_input: bytes, now: float) -> str | None:
        """Store a masked input that a member has sent without a request. Return an abort reason if
        its size is wrong, or None.
        """
        if len(masked_input) != self.size:
            return "size"
        piece = MemberBlock((member,), 0)
        self._rounds[-1].collected[piece] = masked_input
        self._unreachable_since.pop(piece, None)
        self.last_progress_at = now
        # The answer to a pending request would complete the round a second time.
        self._requests = {
            xid: request for xid, request in self._requests.items() if request.piece != piece
        }
        return None

    # Disconnects and timeouts

    def link_lost(self, link: int, now: float) -> None:
        """Cancel the requests for masked inputs on a closed connection, and start the timeout for
        reaching their members again.
        """
        cancelled = {
            xid: request.piece for xid, request in self._requests.items() if request.link == link
        }
        self._requests = {
            xid: request for xid, request in self._requests.items() if xid not in cancelled
        }
        self._unreachable_since |= dict.fromkeys(cancelled.values(), now)

    def check_timeouts(self, now: float) -> str | None:
        """Return an abort reason if a member is unreachable or the round has stalled for too long,
        otherwise None.
        """
        if any(now - since >= self.member_timeout_s for since in self._unreachable_since.values()):
            return "member lost"
        return "too slow" if now - self.last_progress_at >= self.timeout_s else None

    @property
    def deadline(self) -> float:
        lost_at = [since + self.member_timeout_s for since in self._unreachable_since.values()]
        return min([self.last_progress_at + self.timeout_s, *lost_at])
