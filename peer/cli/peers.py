"""The `chinwag peers` command, which lists the other members and how each is reached."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING

import click
import msgspec

from ..client import routes
from ..client.responses import unwrap_response
from ..doctor.members import MemberTable
from ..local_api.api_client import Control
from ..terminal.output import CommandOutput, get_output, truncate_text
from ..text.formatting import format_duration
from .root_command import Command

if TYPE_CHECKING:
    from ..web.routes.devices import Peer

MAX_UNREACHABLE_SHOWN = 5
"""Maximum number of unreachable peers to explain. When there are more, they usually share one
cause.
"""

STATES = ("live", "quiet", "lost", "revoked")


@click.command(cls=Command, short_help="List the other peers and how each is reached.")
def peers() -> None:
    """List the other peers, how each is reached and when it was last seen."""
    out = get_output()
    response = routes.PEERS.call(Control.of(out.home))
    now = time.time()
    if response.peers:
        rows = [
            ["peer", "id", "", "reached", "heard", "exchanges", "shares", "version", "addresses"]
        ]
        table = msgspec.convert(unwrap_response(response), MemberTable)
        paths = {member.id: table.describe_route(member) for member in table.connected}
        rows += [
            _format_peer(out, peer, paths.get(peer.id, "–"), now)
            for peer in sorted(response.peers, key=_peer_sort_key)
        ]
        unreachable = [peer for peer in response.peers if peer.why][:MAX_UNREACHABLE_SHOWN]
        out.print_result(
            unwrap_response(response),
            *out.table(rows),
            *(
                f"{' '.join(filter(None, (peer.why, peer.next, peer.command)))}"
                for peer in unreachable
            ),
            *table.describe_links_of_others(),
        )
    else:
        out.print_result(
            unwrap_response(response),
            "No other peer is known yet, so this device trains on its own.",
        )
        out.next("chinwag invite", "to add a device; run chinwag doctor if one is missing")


def _peer_sort_key(peer: Peer) -> tuple[int, str]:
    state = peer.state
    return (STATES.index(state) if state in STATES else len(STATES), peer.name or "")


def _format_peer(out: CommandOutput, peer: Peer, route: str, now: float) -> list[str]:
    state = peer.state
    if state == "live":
        styled_state = out.good(state)
    elif state in ("lost", "revoked"):
        styled_state = out.bad(state)
    else:
        styled_state = state
    heard = f"{format_duration(now - peer.last_heard)} ago" if peer.last_heard else "never"
    tasks = ", ".join(peer.shares or ()) or "–"
    name = out.strong(truncate_text(peer.name or "?", 24))
    if peer.own_name and peer.own_name != peer.name:
        # The owner has given the device a nickname.
        name += f" ({truncate_text(peer.own_name, 24)})"
    return [
        name,
        peer.short,
        styled_state,
        route,
        heard,
        f"{peer.exchanges:,}",
        tasks,
        peer.version or "–",
        " ".join(peer.addresses[:2]),
    ]
