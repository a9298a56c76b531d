"""Warnings about the settings of a scenario that have no effect.

Earlier releases accepted these settings, so they are not errors. A setting is reported only if it
has no effect in any cell.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from typing import Final

import msgspec
import numpy as np

from peer.core.connections import TARGET_LINKS
from protocol.model_registry import KINDS
from protocol.secagg.attendance import DEFAULT_WAIT_FOR_ABSENT_S
from protocol.stored_statistics import MAX_CONTRIBUTORS, may_store_statistics

from .algorithms.user_peer import Peer, get_peer_class
from .baselines.experiment_baselines import UNCHANGED_NOTE
from .cells import Cell, ScenarioError, ScenarioFile
from .datasets import SYNTHETIC_SOURCE
from .expectation_bounds import describe_vacuous_expectations
from .experiments.user_code import load_functions
from .reporting.missed_events import find_faults_without_effect
from .reporting.results import CellResult, Results
from .scenario import DEFAULT_PEERS, expand_cells, partition_dataset
from .settings import OWN_GOSSIP, SETTING_DEPENDENCIES, Data, Protocol
from .sim.simulator import LARGE_NETWORK_PEERS
from .sources.array_datasets import read_examples
from .sources.array_sources import is_array_source
from .sources.site_order import warn_of_order
from .topology import is_connected


@dataclass(frozen=True, slots=True)
class Rule:
    """A condition under which settings have no effect. `settings` holds their dotted names,
    separated by spaces.
    """

    settings: str
    applies: Callable[[Cell], object]
    reason: str


def _count_peers(cell: Cell) -> int | None:
    """Return the number of peers, or None if it depends on the data."""
    if cell.peers.count is None and cell.data.partition not in ("files", "sites", "logs"):
        return DEFAULT_PEERS
    return cell.peers.count


def _selects_no_peer(cell: Cell, share: float) -> bool:
    count = _count_peers(cell)
    return share > 0 and count is not None and round(share * count) == 0


def _has_excess_degree(cell: Cell) -> bool:
    nodes = cell.peers.cities if cell.peers.topology == "cities" else _count_peers(cell)
    return nodes is not None and cell.peers.degree >= nodes


def _view_holds_all_peers(cell: Cell) -> bool:
    count = _count_peers(cell)
    return count is not None and count <= min(cell.peers.view or 0, LARGE_NETWORK_PEERS)


def _cannot_keep_absent_peers(cell: Cell) -> bool:
    protocol = cell.protocol
    may_store = may_store_statistics(
        protocol.model, protocol.rounds, has_submodels=protocol.clusters > 1
    )
    return not may_store or cell.attack.kind != "none" or (cell.peers.count or 0) > MAX_CONTRIBUTORS


def _ignores_alpha(cell: Cell) -> bool:
    kind = KINDS[cell.protocol.model]
    return kind.alpha_word is None or not (kind.has_target or kind.alpha)


def _is_undisturbed(cell: Cell) -> bool:
    has_absences = cell.faults or cell.churn.kind != "none" or cell.upkeep.days is not None
    network = cell.network
    is_limited = network.bytes_per_s or network.uplink_bytes_per_s or network.uplinks_bytes_per_s
    return not (has_absences or is_limited or cell.network.loss or cell.attack.kind != "none")


def _stays_connected(cell: Cell) -> bool:
    return (
        _is_undisturbed(cell)
        and cell.peers.topology == "full"
        and (cell.peers.count or 0) <= TARGET_LINKS
    )


def _has_no_stragglers(cell: Cell) -> bool:
    # Opening a link and exchanging the first messages takes about ten one-way trips.
    setup_s = 10 * cell.network.latency_ms / 1000
    return (
        _is_undisturbed(cell)
        and not (cell.peers.slow or cell.peers.speeds or cell.peers.late)
        and cell.algorithm.deadline_s > setup_s
    )


_NO_PEER: Final = "because that share of the peers rounds to none"

RULES: Final = (
    Rule(
        "data.target", lambda cell: cell.data.source == SYNTHETIC_SOURCE, "on the synthetic source"
    ),
    Rule("data.initial", lambda cell: cell.data.grows_every_s is None, "without grows_every_s"),
    Rule(
        "data.late_rows peers.late_at_s", lambda cell: not cell.peers.late, "without [peers] late"
    ),
    Rule("peers.slow_cpu", lambda cell: not cell.peers.slow, "without slow"),
    Rule("peers.slow", lambda cell: cell.peers.slow_cpu == 1, "with slow_cpu = 1"),
    Rule("peers.late", lambda cell: cell.peers.late_at_s == 0, "with late_at_s = 0"),
    Rule("peers.late", lambda cell: _selects_no_peer(cell, cell.peers.late), _NO_PEER),
    Rule("peers.slow", lambda cell: _selects_no_peer(cell, cell.peers.slow), _NO_PEER),
    Rule("peers.relays", lambda cell: _selects_no_peer(cell, cell.peers.relays), _NO_PEER),
    Rule(
        "peers.relays",
        lambda cell: cell.data.partition in ("files", "sites"),
        "with one peer per file or site",
    ),
    Rule("peers.view", lambda cell: cell.algorithm.has_rule, "with your own algorithm"),
    Rule("peers.view", _view_holds_all_peers, "because all peers fit into it anyway"),
    Rule(
        "peers.degree",
        _has_excess_degree,
        "because there are fewer possible neighbours, so all of them are linked",
    ),
    Rule(
        "network.latency_spread network.latency_across",
        lambda cell: not cell.network.latency_ms,
        "with latency_ms = 0",
    ),
    Rule("churn.until_s", lambda cell: cell.churn.kind == "none", "without a kind of churn"),
    Rule(
        "churn.until_s",
        lambda cell: (cell.churn.until_s or 0) >= cell.stop.seconds,
        "because the run is over by then",
    ),
    Rule(
        "attack.kind",
        lambda cell: (
            cell.attack.kind != "none"
            and cell.attack.peers is None
            and (not cell.attack.share or _selects_no_peer(cell, cell.attack.share))
        ),
        "because the share of attackers rounds to no peer",
    ),
    Rule("attack.share", lambda cell: cell.attack.peers is not None, "beside peers"),
    Rule(
        "protocol.encoding protocol.period_s",
        lambda cell: cell.protocol.privacy == "sums",
        "under secure aggregation",
    ),
    Rule(
        "protocol.min_peers",
        lambda cell: cell.protocol.privacy == "sums" and cell.protocol.min_peers < 3,
        "below the quorum of 3",
    ),
    Rule(
        "protocol.absent",
        _cannot_keep_absent_peers,
        "because this task cannot keep absent peers anyway",
    ),
    Rule("protocol.alpha", _ignores_alpha, "on a model without a penalty"),
    Rule(
        "protocol.lost_after_s protocol.wait_for_absent",
        _stays_connected,
        "without faults or churn",
    ),
    Rule(
        "algorithm.deadline_s", _has_no_stragglers, "without faults, churn, or slow or late peers"
    ),
    Rule(
        "stop.seconds stop.exchanges stop.sample_every_s data.grows_every_s",
        lambda cell: cell.data.partition == "vertical",
        "on a vertical partition",
    ),
)

SIMULATED_SETTINGS: Final = (
    "network.latency_ms",
    "network.latency_spread",
    "network.latency_across",
)


def list_warnings(scenario: ScenarioFile) -> list[str]:
    """Return the warnings that follow from the scenario alone, without its data."""
    cells = expand_cells(scenario)
    warnings = list(describe_vacuous_expectations(cells))
    for setting in _list_given(scenario):
        reasons = [_find_reason(cell, setting) for cell in cells]
        if all(reasons):
            warnings.append(f"{_format_setting(setting)} has no effect {reasons[0]}.")
    graphs = {cell.peers.topology: cell.graph for cell in cells if cell.graph is not None}
    for name in sorted(scenario.graphs.keys() - graphs.keys()):
        warnings.append(f'[graphs] {name} has no effect without [peers] topology = "{name}".')
    for name, graph in graphs.items():
        warnings += warn_of_order(f"The nodes of the graph {name}", graph.nodes)
        if graph.has_attributes:
            warnings.append(
                f"The edge weights of the graph {name} have no effect. A merge rule decides how models are weighted."
            )
        if not is_connected(graph.edges, graph.n_peers):
            warnings.append(
                f"The graph {name} is not connected, so its components learn separately."
            )
    return warnings


def list_run_warnings(scenario: ScenarioFile, results: Results) -> list[str]:
    """Return the further warnings that depend on the data, the backend or the course of the
    runs.
    """
    cells = {cell.name: cell for cell in expand_cells(scenario)}
    runs = [(cells[result.cell], result) for result in results.cells]
    warnings = []
    for setting in _list_given(scenario):
        if all(_find_reason(cell, setting) for cell in cells.values()):
            continue  # `list_warnings` has reported it.
        if results.on != "sim" and setting in SIMULATED_SETTINGS:
            warnings.append(f"{_format_setting(setting)} has no effect on real daemons.")
        elif setting == "data.test" and all(map(_has_given_test_set, cells.values())):
            warnings.append("[data] test had no effect, because the source has a test set.")
        elif setting == "algorithm.deadline_s" and not any(map(_has_deadline, cells.values())):
            warnings.append(
                "[algorithm] deadline_s had no effect: a Peer without merge waits for nobody."
            )
        elif _has_identical_runs(results, setting):
            warnings.append(
                f"{_format_setting(setting)} had no effect: all its values gave identical runs."
            )
        elif all(_was_not_reached(cell, result, setting) for cell, result in runs):
            warnings.append(
                f"{_format_setting(setting)} had no effect, because no run reached that limit."
            )
    for cell, result in runs:
        warnings += _warn_of_run(cell, result)
        if cell.data.partition in ("files", "sites", "logs"):
            warnings += warn_of_order(f"The {cell.data.partition}", result.sites)
    return list(dict.fromkeys(warnings))


def _has_given_test_set(cell: Cell) -> bool:
    return is_array_source(cell.data.source) and read_examples(cell)[1] is not None


def _has_deadline(cell: Cell) -> bool:
    """Return False if the cell's peers follow their own clocks."""
    if cell.algorithm.peer in (None, OWN_GOSSIP):
        return True
    with load_functions(cell, 0) as functions:
        return get_peer_class(functions["peer"]).merge is not Peer.merge


def _list_given(scenario: ScenarioFile) -> list[str]:
    given = [
        f"{table}.{key}"
        for variant in scenario.variants
        for table, settings in variant.tables.items()
        for key in settings
        if table not in scenario.faults
    ]
    return list(dict.fromkeys(given))


def _format_setting(setting: str) -> str:
    table, _, key = setting.partition(".")
    return f"[{table}] {key}"


def _find_reason(cell: Cell, setting: str) -> str | None:
    """Return the reason why a setting has no effect in a cell, or None if it may have one."""
    table, _, key = setting.partition(".")
    if (table, key) in SETTING_DEPENDENCIES:
        companion, values = SETTING_DEPENDENCIES[table, key]
        if cell.get_setting(f"{table}.{companion}") not in values:
            return f"without {companion} = " + " or ".join(f'"{value}"' for value in values)
    for rule in RULES:
        if setting in rule.settings.split() and rule.applies(cell):
            return rule.reason
    return None


def _has_identical_runs(results: Results, setting: str) -> bool:
    """Return True if a setting is swept, and runs that differ only in that setting have the same
    measurements.
    """
    first_runs: dict[str, CellResult] = {}
    for result in results.cells:
        others = [(name, value) for name, value in sorted(result.axes.items()) if name != setting]
        first = first_runs.setdefault(repr((result.seed, others)), result)
        if (first.peers, first.samples, first.spread) != (
            result.peers,
            result.samples,
            result.spread,
        ):
            return False
    return len(first_runs) < len(results.cells)


def _was_not_reached(cell: Cell, result: CellResult, setting: str) -> bool:
    """Return True if a setting is a limit or a filter that made no difference to a run."""
    value = cell.get_setting(setting)
    match setting:
        case "data.rows" | "data.least" | "data.where":
            return cell.upkeep.days is None and _has_default_partition(
                cell, result.seed, setting.removeprefix("data.")
            )
        case "protocol.min_rows":
            # Under secure aggregation, the minimum also applies to the number of changed rows.
            has_edits = any(fault["kind"] == "rows_change" for fault in result.faults)
            return not has_edits and all(peer.rows >= value for peer in result.peers if peer.rows)
        case "protocol.lost_after_s" | "protocol.wait_for_absent":
            # A long timeout does have an effect if the default one would have expired.
            if setting == "protocol.lost_after_s":
                default = Protocol().lost_after_s
            else:
                default = DEFAULT_WAIT_FOR_ABSENT_S
            return cell.upkeep.days is None and bool(min(value, default) > cell.stop.seconds)
        case "stop.exchanges":
            return any(peer.exchanges < value for peer in result.peers)
    return False


def _has_default_partition(cell: Cell, seed: int, key: str) -> bool:
    """Return True if the peers would hold the same rows without a setting of `[data]`."""
    data = msgspec.structs.replace(cell.data, **{key: getattr(Data(), key)})
    try:
        default = [
            rows.X
            for rows in partition_dataset(replace(cell, data=data), seed).shares
            if rows is not None
        ]
    except ScenarioError:
        return False
    actual = [rows.X for rows in partition_dataset(cell, seed).shares if rows is not None]
    return len(actual) == len(default) and all(
        np.array_equal(a, b, equal_nan=True) for a, b in zip(actual, default, strict=True)
    )


def _warn_of_run(cell: Cell, result: CellResult) -> Iterator[str]:
    """Yield warnings about an experiment that did not go as its author probably intended."""
    for name, reason in find_faults_without_effect(cell, result).items():
        yield f"{name} never acted in the cell {cell.name}: {reason}."
    if not cell.has_user_code:
        return
    rounds = cell.algorithm.rounds
    end = result.samples[-1][0]
    if (
        rounds is not None
        and end >= cell.stop.seconds
        and all(peer.exchanges < rounds for peer in result.peers)
    ):
        yield f"[algorithm] rounds: no peer completed {rounds} rounds in {end:g} s. Raise [stop] seconds."
    if UNCHANGED_NOTE in result.notes:
        yield f"[model] train had no effect in the cell {cell.name}. It must change the model in place, or return the new model."
