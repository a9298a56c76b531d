"""REST endpoints for vertical tasks, which join the columns of several devices. `GET /status`
reports their state.
"""

from __future__ import annotations

import asyncio
import math
import secrets
import shlex
from collections.abc import AsyncIterator, Iterator, Mapping, Sequence
from contextlib import asynccontextmanager, contextmanager
from datetime import date, timedelta
from pathlib import Path
from shlex import quote
from typing import TYPE_CHECKING, Annotated, Any, Final, Literal

import msgspec
from msgspec import Meta
from msgspec.structs import replace
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from protocol.membership.identity import PeerId
from protocol.vertical import MAX_PARTIES, VERTICAL, JoinRule, TableOffer
from protocol.wire import WireError

from ...core.events import ExtensionCommand
from ...core.tasks.owner_decision import OwnerDecision
from ...core.vertical.coordinator import VerticalCoordinator
from ...core.vertical.jobs import CheckTable, InspectTable, StartPrediction, WritePredictions
from ...core.vertical.stored_state import TableSettings, VerticalTask, VerticalTerms
from ...core.vertical.task_builder import TableInspection, build_offer, build_task
from ...core.vertical.task_summary import OFFER_DISCLOSURE
from ...home.dataset_mappings import WantedColumn, is_number_or_missing, list_recodes
from ...learning.errors import DataError, describe_os_error
from ...learning.suspect_cells import KEEP, OUTLIERS_KEY_SUFFIX
from ...operations.commands import note_restriction, resolve_peer, submit_command
from ...schemas.requests import RequestModel
from ...schemas.responses import ResponseModel, VerticalTaskStatus
from ...schemas.responses.vertical import JointPredictions
from ...tabular.mapping.column_names import split_key
from ...text.errors import ControlError, Exit, NotFound
from ...text.reading_doubt import format_map_options, list_doubts, require_answers
from ...text.user_messages import UserMessage, add_hint, get_plain_text, suggest_options
from ...vertical.protocol_generators import CURRENT_DAY
from ...vertical.table_copies import copy_if_uploaded, delete_unused_copies
from ..routing import json_route, parse_query
from .models import BINARY, MAX_NOTES, receive_named_file, send_file
from .uploads import UploadQuery

if TYPE_CHECKING:
    from ...daemon.process_lifecycle import Daemon

POLL_S: Final = 0.01

MAX_COMPONENTS: Final = 8
"""Maximum number of principal components, which keeps the largest prediction within the response
size limit.
"""


class JoinedTable(RequestModel, frozen=True, kw_only=True):
    """Request fields that select a local table for vertical federated learning, and the column
    (`join_on`) that matches rows across devices.

    `source` is a file, or the name or id of a dataset. With `bucket_s`, rows are matched by time
    intervals of that many seconds. `map` says how cells of numeric columns are read, and answers
    doubts. `share` names the columns to read although this device withholds them. With
    `is_dry_run`, the table is only validated.
    """

    source: str
    join_on: str
    id_kind: Literal["text", "exact", "integer"] | None = None
    bucket_s: Annotated[int, Meta(ge=1, le=2**25)] | None = None
    timezone: str | None = None
    duplicates: Literal["first", "last", "mean"] | None = None
    drop: tuple[str, ...] = ()
    kinds: dict[str, str] = msgspec.field(default_factory=dict)
    map: dict[str, str] = msgspec.field(default_factory=dict)
    share: tuple[str, ...] = ()
    is_dry_run: bool = False

    def choose_rule(self, default: JoinRule) -> JoinRule:
        if self.bucket_s and self.id_kind:
            raise ControlError(
                "A join is either by time or by identifier.",
                "give either --bucket or --id-kind",
                Exit.USAGE,
            )
        if self.bucket_s:
            return JoinRule("time", self.bucket_s)
        if self.id_kind:
            return JoinRule(self.id_kind, 0)
        return default


class NewTableOffer(JoinedTable, frozen=True, kw_only=True):
    """A request to offer a local table's columns to another device (`to`) for vertical federated
    learning.
    """

    to: str


class NewVerticalTask(JoinedTable, frozen=True, kw_only=True):
    """A request to create a vertical federated learning task from a local table and the tables
    offered by the devices in `partners`.

    `size` is the number of components if the model is PCA.
    """

    name: Annotated[str, Meta(pattern="^[^/]+$")]
    partners: Annotated[tuple[str, ...], Meta(min_length=1, max_length=MAX_PARTIES - 1)]
    about: str = ""
    target: str | None = None
    model: Literal["ridge", "ridge-classifier", "lda", "pca"] | None = None
    splines: bool = False
    size: Annotated[int, Meta(ge=1, le=MAX_COMPONENTS)] = 2
    alpha: Annotated[float, Meta(ge=0, le=1e6)] | None = None
    reuse_identifiers: bool = False


class VerticalSource(RequestModel, frozen=True):
    """A request that selects the file or dataset of an existing vertical task. Omitted fields keep
    the task's current settings. `share` names the columns to read although this device withholds
    them.
    """

    source: str | None = None
    timezone: str | None = None
    duplicates: Literal["first", "last", "mean"] | None = None
    map: dict[str, str] = msgspec.field(default_factory=dict)
    share: tuple[str, ...] = ()

    def apply_to(self, table: TableSettings) -> TableSettings:
        if self.source and self.source != table.source:
            table = replace(table, source=self.source, original="")
        return replace(
            table,
            timezone=self.timezone or table.timezone,
            duplicates=self.duplicates or table.duplicates,
            map=table.map | self.map,
        )


class PredictionRows(VerticalSource, frozen=True):
    """A request to predict the rows of a local file. `probabilities` adds a column for each
    class. The columns `keep_outliers` are predicted even far from the training rows.
    """

    probabilities: bool = False
    keep_outliers: tuple[str, ...] = ()


class VerticalAcceptance(VerticalSource, frozen=True):
    """A request to join a vertical task, with the owner's permissions, such as how many prediction
    requests to answer.

    An omitted permission keeps its current value. All are initially denied.
    """

    predictions: Annotated[str, Meta(pattern="^(never|ask|[1-9][0-9]{0,8}/day)$")] | None = None
    disclose_values: bool | None = None
    reuse_identifiers: bool | None = None


class PredictionApproval(RequestModel, frozen=True):
    """The owner's approval of another device's prediction request in a vertical task. `digest`
    identifies the pending request.

    If `approve` is false, the request is declined.
    """

    digest: str
    approve: bool = True


class VerticalDeparture(RequestModel, frozen=True):
    erase: bool = False


class OfferedTable(ResponseModel, frozen=True):
    columns: list[str]
    rows: int
    width: int
    disclosure: str
    notes: list[str]

    key_order = "columns rows width notes"


def routes(daemon: Daemon) -> list[Route]:
    api, task, status = VerticalApi(daemon), "/vertical/tasks/{id}", VerticalTaskStatus
    return [
        json_route("POST", "/vertical/offers", api.offer, command="chinwag data offer"),
        json_route("POST", "/vertical/tasks", api.create, status, command="chinwag task new"),
        json_route("POST", f"{task}/accept", api.accept, status, command="chinwag task accept"),
        json_route("POST", f"{task}/answer", api.answer, status, command="chinwag task answer"),
        json_route("POST", f"{task}/extend", api.extend, status, command="chinwag task extend"),
        json_route("POST", f"{task}/leave", api.leave, status, command="chinwag leave"),
        json_route("POST", f"{task}/predict", api.predict, command="chinwag predict"),
        json_route(
            "POST",
            f"{task}/predict/file",
            api.predict_file,
            "text/csv",
            takes=BINARY,
            query=UploadQuery,
            command="chinwag predict",
        ),
    ]


class VerticalApi:
    """The REST endpoints for vertical federated learning, in which devices hold different features
    of the same entities.
    """

    def __init__(self, daemon: Daemon) -> None:
        self._daemon = daemon
        self._copies_lock = asyncio.Lock()

    @property
    def _coordinator(self) -> VerticalCoordinator:
        return self._daemon.node.extensions.get(VerticalCoordinator)

    async def offer(self, request: Request, body: NewTableOffer) -> OfferedTable:
        """Offer a local table to another device for vertical learning. That device learns only the
        column names and the feature count.
        """
        body = self._resolve_dataset(body)
        to, join = resolve_peer(self._daemon, body.to), body.choose_rule(JoinRule("text", 0))
        inspection = await self._inspect(body, join)
        if inspection.has_padded_identifiers and body.id_kind is None:
            # As text, 004711 would not match the other table's 4711.
            join = JoinRule("integer", 0)
            inspection = await self._inspect(body, join)
            note = add_hint(
                f"{body.join_on} is compared as a number, without leading zeros or decimals.",
                "To keep them, use --id-kind text.",
            )
            inspection = replace(inspection, notes=(*inspection.notes, note))
        command = ["data", "offer", body.source, "--join-on", body.join_on, "--to", body.to]
        _require_settled(inspection.table, inspection.notes, body.map, command)
        with _translate_errors():
            offer = build_offer(inspection, join)
        if not body.is_dry_run:
            async with self._retain(offer.table, body.map) as table:
                await submit_command(
                    self._daemon,
                    ExtensionCommand(
                        VERTICAL, "offer", {"to": to, "offer": replace(offer, table=table)}
                    ),
                )
        return OfferedTable(
            columns=list(inspection.table.columns),
            rows=inspection.rows,
            width=inspection.width,
            disclosure=OFFER_DISCLOSURE,
            notes=list(inspection.notes),
        )

    async def create(self, request: Request, body: NewVerticalTask) -> Mapping[str, Any]:
        """Create a vertical learning task that this device coordinates. It replaces an untrained
        task of the same name.
        """
        body = self._resolve_dataset(body)
        if (body.model == "pca") == (body.target is not None):
            raise ControlError(
                "Every model needs a target, except for pca, which has none.",
                suggest_options("add or remove --target", "add or remove the target", "target"),
                Exit.USAGE,
            )
        offers = dict(map(self._get_offer, body.partners))
        rules = {body.choose_rule(offer.join) for offer in offers.values()}
        if {rule.kind for rule in rules} == {"text", "integer"}:
            rules = {JoinRule("text", 0)}  # Every table can be compared as text.
        join = rules.pop()
        if rules or any(
            (offer.join.kind == "time") != (join.kind == "time") for offer in offers.values()
        ):
            raise ControlError(
                "The tables are to be joined in different ways.",
                suggest_options(
                    "use the same --bucket or --id-kind for all",
                    "join all tables in the same way",
                    "bucket",
                ),
                Exit.USAGE,
            )
        try:
            inspection = await self._inspect(body, join, body.target, body.model)
        except ControlError:
            if join.kind != "integer" or body.id_kind is not None:
                raise
            join = JoinRule("text", 0)  # This table may have identifiers that are not integers.
            inspection = await self._inspect(body, join, body.target, body.model)
            note = f"Not all values of {body.join_on} are integers, so identifiers are compared as text, including any leading zeros."
            inspection = replace(inspection, notes=(*inspection.notes, note))
        namesakes = [
            task
            for task in self._coordinator.tasks.values()
            if task.card.name == body.name and task.decision != OwnerDecision.LEFT
        ]
        if any(
            task.report.get("batches") or not task.is_lead for task in namesakes
        ) or body.name in (t["name"] for t in self._daemon.tasks()):
            raise ControlError(
                f"There is already a task called {body.name}.", "choose another name", Exit.USAGE
            )
        command = ["task", "new", body.name, "--data", body.source, "--join-on", body.join_on]
        command += ["--with", ",".join(body.partners)]
        command += ["--model", "pca"] if body.target is None else ["--target", body.target]
        _require_settled(inspection.table, inspection.notes, body.map, command)
        options = {
            name: getattr(body, name)
            for name in ("name", "about", "model", "splines", "size", "alpha")
        }
        with _translate_errors():
            task = build_task(
                self._daemon.identity.peer,
                inspection,
                offers,
                join,
                secrets.token_bytes(16),
                **options,
            )
        if not body.is_dry_run:
            async with self._retain(task.table, body.map) as table:
                for namesake in namesakes:
                    await self._submit("leave", namesake, erase=True)
                await self._submit(
                    "accept",
                    task,
                    terms=VerticalTerms(reuse_identifiers=body.reuse_identifiers),
                    table=table,
                )
        return self._coordinator.describe(task) | {"notes": _list_notes(task, inspection)}

    async def accept(self, request: Request, body: VerticalAcceptance) -> Mapping[str, Any]:
        """Join a vertical learning task, or change the owner's permissions for it. Training that
        has failed is tried again.
        """
        body = self._resolve_dataset(body)
        task = self._resolve(request)
        changes = {
            name: value
            for name in VerticalTerms.__struct_fields__
            if (value := getattr(body, name)) is not None
        }
        terms = replace(task.terms, **changes)
        if task.report.get("is_erased"):
            raise ControlError(
                "This task was erased from this device.", "create a new task", Exit.REFUSED
            )
        if (
            terms.predictions != "never"
            and self._coordinator.describe(task)["reveals_values"]
            and not terms.disclose_values
        ):
            remedy = f"chinwag task accept {quote(task.card.name)} --predictions {terms.predictions} --disclose-values"
            raise ControlError(
                "This table has so few columns that its scores reveal their approximate values.",
                remedy,
                Exit.REFUSED,
            )
        async with self._retain(await self._check_table(task, body, "accept"), body.map) as table:
            return await self._submit("accept", task, terms=terms, table=table)

    async def answer(self, request: Request, body: PredictionApproval) -> Mapping[str, Any]:
        """Approve or decline another device's pending prediction request in a vertical task.

        Partial predictions are sent when that device asks again.
        """
        task = self._resolve(request)
        if body.digest != task.report.get("request", {}).get("digest"):
            raise ControlError(
                "This request is no longer waiting for an answer.", "chinwag status", Exit.REFUSED
            )
        return await self._submit("approve", task, digest=body.digest if body.approve else "")

    async def extend(self, request: Request, body: VerticalSource) -> Mapping[str, Any]:
        """Continue training a vertical task on the records that all parties hold and that have not
        been used yet.
        """
        body = self._resolve_dataset(body)
        task = self._resolve(request, as_lead=True)
        if task.decision != OwnerDecision.ACCEPTED:
            raise ControlError(
                "This device has left the task.",
                f"chinwag task accept {quote(task.card.name)}",
                Exit.REFUSED,
            )
        async with self._retain(await self._check_table(task, body, "extend"), body.map) as table:
            return await self._submit("extend", task, table=table)

    async def leave(self, request: Request, body: VerticalDeparture) -> Mapping[str, Any]:
        """Decline or leave a vertical task.

        This stops joint predictions, but statistics already sent to the task's creator remain
        there.
        """
        async with self._retain(None, {}):
            status = await self._submit("leave", self._resolve(request), erase=body.erase)
        await note_restriction(self._daemon)
        return status

    async def predict(self, request: Request, body: PredictionRows) -> JointPredictions:
        """Predict the rows of a local file with a vertical federated model. Rows that another party
        does not score use the local model.
        """
        body = self._resolve_dataset(body)
        task = self._resolve(request, as_lead=True)
        if body.probabilities and not task.table.classes:
            raise ControlError(
                f"The model of {task.card.name} has no classes.",
                "leave out --probabilities",
                Exit.USAGE,
            )
        numeric = [name for name in task.table.numeric_columns if name != task.table.target]
        for name in set(body.keep_outliers).difference(numeric):
            sentence = f"This device has no numeric input {name!r} in {task.card.name}."
            remedy = f"name one of {', '.join(numeric)}" if numeric else None
            raise ControlError(sentence, remedy, Exit.USAGE)
        return await self._predict(task, body)

    async def predict_file(self, request: Request) -> Response:
        """Return the uploaded table as CSV with the predictions of a vertical federated model
        appended, and delete the upload.

        The X-Chinwag-Result header holds JSON with the numbers of `rows` and `joint_rows`, and
        `notes` that explain any fallback.
        """
        task = self._resolve(request, as_lead=True)
        query = parse_query(request, UploadQuery)
        async with receive_named_file(self._daemon, request, query.name) as upload:
            source = upload + query.selector
            result = await self._predict(
                task, PredictionRows(source, probabilities=bool(task.table.classes))
            )
            job = WritePredictions(source, task.table.join_on, f"{upload}.json", f"{upload}.csv")
            with _translate_errors():
                await asyncio.to_thread(
                    Path(job.predictions).write_bytes, msgspec.json.encode(result, enc_hook=str)
                )
            written = await self._daemon.read_file(job)
            notes = [get_plain_text(note) for note in result.notes[-MAX_NOTES:]]
            summary = {
                "rows": written.rows,
                "joint_rows": result.joint_rows,
                "refused": result.refused,
                "notes": notes,
            }
            return await send_file(Path(job.out), "text/csv", summary)

    async def _predict(self, task: VerticalTask, body: PredictionRows) -> JointPredictions:
        if not task.report.get("batches"):
            raise ControlError(
                f"The task {task.card.name} has no model.", "chinwag status", Exit.FAILED
            )
        coordinator, run_id = self._coordinator, secrets.token_hex(8)
        try:
            start = StartPrediction(body.apply_to(task.table), body.keep_outliers)
            await self._submit("predict", task, run_id=run_id, start=start)
            while (result := coordinator.predictions[run_id]) is None:
                if coordinator is not self._coordinator:
                    raise ControlError("This device has joined another network.", None, Exit.FAILED)
                await asyncio.sleep(POLL_S)
        finally:
            coordinator.predictions.pop(run_id, None)
        outcome = result.outcome
        if outcome.error:
            raise ControlError(outcome.error, outcome.next, Exit.SCHEMA)
        outputs = result.arrays["outputs"].tolist()
        columns, rows = await asyncio.to_thread(
            _tabulate, task, outputs, result.arrays["is_joint"].tolist(), body.probabilities
        )
        days = result.arrays["scored_on"]
        if (days != CURRENT_DAY).any():
            columns.append("scored_on")
            for row, day in zip(rows, days.tolist(), strict=True):
                row.append("" if day == CURRENT_DAY else str(date(1970, 1, 1) + timedelta(day)))
        joint_rows = int(result.arrays["is_joint"].sum())
        return JointPredictions(
            columns=columns,
            rows=rows,
            joint_rows=joint_rows,
            refused=sum(math.isnan(output[0]) for output in outputs),
            classes=list(task.table.classes),
            notes=list(outcome.notes),
            next=outcome.next,
        )

    @asynccontextmanager
    async def _retain(
        self, table: TableSettings | None, answers: Mapping[str, str]
    ) -> AsyncIterator[TableSettings | None]:
        """Yield `table` with a source that later uploads do not affect, and afterwards delete the
        copies that nothing reads. The table's dataset remembers the `answers`.
        """
        home = self._daemon.home.path
        async with self._copies_lock:  # A new copy looks unused until its offer or task is stored.
            if table is not None:
                with _translate_errors():
                    copy = await asyncio.to_thread(copy_if_uploaded, home, table.source)
                if copy != table.source:
                    table = replace(table, source=copy, original=table.source)
                elif (
                    not table.original and self._daemon.datasets.registry.find(table.source) is None
                ):
                    # If a dataset used to read this file, the table would otherwise follow that
                    # dataset to its new one.
                    await self._daemon.datasets.register([table.source])
                columns = [WantedColumn(name, True) for name in table.numeric_columns]
                source = table.original or table.source
                self._daemon.datasets.remember_mapping(source, answers, columns)
            yield table
            await asyncio.to_thread(
                delete_unused_copies,
                home,
                [each.source for each in self._coordinator.list_tables()],
            )

    def _resolve_dataset[TableRequest: JoinedTable | VerticalSource](
        self, body: TableRequest
    ) -> TableRequest:
        """Replace the name or id of a dataset in a request body's `source` with the dataset's
        file.
        """
        if not body.source:
            return body
        return replace(body, source=self._daemon.datasets.registry.resolve(body.source))

    def _resolve(self, request: Request, *, as_lead: bool = False) -> VerticalTask:
        task = next(
            (
                task
                for task in self._coordinator.tasks.values()
                if task.id.hex() == request.path_params["id"]
            ),
            None,
        )
        if task is None:
            raise NotFound("No vertical task has this id.", "chinwag status")
        if as_lead and not task.is_lead:
            raise ControlError(
                f"Only the device that created {task.card.name} has its model.",
                "run this command there",
                Exit.REFUSED,
            )
        return task

    def _get_offer(self, name: str) -> tuple[PeerId, TableOffer]:
        if (peer := resolve_peer(self._daemon, name)) not in self._coordinator.offers:
            remedy = f"on {name}, run: chinwag data offer FILE --join-on COLUMN --to {quote(self._daemon.status()['name'])}"
            remedy = UserMessage(remedy, f"on {name}, choose “Offer columns” under My data")
            raise ControlError(
                f"{name} has not offered a table to this device, or is offline.",
                remedy,
                Exit.REFUSED,
            )
        return peer, self._coordinator.offers[peer]

    async def _inspect(
        self, body: JoinedTable, join: JoinRule, target: str | None = None, model: str | None = None
    ) -> TableInspection:
        mapping = self._load_saved_readings(body.source) | body.map
        table = TableSettings(
            body.source, body.join_on, body.timezone, body.duplicates, target=target, map=mapping
        )
        dataset = await self._daemon.datasets.inspect(body.source, selects_columns=True)
        withheld = self._list_withheld(() if dataset is None else dataset.columns, body.share)
        for name in set(withheld).intersection([body.join_on, target]):
            sentence = f"The task needs the column {name}, which you withhold."
            raise ControlError(sentence, f"add --map {quote(f'{name}={name}')}", Exit.REFUSED)
        job = InspectTable(table, join.encode(), model, (*body.drop, *withheld), body.kinds)
        return (await self._daemon.read_file(job)).inspection

    def _list_withheld(self, columns: Sequence[str], share: Sequence[str]) -> list[str]:
        withheld = self._daemon.datasets.registry.load_withheld().select(columns)
        return [name for name in withheld if name not in share]

    def _require_shared(self, task: VerticalTask, body: VerticalSource, verb: str) -> None:
        """Raise ControlError if a task would begin to read a withheld column. Its card fixes the
        columns, so it cannot go on without one.
        """
        withheld = self._list_withheld(task.table.read_columns, body.share)
        if not withheld:
            return
        name = task.card.name
        options = shlex.join(f"--map={column}={column}" for column in withheld)
        sentence = (
            f"{name} would read {', '.join(withheld)}, which you withhold. To share that with this task, "
            f"run `chinwag task {verb} {quote(name)} {options}`. Otherwise the task must be created again."
        )
        remedy = None
        if not task.is_lead:
            table = task.table
            words = ["chinwag", "data", "offer", table.original or table.source]
            lead = self._daemon.node.get_name(task.peers[0])
            remedy = shlex.join([*words, "--join-on", table.join_on, "--to", lead])
        raise ControlError(sentence, remedy, Exit.REFUSED)

    def _load_saved_readings(self, source: str) -> dict[str, str]:
        """Return the readings of cells as numbers or as missing that a source's dataset keeps."""
        dataset = self._daemon.datasets.registry.find(source)
        saved = {} if dataset is None else list_recodes(dataset.mapping)
        return {key: meaning for key, meaning in saved.items() if is_number_or_missing(meaning)}

    async def _check_table(
        self, task: VerticalTask, body: VerticalSource, verb: str
    ) -> TableSettings | None:
        """Validate the table with which a task would go on, and return its settings, or None if
        nothing changes. A table that the task has already read keeps its reading.
        """
        table = body.apply_to(task.table)
        is_new = task.decision == OwnerDecision.OFFERED or table.source != task.table.source
        if is_new or task.decision == OwnerDecision.LEFT:
            self._require_shared(task, body, verb)
        if is_new:
            table = replace(table, map=task.table.map | self._load_saved_readings(table.source))
            table = body.apply_to(table)
        elif table == task.table:
            return None
        checked = await self._daemon.read_file(CheckTable(table, task.card.join.encode()))
        command = ["task", verb, task.card.name, *(["--data", body.source] if body.source else [])]
        _require_settled(table, checked.notes if is_new else (), body.map, command)
        return checked.table

    async def _submit(self, verb: str, task: VerticalTask, **arguments: Any) -> dict[str, Any]:
        await submit_command(
            self._daemon, ExtensionCommand(VERTICAL, verb, {"task": task, **arguments})
        )
        return self._coordinator.describe(task)


def _require_settled(
    table: TableSettings, notes: Sequence[str], given: Mapping[str, str], command: Sequence[str]
) -> None:
    """Raise ControlError if a `given` mapping entry does not apply, or if the notes on a table
    carry a doubt. `command` holds the words of the command that takes the answers.
    """
    names = table.numeric_columns
    for key, meaning in given.items():
        is_kept = key.endswith(OUTLIERS_KEY_SUFFIX) and meaning == KEEP
        if split_key(key, names)[1] is None or not (is_kept or is_number_or_missing(meaning)):
            sentence = (
                f"A vertical task maps only cells of its numeric columns, not {key}={meaning}."
            )
            raise ControlError(sentence, "write COLUMN:CELL=NUMBER or COLUMN:CELL=NA", Exit.USAGE)
    typed = f"{shlex.join(['chinwag', *command])} {format_map_options(given)}"
    require_answers(list_doubts(notes), typed.rstrip())


def _list_notes(task: VerticalTask, inspection: TableInspection) -> list[str]:
    """Return the notes on a new task. A partner's final width is known only after the matching, so
    a class that is too small for its offer is not refused.
    """
    from ...vertical.privacy_checks import compute_min_support, describe_small_classes

    minimum = compute_min_support(max(party.width for party in task.card.parties[1:]))
    problem = describe_small_classes(inspection.class_rows, minimum)
    if problem is None:
        return list(inspection.notes)
    advice = "Training will probably fail: merge these classes, or ask for fewer columns."
    return [*inspection.notes, f"{problem} {advice}"]


@contextmanager
def _translate_errors() -> Iterator[None]:
    try:
        yield
    except DataError as error:
        raise ControlError(error.sentence, error.next, Exit.SCHEMA) from None
    except OSError as error:
        raise ControlError(
            f"The table cannot be stored: {describe_os_error(error)}.",
            "chinwag doctor",
            Exit.FAILED,
        ) from None
    except WireError as error:
        raise ControlError(
            f"This cannot be sent: {error}.", "use shorter, printable names", Exit.USAGE
        ) from None


def _tabulate(
    task: VerticalTask, outputs: list[list[float]], is_joint: list[float], with_probabilities: bool
) -> tuple[list[str], list[list[str | float]]]:
    values: list[list[str | float]]
    if classes := task.table.classes:
        columns = ["prediction", "probability"]
        values = [[classes[row.index(max(row))], round(max(row), 6)] for row in outputs]
        if with_probabilities:
            columns += [f"probability_{label}" for label in classes]
            for cells, row in zip(values, outputs, strict=True):
                cells.extend(round(value, 6) for value in row)
    elif task.card.model == "pca":
        columns = [f"component_{k + 1}" for k in range(task.card.outputs)]
        values = [[round(value, 6) for value in row] for row in outputs]
    else:
        columns, values = ["prediction"], [[*row] for row in outputs]
    rows: list[list[str | float]] = []
    for cells, output, flag in zip(values, outputs, is_joint, strict=True):
        if math.isnan(output[0]):
            rows.append([*[""] * len(cells), "none"])
        else:
            rows.append([*cells, "joint" if flag else "local"])
    return [*columns, "used"], rows
