"""The `chinwag study` commands that run, rehearse and show analysis plans."""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import click
from click.core import ParameterSource

from ...client import routes
from ...client.responses import unwrap_response, view_response
from ...terminal.output import CommandOutput, get_output
from ...text.errors import ControlError, Exit
from ...text.formatting import plural
from ..output_option import OUTPUT_FILE
from ..root_command import Command
from .display import connect, timeout_option, wait_for_answer
from .queries import partial_option, study_option

if TYPE_CHECKING:
    from ...analytics.plans.plan_run import PlanRun, PlanTarget
    from ...client.output_files import OutputWriter

PLAN_FILE: Final = click.Path(exists=True, dir_okay=False, path_type=Path)


@contextmanager
def _convert_study_errors() -> Iterator[None]:
    from ...expressions.errors import StudyError
    from ...learning.errors import DataError

    try:
        yield
    except StudyError as error:
        raise ControlError(str(error), None, Exit.USAGE) from None
    except DataError as error:
        raise ControlError(
            error.sentence,
            "a rehearsal needs files with the study's column names and values",
            Exit.SCHEMA,
        ) from None


@click.command(cls=Command, short_help="Answer an analysis plan and write its report.")
@click.argument("path", metavar="PLAN", type=PLAN_FILE)
@click.argument("files", metavar="[FILE]...", nargs=-1)
@click.option(
    "--rehearse",
    is_flag=True,
    help="Simulate the study on the FILEs, one per site or one for all. Nothing is shared.",
)
@click.option(
    "--map",
    "entries",
    type=(click.IntRange(min=1), str),
    metavar="SITE ENTRY",
    multiple=True,
    help="In a rehearsal, map a value or unit of the file with this number, as in study accept.",
)
@click.option("--output", "-o", type=OUTPUT_FILE, help="The report (default: PLAN-report.html).")
@click.option(
    "--items",
    type=click.Path(file_okay=False, path_type=Path),
    help="Also save each table and figure in this folder.",
)
@click.option(
    "--round", "is_rounded", is_flag=True, help="For publication, round counts to the nearest 5."
)
@click.option("--dry-run", is_flag=True, help="Only check the plan.")
@study_option
@partial_option
@timeout_option
def run(
    path: Path,
    files: tuple[str, ...],
    rehearse: bool,
    entries: tuple[tuple[int, str], ...],
    output: Path | None,
    items: Path | None,
    is_rounded: bool,
    dry_run: bool,
    study: str | None,
    partial: bool,
    timeout_s: float | None,
) -> None:
    """Answer the definitions, populations and questions of the TOML file PLAN from one snapshot,
    and write their report.

    The whole plan is checked before any question is asked. Running it again costs nothing until the
    study is refreshed.
    """
    from ...analytics.plans.plan_file import read_plan
    from ...analytics.plans.plan_run import RunningStudy, check_plan, run_plan
    from ...client.output_files import OutputWriter, has_signature
    from ...reports.study_report import POLICY

    if rehearse != bool(files):
        raise click.UsageError("A rehearsal needs both: chinwag study run PLAN --rehearse FILE...")
    mappings: dict[int | str, dict[str, str]] = {}
    for site, entry in entries:
        key, _, value = entry.rpartition("=")
        if not key or not rehearse:
            raise click.UsageError("--map needs --rehearse and an entry such as 3 chol:0=NA.")
        mappings.setdefault(site, {})[key] = value
    out = get_output()
    writer = OutputWriter(out.home, [path], files)
    if output is None:
        output = Path(f"{path.stem}-{'rehearsal' if rehearse else 'report'}.html")
        writer.check_unnamed(output, is_own=has_signature(output, POLICY))
    if output.suffix.lower() not in (".html", ".htm") or not output.parent.is_dir():
        raise click.UsageError(f"{output} must end in .html and be in an existing folder.")
    writer.check(output)
    target: PlanTarget
    with _convert_study_errors():
        plan = read_plan(path)
        if rehearse:
            from ...analytics.plans.rehearsal import start_rehearsal

            target = start_rehearsal(plan, files, out.note, mappings)
        else:
            client = connect(out, study or plan.terms.get("name"))
            target = RunningStudy(
                client,
                lambda entry: unwrap_response(
                    wait_for_answer(out, client, view_response(entry), timeout_s)
                ),
                partial,
            )
        if dry_run:
            check_plan(plan, target)
            out.print_result(
                {"items": len(plan.items)},
                f"{path} is valid: {plural(len(plan.items), 'item')}. Nothing was asked.",
            )
            return
        finished = run_plan(
            plan,
            target,
            lambda index, item: out.print_info(f"{index + 1}/{len(plan.items)}  {item.title}"),
        )
    _write_results(out, writer, finished, output, items, is_rounded)


def _write_results(
    out: CommandOutput,
    writer: OutputWriter,
    finished: PlanRun,
    output: Path,
    folder: Path | None,
    is_rounded: bool,
) -> None:
    from ...client.plan_items import save_items
    from ...reports.manuscript import render_manuscript

    paths = [] if folder is None else save_items(writer, finished, folder, is_rounded=is_rounded)
    writer.write({output: render_manuscript(finished, is_rounded=is_rounded).encode()})
    items = [
        {"title": item.title, "error": error, "result": entry}
        for item, entry, error in finished.outcomes
    ]
    lines = [f"Wrote {output}."] + [f"Saved {plural(len(paths), 'file')} in {folder}."] * bool(
        paths
    )
    out.print_result({"path": str(output), "files": list(map(str, paths)), "items": items}, *lines)
    for warning, titles in finished.warnings.items():
        out.note(f"Warning for {'; '.join(titles)}: {warning}")
    outdated = sorted(
        {
            site
            for _, entry, _ in finished.outcomes
            if entry is not None
            for site in entry.get("outdated", ())
        }
    )
    if outdated:
        out.note(
            f"The report uses the earlier rows of {', '.join(outdated)}, where a change was still waiting at the last refresh."
        )
    if not is_rounded and finished.study["epsilon"] is None:
        out.print_info(
            "Its figures are exact. Before it leaves the study's members, write it again with --round."
        )
    for line, reason in finished.failures:
        out.note(f"{finished.plan.source}, line {line}: No answer. {reason}")
    if finished.failures:
        raise click.exceptions.Exit(Exit.REFUSED)


@click.command("plan", cls=Command, short_help="Show a study's plan, or write its log as one.")
@click.argument("name", required=False)
@click.option(
    "--from-log", is_flag=True, help="Write a plan that repeats the study's answered questions."
)
@click.option("--output", "-o", type=OUTPUT_FILE, help="Save the plan in this new file.")
def show_plan(name: str | None, from_log: bool, output: Path | None) -> None:
    """Show the analysis plan that the analyst attached to the study NAME. It does not limit the
    questions that may be asked.
    """
    from ...client.output_files import OutputWriter

    out = get_output()
    client = connect(out, name)
    plans = routes.STUDY_PLANS.call(client.control, client.reference)
    text = plans.from_log if from_log else plans.attached
    if text is None:
        study = routes.STUDY.call(client.control, client.reference)
        command = shlex.join(["chinwag", "study", "plan", study.name, "--from-log"])
        raise ControlError("The analyst attached no plan to this study.", command, Exit.USAGE)
    if output is None:
        out.print_result({"plan": text}, *text.splitlines())
        out.note("A plan does not limit the questions that the analyst may ask.")
        return
    writer = OutputWriter(out.home)
    writer.check_unnamed(output, is_own=False)  # The owner edits a plan.
    writer.write({output: text.encode()})
    out.print_result({"path": str(output)}, f"Wrote {output}.")
    out.next(
        shlex.join(["chinwag", "study", "run", str(output)]), "after editing its titles and labels"
    )


def apply_plan_terms(path: Path, terms: Mapping[str, Any]) -> dict[str, Any]:
    """Return the terms of `study new` with a plan attached, and with the plan's terms wherever no
    option was given.
    """
    from ...analytics.plans.plan_file import read_plan

    with _convert_study_errors():
        plan = read_plan(path)
    context = click.get_current_context()
    given = {
        name
        for name in context.params
        if context.get_parameter_source(name) != ParameterSource.DEFAULT
    }
    if "person_column" in given:
        given.add("unit")
    return {
        **terms,
        **{name: value for name, value in plan.terms.items() if name not in given},
        "plan": plan.text,
    }


PLAN_COMMANDS: Final = (run, show_plan)
