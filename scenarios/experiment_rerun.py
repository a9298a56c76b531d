"""Replay of one experiment configuration and seed, for inspecting its trace and verifying that it
is reproducible.
"""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

import msgspec

from peer.text.errors import ControlError, Exit

from . import runner
from .reporting import results
from .reporting.expectations import add_target_verdicts
from .reporting.results import CellResult
from .scenario import Cell, ScenarioFile, expand_cells, load
from .sim.trace import TraceEvent


@dataclass(frozen=True, slots=True)
class Replay:
    """The result and event trace of a rerun experiment.

    `is_same` tells whether they match the saved run exactly, or is None if not comparable.
    """

    result: CellResult
    events: list[TraceEvent]
    is_same: bool | None
    stored_on: str = "sim"
    """The backend of the saved run. The rerun itself is always simulated."""


def load_source(source: str) -> ScenarioFile:
    """Load a scenario by name, from a file or from a results directory."""
    if (Path(source) / "scenario.toml").is_file():
        return runner.load_saved_scenario(Path(source))
    return load(source)


def replay_cell(source: str, seed: int | None, name: str | None) -> Replay:
    """Rerun one experiment configuration with one seed, and compare the outcome with any stored
    results.

    `source` is a scenario name, a file or a results directory. `name` and `seed` default to the
    scenario's first configuration and seed.
    """
    folder = Path(source)
    is_folder = (folder / "scenario.toml").is_file()
    scenario = load_source(source)
    cell = _find_cell(scenario, name)
    seed = scenario.seeds[0] if seed is None else seed
    result, trace = runner.run_cell(cell, seed)
    is_same = None
    stored_on = "sim"
    if is_folder and (stored := results.read_cell_files(folder, result.key)) is not None:
        old = results.load_cell(folder, result.key)
        if old is None or old.on == "sim":  # Runs on real daemons are not deterministic.
            is_same = stored == results.cell_files(_omit_newer_keys(result, old), trace)
        else:
            stored_on = old.on
    if is_folder and (folder / "result.json").is_file():
        targets = {each.key: each.target for each in results.load(folder).cells}
        if result.key in targets:
            result = msgspec.structs.replace(result, target=targets[result.key])
            result = add_target_verdicts(cell, result)
    return Replay(result, results.unpack_trace(trace), is_same, stored_on)


def _omit_newer_keys(result: CellResult, stored: CellResult | None) -> CellResult:
    """Drop the values that the release which wrote the `stored` result did not record."""
    if stored is not None and not stored.sites:
        result = msgspec.structs.replace(result, sites=())
    if stored is None or stored.constant_score is not None or stored.current_verdicts:
        return result
    return msgspec.structs.replace(result, constant_score=None, current_verdicts={})


def format_event(event: TraceEvent, result: CellResult) -> str:
    """Format a trace event as one human-readable line."""
    peer = event["peer"]
    peer_name = result.peers[peer].name if 0 <= peer < len(result.peers) else "–"
    facts = " ".join(f"{key}={value}" for key, value in event["facts"].items())
    return f"{event['at']:10.3f} s  {peer_name:10}  {event['kind']:20}  {facts}"


def _find_cell(scenario: ScenarioFile, name: str | None) -> Cell:
    planned = expand_cells(scenario)
    if name is None:
        return planned[0]
    for cell in planned:
        if cell.name == name:
            return cell
    raise ControlError(
        f"There is no cell {name!r}; the first is {planned[0].name!r}.",
        "chinwag scenario list",
        Exit.USAGE,
    )
