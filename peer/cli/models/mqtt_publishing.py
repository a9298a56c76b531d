"""The `chinwag publish` command, which publishes predictions over MQTT for home automation."""

from __future__ import annotations

import shlex
import time
from typing import TYPE_CHECKING, Final

import click

from ...client import routes
from ...client.responses import unwrap_response, view_response
from ...local_api.api_client import Control
from ...terminal.output import CommandOutput, get_output
from ...text.errors import ControlError, Exit
from ..publication_status import suggest_move
from ..root_command import Command

if TYPE_CHECKING:
    from ...schemas.responses import GrantTold, Published, Status


DELIVERY_TIMEOUT_S: Final = 6.0
"""Seconds for the daemon to connect, publish and read its first message back."""

READING_TIMEOUT_S: Final = 30.0
"""Seconds for it to find the newest row, which may turn out to be stale."""


@click.command(cls=Command, short_help="Publish predictions to MQTT and Home Assistant.")
@click.argument("task", required=False)
@click.option(
    "--topic",
    metavar="TOPIC",
    help="MQTT topic (default: chinwag/TASK/DEVICE-ID).",
)
@click.option(
    "--broker", metavar="URL", help="Broker to publish to. Optional if only one is configured."
)
@click.option(
    "--listen/--no-listen",
    default=None,
    help="Predict for JSON rows sent to TOPIC/rows instead of the newest row of the local file.",
)
@click.option("--stop", is_flag=True, help="Stop publishing for TASK.")
def publish(
    task: str | None, topic: str | None, broker: str | None, listen: bool | None, stop: bool
) -> None:
    """Publish the prediction of TASK for the newest row of the local file to the MQTT broker that
    `chinwag relay` shows. Home Assistant discovers it automatically as a device with sensors. A
    forecast task publishes its forecast, and whether the latest reading is unusual. Rows that the
    task's --where excludes from training are covered too.

    Anyone with access to the broker can read the predictions, so publishing is off by default and
    subject to the terms of `chinwag grant`. They also see when inputs are missing: an answer is
    flagged if some were imputed or a value is doubtful, and withdrawn if it is no longer current.
    An existing publication keeps the options that you omit. Without TASK, list the current
    publications.
    """
    from ...home.mqtt_settings import EXAMPLE, BadUrl, parse_broker_url
    from ..consent.grants import extract_terms, fetch_grant

    out = get_output()
    control = Control.of(out.home)
    if task is None:
        _print_publications(out, routes.GRANTS.call(control).grants, routes.STATUS.call(control))
        return
    if (before := fetch_grant(control, task)) is None:
        raise ControlError(
            f"This device takes part in no task {task}.", "chinwag task list", Exit.USAGE
        )
    cards = routes.TASKS.call(control).tasks
    card = next((card for card in cards if card.id == before.id), None)
    is_forecast = bool(card and card.forecast)
    if is_forecast and listen:
        raise ControlError(
            "A forecast continues this device's own log, so it answers no rows.",
            "leave out --listen",
            Exit.USAGE,
        )
    try:
        url = parse_broker_url(broker).url if broker else None
    except BadUrl as error:
        raise ControlError(error.why, "chinwag relay", Exit.USAGE) from None
    status = routes.STATUS.call(control)
    brokers = [entry.url for entry in status.relays]
    if not stop and not brokers:
        raise ControlError("No broker is used yet.", EXAMPLE, Exit.REFUSED)
    if url is not None and url not in brokers:
        raise ControlError(
            f"This device does not use {url}.",
            f"chinwag relay use {shlex.quote(url)}",
            Exit.REFUSED,
        )
    earlier = before.publish
    if url is None and earlier and not stop:
        url = earlier.broker
        if url not in brokers:
            # Another broker has other readers, so the owner must name it.
            advice = out.settings.extend_command("--broker", brokers[-1])
            raise ControlError(f"This device no longer uses {url}.", advice, Exit.USAGE)
    if not stop and url is None and len(brokers) > 1:
        advice = out.settings.extend_command("--broker", brokers[0])
        raise ControlError(f"Several brokers are used: {', '.join(brokers)}.", advice, Exit.USAGE)
    level = before.name.replace("+", "_").replace("#", "_")  # MQTT reserves these as wildcards.
    if not topic and earlier:
        topic = earlier.topic
    if listen is None:
        listen = bool(earlier and earlier.is_asked)
    topic = topic or f"chinwag/{level}/{status.peer[:8]}"
    publisher = {"broker": url or brokers[0] if brokers else "", "topic": topic, "is_asked": listen}
    routes.SET_GRANT.call(
        control, task, body=extract_terms(before) | {"publish": None if stop else publisher}
    )
    if stop:
        if any(entry.task == before.name for entry in routes.STATUS.call(control).published):
            problem = "Publishing has stopped, but the last messages are still on the broker. They are deleted as soon as it answers."
            raise ControlError(problem, "chinwag publish", Exit.UNREACHABLE)
        out.print_result(
            {"task": before.name, "publish": None}, f"Stopped publishing for {before.name}."
        )
        if earlier and earlier.broker not in brokers:
            out.note(f"Its last messages stay on {earlier.broker}, which is no longer used.")
        return
    if (warning := _wait_for_delivery(control, before.name)) is not None:
        out.note(f"warning: {warning}")
    where = f"{publisher['topic']} at {publisher['broker']}"
    if listen:
        what = f"for rows that arrive under {publisher['topic']}/rows"
    else:
        what = "for the newest row of your file"
    message = f"Publishing {before.name} predictions {what} to {where}. Anyone with access to the broker can read them, and sees when inputs are missing or doubtful."
    if card and card.definitions and card.definitions.where and not listen:
        message += " This also covers rows that the task's --where excludes, and a prediction can reveal a row's values."
    if is_forecast:
        message = (
            f"Publishing the forecast of {before.name}, and whether the latest reading is unusual, to {where}. Anyone with access to "
            "the broker can read them, and a forecast reveals the recent readings."
        )
    if listen and not is_forecast:
        message += " The answers come from the shared model, unless you have chosen another with chinwag model use. With other devices in the network, there are none until a joint model exists."
    out.print_result({"task": before.name, "publish": publisher}, message)
    out.note(
        "The discovery messages for Home Assistant need write access to homeassistant/#. If no "
        "device appears there, grant it at the broker and repeat this command."
    )
    out.next("chinwag publish", "to check the connection")


def _wait_for_delivery(control: Control, task: str) -> str | None:
    """Wait briefly for the MQTT broker to echo the first message published for a task. Return the
    publishing error, or None.
    """
    started_at = time.monotonic()
    while True:
        published = routes.STATUS.call(control).published
        entry = next((entry for entry in published if entry.task == task), None)
        if entry is None:
            return None
        is_awaited = not entry.is_confirmed
        timeout_s = READING_TIMEOUT_S if entry.is_reading else DELIVERY_TIMEOUT_S * is_awaited
        if entry.trouble or time.monotonic() - started_at >= timeout_s:
            return entry.trouble
        time.sleep(0.2)


def _print_publications(out: CommandOutput, grants: list[GrantTold], status: Status) -> None:
    statuses = status.published
    by_task = {entry.task: entry for entry in statuses if not entry.is_stopping}
    publications: list[Published] = []
    for grant in grants:
        if grant.publish:
            unreached = {
                "task": grant.name,
                **unwrap_response(grant.publish),
                "is_connected": False,
            }
            publications.append(by_task.get(grant.name) or view_response(unreached))
    publications += [entry for entry in statuses if entry.is_stopping]
    if not publications:
        out.print_result({"published": []}, "Nothing is published.")
        out.next("chinwag publish TASK", "to let Home Assistant show what its model predicts")
        return
    lines = []
    for entry in publications:
        error = entry.trouble or (
            "still trying" if entry.task in by_task else "this device no longer uses that broker"
        )
        state = (
            out.good("connected") if entry.is_connected else f"{out.bad('not reached')}: {error}"
        )
        lines.append(f"{entry.task}  {entry.topic} at {entry.broker}  {state}")
        if entry.is_connected and entry.trouble:
            lines.append(f"  {entry.trouble}")
    out.print_result({"published": [unwrap_response(entry) for entry in publications]}, *lines)
    brokers = [entry.url for entry in status.relays]
    for entry in publications:
        if entry.broker not in brokers:
            for command in suggest_move(entry.task, brokers):
                out.next(command)
