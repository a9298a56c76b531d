"""User-facing reports of why a task or study cannot aggregate, what an approval would expose, and which command to run."""

from __future__ import annotations

import math
import shlex
from collections.abc import Iterable
from enum import StrEnum
from typing import Any, Final, NamedTuple

from protocol.identity import PeerId
from protocol.release_rule.plans import Cause
from protocol.release_rule.statements import Offer, Stage, Status, get_owner
from protocol.secagg.attendance import ABSENT_DEVICES

from ..events import TaskId
from ..tasks.activity import Blocker
from ..tasks.references import format_reference
from .exposure_text import PER_SITE_EXPOSURE, WAIVER_EXPOSURE, count_exposed_rows, describe_change, describe_correction
from .ledger import DatasetLedger
from .ledger_state import LedgerState
from .owner_approvals import ApprovalKind, PendingApproval
from .scope_state import ScopeState

PATIENCE_S: Final = 10.0
"""Seconds for which loading rows or agreeing on an aggregate may take before the scope is reported as blocked."""


class LocalCause(StrEnum):
    """The reasons for a blocked scope that the planner does not know."""

    STORAGE = "storage"  # The rows could not be compared with the ledger.
    OWN_APPROVAL = "own-approval"  # Too few devices remain while some wait for their owners under the per-site policy.
    NEW_ROWS = "new-rows"  # The next fresh rows will settle the update, so nobody is asked.
    FAILED = "failed"  # The last session was aborted.
    UNREACHABLE = "unreachable"  # No session forms.


class Block(NamedTuple):
    """The reason why a scope cannot aggregate, and the devices that it concerns."""

    cause: Cause | LocalCause
    peers: tuple[PeerId, ...]


class Explanation(NamedTuple):
    """A sentence about a blocked scope, and the command that resolves it, if any."""

    why: str
    command: str | None = None


def join_names(names: Iterable[str]) -> str:
    *first, last = list(names) or ["another device"]
    return f"{', '.join(first)} and {last}" if first else last


def _asks_itself(peer: PeerId, offer: Offer) -> bool:
    """Return True if a device's offer says that its own owner is asked to approve a correction."""
    return offer.request is not None and peer in map(get_owner, offer.request.corrections)


def _describe_batch(state: ScopeState) -> str:
    """Return a phrase for the rows that would start a new version."""
    if state.terms.sums_subsets:
        return f"{state.terms.min_rows} new rows on every device"
    return f"{state.terms.min_rows} new rows on each of {state.terms.quorum} devices"


class LedgerReporter:
    """Explains blocked aggregates and approval requests, as JSON values for `chinwag status`, the web page and notebooks."""

    def __init__(self, ledger: LedgerState) -> None:
        self._ledger = ledger
        self._context = ledger.context

    def get_name(self, scope: bytes) -> str:
        if scope in self._ledger.scopes:
            return self._ledger.scopes[scope].terms.name
        table = self._context.table
        known = table.get(TaskId(scope)) or next((each for each in table.supported.values() if scope in each.other_clusters), None)
        if known is None:
            return scope.hex()[:8]
        return known.task.name

    def describe(self, scope: bytes, now: float) -> dict[str, Any]:
        state = self._ledger.scopes.get(scope)
        dataset = self._ledger.datasets.by_scope.get(scope)
        number, members = self._ledger.get_latest(scope)
        approval = self._describe_approval(scope)
        is_included = self._context.me in members
        blocked = None
        if state is not None and (state.status == Status.READY or (state.status == Status.LEFT and is_included)):
            blocked = self._describe_block(state, approval, now)
        return {
            "blocked": blocked,
            "approval": approval,
            "contributors": self._list_names(members),
            "is_included": is_included,
            "is_current": state is not None and state.is_current and state.record.number == number,
            "snapshot": self._describe_snapshot(dataset, state) if dataset is not None else None,
        }

    def _describe_snapshot(self, dataset: DatasetLedger, state: ScopeState | None) -> dict[str, Any]:
        has_copy = dataset.record.has_copy or (state is not None and state.has_current_copy)
        waiting_rows = 0
        if state is not None and state.status != Status.LEFT:
            waiting_rows = state.choice.waiting_rows
        is_waived = dataset.record.stage == Stage.WAIVED and dataset.policy.reveals_edits
        return {"has_copy": has_copy, "is_waived": is_waived, "policy": dataset.policy.name, "waiting_rows": waiting_rows}

    def describe_exposure(self, pending: PendingApproval) -> str:
        """Return the warning that tells the owner what other members could work out after an approval."""
        sentences = []
        if pending.waivers:
            sentences.append(WAIVER_EXPOSURE)
        elif pending.is_correction:
            sentences.append(describe_correction(pending.change))
        if pending.lost:
            names = join_names(self._list_names({get_owner(lost) for _, lost in pending.lost}))
            sentences.append(f"Members could derive the earlier statistics of {names}, absent for 30 days or more.")
        return " ".join(sentences)

    def _describe_approval(self, scope: bytes) -> dict[str, Any] | None:
        pending = self._ledger.pending.get(self._ledger.find_requester(scope))
        if pending is None or pending.kind is None:
            return None
        return self.describe_request(scope, pending)

    def describe_request(self, scope: bytes, pending: PendingApproval) -> dict[str, Any]:
        """Describe an approval that the owner can give. `per_site` says what a waiver would expose in its milder form."""
        assert pending.kind is not None
        devices = pending.others
        if pending.kind == ApprovalKind.LOST_DEVICE:
            devices = {get_owner(lost) for _, lost in pending.lost}
        rows = None
        if pending.kind == ApprovalKind.CORRECTION and pending.change is not None:
            rows = count_exposed_rows(pending.change)
        return {
            "kind": pending.kind.value,
            "exposes": self.describe_exposure(pending),
            "rows": rows,
            "per_site": PER_SITE_EXPOSURE if pending.waivers else None,
            "devices": self._list_names(devices),
            "next": self._format_command(scope, "approve"),
        }

    def _describe_block(self, state: ScopeState, approval: dict[str, Any] | None, now: float) -> dict[str, Any] | None:
        block = self._find_block(state, now)
        if block is None:
            return None
        earlier = sorted({self.get_name(scope) for scope in state.decision.earlier})
        why, command = self._explain(state, block, now)
        if earlier:
            why += f" (the same rows were used in {join_names(earlier)})"
        if approval is not None:
            command = approval["next"]
        return Blocker(block.cause.value, why, command, self._list_names(block.peers), earlier).to_json()

    def _find_block(self, state: ScopeState, now: float) -> Block | None:
        """Return why a scope cannot aggregate, or None if its model is current or about to be."""
        decision = state.decision
        offers = self._ledger.offers.get(state.terms.scope, {})
        if state.error:
            return Block(LocalCause.STORAGE, (self._context.me,))
        if state.asks_owner:
            return Block(Cause.APPROVAL, (self._context.me,))
        if state.turn is not None or self._is_waiting_for_rows(state):
            return Block(LocalCause.NEW_ROWS, ())
        if decision.cause == Cause.APPROVAL:
            is_settled = state.status != Status.READY or state.request == state.wanted_request
            asked = self._list_asked(state)
            if is_settled and asked:
                return Block(Cause.APPROVAL, asked)
            return None
        inactive = [peer for peer, offer in offers.items() if offer.status in (Status.LEFT, Status.PAUSED)]
        sitting_out = tuple(peer for peer in inactive if _asks_itself(peer, offers[peer]))
        if sitting_out and decision.cause in (Cause.QUORUM, Cause.OFFLINE) and set(sitting_out) <= self._ledger.graph.online:
            return Block(LocalCause.OWN_APPROVAL, sitting_out)
        if decision.cause is not None and decision.cause not in (Cause.LOADING, Cause.WAIVING):
            return Block(decision.cause, decision.peers)
        if now < state.decided_at + PATIENCE_S:
            return None
        return self._find_slow_step(state)

    def _is_waiting_for_rows(self, state: ScopeState) -> bool:
        """Return True if only waivers or fresh rows would allow the update, and no member asks for the waivers."""
        request = state.decision.request
        if not state.waits_for_rows or request is None or not (request.waivers or request.lost):
            return False
        return not self._ledger.is_waiver_requested(state.terms.scope)

    def _find_slow_step(self, state: ScopeState) -> Block | None:
        """Return the step that normally takes a moment, but has not finished."""
        decision = state.decision
        if decision.cause == Cause.LOADING:
            offers = self._ledger.offers[state.terms.scope]
            loading = tuple(peer for peer in decision.peers if offers[peer].status == Status.LOADING)
            if not loading:
                return None
            return Block(Cause.LOADING, loading)
        if decision.cause == Cause.WAIVING:
            return Block(Cause.WAIVING, decision.peers)
        if decision.plan is None:
            return None
        others = tuple(peer for peer in decision.plan.roles if peer != self._context.me)
        if state.failure:
            return Block(LocalCause.FAILED, others)
        return Block(LocalCause.UNREACHABLE, others)

    def _list_asked(self, state: ScopeState) -> tuple[PeerId, ...]:
        """Return the devices whose owners are asked to approve. A device whose added rows wait for more does not ask its owner."""
        request = state.decision.request
        if request is None or request.lost:
            return state.decision.peers
        offers = self._ledger.offers[state.terms.scope]
        quiet = {peer for peer in map(get_owner, request.corrections) if not _asks_itself(peer, offers[peer])}
        return tuple(peer for peer in state.decision.peers if peer not in quiet)

    def _list_uninformed(self, state: ScopeState, peers: tuple[PeerId, ...]) -> list[PeerId]:
        """Return the connected devices from which this device's offer is withheld, because release 0.3.0 cannot decode it."""
        offer = self._ledger.offers[state.terms.scope].get(self._context.me)
        if offer is None or offer.attendance is None:
            return []
        uninformed = []
        for peer in peers:
            links = self._context.links.get_established(peer)
            if any(link.hello is not None and ABSENT_DEVICES not in link.hello.capabilities for link in links):
                uninformed.append(peer)
        return uninformed

    def _explain(self, state: ScopeState, block: Block, now: float) -> Explanation:
        listed = self._list_names(set(block.peers) - {self._context.me})
        if self._context.me in block.peers:
            listed.append("this device")
        names = join_names(listed)
        approve = f"on {names}: {self._format_command(state.terms.scope, 'approve')}"
        match block.cause:
            case Cause.START:
                return self._explain_start(state, now)
            case Cause.QUORUM:
                return self._explain_shortage(state, len(block.peers))
            case Cause.APPROVAL if state.asks_owner and state.choice.change is not None:
                outcome = "sits out" if state.choice.view is None else "contributes its earlier rows"
                return Explanation(f"{describe_change(state.choice.change)}, so this device {outcome} until you approve")
            case Cause.APPROVAL:
                why = f"comparing the next total with earlier ones could reveal data, so it needs approval on {names}"
                if state.decision.can_use_fresh_rows:
                    why += f", or {_describe_batch(state)}"
                uninformed = self._list_uninformed(state, block.peers)
                if uninformed:
                    why += f"; update Chinwag on {join_names(self._list_names(uninformed))}, where the request cannot appear until then"
                return Explanation(why, approve)
            case LocalCause.OWN_APPROVAL:
                return Explanation(
                    f"too few devices can contribute while {names} must approve a small difference from rows released earlier", approve
                )
            case LocalCause.NEW_ROWS if state.turn is not None:
                return Explanation(
                    f"the new rows go to {state.turn.name} first, which reads the same rows and has missed their last update"
                )
            case LocalCause.NEW_ROWS:
                return Explanation(f"the next update waits for {_describe_batch(state)}, so that it reveals no device's rows")
            case Cause.OFFLINE:
                return self._explain_absence(state, block.peers, names)
            case Cause.LOADING:
                return Explanation(f"the rows are still being read on {names}")
            case Cause.WAIVING:
                why = f"the waiver of {names} is not yet confirmed by the other members of the earlier aggregates"
                return Explanation(why, "chinwag peers")
            case LocalCause.FAILED:
                why = f"the last attempt to aggregate with {names} failed and will be repeated: {state.failure}"
                if state.failure == "refused: policy":
                    return Explanation(why, "on each device: chinwag grants")
                return Explanation(why, "chinwag doctor")
            case LocalCause.STORAGE:
                return Explanation(f"the rows cannot be compared with earlier releases: {state.error}", state.advice)
        return Explanation(f"the aggregate with {names} does not start: every device must be connected to every other", "chinwag doctor")

    def _explain_shortage(self, state: ScopeState, count: int) -> Explanation:
        terms = state.terms
        known = self._context.table.supported.get(TaskId(terms.scope))
        why = f"{count} of the {terms.floor} devices that an aggregate needs can contribute"
        accept = self._format_command(terms.scope, terms.noun, "accept")
        command = f"on another device: {accept}"
        if known is not None and known.task.cluster:
            why += f" in cluster {known.task.cluster}"
            command += f" --cluster {shlex.quote(known.task.cluster)}"
        elif known is not None and known.other_clusters:
            why += " outside the declared clusters"
            command = f"{accept} --cluster NAME"
        if not terms.is_study and terms.min_rows > 1:
            why += f" (each needs {terms.min_rows} training rows)"
        number, _ = self._ledger.get_latest(terms.scope)
        if number:
            why += "; until there are more, the model stays as it is"
        return Explanation(why, command)

    def _explain_absence(self, state: ScopeState, peers: tuple[PeerId, ...], names: str) -> Explanation:
        offline = [peer for peer in peers if peer not in self._ledger.graph.online]
        if not offline:
            why = f"the next aggregate is waiting for {names} (paused, or unable to read its rows)"
            return Explanation(why, f"on {names}: chinwag resume")
        later = "after 30 days of absence, the other owners can agree to go on without a device"
        if set(offline) <= self._ledger.absences.revoked:
            return Explanation(f"an aggregate without {names} (revoked) could expose its data and needs new rows; {later}")
        offline = [peer for peer in offline if peer not in self._ledger.absences.revoked]
        names = join_names(self._list_names(offline))
        # A device that is connected but takes no part in the ledger runs a release without it.
        outdated = [peer for peer in offline if self._context.view.is_linked(peer)]
        if outdated:
            return Explanation(f"{names} must approve the next aggregate", f"update Chinwag on {join_names(self._list_names(outdated))}")
        why = f"the next aggregate is waiting for {names} (offline)"
        if state.decision.can_use_fresh_rows:
            why += f", or for {_describe_batch(state)}"
        else:
            why += f"; {later}"
        return Explanation(why, f"on {names}: chinwag start")

    def _explain_start(self, state: ScopeState, now: float) -> Explanation:
        terms = state.terms
        offers = self._ledger.offers[terms.scope]
        accepted = {peer for peer in state.decision.peers if peer in offers}
        paused = accepted & self._ledger.graph.online
        known = self._context.table.supported.get(TaskId(terms.scope))
        accept = self._format_command(terms.scope, terms.noun, "accept")
        if known is not None and known.task.cluster:
            accept += " --cluster NAME"
        steps = [
            (set(state.decision.peers) - accepted, "accept and be online", accept),
            (accepted - paused, "come back online", "chinwag start"),
            (paused, "resume", "chinwag resume"),
        ]
        needed = [(join_names(self._list_names(peers)), step, command) for peers, step, command in steps if peers]
        why = "the first aggregate is waiting " + " and ".join(f"for {names} to {step}" for names, step, _ in needed)
        if math.isfinite(terms.start_by):
            why += f", for up to {math.ceil((terms.start_by - now) / 3600)} h more"

        ready = [peer for peer, offer in offers.items() if offer.status == Status.READY and peer not in accepted]
        if len(ready) < terms.floor:
            names, _, command = needed[0]
            return Explanation(why, f"on {names}: {command}")
        command = self._format_command(terms.scope, terms.noun, "start")
        if known is None or known.task.author == self._context.me:
            return Explanation(why, command)
        return Explanation(why, f"on {self._context.view.name(PeerId(known.task.author))}: {command}")

    def _format_command(self, scope: bytes, *words: str) -> str:
        return " ".join(["chinwag", *words, format_reference(self.get_name(scope), scope)])

    def _list_names(self, peers: Iterable[PeerId]) -> list[str]:
        return sorted(self._context.view.name(peer) for peer in peers)
