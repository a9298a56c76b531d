"""The `chinwag sent` command, which displays the audit log of everything that this device has
disclosed.
"""

from __future__ import annotations

import time
from collections import Counter
from typing import TYPE_CHECKING, Final

import click

from ...client.responses import unwrap_response, view_response
from ...consent.audit_log import TOKEN_HOLDER
from ...consent.disclosure_kinds import describe_part
from ...terminal.output import CommandOutput, format_time, get_output, truncate_text
from ...text.formatting import format_bytes, plural
from ..activity_lists import describe_unlogged, find_activities, label_activities
from ..root_command import Command
from .grants import describe_terms

if TYPE_CHECKING:
    from ...schemas.responses import GrantSigned, SentLine, SentSum, SentTold
    from ...web.routes.sharing import DayTold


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
    log: SentTold = view_response(read_audit_log(out.home, last))
    activities = find_activities(out.home)
    unlogged = describe_unlogged(activities, {total.task for total in log.sums})
    if not log.sums:
        out.print_result(
            unwrap_response(log),
            "Nothing derived from this device's rows has been sent.",
            *unlogged,
        )
        return
    labels = _label_recipients(log)
    lines = _format_totals(out, log.sums, labels, label_activities(activities))
    lines += unlogged
    lines += _format_contents(out, _read_daily_totals(out))
    if log.lines:
        lines += [
            "",
            *out.table(
                [
                    ["at", "task", "to", "size", "what", "grant"],
                    *(_format_entry(line, labels) for line in log.lines),
                ]
            ),
        ]
        lines += [
            "",
            *(
                f"{name[:GRANT_ID_DIGITS]} allowed {_describe_grant(grant)}"
                for name, grant in log.grants.items()
            ),
        ]
    out.print_result(unwrap_response(log), *lines)
    out.next(
        "chinwag sent --last 20" if not last else "chinwag audit verify",
        "to list the latest entries" if not last else "",
    )


def _label_recipients(log: SentTold) -> dict[tuple[str, str | None], str]:
    """Return a label for the name and id of each recipient: its shortened name, with a short id
    where two recipients have the same name.
    """
    from protocol.membership.identity import PeerId, format_short_id

    summed = {(total.who, total.to) for total in log.sums}
    counts = Counter(name for name, _ in summed)
    labels = {}
    for name, peer in summed | {(line.who, line.to) for line in log.lines}:
        label = truncate_text(name, 24)
        if peer is not None and counts[name] > 1:
            label += f" ({format_short_id(PeerId(bytes.fromhex(peer)))})"
        labels[name, peer] = label
    return labels


def _print_daily_totals(out: CommandOutput) -> None:
    """Print how much data this device sent per day, task and recipient in its most recent month of
    activity.
    """
    totals = _read_daily_totals(out)
    if not totals:
        out.print_result({"days": []}, "Nothing derived from this device's rows has been sent.")
        return
    rows = [["day", "task", "to", "times", "size", "your own sums, unmixed", "first", "last"]]
    for entry in totals:
        day = time.strftime("%Y-%m-%d", time.localtime(entry.day))
        unmixed = plural(entry.own_sums, "time") if entry.own_sums else "–"
        rows.append(
            [
                day,
                entry.task,
                truncate_text(entry.peer, 24),
                f"{entry.exchanges:,}",
                format_bytes(entry.bytes),
                unmixed,
                entry.first_time,
                entry.last_time,
            ]
        )
    out.print_result(
        {"days": [unwrap_response(entry) for entry in totals]},
        *out.table(rows),
        "The columns that were read:",
        *dict.fromkeys(_format_columns(entry) for entry in totals),
        *_format_contents(out, totals),
    )


def _format_columns(entry: DayTold) -> str:
    day = time.strftime("%Y-%m-%d", time.localtime(entry.day))
    if entry.columns is None:
        return f"  {day} {entry.task}: not recorded"
    return f"  {day} {entry.task}: {', '.join(entry.columns) or 'none'}"


def _read_daily_totals(out: CommandOutput) -> list[DayTold]:
    from ...home.daily_audit_totals import (
        DEFAULT_REPORT_DAYS,
        DailyAuditTotals,
        format_daily_totals,
    )

    days = DailyAuditTotals(out.home).read(DEFAULT_REPORT_DAYS)
    totals: list[DayTold] = view_response(format_daily_totals(days, {}))
    return totals


def _format_contents(out: CommandOutput, daily_totals: list[DayTold]) -> list[str]:
    """Say what was sent for each task, as far as the log still has its entries, and who received
    scores of single rows.
    """
    contents: dict[str, list[str]] = {}
    for entry in daily_totals:
        contents.setdefault(entry.task, []).extend(entry.contents)
    lines = [
        f"  {task}: {'; '.join(dict.fromkeys(kinds))}" for task, kinds in contents.items() if kinds
    ]
    if lines:
        lines.insert(0, "The latest entries hold:")
    recipients = dict.fromkeys(entry.peer for entry in daily_totals if entry.has_row_scores)
    if recipients:
        lines.append(out.strong(f"Scores for single rows were sent to {', '.join(recipients)}."))
    return lines


def _format_totals(
    out: CommandOutput,
    totals: list[SentSum],
    labels: dict[tuple[str, str | None], str],
    kinds: dict[str, str],
) -> list[str]:
    rows = [["task", "to", "times", "size", "first", "last"]]
    for entry in totals:
        recipient = labels[entry.who, entry.to] if entry.to else "everybody"
        name = entry.name
        if entry.task in kinds:
            name += f" ({kinds[entry.task]})"
        rows.append(
            [
                name,
                recipient,
                f"{entry.times:,}",
                format_bytes(entry.bytes),
                format_time(unwrap_response(entry)["from"]),
                format_time(entry.until),
            ]
        )
    devices = len({entry.to for entry in totals} - {None, TOKEN_HOLDER.hex()})
    summary = f"In all {format_bytes(sum(entry.bytes for entry in totals))} to {plural(devices, 'device')}."
    return [*out.table(rows), summary]


def _format_entry(line: SentLine, labels: dict[tuple[str, str | None], str]) -> list[str]:
    if line.is_result:
        description = "a result combined from several devices"
    else:
        description = describe_part(line.part)
    grant = (line.grant or "")[:GRANT_ID_DIGITS]
    return [
        format_time(line.at),
        line.name,
        labels[line.who, line.to] or "everybody",
        format_bytes(line.bytes),
        description,
        grant,
    ]


def _describe_grant(grant: GrantSigned | None) -> str:
    """Describe the consent terms that authorized a logged disclosure, or report that their record
    is missing or invalid.
    """
    if grant is None:
        return "something that this device has not signed: its record was changed, or is missing"
    return f"{grant.name}: {describe_terms(grant)} (since {format_time(grant.at)})"
