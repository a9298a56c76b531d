"""The `chinwag scenario` commands. Each command imports its dependencies lazily to keep startup
fast.
"""

from __future__ import annotations

import itertools
import os
import shlex
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING

import click

from peer.cli.output_option import OUTPUT_FILE
from peer.cli.root_command import Command, Group
from peer.terminal.output import CommandOutput, get_output
from peer.text.formatting import plural

if TYPE_CHECKING:
    from peer.client.output_files import OutputWriter

    from .cells import RunBackend, ScenarioFile
    from .reporting.results import CellResult, Results

FOLDER = click.Path(file_okay=False, path_type=Path)


@click.group(cls=Group, short_help="Run reproducible multi-peer experiments.")
def scenario() -> None:
    """Run reproducible multi-peer experiments with fault injection, using the same code as real
    devices.

    A scenario is a TOML file that describes the data partition, the peers, the network, faults and
    attacks. In the simulator, the same file and seed always produce identical results.
    """


@scenario.command("list", cls=Command)
def list_() -> None:
    """List the built-in scenarios."""
    from .scenario import expand_cells, list_builtin_scenarios, load

    out = get_output()
    builtin = [load(name) for name in list_builtin_scenarios()]
    if out.is_json:
        for entry in builtin:
            out.print_result(
                {
                    "name": entry.name,
                    "about": entry.about,
                    "cells": len(expand_cells(entry)),
                    "seeds": list(entry.seeds),
                }
            )
        return
    width = max(len(entry.name) for entry in builtin)
    out.print_result({}, *(f"{entry.name.ljust(width)}  {entry.headline}" for entry in builtin))
    out.next("chinwag scenario run first-light")


@scenario.command(cls=Command)
@click.argument("what", metavar="NAME_OR_FILE")
@click.option("--out", "folder", type=FOLDER, help="Output directory (default: runs/NAME).")
@click.option(
    "--seed",
    "seeds",
    type=click.IntRange(0),
    multiple=True,
    help="Override the file's seeds. May be repeated.",
)
@click.option(
    "--on",
    type=click.Choice(["sim", "processes", "lan"]),
    default="sim",
    show_default=True,
    help="Use the simulator, real daemons on loopback, or real daemons in network namespaces.",
)
@click.option(
    "--jobs",
    "-j",
    type=click.IntRange(1),
    help="Number of cells to run in parallel (default: one per core).",
)
@click.option(
    "--on-cluster",
    "cluster",
    metavar="tcp://HOST:PORT",
    help="Compute the cells on this dask.distributed scheduler's workers.",
)
@click.option(
    "--resume",
    "is_resumed",
    is_flag=True,
    help="Reuse cells that are already complete in the output directory.",
)
def run(
    what: str,
    folder: Path | None,
    seeds: Sequence[int],
    on: RunBackend,
    jobs: int | None,
    cluster: str | None,
    is_resumed: bool,
) -> int | None:
    """Run a built-in scenario or a scenario file.

    The results are written to result.json, metrics.csv, tidy.csv, trace.msgpack, report.html and
    figures/*.svg. A scenario executes the Python files that it names, so read them first if they
    are not yours.
    """
    _limit_blas_threads()
    from . import runner
    from .baselines.baseline_cache import open_cache
    from .ineffective_settings import list_run_warnings, list_warnings
    from .reporting import report
    from .reporting.progress import Progress
    from .reporting.result_comparison import describe_misses
    from .scenario import expand_cells, load

    out = get_output()
    chosen = load(what)
    folder = folder or Path("runs") / chosen.name
    planned = tuple(dict.fromkeys(seeds)) or chosen.seeds
    if not out.is_json:
        count = len(expand_cells(chosen)) * len(planned)
        out.note(
            f"{chosen.name}: {plural(len(expand_cells(chosen)), 'cell')}, {plural(len(planned), 'seed')}, {plural(count, 'run')}"
        )
    for warning in list_warnings(chosen):
        out.note(f"warning: {warning}")
    _announce_code(out, chosen)
    _encode_media(out, chosen)
    places = runner.ExecutorOptions(jobs or os.cpu_count() or 1, cluster)
    cost = runner.estimate_total_cost(chosen, planned)
    try:
        with open_cache() as cache, Progress(out, cost, cache=cache) as progress:
            run_results = runner.run(
                chosen,
                folder,
                on=on,
                seeds=planned,
                places=places,
                is_resumed=is_resumed,
                watcher=progress,
                cache=cache,
                home=out.home,
            )
            if chosen.baselines is None:
                progress.advise_on_baselines()
    except KeyboardInterrupt:
        out.note(
            f"completed cells were saved; to resume: {out.settings.extend_command(*([] if is_resumed else ['--resume']))}"
        )
        raise
    report.write(run_results, folder / "report.html")
    _print_comparison(out, {str(folder): run_results}, None)
    for warning in (*list_run_warnings(chosen, run_results), *describe_misses(run_results.cells)):
        out.note(f"warning: {warning}")
    for result in run_results.cells:
        if result.n_without_model == len(result.scores) > 0 and not result.violations:
            out.note(
                f"{result.cell}, seed {result.seed}: no honest peer has a model: too few rows or peers to contribute, or too little time."
            )
    failures = [result for result in run_results.cells if result.faults_found]
    for result in failures:
        _print_failures(out, result, what, folder)
    out.print_info(f"report: {folder / 'report.html'}")
    out.next(f"chinwag scenario compare {shlex.quote(str(folder))}")
    return 1 if failures else None


@scenario.command(cls=Command)
@click.argument("folders", metavar="DIR...", type=FOLDER, nargs=-1, required=True)
@click.option(
    "--against",
    metavar="CELL",
    help="Compare every cell with this cell of the first DIR, paired by seed.",
)
@click.option(
    "--csv",
    "target",
    type=OUTPUT_FILE,
    help="Write the table as CSV too.",
)
@click.option(
    "--plot",
    type=OUTPUT_FILE,
    help="Draw the mean scores of all cells and runs into this SVG file.",
)
@click.option(
    "--over",
    "axis",
    type=click.Choice(["exchanges", "bytes", "time"]),
    help="The horizontal axis of --plot (default: exchanges).",
)
def compare(
    folders: Sequence[Path],
    against: str | None,
    target: Path | None,
    plot: Path | None,
    axis: str | None,
) -> None:
    """Compare the results of one or more runs.

    The table shows means over seeds with 95 % confidence intervals, and differences paired by seed.
    Each cell (one combination of settings) is compared with the local, pooled and FedAvg baselines
    on its own partition. Cells of later directories are also compared with the same cell of the
    first. An asterisk marks a difference whose interval excludes zero.
    """
    from peer.home.toml import suggest_spelling
    from peer.text.errors import ControlError, Exit

    from .reporting import results

    if axis is not None and plot is None:
        raise click.UsageError("--over needs --plot FILE.svg.")
    if plot is not None and plot.suffix.lower() != ".svg":
        raise click.UsageError("--plot draws SVG, so the file's name must end in .svg.")
    runs = {str(folder): results.load(folder) for folder in folders}
    cells = list(dict.fromkeys(result.cell for result in runs[str(folders[0])].cells))
    if against is not None and against not in cells:
        raise ControlError(
            f"There is no cell {against!r} in {folders[0]}.{suggest_spelling(against, cells)}",
            None,
            Exit.USAGE,
        )
    out = get_output()
    if plot is not None:
        from .reporting.report import render_comparison_figure

        _create_writer(*folders).write({plot: render_comparison_figure(runs, axis or "exchanges")})
    _print_comparison(out, runs, against, target)
    if plot is not None:
        out.print_info(f"figure: {plot}")
    elif len(runs) > 1:
        out.next(out.settings.extend_command("--plot", "curves.svg"), "to draw them in one figure")


@scenario.command(cls=Command)
@click.argument("folder", metavar="DIR", type=FOLDER)
@click.option(
    "-o",
    "--out",
    "target",
    type=OUTPUT_FILE,
    help="Output file (default: DIR/report.html).",
)
def report(folder: Path, target: Path | None) -> None:
    """Regenerate the self-contained HTML report of a run, and without --out its figures."""
    from .reporting import report, results

    path = target or folder / "report.html"
    run_results = results.load(folder)
    if target is None:
        _create_writer(folder).check(path)
        report.write(run_results, path)
    else:
        _create_writer(folder).write({path: report.render_report(run_results).encode()})
    get_output().print_result({"report": str(path)}, str(path))


@scenario.command(cls=Command)
@click.argument("name")
@click.option(
    "--from", "source", default="first-light", show_default=True, help="Scenario to copy."
)
@click.option(
    "--churn",
    type=click.Choice(["phones", "trace"]),
    help="Add churn from a day/night model of phones or from a CSV trace (an example trace is created).",
)
def new(name: str, source: str, churn: str | None) -> None:
    """Create NAME.toml as an editable copy of a built-in scenario."""
    from peer.text.errors import ControlError, Exit

    from . import templates
    from .scenario import load

    path = Path(name if name.endswith(".toml") else f"{name}.toml")
    files = templates.render_files(load(source), path, churn)
    if path.exists():
        advice = f"chinwag scenario run {shlex.quote(str(path))}"
        raise ControlError(f"{path} already exists.", advice, Exit.USAGE)
    for file in files:
        if file.exists():
            advice = f"repeat the command in another folder, or copy your own scenario to {path}"
            raise ControlError(f"{file} already exists.", advice, Exit.USAGE)
    for file in files.keys() - {path}:
        file.parent.mkdir(exist_ok=True)
    _create_writer().write({file: text.encode() for file, text in files.items()})
    out = get_output()
    out.print_result({"file": str(path), "files": [str(file) for file in files]}, *map(str, files))
    out.next(f"chinwag scenario run {shlex.quote(str(path))}", "after editing the file")


@scenario.command(cls=Command)
@click.argument("what", metavar="NAME_FILE_OR_DIR")
@click.option("--seed", type=click.IntRange(0), help="The seed (default: the first).")
@click.option("--cell", help="The cell, as result.json names it (default: the first).")
@click.option(
    "--last",
    type=click.IntRange(0),
    default=50,
    show_default=True,
    help="Events to show from the end of the trace.",
)
def replay(what: str, seed: int | None, cell: str | None, last: int) -> int | None:
    """Rerun one cell with one seed and check the invariants.

    The last events of the trace are printed. Given a results directory, the command also checks
    that the new results are identical to the stored ones.
    """
    _limit_blas_threads()
    from .experiment_rerun import format_event, load_source, replay_cell
    from .reporting.result_comparison import describe_misses

    out = get_output()
    _announce_code(out, load_source(what))
    rerun = replay_cell(what, seed, cell)
    if rerun.stored_on != "sim":
        out.note(
            "The stored run used real daemons, but replay only simulates. "
            f"Use `scenario run` with --on {rerun.stored_on} to repeat it."
        )
    result = rerun.result
    last_events = rerun.events[-last:] if last else []
    if out.is_json:
        out.print_result(
            {
                "cell": result.cell,
                "seed": result.seed,
                "is_same": rerun.is_same,
                "verdicts": result.verdicts,
                "last": last_events,
            }
        )
    else:
        out.print_result({}, *(format_event(event, result) for event in last_events))
        out.print_info(
            f"{result.cell}, seed {result.seed}: {plural(len(rerun.events), 'event')}, {len(result.verdicts)} invariants checked"
        )
        if rerun.is_same is not None:
            if rerun.is_same:
                out.print_info(out.good("identical to the stored results"))
            else:
                out.print_info(out.bad("differs from the stored results"))
    for warning in describe_misses([result]):
        out.note(f"warning: {warning}")
    for name, message in result.faults_found.items():
        out.note(f"{name}: {message}")
    return 1 if result.faults_found or rerun.is_same is False else None


def _create_writer(*folders: Path) -> OutputWriter:
    """Return the writer of a command that reads the results in `folders`."""
    from peer.client.output_files import OutputWriter

    from .reporting.results import CELL_FILES

    inputs = [folder / name for folder in folders for name in (*CELL_FILES, "scenario.toml")]
    return OutputWriter(get_output().home, inputs)


def _announce_code(out: CommandOutput, chosen: ScenarioFile) -> None:
    """Name the user's files that a scenario is about to execute."""
    from .experiments.user_code import list_files
    from .scenario import BUILTIN_DIRECTORY, expand_cells

    for path in list_files(expand_cells(chosen)):
        if path.resolve().is_relative_to(BUILTIN_DIRECTORY.resolve()):
            continue
        out.note(f"This scenario runs your code in {path}. No code travels between peers.")


def _encode_media(out: CommandOutput, chosen: ScenarioFile) -> None:
    """Encode a scenario's media, with the download prompt, progress and warnings of `task new`."""
    from peer.cli.datasets.media import choose_encoder, update_table

    from .scenario import expand_cells
    from .sources.media_sources import find_media, locate_encoder, prepare_feed

    cells = {(cell.data.source, cell.data.encoder): cell for cell in expand_cells(chosen)}
    for cell in cells.values():
        for media in find_media(cell):
            is_sure = out.settings.is_unattended or cell.data.encoder is not None
            choose_encoder(out, locate_encoder(cell), media.medium, is_sure=is_sure)
            feed, settings = prepare_feed(cell, media)
            feed.save_state(update_table(out, feed, settings).state)


def _print_comparison(
    out: CommandOutput, runs: dict[str, Results], against: str | None, target: Path | None = None
) -> None:
    from .reporting import result_comparison as compare

    lines = compare.compare(runs, (next(iter(runs)), against) if against else None)
    if target is not None:
        _create_writer(*map(Path, runs)).write({target: compare.as_csv(lines).encode()})
    if out.is_json:
        for record in compare.to_records(lines):
            out.print_result(dict(record))
    else:
        out.print_result({}, *out.table(compare.format_comparison(lines)))
        for note in compare.list_notes(lines):
            out.note(note)


def _print_failures(out: CommandOutput, result: CellResult, source: str, folder: Path) -> None:
    """Print the failed checks, the events before the first invariant violation, and the command
    that reproduces the run.
    """
    from .experiment_rerun import format_event

    for name, message in result.faults_found.items():
        out.note(f"{result.cell}, seed {result.seed}: {name}: {message}")
    for violation in result.violations[:1]:
        for event in violation["events"]:
            out.note(format_event(event, result))
    if result.on == "sim":
        words = ["replay", str(folder), "--cell", result.cell]
    else:
        # `replay` only simulates, and `run` refuses a folder that holds results.
        folders = (folder / f"rerun-{result.seed}-{number}" for number in itertools.count(1))
        unused = next(path for path in folders if not path.exists())
        words = ["run", source, "--on", result.on, "--out", str(unused)]
    out.note(f"  to reproduce: chinwag scenario {shlex.join(words)} --seed {result.seed}")


def _limit_blas_threads() -> None:
    """Limit BLAS to one thread, because floating-point sums vary with the thread count. Call this
    before NumPy is imported.
    """
    from peer.daemon.trainer import ONE_THREAD

    os.environ.update(ONE_THREAD)
