"""Parsing of scenario files, expansion of their parameter sweeps and construction of simulation
inputs.

    load("label-skew")        Load a built-in scenario by name, or a file by path.
    expand_cells(scenario)    List the cells, one for each combination of the list-valued settings.
    build_world(cell, seed)   Build the simulator's input deterministically from a cell and a seed.

`settings.py` declares the schema. An unknown key is an error, and the message suggests the closest
valid key.
"""

from __future__ import annotations

import itertools
import math
import tomllib
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any, Final

import msgspec

from peer import __version__
from peer.home import toml
from peer.learning.encoded_dataset import Rows
from peer.learning.errors import DataError
from peer.learning.metrics import find_positive_class
from protocol.cards.forecasts import FORECAST_MODEL
from protocol.cards.task_drafts import replace_task
from protocol.cards.tasks import Settings
from protocol.wire import WireError

from . import churn, topology
from .cells import RETRY_HINT, Cell, Functions, ScenarioError, ScenarioFile, Variant, derive_rng
from .datasets import Dataset, concatenate_rows, load_dataset
from .edge_lists import Graph, is_edge_list, load_graph
from .experiments.forecasts import load_logs
from .listed_cells import parse_listed_cells
from .peer_names import find_peers, index_names, name_peers, place_edges
from .release_defaults import UNSTATED_RELEASE, Release, parse_release, restore_defaults
from .reporting.results import format_axes
from .settings import LIST_SETTINGS, TABLES, Data, Expectation, ScenarioHeader, ScheduledFault
from .settings_validation import (
    check_scoring,
    check_user_code,
    make_nesting_error,
    reject_deep_keys,
    reject_deep_nesting,
    reject_duplicate_values,
    reject_ineffective_settings,
    reject_large_sweep,
)
from .sim.inputs_and_results import Fault, Latency, NetworkConditions, PeerPlan, World
from .sim.scoring import Scorer
from .sources import heterogeneous_data, partition
from .sources.array_datasets import load_array_dataset
from .sources.array_sources import is_array_source
from .sources.dataset_edits import append_bad_rows, apply_script, schedule_growth
from .sources.media_sources import find_media
from .sources.partition_function import call_partition_function
from .sources.site_order import order_names

BUILTIN_DIRECTORY: Final = Path(__file__).parent / "bundled"
"""The directory that contains the built-in scenarios."""

DEFAULT_PEERS: Final = 8

DEFAULT_CELL_NAME: Final = "all"
"""The name of the only cell of a scenario without axes."""


# Parsing


def list_builtin_scenarios() -> list[str]:
    """Return the sorted names of the built-in scenarios."""
    return sorted(path.stem for path in BUILTIN_DIRECTORY.glob("*.toml"))


def load(path_or_name: str | Path) -> ScenarioFile:
    """Load a built-in scenario by name, or a scenario file by path. Raise `ScenarioError` if it is
    missing or invalid.
    """
    path = Path(path_or_name)
    if path.suffix != ".toml" and not path.is_file():
        if str(path_or_name) not in list_builtin_scenarios():
            raise ScenarioError(
                f"There is no scenario {str(path_or_name)!r}.{toml.suggest_spelling(str(path_or_name), list_builtin_scenarios())}",
                "chinwag scenario list",
            )
        path = BUILTIN_DIRECTORY / f"{path_or_name}.toml"
    try:
        text = path.read_text("utf-8-sig")  # Some editors write a byte order mark.
    except UnicodeDecodeError:
        raise ScenarioError(
            f"{path} is not UTF-8, which TOML requires.", "save it as UTF-8 and rerun the command"
        ) from None
    except OSError as error:
        raise ScenarioError(
            f"{path} cannot be read: {error.strerror or error}.", "chinwag scenario list"
        ) from None
    return parse(text, path.stem, str(path.parent.absolute()), str(path))


def parse(
    text: str,
    name: str,
    folder: str = ".",
    label: str = "the scenario",
    functions: Functions | None = None,
    *,
    has_file: bool = True,
) -> ScenarioFile:
    """Parse and validate a scenario whose relative paths resolve against `folder`. Raise
    `ScenarioError` if it is invalid.

    `functions` holds the functions that were passed from Python, keyed by their references in the
    text. Errors name a line only if `has_file` says that the author can look it up.
    """
    reject_deep_keys(text, label)
    try:
        document = tomllib.loads(text)
    except tomllib.TOMLDecodeError as error:
        raise ScenarioError(f"{label} is not TOML: {error}.") from None
    except RecursionError:
        raise make_nesting_error(label) from None
    reject_deep_nesting(document, label)
    try:
        scenario = _parse_document(document, name, folder, text)
        scenario = replace(scenario, functions=functions or {})
        cells = expand_cells(scenario)
        for cell in cells:
            check_user_code(cell)
            check_scoring(cell)
        reject_ineffective_settings(cells)
    except toml.SettingError as mistake:
        line = toml.find_line(text, mistake.path, mistake.key) if has_file else None
        raise ScenarioError(f"{label}{f', line {line}' if line else ''}: {mistake}") from None
    return scenario


def _parse_document(document: dict[str, Any], name: str, folder: str, text: str) -> ScenarioFile:
    known = ("scenario", *TABLES, "parameters", "graphs", "cell", "fault", "finding")
    for key in document:
        if key not in known:
            raise toml.SettingError(
                (), key, f"There is no table [{key}].{toml.suggest_spelling(key, known)}"
            )
    head = toml.parse_table(("scenario",), document.get("scenario", {}), ScenarioHeader)
    if head.target is not None and "within" in document["scenario"]:
        message = "[scenario] within has no effect beside target, which names the score itself."
        raise toml.SettingError(("scenario",), "within", message)
    tables = {
        table: document[table] for table in (*TABLES, "parameters", "graphs") if table in document
    }
    for table, settings in tables.items():
        if not isinstance(settings, dict):
            raise toml.SettingError(
                (), table, f"put [{table}] on a line of its own, and its settings below."
            )
        for key, value in settings.items():
            if value == []:
                raise toml.SettingError((table,), key, f"[{table}] {key} is an empty list.")
    release = None if head.release is None else parse_release(head.release)
    if release is None and Path(folder) == BUILTIN_DIRECTORY.absolute():
        release = parse_release(__version__)
    named_graphs = tables.pop("graphs", {})
    faults = _name_faults(document.get("fault", []))
    listed_cells = parse_listed_cells(document.get("cell", []), tables | faults)
    variants = [each.tables for each in listed_cells] or [tables | faults]
    graphs: dict[str, Graph] = {}
    for variant in variants:
        graphs |= _load_graphs(named_graphs, variant.get("peers", {}), folder, release)
    findings = tuple(
        toml.parse_table(("[finding]",), each, Expectation) for each in document.get("finding", [])
    )
    _check_conditions(findings, variants)
    if len(set(head.seeds)) < len(head.seeds):
        raise toml.SettingError(
            ("scenario",),
            "seeds",
            "[scenario] seeds contains a duplicate; each seed must be unique.",
        )
    return ScenarioFile(
        head.name or name,
        head.about,
        head.seeds,
        tables,
        faults,
        findings,
        folder,
        text,
        graphs,
        release=release,
        baselines=head.baselines,
        metric=head.metric,
        within=head.within,
        target=head.target,
        keeps_weights=head.keep_weights,
        listed_cells=listed_cells,
    )


def _check_conditions(
    findings: Sequence[Expectation], variants: Sequence[Mapping[str, Mapping[str, Any]]]
) -> None:
    """Raise `SettingError` if `when` names a value that no cell has."""
    values: dict[str, list[Any]] = {}
    for tables in variants:
        for table, settings in tables.items():
            for key, value in settings.items():
                if not _is_list_setting(table, key):
                    known = values.setdefault(f"{table}.{key}", [])
                    known += value if isinstance(value, list) else [value]
    for finding in findings:
        for key, value in finding.when.items():
            if value not in values.get(key, []):
                hint = "" if key in values else toml.suggest_spelling(key, list(values))
                raise toml.SettingError(
                    ("[finding]",), None, f"[[finding]] when: no cell has {key} = {value!r}.{hint}"
                )


def _is_list_setting(table: str, key: str) -> bool:
    return (table, key) in LIST_SETTINGS or (table.startswith("fault") and key == "peers")


def _name_faults(entries: object) -> dict[str, dict[str, Any]]:
    """Return the settings of each `[[fault]]` under the name that its sweep axes have."""
    if not isinstance(entries, list) or not all(isinstance(each, dict) for each in entries):
        raise toml.SettingError((), "fault", "put [[fault]] above the settings of each fault.")
    return {f"fault{number}": each for number, each in enumerate(entries, start=1)}


def _load_graphs(
    named: Mapping[str, Any], peers: Mapping[str, Any], folder: str, release: Release | None
) -> dict[str, Graph]:
    """Load the graphs of `[graphs]`, and the edge list files that `[peers] topology` names."""
    graphs = {}
    for name, source in named.items():
        if name in topology.KINDS:
            raise toml.SettingError(
                ("graphs",), name, f"[graphs] {name} is a built-in topology; choose another name."
            )
        graphs[name] = _load_graph("graphs", name, source, folder, release)
    chosen = peers.get("topology", [])
    if is_edge_list(chosen):
        message = '[peers] topology: a list is a sweep. Write NAME = [[0, 1], ...] under [graphs], and topology = "NAME" here.'
        raise toml.SettingError(("peers",), "topology", message)
    known = (*topology.KINDS, *named)
    for name in chosen if isinstance(chosen, list) else [chosen]:
        if not isinstance(name, str) or name in known:
            continue
        if not Path(name).suffix and not (Path(folder) / name).is_file():
            raise toml.SettingError(
                ("peers",),
                "topology",
                f"[peers] topology: {name!r} is not known.{toml.suggest_spelling(name, known)}",
            )
        graphs[name] = _load_graph("peers", "topology", name, folder, release)
    return graphs


def _load_graph(table: str, key: str, source: Any, folder: str, release: Release | None) -> Graph:
    try:
        return load_graph(source, folder, release)
    except topology.NoSuchGraph as error:
        raise toml.SettingError((table,), key, f"[{table}] {key}: {error}.") from None


def expand_cells(scenario: ScenarioFile) -> list[Cell]:
    """Expand a scenario's parameter sweep into one experiment configuration per combination of
    values, for each `[[cell]]` in turn. The last setting varies fastest.
    """
    sweeps = [(variant, _find_axes(variant)) for variant in scenario.variants]
    reject_large_sweep([axes for _, axes in sweeps])
    cells = [
        _build_cell(scenario, variant, dict(zip(axes, values, strict=True)))
        for variant, axes in sweeps
        for values in itertools.product(*axes.values())
    ]
    if not scenario.listed_cells:
        return cells
    # Some file systems ignore the case of a folder's name.
    [(name, count)] = Counter(cell.name.casefold() for cell in cells).most_common(1)
    if count > 1:
        message = f"[[cell]]: {count} cells would be called {name}. Give each its own name."
        raise toml.SettingError(("[cell]",), None, message)
    # All cells get the same axes, which are the columns of their results.
    varied = [
        f"{table}.{key}" for variant, axes in sweeps for table, key in (*variant.changed, *axes)
    ]
    return [replace(cell, axes={key: cell.get_setting(key) for key in varied}) for cell in cells]


def _find_axes(variant: Variant) -> dict[tuple[str, str], list[Any]]:
    """Return the values of each swept setting, by its table and name."""
    axes = {
        (table, key): value
        for table, settings in variant.tables.items()
        for key, value in settings.items()
        if isinstance(value, list) and value and not _is_list_setting(table, key)
    }
    for (table, key), each in axes.items():
        reject_duplicate_values(table, key, each, [_slugify(value) for value in each])
    return axes


def _build_cell(
    scenario: ScenarioFile, variant: Variant, chosen: Mapping[tuple[str, str], Any]
) -> Cell:
    """Build the cell in which the swept settings, keyed by table and name, have the `chosen`
    values.
    """

    def select(table: str) -> dict[str, Any]:
        return {
            key: chosen.get((table, key), value)
            for key, value in variant.tables.get(table, {}).items()
        }

    given = {name: select(name) for name in TABLES}
    if given["model"]:
        # The table is read, and the options are checked, as for a built-in model that is trained by
        # gradient descent.
        is_regression = given["model"].get("task") == "regression"
        given["protocol"]["model"] = "linear-sgd" if is_regression else "logistic"
        if is_array_source(given["data"].get("source")):
            given["model"].setdefault("features", "raw")
    restore_defaults(given, scenario.release or UNSTATED_RELEASE)
    tables: dict[str, Any] = {
        name: toml.parse_table((name,), given[name], kind) for name, kind in TABLES.items()
    }
    peers = tables["peers"]
    graph = scenario.graphs.get(peers.topology)
    if graph is not None:
        if peers.count not in (None, graph.n_peers):
            message = f"[peers] count is {peers.count}, but the graph {peers.topology} has {graph.n_peers} nodes, one per peer."
            raise toml.SettingError(("peers",), "count", message)
        tables["peers"] = msgspec.structs.replace(peers, count=graph.n_peers)
    axes = {f"{table}.{key}": value for (table, key), value in chosen.items()}
    parts = [f"{key}={_slugify(value)}" for key, value in axes.items()]
    title = ""
    if variant.name:
        parts.insert(0, _slugify(variant.name).replace(".", "-"))
        title = f"{variant.name} {format_axes(axes)}" if axes else variant.name
    else:
        fixed = [(table, key) for table, key in variant.changed if (table, key) not in chosen]
        parts += [f"{table}.{key}={_slugify(variant.tables[table][key])}" for table, key in fixed]
    return Cell(
        scenario.name,
        ",".join(parts) or DEFAULT_CELL_NAME,
        axes,
        **tables,
        faults=tuple(
            toml.parse_table(("[fault]",), select(name), ScheduledFault) for name in scenario.faults
        ),
        findings=scenario.findings,
        folder=scenario.folder,
        parameters=select("parameters"),
        graph=graph,
        functions=scenario.functions,
        baselines=scenario.baselines,
        release=scenario.release,
        metric=scenario.metric,
        within=scenario.within,
        target=scenario.target,
        keeps_weights=scenario.keeps_weights,
        title=title,
        given=variant.tables,
    )


def _slugify(value: Any) -> str:
    text = f"{value:g}" if isinstance(value, float) else str(value)
    return "".join(c if c.isalnum() or c in "-._" else "-" for c in text)


# Building worlds


@dataclass(frozen=True, slots=True, eq=False)
class Split:
    """A dataset partitioned among peers. `shares` holds each peer's training rows, or None for a
    peer without data.
    """

    dataset: Dataset
    shares: tuple[Rows | None, ...]
    sites: tuple[str, ...] = ()
    """The site or file of each peer, if the partition gives each one."""
    scorer: Scorer = field(default_factory=Scorer)


def partition_dataset(cell: Cell, seed: int) -> Split:
    """Load an experiment's dataset and partition it among the peers. Raise `ScenarioError` if that
    is not possible, or if the scenario's metric is not defined on the test rows.
    """
    split = _partition_rows(cell, seed)
    if cell.metric is None:
        return split
    dataset = split.dataset
    n_classes = len(dataset.task.target.classes)
    positive = find_positive_class(dataset.train.y) if n_classes == 2 else 1
    scorer = Scorer(cell.metric, n_classes, positive)
    names = dataset.sites if dataset.site_tests else [cell.data.source]
    for name, rows in zip(names, dataset.site_tests or [dataset.test], strict=True):
        metrics = scorer.measure_constant(rows)
        defined = [key for key, value in metrics.items() if not math.isnan(value)]
        if cell.metric not in defined:
            raise ScenarioError(
                f"[scenario] metric: {cell.metric} is not defined on the test rows of {name}.",
                f"choose one of {', '.join(defined)}",
            )
    return replace(split, scorer=scorer)


def _partition_rows(cell: Cell, seed: int) -> Split:
    data, peers, protocol = cell.data, cell.peers, cell.protocol
    try:
        if data.partition == "logs" or protocol.model == FORECAST_MODEL:
            return _load_logs(cell, seed)
        dataset = _load_examples(cell, seed)
        if settings := protocol.to_options().settings:
            dataset = replace(
                dataset, task=replace_task(dataset.task, settings=Settings(**settings))
            )
        if data.partition in ("files", "sites"):
            dataset = _order_sites(dataset, cell.release)
            shares: list[Rows | None] = list(dataset.batches)
            if peers.count not in (None, len(shares)):
                message = f"[peers] count is {peers.count}, but {data.source} has {len(shares)} {data.partition}, one per peer."
                raise ScenarioError(message, "remove count or choose another partition")
            return Split(dataset, tuple(shares), dataset.sites)
        count = peers.count or DEFAULT_PEERS
        relays = round(peers.relays * count)
        if data.partition in heterogeneous_data.PARTITIONS:
            if relays:
                raise ScenarioError(
                    f'[peers] relays does not apply to partition = "{data.partition}".'
                )
            dataset = heterogeneous_data.partition_heterogeneously(
                dataset, data.partition, count, derive_rng(seed, "deal")
            )
            return Split(dataset, dataset.batches)
        if relays == count:
            raise ScenarioError(
                f"[peers] relays: {peers.relays:g} of {count} leaves no peer with data."
            )
        rows = concatenate_rows(dataset.batches)
        if data.partition == "vertical":
            return Split(dataset, (rows,) * count)  # vertical.py partitions the columns.
        if data.has_partition_function:
            chosen = call_partition_function(cell, seed, dataset, count - relays)
            return Split(dataset, (*map(rows.take, chosen), *[None] * relays))
        compared = rows
        if dataset.examples is not None and data.partition == "features":
            compared = dataset.examples.project(rows)
        partitioned = partition.partition_rows(
            compared,
            count - relays,
            data.partition,
            alpha=data.alpha,
            shards=data.shards,
            min_rows=data.least,
            rng=derive_rng(seed, "deal"),
        )
        return Split(dataset, (*(rows.take(indices) for indices in partitioned), *[None] * relays))
    except DataError as error:
        if cell.model.train is not None:
            hint = f'check [data], and whether [model] task = "{cell.model.task}" suits the target'
            raise ScenarioError(
                f"Your model's rows are read as for {protocol.model}: {error.sentence}", hint
            ) from None
        raise ScenarioError(error.sentence, error.next or RETRY_HINT) from None
    except WireError as error:
        raise ScenarioError(f"[protocol] {error}.") from None
    except partition.TooFewRows as error:
        raise ScenarioError(f"[data] {data.source}: {error}.") from None


def _order_sites(dataset: Dataset, release: Release | None) -> Dataset:
    """Put the batches of a dataset with one per peer into the order of the peers."""
    order = order_names(dataset.sites, release)
    return replace(
        dataset,
        batches=tuple(dataset.batches[index] for index in order),
        site_tests=tuple(dataset.site_tests[index] for index in order if dataset.site_tests),
        sites=tuple(dataset.sites[index] for index in order),
    )


def _load_examples(cell: Cell, seed: int) -> Dataset:
    data = cell.data
    site = data.site if data.partition == "sites" else None
    if data.partition == "sites" and not site:
        raise ScenarioError(
            '[data] partition = "sites" needs a site column.', 'add site = "COLUMN" to [data]'
        )
    if data.source.lower().endswith(".npy"):
        raise ScenarioError(
            f"[data] source: {data.source} holds only one array.",
            "save the examples and their targets together with numpy.savez(FILE, X=X, y=y)",
        )
    has_media = bool(find_media(cell))
    if data.encoder is not None and not has_media:
        raise ScenarioError(f"[data] encoder: {data.source} holds no pictures, sounds or texts.")
    if has_media or is_array_source(data.source):
        return load_array_dataset(cell, seed)
    return load_dataset(
        source=data.source,
        target=data.target,
        model=cell.protocol.model,
        alpha=cell.protocol.alpha,
        test=data.test,
        limit=data.rows,
        seed=seed,
        folder=cell.folder,
        site=site,
        define=data.define,
        where=data.where,
        drop=data.drop or (),
    )


def _load_logs(cell: Cell, seed: int) -> Split:
    """Give each peer a log of readings. Raise `ScenarioError` for the settings that concern
    independent rows.
    """
    data = cell.data
    if data.partition != "logs" or cell.protocol.model != FORECAST_MODEL:
        raise ScenarioError(
            '[data] partition = "logs" and [protocol] model = "forecast" require each other.'
        )
    supported = {
        name: getattr(data, name)
        for name in (
            "source",
            "target",
            "partition",
            "rows",
            "late_rows",
            "grows_every_s",
            "initial",
        )
    }
    if (
        data != Data(**supported)
        or cell.peers.relays
        or cell.attack.kind != "none"
        or any(f.kind in ("correct", "bad_rows") for f in cell.faults)
    ):
        raise ScenarioError(
            f"A forecast takes no relays, attack or corrections, and in [data] only {', '.join(supported)}."
        )
    dataset = load_logs(
        data,
        cell.protocol,
        cell.folder,
        cell.peers.count or DEFAULT_PEERS,
        cell.peers.late,
        derive_rng(seed, "deal"),
        cell.release,
    )
    if cell.peers.count not in (None, len(dataset.batches)):
        raise ScenarioError(
            f"[peers] count is {cell.peers.count}, but {data.source} has {len(dataset.batches)} logs.",
            "remove count",
        )
    return Split(dataset, dataset.batches, dataset.sites)


def build_world(cell: Cell, seed: int) -> World:
    """Build the simulator's peers, data, network and faults from an experiment configuration. Raise
    `ScenarioError` if it is invalid.
    """
    from .task_builder import build_card

    partitioned = partition_dataset(cell, seed)
    count = len(partitioned.shares)
    peers = cell.peers
    network = cell.network
    protocol = cell.protocol
    sites = partitioned.sites
    if not sites and cell.graph is not None:
        sites = cell.graph.names
    roles = assign_peer_roles(cell, count, sites=sites)
    for setting in ("peers.speeds", "network.uplinks_bytes_per_s"):
        values = cell.get_setting(setting)
        if values is not None and len(values) != count:
            message = f"{setting} has {len(values)} values, but there are {count} peers."
            raise ScenarioError(message, "give one value for each peer")
    speeds = peers.speeds or (1.0,) * count
    plans = tuple(
        PeerPlan(
            name=name,
            rows=partitioned.shares[k],
            test=partitioned.dataset.site_tests[k] if partitioned.dataset.site_tests else None,
            joins_at=peers.late_at_s if k in roles["late"] else 0.0,
            cpu=speeds[k] * (peers.slow_cpu if k in roles["slow"] else 1.0),
            liar=cell.attack.kind if k in roles["liars"] else None,
            lies_from=cell.attack.at_s,
        )
        for k, name in enumerate(name_peers(count))
    )
    pairs = _build_edges(cell, count, sites, seed)
    plans, faults = apply_script(plans, _schedule_faults(cell, count, sites, seed))
    if cell.data.grows_every_s is not None:
        plans, appends = schedule_growth(
            plans, cell.data.initial, cell.data.grows_every_s, cell.stop.seconds
        )
        faults = tuple(sorted((*faults, *appends), key=lambda fault: fault.at))
    faults = append_bad_rows(plans, faults, len(partitioned.dataset.task.target.classes))
    world = World(
        peers=plans,
        test=partitioned.dataset.test,
        model=protocol.model,
        classes=partitioned.dataset.task.target.classes,
        alpha=partitioned.dataset.task.alpha,
        encoding=protocol.encoding,
        min_rows=protocol.min_rows,
        min_peers=protocol.min_peers,
        protocol=protocol.rounds,
        weather=NetworkConditions(
            Latency(network.latency_ms, network.latency_spread, network.latency_across),
            network.bytes_per_s,
            network.loss,
            pairs,
            uplink_bytes_per_s=network.uplink_bytes_per_s,
            uplinks_bytes_per_s=network.uplinks_bytes_per_s,
        ),
        faults=faults,
        period_s=protocol.period_s,
        lost_after_s=protocol.lost_after_s,
        seconds=cell.stop.seconds,
        sample_every_s=cell.stop.sample_every_s,
        exchanges=cell.stop.exchanges,
        view=peers.view,
        settings=partitioned.dataset.task.settings,
        scores_alone=cell.wants_baseline("alone"),
        scorer=partitioned.scorer,
        variant=protocol.use,
        sites=sites,
        compared_groups=_list_compared_groups(cell, plans, sites),
    )
    if cell.has_user_code:
        return world
    return replace(world, card=build_card(cell, partitioned.dataset.task, world))


def _list_compared_groups(
    cell: Cell, plans: Sequence[PeerPlan], sites: Sequence[str]
) -> dict[str, frozenset[int]]:
    """Return the honest peers with data in each group whose spread an expectation names. Raise
    `ScenarioError` if any expectation names an unknown peer.
    """
    joiners = [k for k, plan in enumerate(plans) if plan.joins_at > 0]
    roles = assign_peer_roles(cell, len(plans), joiners, sites)
    for each in cell.findings:
        if not isinstance(each.peers, str) and cell.is_subject_to(each):
            listed = find_peers(each.peers, len(plans), sites, "[[finding]]")
            roles[str(each.peers)] = frozenset(listed)
    learners = frozenset(k for k, plan in enumerate(plans) if plan.rows is not None)
    learners -= roles["liars"]
    names = [str(each.peers) for each in cell.findings if each.measure == "spread"]
    return {name: learners & roles.get(name, learners) for name in names}


def _build_edges(cell: Cell, count: int, sites: Sequence[str], seed: int) -> topology.Pairs | None:
    if cell.graph is not None:
        return place_edges(cell.graph, sites)
    peers = cell.peers
    try:
        return topology.build_graph(
            peers.topology,
            count,
            degree=peers.degree,
            cities=peers.cities,
            rng=derive_rng(seed, "topology"),
        )
    except topology.NoSuchGraph as error:
        raise ScenarioError(f"[peers] {error}.") from None


def assign_peer_roles(
    cell: Cell, count: int, joiners: Iterable[int] = (), sites: Sequence[str] = ()
) -> dict[str, frozenset[int]]:
    """Return the indices of the late, slow and Byzantine ("liars") peers, and of all remaining
    peers ("others"). The `joiners` are late too, whether or not `[peers] late` selects them.
    """
    last = {
        name: frozenset(range(count - round(share * count), count))
        for name, share in (("late", cell.peers.late), ("slow", cell.peers.slow))
    }
    last["late"] = last["late"].union(joiners)
    attackers = cell.attack.peers or range(round(cell.attack.share * count))
    liars = () if cell.attack.kind == "none" else find_peers(attackers, count, sites, "[attack]")
    roles = {**last, "liars": frozenset(liars)}
    return {**roles, "others": frozenset(range(count)).difference(*roles.values())}


def _schedule_faults(cell: Cell, count: int, sites: Sequence[str], seed: int) -> tuple[Fault, ...]:
    rng, faults = derive_rng(seed, "faults"), []
    for fault in cell.faults:
        if fault.peers is not None:
            peers = find_peers(fault.peers, count, sites, f"[[fault]] {fault.kind}")
        else:
            assert fault.share is not None
            peers = tuple(
                sorted(int(k) for k in rng.permutation(count)[: max(round(fault.share * count), 1)])
            )
        faults.append(Fault(fault.at_s, fault.kind, peers, fault.until_s, fault.value))
    try:
        absences = churn.compute_absences(
            cell.churn,
            count,
            cell.stop.seconds,
            cell.folder,
            derive_rng(seed, "churn"),
            index_names(count, sites),
        )
    except churn.ChurnTraceError as error:
        raise ScenarioError(str(error)) from None
    faults += [Fault(off, "stop", (peer,), on) for peer, off, on in absences]
    return tuple(sorted(faults, key=lambda f: (f.at, f.kind, f.peers)))


__all__ = [
    "Cell",
    "ScenarioError",
    "ScenarioFile",
    "Split",
    "assign_peer_roles",
    "build_world",
    "derive_rng",
    "expand_cells",
    "list_builtin_scenarios",
    "load",
    "parse",
    "partition_dataset",
]
