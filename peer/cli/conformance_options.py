"""The options, output and reports that `chinwag conformance run` and `chinwag conformance check`
share.
"""

from __future__ import annotations

import shlex
import shutil
from collections.abc import Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING, Final

import click

from ..terminal.output import CommandOutput, get_output
from ..text.errors import ControlError, Exit
from .output_option import OUTPUT_FILE
from .root_command import combine_options

if TYPE_CHECKING:
    from protocol.conformance.runner import CaseOutcome

add_shared_options: Final = combine_options(
    click.option(
        "--only",
        multiple=True,
        metavar="ID",
        help="Run only this case, clause or section, e.g. 3.2.3/1, 3.2.3 or 3.2.",
    ),
    click.option(
        "--strict",
        "is_strict",
        is_flag=True,
        help="Treat a violated SHOULD requirement as a failure.",
    ),
    click.option(
        "--seed",
        type=click.IntRange(0),
        metavar="N",
        default=1,
        show_default=True,
        help="First seed of histories and tables. With check, it also sets the time zone.",
    ),
    click.option(
        "--histories",
        "n_histories",
        type=click.IntRange(1),
        metavar="N",
        default=1,
        show_default=True,
        help="Seeds for each generated history.",
    ),
    click.option("--dry-run", "is_dry", is_flag=True, help="List the cases; no target is needed."),
    click.option(
        "--trace",
        "is_traced",
        is_flag=True,
        help="Print the frames that the kit sends and receives in each case.",
    ),
    click.option("--name", help="Name of the target in reports (default: its address or command)."),
    click.option(
        "--out", type=OUTPUT_FILE, help="Write the results as JSON for the matrix command."
    ),
    click.option("--junit", type=OUTPUT_FILE, help="Write the results as JUnit XML."),
    click.option("--html", "page", type=OUTPUT_FILE, help="Write the results as an HTML page."),
)


@dataclass(frozen=True, kw_only=True)
class SharedOptions:
    """The values of `add_shared_options`, and the timeout that both commands take."""

    only: tuple[str, ...]
    is_strict: bool
    is_dry: bool
    is_traced: bool
    name: str | None
    out: Path | None
    junit: Path | None
    page: Path | None
    timeout_s: float
    seed: int
    n_histories: int


def parse_command(command: str) -> list[str]:
    """Split a shell command into arguments. Raise ControlError if it is malformed or its program
    does not exist.
    """
    try:
        argv = shlex.split(command)
    except ValueError as error:
        raise ControlError(
            f"{command!r} is not a valid command: {error}.", None, Exit.USAGE
        ) from None
    if not argv or shutil.which(argv[0]) is None:
        raise ControlError(f"There is no program {command!r}.", None, Exit.USAGE)
    return argv


def add_repeat_command(
    outcome: CaseOutcome, words: Sequence[str], options: SharedOptions
) -> CaseOutcome:
    """Add the command that repeats a generated history to its complaint, if it has one.

    `words` follow `chinwag conformance` and name the target.
    """
    case = outcome.case
    if case.profile != "history" or not outcome.says:
        return outcome
    selection = ["--only", case.id, "--seed", str(case.seed), "--timeout", f"{options.timeout_s:g}"]
    strictness = ["--strict"] if options.is_strict else []
    command = shlex.join(["chinwag", "conformance", *words, *selection, *strictness])
    return replace(outcome, says=f"{outcome.says}\nRepeat it with: {command}")


def print_outcome(out: CommandOutput, outcome: CaseOutcome) -> None:
    from protocol.conformance.report import outcome_to_dict

    style = out.bad if outcome.is_failed else out.good
    verdict = style(f"{outcome.behaviour.value:14}")
    details = [f"          {line}" for line in (*outcome.frames, *outcome.says.splitlines())]
    out.print_result(
        outcome_to_dict(outcome),
        f"{outcome.case.id:9} {verdict} {outcome.ending.value:10} {outcome.case.name}",
        *details,
    )


def check_report_paths(options: SharedOptions, inputs: Sequence[Path] = ()) -> None:
    """Raise an error before a long run if one of its reports could not be written."""
    from ..client.output_files import OutputWriter

    for path in filter(None, (options.out, options.junit, options.page)):
        if not path.absolute().parent.is_dir():
            raise ControlError(
                f"There is no folder {path.parent} to write {path.name} into.", None, Exit.USAGE
            )
        OutputWriter(get_output().home, inputs).check(path)


def write_reports(outcomes: Sequence[CaseOutcome], name: str, options: SharedOptions) -> None:
    from protocol.conformance.report import dump_run, format_junit

    from ..client.output_files import OutputWriter
    from ..reports.conformance_html import render_conformance_page

    writer = OutputWriter(get_output().home)
    if options.junit:
        writer.write({options.junit: format_junit(outcomes, name).encode()})
    if options.page:
        writer.write({options.page: render_conformance_page({name: outcomes}).encode()})
    if options.out:
        writer.write({options.out: dump_run(outcomes, name).encode()})


def find_exit_code(outcomes: Sequence[CaseOutcome]) -> int:
    """Return 2 after a crash or an inconclusive case, 1 after a failure, and otherwise 0."""
    from protocol.conformance.case import NotRun
    from protocol.conformance.verdicts import Behaviour

    behaviours = {outcome.behaviour for outcome in outcomes}
    if behaviours & {Behaviour.ERROR, Behaviour.INCONCLUSIVE}:
        return NotRun.exit
    return int(Behaviour.FAILED in behaviours)
