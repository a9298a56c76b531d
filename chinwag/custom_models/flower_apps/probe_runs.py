"""One run of the probe: the app's own loop on dummy replies, with a trace of what it sends, saves
and returns.
"""

from __future__ import annotations

import copy
import functools
import io
import os
import sys
import threading
import time
from collections import Counter
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final, NoReturn

import numpy as np
from flwr.app import ArrayRecord, Error, RecordDict
from flwr.common.constant import ErrorCode

from peer.client.model_adapters import ModelError

from ..network_guard import NetworkGuard
from ..write_guard import SCRATCH_VARIABLE
from .base_grid import build_replies
from .dry_run import DryGrid, is_initialization, run_isolated
from .dummy_replies import make_replies, mask_replies
from .initial_arrays import adopt_initial_arrays
from .masking_rules import MaskingRules, Mode
from .project import Project
from .random_state import seed_generators
from .recorded_scores import ScoreSearch, Sighting, flush_open_files
from .replies import decode_content, encode_content, has_failed, list_arrays, view_array
from .traces import RETURNS, SAVES, SENDS, Trace
from .training_loops import Function

MAX_STEPS: Final = 200
MAX_SECONDS: Final = 10.0
MIN_STEPS: Final = 4
"""Limits on a run, without the time of the ClientApp. The minimum covers two rounds of training and
evaluation, however long they take.
"""

MAX_PAUSE_S: Final = 5.0
"""The time that an app gets after a loop to start another one or to save its result. It might
otherwise serve a dashboard for ever.
"""

MAX_TEMPLATES: Final = 8
"""The number of different messages to which the ClientApp replies. Each reply can cost a round of
training.
"""

HISTORY_FIELDS: Final = (
    "train_metrics_clientapp",
    "evaluate_metrics_clientapp",
    "losses_distributed",
    "metrics_distributed_fit",
    "metrics_distributed",
)
"""The attributes of Flower's `Result` and `History` that are computed from replies."""


@dataclass(frozen=True, slots=True)
class ProbeSettings:
    """The input to one run.

    Attributes
    ----------
    mode
        The form in which the app receives the dummy replies.
    templates
        The ClientApp's encoded replies from earlier runs, by the structure of the request. None
        stands for an error.
    n_steps
        The number of steps after which the run ends, or None to apply the limits.
    is_reseeded
        True if the random generators get another seed after the first message.
    """

    seed: int
    n_nodes: int
    quorum: int
    initial_arrays: bytes
    mode: Mode = Mode.OPEN
    templates: dict[str, bytes | None] = field(default_factory=dict)
    n_steps: int | None = None
    is_gentle: bool = False
    is_reseeded: bool = False


@dataclass(slots=True)
class ProbeRun:
    """The outcome of one run.

    `obstacle` is a reason against masks that needs no comparison with another run. `sightings`
    holds the scores of single devices that occur in the app's files and uploads.
    """

    templates: dict[str, bytes | None]
    trace: Trace = field(default_factory=Trace)
    obstacle: str | None = None
    n_steps: int = 0
    n_rounds: int = 0
    has_array_replies: bool = False
    is_truncated: bool = False
    is_after_loop: bool = False
    has_needed_network: bool = False
    sightings: set[Sighting] = field(default_factory=set)

    @property
    def has_failed_in_loop(self) -> bool:
        """True if the run has failed early. Code after a loop, such as a plot, often fails on dummy
        results, which does no harm.
        """
        return self.trace.failure is not None and not self.is_after_loop


def run_probe(project: Project, settings: ProbeSettings) -> ProbeRun:
    """Run the ServerApp on dummy replies in a new process. Raises ModelError if the ClientApp
    fails.
    """
    run = run_isolated(_ProbingGrid, (project, settings), wants_masks=True)
    assert isinstance(run, ProbeRun)
    return run


class _ProbingGrid(DryGrid):
    def __init__(self, project: Project, settings: ProbeSettings) -> None:
        super().__init__(project, settings.seed, settings.n_nodes)
        self._settings = settings
        self._outcome = ProbeRun(dict(settings.templates))
        self._rules = MaskingRules(settings.quorum)
        self._steps_by_type: Counter[str] = Counter()
        self._real_arrays: dict[str, Any] = {}
        self._stop_at = 0.0
        self._is_in_exchange = False
        self._watchdog: threading.Timer | None = None

    def run_server(self, sender: Any) -> None:
        self._record_saves(np, "save", "savez", "savez_compressed")
        if "torch" in sys.modules:
            self._record_saves(sys.modules["torch"], "save")
        self._network = NetworkGuard()
        self._scores = ScoreSearch(Path(os.environ[SCRATCH_VARIABLE]))
        super().run_server(sender)

    def finish(self, result: object) -> NoReturn:
        flush_open_files()
        self._search_output()
        self._outcome.has_needed_network = self._network.has_intervened
        super().finish(result)

    def _search_output(self) -> None:
        self._outcome.sightings |= self._scores.search(self._network.uploads)

    def exchange(self, messages: list[Any]) -> list[Any]:
        self.n_polls = 0
        self._outcome.is_after_loop = False
        if self._watchdog is not None:
            self._watchdog.cancel()
        self._is_in_exchange = True
        try:
            if is_initialization(messages):
                contents = [self._get_template(messages[0])]
            else:
                contents = self._run_step(messages)
        finally:
            self._is_in_exchange = False
        error = Error(
            ErrorCode.CLIENT_APP_RAISED_EXCEPTION, "The ClientApp has no reply to this message."
        )
        return build_replies(messages, contents, error)

    def _run_step(self, messages: list[Any]) -> list[Any]:
        outcome = self._outcome
        driver = self.loops.active
        outcome.obstacle = self._rules.find_obstacle(driver, messages)
        if outcome.obstacle is not None:
            self.finish(outcome)
        if outcome.n_steps == 0:
            self._begin(messages)
        sent = {
            (message.metadata.dst_node_id, message.metadata.message_type): message.content
            for message in messages
        }
        outcome.trace.record(outcome.n_steps, SENDS, sent)
        if self._has_reached_limit():
            outcome.is_truncated = True
            self.finish(outcome)
        if 0 < outcome.n_steps < MIN_STEPS:  # The app may overwrite the scores of its first round.
            self._search_output()
        self._network.uploads.clear()
        message_type = messages[0].metadata.message_type
        step = self._steps_by_type[message_type]
        self._steps_by_type[message_type] += 1
        outcome.n_steps += 1
        outcome.n_rounds = max(self._steps_by_type.values())
        template = self._get_template(messages[0])
        if template is None or has_failed(template):
            return [None] * len(messages)
        outcome.has_array_replies |= any(template.array_records.values())
        weight_key = None if driver is None else driver.weight_key
        self._network.close_network()
        try:
            contents = make_replies(
                template, weight_key, step, len(messages), is_gentle=self._settings.is_gentle
            )
            self._scores.add_replies(outcome.n_steps, message_type, contents)
            if self._settings.mode is Mode.OPEN:
                return contents
            return mask_replies(
                contents, weight_key, has_open_metrics=self._settings.mode is Mode.OPEN_METRICS
            )
        except ModelError as error:
            outcome.obstacle = error.sentence[0].lower() + error.sentence[1:].rstrip(".")
            self.finish(outcome)

    def _begin(self, messages: list[Any]) -> None:
        if self._settings.initial_arrays:
            driver = self.loops.active
            holders = driver.list_state_holders() if driver else []
            adopt_initial_arrays(self._settings.initial_arrays, messages, holders)
        if self._settings.is_reseeded:
            seed_generators(self._settings.seed ^ 1)
        self._stop_at = time.monotonic() + MAX_SECONDS

    def _has_reached_limit(self) -> bool:
        n_steps = self._outcome.n_steps
        if self._settings.n_steps is not None:
            return n_steps >= self._settings.n_steps
        return n_steps >= MAX_STEPS or (n_steps >= MIN_STEPS and time.monotonic() > self._stop_at)

    def _get_template(self, message: Any) -> Any:
        """Return the ClientApp's reply to the first message with the same structure as `message`,
        or None if it has none.
        """
        templates = self._outcome.templates
        message_type = message.metadata.message_type
        key = f"{message_type} {_describe_structure(message.content)}"
        if key not in templates and len(templates) >= MAX_TEMPLATES:
            key = next(
                (other for other in reversed(templates) if other.startswith(f"{message_type} ")),
                key,
            )
        if key not in templates:
            started = time.monotonic()
            request = self._restore_real_arrays(message.content)
            content = self._network.run_client(lambda: self.ask_client(message, request))
            templates[key] = None if content is None else encode_content(content)
            self._stop_at += time.monotonic() - started
        encoded = templates[key]
        if encoded is None:
            return None
        template = decode_content(encoded)
        if message_type.startswith("train"):
            self._real_arrays.update(list_arrays(template))
        return template

    def _restore_real_arrays(self, content: Any) -> Any:
        """Return `content` with the ClientApp's own trained arrays in place of dummy values, on
        which it might fail.
        """
        restored = RecordDict(dict(content))
        for name, record in content.array_records.items():
            arrays = dict(record)
            for key, array in record.items():
                real = self._real_arrays.get(key)
                if real is not None and _read_shape(real) == _read_shape(array):
                    arrays[key] = real
            restored[name] = ArrayRecord(arrays)
        return restored

    def wrap_evaluation(self, evaluate: Function) -> Function:
        """Repeat the first result of the central evaluation. It sees only the shared model, and is
        slow or fails on dummy weights.
        """
        result = None

        def evaluate_once(*arguments: Any, **keywords: Any) -> Any:
            nonlocal result
            if result is None:
                result = evaluate(*arguments, **keywords)
            return copy.deepcopy(result)

        return evaluate_once

    def on_loop_end(self) -> None:
        driver = self.loops.ended[-1]
        history = {name: getattr(driver.result, name, None) for name in HISTORY_FIELDS}
        self._outcome.trace.record(
            self._outcome.n_steps, RETURNS, [driver.read_model(), history, driver.result]
        )
        self._outcome.is_after_loop = True
        self._watchdog = threading.Timer(MAX_PAUSE_S, self._interrupt)
        self._watchdog.daemon = True
        self._watchdog.start()

    def on_end(self, error: Exception | None) -> NoReturn:
        if error is not None:
            self._outcome.trace.failure = f"{type(error).__name__}: {error}"
        self.finish(self._outcome)

    def _interrupt(self) -> None:
        """End a run whose app keeps working after its last loop."""
        self._outcome.trace.is_interrupted = True
        self.finish(self._outcome)

    def _record_saves(self, module: Any, *names: str) -> None:
        """Add whatever the ServerApp writes to files with these functions to the trace. For a loop
        without a strategy, it is the result.
        """

        def wrap(save: Function) -> Function:
            @functools.wraps(save)
            def call(*arguments: Any, **keywords: Any) -> Any:
                # Flower serializes the arrays of its messages with the same functions.
                is_in_memory = any(isinstance(argument, io.BytesIO) for argument in arguments)
                if not is_in_memory and not self._is_in_exchange:
                    saved = [argument for argument in arguments if not isinstance(argument, str)]
                    self._outcome.trace.record(self._outcome.n_steps, SAVES, [saved, keywords])
                return save(*arguments, **keywords)

            return call

        for name in names:
            setattr(module, name, wrap(getattr(module, name)))


def _describe_structure(content: Any) -> str:
    """Describe the names and shapes in a request. A ClientApp's replies to requests with the same
    structure are assumed to be alike.
    """
    names = [(name, list(record)) for name, record in sorted(content.items())]
    shapes = [_read_shape(array) for _, array in list_arrays(content)]
    return repr((names, shapes))


def _read_shape(array: Any) -> tuple[int, ...] | None:
    """Return the shape in an array's data, or None if it has another format. The older API leaves
    the attribute `shape` empty.
    """
    try:
        return view_array(array).shape
    except ValueError:
        return None
