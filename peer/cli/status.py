"""The `chinwag status` command, which reports the state of this peer and of its tasks."""

from __future__ import annotations

import time
from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

import click

from ..client import routes
from ..client.responses import unwrap_response
from ..core.tasks.owner_decision import OwnerDecision
from ..home.phone_files import read_phone_port
from ..local_api.api_client import Control
from ..terminal.output import CommandOutput, format_time, get_output
from ..terminal.status_blocks import format_block, format_commands
from ..terminal.vertical_tasks import build_offer_blocks
from ..text.formatting import format_bytes, format_duration, plural
from .activity_handlers import create_handler
from .feed_status import format_feed
from .inbox import list_waiting
from .membership.membership_diagnostics import find_membership_problems
from .root_command import Command
from .tasks.resolve import decode_activities, fetch_studies

if TYPE_CHECKING:
    from ..schemas.responses import Status, TaskStatus
    from ..schemas.responses.device_status import ForwardingStatus


MAX_IDLE_TASKS: Final = 4
"""The number of ended tasks that the status shows, and likewise that of unanswered ones."""


@click.command(cls=Command)
@click.option("--all", "shows_all", is_flag=True, help="Also show older ended and offered tasks.")
def status(shows_all: bool) -> None:
    """Show this peer's connections, tasks and scores."""
    out = get_output()
    control = Control.of(out.home)
    device = routes.STATUS.call(control)
    if out.is_json:
        result = unwrap_response(device)
        if (phone_port := read_phone_port(out.home)) is not None:
            result["phone_port"] = phone_port
        out.print_result(result)
        return
    now = time.time()
    studies = fetch_studies(control)
    activities = decode_activities(device, device.tasks, studies)
    omitted = set() if shows_all else _list_old_tasks(device.tasks)
    blocks = [
        create_handler(out, control, activity).format_status()
        for activity in activities
        if not activity.is_over and activity.id not in omitted
    ]
    blocks += [format_block(out, block) for block in build_offer_blocks(device)]
    problems = find_membership_problems(device, now)
    lines = _format_status(out, device, now)
    lines += [line for block in blocks for line in block]
    if omitted:
        older = plural(len(omitted), "older task that is", "older tasks that are")
        lines += [f"  and {older} not running", *format_commands(out, ["chinwag status --all"])]
    lines += _format_update_notice(device)
    lines += [f"  {out.bad('warning')}: {problem.message}" for problem in problems]
    waiting = list_waiting(control, device, studies)
    if waiting:
        lines.append(
            f"  {out.strong(plural(len(waiting), 'request waits', 'requests wait'))} for your decision"
        )
    out.print_result(unwrap_response(device), *lines)
    for problem in problems:
        out.next(problem.next, problem.hint)
    if any(task.state == "offered" for task in device.tasks):
        _suggest_standing_consent(out, control)
    if waiting:
        out.next("chinwag inbox")
    elif not blocks and not device.vertical:
        out.next("chinwag task new NAME --target COLUMN", "or wait for another device's task")
    elif not device.known_peers and device.may_invite:
        out.next("chinwag invite", "to add a device")


def _list_old_tasks(tasks: Sequence[TaskStatus]) -> set[str]:
    """Return the ids of the tasks that do not run, except the newest and those that need the owner.

    A departure that is under way or waits for an approval is never omitted.
    """
    newest = sorted(tasks, key=lambda task: task.created or 0, reverse=True)
    idle = [task for task in newest if not task.approval and task.is_forgotten is not False]
    ended = [task.id for task in idle if task.state in ("ended", "left")]
    offered = [task.id for task in idle if task.state == "offered"]
    return {*ended[MAX_IDLE_TASKS:], *offered[MAX_IDLE_TASKS:]}


def _suggest_standing_consent(out: CommandOutput, control: Control) -> None:
    """Tell the owner of all devices how to accept the tasks of another one without being asked."""
    from ..client.standing_grants import find_grants
    from ..home.config import Home
    from ..home.own_devices import owns_all_devices

    if not owns_all_devices(Home(out.home)):
        return
    cards = [
        card for card in routes.TASKS.call(control).tasks if card.decision == OwnerDecision.OFFERED
    ]
    authors = {card.author for card in cards if not (card.declined or card.is_closed)}
    for peer in routes.PEERS.call(control).peers:
        if peer.id in authors and peer.state == "live" and not find_grants(control, peer.id):
            out.next(
                f"chinwag allow {peer.short} --mine",
                f"to accept the tasks of {peer.name} without being asked",
            )


def _format_status(out: CommandOutput, response: Status, now: float) -> list[str]:
    header = [
        f"{out.strong(response.name)}  {response.short}",
        f"up {format_duration(now - response.since)}",
        f"port {response.port}",
    ]
    lines = ["   ".join(header), f"  {describe_connectivity(response, now)}"]
    if last := response.last_exchange:
        lines[-1] += (
            f"   last exchange {format_duration(now - last.at)} ago with {last.name or 'a peer'}"
        )
    if (since := response.paused_since) is not None:
        lines.append(
            f"  {out.bad('sharing is paused')} since {format_time(since, now)}: nothing derived from this device's rows leaves it"
        )
    if (phone_port := read_phone_port(out.home)) is not None:
        lines.append(f"  access from phones is on, at port {phone_port}")
    if response.relays:
        from .system.relay import format_broker_status

        lines += [f"  broker {format_broker_status(out, relay)}" for relay in response.relays]
    if response.published:
        from .publication_status import format_publication_problems

        brokers = [relay.url for relay in response.relays or []]
        lines += format_publication_problems(out, response.published, brokers)
    explained = {task.why for task in response.tasks}
    for lost in response.lost_forwarders or []:
        if lost.why not in explained:
            lines += [f"  {lost.why}", *format_commands(out, [lost.next])]
    if response.forwarding:
        lines += _format_forwarding(response.forwarding)
    for feed in response.feeds or []:
        lines += format_feed(out, feed, f"feed {out.strong(feed.dataset)}   ", now)
    return lines


def describe_connectivity(response: Status, now: float) -> str:
    """Describe how many peers are live, or since when and why none is reachable."""
    if response.alone_since is not None:
        if response.known_peers:
            known = f" ({plural(response.known_peers, 'peer')} known, none answers)"
        else:
            known = ""
        why = f"; last tried {response.why_alone}" if response.why_alone else ""
        return f"alone since {format_time(response.alone_since, now)}{known}{why}"
    return f"peers {response.live_peers} of {response.known_peers} live"


def _format_forwarding(forwarding: ForwardingStatus) -> list[str]:
    """Return the line, or no line if forwarding is on and nobody has used it."""
    if forwarding.state == "off":
        return ["  forwards nothing for other devices (forward = false in config.toml)"]
    if forwarding.state == "metered":
        return ["  forwards nothing for other devices, because this network may be metered"]
    if not forwarding.forwarded_bytes:
        return []
    connections = plural(forwarding.n_streams, "encrypted connection")
    size = format_bytes(forwarding.forwarded_bytes)
    return [f"  forwards {connections} between other devices, {size} so far"]


def _format_update_notice(response: Status) -> list[str]:
    """Return a line if a software update is available or needs the owner's attention."""
    updates = response.updates
    if not updates or updates.state in ("off", "waiting", "current"):
        return []
    return [f"  update: {updates.message}" + (f" Next: {updates.next}" if updates.next else "")]
