"""`chinwag.VerticalTask`, the Python interface to vertical federated learning."""

from __future__ import annotations

import os
import sys
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from importlib import import_module
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click
import msgspec

from peer.client.responses import unwrap_response, view_response
from peer.client.sources import resolve_storable_source
from peer.client.vertical import (
    check_policy,
    parse_bucket,
    post_vertical,
    read_predictions,
    select_vertical_task,
)
from peer.home.config import Home
from peer.home.uploads import PendingUpload
from peer.local_api.api_client import Control
from peer.terminal.output import CommandOutput, GlobalOptions
from peer.terminal.vertical_tasks import format_offer, format_vertical_card, format_vertical_task
from peer.text.errors import ControlError, Exit
from peer.text.formatting import escape_unprintable
from peer.text.reading_doubt import describe_mappings, list_doubts
from peer.text.shell_quoting import adapt_commands, append_next_step

from .caller_warnings import warn_caller
from .dataframe_encoding import MISSING_STRINGS
from .estimators.daemon_backend import POLL_INTERVAL_S, _lines
from .studies.study import Names, _to_list

if TYPE_CHECKING:
    from peer.schemas.responses import VerticalTaskStatus

__all__ = ["VerticalTask", "VerticalTaskError"]

_PLAIN_TEXT = CommandOutput(GlobalOptions(is_plain=True))


class VerticalTaskError(ValueError):
    """A request about a vertical task was invalid or refused, or its training failed."""


class VerticalTask:
    """A client for a vertical task, in which two to four devices hold different columns about the
    same entities.

    Each partner calls `offer`, the lead calls `create`, and each partner then calls `accept`. Each
    of these calls gives the owner's consent and prints the disclosure to standard error. To read it
    first, use `dry_run=True` or the `disclosure` attribute.

    `data` is always a pandas or polars frame, or a path. The daemon keeps an owner-only copy of a
    frame that it needs for training. All methods raise VerticalTaskError if the daemon refuses or
    is not running.

    Parameters
    ----------
    name : str, optional
        The name or id of an existing task. By default, the only vertical task is used.
    home : path, optional
        The home folder of the daemon.
    """

    def __init__(self, name: str | None = None, *, home: str | Path | None = None) -> None:
        self._home = Home.find(home).path
        self._task = self._find(name)

    @staticmethod
    def offer(
        data: Any,
        *,
        join_on: str,
        to: str,
        home: str | Path | None = None,
        dry_run: bool = False,
        **options: Any,
    ) -> list[str]:
        """Offer a table's columns to the device `to`, replacing any earlier offer to it, and return
        the names of these columns.

        `join_on` names the column or pandas index that identifies a row. The `options` are
        `id_kind`, `bucket` (such as "15m"), `timezone`, `duplicates`, `drop`, `kinds` (a dict by
        column) and `mapping` (such as `{"chol:0": "NA"}`), as in `chinwag data offer`.
        """
        offer = _post_table(
            Home.find(home).path, "/offers", data, join_on, to=to, is_dry_run=dry_run, **options
        )
        _report(*format_offer(offer, to, is_dry_run=dry_run))
        return list(offer["columns"])

    @classmethod
    def create(
        cls,
        name: str,
        data: Any,
        *,
        join_on: str,
        partners: Names,
        target: str | None = None,
        home: str | Path | None = None,
        dry_run: bool = False,
        **options: Any,
    ) -> VerticalTask:
        """Create a task that joins `data` with the columns that `partners` have offered. Training
        starts once they have all accepted.

        The `options` are those of `offer`, and `model`, `splines`, `alpha`, `size`, `about` and
        `reuse_identifiers`, as in `chinwag task new`. With `dry_run`, nothing is sent and only the
        `disclosure` of the result can be used.
        """
        task = cls.__new__(cls)
        task._home = Home.find(home).path
        options |= {
            "name": name,
            "partners": _to_list(partners),
            "target": target,
            "is_dry_run": dry_run,
        }
        task._task = view_response(_post_table(task._home, "/tasks", data, join_on, **options))
        task._report_card(options)
        if not dry_run:
            _report(f"The other owners take part with: chinwag task accept {task._task.id[:8]}")
        return task

    @property
    def disclosure(self) -> str:
        """The consent text: the columns, the estimated cost, and the information that the other
        devices receive.
        """
        return "\n".join(map(escape_unprintable, format_vertical_card(_PLAIN_TEXT, self._task)))

    @property
    def status(self) -> dict[str, Any]:
        """The current `state`, and a `report` with `matched_rows`, the scores `alone` and `joint`,
        and any pending `request`.
        """
        return unwrap_response(self._refresh())

    def accept(
        self, data: Any = None, *, predictions: str | None = None, **options: Any
    ) -> VerticalTask:
        """Take part, change the terms or the table, or retry failed training. Return this task.

        `predictions` is "never" (the initial value), "ask" or a quota such as "1000/day". The
        `options` are `disclose_values`, `reuse_identifiers`, `timezone`, `duplicates` and
        `mapping`, as in `chinwag task accept`.
        """
        with _translate_errors():
            policy = None if predictions is None else check_policy(str(predictions))
        self._task = view_response(self._post("accept", data, predictions=policy, **options))
        self._report_card(options)
        if not self._task.is_lead:
            _report(f"Predictions allowed: {self._task.predictions}.")
        return self

    def wait(self, timeout: float = 600.0) -> VerticalTask:
        """Wait for training to end, printing the cause of any delay, and return this task.

        Raises VerticalTaskError if training or the latest extension failed. Raises TimeoutError
        after `timeout` seconds, which does not stop training.
        """
        deadline, reported = time.monotonic() + timeout, None
        while (task := self._refresh()).state in ("waiting", "training"):
            reason = f"{task.name}: {task.stage or task.why or 'waiting for the lead to train the model'}"
            if time.monotonic() >= deadline:
                raise TimeoutError(escape_unprintable(reason))
            if reason != reported:
                _report(reported := reason)
            time.sleep(POLL_INTERVAL_S)
        if task.state != "ready" or task.next:
            # A task stays ready after a failed extension, because it keeps its model.
            problem = task.why or "This device does not take part in the task."
            raise VerticalTaskError(_format_message(problem, task.next))
        return self

    def extend(
        self,
        data: Any = None,
        *,
        timezone: str | None = None,
        duplicates: str | None = None,
        mapping: Mapping[str, str] | None = None,
    ) -> VerticalTask:
        """Start training on the shared identifiers that are still unused in `data`, by default the
        task's table. Return this task.
        """
        self._task = view_response(
            self._post("extend", data, timezone=timezone, duplicates=duplicates, mapping=mapping)
        )
        return self

    def predict(
        self,
        data: Any,
        *,
        require_all: bool = False,
        timezone: str | None = None,
        probabilities: bool = False,
        keep_outliers: Names = (),
    ) -> Any:
        """Predict rows together with the partners, each of which learns which of its identifiers
        are requested.

        A row that a partner does not score is predicted by the local model with a NetworkWarning,
        or is an error with `require_all`. The columns `keep_outliers` are predicted even far from
        the training rows.

        Returns
        -------
        pandas.DataFrame
            One row per input row, with the index of a pandas input. The columns are `prediction`
            (and `probability` for a classifier) or the principal components, and `used`, which is
            "joint", "local", or "none" for a row without a prediction, whose cells are NaN.
            Integer and boolean class labels have those types. With
            `probabilities`, there is also a column `probability_CLASS` for each class. If a partner
            has repeated outdated scores, the column `scored_on` has their dates.
        """
        pandas = import_module("pandas")
        if data is None:  # The daemon would request the scores of the whole training table.
            raise VerticalTaskError("Pass the rows to predict as a data frame or a path.")
        response = self._post(
            "predict",
            data,
            timezone=timezone,
            probabilities=probabilities,
            keep_outliers=_to_list(keep_outliers),
        )
        with _translate_errors():
            result = read_predictions(response, require_all=require_all)
        if hasattr(data, "columns") and len(data) != len(result.rows):
            raise VerticalTaskError(
                f"{len(result.rows):,} of {len(data):,} rows were read. Remove empty rows and rows of totals."
            )
        if result.notes:
            warn_caller(_format_message(" ".join(result.notes), result.next))
        rows = result.rows
        used = result.columns.index("used")
        for row in rows:
            if row[used] == "none":
                row[:used] = [float("nan")] * used
        frame = pandas.DataFrame(
            rows, data.index if isinstance(data, pandas.DataFrame) else None, result.columns
        )
        if result.classes:
            frame["prediction"] = frame["prediction"].map(_parse_labels(result.classes))
        return frame

    def answer(self, request: Mapping[str, Any]) -> None:
        """Approve the request for scores that was read from `status["report"]["request"]`. The lead
        then predicts again.
        """
        self._task = view_response(self._post("answer", digest=request["digest"]))

    def leave(self, *, erase: bool = False) -> None:
        """Decline or leave the task, and with `erase` delete its stored rows. Results that other
        devices have received remain there.
        """
        self._task = view_response(self._post("leave", erase=erase))

    def __repr__(self) -> str:
        try:
            return "\n".join(
                map(escape_unprintable, format_vertical_task(_PLAIN_TEXT, self._refresh()))
            )
        except VerticalTaskError, TimeoutError:
            return f"VerticalTask({self._task.name!r})"

    def _report_card(self, options: Mapping[str, Any]) -> None:
        reuses = bool(options.get("reuse_identifiers"))
        _report(*format_vertical_card(_PLAIN_TEXT, self._task, reuses_identifiers=reuses))

    def _refresh(self) -> VerticalTaskStatus:
        self._task = self._find(self._task.id)
        return self._task

    def _find(self, name: str | None) -> VerticalTaskStatus:
        with _translate_errors():
            task = select_vertical_task(
                view_response(Control.of(self._home).get("/status") | {"tasks": []}), name
            )
        if task is None:
            raise VerticalTaskError(
                f"There is no vertical task{f' {name!r}' if name else ''} here. Next: chinwag status"
            )
        return task

    def _post(self, verb: str, data: Any = None, /, **fields: Any) -> dict[str, Any]:
        return _post(self._home, f"/tasks/{self._task.id}/{verb}", data, self._task.join_on, fields)


def _post_table(
    home: Path,
    path: str,
    data: Any,
    join_on: str,
    /,
    *,
    bucket: str | None = None,
    drop: Names = (),
    **fields: Any,
) -> dict[str, Any]:
    """Send a request that introduces a table. Categorical columns of a frame stay categorical even
    if they hold numbers.
    """
    dtypes = zip(data.columns, data.dtypes, strict=True) if hasattr(data, "columns") else ()
    kinds = {
        str(name): "category"
        for name, dtype in dtypes
        if str(dtype) == "category" and name != join_on
    }
    with _translate_errors():
        fields |= {
            "join_on": join_on,
            "drop": _to_list(drop),
            "kinds": kinds | (fields.get("kinds") or {}),
        }
        if bucket is not None:
            fields["bucket_s"] = parse_bucket(str(bucket))
        return _post(home, path, data, join_on, fields)


def _post(
    home: Path, path: str, data: Any, join_on: str, fields: Mapping[str, Any]
) -> dict[str, Any]:
    """Send a request with `data` as its source. A frame is passed as a temporary upload, which the
    daemon copies if it needs it later.
    """
    fields = msgspec.to_builtins(
        fields, enc_hook=lambda value: value.tolist() if hasattr(value, "tolist") else str(value)
    )
    if "mapping" in fields:
        fields["map"] = fields.pop("mapping")
    with _translate_errors():
        control = Control.of(home)
        if data is None or isinstance(data, str | os.PathLike):
            source = None if data is None else resolve_storable_source(os.fspath(data), home)
            return post_vertical(control, path, source=source, **fields)
        content = _encode_frame(data, join_on)
        upload = PendingUpload(home.absolute(), "dataframe.csv")
        try:
            upload.write(content)
            upload.finish()
            return post_vertical(control, path, source=str(upload.path), **fields)
        except ControlError as error:
            # That file is about to be deleted.
            error.next = None if upload.path.parent.name in (error.next or "") else error.next
            raise
        finally:
            upload.discard()


def _encode_frame(frame: Any, join_on: str) -> bytes:
    """Encode a frame as CSV, including its index if that is called `join_on`."""
    if not hasattr(frame, "columns"):
        raise VerticalTaskError(f"Pass a data frame or a path, not {type(frame).__name__}.")
    if join_on not in frame.columns and join_on in getattr(
        getattr(frame, "index", None), "names", ()
    ):
        frame = frame.reset_index(join_on)
    if len(set(names := list(map(str, frame.columns)))) < len(names):
        raise VerticalTaskError("The column names of the frame must be unique.")
    columns = [map(_format_cell, frame[name].to_list()) for name in frame.columns]
    return _lines([names, *zip(*columns, strict=True)])


def _format_cell(value: object) -> str:
    if isinstance(value, float) and value.is_integer():
        # One missing value turns integer identifiers into floats, and "7.0" would not match "7".
        return str(int(value))
    return "" if not isinstance(value, str) and str(value) in MISSING_STRINGS else str(value)


def _parse_labels(classes: Sequence[str]) -> Mapping[str, object]:
    """Map class labels to booleans or integers if they all spell one, and otherwise to
    themselves.
    """
    if set(classes) == {"False", "True"}:
        return {"False": False, "True": True}
    are_integers = all(
        label.removeprefix("-").isdecimal() and str(int(label)) == label for label in classes
    )
    return {label: int(label) if are_integers else label for label in classes}


@contextmanager
def _translate_errors() -> Iterator[None]:
    try:
        yield
    except click.BadParameter as error:
        raise VerticalTaskError(f"{error.message}.") from None
    except ControlError as error:
        if doubts := list_doubts([error.sentence]):
            raise VerticalTaskError("\n".join(describe_mappings(doubts))) from None
        raise (TimeoutError if error.exit == Exit.TIMEOUT else VerticalTaskError)(
            _format_message(error.sentence, error.next)
        ) from None


def _format_message(problem: str, remedy: str | None) -> str:
    return escape_unprintable(append_next_step(problem, remedy))


def _report(*lines: str) -> None:
    for line in lines:
        print(escape_unprintable(adapt_commands(line)), file=sys.stderr)
