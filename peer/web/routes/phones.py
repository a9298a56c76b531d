"""REST endpoints that let a phone open the page, and that list and end the sessions of phones."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import TYPE_CHECKING

from starlette.requests import Request
from starlette.routing import Route

from ...discovery.interfaces import Interface, read_interfaces
from ...schemas.responses import ResponseModel
from ...text.errors import ControlError, Exit, NotFound
from ..file_access import require_owner
from ..phone_sessions import CODE_TTL_S, PhoneSession, PhoneSessions
from ..routing import json_route
from .invites import encode_qr

if TYPE_CHECKING:
    from ...daemon.process_lifecycle import Daemon


class PhoneLink(ResponseModel, frozen=True):
    """A link that logs in one phone within `valid_s` seconds, and its QR code as rows in
    hexadecimal. `warning` prepares the owner for the browser's warning about the certificate, whose
    SHA-256 hash is `fingerprint`. `other_urls` hold the same code for the device's other networks.
    """

    url: str
    valid_s: int
    qr: list[str]
    warning: str
    fingerprint: str
    other_urls: list[str]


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
        interfaces = await asyncio.to_thread(read_interfaces)
        hosts = order_addresses(daemon.addresses(), interfaces)
        code = await phones.create_code(*hosts)
        url, *other_urls = (f"https://{host}:{phones.port}/#t={code}" for host in hosts)
        warning = (
            "The browser will warn that the connection is not private, because this device made "
            f"its own certificate. Choose “Advanced” or “Show Details”, and go on to {hosts[0]}."
        )
        qr = await asyncio.to_thread(encode_qr, url)
        fingerprint = read_fingerprint(phones.certificate)
        return PhoneLink(url, CODE_TTL_S, qr, warning, fingerprint, other_urls)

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


def order_addresses(advertised: Sequence[str], interfaces: Sequence[Interface]) -> list[str]:
    """Return the IPv4 hosts of a device's addresses. Raises ControlError if there are none.

    Those on the default route come first, because a phone is rarely on a network of cameras.
    """
    hosts = [each.rpartition(":")[0] for each in advertised if not each.startswith("[")]
    if not hosts:
        problem = "This device has no IPv4 address that a phone could reach."
        raise ControlError(problem, "chinwag doctor", Exit.UNREACHABLE)
    routed = [each for each in interfaces if each.has_default_route]
    preferred = {str(network.ip) for each in routed for network in each.networks}
    return sorted(hosts, key=lambda host: host not in preferred)
