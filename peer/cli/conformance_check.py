"""The `chinwag conformance check` command, which starts an implementation and finds out whether it
reaches a conformance level.
"""

from __future__ import annotations

import tempfile
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import click

from ..terminal.output import CommandOutput, get_output
from ..text.errors import ControlError, Exit
from ..text.formatting import plural
from .conformance_options import (
    SharedOptions,
    add_repeat_command,
    add_shared_options,
    check_report_paths,
    find_exit_code,
    parse_command,
    print_outcome,
    write_reports,
)
from .root_command import Command

if TYPE_CHECKING:
    from protocol.conformance.case import Case
    from protocol.conformance.runner import CaseOutcome

LEVEL_NAMES: Final = ("member", "open", "secure", "training", "discovery")
EXTENSIONS: Final = "extensions"

PROGRESS_INTERVAL_S: Final = 15.0
"""The least time between two lines of progress, which keeps the log of a full check short."""


@dataclass(frozen=True, kw_only=True)
class CheckOptions(SharedOptions):
    """The options of `chinwag conformance check`."""

    peer: str | None
    level: str
    has_extensions: bool
    stops_early: bool
    jobs: int
    keep: Path | None


@click.command(cls=Command)
@click.option(
    "--peer",
    metavar="COMMAND",
    help="Command that starts the implementation (default: Chinwag's own daemon).",
)
@click.option(
    "--level",
    type=click.Choice((*LEVEL_NAMES, "all")),
    metavar="LEVEL",
    default="secure",
    help="Level to claim: member, open, secure (default), training, discovery or all. Secure and training each include open.",
)
@click.option(
    "--extensions",
    "has_extensions",
    is_flag=True,
    help="Also test the optional features that the implementation has.",
)
@click.option("--fail-fast", "stops_early", is_flag=True, help="Stop at the first failure.")
@click.option(
    "--jobs",
    type=click.IntRange(1, 16),
    default=3,
    show_default=True,
    help="Number of targets to test at a time.",
)
@click.option(
    "--keep",
    type=click.Path(file_okay=False, path_type=Path),
    help="Keep the peers' state and logs in this new folder.",
)
@click.option(
    "--timeout",
    "timeout_s",
    type=click.FloatRange(0.05),
    default=10.0,
    show_default=True,
    help="Seconds to wait for each response.",
)
@add_shared_options
def check(**values: Any) -> int:
    """Test whether an implementation reaches a level.

    The command starts it as docs/development/conformance.md describes, and ends each level by
    training beside real daemons. A level is reached only if all its cases ran and passed.

    The exit code is 0 if every selected case passed, 1 if not, and 2 if a program crashed or a
    timeout was inconclusive.
    """
    from protocol.conformance.report import case_to_dict

    out = get_output()
    options = CheckOptions(**values)
    stages = _select_stages(options)
    if options.is_dry:
        for stage, cases in stages.items():
            for case in cases:
                out.print_result(
                    case_to_dict(case) | {"stage": stage},
                    f"{case.id:9} {stage:10} {case.level.value:6} {case.name}",
                )
        return 0
    check_report_paths(options)

    outcomes: list[CaseOutcome] = []
    has_passed = True
    with _open_folder(options.keep) as folder:
        for stage, cases in stages.items():
            finished = _run_stage(out, stage, cases, folder, options)
            outcomes += finished
            has_passed = has_passed and not any(
                _counts_against(stage, outcome, options) for outcome in finished
            )
            if options.stops_early and not has_passed:
                break
    write_reports(outcomes, options.name or options.peer or "Chinwag", options)
    _print_levels(out, outcomes)
    return find_exit_code(outcomes) or int(not has_passed)


def _list_claimed_levels(options: CheckOptions) -> list[str]:
    """Return the names of the claimed levels and of those that they include, in their order."""
    from protocol.conformance.levels import LEVELS

    if options.level == "all":
        return list(LEVEL_NAMES)
    [claimed] = [level for level in LEVELS if level.name == options.level]
    return [name for name in LEVEL_NAMES if name in claimed.names]


def _select_stages(options: CheckOptions) -> dict[str, list[Case]]:
    """Return the cases to run, under the name of their level or under EXTENSIONS."""
    from protocol.conformance.case import Role, repeat_histories
    from protocol.conformance.cases import cases
    from protocol.conformance.levels import find_level
    from protocol.conformance.runner import matches_filter

    names = _list_claimed_levels(options)
    if options.has_extensions:
        # For a peer that does not claim their levels, these are optional features.
        names += ["training", "discovery", EXTENSIONS]
    stages: dict[str, list[Case]] = {name: [] for name in names}
    unused = set(options.only)
    for case in repeat_histories(cases(), options.seed, options.n_histories):
        level = find_level(case)
        stage = EXTENSIONS if level is None else level.name
        matching = {wanted for wanted in options.only if matches_filter(case, wanted)}
        if stage in stages and case.role is not Role.RELAYED and (matching or not options.only):
            stages[stage].append(case)
            unused -= matching
    if unused:
        sentence = f"No case of the level {options.level} matches {', '.join(sorted(unused))}."
        raise ControlError(sentence, "chinwag conformance check --extensions --dry-run", Exit.USAGE)
    return {name: selected for name, selected in stages.items() if selected}


@contextmanager
def _open_folder(keep: Path | None) -> Iterator[Path]:
    if keep is None:
        with tempfile.TemporaryDirectory(prefix="chinwag-", ignore_cleanup_errors=True) as name:
            yield Path(name)
        return
    if keep.exists() and any(keep.iterdir()):
        raise ControlError(f"{keep} is not empty.", "choose a new folder for --keep", Exit.USAGE)
    keep.mkdir(parents=True, exist_ok=True)
    yield keep.absolute()


def _counts_against(stage: str, outcome: CaseOutcome, options: CheckOptions) -> bool:
    """Return True if an outcome fails the run. Only an unclaimed feature may be missing."""
    if stage not in _list_claimed_levels(options):
        return outcome.is_failed
    return not outcome.is_passed


def _run_stage(
    out: CommandOutput, stage: str, cases: list[Case], folder: Path, options: CheckOptions
) -> list[CaseOutcome]:
    from protocol.conformance.case import Role
    from protocol.conformance.managed_runs import ManagedRun
    from protocol.conformance.targets import Implementation, Program, choose_time_zone
    from protocol.conformance.verdicts import Behaviour

    from .conformance_daemon import OwnDaemon, create_daemon

    implementation: Implementation = OwnDaemon()
    words = ["check", "--level", "all"]
    if options.peer is not None:
        implementation = Program(parse_command(options.peer))
        words += ["--peer", options.peer]

    run = ManagedRun(
        implementation,
        create_daemon,
        folder,
        timeout_s=options.timeout_s,
        jobs=options.jobs,
        is_strict=options.is_strict,
        is_traced=options.is_traced,
    )
    prints_all = out.is_json or options.is_traced or options.only

    zones = ", ".join(dict.fromkeys(choose_time_zone(case.seed) for case in cases))
    out.print_info(f"{stage}: running {plural(len(cases), 'case')} (target's time zone: {zones})")
    began = time.monotonic()
    reported_at = began
    outcomes = []
    with closing(run.run(cases)) as results:
        for result in results:
            outcome = add_repeat_command(result, words, options)
            outcomes.append(outcome)
            is_failure = _counts_against(stage, outcome, options)
            if (
                prints_all
                or is_failure
                or outcome.behaviour in (Behaviour.NON_STRICT, Behaviour.INCONCLUSIVE)
                or outcome.case.role is Role.PARTICIPANT
            ):
                print_outcome(out, outcome)
            if time.monotonic() - reported_at >= PROGRESS_INTERVAL_S:
                reported_at = time.monotonic()
                out.print_info(f"{stage}: {len(outcomes)} of {len(cases)} cases finished")
            if is_failure and options.stops_early:
                break
    passed = sum(outcome.is_passed for outcome in outcomes)
    failed = sum(outcome.is_failed for outcome in outcomes)
    not_run = len(cases) - passed - failed
    out.print_info(
        f"{stage}: {passed} passed, {failed} failed, {not_run} did not run ({time.monotonic() - began:.0f} s)",
        "",
    )
    return outcomes


def _print_levels(out: CommandOutput, outcomes: list[CaseOutcome]) -> None:
    from protocol.conformance.cases import cases
    from protocol.conformance.levels import judge_levels

    results = judge_levels(cases(), outcomes)
    lines = [f"{result.level.name:9} {result.describe()}" for result in results]
    out.print_result({"levels": [result.to_dict() for result in results]}, *lines)
