"""The daemon's view of the network, on which the defaults of a new task depend."""

from __future__ import annotations

from pathlib import Path

from ..drafting.network_view import NetworkView
from ..home.config import Home, load_default_privacy
from ..home.default_updates import load_default_updates
from ..home.own_devices import owns_all_devices
from ..local_api.api_client import Control
from . import routes
from .responses import unwrap_response


def fetch_network_view(control: Control, path: Path) -> NetworkView:
    """Return the members, the open invites and the owner's defaults of the device whose home folder
    is `path`.
    """
    # The invites come first, so that a device that joins between the two requests is not missed.
    invites = routes.INVITES.call(control).invites
    status = routes.STATUS.call(control)
    cards = [unwrap_response(card) for card in routes.TASKS.call(control).tasks]
    home = Home(path)
    return NetworkView.from_status(
        unwrap_response(status),
        cards,
        invited_devices=sum(invite.devices or 0 for invite in invites),
        default_privacy=load_default_privacy(home),
        default_updates=load_default_updates(home),
        is_mine=owns_all_devices(home),
    )
