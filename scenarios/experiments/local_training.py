"""Local training and scoring of flat weight vectors, for a built-in model or for the user's own.

The server baselines and the user's algorithms share this interface, so they train the same model in
the same way.
"""

from __future__ import annotations

import math
import sys
from abc import ABC, abstractmethod
from collections import defaultdict
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

import numpy as np
from numpy.typing import NDArray

from peer.client.frameworks.array_trees import ArrayTree
from peer.client.frameworks.estimators import DataShape, initialize_estimator
from peer.client.model_adapters import ModelAdapter, ModelError
from peer.learning.custom_models.weight_updates import Layout
from peer.learning.encoded_dataset import Rows
from peer.learning.learners.auto_tuning import compute_penalty
from peer.learning.learners.layers import layer_names, standardize
from peer.learning.local_statistics import compute_statistics
from peer.learning.models import fit, learner_of
from peer.learning.stats.pooled_moments import compute_scaling
from peer.learning.training.gossip_sgd import (
    DECAY_UPDATES,
    MAX_GRADIENT_NORM,
    MAX_SQUARED_ROW_NORM,
    sample_batches,
)
from protocol.cards.tasks import Task
from protocol.custom_models.messages import MAX_MAGNITUDE
from protocol.custom_models.task_definition import SharedTensor

from ..cells import Cell, ScenarioError, derive_rng
from ..datasets import Dataset
from ..reporting.final_weights import standardize_features
from ..reporting.results import RESERVED_COLUMNS
from ..sim.scoring import Scorer
from ..sim.trainer import SimulatedTrainer
from ..sources.example_store import split_batches
from .user_code import CODE_HINT, UserFunction

Array = NDArray[Any]


@dataclass(frozen=True, slots=True)
class Score:
    """A model's score. If the user's function returns a dictionary, `named` holds all its values,
    or None for those that are not finite.
    """

    value: float
    named: Mapping[str, float | None] = field(default_factory=dict)


def has_diverged(weights: Array) -> bool:
    """Return True if weights are not finite, or so large that a daemon could refuse the difference
    between two such vectors.
    """
    return not np.abs(weights).max() <= MAX_MAGNITUDE / 2


def reject_divergence(weights: Array, round: int) -> None:
    """Raise `FloatingPointError` if the weights of a round have diverged."""
    if has_diverged(weights):
        raise FloatingPointError(
            f"diverged in round {round}; check the data, or lower the learning rate"
        )


def keep_finite(score: float) -> float | None:
    """Return a score, or None if it is not finite."""
    return score if math.isfinite(score) else None


def train_peer(
    training: LocalTraining, trainer: SimulatedTrainer, peer: int, weights: Array, round: int
) -> Array:
    """Train on a simulated peer's current rows, and apply its attack if it has one.

    Raise `FloatingPointError` if the weights diverge.
    """
    assert trainer.rows is not None, "experiments have no relays"
    reject_divergence(weights, round)
    [trained] = training.train(weights, {peer: trainer.rows}, round)
    before = {"weights": weights.astype(np.float64)}
    trained = trainer.distort({"weights": trained}, before)["weights"]
    reject_divergence(trained, round)
    return np.asarray(trained, np.float32)


class LocalTraining(ABC):
    """A model that each peer trains on its own rows. Weights have shape (n_weights,), and rounds
    count from 1.
    """

    layout: Layout
    initial: Array
    scores_by_peer = False
    """True if the score of the same weights and rows may differ between peers."""
    scaling: tuple[Array, Array] | None = None
    """The mean and deviation with which the user's model gets its features, if they are scaled."""

    def __init__(self) -> None:
        self.states: dict[int, dict[str, Any]] = defaultdict(dict)
        """The dictionary in which the user's functions keep the values of each peer between
        calls.
        """

    @abstractmethod
    def train(self, weights: Array, clients: Mapping[int, Rows], round: int) -> Array:
        """Train a copy of `weights` on each peer's rows for one round. Return an array of shape
        (n_clients, n_weights).
        """

    @abstractmethod
    def score(self, weights: Array, rows: Rows, peer: int) -> Score:
        """Return the score of a peer's model with the given weights on some rows."""


class BuiltinTraining(LocalTraining):
    """The task's own learner, with the steps, batches and rates of gossip SGD. It receives the
    pooled feature scaling at no cost.

    All clients take each step together, which is several times faster than training them in turn.
    """

    def __init__(self, task: Task, pooled: Rows, seed: int, scorer: Scorer | None = None) -> None:
        super().__init__()
        self._scorer = scorer or Scorer()
        self._task = task
        self._seed = seed
        self._learner = learner_of(task)
        self._steps = self._learner.run_steps or self._learner.steps
        self._penalty = compute_penalty(task, float(pooled.weights.sum()))
        self._statistics = compute_statistics(task, pooled)
        self._scaling = compute_scaling(task, self._statistics)
        arrays = self._learner.initial(task)
        self.layout = Layout(
            [SharedTensor(name, "F32", array.shape) for name, array in arrays.items()]
        )
        self.initial = np.concatenate([array.ravel() for array in arrays.values()])
        rates = self._learner.rates(task)
        self._rates = np.concatenate(
            [np.full(array.size, rates[name]) for name, array in arrays.items()]
        )

    def train(self, weights: Array, clients: Mapping[int, Rows], round: int) -> Array:
        return self.train_with_corrections(weights, clients, round, np.zeros(1))[0]

    def train_with_corrections(
        self, weights: Array, clients: Mapping[int, Rows], round: int, corrections: Array
    ) -> tuple[Array, Array]:
        """Train with `corrections` subtracted from each gradient. Return the clients' weights and
        their mean uncorrected gradients.
        """
        batches = [self._sample(peer, rows, round) for peer, rows in clients.items()]
        inputs, targets, slowdowns = map(np.stack, zip(*batches, strict=True))
        rates = self._rates / (slowdowns[:, None] * math.sqrt(1.0 + (round - 1) / DECAY_UPDATES))
        trained = np.tile(weights.astype(np.float64), (len(clients), 1))
        for step in range(self._steps):
            gradients = self.compute_gradients(trained, inputs[:, step], targets[:, step])
            norms = np.linalg.norm(gradients, axis=1, keepdims=True)
            gradients *= MAX_GRADIENT_NORM / np.maximum(norms, MAX_GRADIENT_NORM)
            gradients -= corrections
            gradients *= rates
            trained -= gradients
        return trained, corrections + (weights - trained) / (rates * self._steps)

    def compute_gradients(self, weights: Array, inputs: Array, targets: Array) -> Array:
        """Compute `Learner.gradient` for all clients at once. The first axis of each array is the
        client.
        """
        gradients = np.empty_like(weights)
        arrays = self._split(weights)
        views = self._split(gradients)
        layers = layer_names(len(arrays) // 2)
        activations = [inputs]
        for coef, intercept in layers:
            outputs = activations[-1] @ arrays[coef] + arrays[intercept][:, None]
            activations.append(np.maximum(outputs, 0.0))
        slopes = self._learner.loss.slope(
            outputs.reshape(-1, outputs.shape[2]), targets.reshape(-1, *targets.shape[2:])
        )
        errors = slopes.reshape(outputs.shape) / inputs.shape[1]
        for depth, (coef, intercept) in reversed(list(enumerate(layers))):
            views[coef][...] = activations[depth].mT @ errors + self._penalty * arrays[coef]
            views[intercept][...] = errors.sum(axis=1)
            if depth:
                errors = (errors @ arrays[coef].mT) * (activations[depth] > 0.0)
        return gradients

    def score(self, weights: Array, rows: Rows, peer: int) -> Score:
        model = fit(self._task, self._statistics, self.layout.split(weights.astype(np.float64)))
        return Score(self._scorer.score(model, rows))

    def _sample(self, peer: int, rows: Rows, round: int) -> tuple[Array, Array, float]:
        """Return a client's mini-batches for one round, their targets, and the factor by which
        large inputs lower its rate.
        """
        inputs = standardize(self._scaling, rows.X)
        targets = self._learner.loss.target(self._task, self._statistics, rows.y)
        seed = int(derive_rng(self._seed, f"train/{peer}/{round}").integers(2**62))
        indices = sample_batches(rows, self._steps, seed)
        excess = float(np.vdot(inputs, inputs)) / (len(inputs) * MAX_SQUARED_ROW_NORM)
        return inputs[indices], targets[indices], max(excess, 1.0)

    def _split(self, stacked: Array) -> dict[str, Array]:
        views = {}
        start = 0
        for tensor in self.layout.tensors:
            views[tensor.name] = stacked[:, start : start + tensor.size].reshape(-1, *tensor.shape)
            start += tensor.size
        return views


class UserTraining(LocalTraining):
    """A PyTorch module, scikit-learn estimator or dictionary of arrays, as `chinwag.participate`
    takes them.

    Each peer has its own instance, because a model can hold more than its weights, such as the step
    count of an estimator.
    """

    def __init__(
        self,
        functions: Mapping[str, UserFunction],
        dataset: Dataset,
        n_peers: int,
        *,
        is_standardized: bool,
    ) -> None:
        super().__init__()
        self._functions = functions
        self._task = dataset.task
        self._examples = dataset.examples
        self._n_peers = n_peers
        self.scaling = _compute_scaling(dataset) if is_standardized else None
        self.scores_by_peer = "score" in functions and "peer" in functions["score"].names
        self._score_names: tuple[str, ...] | None = None
        self._standardized: dict[int, tuple[Rows, Array]] = {}
        """The features of each set of rows by its id. Keeping the rows keeps that id unique."""
        self._instances: dict[int, tuple[Any, ModelAdapter]] = defaultdict(self._build)
        self._scored_model, self._scored_adapter = self._build()
        self.layout = Layout(self._scored_adapter.shared)
        self.initial = self._read(self._scored_adapter)
        if has_diverged(self.initial):
            raise ScenarioError(
                f"{functions['build'].label} returned weights that are not finite.", CODE_HINT
            )

    def train(self, weights: Array, clients: Mapping[int, Rows], round: int) -> Array:
        return np.stack(
            [self._train_peer(weights, peer, rows, round) for peer, rows in clients.items()]
        )

    def score(self, weights: Array, rows: Rows, peer: int) -> Score:
        self._scored_adapter.write(self.layout.split(weights.astype(np.float32)))
        if not self._scored_adapter.is_module:
            return self._evaluate(rows, peer)
        self._scored_model.eval()
        with sys.modules["torch"].no_grad():
            return self._evaluate(rows, peer)

    def _build(self) -> tuple[Any, ModelAdapter]:
        build = self._functions["build"]
        n_features = len(self._task.columns)
        n_classes = len(self._task.target.classes)
        if self._examples is not None:
            n_features = self._examples.n_features
            n_classes = self._examples.n_classes
        labels = list(range(n_classes))
        if self._examples is not None and self._examples.labels is not None:
            labels = self._examples.labels.tolist()
        model = build.call(n_features=n_features, n_classes=n_classes)
        try:
            initialize_estimator(model, DataShape(n_features, labels or None))
            adapter = ModelAdapter(model)
        except (TypeError, ValueError) as error:
            raise ScenarioError(
                f"{build.label} returned no usable model for this target: {error}", CODE_HINT
            ) from error
        if not adapter.is_module and not isinstance(adapter.framework, ArrayTree):
            raise ScenarioError(
                f"{build.label} returned a JAX or TensorFlow model, which a scenario cannot run.",
                "try its script with chinwag rehearse, or run Keras with KERAS_BACKEND=torch",
            )
        return model, adapter

    def _train_peer(self, weights: Array, peer: int, rows: Rows, round: int) -> Array:
        train = self._functions["train"]
        model, adapter = self._instances[peer]
        adapter.write(self.layout.split(weights.astype(np.float32)))
        returned = train.call(
            model,
            *self._convert(rows),
            peer=peer,
            round=round,
            n_peers=self._n_peers,
            state=self.states[peer],
        )
        is_model = type(returned) is type(model) and (
            not isinstance(model, dict) or returned.keys() == model.keys()
        )
        try:
            if is_model and returned is not model:
                adapter = ModelAdapter(returned)
            return self._read(adapter)
        except ModelError as error:
            raise ScenarioError(f"{train.label}: {error.sentence}", CODE_HINT) from None

    def _read(self, adapter: ModelAdapter) -> Array:
        weights = np.empty(self.layout.size, np.float32)
        adapter.read_into(self.layout.split(weights))
        return weights

    def _convert(self, rows: Rows) -> tuple[Any, Any]:
        """Return copies of the features and the target, as tensors for a PyTorch module and as
        arrays otherwise.
        """
        if self._examples is None:
            features = self._scale_table(rows).copy()
            target = rows.y.copy()
        else:
            features = standardize_features(self._examples.take_features(rows), self.scaling)
            target = self._examples.take_targets(rows)
        if not self._scored_adapter.is_module:
            return features, target
        return self._to_tensor(features), self._to_tensor(target)

    def _to_tensor(self, array: Array) -> Any:
        torch = sys.modules["torch"]
        tensor = torch.from_numpy(array.astype(array.dtype.newbyteorder("="), copy=False))
        if tensor.dtype != torch.float64:
            return tensor
        # Double precision is NumPy's default, but a module takes only the type of its parameters.
        return tensor.to(next(self._scored_model.parameters()).dtype)

    def _scale_table(self, rows: Rows) -> Array:
        if id(rows) not in self._standardized:
            self._standardized[id(rows)] = (rows, standardize_features(rows.X, self.scaling))
        return self._standardized[id(rows)][1]

    def _evaluate(self, rows: Rows, peer: int) -> Score:
        function = self._functions.get("score")
        if function is None:
            return Score(self._compute_default_score(rows))
        features, target = self._convert(rows)
        # The peer also seeds the generators, which are otherwise the same for all models.
        returned = function.call(
            self._scored_model, features, target, peer=peer if self.scores_by_peer else 0
        )
        names = tuple(returned) if isinstance(returned, Mapping) else ()
        try:
            values = [float(returned[name]) for name in names] or [float(returned)]
        except TypeError, ValueError, RuntimeError:
            message = f"{function.label} must return one number or a dictionary of numbers, not {returned!r:.60}."
            raise ScenarioError(message, CODE_HINT) from None
        self._check_score_names(names, function.label)
        return Score(values[0], dict(zip(names, map(keep_finite, values), strict=False)))

    def _check_score_names(self, names: tuple[Any, ...], label: str) -> None:
        if self._score_names not in (None, names):
            message = f"{label} must always return the same keys in the same order, but returned {self._score_names} and then {names}."
            raise ScenarioError(message, CODE_HINT)
        self._score_names = names
        # The first value is in the column "score" anyway.
        for name in names[1:] if names[:1] == ("score",) else names:
            if not isinstance(name, str) or name in ("", *RESERVED_COLUMNS):
                message = f"{label} returned the key {name!r}, which cannot name a new column."
                raise ScenarioError(message, "rename the key")

    def _compute_default_score(self, rows: Rows) -> float:
        """Return the accuracy or R² of a module's outputs or of an estimator's predictions."""
        model = self._scored_model
        hint = "add a function score(model, X, y) to [model]"
        if isinstance(model, dict | list | tuple):
            raise ScenarioError(
                "[model] needs score, because a dictionary of arrays cannot predict.", hint
            )
        is_module = self._scored_adapter.is_module
        target = rows.y
        pieces = []
        # The activations of a whole test set of pictures would take gigabytes.
        for batch in [rows] if self._examples is None else split_batches(rows):
            features, _ = self._convert(batch)
            try:
                piece = model(features).double() if is_module else model.predict(features)
                pieces.append(np.asarray(piece).reshape(len(batch), -1))
            except Exception as error:  # The user's model can raise anything.
                size = " × ".join(map(str, features.shape[1:])) or "1"
                message = f"[model] cannot predict rows of {size} features: {type(error).__name__}: {error}"
                raise ScenarioError(message, f"correct the model, or {hint}") from error
        outputs = np.concatenate(pieces)
        predictions = outputs[:, 0]
        if not self._task.is_classification:
            return float(1.0 - np.square(target - predictions).mean() / (target.var() or 1.0))
        if outputs.shape[1] > 1:
            predictions = outputs.argmax(axis=1)
        elif is_module:
            raise ScenarioError(
                "[model] needs score, because a single output could be a logit or a probability.",
                hint,
            )
        return float(np.mean(predictions == target))


def build_training(
    cell: Cell, dataset: Dataset, seed: int, n_peers: int, functions: Mapping[str, UserFunction]
) -> LocalTraining:
    """Return the local training of the user's model, or of the built-in one if there is none."""
    if "train" not in functions:
        return BuiltinTraining(dataset.task, dataset.train, seed)
    is_standardized = cell.model.features == "standardized"
    return UserTraining(functions, dataset, n_peers, is_standardized=is_standardized)


def _compute_scaling(dataset: Dataset) -> tuple[Array, Array]:
    """Return the pooled mean and deviation of each feature. A constant one gets the deviation 1."""
    if dataset.examples is not None:
        mean, deviation = dataset.examples.compute_moments(dataset.train)
    else:
        known = np.ma.masked_invalid(dataset.train.X)
        mean = known.mean(axis=0).filled(0.0)
        deviation = known.std(axis=0).filled(0.0)
    return mean, np.where(deviation == 0.0, 1.0, deviation)
