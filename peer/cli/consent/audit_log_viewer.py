"""The `chinwag sent` command, which displays the audit log of everything that this device has
disclosed.
"""

from __future__ import annotations

import time
from typing import Any, Final

import click

from ...consent.disclosure_kinds import describe_part
from ...terminal.output import CommandOutput, format_time, get_output, truncate_text
from ...text.formatting import format_bytes, plural
from ..activity_lists import describe_unlogged, find_activities, label_activities
from ..root_command import Command
from .grants import describe_terms

GRANT_ID_DIGITS: Final = 8
"""Number of hexadecimal digits of a grant id to display."""


@click.command(cls=Command, short_help="Show the audit log of shared data.")
@click.option(
    "--last",
    type=click.IntRange(min=0),
    default=0,
    metavar="N",
    help="Also list the last N entries.",
)
@click.option("--days", is_flag=True, help="Show daily totals.")
def sent(last: int, days: bool) -> None:
    """Show everything derived from this device's rows that it has shared, by task and recipient,
    with the newest last. With --last, each entry names the grant that authorized it, and the grants
    are listed below.

    The log is a hash chain; `chinwag audit verify` checks it for tampering.
    """
    from ...home.audit_log import read_audit_log

    out = get_output()
    if days:
        _print_daily_totals(out)
        return
    log = read_audit_log(out.home, last)
    activities = find_activities(out.home)
    unlogged = describe_unlogged(activities, {total["task"] for total in log["sums"]})
    if not log["sums"]:
        out.print_result(log, "Nothing derived from this device's rows has been sent.", *unlogged)
        return
    lines = _format_totals(
        out, _label_recipients(log["sums"], log["sums"]), label_activities(activities)
    )
    lines += unlogged
    lines += _format_contents(out, _read_daily_totals(out))
    if log["lines"]:
        lines += [
            "",
            *out.table(
                [
                    ["at", "task", "to", "size", "what", "grant"],
                    *map(_format_entry, _label_recipients(log["lines"], log["sums"])),
                ]
            ),
        ]
        lines += [
            "",
            *(
                f"{name[:GRANT_ID_DIGITS]} allowed {_describe_grant(grant)}"
                for name, grant in log["grants"].items()
            ),
        ]
    out.print_result(log, *lines)
    out.next(
        "chinwag sent --last 20" if not last else "chinwag audit verify",
        "to list the latest entries" if not last else "",
    )


def _label_recipients(
    entries: list[dict[str, Any]], totals: list[dict[str, Any]]
) -> list[dict[str, Any]]:
    """Return copies of audit log entries with shortened recipient names, adding a short id where
    two recipients have the same name.
    """
    from collections import Counter

    from protocol.membership.identity import PeerId, format_short_id

    counts = Counter(name for name, _ in {(total["who"], total["to"]) for total in totals})
    suffixes = (
        f" ({format_short_id(PeerId(bytes.fromhex(e['to'])))})" if counts[e["who"]] > 1 else ""
        for e in entries
    )
    return [
        entry | {"who": truncate_text(entry["who"], 24) + suffix}
        for entry, suffix in zip(entries, suffixes, strict=True)
    ]


def _print_daily_totals(out: CommandOutput) -> None:
    """Print how much data this device sent per day, task and recipient in its most recent month of
    activity.
    """
    totals = _read_daily_totals(out)
    if not totals:
        out.print_result({"days": []}, "Nothing derived from this device's rows has been sent.")
        return
    rows = [["day", "task", "to", "times", "size", "your own sums, unmixed"]]
    for entry in totals:
        day = time.strftime("%Y-%m-%d", time.localtime(entry["day"]))
        unmixed = plural(entry["own_sums"], "time") if entry["own_sums"] else "–"
        rows.append(
            [
                day,
                entry["task"],
                truncate_text(entry["peer"], 24),
                f"{entry['exchanges']:,}",
                format_bytes(entry["bytes"]),
                unmixed,
            ]
        )
    out.print_result({"days": totals}, *out.table(rows), *_format_contents(out, totals))


def _read_daily_totals(out: CommandOutput) -> list[dict[str, Any]]:
    from ...home.daily_audit_totals import (
        DEFAULT_REPORT_DAYS,
        DailyAuditTotals,
        format_daily_totals,
    )

    return format_daily_totals(DailyAuditTotals(out.home).read(DEFAULT_REPORT_DAYS), {})


def _format_contents(out: CommandOutput, daily_totals: list[dict[str, Any]]) -> list[str]:
    """Say what was sent for each task, as far as the log still has its entries, and who received
    scores of single rows.
    """
    contents: dict[str, list[str]] = {}
    for entry in daily_totals:
        contents.setdefault(entry["task"], []).extend(entry["contents"])
    lines = [
        f"  {task}: {'; '.join(dict.fromkeys(kinds))}" for task, kinds in contents.items() if kinds
    ]
    if lines:
        lines.insert(0, "The latest entries hold:")
    recipients = dict.fromkeys(entry["peer"] for entry in daily_totals if entry["has_row_scores"])
    if recipients:
        lines.append(out.strong(f"Scores for single rows were sent to {', '.join(recipients)}."))
    return lines


def _format_totals(
    out: CommandOutput, totals: list[dict[str, Any]], kinds: dict[str, str]
) -> list[str]:
    rows = [["task", "to", "times", "size", "first", "last"]]
    for entry in totals:
        recipient = entry["who"] if entry["to"] else "everybody"
        name = entry["name"]
        if entry["task"] in kinds:
            name += f" ({kinds[entry['task']]})"
        rows.append(
            [
                name,
                recipient,
                f"{entry['times']:,}",
                format_bytes(entry["bytes"]),
                format_time(entry["from"]),
                format_time(entry["until"]),
            ]
        )
    devices = len({entry["to"] for entry in totals if entry["to"]})
    summary = f"In all {format_bytes(sum(entry['bytes'] for entry in totals))} to {plural(devices, 'device')}."
    return [*out.table(rows), summary]


def _format_entry(line: dict[str, Any]) -> list[str]:
    if line.get("is_result"):
        description = "a result combined from several devices"
    else:
        description = describe_part(line["part"])
    grant = line.get("grant", "")[:GRANT_ID_DIGITS]
    return [
        format_time(line["at"]),
        line["name"],
        line["who"] or "everybody",
        format_bytes(line["bytes"]),
        description,
        grant,
    ]


def _describe_grant(grant: dict[str, Any] | None) -> str:
    """Describe the consent terms that authorized a logged disclosure, or report that their record
    is missing or invalid.
    """
    if grant is None:
        return "something that this device has not signed: its record was changed, or is missing"
    return f"{grant['name']}: {describe_terms(grant)} (since {format_time(grant['at'])})"
