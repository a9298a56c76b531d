"""The changes to Flower's internals that a replicated ServerApp needs. They last as long as the
process.

None of these names is public, so `setup.cfg` pins the supported versions of Flower, and
tests/examples exercises every change.
"""

from __future__ import annotations

import functools
import inspect
from collections.abc import Callable
from importlib import import_module
from typing import Any

import flwr
from flwr.app import ArrayRecord, Message
from flwr.common import Code
from flwr.compat.common import recorddict_compat as legacy
from flwr.server import server as legacy_server
from flwr.server.strategy import FedAvg as LegacyFedAvg
from flwr.server.workflow import SecAggPlusWorkflow
from flwr.server.workflow.default_workflows import default_fit_workflow
from flwr.serverapp.strategy import Strategy

from peer.text.errors import ControlError

from ..flower_versions import build_version_error, is_supported
from .replies import list_arrays


class AppStopped(BaseException):
    """Carries an error out of a ServerApp. It derives from BaseException to bypass the app's
    `except Exception` handlers.
    """

    def __init__(self, error: ControlError) -> None:
        self.error = error


def check_flower_version() -> None:
    """Raise ControlError if the installed Flower is not the one for which this module is written.
    Another could give other results.
    """
    if not is_supported(flwr.__version__):
        raise build_version_error(flwr.__version__)


def send_rounds_together() -> None:
    """Make the older `Server` send a round's messages in one call. It would use a thread for each,
    in an order that varies.
    """

    def fit_clients(
        client_instructions: list[Any], max_workers: Any, timeout: Any, group_id: int
    ) -> tuple[list[Any], list[Any]]:
        write = legacy.fitins_to_recorddict
        read = functools.partial(legacy.recorddict_to_fitres, keep_input=True)
        return _call_clients(client_instructions, "train", group_id, write, read)

    def evaluate_clients(
        client_instructions: list[Any], max_workers: Any, timeout: Any, group_id: int
    ) -> tuple[list[Any], list[Any]]:
        write = legacy.evaluateins_to_recorddict
        read = legacy.recorddict_to_evaluateres
        return _call_clients(client_instructions, "evaluate", group_id, write, read)

    legacy_server.fit_clients = fit_clients
    legacy_server.evaluate_clients = evaluate_clients


def _call_clients(
    instructions: list[Any],
    message_type: str,
    group_id: int,
    write: Callable[[Any, bool], Any],
    read: Callable[[Any], Any],
) -> tuple[list[Any], list[Any]]:
    proxies = {proxy.node_id: proxy for proxy, _ in instructions}
    messages = [
        Message(write(request, True), proxy.node_id, message_type, group_id=str(group_id))
        for proxy, request in instructions
    ]
    results: list[Any] = []
    failures: list[Any] = []
    for reply in instructions[0][0].grid.send_and_receive(messages):
        if reply.has_error():
            failures.append(ValueError(reply.error.reason))
            continue
        result = read(reply.content)
        target = results if result.status.code == Code.OK else failures
        target.append((proxies[reply.metadata.src_node_id], result))
    return results, failures


def replace_secure_aggregation(warn: Callable[[str], None]) -> None:
    """Replace SecAgg+ by plain averaging, which the masked mode protects. Call this before the app
    is imported.
    """

    def run_workflow(self: Any, grid: Any, context: Any) -> None:
        warn(
            "Chinwag's masks take the place of SecAgg+, so its clipping range, quantization and share counts do not apply"
        )
        default_fit_workflow(grid, context)

    SecAggPlusWorkflow.__call__ = run_workflow
    for module in ("flwr.client.mod", "flwr.client.mod.secure_aggregation"):
        for name in ("secagg_mod", "secaggplus_mod"):
            setattr(
                import_module(module),
                name,
                lambda message, context, call_next: call_next(message, context),
            )


def skip_averaging_of_means() -> None:
    """Make FedAvg return the arrays of masked replies as they are. All of them hold the mean, so
    averaging again would only round it.
    """
    module: Any = import_module("flwr.serverapp.strategy.fedavg")
    original = module.aggregate_arrayrecords

    def aggregate_arrayrecords(contents: list[Any], weighting_metric_name: str) -> Any:
        arrays = [dict(list_arrays(content)) for content in contents]
        # Flower's average turns integers into floats, and an app may have changed single replies.
        is_float = all(array.dtype.startswith("float") for array in arrays[0].values())
        if is_float and all(other == arrays[0] for other in arrays[1:]):
            return ArrayRecord(arrays[0])
        return original(contents, weighting_metric_name)

    module.aggregate_arrayrecords = aggregate_arrayrecords


def move_privacy_to_devices() -> None:
    """Stop the fixed-clipping wrappers from clipping and adding noise, because the devices have
    done both before masking.
    """
    current = import_module("flwr.serverapp.strategy.dp_fixed_clipping")
    older = import_module("flwr.server.strategy.dp_fixed_clipping")
    for module, name in (
        (current, "compute_clip_model_update"),
        (current, "add_gaussian_noise_inplace"),
        (older, "compute_clip_model_update"),
        (older, "add_gaussian_noise_to_params"),
    ):
        assert hasattr(module, name), (
            "a wrapper that still adds its own noise would give a wrong result"
        )
        setattr(module, name, lambda first=None, *arguments, **keywords: first)


def tolerate_missing_test_set(warn: Callable[[str], None]) -> None:
    """Skip the central evaluation if it needs a file that this device lacks. Only the task's author
    needs the test set.
    """

    def tolerate(evaluate: Callable[..., Any]) -> Callable[..., Any]:
        def call(*arguments: Any, **keywords: Any) -> Any:
            try:
                return evaluate(*arguments, **keywords)
            except FileNotFoundError as error:
                warn(f"the central evaluation is skipped on this device: {error}")
                return None

        return call

    original = Strategy.start

    @functools.wraps(original)
    def start(*arguments: Any, **keywords: Any) -> Any:
        bound = inspect.signature(original).bind(*arguments, **keywords)
        if bound.arguments.get("evaluate_fn") is not None:
            bound.arguments["evaluate_fn"] = tolerate(bound.arguments["evaluate_fn"])
        return original(*bound.args, **bound.kwargs)

    Strategy.start = start
    LegacyFedAvg.evaluate = tolerate(LegacyFedAvg.evaluate)
