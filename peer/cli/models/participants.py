"""The names of the devices behind a stored model, for its model card."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

from protocol.membership.identity import PeerId, format_short_id
from protocol.membership.peer_records import open_record

from ...client import routes
from ...client.models import StoredModel
from ...core.persisted_records import Saved
from ...core.tasks.owner_decision import OwnerDecision
from ...home.config import Home, load_config, load_identity
from ...local_api.api_client import Control
from ...text.errors import ControlError


def load_device_names(home: Path, saved: Saved) -> dict[bytes, str]:
    """Return the name of every known device by its id.

    A running daemon is asked too, because it writes other devices' records to the store only after
    a delay.
    """
    names: dict[bytes, str] = {}
    for card in saved.records.values():
        peer, record = open_record(card)
        names[peer] = saved.names.get(peer, record.name)
    with suppress(ControlError):
        for member in routes.STATUS.call(Control.of(home), timeout_s=2.0).members or ():
            names[bytes.fromhex(member.id)] = member.name
    names[load_identity(Home(home)).peer] = load_config(Home(home)).peer.name
    return names


def list_participants(
    home: Path, stored: StoredModel, names: Mapping[bytes, str]
) -> list[dict[str, str]]:
    """Return the id, short id and name of each device that took part in a model, starting with this
    one.

    A secure aggregate and a kept model list their contributors. Otherwise, they are taken to be the
    devices that have accepted the task.
    """
    own = load_identity(Home(home)).peer
    listed = stored.result.facts.get("contributors", ())
    if stored.kept is not None:
        listed = stored.kept.contributors
    peers = [PeerId(bytes.fromhex(peer)) for peer in listed]
    if not peers:
        if stored.saved.tasks[stored.task_id].decision == OwnerDecision.ACCEPTED:
            peers.append(own)
        for card in stored.saved.records.values():
            peer, record = open_record(card)
            if bytes(stored.task_id) in record.tasks and peer != own:
                peers.append(peer)
    peers.sort(key=lambda peer: peer != own)
    return [
        {
            "id": peer.hex(),
            "short": format_short_id(peer),
            "name": names.get(peer, format_short_id(peer)),
        }
        for peer in peers
    ]
