"""The grid of learning benchmarks in priority order. Each cell of the grid produces one line of results.jsonl."""

from __future__ import annotations

import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from typing import Any, Final

import numpy as np

from peer.learning.local_statistics import compute_statistics
from peer.learning.models import LEARNERS
from peer.learning.stats.sufficient_statistics import Floats
from peer.learning.training.gossip_sgd import BATCH, GAIN
from peer.learning.training.local_baseline import fit_local_baseline

from . import exact, methods, weighting, wire
from .engine import ArrayLearner, LinearLearner, MLPArrayLearner, PeerBatch
from .methods import Hyperparameters, Ledger, TrainingCheckpoint
from .problems import REPORTED_SEEDS, SYNTHETIC_DATASET, TUNING_SEEDS, Problem, ScaledProblem, make_problem, scale_problem

CHECKPOINTS: Final = (10, 20, 40, 80, 160, 240, 320, 480, 640)
"""The exchange counts at which all peers are scored. Late checkpoints matter because control variate bugs appear only after 80."""

BASELINE_METHODS: Final = ("push-pull", "el", "gossip", "fedavg", "scaffold")

MLP_MODEL: Final = "mlp-classifier"
"""The neural network model, which has one hidden layer of 64 units."""

DATA: Final = (
    ("digits", "logistic"),
    ("breast_cancer", "logistic"),
    (SYNTHETIC_DATASET, "logistic"),
    ("diabetes", "line"),
    ("wine", "logistic"),
)
"""The datasets, each paired with the gradient-trained model used for it."""

EXACT: Final = {"line": "ridge", "logistic": "lda"}
"""The closed-form counterpart of each gradient-trained model."""

PEERS: Final = (32, 16, 100)

CONFIGURATIONS: Final = tuple((data, model, peers) for peers in PEERS for data, model in DATA if (data, peers) != ("wine", 100))
"""The (dataset, model, peers) combinations. Wine's 133 training rows are too few to give 100 peers two rows each."""

DEFAULT_LEARNERS: Final = {"logistic": LEARNERS["logistic"], "line": LEARNERS["linear-sgd"], MLP_MODEL: LEARNERS[MLP_MODEL]}
"""Chinwag's learner for each model, which supplies the default learning rate and number of local steps."""

TRAFFIC_CONFIGURATIONS: Final = tuple((data, model, 8) for data, model in (*DATA, ("digits", MLP_MODEL), ("digits", "lda")))
"""The (dataset, model, peers) combinations in which real daemons' traffic is counted."""

FEW_STEPS: Final = 5
"""An alternative number of local steps for tuning, since plain averaging does better with fewer steps."""

RATE_FACTORS: Final = (0.1, 1 / 3, 1.0, 10 / 3, 10.0)
"""The multiples of Chinwag's default learning rate that are tried during tuning."""

MIN_SCORE: Final = -1.0
"""The lower bound on scores. Lower R² values and diverged runs are clipped to it."""

TUNED_AT: Final = 160
"""The number of exchanges after which tuning trials are ranked by their mean score over peers."""

COST_TABLE_MODELS: Final = (
    ("gaussian-nb", ""),
    ("ridge-classifier", ""),
    *(("rff-ridge-classifier", size) for size in ("128", "256", "512")),
)
"""The closed-form models, other than LDA, that appear in the communication cost table."""

SAME_STEPS: Final = "same steps"
"""The setting that selects a method's best trial with Chinwag's number of local steps. "best" selects among all trials."""


@dataclass(frozen=True, slots=True)
class MeasuredCell:
    """The parameters of one measurement.

    `setting` is "product" (Chinwag's defaults), `SAME_STEPS`, "best" or the name of a tuning trial. For closed-form models it is the
    number of random features.
    """

    kind: str
    data: str = ""
    model: str = "logistic"
    peers: int = 0
    method: str = ""
    setting: str = ""
    lost: float = 0.0
    seeds: tuple[int, ...] = ()

    @property
    def key(self) -> str:
        seeds = f"{self.seeds[0]}-{self.seeds[-1]}" if self.seeds else ""
        return " ".join(str(v) for v in (self.kind, self.data, self.model, self.peers, self.method, self.setting, self.lost, seeds))

    @property
    def is_tuned(self) -> bool:
        """Return True if this measurement depends on the tuning results."""
        return self.setting in (SAME_STEPS, "best")


def iter_cells() -> Iterator[MeasuredCell]:
    """Yield every measurement in priority order. Seeds are split into two batches so that preliminary results are available sooner."""
    halves = REPORTED_SEEDS[:5], REPORTED_SEEDS[5:]
    for data, model, peers in TRAFFIC_CONFIGURATIONS:
        yield MeasuredCell("wire", data, model, peers, seeds=REPORTED_SEEDS[:1])
    for data, model in (*DATA, ("digits", MLP_MODEL)):
        for method in ("cvgossip", *BASELINE_METHODS):
            for trial in build_tuning_grid(model):
                yield MeasuredCell("tuning", data, model, 32, method, trial, seeds=TUNING_SEEDS)
    for data, model, peers in CONFIGURATIONS:
        for lost in (0.0, 0.2):
            yield MeasuredCell("exact", data, EXACT[model], peers, lost=lost, seeds=REPORTED_SEEDS)
    for seeds in halves:
        for data, model, peers in CONFIGURATIONS:
            for lost in (0.0, 0.2):
                yield MeasuredCell("sgd", data, model, peers, "cvgossip", "product", lost, seeds)
        for model, size in COST_TABLE_MODELS:
            yield MeasuredCell("exact", "digits", model, 32, setting=size, seeds=seeds)
        yield MeasuredCell("sgd", "digits", peers=32, method="cvgossip", setting="product, f32", seeds=seeds)
        for data, model in DATA:
            if model == "logistic":
                yield MeasuredCell("weighting", data, peers=16, seeds=seeds)
        yield MeasuredCell("sgd", "digits", MLP_MODEL, 32, "cvgossip", "product", seeds=seeds)
        for data, model, peers in (*CONFIGURATIONS, ("digits", MLP_MODEL, 32)):
            for method in BASELINE_METHODS:
                yield MeasuredCell("sgd", data, model, peers, method, SAME_STEPS, seeds=seeds)
                if peers == 32:
                    yield MeasuredCell("sgd", data, model, peers, method, "best", seeds=seeds)


def build_tuning_grid(model: str) -> dict[str, Hyperparameters]:
    """Return the hyperparameter grid, keyed by trial name. It is the same for all methods and includes Chinwag's defaults."""
    default = DEFAULT_LEARNERS[model]
    settings = [Hyperparameters(round(factor * default.rate, 4), steps) for steps in (default.steps, FEW_STEPS) for factor in RATE_FACTORS]
    return {f"{setting.steps} at {setting.rate:g}": setting for setting in settings}


def is_repeated(cell: MeasuredCell, known: Sequence[dict[str, Any]]) -> bool:
    """Return True if a "best" measurement would duplicate the one with Chinwag's number of local steps."""
    return cell.setting == "best" and select_best_setting(cell, known, None).steps == DEFAULT_LEARNERS[cell.model].steps


def measure(cell: MeasuredCell, known: Sequence[dict[str, Any]]) -> dict[str, Any]:
    """Run one measurement and return its record. Tuned hyperparameters are looked up in the existing records `known`."""
    started = time.process_time()
    match cell.kind:
        case "wire":
            record = wire.measure(cell.data, cell.model, cell.peers, cell.seeds[0])
        case "exact":
            record = exact.run(cell.data, cell.model, cell.peers, cell.setting, cell.lost, cell.seeds)
        case "weighting":
            record = weighting.run(cell.data, cell.peers, cell.seeds)
        case _:
            record = _run_training(cell, _resolve_setting(cell, known))
    metadata = {"cell": cell.key, "kind": cell.kind, "data": cell.data, "model": cell.model, "peers": cell.peers, "method": cell.method}
    metadata |= {"setting": cell.setting, "lost": cell.lost, "seeds": cell.seeds}
    return {**metadata, **record, "seconds": round(time.process_time() - started, 1)}


def _resolve_setting(cell: MeasuredCell, known: Sequence[dict[str, Any]]) -> Hyperparameters:
    default = DEFAULT_LEARNERS[cell.model]
    if cell.kind == "tuning":
        setting = build_tuning_grid(cell.model)[cell.setting]
    elif cell.is_tuned:
        setting = select_best_setting(cell, known, default.steps if cell.setting == SAME_STEPS else None)
    else:
        setting = Hyperparameters(default.rate, default.steps)
    return replace(setting, gain=GAIN, is_int8="f32" not in cell.setting) if cell.method == "cvgossip" else setting


def select_best_setting(cell: MeasuredCell, known: Sequence[dict[str, Any]], steps: int | None) -> Hyperparameters:
    """Return the method's best hyperparameters on this dataset, restricted to `steps` local steps unless that is None."""
    wanted = {"kind": "tuning", "data": cell.data, "model": cell.model, "method": cell.method}
    record = {line["setting"]: float(np.mean([m[-1] for m in line["mean"]])) for line in known if wanted.items() <= line.items()}
    grid = build_tuning_grid(cell.model)
    if missing := grid.keys() - record:
        raise SystemExit(f"{cell.method} is not tuned yet on {cell.data}: {', '.join(sorted(missing))}")
    return grid[max((name for name in grid if steps in (None, grid[name].steps)), key=lambda name: record[name])]


def _run_training(cell: MeasuredCell, setting: Hyperparameters) -> dict[str, Any]:
    instances = [make_problem(cell.data, "ridge" if cell.model == "line" else cell.model, cell.peers, seed) for seed in cell.seeds]
    views = [scale_problem(instance) for instance in instances]
    learner: ArrayLearner = LinearLearner(views[0].x[0].shape[1], views[0].y[0].shape[1], instances[0].task.alpha, cell.model == "line")
    if cell.model == MLP_MODEL:
        learner = MLPArrayLearner(instances[0].task)
    peer_batch = PeerBatch(learner, views, BATCH, np.random.Generator(np.random.PCG64([cell.seeds[0], 1])))
    last = TUNED_AT if cell.kind == "tuning" else CHECKPOINTS[-1]
    at = [e for e in CHECKPOINTS if e <= last]
    record: dict[str, Any] = {"rate": setting.rate, "steps": setting.steps, "at": at, "sent": []}
    if cell.model == MLP_MODEL:
        record["pooled"] = _score_pooled_mlp(learner, views)
    else:
        record["pooled"] = [_score_pooled_linear(instance, view, learner) for instance, view in zip(instances, views, strict=True)]
    record["least_rows"], record["most_rows"] = int(peer_batch.sizes.min()), int(peer_batch.sizes.max())
    record["median_rows"] = float(np.median(peer_batch.sizes))
    mean: list[Floats] = []
    worst: list[Floats] = []
    points, ledger = _start_method(cell, peer_batch, setting)
    with np.errstate(all="ignore"):  # An excessive learning rate overflows, which shows up in the score.
        for point in points:
            if point.turns < at[len(mean)]:
                continue
            scores = np.maximum(np.nan_to_num(peer_batch.scores(point.predicts), nan=MIN_SCORE), MIN_SCORE)
            mean.append(scores.mean(1))
            worst.append(scores.min(1))
            record["sent"].append(round(point.sent, 2))
            if len(mean) == len(at):
                break
    record["mean"], record["worst"] = (np.round(np.array(v).T, 4).tolist() for v in (mean, worst))
    if ledger:
        rows = peer_batch.sizes.reshape(peer_batch.seeds, -1).sum(1)[:, None]
        record["ledger"] = [float(f"{np.abs(v / rows).max():.2e}") for v in (ledger[0].moved, ledger[0].control)]
    return record


def _start_method(cell: MeasuredCell, peer_batch: PeerBatch, setting: Hyperparameters) -> tuple[Iterator[TrainingCheckpoint], list[Ledger]]:
    latest: list[Ledger] = []

    def with_ledger() -> Iterator[TrainingCheckpoint]:
        for point, ledger in methods.run_pairwise(peer_batch, setting, cell.lost, cell.seeds[0]):
            latest[:] = [ledger]
            yield point

    match cell.method:
        case "cvgossip" | "push-pull":
            return with_ledger(), latest
        case "el":
            return methods.run_epidemic(peer_batch, setting), latest
        case "gossip":
            return methods.run_gossip_learning(peer_batch, setting), latest
    return methods.run_with_server(peer_batch, setting, is_controlled=cell.method == "scaffold"), latest


def _score_pooled_mlp(learner: ArrayLearner, views: list[ScaledProblem]) -> list[float]:
    """Return the pooled baseline score for each seed, training on all data for as many local updates as the last checkpoint."""
    pooled = [ScaledProblem((np.concatenate(v.x),), (np.concatenate(v.y),), v.test_x, v.test_y) for v in views]
    peer_batch = PeerBatch(learner, pooled, BATCH, np.random.Generator(np.random.PCG64(1)))
    for point in methods.run_with_server(
        peer_batch, Hyperparameters(DEFAULT_LEARNERS[MLP_MODEL].rate, DEFAULT_LEARNERS[MLP_MODEL].steps), is_controlled=False
    ):
        if point.turns == CHECKPOINTS[-1]:
            return [round(float(score), 5) for score in peer_batch.scores(point.predicts)[:, 0]]
    raise AssertionError("unreachable: the generator is infinite")


def _score_pooled_linear(instance: Problem, view: ScaledProblem, learner: ArrayLearner) -> float:
    """Return the test score of the linear model that minimizes the loss on the pooled data."""
    rows = instance.train
    if instance.task.is_classification:
        statistics = {**compute_statistics(instance.task, rows), "starter": np.array(1.0)}
        weights = fit_local_baseline(instance.task, rows, statistics)
        state = np.concatenate([weights["coef"].ravel(), weights["intercept"]])
    else:
        x, y = np.concatenate(view.x), np.concatenate(view.y)[:, 0]
        state = np.append(np.linalg.solve(x.T @ x / len(x) + instance.task.alpha * np.eye(x.shape[1]), x.T @ y / len(x)), 0.0)
    return round(learner.score(state, view.test_x, view.test_y), 5)
