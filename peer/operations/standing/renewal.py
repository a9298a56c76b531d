"""The effect of a new standing grant on the tasks and studies that are running already."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from ...home.standing_grants import StandingGrant
from ...schemas.responses.standing_grants import UncoveredWork
from ...status.references import format_reference
from .requests import OwnerRequest

if TYPE_CHECKING:
    from ...consent.standing_consent import StandingTerms
    from ...daemon.process_lifecycle import Daemon
    from .acceptor import StandingAcceptor


@dataclass
class Renewal:
    """A device's running work on one dataset, divided by what a new standing grant does to it.

    `moved` continues under the new grant. `uncovered` was accepted by standing consent and exceeds
    the new limits. `kept` names the rest.
    """

    moved: list[OwnerRequest] = field(default_factory=list)
    uncovered: list[UncoveredWork] = field(default_factory=list)
    kept: list[str] = field(default_factory=list)


def plan_renewal(
    daemon: Daemon,
    acceptor: StandingAcceptor,
    terms: StandingTerms,
    grants: Sequence[StandingGrant],
) -> Renewal:
    """Decide what a new standing grant with these terms does, given the stored `grants`."""
    earlier = [grant for grant in grants if grant.has_subject_of(terms)]
    replaced = _list_replaced(earlier)
    uses = {use.id: use for use in daemon.datasets.list_uses()}
    renewal = Renewal()
    for request in acceptor.list_requests():
        use = uses.get(request.id.hex())
        if use is None or request.author != terms.device or request.has_expired():
            continue
        dataset = daemon.datasets.registry.find(use.source)
        is_same_dataset = dataset is not None and dataset.id == terms.dataset
        origin = next((grant for grant in reversed(earlier) if request.runs_under(grant)), None)
        excess: str | None = "it reads another dataset"
        if is_same_dataset:
            excess = acceptor.find_excess(terms, request, dict(use.mapping))
        if origin is not None and excess is not None:
            command = f"{use.leave_command} {format_reference(use.name, use.id)}"
            work = UncoveredWork(
                use.id, use.name, request.kind, request.collection, excess, command
            )
            renewal.uncovered.append(work)
        elif origin is not None and origin in replaced and request.ends_with(origin):
            renewal.moved.append(request)
        elif is_same_dataset:
            renewal.kept.append(use.name)
    return renewal


def _list_replaced(earlier: Sequence[StandingGrant]) -> list[StandingGrant]:
    """Return the latest grant and those that it has replaced in turn. A grant that the owner has
    revoked is not renewed.
    """
    replaced = []
    replaced_at = None
    for grant in reversed(earlier):
        if grant.revoked_at != replaced_at:
            break
        replaced.append(grant)
        replaced_at = grant.statement.at
    return replaced
