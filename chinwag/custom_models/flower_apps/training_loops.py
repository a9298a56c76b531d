"""Tracking of the training loop on whose behalf a grid is called.

Flower tells a grid nothing about the strategy, so this module wraps the three entry points of its
loops. The loop supplies the number of rounds, the metric that weights a reply, the parameters of
differential privacy, and the model to export.
"""

from __future__ import annotations

import functools
import inspect
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from importlib import import_module
from typing import Any, Final

from flwr.compat.common.recorddict_compat import parameters_to_arrayrecord
from flwr.server.workflow import DefaultWorkflow
from flwr.server.workflow.constant import MAIN_PARAMS_RECORD
from flwr.serverapp.strategy import Strategy

from peer.client.model_adapters import ModelError
from peer.text.errors import Exit

from .strategies import FIXED_CLIPPING_CLASSES, Clipping, Driver, is_flower_code

Function = Callable[..., Any]

STRATEGY_MODULES: Final = ("flwr.serverapp.strategy", "flwr.server.strategy")

_ABSENT: Final = object()


class LoopTracker:
    """Knows the loop that is running, if any, and the loops that have ended.

    `wrap_evaluation` is applied to the function with which a loop evaluates the model centrally,
    and `on_end` is called after each loop.
    """

    def __init__(
        self, wrap_evaluation: Callable[[Function], Function], on_end: Callable[[], None]
    ) -> None:
        self.active: Driver | None = None
        self.ended: list[Driver] = []
        self._wrap_evaluation = wrap_evaluation
        self._on_end = on_end
        self._has_privacy_wrapper = False

    def find_clipping(self) -> Clipping | None:
        """Return the parameters of the running loop's differential privacy. Raises ModelError if
        Chinwag cannot reproduce it.
        """
        if self.active is not None:
            return self.active.find_clipping()
        if self._has_privacy_wrapper and not self.ended:
            problem = "Chinwag cannot reproduce differential privacy in a loop that calls the strategy's methods itself."
            raise ModelError(problem, "run the strategy with its `start` method", Exit.REFUSED)
        return None

    @contextmanager
    def _run(self, driver: Driver) -> Iterator[None]:
        """Make `driver` the active loop. An outer loop stays active, as when an app's `start` calls
        that of its base class.
        """
        if self.active is not None:
            yield
            return
        self.active = driver
        try:
            yield
        finally:
            self.active = None
        self.ended.append(driver)
        self._on_end()

    def wrap_start(self, start: Function) -> Function:
        """Wrap the `start` method of a strategy of the current API."""

        @functools.wraps(start)
        def call(strategy: Any, *arguments: Any, **keywords: Any) -> Any:
            bound = inspect.signature(start).bind(strategy, *arguments, **keywords)
            bound.apply_defaults()
            values = bound.arguments
            if values.get("evaluate_fn") is not None:
                values["evaluate_fn"] = self._wrap_evaluation(values["evaluate_fn"])
            driver = Driver(
                strategy,
                values.get("num_rounds"),
                is_flower_code(start),
                evaluate_config=values.get("evaluate_config"),
            )
            driver.read_model = lambda: getattr(driver.result, "arrays", None)
            with self._run(driver):
                driver.result = start(*bound.args, **bound.kwargs)
            return driver.result

        return call

    def wrap_run_fl(self, run_fl: Function) -> Function:
        """Wrap the function that runs a `Server` of the older API."""

        def call(server: Any, config: Any) -> Any:
            is_flower_loop = all(
                is_flower_code(getattr(server, name))
                for name in ("fit", "fit_round", "evaluate_round")
            )
            driver = Driver(
                server.strategy,
                config.num_rounds,
                is_flower_loop,
                lambda: parameters_to_arrayrecord(server.parameters, True),
                server,
            )
            self._wrap_legacy_evaluation(driver)
            with self._run(driver):
                driver.result = run_fl(server=server, config=config)
            return driver.result

        return call

    def wrap_workflow(self, run_workflow: Function) -> Function:
        """Wrap the method that runs a `DefaultWorkflow`."""

        def call(workflow: Any, grid: Any, context: Any) -> None:
            is_flower_loop = is_flower_code(workflow.fit_workflow) and is_flower_code(
                workflow.evaluate_workflow
            )
            # `array_records` is a copy, so it must be read again after the workflow has run.
            driver = Driver(
                context.strategy,
                context.config.num_rounds,
                is_flower_loop,
                lambda: context.state.array_records.get(MAIN_PARAMS_RECORD),
            )
            driver.state = context.state
            self._wrap_legacy_evaluation(driver)
            with self._run(driver):
                run_workflow(workflow, grid, context)
                driver.result = context.history

        return call

    def wrap_privacy_constructor(self, construct: Function) -> Function:
        """Wrap the constructor of a fixed-clipping wrapper, whose noise must not be lost if no
        tracked loop runs it.
        """

        @functools.wraps(construct)
        def call(*arguments: Any, **keywords: Any) -> None:
            self._has_privacy_wrapper = True
            construct(*arguments, **keywords)

        return call

    def _wrap_legacy_evaluation(self, driver: Driver) -> None:
        for layer in driver.layers:
            if vars(layer).get("evaluate_fn") is not None:
                layer.evaluate_fn = self._wrap_evaluation(layer.evaluate_fn)


@contextmanager
def track_loops(
    wrap_evaluation: Callable[[Function], Function] = lambda function: function,
    on_end: Callable[[], None] = lambda: None,
) -> Iterator[LoopTracker]:
    """Track Flower's training loops within the block, including those of subclasses that the app
    defines in it.
    """
    tracker = LoopTracker(wrap_evaluation, on_end)
    with ExitStack() as stack:

        def wrap_own_start(subclass: Any) -> None:
            if "start" in vars(subclass):
                _replace(stack, subclass, "start", tracker.wrap_start(subclass.start))

        for subclass in _list_subclasses(Strategy):
            wrap_own_start(subclass)
        _replace(stack, Strategy, "__init_subclass__", classmethod(wrap_own_start))
        compat: Any = import_module("flwr.server.compat.app")
        _replace(stack, compat, "run_fl", tracker.wrap_run_fl(compat.run_fl))
        _replace(
            stack, DefaultWorkflow, "__call__", tracker.wrap_workflow(DefaultWorkflow.__call__)
        )
        for module in STRATEGY_MODULES:
            for name in FIXED_CLIPPING_CLASSES:
                wrapper = getattr(import_module(module), name)
                _replace(
                    stack, wrapper, "__init__", tracker.wrap_privacy_constructor(wrapper.__init__)
                )
        yield tracker


def _replace(stack: ExitStack, owner: Any, name: str, value: Any) -> None:
    """Set an attribute until `stack` is closed."""
    original = vars(owner).get(name, _ABSENT)
    setattr(owner, name, value)
    if original is _ABSENT:
        stack.callback(delattr, owner, name)
    else:
        stack.callback(setattr, owner, name, original)


def _list_subclasses(base: Any) -> set[Any]:
    classes = {base}
    for subclass in base.__subclasses__():
        classes |= _list_subclasses(subclass)
    return classes
