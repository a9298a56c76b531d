"""`chinwag.participate`, which connects a training loop to a task on the local daemon."""

from __future__ import annotations

import hashlib
import math
import operator
import os
import time
import traceback
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import asdict
from itertools import islice
from pathlib import Path
from typing import Any, cast

import numpy as np
from numpy.typing import DTypeLike

from peer.client.frameworks.estimators import DataShape, explain_failed_fit, initialize_estimator
from peer.client.model_adapters import ModelAdapter, ModelError
from peer.client.tensor_treatments import format_treatments
from peer.core.tasks.activity_kinds import group_tasks
from peer.home.config import Home
from peer.home.model_checkpoints import describe_missing_best, read_checkpoint
from peer.learning.custom_models.weight_updates import Layout
from peer.local_api.api_client import Control
from peer.local_api.script_instructions import Instruction
from peer.local_api.training_script_client import RETRY_S, ScriptClient, request_checkpoint
from peer.privacy.accounting import DELTA
from peer.text.errors import ControlError, Exit
from protocol.custom_models import tensor_groups
from protocol.custom_models.messages import MAX_EXAMPLES, MAX_MAGNITUDE, MAX_METRICS, MAX_ROUNDS
from protocol.custom_models.task_builder import TaskSettings, draft_custom_task
from protocol.custom_models.task_definition import CustomTask, open_custom_task
from protocol.wire import WireError

from .equal_steps import (
    REPEATED_BATCHES_WARNING,
    UNEQUAL_EPOCHS_WARNING,
    BatchCycle,
    advance_progress_bar,
    compute_size_ratio,
    follows_sizes,
    is_progress_bar,
    is_very_unequal,
)
from .local_layers import LocalLayers
from .run_results import RoundReport
from .stored_tensors import (
    load_reported_round,
    load_tensor_list,
    save_reported_round,
    save_tensor_list,
)
from .task_lookup import (
    CLOSED_ADVICE,
    RESTART_ADVICE,
    Reporter,
    create_task,
    describe_closed,
    fetch_peer_id,
    fetch_run_status,
    find_task,
    resolve_settings,
)
from .task_lookup import SETTINGS_VARIABLE as SETTINGS_VARIABLE
from .task_settings import choose_continuation_settings, choose_settings, compare_settings
from .twin_tasks import list_twins
from .update_encoding import NOT_FINITE_ADVICE as NOT_FINITE_ADVICE
from .update_encoding import UpdateEncoder

RoundCallback = Callable[[dict[str, Any]], object]

SKIPPED_ROUNDS_WARNING = (
    "this script has restarted or skipped rounds; if it has a learning-rate schedule, derive that "
    "from round.number, because scheduler.step() falls behind the other devices"
)

EARLY_EXIT_WARNING = (
    "the loop was left before the task's last round, so the model holds the shared weights with "
    "which round {number} started; to stop after a completed round, pass its number to run.rounds()"
)


def participate(
    task: str,
    model: Any,
    *,
    local: Iterable[str] = (),
    home: str | os.PathLike[str] | None = None,
    create: bool = True,
    cluster: str | None = None,
    timeout: float | None = None,
    verbose: bool = True,
    extend: bool = False,
    restart: bool = False,
    on_round: RoundCallback | None = None,
    n_features: int | None = None,
    classes: Sequence[Any] | None = None,
    n_targets: int | None = None,
    dtype: DTypeLike | None = None,
    **settings: Any,
) -> TrainingRun:
    """Train `model` together with the other devices of the local daemon's network.

        with chinwag.participate("birdsong", model) as run:
            for round in run.rounds(50):
                loss = train(model, round.batches(loader, 200))
                round.submit(examples=len(loader.dataset), metrics={"loss": loss})

    Parameters
    ----------
    task : str
        The name or id of the task. The first device creates it, and the other owners accept it with
        `chinwag task accept`.
    model : PyTorch, Keras or Flax NNX model, estimator with partial_fit, or tree of arrays
        The model, which is updated in place. A tree of JAX arrays cannot be, so the script reads
        `run.model` in each round, and passes its result to `round.submit(..., model=...)`.
    local : list of str
        Names, prefixes or glob patterns of the tensors or Keras layers that never leave this
        device.
    home : path
        The daemon's home folder, by default that of the `chinwag` command.
    create : bool
        If False, wait for another device to create the task. Scripts that create equal tasks at
        the same time move to one of them once their owners have accepted it.
    cluster : str
        The cluster of the device that creates the task. Other owners choose theirs when they
        accept.
    timeout : float
        The maximum number of seconds to wait for a round. By default there is no limit.
    verbose : bool
        If True, report progress and the reasons for waiting on standard error.
    extend : bool
        If True and `run.rounds` asks for more rounds than the task has, continue from its final
        weights. The author's script creates a new task of the same name, which the other owners
        must accept.
    restart : bool
        If True and the task is closed, create or await a new one of that name. By default, the
        script loads the closed task's final model, and its loop yields no round.
    on_round : callable
        Called once for each completed round with a dict of its `round`, `devices`, `examples` and
        averaged `metrics`. A restarted script receives only the rounds that it has not received
        before.
    n_features, classes, n_targets, dtype
        The data of an unfitted scikit-learn estimator, which is first fitted on synthetic rows.
        By default, they are float64 and have one target. For multilabel data, `n_targets` is the
        number of labels.
    **settings
        The protocol, thresholds and stopping rule of a new task; see
        docs/reference/custom-models.md.

    Raises
    ------
    chinwag.ModelError
        If the model or a setting does not fit, or the task is closed and left no model. It is a
        ValueError.
    chinwag.ControlError
        If the daemon is not running or refuses the request.
    """
    _check_main_guard()
    is_synthetic = initialize_estimator(model, DataShape(n_features, classes, n_targets, dtype))
    adapter = ModelAdapter(model, [local] if isinstance(local, str) else local)
    checked, create = resolve_settings(settings, create=create)
    folder = Home.find(None if home is None else Path(home)).path
    _check_home(folder)
    return TrainingRun(
        task,
        adapter,
        folder,
        checked,
        Reporter(task, verbose=verbose, timeout=timeout),
        create=create,
        cluster=cluster,
        extend=extend,
        restart=restart,
        on_round=on_round,
        is_synthetic=is_synthetic,
    )


def _check_main_guard() -> None:
    """Raise ModelError while a worker of `multiprocessing` imports the user's script again."""
    for frame, _ in traceback.walk_stack(None):
        if frame.f_code.co_name == "<module>" and frame.f_globals.get("__name__") == "__mp_main__":
            raise ModelError(
                "A worker process, such as a DataLoader's, has started your script again. "
                'Put the training under `if __name__ == "__main__":`.',
                None,
                Exit.USAGE,
            )


def _check_home(home: Path) -> None:
    """Raise ControlError if the folder has no peer. A traceback shows only the error's sentence, so
    that names the command.
    """
    if not (home / "identity").exists() and not (home / "control.json").exists():
        raise ControlError(
            f"There is no peer in {home}. Create one with `chinwag setup`, or pass home=FOLDER.",
            "chinwag setup",
            Exit.NOT_RUNNING,
        )


class Round:
    """One federated round, in which the user's script trains locally and then calls `submit`.

    `number` counts from 1, and `metrics` holds the previous round's metrics, averaged over the
    devices.
    """

    def __init__(self, run: TrainingRun, turn: Instruction, earlier_rounds: int = 0) -> None:
        self._run = run
        self._earlier_cycles = run.cycles
        self.cycles: dict[int, BatchCycle[Any]] = {}
        """The loaders of this round by their ids. The others, and their workers, are released."""
        self._turn = turn
        self.number: int = earlier_rounds + turn.round + 1
        self.metrics: dict[str, float] = turn.metrics
        self.is_retry: bool = not turn.has_weights
        """True if the round is repeated after a dropout. The model then keeps its local weights, so
        that the new update differs.
        """
        self.state = "open"

    def batches[Batch](self, loader: Iterable[Batch], steps: int) -> Iterator[Batch]:
        """Return the next `steps` batches of a loader, or of any other iterable.

        A round continues where the last one stopped, and the loader is started again whenever it
        ends, so that it reshuffles. Use the same number on every device, such as the batches in one
        epoch of the largest, and still submit the size of the whole dataset as `examples`. A small
        device then passes its data several times per round, which a DP-SGD accountant must count.

        A loader is recognized by its identity, also inside `tqdm`, so pass the same object in every
        round. A new one starts at its first batch, and a warning follows if batches were missed.

        Raises ValueError if `steps` is no positive integer, or the loader is empty or exhausted.
        """
        if not hasattr(steps, "__index__") or steps < 1:
            raise ModelError(f"steps must be a positive number of batches, not {steps!r}.")
        if not isinstance(loader, Iterable) and not hasattr(loader, "__getitem__"):
            raise ModelError(f"Batches come from a loader or an iterable, not from {loader!r}.")
        if is_progress_bar(loader):
            batches = self.batches(cast(Any, loader).iterable, steps)
            return advance_progress_bar(loader, batches)
        # Each cycle refers to its loader, so no other object can have that id.
        key = id(loader)
        if key not in self.cycles:
            self.cycles[key] = self._earlier_cycles.get(key) or BatchCycle(loader)
        # Keras' fit() takes a generator, but no other iterator.
        return (batch for batch in islice(self.cycles[key], steps))

    def submit(
        self, examples: int, metrics: Mapping[str, Any] | None = None, *, model: Any = None
    ) -> None:
        """Contribute the model's current weights, which were trained on `examples` examples.

        A metric is a number, or a pair of a number and the count of examples on which it was
        measured. Raises ValueError, and sends nothing, if a tensor has the wrong shape or a value
        is not finite.

        `model` is the result of training `run.model`, if that is a tree of JAX arrays. In the last
        round, the call waits for the final weights and loads them.
        """
        if self.state == "submitted":
            raise ModelError(f"Round {self.number} has already been submitted.")
        self.state = "refused"
        self._run.accept_model(model)
        if not hasattr(examples, "__index__") or not 0 <= operator.index(examples) <= MAX_EXAMPLES:
            raise ModelError(f"examples must be the number of training examples, not {examples!r}.")
        measured = _convert_metrics(metrics or {}, int(examples))
        self._run.send_update(self._turn, int(examples), measured)
        self.state = "submitted"
        self._run.load_final_weights()


class TrainingRun:
    """A context manager that connects a training script to a federated task and yields its rounds.

    Leaving the `with` block tells the other devices not to wait for this one.
    """

    def __init__(
        self,
        name: str,
        adapter: ModelAdapter,
        home: Path,
        settings: TaskSettings,
        reporter: Reporter,
        *,
        create: bool,
        cluster: str | None,
        extend: bool,
        restart: bool,
        on_round: RoundCallback | None,
        is_synthetic: bool = False,
    ) -> None:
        self._name = name
        self._adapter = adapter
        self._home = home
        self._settings = settings
        self._may_create = create
        self._may_extend = extend
        self._may_restart = restart
        self._cluster = cluster
        self._on_round = on_round
        self._reporter = reporter
        self._layout = Layout(adapter.shared)
        """The model's tensors in the flat weights. `_card_layout` differs from it if the card lists
        groups of tensors.
        """
        self._card_layout = self._layout
        self._local_layers = LocalLayers(home, adapter, reporter)
        self._is_synthetic = is_synthetic
        """True while an estimator has been fitted only on synthetic rows."""
        self._has_own_weights = False
        """True from a `submit` until the model receives shared weights."""
        self._next_turn: Instruction | None = None
        """The instruction that followed the last round's `submit`, until the loop takes it."""
        self._count: int | None = None
        self._shared, self._change = np.empty((2, self._layout.size), np.float32)
        self._is_model_read = False
        """True if the script has read `model` since it last received the shared weights."""
        self._client: ScriptClient | None = None
        self._task: CustomTask
        self._task_id = ""
        self._version = ""
        self._announced_round = 0
        self._last_number = 0
        self._n_turns = 0
        self._examples = 0
        self.cycles: dict[int, BatchCycle[Any]] = {}
        """The loaders from which the last round that used any has taken batches."""
        self._find_task()

    def __enter__(self) -> TrainingRun:
        return self

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        self.close()
        if self._is_synthetic:
            explain_failed_fit(self._adapter.framework.model, error)
        if error is not None:
            return
        if self._next_turn is not None:
            self._finish(self._next_turn)
        elif self._has_own_weights:
            self._adapter.write(self._layout.split(self._shared))
            self._reporter.warn(EARLY_EXIT_WARNING.format(number=self._last_number))

    def close(self) -> None:
        self.cycles = {}
        if self._client is not None:
            self._client.close()

    def rounds(self, count: int | float | None = None) -> Iterator[Round]:
        """Yield each round in which this device should train, after loading the current global
        weights into the model.

        When the loop ends, the model holds the final weights. `count` is the last round that this
        script runs, and the total number of rounds if it creates the task. Round numbers are
        skipped when the device resumes, is late or is not sampled.

        Without a count, the script runs until the task ends, and a task that it creates has 10
        rounds. With `math.inf`, it creates a task that runs until its author closes it.
        """
        if "rounds" in self._settings:
            count = self._settings["rounds"]
        elif count == math.inf:
            count = MAX_ROUNDS
        elif isinstance(count, float):
            if not count.is_integer():
                raise ModelError(f"The number of rounds must be whole or math.inf, not {count}.")
            count = int(count)
        return self._iterate_rounds(count)

    def _iterate_rounds(self, count: int | None) -> Iterator[Round]:
        self._count = count
        self._reporter.start_waiting()
        while self._client is None and not self._find_task():
            if self._may_create:
                settings = choose_settings(self._home, self._settings, count)
                self._attach(self._create_task(settings))
            else:
                self._reporter.wait("waiting for another device to create the task")
                time.sleep(RETRY_S)
        while True:
            turn = self._next_turn or self._wait_for_turn(count)
            self._next_turn = None
            if turn.action == "train":
                yield from self._run_round(turn)
            elif not self._continue_task(turn, count):
                break
        self._finish(turn)

    def _finish(self, turn: Instruction) -> None:
        """Say why training has ended. Raises ControlError unless the model holds its result."""
        if turn.action == "train":
            raise ModelError(
                "The last round must be repeated, but the loop was left, so there is no final "
                "model. Run the script again, and let the loop over run.rounds() end."
            )
        if turn.state == "left":
            raise ControlError(
                f"This device has left the task {self._name!r}.",
                "chinwag task accept TASK",
                Exit.REFUSED,
            )
        if turn.state == "ended" and not (turn.has_weights and self._earlier_rounds + turn.round):
            raise ModelError(
                f"The task {self._name!r} has ended before it completed a round here, so there is "
                f"no final model: {turn.why}. {RESTART_ADVICE}"
            )
        self._adapter.check_unshared(is_thorough=True)
        self._check_pace(turn)
        if turn.state == "ended":
            self._reporter.report(turn.why or "the task has ended")
            if turn.warning:
                self._reporter.warn(turn.warning)
        else:
            self._reporter.report(f"this script stops after round {self._count}")

    @property
    def model(self) -> Any:
        """The model. At the start of a round it holds the shared weights, and after the loop the
        final ones. It is the object that was passed to `participate`, except for a tree of JAX
        arrays.
        """
        self._is_model_read = True
        return self._adapter.framework.model

    @property
    def history(self) -> list[RoundReport]:
        """One dict per completed round, with its round number, device count, example count and
        averaged metrics.
        """
        return list(self._read_status().get("history", ()))

    @property
    def epsilon(self) -> float | None:
        """The privacy loss of this device so far, at a delta of 1e-6, or None if the task does not
        use differential privacy.

        It includes the rounds before an extension.
        """
        return self._read_status().get("epsilon")

    def load_best(self) -> int:
        """Load this device's best checkpoint of the global model and return its round number.

        Checkpoints are ranked by the metric in the task's `monitor` setting. Raises ModelError if
        there is none, and warns if the task had a better one that this device could not fetch.
        The local layers return to their state at the start of the best round.
        """
        request_checkpoint(self._home, self._task_id)
        task_id = bytes.fromhex(self._task_id)
        checkpoint = read_checkpoint(self._home, task_id, "best")
        if checkpoint is None:
            raise ModelError(
                "There is no best checkpoint. It needs a task with monitor=NAME, and a round that this "
                "device has completed or a neighbour that holds the best weights."
            )
        warning = describe_missing_best(self._home, task_id, checkpoint, self._earlier_rounds)
        if warning is not None:
            self._reporter.warn(warning)
        self._adapter.write(self._layout.split(checkpoint.state[0]))
        self._local_layers.load_best(self._task, checkpoint.progress)
        self._version = ""
        self._has_own_weights = False
        return self._earlier_rounds + checkpoint.progress.round

    def accept_model(self, model: Any) -> None:
        """Take over the result of a round's training. Scripts call `Round.submit` instead."""
        is_in_place = self._adapter.framework.is_in_place
        if not is_in_place and (model is None or not self._is_model_read):
            raise ModelError(
                "JAX arrays cannot be updated in place. Start each round from run.model, and pass "
                "the trained tree to round.submit(..., model=...)."
            )
        if model is not None:
            self._adapter.replace_model(model)

    def send_update(
        self, turn: Instruction, examples: int, metrics: dict[str, tuple[float, int]]
    ) -> None:
        """Send the local model update (current weights minus global weights) to the daemon for
        aggregation.

        Scripts call `Round.submit` instead.
        """
        assert self._client is not None
        monitor = self._task.training.monitor
        if monitor is not None and monitor not in metrics:
            raise ModelError(
                f"The task monitors the metric {monitor!r}, so every round must submit it."
            )
        self._adapter.check_unshared()
        self._adapter.read_change(
            self._layout.split(self._shared), self._layout.split(self._change)
        )
        if examples and not self._change[:1024].any() and not self._change.any():
            self._reporter.warn(
                "the update is all zeros; check that the optimizer trains the model that was passed to participate(), "
                "and that no trainer has reached its last epoch, as a Lightning Trainer has after its first fit()"
            )
        self._show_model_warnings()
        encoder = UpdateEncoder(self._task, self._layout, self._card_layout, self._reporter)
        delta = encoder.encode(self._shared, self._change, turn)
        self._examples = examples
        self._local_layers.save()
        self._reporter.start_waiting()
        header = {
            "base": turn.base,
            "examples": examples,
            "is_retry": not turn.has_weights,
            "metrics": metrics,
            "scales": delta.scales.tolist(),
        }
        statistics = b"".join(values.tobytes() for values in delta.exact.values())
        self._client.submit_update(header, delta.words.data, statistics)
        self._is_synthetic = False
        self._has_own_weights = True

    def load_final_weights(self) -> None:
        """Wait for the result of the submitted round if it is the last, because a loop such as
        `zip` may never ask for another. Scripts call `Round.submit` instead.
        """
        last = min(self._count or MAX_ROUNDS, self._earlier_rounds + self._task.training.rounds)
        if self._last_number >= last:
            self._next_turn = self._wait_for_turn(self._count)

    def _show_model_warnings(self) -> None:
        for warning in self._adapter.warnings:
            self._reporter.warn(warning)

    def _read_status(self) -> dict[str, Any]:
        return fetch_run_status(self._home, self._task_id)

    # Creating and joining a task

    def _find_task(self) -> bool:
        """Attach to the task that the script names, and return False if it does not exist yet."""
        found = find_task(self._home, self._name, with_closed=not self._may_restart)
        if found is None:
            return False
        try:
            self._attach(found.id)
        except ModelError as error:
            if not found.is_closed:
                raise
            raise ModelError(f"{error} {CLOSED_ADVICE}") from None
        if found.is_closed:
            self._reporter.warn(describe_closed(found))
        return True

    def _create_task(self, settings: TaskSettings) -> str:
        if settings.get("rounds") == MAX_ROUNDS and "noise_multiplier" in settings:
            raise ModelError(
                "Differential privacy needs a number of rounds, because each one adds to epsilon."
            )
        self._adapter.prepare_new_task()
        tensors = self._adapter.shared
        self._layout = Layout(tensors)
        frozen = self._adapter.hash_frozen()
        if not tensor_groups.fits_on_card(tensors):
            self._layout = Layout(tensor_groups.sort_by_role(tensors))
            frozen = tensor_groups.hash_grouped(tensors, frozen)
            tensors = tensor_groups.group_tensors(tensors)
        try:
            draft_custom_task(self._name, tensors, settings)
        except WireError as error:
            raise ModelError(f"The task cannot be created: {error}.") from None
        request = {
            "name": self._name,
            "tensors": [asdict(tensor) for tensor in tensors],
            "settings": settings,
            "initial": self._read_initial_weights(),
            "frozen": frozen.hex(),
        }
        if frozen_checksums := self._adapter.encode_checksums():
            request["frozen_checksums"] = frozen_checksums
        self._reporter.report("the model's arrays:")
        for line in format_treatments(self._adapter.treatments):
            self._reporter.report(line)
        return create_task(self._home, request, self._cluster, self._reporter)

    def _read_initial_weights(self) -> str:
        """Record the model's current weights as the initial global weights, and return their
        SHA-256 digest in hexadecimal.
        """
        if len(self._shared) != self._layout.size:  # A card of release 0.14 can share less.
            self._shared, self._change = np.empty((2, self._layout.size), np.float32)
        self._adapter.read_into(self._layout.split(self._shared))
        try:
            self._layout.measure_peaks(self._shared)
        except ValueError as error:
            raise ModelError(f"{error} before training has started.") from None
        return hashlib.sha256(self._shared.data).hexdigest()

    def _attach(self, task_id: str) -> None:
        client = ScriptClient(self._home, task_id, self._reporter.wait)
        task = open_custom_task(client.card)
        assert task is not None, "the daemon has decoded the same card"
        is_grouped = tensor_groups.is_grouped(task.tensors)
        try:
            if task.app is not None:
                raise ModelError(
                    f"The task {task.name!r} runs a whole Flower app.",
                    "chinwag run TASK --flower FOLDER",
                    Exit.USAGE,
                )
            self._adapter.check_against(task, load_tensor_list(self._home, task_id))
            compare_settings(task, self._settings, self._reporter)
            self._card_layout = Layout(task.tensors)
            if is_grouped:
                self._layout = Layout(tensor_groups.sort_by_role(self._adapter.shared))
            else:
                self._layout = self._card_layout
            self._version = self._read_initial_weights()
        except ModelError:
            client.close()
            raise
        self._task = task
        self._task_id = task_id
        self._client = client
        task_ids = [task_id, *self._list_predecessors()]
        self._local_layers.restore(task_ids)
        self._show_model_warnings()
        self._announced_round = max(
            self._announced_round, load_reported_round(self._home, task_ids)
        )
        if is_grouped:
            save_tensor_list(self._home, task_id, self._layout.tensors)
        if task.training.is_private:
            self._report_total_epsilon()

    def _report_total_epsilon(self) -> None:
        # Only the daemon knows how many updates this device sent in the tasks that this one
        # continues.
        cards = Control.of(self._home).get("/tasks")["tasks"]
        card = next(card for card in cards if card["id"] == self._task_id)
        epsilon = card["custom"].get("total_epsilon")
        if epsilon is not None:
            self._reporter.report(
                f"epsilon will be {epsilon:g} in total at delta {DELTA:g} for this device's data as a whole"
            )

    # Giving a finished task more rounds

    @property
    def _earlier_rounds(self) -> int:
        return self._task.training.earlier_rounds or 0

    def _list_predecessors(self) -> list[str]:
        """Return the ids of the tasks that the current one continues, latest first."""
        if not self._earlier_rounds:
            return []
        cards = group_tasks(Control.of(self._home).get("/tasks")["tasks"])["custom"]
        namesakes = [
            card
            for card in cards
            if card["name"] == self._task.name and card["author"] == self._task.author.hex()
        ]
        return [
            card["id"]
            for card in sorted(namesakes, key=lambda card: -card["custom"]["earlier_rounds"])
        ]

    def _continue_task(self, turn: Instruction, count: int | None) -> bool:
        """Move on to a task that continues the finished one up to round `count`, and return True.
        Return False if there is none.

        More rounds disclose more, so they are a new task to which the other owners must consent.
        """
        completed = self._earlier_rounds + turn.round
        if (
            turn.state != "ended"
            or count is None
            or count <= self._earlier_rounds + self._task.training.rounds
        ):
            return False
        if not self._may_extend:
            self._reporter.warn(
                f"the task has ended after round {completed}; for {count} rounds, pass extend=True on every device"
            )
            return False
        control = Control.of(self._home)
        finished_id = self._task_id
        self.close()
        while (found := find_task(self._home, self._task.name)) is None or found.id == finished_id:
            if control.get("/status")["peer"] == self._task.author.hex():
                self._name = self._task.name
                self._cluster = self._read_status()["cluster"]
                rounds = count if count == MAX_ROUNDS else count - completed
                settings = choose_continuation_settings(
                    self._home, self._task, self._settings, rounds, completed
                )
                self._create_task(settings)
                control.post(f"/tasks/{finished_id}/close")
            else:
                self._reporter.wait("waiting for the task's author to add more rounds")
                time.sleep(RETRY_S)
        self._attach(found.id)
        return True

    # Rounds

    def _run_round(self, turn: Instruction) -> Iterator[Round]:
        if turn.notice:
            self._reporter.report(turn.notice)
        current = Round(self, turn, self._earlier_rounds)
        is_sampled = self._task.training.fraction < 1.0
        if current.number > self._last_number + 1 and not is_sampled:
            self._reporter.warn(SKIPPED_ROUNDS_WARNING)
        self._last_number = current.number
        self._n_turns += 1
        # The first turn includes a framework's warm-up, and each check costs a request.
        if self._n_turns > 2 and self._n_turns.bit_count() == 1:
            self._check_pace(turn)
        self._local_layers.start_round(turn)
        yield current
        self._keep_cycles(current.cycles or self.cycles)
        if current.state == "open":
            raise ModelError(
                f"Round {current.number} ended without a call to round.submit(examples=...)."
            )
        if current.state == "refused":
            self._version = ""
            self._local_layers.rewind()

    def _keep_cycles(self, cycles: dict[int, BatchCycle[Any]]) -> None:
        """Replace the loaders to continue, and warn if one of the earlier ones missed batches."""
        for key, cycle in self.cycles.items():
            if cycle.has_missed_batches(is_dropped=key not in cycles):
                self._reporter.warn(REPEATED_BATCHES_WARNING)
        self.cycles = cycles

    def _check_pace(self, turn: Instruction) -> None:
        """Warn if the script seems to train whole epochs on very unequal devices.

        This uses only the round's totals and the devices' times, which masks do not hide.
        """
        size_ratio = compute_size_ratio(self._examples, turn.examples, turn.devices)
        if self.cycles or self._n_turns < 2 or not is_very_unequal(size_ratio):
            return
        name = Control.of(self._home).get("/status")["name"]
        devices = self._read_status().get("devices", ())
        times = {device["name"]: device["seconds_per_round"] for device in devices}
        own_s = times.pop(name, None)
        if own_s and follows_sizes(size_ratio, own_s, [each for each in times.values() if each]):
            self._reporter.warn(UNEQUAL_EPOCHS_WARNING)

    def _wait_for_turn(self, count: int | None) -> Instruction:
        assert self._client is not None
        last = None
        if count is not None and count != MAX_ROUNDS:
            last = max(count - self._earlier_rounds, 0)
        self._reporter.start_waiting()
        while True:
            turn = self._client.poll(self._version, last, self._change.data)
            may_move = self._n_turns <= 1 and turn.action != "train" and turn.state != "left"
            if may_move and self._move_to_twin():
                continue
            if turn.action in ("train", "stop"):
                break
            if turn.action == "seed":
                self._client.upload("/initial-weights", {}, self._shared.data)
            else:
                self._reporter.wait_for_daemon(turn)
        self._local_layers.keep_if_best(turn)
        if turn.has_weights:
            # An interrupted download must not damage the old weights.
            self._shared, self._change = self._change, self._shared
            self._adapter.write(self._layout.split(self._shared))
            self._local_layers.undo_best()
            self._has_own_weights = False
            self._is_model_read = False
            self._version = turn.version
            if turn.round:
                self._announce_round(self._earlier_rounds + turn.round, turn)
        return turn

    def _move_to_twin(self) -> bool:
        """Change to an equal task that another script has created at the same time, and close this
        device's own. Return True if the task has changed.
        """
        try:
            twins = list_twins(self._home, self._task)
        except ControlError:
            return False  # The next poll waits for a daemon that is restarting.
        if not twins or twins[0] == self._task_id or self._name != self._task.name:
            return False
        if self._read_status().get("round") != self._earlier_rounds:
            return False  # A round has been completed in this task.
        abandoned_id = self._task_id
        is_own = self._task.author == fetch_peer_id(self._home)
        self.close()
        self._attach(twins[0])
        if is_own:
            Control.of(self._home).post(f"/tasks/{abandoned_id}/close")
        self._reporter.report(
            f"moved to the equal task {twins[0][:8]}, which was created at the same time"
        )
        return True

    def _announce_round(self, number: int, turn: Instruction) -> None:
        metrics = "".join(f"  {name} {value:.4g}" for name, value in turn.metrics.items())
        total = f" of {self._earlier_rounds + self._task.training.rounds}"
        if self._task.training.is_endless:
            total = ""
        self._reporter.report(f"round {number}{total}{metrics}")
        if self._on_round is None or number <= self._announced_round:
            return
        latest = RoundReport(
            round=number, devices=turn.devices, examples=turn.examples, metrics=dict(turn.metrics)
        )
        summaries = [latest]
        if number > self._announced_round + 1:
            summaries[:0] = [
                entry for entry in self.history if self._announced_round < entry["round"] < number
            ]
        self._announced_round = number
        for summary in summaries:
            self._on_round(dict(summary))
        save_reported_round(self._home, self._task_id, number)


def _convert_metrics(metrics: Mapping[str, Any], examples: int) -> dict[str, tuple[float, int]]:
    if len(metrics) > MAX_METRICS:
        raise ModelError(f"A round can report at most {MAX_METRICS} metrics, not {len(metrics)}.")
    converted = {}
    for name, entry in metrics.items():
        try:
            value, count = entry if isinstance(entry, tuple) else (entry, examples)
            converted[name] = (
                float(value.item() if hasattr(value, "item") else value),
                max(operator.index(count), 1),
            )
        except TypeError, ValueError, RuntimeError:
            raise ModelError(
                f"The metric {name!r} must be a number, or a pair of a number and an example count."
            ) from None
        if not abs(converted[name][0]) <= MAX_MAGNITUDE:
            raise ModelError(
                f"The metric {name!r} is {value}, so nothing was sent. {NOT_FINITE_ADVICE}"
            )
    return converted
