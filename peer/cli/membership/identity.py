"""The `chinwag identity` command, which moves a peer's private key, certificates and models to
another computer.
"""

from __future__ import annotations

from pathlib import Path

import click

from ...local_api.api_client import Control
from ...terminal.output import get_output
from ..root_command import Group
from ..system.start import stop_daemon


@click.group(cls=Group, short_help="Move this peer to another device.")
def identity() -> None:
    """Manage the key and certificates that identify this peer."""


@identity.command()
@click.option(
    "--to",
    "target",
    type=click.Path(path_type=Path, file_okay=False),
    help="On the old device: a new folder to export to, e.g. on a USB drive.",
)
@click.option(
    "--from",
    "source",
    type=click.Path(path_type=Path, file_okay=False, exists=True),
    help="On the new device: the exported folder.",
)
def move(target: Path | None, source: Path | None) -> None:
    """Move this peer and its models to another device.

    The peer is removed from the old device, so that it never runs on both. Data files are not
    moved.
    """
    from ...home import identity_transfer
    from ...home.config import Home, load_identity

    out = get_output()
    home = Home(out.home)
    if (target is None) == (source is None):
        raise click.UsageError(
            "Specify --to FOLDER on the old device, or --from FOLDER on the new one."
        )
    if target is not None:
        folder = target.expanduser().absolute()
        running = Control.find(home.path)
        if running is not None:
            stop_daemon(running)
        with out.busy("moving …"):
            identity_transfer.export_peer(home, folder)
        out.print_result(
            {"left": True, "folder": str(folder)},
            f"This peer was moved from this device to {folder}.",
        )
        out.print_info(
            "Anyone with that folder can impersonate this peer. Do not leave copies of it."
        )
        out.next("chinwag identity move --from FOLDER", "on the new device")
        return
    assert source is not None
    folder = source.expanduser().absolute()
    with out.busy("moving …"):
        identity_transfer.import_peer(home, folder)
    out.print_result(
        {"arrived": True, "peer": load_identity(home).peer.hex()},
        "The peer was moved to this device.",
    )
    out.print_info(
        "If its data file has a different path on this device: chinwag task accept NAME --data FILE"
    )
    out.next("chinwag start")
