"""Replies to requests for this peer's masked input (SPEC 5.9.10 and 11.1.3).

A request that arrives early is deferred until the input is ready. The sessions of tasks
(`session.py`) and those with a fixed cohort (`fixed_cohort_sessions.py`) share this responder. It
performs no I/O.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field

from ..exchange import Refusal, SendMessage, SendPayload, Subject
from ..membership.identity import PeerId
from ..messages import Collect, Refuse, Share
from ..tensors import digest
from .cohort import derive_round_id
from .input_collection import MaskedInputCollector

Reply = SendMessage | SendPayload

EgressCheck = Callable[[Subject, PeerId, bytes], Refusal | None]
"""A callback that returns a refusal if the owner's terms forbid sending a masked input to a
peer.
"""


def refuse_request(link: int, request: Collect, reason: str, retry_ms: int = 0) -> SendMessage:
    """Return the message that refuses a request for a masked input."""
    return SendMessage(
        link,
        Refuse(xid=request.xid, reason=reason, retry_ms=retry_ms),
        Subject(request.task, request.part),
    )


@dataclass(slots=True)
class InputResponder:
    """Answers the requests for this peer's masked inputs in one task or session."""

    deferred: dict[PeerId, tuple[int, Collect]] = field(default_factory=dict)
    """The request of each member whose answer is not ready yet, with the link on which it
    arrived.
    """

    def answer(
        self,
        link: int,
        partner: PeerId,
        request: Collect,
        collector: MaskedInputCollector | None,
        check_egress: EgressCheck,
        *,
        is_upcoming: bool,
    ) -> list[Reply]:
        """Answer a request, refuse it, or defer it until the input is ready.

        `collector` runs the session that the request names, and is None if that session has not
        started here. `is_upcoming` is True if this peer may still contribute to it.
        """
        if collector is not None:
            replies = _reply(link, partner, request, collector, check_egress)
        else:
            replies = None
        if replies is not None:
            return replies
        if not is_upcoming:
            return [refuse_request(link, request, "epoch")]
        # One request per member bounds the memory that a member can occupy.
        previous = self.deferred.get(partner)
        self.deferred[partner] = link, request
        return [refuse_request(*previous, "busy")] if previous is not None else []

    def answer_deferred(
        self, collector: MaskedInputCollector, check_egress: EgressCheck
    ) -> list[Reply]:
        """Answer the deferred requests for the current round of a session, as far as that is now
        possible.
        """
        current_round = (collector.digest, collector.part, collector.step)
        effects: list[Reply] = []
        for member, (link, request) in list(self.deferred.items()):
            if (request.roster, request.part, request.step) != current_round:
                continue
            replies = _reply(link, member, request, collector, check_egress)
            if replies is not None:
                del self.deferred[member]
                effects += replies
        return effects

    def refuse_deferred(self, predicate: Callable[[Collect], bool]) -> list[Reply]:
        """Refuse and forget the deferred requests that match `predicate`."""
        effects: list[Reply] = []
        for member, (link, request) in list(self.deferred.items()):
            if predicate(request):
                del self.deferred[member]
                effects.append(refuse_request(link, request, "epoch"))
        return effects

    def link_lost(self, link: int) -> None:
        """Forget the requests that arrived on a closed connection."""
        self.deferred = {member: held for member, held in self.deferred.items() if held[0] != link}


def _reply(
    link: int,
    partner: PeerId,
    request: Collect,
    collector: MaskedInputCollector,
    check_egress: EgressCheck,
) -> list[Reply] | None:
    """Return the messages that answer or refuse a request in a session that has started, or None if
    the input is not ready.
    """
    if partner not in collector.roster.members:
        return [refuse_request(link, request, "policy")]
    round_id = derive_round_id(request.roster, request.part, request.step, request.point)
    masked_input = collector.get_partial_sum(round_id, request.block or 0)
    if masked_input is None:
        has_passed = request.part == collector.part and request.step <= collector.step
        if has_passed and round_id not in collector.masked_inputs:
            return [refuse_request(link, request, "epoch")]
        return None
    subject = Subject(request.task, request.part)
    refusal = check_egress(subject, partner, masked_input)
    if refusal is not None:
        return [refuse_request(link, request, refusal.reason, refusal.retry_ms)]
    share = Share(xid=request.xid, size=len(masked_input), digest=digest(masked_input))
    return [
        SendMessage(link, share, subject),
        SendPayload(link, request.xid, masked_input, subject),
    ]
