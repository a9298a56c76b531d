"""User-facing reports of why a task or study cannot aggregate, what an approval would expose, and which command to run."""

from __future__ import annotations

import math
import shlex
from collections.abc import Iterable
from typing import TYPE_CHECKING, Any, Final

from protocol.identity import PeerId
from protocol.release_rule.statements import Offer, get_owner

from ..events import TaskId
from ..tasks.activity import Blocker
from ..tasks.references import format_reference
from .exposure_text import PER_SITE_EXPOSURE, WAIVER_EXPOSURE, count_exposed_rows, describe_change, describe_correction
from .ledger import Dataset
from .owner_approvals import PendingApproval
from .scope_state import ScopeState

if TYPE_CHECKING:
    from .ledger_state import LedgerState

PATIENCE_S: Final = 10.0
"""Seconds for which loading rows or agreeing on an aggregate may take before the scope is reported as blocked."""


def join_names(names: Iterable[str]) -> str:
    *first, last = list(names) or ["another device"]
    return f"{', '.join(first)} and {last}" if first else last


def _asks_itself(peer: PeerId, offer: Offer) -> bool:
    """Return True if a device's offer says that its own owner is asked to approve a correction."""
    return offer.request is not None and peer in map(get_owner, offer.request.corrections)


class LedgerReporter:
    """Explains blocked aggregates and approval requests, as JSON values for `chinwag status`, the web page and notebooks."""

    def __init__(self, ledger: LedgerState) -> None:
        self._ledger, self._context = ledger, ledger.context

    def get_name(self, scope: bytes) -> str:
        table = self._context.table
        known = table.get(TaskId(scope)) or next((each for each in table.supported.values() if scope in each.other_clusters), None)
        return self._ledger.scopes[scope].terms.name if scope in self._ledger.scopes else known.task.name if known else scope.hex()[:8]

    def describe(self, scope: bytes, now: float) -> dict[str, Any]:
        ledger = self._ledger
        state, dataset, (number, members) = ledger.scopes.get(scope), ledger.datasets.by_scope.get(scope), ledger.get_latest(scope)
        approval = self._describe_approval(scope)
        is_included = self._context.me in members
        is_concerned = state is not None and (state.status == "ready" or (state.status == "left" and is_included))
        return {
            "blocked": self._describe_block(state, approval, now) if state is not None and is_concerned else None,
            "approval": approval,
            "contributors": self._list_names(members),
            "is_included": is_included,
            "is_current": state is not None and state.is_current and state.record.number == number,
            "snapshot": self._describe_snapshot(dataset, state) if dataset is not None else None,
        }

    def _describe_snapshot(self, dataset: Dataset, state: ScopeState | None) -> dict[str, Any]:
        has_copy = dataset.record.has_copy or (state is not None and bool(state.report.get("has_current_copy")))
        waiting_rows = state.choice.waiting_rows if state is not None and state.status != "left" else 0
        is_waived = dataset.record.stage == "waived" and dataset.policy == "immediate"
        return {"has_copy": has_copy, "is_waived": is_waived, "policy": dataset.policy, "waiting_rows": waiting_rows}

    def describe_exposure(self, pending: PendingApproval) -> str:
        """Return a warning that tells the device's owner what data other members could infer if a blocked aggregation is approved."""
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
        return None if pending is None or pending.kind is None else self.describe_request(scope, pending)

    def describe_request(self, scope: bytes, pending: PendingApproval) -> dict[str, Any]:
        """Describe an approval that the owner can give. `per_site` says what a waiver would expose in its milder form."""
        devices = {get_owner(lost) for _, lost in pending.lost} if pending.kind == "lost-device" else pending.others
        return {
            "kind": pending.kind,
            "exposes": self.describe_exposure(pending),
            "rows": count_exposed_rows(pending.change) if pending.kind == "correction" and pending.change is not None else None,
            "per_site": PER_SITE_EXPOSURE if pending.waivers else None,
            "devices": self._list_names(devices),
            "next": self._format_command(scope, "approve"),
        }

    def _describe_block(self, state: ScopeState, approval: dict[str, Any] | None, now: float) -> dict[str, Any] | None:
        if (found := self._find_cause(state, now)) is None:
            return None
        cause, peers = found
        earlier = sorted({self.get_name(scope) for scope in state.decision.earlier})
        why, command = self._explain(state, cause, peers, now)
        if earlier:
            why += f" (the same rows were used in {join_names(earlier)})"
        command = approval["next"] if approval is not None else command
        return Blocker(cause, why, command, self._list_names(peers), earlier).to_json()

    def _find_cause(self, state: ScopeState, now: float) -> tuple[str, tuple[PeerId, ...]] | None:
        """Return why a task cannot aggregate and the devices concerned, or None if its model is current or about to be."""
        decision, offers = state.decision, self._ledger.offers.get(state.terms.scope, {})
        if state.error:
            return "storage", (self._context.me,)
        if state.asks_owner:
            return "approval", (self._context.me,)
        if decision.cause == "approval":
            is_settled = state.status != "ready" or state.request == state.wanted_request
            asked = self._list_asked(state)
            return ("approval", asked) if is_settled and asked else None
        sitting_out = tuple(peer for peer, offer in offers.items() if offer.status in ("left", "paused") and _asks_itself(peer, offer))
        if sitting_out and decision.cause in ("quorum", "offline") and set(sitting_out) <= self._ledger.graph.online:
            return "own-approval", sitting_out
        if decision.cause is not None and decision.cause not in ("loading", "waiving"):
            return decision.cause, decision.peers
        if now < state.decided_at + PATIENCE_S:
            return None
        if decision.cause == "loading":
            loading = tuple(peer for peer in decision.peers if offers[peer].status == "loading")
            return ("loading", loading) if loading else None
        if decision.cause == "waiving":
            return "waiving", decision.peers
        if decision.plan is None:
            return None
        return "failed" if state.failure else "unreachable", tuple(peer for peer in decision.plan.roles if peer != self._context.me)

    def _list_asked(self, state: ScopeState) -> tuple[PeerId, ...]:
        """Return the devices whose owners are asked to approve. A device whose added rows wait for more does not ask its owner."""
        request = state.decision.request
        if request is None or request.lost:
            return state.decision.peers
        offers = self._ledger.offers[state.terms.scope]
        quiet = {peer for peer in map(get_owner, request.corrections) if not _asks_itself(peer, offers[peer])}
        return tuple(peer for peer in state.decision.peers if peer not in quiet)

    def _explain(self, state: ScopeState, cause: str, peers: tuple[PeerId, ...], now: float) -> tuple[str, str | None]:
        """Return a sentence that explains why a task is blocked, and the command that resolves it, if any."""
        scope = state.terms.scope
        names = join_names([*self._list_names(set(peers) - {self._context.me}), *(["this device"] if self._context.me in peers else [])])
        match cause:
            case "start":
                return self._explain_start(state, now)
            case "quorum":
                return self._explain_shortage(state, len(peers))
            case "approval" if state.asks_owner and state.choice.change is not None:
                outcome = "sits out" if state.choice.view is None else "contributes its earlier rows"
                return f"{describe_change(state.choice.change)}, so this device {outcome} until you approve", None
            case "own-approval":
                why = f"too few devices can contribute while {names} must approve a small change to its own rows"
                return why, f"on {names}: {self._format_command(scope, 'approve')}"
            case "approval":
                why = f"comparing the next total with earlier ones could reveal data, so it needs approval on {names}"
                return why + self._describe_alternative(state), f"on {names}: {self._format_command(scope, 'approve')}"
            case "offline":
                return self._explain_absence(peers, names)
            case "loading":
                return f"the rows are still being read on {names}", None
            case "waiving":
                return f"the waiver of {names} is not yet confirmed by the other members of the earlier aggregates", "chinwag peers"
            case "failed":
                is_refused = state.failure == "refused: policy"
                why = f"the last attempt to aggregate with {names} failed and will be repeated: {state.failure}"
                return why, "on each device: chinwag grants" if is_refused else "chinwag doctor"
            case "storage":
                return f"the rows cannot be compared with earlier releases: {state.error}", state.report.get("next")
        return f"the aggregate with {names} does not start: every device must be connected to every other", "chinwag doctor"

    def _explain_shortage(self, state: ScopeState, count: int) -> tuple[str, str]:
        terms, known = state.terms, self._context.table.supported.get(TaskId(state.terms.scope))
        why = f"{count} of the {terms.floor} devices that an aggregate needs can contribute"
        accept = self._format_command(terms.scope, terms.noun, "accept")
        command = f"on another device: {accept}"
        if known is not None and (cluster := known.task.cluster):
            why, command = f"{why} in cluster {cluster}", f"{command} --cluster {shlex.quote(cluster)}"
        elif known is not None and known.other_clusters:
            why, command = f"{why} outside the declared clusters", f"{accept} --cluster NAME"
        if terms.noun == "task" and terms.min_rows > 1:
            why += f" (each needs {terms.min_rows} training rows)"
        stays = "; until there are more, the model stays as it is" if self._ledger.get_latest(terms.scope)[0] else ""
        return why + stays, command

    def _describe_alternative(self, state: ScopeState) -> str:
        """Return the end of a status message, saying how many new rows would unblock a task without a privacy approval, or "" if none
        would.
        """
        terms, graph = state.terms, self._ledger.graph
        ready = graph.resolve_all(peer + terms.scope for peer, offer in self._ledger.offers[terms.scope].items() if offer.status == "ready")
        if not terms.sums_subsets:
            return f", or {terms.min_rows} new rows on each of {terms.quorum} devices" if terms.is_batched else ""
        return "" if not terms.is_batched or ready & graph.begun else f", or {terms.min_rows} new rows on every device"

    def _explain_absence(self, peers: tuple[PeerId, ...], names: str) -> tuple[str, str | None]:
        later = "after 30 days of absence, the other owners can agree to go on without a device"
        if offline := [peer for peer in peers if peer not in self._ledger.graph.online]:
            if set(offline) <= self._ledger.absences.revoked:
                return f"an aggregate without {names} (revoked) could expose its data and needs new rows; {later}", None
            if outdated := [peer for peer in offline if self._context.view.is_linked(peer)]:
                return f"{names} must approve the next aggregate", f"update Chinwag on {join_names(self._list_names(outdated))}"
            return f"the next aggregate is waiting for {names} (offline); {later}", f"on {names}: chinwag start"
        return f"the next aggregate is waiting for {names} (paused, or unable to read its rows)", f"on {names}: chinwag resume"

    def _explain_start(self, state: ScopeState, now: float) -> tuple[str, str]:
        terms, offers = state.terms, self._ledger.offers[state.terms.scope]
        accepted = {peer for peer in state.decision.peers if peer in offers}
        paused = accepted & self._ledger.graph.online
        known = self._context.table.supported.get(TaskId(terms.scope))
        option = " --cluster NAME" if known is not None and known.task.cluster else ""
        accept = self._format_command(terms.scope, terms.noun, "accept") + option
        steps = [
            (set(state.decision.peers) - accepted, "accept and be online", accept),
            (accepted - paused, "come back online", "chinwag start"),
            (paused, "resume", "chinwag resume"),
        ]
        needed = [(join_names(self._list_names(peers)), step, command) for peers, step, command in steps if peers]
        why = "the first aggregate is waiting " + " and ".join(f"for {names} to {step}" for names, step, _ in needed)
        why += f", for up to {math.ceil((terms.start_by - now) / 3600)} h more" if math.isfinite(terms.start_by) else ""
        if sum(offer.status == "ready" and peer not in accepted for peer, offer in offers.items()) < terms.floor:
            return why, f"on {needed[0][0]}: {needed[0][2]}"
        command = self._format_command(terms.scope, terms.noun, "start")
        if known is None or known.task.author == self._context.me:
            return why, command
        return why, f"on {self._context.view.name(PeerId(known.task.author))}: {command}"

    def _format_command(self, scope: bytes, *words: str) -> str:
        return " ".join(["chinwag", *words, format_reference(self.get_name(scope), scope)])

    def _list_names(self, peers: Iterable[PeerId]) -> list[str]:
        return sorted(self._context.view.name(peer) for peer in peers)
