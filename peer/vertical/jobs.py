"""The worker process's jobs for vertical federated learning: inspecting a local table, and resuming
training or prediction.

`peer/core/vertical/message_routing.py` schedules them.
"""

from __future__ import annotations

import shutil
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import msgspec

from protocol.tensors import Arrays
from protocol.vertical import VERTICAL, JoinRule, VerticalRequest
from protocol.wire import WireError, decode

from ..core.vertical.stored_state import TableSettings, VerticalTask
from ..home.atomic_files import make_private_folder
from ..home.datasets import DatasetRegistry
from ..learning.errors import DataError, describe_os_error
from ..tabular.io.file_validation import source_id, source_label
from ..tabular.io.output_format import write_table
from ..text.user_messages import UserMessage
from .bfv import import_seal
from .feature_party import Partner
from .label_party import Lead
from .prediction_table import append_predictions
from .protocol_generators import Call, StepError, Steps
from .table_loader import inspect_table, load_table

JobOutput = tuple[dict[str, Any], dict[str, Any]]


class VerticalWorker:
    """The executor of vertical learning jobs in the worker process.

    Unfinished computations exist only in its memory, so they are reported as interrupted after a
    restart.
    """

    def __init__(self) -> None:
        self._parties: dict[bytes, Lead | Partner] = {}
        self._runs: dict[str, Steps[JobOutput]] = {}

    def run_job(
        self, job: str, task_id: bytes, settings: Mapping[str, Any], arrays: Arrays
    ) -> JobOutput:
        """Start or resume a vertical federated learning job, and return its output as (arrays,
        metadata).

        A job that is not finished returns a progress report or a request for another party in the
        metadata.
        """
        if job == "vertical.write":
            return {}, {
                "rows": _write_predictions(
                    settings["source"], settings["join_on"], settings["result"], settings["out"]
                )
            }
        if "table" in settings:
            return {}, msgspec.to_builtins(_read_table(job, settings), builtin_types=[UserMessage])
        task = msgspec.msgpack.decode(settings["task"], type=VerticalTask)
        if task_id not in self._parties:
            self._parties[task_id] = (Lead if task.is_lead else Partner)(
                Path(settings["home"], VERTICAL), task
            )
        party = self._parties[task_id]
        party.task, party.names, party.now = task, settings["names"], settings["now"]
        try:
            if "verb" in settings:
                step = next(run := self._run(party, settings))
            elif job in self._runs:
                run, status = self._runs.pop(job), settings["status"]
                if status == "ok":
                    step = run.send(settings.get("payload", b""))
                else:
                    step = run.throw(StepError(status))
            else:
                return {}, {
                    "status": "interrupted",
                    "error": "The trainer was restarted.",
                    "next": "try again",
                }
        except StopIteration as end:
            output: JobOutput = end.value
            return output
        self._runs[job] = run
        return {}, {"call": step._asdict()} if isinstance(step, Call) else {"progress": list(step)}

    def _run(self, party: Lead | Partner, settings: Mapping[str, Any]) -> Steps[JobOutput]:
        """Run the vertical learning operation that `settings` requests, as a generator that returns
        (arrays, metadata).

        Expected errors are reported as a status and a message in the metadata rather than raised.
        """
        facts: dict[str, Any] = {"status": "ok"}
        try:
            if settings["verb"] == "close":
                del self._parties[party.task.id]
                shutil.rmtree(
                    party.files.path if settings["erase"] else party.files.path / "spool",
                    ignore_errors=True,
                )
            elif isinstance(party, Partner):
                facts["payload"] = yield from party.answer(
                    decode(VerticalRequest, settings["request"]), settings["payload"]
                )
            elif settings["verb"] == "predict":
                return (yield from party.predict(msgspec.convert(settings["rows"], TableSettings)))
            else:
                yield from party.train()
        except StepError as error:
            facts = {"status": error.status, "error": error.message, "next": error.remedy}
        except DataError as error:
            facts = {"status": "failed", "error": error.sentence, "next": error.next}
        except WireError as error:
            facts = {
                "status": "failed",
                "error": f"Another device sent an invalid message: {error}.",
                "next": "create a new task",
            }
        except OSError as error:
            facts = {
                "status": "failed",
                "error": f"A file cannot be used: {describe_os_error(error)}.",
                "next": "chinwag doctor",
            }
        if settings["verb"] != "predict":
            facts["report"], party.report = party.report, {}
        return {}, facts


def _write_predictions(source: str, join_on: str, result_path: str, out: str) -> int:
    """Write a table to `out` in its own format, with the predictions from a JSON file appended.
    Return the number of rows.
    """
    return write_table(
        out,
        *append_predictions(
            source, join_on, msgspec.json.decode(Path(result_path).read_bytes()), out, "file"
        ),
    )


def _read_table(job: str, settings: Mapping[str, Any]) -> object:
    """Inspect a local table for vertical federated learning, and return its inferred column types
    and size.

    If `job` is "vertical.check", only verify that the table loads, and return its settings.
    """
    import_seal()
    table = msgspec.convert(settings["table"], TableSettings)
    join = decode(JoinRule, settings["join"])
    dataset = DatasetRegistry(Path(settings["home"])).find(table.source)
    budget = source_id(table.source) if dataset is None else dataset.budget
    table = msgspec.structs.replace(table, dataset=budget, label=source_label(table.source))
    if job == "vertical.check":
        load_table(table, join)
        return table
    inspection = inspect_table(table, join, settings["model"], settings["drop"], settings["kinds"])
    make_private_folder(Path(settings["home"], VERTICAL))
    return inspection


run_job = VerticalWorker().run_job
