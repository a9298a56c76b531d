"""The `chinwag open` command, which opens the peer's web page in a browser."""

from __future__ import annotations

import os
import shlex
import sys
from urllib.parse import urlsplit

import click

from ...client import routes
from ...local_api.api_client import Control
from ...terminal.output import CommandOutput, get_output
from ..root_command import Command
from . import phone_access


@click.command("open", cls=Command, short_help="Open this peer's page in the browser.")
@click.option("--no-browser", is_flag=True, help="Print the link only.")
@click.option(
    "--phone",
    "is_for_phone",
    is_flag=True,
    help="Print a QR code that logs in a phone on the same network.",
)
@click.option("--list-phones", "lists_phones", is_flag=True, help="List the phones' sessions.")
@click.option("--end-phone", "ended", metavar="ID", help="End the session of one phone.")
@click.option(
    "--phone-off",
    "ends_access",
    is_flag=True,
    help="End the sessions of all phones, and close their port.",
)
def open_page(
    no_browser: bool, is_for_phone: bool, lists_phones: bool, ended: str | None, ends_access: bool
) -> None:
    """Open this peer's web page, where you can follow training, answer requests and add devices.

    This sets up and starts the peer if necessary, which shares nothing. The link works once, within
    ten minutes, on this computer. Over SSH, the command also prints how to reach it by a tunnel.

    With --phone, the page is also served to the local network over HTTPS, until --phone-off.
    """
    out = get_output()
    n_phone_options = is_for_phone + lists_phones + (ended is not None) + ends_access
    if n_phone_options > 1:
        raise click.UsageError("Give only one of the options for phones.")
    if is_for_phone:
        phone_access.connect_phone(out, _ensure_daemon(out))
        return
    if n_phone_options:
        phone_access.manage_phones(out, ended, ends_access=ends_access)
        return
    control = _ensure_daemon(out)
    link = routes.NEW_PAGE_LINK.call(control).url
    is_shown = not no_browser and not out.is_json and has_display() and open_browser(link)
    tunnel = format_tunnel_command(link)
    out.print_result(
        {"url": link, "is_shown": is_shown, "tunnel": tunnel},
        "The page is open in your browser." if is_shown else link,
    )
    if tunnel is not None:
        out.note("To reach this link from your own computer, run this there and leave it running:")
        out.note(f"  {tunnel}")
        out.note("Then open the link in a browser there. It works once.")
    elif not is_shown:
        out.next("open this link in a browser on this computer", "it works once")
    out.next("chinwag open --phone", "to open the page on a phone")


def format_tunnel_command(link: str) -> str | None:
    """Return the `ssh` command that forwards the port of `link`, or None outside an SSH session."""
    import getpass

    # The variable holds the client's address and port, and then the server's.
    connection = os.environ.get("SSH_CONNECTION", "").split()
    if len(connection) != 4:
        return None
    address, ssh_port = connection[2:]
    page_port = urlsplit(link).port
    words = ["ssh", "-N", "-L", f"{page_port}:127.0.0.1:{page_port}"]
    if ssh_port != "22":
        words += ["-p", ssh_port]
    return shlex.join([*words, f"{getpass.getuser()}@{address}"])


def _ensure_daemon(out: CommandOutput) -> Control:
    """Return a client for the daemon, first creating and starting the peer if necessary. Raise
    ControlError on failure.
    """
    from ...home.config import Home
    from ..membership.init import ensure_peer
    from .start import launch

    home = Home(out.home)
    control = Control.find(home.path)
    if control is not None:
        return control
    if not home.identity.exists():
        ensure_peer(home)
        out.print_info(f"This device is a peer now: its home is {home.path}.")
    launch(out, home)
    return Control.of(home.path)


def has_display() -> bool:
    """Return True if the user has a graphical display and is not connected over SSH."""
    if os.environ.get("SSH_CONNECTION") or os.environ.get("SSH_TTY"):
        return False
    return sys.platform in ("win32", "darwin") or bool(
        os.environ.get("DISPLAY") or os.environ.get("WAYLAND_DISPLAY")
    )


def open_browser(link: str) -> bool:
    """Open `link` in the default browser and return True on success."""
    import webbrowser

    try:
        return webbrowser.open(link)
    except webbrowser.Error:
        return False
