"""REST endpoints that let a phone open the page, and that list and end the sessions of phones."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

from starlette.requests import Request
from starlette.routing import Route

from ...local_api.api_client import ControlError, Exit
from ..auth import NotFound
from ..file_access import require_owner
from ..phone_sessions import CODE_TTL_S, PhoneSession, PhoneSessions
from ..responses import ResponseModel
from ..routing import json_route
from .invites import encode_qr

if TYPE_CHECKING:
    from ...daemon.process_lifecycle import Daemon


class PhoneLink(ResponseModel, frozen=True):
    """A link that logs in one phone within `valid_s` seconds, and its QR code as rows in
    hexadecimal. `warning` prepares the owner for the browser's warning about the certificate, whose
    SHA-256 hash is `fingerprint`.
    """

    url: str
    valid_s: int
    qr: list[str]
    warning: str
    fingerprint: str


class Phones(ResponseModel, frozen=True):
    """The sessions of phones. `port` is null while access is off."""

    port: int | None
    sessions: list[PhoneSession]


def routes(daemon: Daemon, phones: PhoneSessions) -> list[Route]:
    async def list_phones(request: Request) -> Phones:
        """List the phones that are logged in."""
        return Phones(phones.port, phones.sessions)

    async def create_link(request: Request) -> PhoneLink:
        """Serve the page to the local network over HTTPS, and create a single-use link to it."""
        from ..phone_certificate import read_fingerprint

        require_owner(request)
        address = _find_address(daemon)
        code = await phones.create_code(address)
        url = f"https://{address}:{phones.port}/#t={code}"
        warning = (
            "The browser will warn that the connection is not private, because this device made "
            f"its own certificate. Choose “Advanced” or “Show Details”, and go on to {address}."
        )
        qr = await asyncio.to_thread(encode_qr, url)
        return PhoneLink(url, CODE_TTL_S, qr, warning, read_fingerprint(phones.certificate))

    async def end_session(request: Request) -> Phones:
        """End the session of one phone."""
        reference = request.path_params["id"]
        matches = [session for session in phones.sessions if session.id == reference]
        if not matches:
            problem = f"No phone has the session {reference[:64]!r}."
            raise NotFound(problem, "chinwag open --list-phones")
        phones.end(matches[0])
        return await list_phones(request)

    async def switch_off(request: Request) -> Phones:
        """End the sessions and links of all phones, and close their port."""
        phones.switch_off()
        return await list_phones(request)

    command = "chinwag open"
    return [
        json_route("GET", "/phones", list_phones, command=f"{command} --list-phones"),
        json_route("POST", "/phones/link", create_link, command=f"{command} --phone"),
        json_route("POST", "/phones/off", switch_off, command=f"{command} --phone-off"),
        json_route("POST", "/phones/{id}/end", end_session, command=f"{command} --end-phone"),
    ]


def _find_address(daemon: Daemon) -> str:
    """Return the IPv4 address that the device advertises first."""
    for address in daemon.addresses():
        if not address.startswith("["):
            return address.rpartition(":")[0]
    problem = "This device has no IPv4 address that a phone could reach."
    raise ControlError(problem, "chinwag doctor", Exit.UNREACHABLE)
