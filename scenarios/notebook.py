"""The Python interface for defining and running scenarios, with the same setting names as scenario
files.

    from chinwag import Scenario

    skew = Scenario("skew", data={"source": "digits", "partition": "dirichlet", "alpha": [0.1,
    1.0]}, peers={"count": 16}, seeds=[1, 2, 3])
    run = skew.run("runs/skew")      # shown as a table with confidence intervals
    run.to_frame()                   # one row per cell, seed, time and peer
    run.results.cells[0].peers       # every peer's score

The scenario is converted to TOML (`skew.text`) and saved with the results, so it can be rerun from
the command line.
"""

from __future__ import annotations

import hashlib
import sys
import warnings
from collections.abc import Callable, Mapping, Sequence, Set
from dataclasses import dataclass
from importlib import import_module
from pathlib import Path
from typing import Any

import tomlkit

from peer import __version__
from peer.client.file_replacement import replace_files
from peer.home.atomic_files import make_folder
from peer.terminal.output import CommandOutput, GlobalOptions
from peer.text.formatting import plural
from peer.text.install_advice import format_install_command
from protocol.versions import parse_version

from . import runner, scenario
from .baselines.baseline_cache import open_cache
from .cells import RunBackend, ScenarioError
from .edge_lists import is_directed_graph, is_edge_list, list_networkx_edges
from .experiments.user_code import IN_MEMORY, SIGNATURES
from .ineffective_settings import list_run_warnings, list_warnings
from .release_defaults import Release
from .reporting import result_comparison, results, tidy_results
from .reporting.final_weights import FinalWeights, read_weights
from .reporting.progress import Progress
from .reporting.results import HOLDS, CellResult, Results, is_failure
from .runner import ExecutorOptions
from .settings_validation import reject_deep_nesting
from .sources.array_sources import SITE_KEY, convert_source, holds_examples, name_arrays
from .topology import NoSuchGraph


class Scenario:
    """A multi-peer experiment, defined by keyword arguments that mirror the tables of a scenario
    file.

    `cell`, `fault` and `finding` take lists of dictionaries, and the other tables take
    dictionaries. A setting given as a list becomes an axis of the parameter sweep. `model`,
    `algorithm` and the `partition` of `data` accept functions, and a topology may be a NetworkX
    graph or a list of edges. The `source` and the `test` set of `data` may each be a pair of arrays
    or a PyTorch dataset, and its `site` an array. Both may also be pandas or polars frames, which a
    run saves in its folder.

    `metric` selects the score. `target` names the score to reach, or `within` its distance from the
    best pooled one. `keep_weights` stores the peers' final weights for `Run.load_weights`.
    `baselines` selects the baselines, and may be empty. `release` names the version of Chinwag
    whose defaults apply, by default this one. To read a scenario file, use `Scenario.load`.

    Invalid settings raise `ScenarioError`, and settings without effect cause a `UserWarning`.
    """

    def __init__(
        self,
        name: str = "scenario",
        about: str = "",
        seeds: Sequence[int] = (1, 2, 3),
        folder: str | Path = ".",
        *,
        baselines: Sequence[str] | None = None,
        release: str | None = None,
        metric: str | None = None,
        within: float | None = None,
        target: float | None = None,
        keep_weights: bool = False,
        **tables: Any,
    ):
        advice = f"Scenario() defines a new scenario. Use Scenario.load({str(name)!r}) to read one."
        if not tables and str(name).lower().endswith(".toml"):
            raise ScenarioError(advice, None)
        if not tables and name in scenario.list_builtin_scenarios():
            _warn([advice])
        reject_deep_nesting(tables, "the scenario")
        release = release or __version__
        head = {
            "name": name,
            "about": about,
            "seeds": list(seeds),
            "baselines": baselines,
            "release": release,
            "metric": metric,
            "within": within,
            "target": target,
            "keep_weights": keep_weights or None,
        }
        base = Path(folder).absolute()
        converter = _TableConverter(base, parse_version(release))
        text = tomlkit.dumps(converter.convert({"scenario": head, **tables}))
        self._frames = converter.frames
        self._scenario = scenario.parse(
            text, name, str(base), functions=converter.functions, has_file=False
        )
        _warn(list_warnings(self._scenario))

    @classmethod
    def load(cls, path_or_name: str | Path) -> Scenario:
        """Load a built-in scenario by name, or a scenario file by path."""
        instance = cls.__new__(cls)
        instance._frames = {}
        instance._scenario = scenario.load(path_or_name)
        _warn(list_warnings(instance._scenario))
        return instance

    @property
    def text(self) -> str:
        """Return the scenario as TOML text."""
        return self._scenario.text

    def run(
        self,
        out: str | Path,
        *,
        seeds: Sequence[int] | None = None,
        on: RunBackend = "sim",
        jobs: int = 1,
        cluster: str | None = None,
        resume: bool = False,
    ) -> Run:
        """Run every parameter combination with every seed, and write the results and report.html to
        the directory `out`.

        Each failed expectation or invariant causes a `UserWarning`, and so do missed deadlines and
        scheduled events that did not happen. In a test, call `Run.assert_passed` on the result.
        """
        from .reporting import report

        output = CommandOutput(GlobalOptions())
        chosen = self._save_frames(Path(out), output)
        cost = runner.estimate_total_cost(chosen, chosen.seeds if seeds is None else seeds)
        with (
            open_cache() as cache,
            Progress(output, cost, cache=cache, reports_end=False) as progress,
        ):
            run_results = runner.run(
                chosen,
                Path(out),
                on=on,
                seeds=seeds,
                places=ExecutorOptions(jobs, cluster),
                is_resumed=resume,
                watcher=progress,
                cache=cache,
            )
        report.write(run_results, Path(out) / "report.html")
        _warn(list_run_warnings(chosen, run_results))
        run = Run(Path(out), run_results)
        _warn(run._list_problems())
        return run

    def _save_frames(self, folder: Path, output: CommandOutput) -> scenario.ScenarioFile:
        """Write the data frames into a run's folder, and return the scenario that reads them."""
        old = self._scenario
        if not self._frames:
            return old
        make_folder(folder)
        document: Any = tomlkit.parse(old.text)
        for key, content in self._frames.items():
            path = folder.absolute() / document["data"][key]
            replace_files({path: content}, 0o600)
            document["data"][key] = str(path)
            output.note(f"The rows of data.{key} are saved in {path}.")
        text = tomlkit.dumps(document)
        return scenario.parse(text, old.name, old.folder, functions=old.functions, has_file=False)

    def __repr__(self) -> str:
        return f"<Scenario {self._scenario.name}: cells {len(scenario.expand_cells(self._scenario))}, seeds {list(self._scenario.seeds)}>"


@dataclass(frozen=True, slots=True)
class Run:
    """The results of a scenario run and the directory that holds them. Notebooks display it as a
    comparison table.
    """

    folder: Path
    results: Results

    @classmethod
    def load(cls, folder: str | Path) -> Run:
        """Load the results of an earlier run from `folder`."""
        return cls(Path(folder), results.load(Path(folder)))

    def assert_passed(self) -> None:
        """Assert that every expectation holds and no invariant was violated.

        Each declared fault and attack must also have acted.

        Raises
        ------
        AssertionError
            With each failed check, its cell, seed and value. An expectation that the backend could
            not measure has not passed.
        """
        __tracebackhide__ = True  # pytest then shows the caller's line.
        failures = [line for result in self.results.cells for line in _list_unmet_checks(result)]
        if failures:
            heading = f"{plural(len(failures), 'check')} failed. See {self.folder / 'report.html'}"
            raise AssertionError("\n".join([heading, *failures]))

    def records(self) -> list[result_comparison.ComparisonRecord]:
        """Return one dictionary of summary statistics per parameter combination. Its estimates are
        nested dictionaries.
        """
        return result_comparison.to_records(self._compare_cells())

    def to_frame(self) -> Any:
        """Return a pandas DataFrame with one row per cell, seed, time and peer, and a column for
        each swept setting and each key that `score` returns.

        The score of a peer without a model is NaN. `seconds_to_target` and `bytes_to_target`
        describe the whole seed. They are infinite if it never arrived, and NaN without a target.
        """
        try:
            pandas = import_module("pandas")
        except ModuleNotFoundError:
            raise ModuleNotFoundError(
                f"to_frame() needs pandas. Run: {format_install_command('pandas')}", name="pandas"
            ) from None
        frame = pandas.DataFrame(
            tidy_results.iterate_rows(self.results), columns=tidy_results.list_columns(self.results)
        )
        numeric = ["score", "seconds_to_target", "bytes_to_target"]
        numeric += results.list_score_columns(self.results.cells)
        return frame.astype(dict.fromkeys(numeric, float))

    def load_weights(self, cell: str | None = None, seed: int | None = None) -> FinalWeights:
        """Return the peers' final weights, which a scenario with `keep_weights` stores.

        `cell` is a name as in `to_frame`. It and `seed` may be omitted if the run has only one.

        Raises
        ------
        ValueError
            If the arguments do not select exactly one result, or its weights were not kept.
        """
        keys = [result.key for result in self.results.cells]
        chosen = [key for key in keys if cell in (None, key[0]) and seed in (None, key[1])]
        if len(chosen) != 1:
            raise ValueError(f"Choose one of these pairs of a cell and a seed: {keys}.")
        try:
            return read_weights(results.locate_weights(self.folder, chosen[0]))
        except FileNotFoundError:
            raise ValueError("The run kept no weights. Repeat it with keep_weights set.") from None

    def __repr__(self) -> str:
        rows = result_comparison.format_comparison(self._compare_cells())
        widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
        lines = [
            "  ".join(cell.ljust(width) for cell, width in zip(row, widths, strict=True)).rstrip()
            for row in rows
        ]
        lines += result_comparison.list_notes(self._compare_cells())
        lines += [f"warning: {problem}" for problem in self._list_problems()]
        return "\n".join(lines)

    def _repr_html_(self) -> str:
        from .reporting import report

        table = report.render_comparison_table(self._compare_cells())
        return table + report.render_warnings(self._list_problems())

    def _list_problems(self) -> list[str]:
        """Return the missed events and deadlines, followed by the failed checks."""
        failures = [
            f"A check failed in the cell {result.cell} with seed {result.seed}: {name}: {message}"
            for result in self.results.cells
            for name, message in result.faults_found.items()
        ]
        return [*result_comparison.describe_misses(self.results.cells), *failures]

    def _compare_cells(self) -> list[result_comparison.ComparedCell]:
        return result_comparison.compare({str(self.folder): self.results})


def _list_unmet_checks(result: CellResult) -> list[str]:
    findings = dict(result.findings)
    findings |= {name: current.verdict for name, current in result.current_verdicts.items()}
    unmet = [(name, verdict) for name, verdict in findings.items() if verdict != HOLDS]
    unmet += [(name, verdict) for name, verdict in result.verdicts.items() if is_failure(verdict)]
    unmet += [(name, f"It never acted: {reason}.") for name, reason in result.idle_faults.items()]
    return [f'cell {result.cell}, seed {result.seed}, "{name}": {text}' for name, text in unmet]


def _warn(messages: Sequence[str]) -> None:
    for message in messages:
        warnings.warn(message, stacklevel=3)


class _TableConverter:
    """Converts Python objects to the values of a scenario file. Functions become references, and
    graphs move to `[graphs]`.
    """

    def __init__(self, folder: Path, release: Release) -> None:
        self._folder = folder
        self._release = release
        self.functions: dict[str, Callable[..., Any]] = {}
        self.frames: dict[str, bytes] = {}
        """The data frames of `[data]` as CSV files, by their settings."""

    def convert(self, tables: Mapping[str, Any]) -> dict[str, Any]:
        if isinstance(tables.get("data"), Mapping):
            tables = {**tables, "data": self._name_frames(tables["data"])}
        tables = self._name_sources(tables)
        if isinstance(tables.get("cell"), list | tuple):
            tables = {**tables, "cell": [self._name_sources(each) for each in tables["cell"]]}
        document: dict[str, Any] = self._convert_value(tables, ())
        entries = document.get("cell")
        for each in [document, *entries] if isinstance(entries, list) else [document]:
            peers = each.get("peers") if isinstance(each, dict) else None
            if isinstance(peers, dict) and "topology" in peers:
                peers["topology"] = self._name_graphs(peers["topology"], document)
        return document

    def _name_sources(self, tables: Any) -> Any:
        if not isinstance(tables, Mapping) or not isinstance(tables.get("data"), Mapping):
            return tables
        return {**tables, "data": self._name_arrays(tables["data"])}

    def _name_frames(self, table: Mapping[str, Any]) -> dict[str, Any]:
        """Return `[data]` with a file name in place of each data frame. The name depends on the
        rows, so that a run is never resumed with others.
        """
        data = dict(table)
        for key in ("source", "test"):
            frame: Any = data.get(key)
            if not hasattr(frame, "columns"):
                continue
            text = frame.write_csv() if hasattr(frame, "write_csv") else frame.to_csv(index=False)
            self.frames[key] = text.encode()
            data[key] = f"{key}-{hashlib.sha256(self.frames[key]).hexdigest()[:12]}.csv"
        return data

    def _name_arrays(self, table: Mapping[str, Any]) -> dict[str, Any]:
        """Return `[data]` with a reference in place of each source that holds examples."""
        data = dict(table)
        source = data.get("source")
        is_sweep = isinstance(source, list) and not holds_examples(source)
        sources = data["source"] if is_sweep else [source]
        if not all(map(holds_examples, sources)):
            return data
        test = data.pop("test") if holds_examples(data.get("test")) else None
        sites = None
        if not isinstance(data.get("site"), str | None):
            sites = data["site"]
            data["site"] = SITE_KEY
        references = []
        for each in sources:
            arrays = convert_source(each, test, sites)
            references.append(name_arrays(arrays))
            self.functions[references[-1]] = arrays.copy
        data["source"] = references if is_sweep else references[0]
        return data

    def _name_graphs(self, topology: Any, document: dict[str, Any]) -> Any:
        if is_edge_list(topology) or is_directed_graph(topology):
            graphs = document.setdefault("graphs", {})
            name = f"graph-{len(graphs) + 1}"
            graphs[name] = topology
            return name
        if isinstance(topology, list):
            return [self._name_graphs(each, document) for each in topology]
        return topology

    def _convert_value(self, value: Any, path: tuple[str, ...]) -> Any:
        if "data" in path[:-1] and holds_examples(value):
            message = f"{'.'.join(path)} can hold arrays only if every source is passed as arrays."
            raise ScenarioError(message, None)
        if hasattr(value, "is_directed"):
            try:
                edges = list_networkx_edges(value, self._release)
            except NoSuchGraph as error:
                raise ScenarioError(f"{'.'.join(path)}: {error}.", None) from None
            value = {"directed": edges} if value.is_directed() else edges
        if hasattr(value, "tolist"):  # NumPy's numbers and arrays
            value = value.tolist()
        # The edges of a NetworkX graph are both a set and a mapping.
        if isinstance(value, list | tuple | range | Set):
            return [self._convert_value(each, path) for each in value]
        if isinstance(value, Mapping):
            return {
                key: self._convert_value(each, (*path, key))
                for key, each in value.items()
                if each is not None
            }
        if isinstance(value, Path):
            return str(value)
        if isinstance(value, str | int | float):
            return value
        if callable(value) and path[-1] in SIGNATURES and not hasattr(value, "named_parameters"):
            return self._refer_to(value)
        if path[-1] in SIGNATURES:
            expected = "a function"
        else:
            expected = "numbers, text, or lists or dictionaries of them"
        raise ScenarioError(f"{'.'.join(path)} takes {expected}, not {type(value).__name__}.", None)

    def _refer_to(self, function: Callable[..., Any]) -> str:
        """Return a unique reference to a function, with which the command line finds it too if it
        is at the top level of a file.
        """
        name = getattr(function, "__name__", "function").strip("<>")
        module = sys.modules.get(getattr(function, "__module__", ""))
        file = Path(getattr(module, "__file__", None) or "")
        location = IN_MEMORY
        # A module of a package cannot be executed as a file.
        is_script = file.suffix == ".py" and not getattr(module, "__package__", None)
        if is_script and getattr(module, name, None) is function:
            if file.is_relative_to(self._folder):
                file = file.relative_to(self._folder)
            location = file.as_posix()
        reference = f"{location}:{name}"
        if self.functions.get(reference, function) is not function:
            reference += f"_{len(self.functions)}"
        self.functions[reference] = function
        return reference
