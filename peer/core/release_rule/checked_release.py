"""The one path by which a task or study commits rows to a secure aggregate: check the permit, and
then record the release.
"""

from __future__ import annotations

from collections.abc import Collection

from protocol.release_rule.check import History, check_release
from protocol.release_rule.comparison import Comparison
from protocol.release_rule.origins import OffersByScope
from protocol.release_rule.plans import Permit, Role
from protocol.release_rule.waivers import WaiverGraph

from .scope_state import ScopeState


def check_and_record(
    state: ScopeState,
    permit: Permit,
    session: Collection[bytes],
    graph: WaiverGraph,
    offers: OffersByScope,
) -> None:
    """Record that this device contributes under `permit`. The caller must persist the ledger before
    it sends a masked input.

    Raises
    ------
    ReleaseRefused
        If the release rule forbids the input. Nothing is recorded then.
    """
    history = _build_history(state, graph, offers)
    check_release(permit, session, state.terms, history)
    if state.terms.is_exempt or permit.role == Role.LEAVING:
        return

    is_inherited = permit.view in history.comparison.inherited
    if permit.role == Role.WAIVED:
        # Rows that the per-site policy holds back have passed only by the owner's approval, so
        # their edits count as exposed.
        outcome = history.comparison.site
        is_held_back = (
            history.has_local_rule and outcome is not None and outcome.view != permit.view
        )
        is_correction = is_held_back and permit.view == history.view and history.may_skip_local_rule
        state.datasets.add_release(
            state.terms.scope,
            permit.view,
            None,
            is_correction=is_correction,
            is_inherited=is_inherited,
        )
    else:
        entered = state.dataset.versions
        # Only the first entry reserves a version, so a retry sums the same devices.
        if state.terms.may_sit_out and permit.version and permit.version.id not in entered:
            earlier = (key for key in state.record.reserved if key in entered)
            state.record.reserved = (*earlier, permit.version.id)
            decided = (key for key in state.record.decided if key in state.record.reserved)
            state.record.decided = (*decided, permit.version.id)
        state.datasets.add_release(
            state.terms.scope,
            permit.view,
            permit.version,
            is_correction=permit.role == Role.CORRECTION,
            is_inherited=is_inherited,
        )


def _build_history(state: ScopeState, graph: WaiverGraph, offers: OffersByScope) -> History:
    dataset = state.dataset
    comparison = Comparison()  # A comparison of other rows says nothing about these.
    if state.compared is not None and state.compared.view == state.view:
        comparison = state.comparison
    return History(
        stage=dataset.record.stage,
        has_local_rule=dataset.policy.has_local_rule,
        highest=dataset.record.highest,
        entered=dataset.versions.keys(),
        closed=dataset.list_closed(state.terms),
        corrected=dataset.list_corrected(),
        released_views={release.view for release in dataset.releases},
        view=state.view,
        comparison=comparison,
        is_compared=state.compared == (state.view, dataset.revision),
        may_correct=state.terms.policy.reveals_edits
        or state.record.approves_correction(state.view),
        may_skip_local_rule=state.record.approves_correction(state.view),
        graph=graph,
        offers=offers,
    )
