"""The options of `chinwag open` that connect a phone, and that list and end phones' sessions."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path

from ...client import routes
from ...client.responses import unwrap_response
from ...home.phone_files import delete_phone_files
from ...local_api.api_client import Control
from ...terminal.output import CommandOutput, format_time
from ...text.formatting import format_duration


def connect_phone(out: CommandOutput, control: Control) -> None:
    """Print a link that logs in one phone, with its QR code."""
    from ..membership.invites import render_qr_code

    link = routes.NEW_PHONE_LINK.call(control)
    out.print_info(
        "Scan this code with a phone on the same network.",
        link.warning,
        f"To be sure, compare its SHA-256 fingerprint: {link.fingerprint}",
        "",
    )
    out.print_result(unwrap_response(link), *render_qr_code(out, link.url), "", link.url)
    if link.other_urls:
        out.print_info("From this device's other networks, use:", *link.other_urls)
    out.print_info(
        f"The code works once, for {format_duration(link.valid_s)}. Whoever scans it can use this "
        "device's page.",
        "If the page does not load, a firewall may block its port. See: chinwag doctor",
    )
    if link.url.startswith("https://127."):
        out.note("This device is on no network, so no phone can reach it. See: chinwag doctor")
    out.next("chinwag open --phone-off", "to log out all phones and close the port")


def manage_phones(out: CommandOutput, ended: str | None, *, ends_access: bool) -> None:
    """End one session or all access if asked to, and print the remaining sessions."""
    if ends_access and Control.find(out.home) is None and _end_access_if_stopped(out.home):
        out.print_result({"port": None, "sessions": []}, "Access from phones is off.")
        return
    control = Control.of(out.home)
    if ends_access:
        phones = routes.END_PHONE_ACCESS.call(control)
    elif ended is not None:
        phones = routes.END_PHONE_SESSION.call(control, ended)
    else:
        phones = routes.PHONES.call(control)
    if phones.port is None:
        out.print_result(unwrap_response(phones), "Access from phones is off.")
        return
    rows = [["id", "system", "address", "since"]]
    for session in phones.sessions:
        rows.append([session.id, session.system, session.address, format_time(session.since)])
    lines = out.table(rows) if phones.sessions else ["No phone is logged in."]
    out.print_result(unwrap_response(phones), f"Access is on, at port {phones.port}.", *lines)
    if phones.sessions:
        out.next("chinwag open --end-phone ID", "to end one session")


def _end_access_if_stopped(home: Path) -> bool:
    """Switch access off and return True, unless a daemon is running or there is no peer."""
    from ...home.config import Home
    from ...home.database import StoreBusy, acquire_writer_lock

    if not Home(home).identity.exists():
        return False
    # A daemon that is too busy to answer still holds the lock, and would keep its port open.
    try:
        with closing(acquire_writer_lock(home)):
            delete_phone_files(home)
    except StoreBusy:
        return False
    return True
