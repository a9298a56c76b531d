"""The `chinwag validate` command, which requests and shows the leave-one-site-out validation of a
task.
"""

from __future__ import annotations

import csv
import io
import json
import shlex
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

import click

from ...client.validation import DEFAULT_TIMEOUT_S, validate_task
from ...local_api.api_client import Control
from ...terminal.output import CommandOutput, align_columns, get_output
from ...text.errors import ControlError, Exit
from ..root_command import Command, yes_option
from ..studies.display import output_option
from ..tasks.display import require_consent

if TYPE_CHECKING:
    from ...analytics.validation_report import ValidationReport
    from ...schemas.responses.validation import ValidationStatus


@click.command(cls=Command, short_help="Test a model on each site after training it on the others.")
@click.argument("name", metavar="TASK")
@output_option
@click.option(
    "--timeout",
    "timeout_s",
    type=click.FloatRange(min=0),
    default=DEFAULT_TIMEOUT_S,
    show_default=True,
    metavar="SECONDS",
    help="How long to wait for the result. The validation goes on afterwards.",
)
@yes_option
def validate(name: str, outputs: tuple[Path, ...], timeout_s: float, is_sure: bool) -> None:
    """Run leave-one-site-out validation of TASK, and show the AUC, Brier score and calibration by
    site and pooled.

    Each site scores a model that was trained on the other sites, on all of its rows. It therefore
    holds out no test rows from TASK, unless its owner chose a split with --holdout, --test,
    --split-by or --split-time. This needs a target with two classes and per-site updates.

    All members see each site's scores, so the author's first call revises TASK, and the other
    owners must accept it again. A task created with --validate needs no revision. Afterwards any
    member can show the result, which follows every update of the model.
    """
    from ...client.output_files import OutputWriter

    out = get_output()
    OutputWriter(out.home).check(*outputs)
    status = validate_task(
        Control.of(out.home), name, timeout_s, out.note, partial(require_consent, out, is_sure)
    )
    if status.state == "waiting":
        remedy = status.next or shlex.join(["chinwag", "validate", status.name])
        raise ControlError(
            f"The validation has been requested but has no result yet. {status.why}",
            remedy,
            Exit.FAILED,
        )
    if status.state != "done":
        assert status.why is not None
        raise ControlError(status.why, status.next, Exit.REFUSED)
    _print_result(out, status, outputs)


def _print_result(out: CommandOutput, status: ValidationStatus, outputs: tuple[Path, ...]) -> None:
    import msgspec

    from ...analytics.validation_report import build_forest_plot
    from ...client.output_files import OutputWriter
    from ...reports.plots import render_svg, render_text

    report = status.result
    assert report is not None, "a finished validation has a result"
    result = {"task": status.name, "id": status.id, **msgspec.to_builtins(report)}
    lines = [out.strong(f"Leave-one-site-out validation of {status.name}")]
    if report.sites:
        # The table is split in two, so that it fits a terminal.
        for columns in ((0, 1, 2, 3, 4), (0, 5, 6)):
            header, *rows = align_columns([[row[k] for k in columns] for row in status.table])
            lines += ["", out.faint(header), *rows]
    out.print_result(result, *lines)
    auc_plot = build_forest_plot(report, ["auc"])
    if auc_plot is not None:
        out.print_info("", *render_text(auc_plot))
    out.print_info("", *status.footnotes)

    plot = build_forest_plot(report)
    for path in outputs:
        suffix = path.suffix.lower()
        if suffix == ".json":
            content = (json.dumps(result, indent=2) + "\n").encode()
        elif suffix == ".csv":
            content = _format_csv(report).encode("utf-8-sig")
        elif plot is not None:
            content = render_svg(plot).encode()
        else:
            raise click.ClickException(f"No site has scores, so {path} was not written.")
        OutputWriter(out.home).write({path: content})
        out.print_info(f"Saved {path}.")


def _format_csv(report: ValidationReport) -> str:
    from ...analytics.validation_report import list_records
    from ...tabular.io.output_format import OutputFormat

    text = io.StringIO()
    writer = csv.writer(text)
    for number, (name, record) in enumerate(list_records(report)):
        if number == 0:
            writer.writerow(["site", *record])
        writer.writerow([OutputFormat(is_safe=True).text(name), *record.values()])
    return text.getvalue()
