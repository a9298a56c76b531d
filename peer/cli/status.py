"""The `chinwag status` and `peers` commands, which report the state of this peer and of the other members."""

from __future__ import annotations

import time
from typing import Any

import click

from ..formatting import format_bytes
from .membership_diagnostics import find_membership_problems
from .models.metric_display import format_assessment
from .output import CommandOutput, format_duration, format_score, format_time, get_output, plural, truncate_text
from .relay import format_broker_status as format_relay
from .root_command import Command
from .software_update import format_update_notice
from .studies.display import print_open_studies
from .tasks.custom_models import format_custom_status
from .vertical.display import format_vertical_status


@click.command(cls=Command)
def status() -> None:
    """Show this peer's connections, tasks and scores."""
    from ..api_client import Control

    out = get_output()
    response = Control.of(out.home).get("/status")
    now = time.time()
    problems = find_membership_problems(response, now)
    out.print_result(response, *_format_status(out, response, now), *(f"  {out.bad('warning')}: {problem.message}" for problem in problems))
    for problem in problems:
        out.next(problem.next, problem.hint)
    for command in dict.fromkeys(t["next"] for t in response["tasks"] if t.get("next")):
        out.next(command)
    has_studies = print_open_studies(out)
    if not response["tasks"] and "vertical" not in response and not has_studies:
        out.next("chinwag task new NAME --model lda", "or, if another device has made a task: chinwag task list")
    elif not response["known_peers"] and response["may_invite"]:
        out.next("chinwag invite", "to add a device")


@click.command(cls=Command)
def peers() -> None:
    """List the other peers and when they were last seen."""
    from ..api_client import Control

    out = get_output()
    response = Control.of(out.home).get("/peers")
    now = time.time()
    if response["peers"]:
        rows = [["peer", "id", "", "heard", "exchanges", "tasks", "version", "addresses"]]
        rows += [_format_peer(out, peer, now) for peer in sorted(response["peers"], key=_peer_sort_key)]
        unreachable = [peer for peer in response["peers"] if peer.get("why")][:MAX_UNREACHABLE_SHOWN]
        out.print_result(
            response,
            *out.table(rows),
            *(f"{' '.join(filter(None, (peer['why'], peer['next'], peer['command'])))}" for peer in unreachable),
        )
    else:
        out.print_result(response, "No other peer is known yet, so this device trains on its own.")
        out.next("chinwag invite", "to add a device; run chinwag doctor if one is missing")


MAX_UNREACHABLE_SHOWN = 5
"""Maximum number of unreachable peers to explain. When there are more, they usually share one cause."""

STATES = ("live", "quiet", "lost", "revoked")


def _peer_sort_key(peer: dict[str, Any]) -> tuple[int, str]:
    state = peer["state"]
    return (STATES.index(state) if state in STATES else len(STATES), peer["name"] or "")


def _format_peer(out: CommandOutput, peer: dict[str, Any], now: float) -> list[str]:
    state = peer["state"]
    styled_state = out.good(state) if state == "live" else out.bad(state) if state in ("lost", "revoked") else state
    heard = f"{format_duration(now - peer['last_heard'])} ago" if peer.get("last_heard") else "never"
    tasks = ", ".join(peer["tasks"]) or "–"
    return [
        out.strong(truncate_text(peer["name"] or "?", 24)),
        peer["short"],
        styled_state,
        heard,
        f"{peer['exchanges']:,}",
        tasks,
        peer.get("version") or "–",
        " ".join(peer["addresses"][:2]),
    ]


def _format_status(out: CommandOutput, response: dict[str, Any], now: float) -> list[str]:
    header = [
        f"{out.strong(response['name'])}  {response['short']}",
        f"up {format_duration(now - response['since'])}",
        f"port {response['port']}",
    ]
    lines = ["   ".join(header), f"  {describe_connectivity(response, now)}"]
    if last := response.get("last_exchange"):
        lines[-1] += f"   last exchange {format_duration(now - last['at'])} ago with {last['name'] or 'a peer'}"
    if (since := response.get("paused_since")) is not None:
        lines.append(f"  {out.bad('sharing is paused')} since {format_time(since, now)}: nothing derived from this device's rows leaves it")
    lines += [f"  broker {format_relay(out, relay)}" for relay in response.get("relays", [])]
    for task in response["tasks"]:
        lines += _format_task(out, task)
    return lines + format_vertical_status(out, response) + format_update_notice(response)


def describe_connectivity(response: dict[str, Any], now: float) -> str:
    """Describe how many peers are live, or since when and why none is reachable."""
    if response["alone_since"] is not None:
        known = f" ({plural(response['known_peers'], 'peer')} known, none answers)" if response["known_peers"] else ""
        why = f"; last tried {response['why_alone']}" if response.get("why_alone") else ""
        return f"alone since {format_time(response['alone_since'], now)}{known}{why}"
    return f"peers {response['live_peers']} of {response['known_peers']} live"


def format_task_scores(task: dict[str, Any]) -> str:
    """Format the federated model's score next to the local baseline."""
    if task["now"] is None and task["alone"] is None:
        return "no score yet" if task["metric"] is not None or task["rows"] is None else "not scored"
    metric = "R²" if task["metric"] == "r2" else task["metric"] or "score"
    return f"{metric} {format_score(task['now'], task['metric'])} (alone {format_score(task['alone'], task['metric'])})"


def _format_task(out: CommandOutput, task: dict[str, Any]) -> list[str]:
    if "custom" in task:
        return format_custom_status(task)
    state = task["state"]
    styled_state = out.good(state) if state == "running" else out.bad(state) if state in ("failed", "blocked") else state
    cluster = f", cluster {task['cluster']}" if "cluster" in task else ""
    lines = [f"  task {out.strong(task['name'])} ({task['model']}{cluster})   {styled_state}   {format_task_scores(task)}"]
    if task.get("why"):
        lines.append(f"    {task['why']}")
    lines += [f"    {line}" for line in format_assessment(task)]
    if (blocked := task.get("blocked")) and blocked["why"] not in (task["why"] or ""):
        lines.append(f"    {blocked['why']}")
    if task.get("approval"):
        lines.append(f"    {out.strong('your approval is requested')}: {task['approval']['exposes']}")
    if task.get("warning"):
        lines.append(f"    {out.bad('warning')}: {task['warning']}")
    if task.get("notice"):
        lines.append(f"    {out.strong('note')}: {task['notice']}")
    if task.get("alarm"):
        lines.append(f"    {out.bad('warning')}: {task['alarm']}")
    facts = []
    if task["peers"]:
        settled = "" if task["is_settled"] else ", still converging"
        facts.append(f"made of {plural(task['peers'], 'peer')}, {plural(task['rows_total'] or 0, 'row')} (epoch {task['epoch']}{settled})")
    if task["rows"] is not None:
        facts.append(f"own rows {task['rows']:,}")
    if facts:
        lines.append("    " + "   ".join(facts))
    facts = []
    if task["exchanges"]:
        facts.append(
            f"{plural(task['exchanges'], 'exchange')}, sent {format_bytes(task['bytes_sent'])}, received "
            f"{format_bytes(task['bytes_received'])}"
        )
    if evaluation := task.get("evaluation"):
        lines.append(f"    all devices together: {format_evaluation(task, evaluation)}")
    if task["in_doubt"]:
        facts.append(f"{plural(task['in_doubt'], 'exchange')} in doubt, to be resolved at the next contact")
    if facts:
        lines.append("    " + "   ".join(facts))
    return lines


def format_evaluation(task: dict[str, Any], evaluation: dict[str, Any]) -> str:
    """Format the network-wide score, the lowest device score and the spread between devices."""
    overall = (
        f"{format_score(evaluation['score'], task['metric'])} on {plural(round(evaluation['rows']), 'row')}"
        if evaluation["rows"]
        else "not converged yet"
    )
    worst = f"worst device {format_score(evaluation['worst'], task['metric'])}" if evaluation["worst"] is not None else ""
    return ", ".join(part for part in (overall, worst, f"they differ by ±{format_score(evaluation['spread'], task['metric'])}") if part)
