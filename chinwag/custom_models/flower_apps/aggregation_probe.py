"""A test of whether an app's own aggregation code uses replies only through their weighted mean.

Copies of the strategy receive dummy replies, and the replies that a masked step would give instead. Their results and their attributes
must agree. The test can find a dependence on single replies, but it cannot prove that there is none.
"""

from __future__ import annotations

import copy
from collections.abc import Iterator, Mapping
from types import SimpleNamespace
from typing import Any, Final

import numpy as np
from flwr.app import Array, ArrayRecord, Message
from flwr.common import Parameters, parameters_to_ndarrays
from flwr.compat.common import recorddict_compat as legacy

from .random_state import seed_generators
from .replies import SplitReply, build_mean_replies, view_array
from .strategies import Driver

EXAMPLES: Final = (3, 40, 11, 170, 26)
"""The weights of the dummy replies. They differ, so that an unweighted mean is detected."""

SPREADS: Final = ((0.02, 0.1, 0.05, 0.01, 0.2), (0.1, 1000.0, 0.1, 1.0, 10.0))
"""The noise in each dummy reply's arrays: first like ordinary updates, then with outliers, which clipping or filtering would change."""

TOLERANCE: Final = 1e-3
MAX_DEPTH: Final = 6

MAX_PROBED_ROUNDS: Final = 100
MAX_PROBED_BYTES: Final = 16 * 2**20
"""Limits on the number of rounds that are tried, and on that number times the size of a reply. They keep the test to a few seconds."""


def probe_aggregation(driver: Driver, request: Any, content: Any) -> str | None:
    """Return the reason why the strategy cannot aggregate replies like `content` under masks, or None. `request` is their message."""
    for spreads in SPREADS:
        generator = np.random.default_rng(0)
        dummies = [_vary(content, driver.weight_key, index, spread, generator) for index, spread in enumerate(spreads)]
        means = _average(dummies, driver.weight_key)
        try:
            expected = _aggregate(driver, request, dummies, seed=0)
            masked = _aggregate(driver, request, means, seed=0)
            reseeded = _aggregate(driver, request, means, seed=1)
        except Exception as error:  # The app's code can raise anything.
            return f"{driver.name} fails on dummy replies or on their mean, which holds only numbers ({type(error).__name__}: {error})"
        if not _agree(masked, reseeded):
            return f"{driver.name} draws random numbers when it aggregates, and noise from a seed that all devices know protects nothing"
        if not _agree(expected, masked):
            return f"{driver.name} or its metric functions give another result for single replies than for their weighted mean"
    return None


def _vary(content: Any, weight_key: str, index: int, spread: float, generator: np.random.Generator) -> Any:
    varied = copy.deepcopy(content)
    for name, record in varied.items():
        if name.endswith("res.status"):
            continue
        for key, value in list(record.items()):
            if isinstance(record, ArrayRecord):
                if value.data and (tensor := view_array(value)).dtype.kind == "f":
                    record[key] = Array(np.asarray(tensor + spread * generator.normal(size=tensor.shape), tensor.dtype))
            elif key == weight_key:
                record[key] = EXAMPLES[index]
            elif isinstance(value, bool):
                record[key] = bool(index % 2)
            elif isinstance(value, int):
                record[key] = value + index
            elif name in varied.metric_records or isinstance(value, float):
                record[key] = (np.asarray(value) * generator.uniform(0.2, 1.0) + generator.uniform(0.0, 0.5)).tolist()
    return varied


def _average(contents: list[Any], weight_key: str) -> list[Any]:
    replies = [SplitReply.from_content(content, weight_key) for content in contents]
    sums = np.sum([reply.weigh_numbers() for reply in replies], axis=0)
    columns = zip(*(reply.tensors for reply in replies), strict=True)
    tensors = [np.average(np.stack(column), axis=0, weights=EXAMPLES) for column in columns]
    return build_mean_replies(replies[0].description, sums, tensors, len(replies))


def _aggregate(driver: Driver, request: Any, contents: list[Any], seed: int) -> list[Any]:
    """Return every number that a copy of the strategy returns or keeps when it aggregates `contents` in a series of rounds."""
    strategy = copy.copy(driver.aggregator)
    vars(strategy).update({name: _try_copy(value) for name, value in vars(strategy).items()})
    seed_generators(seed)
    numbers: list[Any] = []
    for number in _choose_rounds(driver.rounds or 1, contents[0]):
        result = _call_strategy(strategy, driver, request, copy.deepcopy(contents), number)
        numbers += _list_arrays([result, vars(strategy)], 0)
    return numbers


def _choose_rounds(n_rounds: int, content: Any) -> list[int]:
    """Return as many of the first rounds as the limits allow, and the last. A strategy may read single replies only in some rounds."""
    size_bytes = sum(len(array.data) for record in content.array_records.values() for array in record.values())
    count = min(n_rounds, MAX_PROBED_ROUNDS, MAX_PROBED_BYTES // max(size_bytes, 1))
    return sorted({1, *range(1, count + 1), n_rounds})


def _call_strategy(strategy: Any, driver: Driver, request: Any, contents: list[Any], number: int) -> Any:
    message_type = request.metadata.message_type
    is_training = message_type.startswith("train")
    if not driver.is_legacy:
        requests = [Message(request.content, node_id, message_type) for node_id in range(2, 2 + len(contents))]
        replies = [Message(content, reply_to=message) for content, message in zip(contents, requests, strict=True)]
        return strategy.aggregate_train(number, replies) if is_training else strategy.aggregate_evaluate(number, replies)
    proxies = [SimpleNamespace(cid=str(node_id), node_id=node_id) for node_id in range(2, 2 + len(contents))]
    if is_training:
        results = [legacy.recorddict_to_fitres(content, True) for content in contents]
        return strategy.aggregate_fit(number, list(zip(proxies, results, strict=True)), [])
    results = [legacy.recorddict_to_evaluateres(content) for content in contents]
    return strategy.aggregate_evaluate(number, list(zip(proxies, results, strict=True)), [])


def _try_copy(value: Any) -> Any:
    try:
        return copy.deepcopy(value)
    except (TypeError, RuntimeError):  # Open files and locks cannot be copied.
        return value


def _list_arrays(value: Any, depth: int) -> Iterator[Any]:
    if isinstance(value, Parameters):
        yield from parameters_to_ndarrays(value)
    elif isinstance(value, Array) and value.data:
        yield view_array(value)
    elif isinstance(value, int | float | np.number | np.ndarray):
        yield np.array(value)
    elif hasattr(value, "detach") and hasattr(value, "numpy"):
        yield np.array(value.detach().cpu().float().numpy())
    elif isinstance(value, Mapping) and depth < MAX_DEPTH:
        yield from _list_arrays([value[key] for key in sorted(value, key=str)], depth)
    elif isinstance(value, list | tuple) and depth < MAX_DEPTH:
        for item in value:
            yield from _list_arrays(item, depth + 1)


def _agree(first: list[Any], second: list[Any]) -> bool:
    if [array.shape for array in first] != [array.shape for array in second]:
        return False
    for left, right in zip(first, second, strict=True):
        # Flower's older API truncates the mean of integer arrays, so these are not compared.
        if left.size and "f" in (left.dtype.kind, right.dtype.kind):
            scale = np.abs(np.nan_to_num(left)).mean()
            if not np.allclose(left, right, rtol=TOLERANCE, atol=TOLERANCE * scale, equal_nan=True):
                return False
    return True
