"""Requests about standing consent."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from ..api_client import Control, ControlError, Exit
from .responses import decode_response

if TYPE_CHECKING:
    from ..web.responses.standing_grants import StandingGrantSummary


def revoke_grants(control: Control, device: str, dataset: str | None, *, leave: bool) -> list[StandingGrantSummary]:
    """Revoke the standing grants of a device, given its name or id, and return them. Raises ControlError if it has none."""
    revoked = []
    for grant in find_grants(control, device):
        terms = grant.terms
        has_effect = grant.state != "revoked" or bool(grant.running)
        if has_effect and dataset in (None, terms.dataset, terms.dataset_name):
            revoked.append(control.post(f"/standing-grants/{grant.id}/revoke", {"leave": leave}))
    if not revoked:
        scope = f" for {dataset}" if dataset else ""
        raise ControlError(f"{device} has no standing consent{scope}.", "chinwag grants", Exit.USAGE)
    return _decode_grants(revoked)


def find_grants(control: Control, device: str) -> list[StandingGrantSummary]:
    """Return the standing grants of a device, given its name or id."""
    grants = _decode_grants(fetch_standing_grants(control))
    if not grants:
        return []
    references = {peer["id"] for peer in control.get("/peers")["peers"] if device in (peer["name"], peer["short"])}
    references.add(device)
    return [grant for grant in grants if grant.terms.device in references or grant.terms.device_name == device]


def _decode_grants(grants: object) -> list[StandingGrantSummary]:
    from ..web.responses.standing_grants import StandingGrantSummary

    return decode_response(grants, list[StandingGrantSummary])


def fetch_standing_grants(control: Control) -> list[dict[str, Any]]:
    """Fetch all standing grants. The daemon of a release without standing consent has none."""
    try:
        standing: list[dict[str, Any]] = control.get("/standing-grants")["grants"]
    except ControlError as error:
        if error.exit != Exit.USAGE:
            raise
        return []
    return standing
