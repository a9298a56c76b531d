"""The scenario runner, which runs every parameter combination (cell) with every seed and persists
each result as it completes.

A simulated cell is a pure function of the scenario file and the seed. It can therefore run on any
machine, be retried after an interruption and be reproduced byte for byte. Results record no
wall-clock time, host name or completion order.
"""

from __future__ import annotations

import tomllib
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from contextlib import nullcontext
from dataclasses import dataclass
from pathlib import Path
from statistics import fmean
from typing import TYPE_CHECKING, Any, Final, Protocol

import msgspec

import peer
from peer.client.file_replacement import replace_files
from peer.client.output_files import OutputWriter
from peer.core.overlay.partial_view import MAX_NEIGHBOURS
from peer.home.atomic_files import make_folder
from peer.text.errors import ControlError, Exit
from protocol.cards.forecasts import FORECAST_MODEL

from . import sweep_executors
from .baselines.baseline_cache import WHOLE_RUN, BaselineCache, open_cache
from .cells import Functions, RunBackend
from .experiments import user_code
from .reporting import results, tidy_results
from .reporting.expectations import add_target_verdicts, add_verdicts, judge_over_seeds
from .reporting.result_comparison import group_by_cell
from .reporting.results import QUARTERS, CellResult, PeerScore, Results
from .scenario import Cell, ScenarioError, ScenarioFile, build_world, expand_cells, parse
from .sim.event_queue import ProgressCallback
from .sim.trace import TraceEvent

if TYPE_CHECKING:
    from .sim.inputs_and_results import Outcome, Violation, World
    from .sim.peer_measurements import PeerMeasurements

ORIGIN: Final = "origin.txt"
"""The file that records the base directory for the scenario's relative paths. It is not part of the
results.
"""

INPUTS_DIGEST: Final = "inputs.sha256"
"""The file that identifies the user's code and graphs, so that a sweep is not resumed with other
ones.
"""

GOLDEN_RATIO: Final = 0.618034
"""The fractions of its multiples spread any first few cells evenly over a sweep."""

COMMITTED: Final = "exchange.committed"
"""The kind of trace event that both peers emit when they commit an exchange."""


class ProgressObserver(Protocol):
    """The interface for progress callbacks, called whenever an experiment in a sweep finishes or
    its saved result is reused.
    """

    def on_cell_reused(self, cost: float) -> None: ...

    def on_cell_finished(self, cost: float, label: str) -> None: ...


@dataclass(frozen=True, slots=True)
class ExecutorOptions:
    """The choice of executor: `jobs` local processes, or the dask cluster at the address
    `cluster`.
    """

    jobs: int = 1
    cluster: str | None = None


def run(
    scenario: ScenarioFile,
    folder: Path,
    *,
    on: RunBackend = "sim",
    seeds: Sequence[int] | None = None,
    places: ExecutorOptions | None = None,
    is_resumed: bool = False,
    watcher: ProgressObserver | None = None,
    cache: BaselineCache | None = None,
    home: Path | None = None,
) -> Results:
    """Run every parameter combination of a scenario with every seed, write the results to `folder`
    and return them.

    If `is_resumed` is true, reuse the results already stored there; the scenario file must be
    unchanged. `cache` lets the caller watch the baselines, and must be empty. Failures raise
    `ControlError`, `ScenarioError` or `OSError`.
    """
    chosen = tuple(dict.fromkeys(scenario.seeds if seeds is None else seeds))
    planned = expand_cells(scenario)
    _check_cells(planned, chosen[0], on)
    _prepare_output_folder(folder, scenario, is_resumed, home)
    functions = sweep_executors.PortableFunctions(scenario.functions)
    completed: dict[tuple[str, int], CellResult] = {}
    missing = []
    for index, cell in enumerate(planned):
        for seed in chosen:
            old = results.load_cell(folder, (cell.name, seed))
            if old is not None and old.on == on:
                completed[old.key] = old
                if watcher is not None:
                    watcher.on_cell_reused(estimate_cost(cell))
            else:
                missing.append((index, seed))
    # Cells differ in cost beyond their estimate, so the time left is judged from a mix of them.
    missing.sort(key=lambda job: (chosen.index(job[1]), job[0] * GOLDEN_RATIO % 1.0))
    source = (peer.__version__, scenario.text, scenario.name, scenario.folder)
    with nullcontext(cache) if cache else open_cache() as shared:
        jobs = [(*source, index, seed, on, functions, shared) for index, seed in missing]
        for job, finished in _execute_jobs(jobs, on, places or ExecutorOptions()):
            result, trace = msgspec.msgpack.decode(finished, type=tuple[CellResult, bytes])
            results.store_cell(folder, result, trace)
            completed[result.key] = msgspec.structs.replace(result, weights_file=b"")
            if watcher is not None:
                label = f"{result.cell}, seed {result.seed}"
                watcher.on_cell_finished(estimate_cost(planned[job[4]]), label)
    ordered = [completed[cell.name, seed] for cell in planned for seed in chosen]
    combined = Results(scenario.name, scenario.about, on, _judge_sweep(planned, ordered))
    results.write(folder, combined)
    tidy_results.write(combined, folder / "tidy.csv")
    return combined


def _judge_sweep(cells: Sequence[Cell], ordered: Sequence[CellResult]) -> tuple[CellResult, ...]:
    """Add the targets and verdicts that depend on other cells or seeds."""
    score_parameters = user_code.list_score_parameters(cells)
    tests = {}
    for cell in cells:
        parameters = [cell.parameters.get(name) for name in score_parameters]
        tests[cell.name] = (cell.identify_data(), cell.model.score, parameters)
    by_cell = group_by_cell(results.share_targets(ordered, lambda result: tests[result.cell]))
    judged = []
    for cell in cells:
        seed_results = [add_target_verdicts(cell, result) for result in by_cell[cell.name]]
        judged += judge_over_seeds(cell, seed_results)
    return tuple(judged)


def _check_cells(cells: Sequence[Cell], seed: int, on: RunBackend) -> None:
    """Raise `ScenarioError` for a mistake in any cell, such as too few rows, before the first one
    runs.
    """
    importing = user_code.loading_file.get()
    if importing is not None:
        raise ScenarioError(
            f"{importing} runs a scenario when it is imported.",
            'put that call under `if __name__ == "__main__":`',
        )
    # Media are encoded here, because several workers would each do so.
    if len(cells) > 1 or cells[0].has_user_code or cells[0].data.has_file_source:
        for cell in cells:
            if cell.upkeep.days is None:
                _build_checked_world(cell, seed, on)
    if any(map(user_code.list_references, cells)):
        user_code.check_functions(cells)


def _build_checked_world(cell: Cell, seed: int, on: RunBackend) -> World:
    """Build a cell's world. Raise `ScenarioError` if the backend cannot run its task."""
    if on != "sim" and cell.algorithm.has_rule:
        raise ScenarioError(
            "Real daemons cannot run your own algorithm, because they load no code. It runs only "
            "in the simulator, whereas your [model] runs on daemons under Chinwag's protocols.",
            "omit --on, or remove peer, partners and merge from [algorithm]",
        )
    if on != "sim" and cell.peers.view is not None:
        raise ScenarioError("[peers] view applies only to the simulator.", "omit --on")
    world = build_world(cell, seed)
    if on != "sim" and world.card is not None and world.card.has_submodels:
        raise ScenarioError(
            "Scenarios with clusters or several targets run only in the simulator.", "omit --on"
        )
    if on != "sim" and world.model == FORECAST_MODEL:
        raise ScenarioError("Forecast scenarios run only in the simulator.", "omit --on")
    if cell.has_user_code:
        from .experiments.custom_experiments import check_roster

        check_roster(cell, world)
    if on != "sim":
        from .testbed.runner import check_support

        check_support(world, on)
    return world


def estimate_cost(cell: Cell) -> float:
    """Estimate the relative cost of one experiment configuration as its number of peers times its
    simulated seconds.
    """
    return (cell.peers.count or 1) * cell.stop.seconds


def estimate_total_cost(scenario: ScenarioFile, seeds: Sequence[int]) -> float:
    """Estimate the relative cost of running all parameter combinations of a scenario with the given
    seeds.
    """
    return sum(map(estimate_cost, expand_cells(scenario))) * len(seeds)


def run_cell_job(
    version: str,
    text: str,
    name: str,
    folder: str,
    index: int,
    seed: int,
    on: RunBackend,
    functions: Functions | None = None,
    cache: BaselineCache | None = None,
) -> bytes:
    """Run parameter combination `index` of the scenario in `text` with one seed, and return the
    serialized result and trace.

    The arguments can be sent to a worker process.
    """
    if version != peer.__version__:
        message = f"This worker has Chinwag {peer.__version__}, but the sweep uses {version}. The results could differ."
        raise ControlError(
            message,
            f"install version {version} on the workers, from the same source folder or wheel",
            Exit.VERSION,
        )
    cell = expand_cells(parse(text, name, folder, functions=functions))[index]
    cache = cache or BaselineCache()
    with cache.measure(WHOLE_RUN):
        finished = run_cell(cell, seed, on, cache)
    # Use the key order of a stored cell so that fresh and resumed runs produce the same report.
    return msgspec.msgpack.encode(finished, order="deterministic")


def run_cell(
    cell: Cell, seed: int, on: RunBackend = "sim", cache: BaselineCache | None = None
) -> tuple[CellResult, bytes]:
    """Run one experiment configuration with one seed, and return its result and serialized event
    trace.

    Raise `ScenarioError` if the configuration is invalid, or `ControlError` if it cannot run on
    real daemons.
    """
    from .sim.trace import pack_trace

    cache = cache or BaselineCache()
    with cache.track(estimate_cost(cell)) as on_progress:
        result, events, measurements = _run_any_kind(cell, seed, on, cache, on_progress)
    result = msgspec.structs.replace(
        result, within=cell.within, target=cell.target, title=cell.title
    )
    result = add_verdicts(cell, result, measurements)
    return _keep_selected_baselines(cell, result), pack_trace(events)


def _keep_selected_baselines(cell: Cell, result: CellResult) -> CellResult:
    """Drop the baselines that came as a by-product, and note the selected ones that are absent."""
    if cell.baselines is None:
        return result
    scores = {name: score for name, score in result.baselines.items() if name in cell.baselines}
    peers = result.peers
    if "alone" not in cell.baselines:
        peers = tuple(msgspec.structs.replace(peer, alone=None) for peer in peers)
    notes = result.notes
    if absent := [name for name in cell.baselines if name not in scores]:
        notes += (f"[scenario] baselines: there is no {' or '.join(absent)} for this cell.",)
    return msgspec.structs.replace(result, baselines=scores, peers=peers, notes=notes)


def _run_any_kind(
    cell: Cell,
    seed: int,
    on: RunBackend,
    cache: BaselineCache,
    on_progress: ProgressCallback,
) -> tuple[CellResult, list[TraceEvent], PeerMeasurements | None]:
    from .baselines.built_in import compute_baselines, score_constant_answer
    from .reporting.missed_events import add_missed_events

    if cell.data.partition == "vertical":
        from .experiments.vertical import run_vertical_cell

        return run_vertical_cell(cell, seed, on), [], None
    if cell.upkeep.days is not None:
        from .upkeep.experiment import run_upkeep_cell

        result, measurements = run_upkeep_cell(cell, seed, on)
        return result, [], measurements
    world = _build_checked_world(cell, seed, on)
    if cell.has_user_code:
        from .experiments.custom_experiments import run_experiment

        outcome, baseline_results, weights_file = run_experiment(
            cell, world, seed, on, cache, on_progress
        )
    else:
        outcome = _run_world(world, seed, on, on_progress)
        weights_file = b""
        exchanges = fmean(peer["exchanges"] for peer in outcome.peers)
        baseline_results = compute_baselines(cell, seed, exchanges, outcome.seconds, cache)
    score_names = tuple(dict.fromkeys(name for s in outcome.samples for name in s.named_scores))
    result = CellResult(
        cell=cell.name,
        axes=dict(cell.axes),
        seed=seed,
        on=on,
        metric=_name_metric(cell, world),
        peers=tuple(
            _build_peer_score(world, number, summary)
            for number, summary in enumerate(outcome.peers)
        ),
        baselines=dict(baseline_results.scores),
        courses=dict(baseline_results.courses),
        verdicts=dict(outcome.verdicts),
        findings={},
        faults=_list_faults(world, outcome),
        talked=count_pair_exchanges(
            outcome.trace, [plan.name for plan in world.peers], outcome.seconds
        ),
        spread=tuple((at, value) for at, value in outcome.spread),
        coverage=outcome.coverage,
        violations=tuple(_serialize_violation(violation) for violation in outcome.violations),
        samples=tuple((s.at, s.peer, s.exchanges, s.bytes_sent, s.score) for s in outcome.samples),
        notes=(
            *_describe_reduced_view(cell, world, on),
            *_describe_joins(world, outcome, seed, on),
            *baseline_results.notes,
        ),
        missed_deadlines=outcome.missed_deadlines,
        sites=world.sites,
        score_names=score_names,
        named_scores={
            name: tuple(sample.named_scores.get(name) for sample in outcome.samples)
            for name in score_names
            if name != "score"
        },
        weights_file=weights_file,
    )
    result = add_missed_events(cell, world, outcome, result)
    tests = [plan.test for plan in world.peers if plan.test] or [world.test]
    constant = score_constant_answer(result.metric, tests) if result.scores else None
    if cell.metric is not None:
        constant = round(
            fmean(world.scorer.measure_constant(rows)[cell.metric] for rows in tests), 9
        )
    result = msgspec.structs.replace(result, constant_score=constant)
    return result, outcome.trace, outcome.measurements


def _list_faults(world: World, outcome: Outcome) -> tuple[results.FaultRecord, ...]:
    """Return the injected faults and the joins of all late peers, in the order of their times."""
    joiners: dict[float, list[int]] = {}
    for number, plan in enumerate(world.peers):
        if plan.joins_at > 0:
            joined_at = outcome.join_times.get(number, plan.joins_at)
            joiners.setdefault(joined_at, []).append(number)
    faults = [results.serialize_fault(fault) for fault in world.faults]
    for fault in faults:
        if fault["kind"] == "stop" and fault["at"] == 0 and fault["until"] is not None:
            joined = [outcome.join_times.get(peer, 0) for peer in fault["peers"]]
            fault["until"] = max(fault["until"], *joined)
    for at, peers in joiners.items():
        faults.append(results.FaultRecord(at=at, until=None, kind="join", peers=peers, value=None))
    return tuple(sorted(faults, key=lambda fault: fault["at"]))


def _describe_joins(world: World, outcome: Outcome, seed: int, on: RunBackend) -> Iterator[str]:
    """Yield a note for each late daemon, which may need much time to start on a busy machine."""
    if on == "sim":
        return
    first_absences = [fault for fault in world.faults if fault.kind == "stop" and fault.at == 0]
    for number, plan in enumerate(world.peers):
        wakes = [fault.until or 0 for fault in first_absences if number in fault.peers]
        due_s = max([plan.joins_at, *wakes])
        if 0 < due_s < outcome.seconds:
            at = outcome.join_times.get(number)
            joined = "never joined" if at is None else f"joined at {at:.1f} s"
            yield f"With seed {seed}, {plan.name} was due at {due_s:g} s and {joined}."


def count_pair_exchanges(
    trace: Iterable[TraceEvent], names: Sequence[str], seconds: float
) -> tuple[tuple[int, int, tuple[int, ...]], ...]:
    """Count the exchanges of each pair of peers in each quarter of the run.

    Events are deduplicated by exchange id, because both peers report an exchange unless one of them
    crashes first.
    """
    numbers = {name: number for number, name in enumerate(names)}
    exchanges: dict[str, tuple[int, int, int]] = {}
    for event in trace:
        facts = event["facts"]
        partners = {}
        if event["kind"] == COMMITTED and facts["name"] in numbers:
            partners = {facts["xid"]: numbers[facts["name"]]}
        elif event["kind"] == "round.completed":
            partners = {
                f"{facts['round']}/{sorted((event['peer'], other))}": other
                for other in facts.get("partners", ())
            }
        for exchange, partner in partners.items():
            a, b = sorted((event["peer"], partner))
            quarter = min(int(event["at"] / seconds * QUARTERS), QUARTERS - 1)
            exchanges.setdefault(exchange, (a, b, quarter))
    counts = Counter(exchanges.values())
    pairs = sorted({(a, b) for a, b, _ in counts})
    return tuple(
        (a, b, tuple(counts[a, b, quarter] for quarter in range(QUARTERS))) for a, b in pairs
    )


def _describe_reduced_view(cell: Cell, world: World, on: RunBackend) -> list[str]:
    """Return a note if the simulator gave the peers a smaller view than a daemon has."""
    from .sim.simulator import choose_view

    view = choose_view(world, is_secure=cell.protocol.privacy == "sums")
    if on != "sim" or cell.algorithm.has_rule or view >= min(len(world.peers) - 1, MAX_NEIGHBOURS):
        return []
    return [
        f"Each peer knew at most {view} others, and a daemon knows up to {MAX_NEIGHBOURS}. This lowers "
        f"the traffic of joining. Set [peers] view = {MAX_NEIGHBOURS} for the daemon's configuration."
    ]


def _name_metric(cell: Cell, world: World) -> str:
    if cell.metric is not None:
        return cell.metric
    if cell.model.score is not None:
        return "score"
    if world.model == FORECAST_MODEL:
        return "skill"
    return "accuracy" if world.classes else "r2"


def _run_world(world: World, seed: int, on: RunBackend, on_progress: ProgressCallback) -> Outcome:
    if on == "sim":
        from .sim.simulator import Simulation

        simulation = Simulation(world, seed)
        simulation.queue.on_progress = on_progress
        return simulation.run()
    from .testbed.runner import run_live

    return run_live(world, seed, on, on_progress)


def _build_peer_score(world: World, number: int, summary: dict[str, Any]) -> PeerScore:
    plan = world.peers[number]
    rows = 0 if plan.rows is None else len(plan.rows)
    return PeerScore(
        summary["name"],
        rows,
        summary["exchanges"],
        summary["bytes_sent"],
        summary["score"],
        summary["alone"],
        plan.liar,
    )


def _serialize_violation(violation: Violation) -> results.ViolationRecord:
    return {
        "name": violation.name,
        "at": violation.at,
        "says": violation.says,
        "events": list(violation.events),
    }


def _execute_jobs(
    jobs: Sequence[sweep_executors.Job], on: RunBackend, places: ExecutorOptions
) -> Iterator[tuple[sweep_executors.Job, bytes]]:
    if places.cluster is not None:
        return sweep_executors.run_on_cluster(run_cell_job, jobs, places.cluster)
    if places.jobs > 1 and len(jobs) > 1 and on == "sim":
        # A run on real daemons needs the whole machine.
        return sweep_executors.run_in_processes(run_cell_job, jobs, places.jobs)
    return sweep_executors.run_serially(run_cell_job, jobs)


def _prepare_output_folder(
    folder: Path, scenario: ScenarioFile, is_resumed: bool, home: Path | None
) -> None:
    """Copy the scenario into `folder`.

    If the folder already has results, raise `ControlError` unless the same scenario is being
    resumed. Raise `OutputRefused` if any file of the results may not be written.
    """
    path = folder / "scenario.toml"
    digest = user_code.hash_inputs(expand_cells(scenario))
    digest_path = folder / INPUTS_DIGEST
    if path.exists() and results.has_results(folder):
        if not is_resumed:
            message = f"{folder} holds the results of an earlier run."
            raise ControlError(message, "rerun with --resume or with a different --out", Exit.USAGE)
        if tomllib.loads(path.read_text("utf-8")) != tomllib.loads(scenario.text):
            message = f"{folder} holds results of another version of this scenario; they are not comparable."
            raise ControlError(message, "rerun with a different --out", Exit.USAGE)
        if digest and digest_path.exists() and digest_path.read_text("utf-8") != digest:
            message = f"{folder} holds results of another version of your functions or graphs; they are not comparable."
            raise ControlError(message, "rerun with a different --out", Exit.USAGE)
    files = {path: scenario.text.encode(), folder / ORIGIN: scenario.folder.encode()}
    if digest:
        files[digest_path] = digest.encode()
    paths = [*files, *(folder / name for name in (*results.CELL_FILES, "tidy.csv", "report.html"))]
    is_own = path.exists() and (
        (folder / ORIGIN).exists() or any(folder.glob("cells/*/*/result.json"))
    )
    if path.is_file() and path.read_text("utf-8", "replace") == scenario.text:
        # The scenario may be run from this very file.
        paths.remove(path)
        del files[path]
    cells = [cell for cell in expand_cells(scenario) if cell.data.has_file_source]
    sources = {Path(cell.folder, Path(cell.data.source).expanduser()) for cell in cells}
    OutputWriter(home, datasets=list(sources)).check_unnamed(*paths, is_own=is_own)
    make_folder(folder)
    replace_files(files)


def load_saved_scenario(folder: Path) -> ScenarioFile:
    """Load the scenario that was saved in a results directory. Raise `ScenarioError` or `OSError`
    on failure.
    """
    origin = folder / ORIGIN
    return parse(
        (folder / "scenario.toml").read_text("utf-8"),
        folder.name,
        origin.read_text("utf-8"),
        str(folder / "scenario.toml"),
    )
