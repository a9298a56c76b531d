"""The `chinwag audit` command, which verifies the integrity of the audit log."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from ...terminal.output import format_time, get_output
from ...text.errors import ControlError, Exit
from ...text.formatting import plural
from ..root_command import Group
from .audit_log_viewer import sent

if TYPE_CHECKING:
    from ...consent.audit_log import WitnessReport


@click.group(cls=Group, short_help="Show what this device has sent, or verify that log.")
def audit() -> None:
    """Show or verify the audit log, which records everything that this device has sent."""


audit.add_command(sent)


@audit.command()
@click.option(
    "--head",
    "noted",
    metavar="HEAD",
    help="A checkpoint printed by an earlier run, used to detect a truncated log.",
)
def verify(noted: str | None) -> None:
    """Check the audit log for tampering.

    This detects changed, inserted and deleted lines. Detecting truncation requires a checkpoint of
    the end of the log. Neighbours store checkpoints and return them when they connect. You can also
    save the checkpoint that this command prints.
    """
    from ...consent.audit_log import AuditLogError, Checkpoint
    from ...home.audit_log import read_witnesses, verify_audit_log

    out = get_output()
    try:
        head = Checkpoint.read(noted) if noted else None
    except ValueError:
        raise ControlError(
            f"{noted!r} is not a valid checkpoint; one looks like 412-{'9f3a' * 8}.",
            "chinwag audit verify",
            Exit.USAGE,
        ) from None
    try:
        witnesses, report = read_witnesses(out.home), verify_audit_log(out.home, head)
        comparisons = [
            (witness, report.remembered.get(Checkpoint.of(witness.number, witness.hash)))
            for witness in witnesses
        ]
        for witness, is_there in comparisons:
            if is_there is False:
                raise AuditLogError(_describe_mismatch(witness, report.head.number))
    except AuditLogError as broken:
        raise ControlError(str(broken), "chinwag sent", Exit.FAILED) from None
    lines = [
        f"The log is intact: {plural(report.lines, 'line')}{', plus totals for older lines' if report.has_sums else ''}."
    ]
    if head is not None and not report.is_noted_found:
        lines.append(
            f"Line {head.number:,} has been compacted into totals since checkpoint {head}, so it cannot be compared."
        )
    newest = {
        witness.peer: (witness, is_there)
        for witness, is_there in sorted(comparisons, key=lambda pair: pair[0].number)
    }
    lines += [
        f"{_format_witness(witness)} remembers line {witness.number:,} of {format_time(witness.at)}: "
        f"it {'is there' if is_there else 'has since been compacted into totals'}."
        for witness, is_there in newest.values()
    ]
    remembered = [
        {
            "peer": witness.peer.hex(),
            "name": witness.name,
            "line": witness.number,
            "at": witness.at,
            "is_there": t,
        }
        for witness, t in newest.values()
    ]
    result = {
        "is_whole": True,
        "lines": report.lines,
        "head": str(report.head),
        "is_noted_found": report.is_noted_found,
    }
    result["remembered"] = remembered
    out.print_result(result, *lines, f"Current checkpoint: {report.head}")
    if not newest:
        out.print_info(
            "No neighbour has returned a checkpoint yet. Save this one and pass it to --head later to detect a truncated log."
        )


def _format_witness(witness: WitnessReport) -> str:
    return witness.name or witness.peer.hex()[:8]


def _describe_mismatch(witness: WitnessReport, last: int) -> str:
    """Return a sentence that explains why the local audit log conflicts with the hash of it that
    another peer stored earlier.

    The log was either truncated or rewritten. `last` is the number of its last entry.
    """
    remembers = (
        f"{_format_witness(witness)} remembers line {witness.number:,} of {format_time(witness.at)}"
    )
    if witness.number > last:
        return f"{remembers}, and the log ends at line {last:,}: its end was cut off, or this device was restored from a backup."
    return f"{remembers}, and that line has changed: the log was rewritten from an earlier line, or restored from a backup."
