"""Runs only the client of a Flower app, as the training script of an ordinary custom task.
`flower_apps` runs whole apps.

The client receives the messages that Flower's FedAvg strategy would send. If the project has a
`ServerApp`, it supplies the initial weights and the configuration, but it takes no part in the
rounds.
"""

from __future__ import annotations

import inspect
import logging
import math
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any

import numpy as np
import safetensors.numpy
from flwr.app import Array, ArrayRecord, ConfigRecord, Context, RecordDict
from flwr.common import (
    Code,
    EvaluateIns,
    FitIns,
    GetParametersIns,
    ndarrays_to_parameters,
    parameters_to_ndarrays,
)
from flwr.compat.common import recorddict_compat as legacy
from numpy.typing import NDArray

from peer.client.model_adapters import ModelError
from peer.text.errors import Exit
from protocol.custom_models.messages import MAX_METRICS, MAX_ROSTER
from protocol.custom_models.task_builder import TaskSettings

from .flower_apps import adaptations
from .flower_apps.base_grid import BaseGrid
from .flower_apps.dry_run import make_plan
from .flower_apps.local_node import LocalNode, create_server_context
from .flower_apps.project import Project, parse_config
from .flower_apps.replies import DEFAULT_WEIGHT_KEY, list_arrays, read_tensors
from .flower_apps.strategies import Driver
from .flower_apps.training_loops import LoopTracker, track_loops
from .run_results import FlowerResult
from .task_lookup import Reporter
from .training_loop import participate

Tensors = dict[str, NDArray[Any]]


@dataclass(slots=True)
class ServerPlan:
    """The initial weights, round count and per-round configuration that a Flower server would give
    to its clients.

    `configure` takes a message type ("train" or "evaluate") and a round number, and returns the
    configuration.
    """

    tensors: Tensors = field(default_factory=dict)
    configure: Callable[[str, int], Mapping[str, Any]] = lambda kind, number: {}
    rounds: int | None = None


@dataclass(frozen=True, slots=True)
class Reply:
    """The weights, example count and metrics that a Flower client returns from training or
    evaluation.
    """

    tensors: Tensors
    examples: int
    metrics: Mapping[str, Any]

    def weigh_metrics(self, prefix: str = "") -> dict[str, tuple[float, int]]:
        """Return the client's metrics as {prefix + name: (value, example count)} for weighted
        averaging, omitting all but finite numbers.
        """
        numbers = {
            name: value
            for name, value in self.metrics.items()
            if isinstance(value, int | float) and math.isfinite(value)
        }
        return {
            prefix + name.removeprefix(prefix): (value, self.examples)
            for name, value in numbers.items()
            if name != DEFAULT_WEIGHT_KEY
        }


class FlowerNode(LocalNode):
    """Calls a project's client for training and evaluation."""

    def __init__(self, project: Project, node_id: int) -> None:
        super().__init__(project, node_id)
        self.project = project
        self.uses_lists = self.app._call is not None
        """True for a `NumPyClient`, which exchanges unnamed arrays."""

    def make_plan(self, initial: str | None) -> ServerPlan:
        """Return the initial weights and round configuration that a Flower server would provide.

        The weights come from `initial`, the project's ServerApp or the client's `get_parameters`,
        in that order of preference.
        """
        context = create_server_context(self.project)
        if initial is not None:
            return ServerPlan(_load_initial_weights(self.project, initial))
        if self.project.server:
            plan = _inspect_server(self.project.load(self.project.server), context)
        else:
            plan = ServerPlan()
        if not plan.tensors and self.uses_lists:
            request = legacy.getparametersins_to_recorddict(GetParametersIns({}))
            reply = self.deliver("get_parameters", request, "0")
            result = legacy.recorddict_to_getparametersres(reply, False)
            plan.tensors = _name_arrays(parameters_to_ndarrays(result.parameters))
        if not plan.tensors:
            raise ModelError(
                "The Flower app provides no initial weights.",
                "add --initial MODULE:MODEL_CLASS, or --initial FILE.safetensors",
            )
        return plan

    def call(
        self, kind: str, tensors: Tensors, config: dict[str, Any], number: int
    ) -> Reply | None:
        """Ask the Flower client to "train" or "evaluate" the given weights in round `number`.

        Return its reply, or None if it lacks that function.
        """
        if self.uses_lists:
            return self._call_with_lists(kind, tensors, config, number)
        if not self.can_answer(kind):
            return None
        arrays = ArrayRecord({name: Array(array) for name, array in tensors.items()})
        content = self.deliver(
            kind, RecordDict({"arrays": arrays, "config": ConfigRecord(config)}), str(number)
        )
        metrics = {
            name: value
            for record in content.metric_records.values()
            for name, value in record.items()
        }
        if DEFAULT_WEIGHT_KEY not in metrics:
            raise ModelError(
                f"The app's {kind} reply has no metric {DEFAULT_WEIGHT_KEY!r}, which is needed to weight it."
            )
        return Reply(_read_arrays(content), int(metrics[DEFAULT_WEIGHT_KEY]), metrics)

    def _call_with_lists(
        self, kind: str, tensors: Tensors, config: dict[str, Any], number: int
    ) -> Reply | None:
        parameters = ndarrays_to_parameters(list(tensors.values()))
        if kind == "evaluate":
            request = legacy.evaluateins_to_recorddict(EvaluateIns(parameters, config), False)
            result = legacy.recorddict_to_evaluateres(self.deliver(kind, request, str(number)))
            if result.status.code == Code.OK:
                return Reply({}, result.num_examples, {"loss": result.loss, **result.metrics})
            return None
        request = legacy.fitins_to_recorddict(FitIns(parameters, config), False)
        result = legacy.recorddict_to_fitres(self.deliver(kind, request, str(number)), False)
        arrays = parameters_to_ndarrays(result.parameters)
        if len(arrays) != len(tensors):
            raise ModelError(
                f"The client's fit returned {len(arrays)} arrays, but the model has {len(tensors)}."
            )
        return Reply(dict(zip(tensors, arrays, strict=True)), result.num_examples, result.metrics)


def run_flower(
    task: str, node: FlowerNode, initial: str | None, train_config: Iterable[str], **options: Any
) -> FlowerResult:
    """Train a Flower client app with the other devices of a federated task until the last round.

    Return the per-round history and the final model's metrics on local data. `options` are passed
    to `chinwag.participate`.
    """
    plan, overrides = node.make_plan(initial), parse_config(train_config)
    model, number = plan.tensors, 0

    def call(kind: str, number: int) -> Reply | None:
        config = {
            **node.context.run_config,
            **plan.configure(kind, number),
            **overrides,
            "server-round": number,
        }
        return node.call(kind, model, config, number)

    if node.uses_lists:
        # Running variances cannot be recognized without names, and coarse rounding could make them
        # negative.
        options.setdefault("bits", 32)
    # An app keeps the arithmetic that it has in Flower.
    options.setdefault("control_variates", False)
    with participate(task, model, **options) as run:
        for current in run.rounds(plan.rounds or node.context.run_config.get("num-server-rounds")):
            number = current.number
            evaluation, training = call("evaluate", number - 1), call("train", number)
            if training is None:
                raise ModelError("The Flower app has no train function.")
            if unknown := sorted(training.tensors.keys() ^ model.keys()):
                raise ModelError(
                    f"The app's reply and the initial weights differ in the tensor {unknown[0]!r}."
                )
            model.update(training.tensors)
            metrics = training.weigh_metrics() | (
                evaluation.weigh_metrics("eval_") if evaluation else {}
            )
            current.submit(training.examples, dict(list(metrics.items())[:MAX_METRICS]))
        final = call("evaluate", number)
        metrics = final.weigh_metrics() if final else {}
        scores = {name: value for name, (value, _) in metrics.items()}
        return {"history": run.history, "evaluation": scores}


def check_replacement(
    project: Project,
    settings: TaskSettings,
    reasons: Iterable[str],
    reporter: Reporter,
    *,
    has_initial: bool,
) -> None:
    """Say what takes the place of the project's ServerApp. Raises ModelError if it is something
    that the user has not asked for.

    `reasons` names the options because of which the ServerApp does not run.
    """
    options = ", ".join(reasons)
    try:
        plan = make_plan(project, wants_masks=True)
    except ModelError as error:
        if not has_initial or error.exit == Exit.REFUSED:
            raise
        # --initial is the way to use the client on a device on which the ServerApp cannot start.
        reporter.warn(
            f"with {options}, the ServerApp does not run, and Chinwag's own rounds replace all of it"
        )
        return
    if (
        plan.clipping is not None
        and plan.clipping.noise_multiplier > 0
        and "noise_multiplier" not in settings
    ):
        problem = f"With {options}, the ServerApp does not run, so the app would lose its differential privacy."
        raise ModelError(
            problem,
            "omit that to run the whole app, or add --clip-norm and --noise-multiplier",
            Exit.REFUSED,
        )
    if not plan.is_plain_mean and not settings.keys() & {"optimizer", "protocol"}:
        problem = f"With {options}, the ServerApp does not run, so the plain mean would replace {plan.strategy or 'its aggregation'}."
        raise ModelError(
            problem,
            "omit that to run the whole app, or name the replacement with --optimizer",
            Exit.REFUSED,
        )
    replacement = settings.get("optimizer") or settings.get("protocol") or "fedavg"
    reporter.warn(
        f"with {options}, the ServerApp does not run: {replacement} replaces {plan.strategy or 'its aggregation'}, and the app's "
        "sampling, schedules, central evaluation and output files are left out"
    )


class _FirstMessage(BaseException):
    """Raised to abort a Flower ServerApp at its first message. It derives from BaseException to
    bypass `except Exception` handlers.
    """

    def __init__(self, content: Any, driver: Driver | None) -> None:
        self.content = content
        self.driver = driver


class _CapturingGrid(BaseGrid):
    def __init__(self, loops: LoopTracker) -> None:
        super().__init__()
        self._loops = loops

    def get_node_ids(self) -> list[int]:
        return list(range(2, 2 + MAX_ROSTER))

    def exchange(self, messages: list[Any]) -> list[Any]:
        raise _FirstMessage(messages[0].content, self._loops.active)


def _inspect_server(server: Any, context: Any) -> ServerPlan:
    """Read the initial weights and the configuration from the first message that a ServerApp sends,
    and from its strategy.
    """
    adaptations.send_rounds_together()
    adaptations.replace_secure_aggregation(lambda message: None)
    logger = logging.getLogger("flwr")
    was_disabled = logger.disabled
    logger.disabled = True  # The log would announce a strategy that is not going to run.
    try:
        with track_loops() as loops:
            server(_CapturingGrid(loops), Context(1, 0, {}, RecordDict(), context.run_config))
    except _FirstMessage as first:
        return _read_plan(first.content, first.driver)
    finally:
        logger.disabled = was_disabled
    return ServerPlan()


def _read_plan(content: Any, driver: Driver | None) -> ServerPlan:
    train_config = {
        name: value for record in content.config_records.values() for name, value in record.items()
    }
    if driver is None:
        return ServerPlan(_read_arrays(content), lambda kind, number: train_config)
    if not driver.is_legacy:
        configs = {"train": train_config, "evaluate": dict(driver.evaluate_config or {})}
        return ServerPlan(_read_arrays(content), lambda kind, number: configs[kind], driver.rounds)
    strategy = driver.layers[-1]

    def configure(kind: str, number: int) -> Mapping[str, Any]:
        hook = getattr(
            strategy, "on_fit_config_fn" if kind == "train" else "on_evaluate_config_fn", None
        )
        return (train_config if kind == "train" else {}) | (hook(number) if hook else {})

    return ServerPlan(_name_arrays(read_tensors(content).values()), configure, driver.rounds)


def _load_initial_weights(project: Project, reference: str) -> Tensors:
    if reference.endswith(".safetensors"):
        return dict(sorted(safetensors.numpy.load_file(reference).items()))
    source = project.load(reference)
    model: Any = source() if inspect.isclass(source) or inspect.isfunction(source) else source
    if hasattr(model, "state_dict"):
        return {name: tensor.cpu().numpy() for name, tensor in model.state_dict().items()}
    if isinstance(model, Mapping):
        return {name: np.array(array) for name, array in model.items()}
    return _name_arrays(model)


def _read_arrays(content: Any) -> Tensors:
    return {name: array.numpy() for name, array in list_arrays(content)}


def _name_arrays(arrays: Iterable[Any]) -> Tensors:
    return {f"{index:04d}": np.array(array) for index, array in enumerate(arrays)}
