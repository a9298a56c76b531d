"""The rounds, metrics and latest model of a running Flower app, for `chinwag status` and
`chinwag model export`.
"""

from __future__ import annotations

import json
import time
from typing import Any, Final

import numpy as np
import safetensors.numpy
from flwr.app import ArrayRecord

from protocol.custom_models.messages import MAX_EXAMPLES, MAX_MAGNITUDE, MAX_METRICS, METRIC_NAME
from protocol.wire import WireError

from ..app_session import AppSession
from ..run_results import RoundReport
from ..stored_tensors import save_task_file
from .replies import DEFAULT_WEIGHT_KEY, list_numbers, view_array
from .strategies import Driver

SAVE_EVERY_S: Final = 30.0
"""Seconds between copies of the model for export. They are not needed for a restart, which replays
the steps.
"""


class AppProgress:
    """Summarizes an app's steps as rounds. An evaluation belongs to the round before it, and its
    metrics get the prefix `eval_`.
    """

    def __init__(self, session: AppSession) -> None:
        self._session = session
        self._driver: Driver | None = None
        self._sent_arrays: Any = None
        self._save_at = time.monotonic() + SAVE_EVERY_S
        self.rounds = 0
        self.history: list[RoundReport] = []
        self.evaluation: dict[str, float] = {}
        """The metrics of this device's own evaluation of the latest model."""

    def record_own_reply(self, message: Any, content: Any) -> None:
        if message.metadata.message_type.startswith("evaluate"):
            self.evaluation = self._average([content])[1]

    def record_step(self, driver: Driver | None, message: Any, contents: list[Any]) -> None:
        """Record the replies to the step that `message` belongs to."""
        self._driver = driver or self._driver
        self._sent_arrays = next(iter(message.content.array_records.values()), None)
        message_type = message.metadata.message_type
        if message_type.startswith("get_"):
            return
        examples, metrics = self._average(contents)
        if message_type.startswith("evaluate") and self.history:
            merged = self.history[-1]["metrics"] | {
                "eval_" + name.removeprefix("eval_"): value for name, value in metrics.items()
            }
            self.history[-1]["metrics"] = _select_displayable(merged)
        else:
            if time.monotonic() > self._save_at:
                self.save_model()
            self.rounds += 1
            if not contents:
                return
            self.evaluation = {}
            examples = min(max(round(examples), 1), MAX_EXAMPLES)
            summary = RoundReport(
                round=self.rounds,
                devices=len(contents),
                examples=examples,
                metrics=_select_displayable(metrics),
            )
            self.history.append(summary)
        self._session.report_round(self.history[-1])

    def save_model(self) -> None:
        """Store the strategy's current arrays for export. An app without a strategy has none."""
        self._save_at = time.monotonic() + SAVE_EVERY_S
        if self._driver is None:
            return
        record = self._driver.read_model()
        # A loop of the current API shows its model only when it returns. Until then, its latest
        # message holds the model.
        if not record and self._driver.result is None and self._driver.is_flower_loop:
            record = self._sent_arrays
        if not isinstance(record, ArrayRecord) or not record:
            return
        tensors = {}
        for key, array in record.items():
            name = f"{int(key):04d}" if key.isdecimal() and self._driver.is_legacy else key
            try:
                tensors[name] = np.array(view_array(array), order="C")
            except ValueError:  # The app serializes its model in a format of its own.
                return
        if all(tensor.dtype.kind in "fiub" for tensor in tensors.values()):
            task = self._session.task
            facts = {
                "task": task.name,
                "id": self._session.task_id.hex(),
                "round": self.rounds,
                "protocol": task.protocol,
            }
            metadata = {"format": "pt", "chinwag.custom": json.dumps(facts)}
            data = safetensors.numpy.save(tensors, metadata)
            save_task_file(self._session.home, self._session.task_id.hex(), "model", data)

    def _average(self, contents: list[Any]) -> tuple[float, dict[str, float]]:
        """Return the total number of examples, and the weighted mean of each metric that all
        replies have.
        """
        weight_key = self._driver.weight_key if self._driver else DEFAULT_WEIGHT_KEY
        rows = [
            {key: value for _, key, value in list_numbers(content) if not isinstance(value, list)}
            for content in contents
        ]
        weights = [row.pop(weight_key, 1) for row in rows]
        total = sum(weights)
        if not 0 < total <= MAX_MAGNITUDE:
            return 0.0, {}
        names = [name for name in rows[0] if all(name in row for row in rows)]
        return total, {
            name: sum(weight * row[name] for weight, row in zip(weights, rows, strict=True)) / total
            for name in names
        }


def _select_displayable(metrics: dict[str, float]) -> dict[str, float]:
    """Return the metrics that fit into a task's status. The app itself receives all of them."""
    selected: dict[str, float] = {}
    for name, value in metrics.items():
        try:
            METRIC_NAME.check(name, "metric name")
        except WireError:
            continue
        if abs(value) <= MAX_MAGNITUDE and len(selected) < MAX_METRICS:
            selected[name] = value
    return selected
