"""REST endpoints for the answer that all devices of the network have one owner."""

from __future__ import annotations

from typing import TYPE_CHECKING

from starlette.requests import Request

from ...home.own_devices import FORM, LABEL, UPDATES, owns_all_devices, record_own_devices
from ...schemas.responses import ResponseModel
from ..routing import ApiRoute, json_route
from .default_updates import save_default_updates

if TYPE_CHECKING:
    from ...daemon.process_lifecycle import Daemon


class OwnDevices(ResponseModel, frozen=True):
    """Whether the owner has agreed to the `form` with this `label` in the current network.

    `inviter` is the id of the device that should then get standing consent, or null on the founder,
    whose invites should pass on the right to invite.
    """

    is_agreed: bool
    label: str
    form: list[str]
    inviter: str | None


def routes(daemon: Daemon) -> list[ApiRoute]:
    async def get_answer(request: Request) -> OwnDevices:
        """Tell whether the owner has said that all devices are theirs, and what that permits."""
        identity = daemon.identity
        inviter = None
        if not identity.may_make_inviters:
            inviter = identity.certificate.invited_by.hex()
        return OwnDevices(owns_all_devices(daemon.home), LABEL, list(FORM), inviter)

    async def agree(request: Request) -> OwnDevices:
        """Record that all devices have one owner, and make updates immediate by default."""
        save_default_updates(daemon, UPDATES)
        record_own_devices(daemon.home)
        return await get_answer(request)

    command = "chinwag setup --mine"
    return [
        json_route("GET", "/own-devices", get_answer, command=command),
        json_route("POST", "/own-devices", agree, command=command),
    ]
