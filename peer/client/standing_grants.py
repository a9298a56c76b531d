"""Requests about standing consent."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, NamedTuple

from ..local_api.api_client import Control
from ..text.errors import ControlError, Exit
from . import routes

if TYPE_CHECKING:
    from ..schemas.responses.standing_grants import StandingGrantSummary, UncoveredWork


class GrantLimits(NamedTuple):
    """The limits of a new standing grant, as in `chinwag allow`. `until` is a Unix time, and None
    selects the default.
    """

    source: str | None = None
    columns: list[str] | None = None
    topics: bool | list[str] = False
    updates: str | None = None
    trees: bool = False
    exact_answers: bool = False
    exact_times: bool = False
    epsilon: float | None = None
    noisy_only: bool = False
    until: float | None = None
    no_end: bool = False
    open_tasks: bool = False
    later_columns: bool = False
    use: str | None = None

    def restrict_to(self, draft: StandingGrantSummary) -> GrantLimits:
        """Return limits with the topics or columns that the owner saw, so that a dataset which
        changes meanwhile cannot widen them.
        """
        if draft.terms.topics:
            return self._replace(topics=list(draft.terms.topics))
        return self._replace(columns=list(draft.terms.columns))


def allow_device(
    control: Control, device: str, limits: GrantLimits, *, is_dry_run: bool = False
) -> StandingGrantSummary:
    """Give a device standing consent, or only draft it, and return the grant. Raises
    ControlError.
    """
    body: dict[str, Any] = {
        "device": device,
        "trees": limits.trees,
        "exact_answers": limits.exact_answers,
        "epsilon": limits.epsilon,
    }
    # Null differs from an absent field.
    if limits.exact_times:
        body["exact_times"] = True
    if limits.open_tasks:
        body["open_tasks"] = True
    if limits.later_columns:
        body["later_columns"] = True
    if limits.use is not None:
        body["use"] = limits.use
    if limits.topics:
        body["topics"] = limits.topics
    if limits.source is not None:
        body["source"] = limits.source
    if limits.columns is not None:
        body["columns"] = limits.columns
    if limits.updates is not None or limits.noisy_only:
        body["updates"] = limits.updates
    if limits.until is not None or limits.no_end:
        body["until"] = limits.until
    return post_grant(control, body, is_dry_run=is_dry_run)


def post_grant(
    control: Control, body: dict[str, Any], *, is_dry_run: bool = False
) -> StandingGrantSummary:
    """Send a `NewStandingGrant` request and return the grant. Raises ControlError."""
    if is_dry_run:
        body = body | {"dry_run": True}
    return routes.NEW_STANDING_GRANT.call(control, body=body)


def describe_uncovered_work(work: UncoveredWork) -> str:
    """Say that a task or study goes on beyond the limits of a new grant, and how to leave it."""
    return (
        f"The {work.kind} {work.name} goes on beyond the new limits, because {work.why}. "
        f"To end it: {work.next}"
    )


def revoke_grants(
    control: Control, device: str, dataset: str | None, *, leave: bool
) -> list[StandingGrantSummary]:
    """Revoke the standing grants of a device, given its name or id, and return them. Raises
    ControlError if it has none.
    """
    revoked = []
    for grant in find_grants(control, device):
        terms = grant.terms
        has_effect = grant.state != "revoked" or bool(grant.running)
        if has_effect and dataset in (None, terms.dataset, terms.dataset_name):
            revoked.append(
                routes.REVOKE_STANDING_GRANT.call(control, grant.id, body={"leave": leave})
            )
    if not revoked:
        scope = f" for {dataset}" if dataset else ""
        raise ControlError(
            f"{device} has no standing consent{scope}.", "chinwag grants", Exit.USAGE
        )
    return revoked


def find_grants(control: Control, device: str) -> list[StandingGrantSummary]:
    """Return the standing grants of a device, given its name or id."""
    grants = fetch_standing_grants(control)
    if not grants:
        return []
    references = {
        peer.id for peer in routes.PEERS.call(control).peers if device in (peer.name, peer.short)
    }
    references.add(device)
    return [
        grant
        for grant in grants
        if grant.terms.device in references or grant.terms.device_name == device
    ]


def fetch_standing_grants(control: Control) -> list[StandingGrantSummary]:
    """Fetch all standing grants."""
    return routes.STANDING_GRANTS.call(control).grants
