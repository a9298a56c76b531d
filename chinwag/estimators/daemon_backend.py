"""The estimator backend that trains through the local daemon.

It gives the rows to a task that the owner has accepted, then waits and reads the model from the
daemon's store. The rows stay in an owner-only file in the home folder until the task receives new
ones or is erased.
"""

from __future__ import annotations

import csv
import io
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, ClassVar, Final

import numpy as np
from numpy.typing import NDArray

from chinwag.estimators.backend_interface import (
    HistoryPoint,
    NetworkUnavailable,
    NoJointModel,
    ProgressCallback,
    StoppingCriteria,
    TaskResult,
    TrainedAdapter,
    TrainingResult,
)
from peer.client import routes
from peer.client.models import find_published_result
from peer.client.own_columns import name_own_columns
from peer.client.task_lookup import fetch_task, load_saved_task, open_data_sources
from peer.core.events import TaskId
from peer.core.persisted_records import Saved
from peer.core.tasks.owner_decision import OwnerDecision
from peer.core.tasks.revisions import TaskLineage
from peer.daemon.data_sources import build_training_mapping
from peer.home.atomic_files import make_private_folder, write_atomic
from peer.home.config import ConfigError, Home, TaskTable
from peer.home.datasets import FRAMES_FOLDER
from peer.home.store import StoreError, read_saved
from peer.learning.encoded_dataset import WEIGHT_KEY, Rows
from peer.learning.errors import DataError
from peer.learning.models import kind_of
from peer.learning.multi_model_tasks.cluster_criteria import get_labels
from peer.learning.training.model_adapters import Adapter
from peer.local_api.api_client import READ_TIMEOUT_S, Control
from peer.schemas.served_records import read_served
from peer.tabular.io.file_validation import MAX_FILE_BYTES
from peer.tabular.loader import read_rows
from peer.tabular.series.readings import years_to_seconds
from peer.terminal.output import CommandOutput, GlobalOptions
from peer.terminal.short_form import format_request
from peer.text.errors import ControlError, Exit
from peer.text.formatting import escape_unprintable
from peer.text.reading_doubt import describe_mappings, list_doubts
from peer.text.shell_quoting import append_next_step
from protocol.cards.task_revisions import list_categories
from protocol.cards.tasks import Column, Task

if TYPE_CHECKING:
    from peer.schemas.responses import TaskStatus
    from peer.web.routes.datasets import ColumnMapping

DEFAULT_WEIGHT_EXCHANGES: Final = 80
"""Default number of weight exchanges to wait for.

The model is then within one point of the pooled baseline. The daemon trains on until it has
converged, so a later fit can get a better one.
"""

POLL_INTERVAL_S: Final = 0.25
"""Seconds between polls of the daemon, about the duration of one exchange."""

RELOAD_S: Final = 3.0
"""Seconds after which the daemon's status reflects newly submitted rows, which it has already
read.
"""

MIN_JOINT_PEERS: Final = 1.5
"""The fewest devices of a joint model. Gossip only estimates their number."""

UNLISTED_CATEGORY: Final = "(not on the card)"

UNAVAILABLE_EXITS: Final = (Exit.NOT_RUNNING, Exit.UNREACHABLE, Exit.TIMEOUT)
"""Exit codes meaning that the daemon did not respond. All others mean that the request was
invalid.
"""


@dataclass(frozen=True, slots=True)
class TaskNetwork:
    """An estimator backend that trains the named federated task through this device's daemon.
    Create it with `Network.task`.
    """

    name: str
    home: str | None = None

    caller: ClassVar[str] = "fit"
    """The `caller` of this backend's requests, by which the daemon refuses to give consent."""

    def card(self) -> Task:
        """Return the task's definition. Raises ValueError, with the task's consent form, unless
        this backend may supply its rows.
        """
        with _translate_errors():
            task_id, task, saved = self._task()
            if saved.tasks[task_id].decision != OwnerDecision.ACCEPTED:
                self._require_consent(task_id)
        return task

    def describe_request(self) -> str:
        """Return the task's consent form, with the restrictions that an acceptance would keep."""
        control = Control.of(self._home.path)
        card = fetch_task(control, self._task()[0].hex())
        assert card.form
        lines = []
        form = card.form
        with suppress(ControlError):  # A refused request carries nothing over.
            plan = self._plan(control, card.id)
            lines += plan.notes
            form = name_own_columns(form, plan.map)
        out = CommandOutput(GlobalOptions(is_plain=True))
        lines += format_request(out, form, author=card.author_name or "")
        return escape_unprintable("\n".join(lines))

    def _plan(self, control: Control, task_id: str) -> ColumnMapping:
        body = {"source": str(self._locate_rows()), "caller": self.caller}
        return routes.TASK_MAPPING.call(control, task_id, body=body)

    def _require_consent(self, task_id: TaskId) -> None:
        try:
            self._plan(Control.of(self._home.path), task_id.hex())
        except ControlError as error:
            if error.exit != Exit.REFUSED:
                raise
            refusal = append_next_step(error.sentence, error.next)
            raise ValueError(f"{refusal}\n\n{self.describe_request()}") from None

    def learn(
        self,
        task: Task,
        rows: Rows,
        criteria: StoppingCriteria,
        on_progress: ProgressCallback,
        *,
        is_partial: bool,
    ) -> TrainingResult:
        """Submit the rows to the local daemon, wait for federated training, and return the result.

        The daemon holds out some rows for scoring (the task's `holdout` in config.toml). It sends
        other devices only the statistics or weights that the task declares, never raw rows.
        """
        if is_partial and task.extra_targets:
            raise ValueError("several targets need all rows at once; call fit")
        submit = partial(self._submit_rows, task=task, rows=rows, is_partial=is_partial)
        return self._submit_and_wait(task, submit, criteria, on_progress)

    def learn_from_csv(
        self, task: Task, content: bytes, mapping: dict[str, str], criteria: StoppingCriteria
    ) -> TrainingResult:
        """Do the same as `learn` with the content of a CSV file, which the task reads through
        `mapping`.
        """

        def submit(control: Control, task_id: TaskId, path: Path) -> bool:
            is_new = not path.exists() or path.read_bytes() != content
            self._hand_over(control, task_id, path, content, {"map": mapping})
            return is_new

        return self._submit_and_wait(task, submit, criteria, lambda message: None)

    def _submit_and_wait(
        self,
        task: Task,
        submit: Callable[[Control, TaskId, Path], bool],
        criteria: StoppingCriteria,
        on_progress: ProgressCallback,
    ) -> TrainingResult:
        """Call `submit` with the path for the task's rows, and wait for the model. `submit` returns
        True if the rows have changed.
        """
        with _translate_errors():
            task_id, _, before = self._task()
            control = Control.of(self._home.path)
            monitor = _FitMonitor(control, self._home.path, task_id, task, criteria)
        is_new = self._submit(submit)
        warning = None
        try:
            warning = monitor.wait(before if is_new else None, on_progress)
        except ControlError as error:
            warning = f"{error.sentence} Using the daemon's last saved model."
        except KeyboardInterrupt:
            warning = "Interrupted: using the daemon's current model. Training continues; fit again to get a newer one."
        return monitor.build_result(read_saved(self._home.path), warning)

    def _submit(self, submit: Callable[[Control, TaskId, Path], bool]) -> bool:
        with _translate_errors():
            path = self._locate_rows()
            make_private_folder(path.parent)
            return submit(Control.of(self._home.path), self._task()[0], path)

    def _complete_request(self, request: dict[str, Any]) -> dict[str, Any]:
        """Return the body of an acceptance with the fields that a subclass adds."""
        return request

    def _locate_rows(self) -> Path:
        """Return the file for the task's rows, which all its revisions share."""
        task_id, _, saved = self._task()
        first_id = [task_id, *TaskLineage(saved).list_former(task_id)][-1]
        return self._home.path / FRAMES_FOLDER / f"{first_id.hex()[:16]}.csv"

    def _hand_over(
        self, control: Control, task_id: TaskId, path: Path, content: bytes, fields: dict[str, Any]
    ) -> None:
        """Store the rows and give them to the task. If the daemon does not take them, the file is
        restored, so that the caller can repeat the call without repeating rows.
        """
        before = path.read_bytes() if path.exists() else None
        if content != before:
            write_atomic(path, content)
        request = {"source": str(path), "caller": self.caller, "map": {}, **fields}
        request = self._complete_request(request)
        try:
            control.post(f"/tasks/{task_id.hex()}/accept", request, timeout_s=READ_TIMEOUT_S)
        except ControlError:
            if before is None:
                path.unlink()
            elif before != content:
                write_atomic(path, before)
            raise

    def train_custom(
        self,
        make: Callable[[], Adapter],
        rows: Rows,
        criteria: StoppingCriteria,
        on_progress: ProgressCallback,
        score: Callable[[Adapter], float],
    ) -> TrainedAdapter:
        raise ValueError("devices cannot validate or fit custom models; use Network.local")

    @property
    def _home(self) -> Home:
        return Home.find(self.home)

    def _task(self) -> tuple[TaskId, Task, Saved]:
        return load_saved_task(self._home.path, self.name)

    def _submit_rows(
        self,
        control: Control,
        task_id: TaskId,
        path: Path,
        task: Task,
        rows: Rows,
        *,
        is_partial: bool,
    ) -> bool:
        """Save the training rows as a CSV file and tell the daemon to use it for the task. Return
        True if the training data changed.

        With `is_partial`, the rows are appended to the file.
        """
        before = path.read_bytes() if path.exists() else b""
        if is_partial and WEIGHT_KEY.encode() in before.partition(b"\n")[0]:
            mapping = {WEIGHT_KEY: WEIGHT_KEY}
        else:
            mapping = {}
        is_weighted = rows.weight is not None or bool(mapping)
        header, body = encode_csv(task, rows, is_weighted=is_weighted)
        if is_partial and before and not before.startswith(header):
            # An earlier release or revision wrote other columns.
            earlier = read_rows(task, str(path), mapping, keep_outliers=True)
            before = b"".join(encode_csv(task, earlier, is_weighted=is_weighted))
        content = before + body if is_partial and before else header + body
        if len(content) > MAX_FILE_BYTES:
            raise ValueError(
                f"the rows come to {len(content):,} bytes; a device's rows of a task may have {MAX_FILE_BYTES:,}"
            )
        sources = open_data_sources(self._home.path, read_saved(self._home.path))
        table = sources.table(task_id, task.name)
        is_in_use = fetch_task(control, task_id.hex()).decision == OwnerDecision.ACCEPTED
        if is_in_use and table.source == str(path) and content == before:
            return False
        if (
            is_in_use
            and task.has_private_sums
            and not is_partial
            and _has_equivalent_rows(table, task, rows)
        ):
            return False  # Switching files would count as an edit if it changed the split.
        # If the rows equal those of the owner's file, the statistics do not change and there is no
        # new average to wait for.
        is_known = is_in_use and table.source != str(path) and _has_same_rows(table, task, content)
        if is_weighted:
            weighting = {"sample_weight": WEIGHT_KEY}
        elif table.sample_weight:
            weighting = {"sample_weight": ""}
        else:
            weighting = {}
        self._hand_over(control, task_id, path, content, weighting)
        return not is_known


@dataclass(frozen=True, slots=True)
class MappedTaskNetwork(TaskNetwork):
    """A backend with the owner's answers to the doubts about the rows. It is a class of its own,
    because a stored `TaskNetwork` has no such field.
    """

    entries: tuple[tuple[str, str], ...] = ()

    def _complete_request(self, request: dict[str, Any]) -> dict[str, Any]:
        return request | {"map": request["map"] | dict(self.entries)}


def _has_same_rows(table: TaskTable, task: Task, content: bytes) -> bool:
    """Return True if the task's configured file contains exactly these rows, in the same order."""
    if table.source is None:
        return False
    try:
        rows = read_rows(task, table.source, build_training_mapping(table), keep_outliers=True)
    except DataError:
        return False
    return b"".join(encode_csv(task, rows)) == content


def _has_equivalent_rows(table: TaskTable, task: Task, rows: Rows) -> bool:
    """Return True if the task's configured file contains these rows in any order, up to the
    rounding errors of CSV parsers.
    """
    try:
        known = read_rows(
            task, table.source or "", build_training_mapping(table), keep_outliers=True
        )
    except DataError:
        return False
    tables = [np.column_stack([each.weights, each.X, get_labels(each)]) for each in (known, rows)]
    first, second = (values[np.lexsort(values.T)] for values in tables)
    return first.shape == second.shape and np.allclose(
        first, second, rtol=1e-12, atol=0.0, equal_nan=True
    )


def encode_csv(task: Task, rows: Rows, *, is_weighted: bool = False) -> tuple[bytes, bytes]:
    """Encode rows as a CSV header and body, with round-trip numbers, class labels, and empty cells
    for missing values.

    One-hot features are written as category names, so that the file still fits after other devices
    have added categories. `is_weighted` adds the column of sample weights even if the rows have
    none.
    """
    columns, categories = {}, list_categories(task)
    for k, column in enumerate(task.columns):
        if task.forecast is not None and column.part is not None:
            columns[column.origin] = _format_times(rows.X[:, k])
        elif column.is_other:
            columns[column.origin] = _decode_categories(task, column, rows)
        elif column.texts is None or column.source not in categories:
            columns[column.name] = [
                "" if v != v else rows.texts[k][int(v)] if rows.texts else repr(v)
                for v in rows.X[:, k].tolist()
            ]
    if rows.targets is not None:
        for target, labels in zip(
            (task.target, *(task.extra_targets or ())), rows.targets.T, strict=True
        ):
            if not np.isnan(labels).all():
                columns[target.name] = [
                    "" if v != v else target.classes[int(v)] if target.classes else repr(v)
                    for v in labels.tolist()
                ]
    elif task.has_target:
        columns[task.target.name] = [
            task.target.classes[v] if task.is_classification else repr(v) for v in rows.y.tolist()
        ]
    if is_weighted or rows.weight is not None:
        columns[WEIGHT_KEY] = list(map(repr, rows.weights.tolist()))
    return _lines([list(columns)]), _lines(zip(*columns.values(), strict=True))


def _format_times(years: NDArray[np.float64]) -> list[str]:
    """Convert the date feature `years` back to ISO times, with empty cells for missing ones."""
    times = np.datetime_as_string(years_to_seconds(years).astype("datetime64[s]"))
    return ["" if text == "NaT" else text for text in times.tolist()]


def _decode_categories(task: Task, other: Column, rows: Rows) -> list[str]:
    """Reverse the one-hot encoding of a categorical column and return each row's category name.

    `other` is that column's catch-all indicator feature, which is set for categories that the task
    does not list.
    """
    indicators = {
        k: c.texts
        for k, c in enumerate(task.columns)
        if c.source == other.source and c.texts and not c.is_other
    }
    indicated = {text for texts in indicators.values() for text in texts}
    others = (text for text in other.texts or () if text not in indicated)
    reference = next(others, UNLISTED_CATEGORY)
    names = np.full(len(rows), reference, dtype=object)
    for k, texts in {**indicators, task.columns.index(other): (UNLISTED_CATEGORY,)}.items():
        names[rows.X[:, k] != 0.0] = texts[0]
    return list(names)


def _lines(rows: Iterable[Sequence[str]]) -> bytes:
    text = io.StringIO()
    csv.writer(text, lineterminator="\n").writerows(rows)
    return text.getvalue().encode()


class _FitMonitor:
    """A monitor that polls the daemon during a fit and counts the exchanges and bytes since the fit
    began.
    """

    def __init__(
        self, control: Control, home: Path, task_id: TaskId, task: Task, criteria: StoppingCriteria
    ) -> None:
        self._control = control
        self._home = home
        self._task_id = task_id
        self._task = task
        self._criteria = criteria
        self._began = time.time()
        self._before = self._now = self._status()
        self._first_round = _published_round(read_saved(home), task_id)

    def wait(self, before: Saved | None, on_progress: ProgressCallback) -> str | None:
        """Poll the daemon until training meets the stopping criteria. Return a warning if it stops,
        is blocked or times out, otherwise None.

        `before` is the daemon's saved state from before the training rows were submitted, or None
        if the data did not change. Raises ControlError if a request fails.
        """
        began = time.monotonic()
        deadline = began + self._criteria.timeout_s
        while True:
            self._now = now = self._status()
            score = f", {now.metric} {now.now:.3f}" if now.now is not None else ""
            counts = f"{self._count('exchanges')} exchanges, {now.peers or 1} peers{score}"
            on_progress(
                f"{now.name}: {now.state}, {_describe_wait(now) if now.blocked else counts}"
            )
            if now.state in ("failed", "ended", "left"):
                return f"{now.why or 'The task is ' + now.state + '.'} Using the daemon's last saved model."
            is_reloaded = before is None or time.monotonic() >= began + RELOAD_S
            if self._task.has_private_sums:
                is_ready = self._has_aggregate(before, is_reloaded=is_reloaded)
            else:
                is_ready = self._is_done(before, is_reloaded=is_reloaded)
            if is_ready:
                if now.blocked:
                    return f"An update of this model is blocked: {_describe_wait(now)}."
                return None
            if is_reloaded and self._is_resting():
                if self._criteria.exchanges is None:
                    return None
                return (
                    f"The model has converged before {self._criteria.exchanges} further exchanges."
                )
            if time.monotonic() >= deadline:
                if (now.peers or 1) < 2:
                    others = "no other peer had responded"
                else:
                    others = "the average had not converged"
                reason = f": {_describe_wait(now)}" if now.why else f" {others}"
                return f"After {self._criteria.timeout_s:g} s{reason}. The model may be incomplete."
            time.sleep(POLL_INTERVAL_S)

    def build_result(self, saved: Saved, warning: str | None) -> TrainingResult:
        """Return the daemon's last saved model with the score history and traffic of this fit.

        Raises NoJointModel if there is none, or only one of this device's own rows.
        """
        publication = find_published_result(saved, self._task_id, self._task)
        is_local = publication is not None and publication[0].facts["peers"] < MIN_JOINT_PEERS
        if publication is None or is_local:
            cause = warning or "No other device has contributed."
            raise NoJointModel(
                f"{self._task.name} has no joint model yet. {cause} The daemon keeps the rows."
            )
        result, statistics, weights = publication
        first = self._before.exchanges
        history = tuple(
            HistoryPoint(seconds=at - self._began, exchanges=exchanges - first, score=score)
            for at, exchanges, score in self._now.history
            if at >= self._began
        )
        return TaskResult(
            statistics,
            weights,
            exchanges=self._count("exchanges"),
            peers=float(result.facts["peers"]),
            bytes_sent=self._count("bytes_sent"),
            bytes_received=self._count("bytes_received"),
            history=history,
            warning=warning,
            task=self._task,
        )

    def _has_aggregate(self, before: Saved | None, *, is_reloaded: bool) -> bool:
        """Return True if secure aggregation has produced a model that includes the rows passed to
        `fit`.
        """
        if (self._now.peers or 1) < 2 or (self._task.uses_ledger and not self._now.is_current):
            return False
        new = find_published_result(read_saved(self._home), self._task_id, self._task)
        old = (
            find_published_result(before, self._task_id, self._task) if before is not None else None
        )
        return new is not None and (
            old is None or old[0].epoch != new[0].epoch or (self._task.uses_ledger and is_reloaded)
        )

    def _is_resting(self) -> bool:
        """Return True if gossip training has ended with the submitted rows."""
        now = self._now
        is_reading = any(each.wait.cause == "file-changed" for each in now.other_waits or ())
        is_trained = "weights" in self._task.parts and not self._task.has_private_sums
        is_current = now.state == "running" and not (is_reading or now.unread)
        return is_trained and is_current and now.is_settled and read_served(now).is_converged

    def _is_done(self, before: Saved | None, *, is_reloaded: bool) -> bool:
        if "weights" in self._task.parts:
            if before is not None or self._criteria.exchanges is not None:
                first = self._first_round
            else:
                first = 0
            return _published_round(read_saved(self._home), self._task_id) - first >= (
                self._criteria.exchanges or DEFAULT_WEIGHT_EXCHANGES
            )
        if (
            self._criteria.exchanges is not None
            and self._count("exchanges") >= self._criteria.exchanges
        ):
            return True
        if not self._now.is_settled or (self._now.peers or 1) < 2:
            return False
        if before is not None and not self._holds_submitted_rows(is_reloaded=is_reloaded):
            return False
        new = read_saved(self._home).results.get((self._task_id, "statistics"))
        if (
            new is None
            or not new.facts["is_settled"]
            or kind_of(self._task).next_step(self._task, new.arrays) is not None
        ):
            return False
        # The result from before the new rows were submitted remains visible for a moment.
        old = before.results.get((self._task_id, "statistics")) if before is not None else None
        return (
            old is None
            or old.epoch != new.epoch
            or any(not np.array_equal(new.arrays[n], a) for n, a in old.arrays.items())
        )

    def _holds_submitted_rows(self, *, is_reloaded: bool) -> bool:
        """Return False while a new average may still be one of the earlier rows."""
        now = self._now
        has_grown = (now.rows, now.test_rows) != (self._before.rows, self._before.test_rows)
        return (is_reloaded or has_grown) and read_served(now).own_rows != "outdated"

    def _count(self, name: str) -> int:
        """Return how much a daemon counter, such as "bytes_sent", has grown during this fit.

        The result is never negative, even after a restart.
        """
        return max(int(getattr(self._now, name)) - int(getattr(self._before, name)), 0)

    def _status(self) -> TaskStatus:
        """Fetch the status of the task being trained from the daemon.

        If other devices have added feature categories, switch to the resulting revision of the
        task. Any other revision raises ValueError.
        """
        while True:
            statuses = {task.id: task for task in routes.STATUS.call(self._control).tasks}
            if self._task_id.hex() in statuses:
                return statuses[self._task_id.hex()]
            time.sleep(POLL_INTERVAL_S)  # The daemon may not have stored the revision yet.
            task_id, task, _ = load_saved_task(self._home, self._task_id.hex())
            if (task.amends or task_id) != (
                self._task.amends or self._task_id
            ) or time.time() > self._began + self._criteria.timeout_s:
                raise ValueError(f"the task {task.name} was revised during the fit; call fit again")
            self._task_id, self._task, self._first_round = task_id, task, 0


def _describe_wait(status: TaskStatus) -> str:
    """Return why a task is waiting, according to its status, and the command that resolves the
    wait, if any.
    """
    cause = status.blocked or status
    reason = (cause.why or "").removesuffix(".")
    if cause.next:
        return f"{reason} (next: {cause.next})"
    return reason


def _published_round(saved: Saved, task: TaskId) -> int:
    """Return the number of gossip exchanges that went into a task's last saved weights, or 0 if
    there are none.
    """
    result = saved.results.get((task, "weights"))
    return int(result.facts["exchanges"]) if result is not None else 0


@contextmanager
def _translate_errors() -> Iterator[None]:
    try:
        yield
    except ControlError as error:
        raise translate_error(error) from None
    except (ConfigError, StoreError, OSError) as error:
        raise NetworkUnavailable(str(error)) from None


def translate_error(error: ControlError) -> Exception:
    """Return the exception by which the Python API reports a failed request."""
    doubts = list_doubts([error.sentence])
    if doubts:
        notes = describe_mappings(doubts)
        return ValueError("\n".join([*notes, "Pass the answer to chinwag.accept or Network.task."]))
    sentence = append_next_step(error.sentence, error.next)
    return NetworkUnavailable(sentence) if error.exit in UNAVAILABLE_EXITS else ValueError(sentence)
