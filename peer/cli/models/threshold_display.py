"""The table of decision thresholds that `chinwag evaluate` prints."""

from __future__ import annotations

import shlex
from collections.abc import Sequence
from typing import TYPE_CHECKING

from ...terminal.output import align_columns

if TYPE_CHECKING:
    from ...learning.score_fields import ThresholdTable


def format_thresholds(table: ThresholdTable, command: Sequence[str]) -> list[str]:
    """Return the lines of the table. `command` starts the command that applies a threshold, and is
    empty if the model cannot be given one.
    """
    rows = [["threshold", f"{table.positive} found", "false alarms"]]
    for outcome in table.outcomes:
        found = _format_share(outcome.found, table.positive_rows)
        false_alarms = _format_share(outcome.false_alarms, table.other_rows)
        rows.append([f"{outcome.threshold:g}", found, false_alarms])
    lines = ["", *align_columns(rows)]
    if command:
        example = shlex.join([*command, "--threshold", "0.1", "--positive", table.positive])
        lines.append(f"To apply one of them, such as 0.1, run: {example}")
    return lines


def _format_share(count: int, total: int) -> str:
    return f"{count:,} of {total:,} ({100 * count / total:.0f} %)" if total else "–"
