"""The strategy that drives a ServerApp, and what is known about Flower's own strategies."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Final

from flwr.serverapp.strategy import Strategy

from peer.client.model_adapters import ModelError
from peer.text.errors import Exit

from .replies import DEFAULT_WEIGHT_KEY, LEGACY_WEIGHT_KEY

PLAIN_MEAN_CLASSES: Final = ("FedAvg", "FaultTolerantFedAvg")
MEAN_CLASSES: Final = (*PLAIN_MEAN_CLASSES, "FedAvgM", "FedAdam", "FedAdagrad", "FedYogi")
"""Flower's classes whose aggregation uses replies only through their weighted mean. FedProx and
FedOpt inherit theirs from FedAvg.
"""

FIXED_CLIPPING_CLASSES: Final = (
    "DifferentialPrivacyServerSideFixedClipping",
    "DifferentialPrivacyClientSideFixedClipping",
)

AGGREGATION_METHODS: Final = (
    "aggregate_train",
    "aggregate_fit",
    "aggregate_evaluate",
    "_check_and_log_replies",
)

METRIC_FUNCTIONS: Final = (
    "train_metrics_aggr_fn",
    "evaluate_metrics_aggr_fn",
    "fit_metrics_aggregation_fn",
    "evaluate_metrics_aggregation_fn",
)

NODE_THRESHOLDS: Final = tuple(
    f"min_{name}"
    for name in (
        "available_nodes",
        "train_nodes",
        "evaluate_nodes",
        "available_clients",
        "fit_clients",
        "evaluate_clients",
    )
)


@dataclass(frozen=True, slots=True)
class Clipping:
    """The parameters of a fixed-clipping wrapper for differential privacy."""

    noise_multiplier: float
    clip_norm: float
    devices: int


@dataclass(slots=True)
class Driver:
    """A training loop and its strategy: `Strategy.start`, `Server.fit` or a workflow.

    Attributes
    ----------
    is_flower_loop
        True if Flower's own code passes the replies to the strategy.
    read_model
        Returns the loop's current arrays or None, also after the loop has ended.
    state
        The object in which a loop of the older API keeps those arrays.
    result
        The loop's `Result` or `History`, once it has ended.
    """

    strategy: Any
    rounds: int | None
    is_flower_loop: bool
    read_model: Callable[[], Any] = lambda: None
    state: Any = None
    evaluate_config: Any = None
    result: Any = None

    @property
    def is_legacy(self) -> bool:
        return not isinstance(self.strategy, Strategy)

    @property
    def name(self) -> str:
        return type(self.strategy).__name__

    @property
    def layers(self) -> list[Any]:
        """The strategy, followed by the strategies that it wraps."""
        layers = [self.strategy]
        while (
            hasattr(inner := getattr(layers[-1], "strategy", None), "aggregate_evaluate")
            and inner not in layers
        ):
            layers.append(inner)
        return layers

    @property
    def weight_key(self) -> str:
        if self.is_legacy:
            return LEGACY_WEIGHT_KEY
        return getattr(self.layers[-1], "weighted_by_key", DEFAULT_WEIGHT_KEY)

    @property
    def min_nodes(self) -> int:
        """The number of nodes for which the strategy waits."""
        return max(
            int(getattr(layer, name, 0)) for layer in self.layers for name in NODE_THRESHOLDS
        )

    @property
    def aggregator(self) -> Any:
        """The strategy whose aggregation decides whether masks can be used. Fixed clipping is
        reproduced separately.
        """
        return self.layers[1] if self.find_clipping() else self.strategy

    def list_state_holders(self) -> list[Any]:
        """Return the objects whose attributes may hold a copy of the model."""
        return self.layers if self.state is None else [*self.layers, self.state]

    def find_clipping(self) -> Clipping | None:
        """Return the parameters of the strategy's differential privacy wrapper. Raises ModelError
        if it cannot be reproduced.
        """
        wrappers = [
            layer
            for layer in self.layers
            if any(_is_privacy_wrapper(base) for base in type(layer).__mro__)
        ]
        if not wrappers:
            return None
        wrapper = self.strategy
        advice = "wrap FedAvg or FedProx in one of Flower's fixed-clipping wrappers"
        if wrappers != [wrapper] or find_aggregation_class(wrapper) not in FIXED_CLIPPING_CLASSES:
            problem = f"Chinwag cannot reproduce {type(wrappers[-1]).__name__} here: every device could compute the noise of the server."
            raise ModelError(problem, advice, Exit.REFUSED)
        if find_aggregation_class(wrapper.strategy) not in PLAIN_MEAN_CLASSES:
            problem = f"{self.name} adds noise to the result of {type(wrapper.strategy).__name__}, but devices can add it only to the mean."
            raise ModelError(problem, advice, Exit.REFUSED)
        return Clipping(
            float(wrapper.noise_multiplier),
            float(wrapper.clipping_norm),
            wrapper.num_sampled_clients,
        )


def is_flower_code(item: Any) -> bool:
    """Return True if a function or class belongs to Flower itself."""
    module = getattr(item, "__module__", None) or ""
    return module.startswith("flwr.")


def find_aggregation_class(strategy: Any) -> str | None:
    """Return the name of the Flower class that aggregates a strategy's weights, or None if the
    app's own code takes part.
    """
    methods = [getattr(strategy, name) for name in AGGREGATION_METHODS if hasattr(strategy, name)]
    if not all(is_flower_code(method) for method in methods):
        return None
    return str(methods[0].__qualname__).partition(".")[0]


def is_known_to_average(driver: Driver | None) -> bool:
    """Return True if only Flower's own averaging code reads the replies, both their weights and
    their metrics.
    """
    if driver is None or not driver.is_flower_loop:
        return False
    strategy = driver.aggregator
    functions = [getattr(strategy, name, None) for name in METRIC_FUNCTIONS]
    return find_aggregation_class(strategy) in MEAN_CLASSES and all(
        function is None or is_flower_code(function) for function in functions
    )


def _is_privacy_wrapper(base: type) -> bool:
    return is_flower_code(base) and base.__name__.startswith(("DifferentialPrivacy", "DPFedAvg"))
