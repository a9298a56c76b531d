"""Reading and writing of scenario results: result.json, metrics.csv and trace.msgpack.

The files contain no timestamps or host details, so a seed produces identical bytes on every
machine. Each cell is saved in its own directory as soon as it finishes, which lets an interrupted
run resume.

    DIR/scenario.toml, origin.txt          a copy of the scenario, and the base directory of its
                                           relative paths
    DIR/cells/CELL/SEED/result.json …      the results of one cell and seed, and its weights.npz
    DIR/result.json, metrics.csv, tidy.csv, trace.msgpack, report.html      the combined results
    DIR/figures/*.svg                      the report's charts
"""

from __future__ import annotations

import csv
import hashlib
import io
import math
import shlex
from collections.abc import Callable, Iterable, Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, TypedDict

import msgpack
import msgspec

from peer.client.file_replacement import replace_files
from peer.home.atomic_files import make_folder

from ..sim.trace import TraceEvent

if TYPE_CHECKING:
    from ..sim.inputs_and_results import Fault

METRICS: Final = ("cell", "seed", "at", "peer", "exchanges", "bytes_sent", "score")
"""The columns of metrics.csv. `peer` indexes the list in result.json, `at` is seconds since the
start, and a missing score is empty.
"""

RESERVED_COLUMNS: Final = (
    *METRICS, "scenario", "time_s", "is_byzantine", "seconds_to_target", "bytes_to_target",
)  # fmt: skip
"""The columns of metrics.csv and tidy.csv. The keys of the user's `score` follow them."""

WEIGHTS_FILE: Final = "weights.npz"

QUARTERS: Final = 4
"""The number of equal time intervals in which exchanges between pairs of peers are counted."""

SHARE_METRICS: Final = ("balanced_accuracy", "auc", "average_precision", "recall", "precision")

ERROR_METRICS: Final = ("log_loss", "rmse", "mae")
"""The metrics of which lower values are better."""

SCORE_RANGES: Final = {
    "accuracy": (0.0, 1.0),
    "r2": (-math.inf, 1.0),
    "skill": (-math.inf, 1.0),
    "score": (-math.inf, math.inf),
    **dict.fromkeys(SHARE_METRICS, (0.0, 1.0)),
    **dict.fromkeys(ERROR_METRICS, (0.0, math.inf)),
}
"""The valid score range of each metric."""

DEFAULT_WITHIN: Final = 0.01
"""The default distance of the target from the pooled score, which is one point of accuracy."""

CELL_FILES: Final = ("trace.msgpack", "metrics.csv", "result.json")

MAX_NAME: Final = 120
"""The maximum length of a cell's directory name, which is less than half the usual file system
limit.
"""

HOLDS: Final = "holds"
"""The verdict for a satisfied invariant or expectation. Any other verdict is an explanatory
message.
"""

INVARIANTS: Final = {
    "running": "No daemon exited unexpectedly.",
    "foreseen": "No daemon logged a traceback.",
    "total": "Every peer's core handled every event without raising an exception.",
    "conserved": "Both sides of every exchange applied opposite updates, so the network mean was preserved.",
    "weights conserved": "Exchanges also preserved the mean of the model weights during training.",
    "once": "No exchange was applied twice, or by one side only.",
    "narrowed": "Within an epoch, minima, maxima and sets moved only towards their global values.",
    "finite": "All stored and published values were finite.",
    "bounded": "No peer exceeded its resource limits.",
    "settled": "After the last fault, all peers that can reach each other are connected and no exchange is in doubt.",
    "pooled": "Two epochs after the last fault, every peer has the pooled statistics of the current participants.",
    "recentred": "The control variates of the remaining peers sum to zero after peers depart.",
    "summed": "Every secure aggregate in use equals the sum of its cohort's inputs.",
    "hidden": "No peer can derive another peer's input by combining secure aggregates.",
    "masked": "Every input to secure aggregation was masked.",
    "custom once": "No update of your model entered two attempts at secure aggregation.",
    "custom quorum": "No masked update was sent to a cohort below the quorum.",
    "custom identical": "All peers had the same weights after each synchronous round.",
    "custom finite": "Training did not diverge.",
    "unasked": "No owner was asked for an approval.",
    "timely": "No model lacked a reachable device's rows beyond its documented wait, except with its true cause under batched updates.",
    "named": "Every device named the reachable devices whose log was short or locked.",
}
"""The description of each invariant, in display order. The checks are implemented in `sim/` and
`testbed/`.
"""

NOT_OBSERVED: Final = "not observed: "
"""The prefix of the verdict for an invariant that a run could not check. Such a verdict is neither
a pass nor a failure.
"""

OFFLINE_FAULTS: Final = ("crash", "restart", "stop")
"""The fault kinds during which a peer is offline."""

Sample = tuple[float, int, int, int, float | None]
"""One measurement of a peer, as (at, peer, exchanges, bytes_sent, score)."""


class ResultsError(Exception):
    """Raised when a results directory cannot be read. It carries a message and a suggested next
    command.
    """

    exit: Final = 6

    def __init__(self, message: str, next: str | None = None) -> None:
        super().__init__(message)
        self.sentence = message
        self.next = next


class PeerScore(msgspec.Struct, frozen=True):
    """The final metrics of one peer. `alone` is its local baseline score, or None if it had too
    little data or never ran.
    """

    name: str
    rows: int
    exchanges: int
    bytes_sent: int
    score: float | None
    alone: float | None
    liar: str | None = None
    """The attack that this peer performs, if any. The scores of Byzantine peers are excluded from
    summaries.
    """


class FaultRecord(TypedDict):
    """An injected fault. Loading keeps integers, so that a resumed run writes the same bytes."""

    at: int | float
    until: int | float | None
    kind: str
    peers: list[int]
    value: int | float | None


class ViolationRecord(TypedDict):
    """A violated invariant, with its message (`says`) and the preceding events."""

    name: str
    at: int | float
    says: str
    events: list[TraceEvent]


class CurrentVerdict(msgspec.Struct, frozen=True):
    """The verdict of today's rules on an expectation that an earlier release's rules decided."""

    verdict: str
    is_release_stated: bool
    """True if the scenario asks for the earlier rules, and False if it names no release."""


class CellResult(msgspec.Struct, frozen=True):
    """The results of running one cell (one combination of swept settings) with one seed."""

    cell: str
    axes: dict[str, Any]
    """The values of the swept settings in this cell, keyed by dotted name."""
    seed: int
    on: str
    """The backend that ran the cell: "sim", "processes" or "lan"."""
    metric: str
    peers: tuple[PeerScore, ...]
    baselines: dict[str, float]
    """The scores of the alone, pooled, fedavg and scaffold baselines, on the same partition and
    with equal local work.
    """
    courses: dict[str, tuple[tuple[int, int, float], ...]]
    """The learning curves of the server baselines, as (round, bytes sent per peer, score)
    points.
    """
    verdicts: dict[str, str]
    findings: dict[str, str]
    """The verdict for each expectation, keyed by its description."""
    faults: tuple[FaultRecord, ...] = ()
    """The schedule of faults and joins, including any in `missed_events`."""
    talked: tuple[tuple[int, int, tuple[int, ...]], ...] = ()
    """The number of exchanges that each pair of peers completed in each quarter of the run."""
    spread: tuple[tuple[float, float], ...] = ()
    violations: tuple[ViolationRecord, ...] = ()
    samples: tuple[Sample, ...] = ()
    """The time series of all peers, which is stored in metrics.csv."""
    coverage: tuple[tuple[float, float, float], ...] = ()
    """A time series of (time, share of the devices, share of their rows) in the model. Only the
    simulator measures it.
    """
    notes: tuple[str, ...] = ()
    """The baselines that were left out, and the ways in which the run differs from its script
    or from daemons.
    """
    missed_events: dict[str, str] = {}
    """The reason for each scheduled event that did not happen, keyed by its name."""
    missed_deadlines: int = 0
    """The number of times that a peer of the user's algorithm gave up waiting for a neighbour."""
    constant_score: float | None = None
    """The score of always giving the same answer, if it is known."""
    current_verdicts: dict[str, CurrentVerdict] = {}
    """In a run that an earlier release stored, the verdicts that replace those in `findings`."""
    idle_faults: dict[str, str] = {}
    """The reason for each declared fault or attack that never acted, keyed by its name."""
    sites: tuple[str, ...] = ()
    """The site or file of each peer, if the partition gives each one."""
    within: float = DEFAULT_WITHIN
    """The distance of the target from the pooled score."""
    seed_values: dict[str, float] = {}
    """This seed's value of each expectation that bounds the mean over the seeds."""
    target: float | None = None
    """The score at which the peers have arrived. Unless the scenario names it, only the combined
    results have one, because it depends on the other cells.
    """
    title: str = ""
    """The name of the cell's `[[cell]]` entry and its swept settings, if it has a name."""
    score_names: tuple[str, ...] = ()
    """The keys of the dictionary that the user's `score` returns."""
    named_scores: dict[str, tuple[float | None, ...]] = {}
    """The values of each of those keys, one for each sample. They are stored in metrics.csv."""
    weights_file: bytes = b""
    """The contents of weights.npz, until they are stored."""

    @property
    def label(self) -> str:
        return self.title or format_axes(self.axes)

    @property
    def is_error(self) -> bool:
        return self.metric in ERROR_METRICS

    def fill(self, score: float | None) -> float:
        """Return a peer's score. Without a model it is 0, or the constant's if 0 is no error."""
        if score is not None:
            return score
        return (self.constant_score or 0.0) if self.is_error else 0.0

    def relax_pooled(self, distance: float) -> float:
        """Return the score that is `distance` short of the pooled one. For errors, the distance is
        relative.
        """
        pooled = self.baselines["pooled"]
        return pooled * (1.0 + distance) if self.is_error else pooled - distance

    def find_worst(self, scores: Iterable[float]) -> float:
        return max(scores) if self.is_error else min(scores)

    @property
    def key(self) -> tuple[str, int]:
        return self.cell, self.seed

    @property
    def score(self) -> float | None:
        """Return the mean score of the honest peers, or None if the model has no score."""
        scores = self.scores
        return sum(scores) / len(scores) if scores else None

    @property
    def scores(self) -> list[float]:
        """Return the scores of the honest peers, including those without a model."""
        return [self.fill(peer.score) for peer in self._list_scored_peers()]

    @property
    def n_without_model(self) -> int:
        """Return the number of honest peers that should have a score but have no model."""
        return sum(peer.score is None for peer in self._list_scored_peers())

    def _list_scored_peers(self) -> list[PeerScore]:
        if not self.baselines and all(peer.score is None for peer in self.peers):
            return []  # A model such as k-means has no score.
        # The partners in a vertical partition do not predict, so they are not measured.
        measured = {sample[1] for sample in self.samples} or range(len(self.peers))
        return [peer for k, peer in enumerate(self.peers) if k in measured and peer.liar is None]

    @property
    def join_times(self) -> dict[int, float]:
        """Return the time at which each late peer joined, keyed by its index."""
        joins = [fault for fault in self.faults if fault["kind"] == "join"]
        return {peer: join["at"] for join in joins for peer in join["peers"]}

    @property
    def start_times(self) -> dict[int, float]:
        """Return the first start of each peer that was absent at first, which can be infinite."""
        times = self.join_times
        for fault in self.faults:
            if fault["kind"] == "stop" and fault["at"] == 0:
                until = math.inf if fault["until"] is None else fault["until"]
                times |= {peer: max(until, times.get(peer, 0)) for peer in fault["peers"]}
        return times

    @property
    def faults_found(self) -> dict[str, str]:
        """Return the failure message of every violated invariant and unmet expectation, keyed by
        name.
        """
        return {
            name: verdict
            for name, verdict in (*self.verdicts.items(), *self.findings.items())
            if is_failure(verdict)
        }


class Results(msgspec.Struct, frozen=True):
    """The results of a scenario for all completed parameter combinations and seeds, in the order of
    the scenario file.
    """

    scenario: str
    about: str
    on: str
    cells: tuple[CellResult, ...]


def format_axes(axes: Mapping[str, Any]) -> str:
    """Format one combination of swept parameter values as a short label, such as "alpha=0.1
    count=16".
    """
    labels = []
    for key, value in axes.items():
        if value is None:
            continue  # Only other cells of a list have this setting.
        if key == "algorithm.peer":
            labels.append(str(value).rpartition(":")[2])
        elif key.startswith("fault"):
            labels.append(f"{key}={value}")  # Several faults can sweep the same setting.
        else:
            labels.append(f"{key.rpartition('.')[2]}={value}")
    return " ".join(labels) or "–"


def list_score_columns(results: Iterable[CellResult]) -> list[str]:
    """Return the keys of the user's scores that need a column of their own."""
    names = [name for result in results for name in result.score_names if name != "score"]
    return list(dict.fromkeys(names))


def select_named_scores(result: CellResult, names: Sequence[str], index: int) -> list[float | None]:
    """Return the values of `names` at the sample `index`, or None where the result lacks one."""
    columns = result.named_scores
    return [columns[name][index] if name in columns else None for name in names]


def share_targets(
    cells: Sequence[CellResult], identify_data: Callable[[CellResult], object]
) -> tuple[CellResult, ...]:
    """Give each result without a target that of the best pooled score among the results with the
    same data, seed and metric. Times to different targets could not be compared.
    """
    keys = [repr((identify_data(result), result.seed, result.metric)) for result in cells]
    targets: dict[str, float] = {}
    for key, result in zip(keys, cells, strict=True):
        if "pooled" in result.baselines:
            own = round(result.relax_pooled(result.within), 9)
            choose_best = min if result.is_error else max
            targets[key] = choose_best(own, targets.get(key, own))
    shared = []
    for key, result in zip(keys, cells, strict=True):
        target = targets.get(key) if result.target is None else result.target
        shared.append(msgspec.structs.replace(result, target=target))
    return tuple(shared)


def is_failure(verdict: str) -> bool:
    """Return True if a check's outcome string reports a failure, that is, if it is neither "holds"
    nor "not observed: …".
    """
    return verdict != HOLDS and not verdict.startswith(NOT_OBSERVED)


def is_online(peer: int, at: float, faults: Iterable[FaultRecord]) -> bool:
    """Return True if, according to `faults`, a peer has joined and is running at the time `at`."""
    for fault in faults:
        if peer not in fault["peers"]:
            continue
        if fault["kind"] == "join" and at < fault["at"]:
            return False
        # A fault without an end is permanent, except that a restart is then immediate.
        is_over = fault["kind"] == "restart" if fault["until"] is None else fault["until"] <= at
        if fault["kind"] in OFFLINE_FAULTS and fault["at"] <= at and not is_over:
            return False
    return True


def store_cell(folder: Path, result: CellResult, trace: bytes) -> None:
    """Save the result and trace of one experiment configuration and seed. result.json is written
    last and marks the files as complete.
    """
    directory = _cell_directory(folder, result.key)
    make_folder(directory)
    files = {WEIGHTS_FILE: result.weights_file} if result.weights_file else {}
    files |= cell_files(result, trace)
    replace_files({directory / name: data for name, data in files.items()})


def locate_weights(folder: Path, key: tuple[str, int]) -> Path:
    return _cell_directory(folder, key) / WEIGHTS_FILE


def cell_files(result: CellResult, trace: bytes) -> dict[str, bytes]:
    """Serialize one experiment's result and trace as a mapping from file names to contents, in the
    order in which to write them.
    """
    return {
        "trace.msgpack": trace,
        "metrics.csv": encode_metrics([result]),
        "result.json": _encode_json(_prepare_for_json(result)),
    }


def has_results(folder: Path) -> bool:
    """Return True if `folder` contains the results of at least one completed experiment."""
    return (folder / "result.json").exists() or any(folder.glob("cells/*/*/result.json"))


def read_cell_files(folder: Path, key: tuple[str, int]) -> dict[str, bytes] | None:
    """Return the contents of the result files for a (configuration name, seed) key, or None if any
    cannot be read.
    """
    try:
        return {name: (_cell_directory(folder, key) / name).read_bytes() for name in CELL_FILES}
    except OSError:
        return None


def load_cell(folder: Path, key: tuple[str, int]) -> CellResult | None:
    """Load the stored result for a (configuration name, seed) key, or return None if it is missing
    or corrupt.
    """
    directory = _cell_directory(folder, key)
    try:
        result = msgspec.json.decode((directory / "result.json").read_bytes(), type=CellResult)
        return _with_samples((result,), (directory / "metrics.csv").read_text("utf-8"))[0]
    except OSError, msgspec.DecodeError, ValueError:
        return None


def write(folder: Path, results: Results) -> None:
    """Write the result, metrics and trace files that combine all experiments of a scenario."""
    bare = msgspec.structs.replace(results, cells=tuple(map(_prepare_for_json, results.cells)))
    traces = b"".join(_read_labeled_trace(folder, result.key) for result in results.cells)
    replace_files(
        {
            folder / "metrics.csv": encode_metrics(results.cells),
            folder / "trace.msgpack": traces,
            folder / "result.json": _encode_json(bare),
        }
    )


def load(folder: Path) -> Results:
    """Load the combined results from `folder`. Raise `ResultsError` if they are missing or
    corrupt.
    """
    try:
        bare = msgspec.json.decode((folder / "result.json").read_bytes(), type=Results)
        cells = _with_samples(bare.cells, (folder / "metrics.csv").read_text("utf-8"))
    except FileNotFoundError:
        raise ResultsError(
            f"There are no results in {folder}.",
            f"chinwag scenario run NAME --out {shlex.quote(str(folder))}",
        ) from None
    except (OSError, msgspec.DecodeError, ValueError) as error:
        raise ResultsError(f"The results in {folder} cannot be read: {error}.") from None
    # Up to release 0.16, a run stored no targets.
    if all(result.target is None for result in cells):
        cells = share_targets(cells, _list_data_axes)
    return msgspec.structs.replace(bare, cells=cells)


def _list_data_axes(result: CellResult) -> list[Any]:
    """Return the swept settings that may change the test rows or the meaning of the score."""
    prefixes = ("data.", "model.score", "protocol.horizon")
    return [value for name, value in result.axes.items() if name.startswith(prefixes)]


def encode_metrics(results: Sequence[CellResult]) -> bytes:
    """Serialize every peer's time series of exchanges, bytes sent and test score as the contents of
    metrics.csv.
    """
    text = io.StringIO()
    writer = csv.writer(text, lineterminator="\n")
    names = list_score_columns(results)
    writer.writerow([*METRICS, *names])
    for result in results:
        for index, (at, peer, exchanges, sent, score) in enumerate(result.samples):
            writer.writerow(
                [
                    result.cell,
                    result.seed,
                    repr(at),
                    peer,
                    exchanges,
                    sent,
                    "" if score is None else repr(score),
                    *select_named_scores(result, names, index),
                ]
            )
    return text.getvalue().encode()


def unpack_trace(trace: bytes) -> list[TraceEvent]:
    """Decode a MessagePack trace into a list of events."""
    reader = msgpack.Unpacker(raw=False, strict_map_key=False)
    reader.feed(trace)
    return list(reader)


def _cell_directory(folder: Path, key: tuple[str, int]) -> Path:
    cell, seed = key
    if len(cell) > MAX_NAME:
        cell = f"{cell[: MAX_NAME - 9]}-{hashlib.sha256(cell.encode()).hexdigest()[:8]}"
    return folder / "cells" / cell / str(seed)


def _read_labeled_trace(folder: Path, key: tuple[str, int]) -> bytes:
    """Read one experiment's event trace and prepend a header with its configuration name and
    seed.
    """
    head: bytes = msgpack.packb({"cell": key[0], "seed": key[1]})
    return head + (_cell_directory(folder, key) / "trace.msgpack").read_bytes()


def _encode_json(value: object) -> bytes:
    return msgspec.json.format(msgspec.json.encode(value, order="deterministic"), indent=1) + b"\n"


def _prepare_for_json(result: CellResult) -> CellResult:
    """Drop the samples, which metrics.csv holds, and omit the optional keys that have no value.

    A run without them then has the same bytes as in earlier releases, which `replay` compares.
    """
    return msgspec.structs.replace(
        result,
        samples=(),
        named_scores=msgspec.UNSET,
        weights_file=msgspec.UNSET,
        title=result.title or msgspec.UNSET,
        score_names=result.score_names or msgspec.UNSET,
        missed_events=result.missed_events or msgspec.UNSET,
        missed_deadlines=result.missed_deadlines or msgspec.UNSET,
        constant_score=msgspec.UNSET if result.constant_score is None else result.constant_score,
        current_verdicts=result.current_verdicts or msgspec.UNSET,
        idle_faults=result.idle_faults or msgspec.UNSET,
        sites=result.sites or msgspec.UNSET,
        within=msgspec.UNSET if result.within == DEFAULT_WITHIN else result.within,
        seed_values=result.seed_values or msgspec.UNSET,
        target=msgspec.UNSET if result.target is None else result.target,
    )


def _with_samples(cells: tuple[CellResult, ...], text: str) -> tuple[CellResult, ...]:
    samples: dict[tuple[str, int], list[Sample]] = {cell.key: [] for cell in cells}
    named: dict[tuple[str, int], list[dict[str, str]]] = {cell.key: [] for cell in cells}
    rows = csv.reader(io.StringIO(text))
    names = list_score_columns(cells)
    if tuple(next(rows, ())) != (*METRICS, *names):
        raise ValueError("metrics.csv has unexpected columns")
    for cell, seed, at, peer, exchanges, sent, score, *others in rows:
        if (cell, int(seed)) not in samples:
            raise ValueError("metrics.csv and result.json come from different runs")
        samples[cell, int(seed)].append(
            (float(at), int(peer), int(exchanges), int(sent), _parse_score(score))
        )
        if names:
            named[cell, int(seed)].append(dict(zip(names, others, strict=True)))
    loaded = []
    for result in cells:
        columns = {
            name: tuple(_parse_score(row[name]) for row in named[result.key])
            for name in list_score_columns([result])
        }
        own = tuple(samples[result.key])
        loaded.append(msgspec.structs.replace(result, samples=own, named_scores=columns))
    return tuple(loaded)


def _parse_score(text: str) -> float | None:
    return float(text) if text else None


def serialize_fault(fault: Fault) -> FaultRecord:
    """Return a fault as an entry of `CellResult.faults`."""
    return {
        "at": fault.at,
        "until": fault.until,
        "kind": fault.kind,
        "peers": list(fault.peers),
        "value": fault.value,
    }
