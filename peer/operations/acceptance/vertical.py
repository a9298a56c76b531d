"""The offer of a table for vertical learning, and the creation and acceptance of such tasks."""

from __future__ import annotations

import asyncio
import secrets
import shlex
from collections.abc import AsyncIterator, Iterator, Mapping, Sequence
from contextlib import asynccontextmanager, contextmanager
from shlex import quote
from typing import TYPE_CHECKING, Any

from msgspec.structs import replace

from protocol.membership.identity import PeerId
from protocol.vertical import VERTICAL, JoinRule, TableOffer
from protocol.wire import WireError

from ...core.events import ExtensionCommand
from ...core.tasks.owner_decision import OwnerDecision
from ...core.vertical.coordinator import VerticalCoordinator
from ...core.vertical.jobs import CheckTable, InspectTable
from ...core.vertical.stored_state import TableSettings, VerticalTask, VerticalTerms
from ...core.vertical.task_builder import TableInspection, build_offer, build_task
from ...core.vertical.task_summary import OFFER_DISCLOSURE
from ...home.dataset_mappings import WantedColumn, is_number_or_missing, list_recodes
from ...learning.errors import DataError, describe_os_error
from ...learning.suspect_cells import KEEP, OUTLIERS_KEY_SUFFIX
from ...schemas.vertical_requests import (
    JoinedTable,
    NewTableOffer,
    NewVerticalTask,
    OfferedTable,
    VerticalAcceptance,
    VerticalDeparture,
    VerticalSource,
)
from ...tabular.mapping.column_names import split_key
from ...text.errors import ControlError, Exit
from ...text.reading_doubt import format_map_options, list_doubts, require_answers
from ...text.user_messages import UserMessage, add_hint, suggest_options
from ...vertical.table_copies import copy_if_uploaded, delete_unused_copies
from ..commands import note_restriction, resolve_peer, submit_command

if TYPE_CHECKING:
    from ...daemon.process_lifecycle import Daemon


class VerticalOperations:
    """Validates an owner's tables and terms, and hands them to the core."""

    def __init__(self, daemon: Daemon) -> None:
        self._daemon = daemon
        self._copies_lock = asyncio.Lock()

    @property
    def coordinator(self) -> VerticalCoordinator:
        return self._daemon.node.extensions.get(VerticalCoordinator)

    async def offer(self, body: NewTableOffer) -> OfferedTable:
        """Offer a table to another device. Raises ControlError."""
        body = self.resolve_dataset(body)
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
        with translate_errors():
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

    async def create(self, body: NewVerticalTask) -> Mapping[str, Any]:
        """Create a task that this device leads. Raises ControlError."""
        body = self.resolve_dataset(body)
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
            for task in self.coordinator.tasks.values()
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
        with translate_errors():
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
                    await self.submit("leave", namesake, erase=True)
                await self.submit(
                    "accept",
                    task,
                    terms=VerticalTerms(reuse_identifiers=body.reuse_identifiers),
                    table=table,
                )
        return self.coordinator.describe(task) | {"notes": _list_notes(task, inspection)}

    async def accept(self, task: VerticalTask, body: VerticalAcceptance) -> Mapping[str, Any]:
        """Join a task, or change its terms. Raises ControlError."""
        body = self.resolve_dataset(body)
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
            and self.coordinator.describe(task)["reveals_values"]
            and not terms.disclose_values
        ):
            remedy = f"chinwag task accept {quote(task.card.name)} --predictions {terms.predictions} --disclose-values"
            raise ControlError(
                "This table has so few columns that its scores reveal their approximate values.",
                remedy,
                Exit.REFUSED,
            )
        async with self._retain(await self._check_table(task, body, "accept"), body.map) as table:
            return await self.submit("accept", task, terms=terms, table=table)

    async def extend(self, task: VerticalTask, body: VerticalSource) -> Mapping[str, Any]:
        """Train a task on its unused records. Raises ControlError."""
        body = self.resolve_dataset(body)
        if task.decision != OwnerDecision.ACCEPTED:
            raise ControlError(
                "This device has left the task.",
                f"chinwag task accept {quote(task.card.name)}",
                Exit.REFUSED,
            )
        async with self._retain(await self._check_table(task, body, "extend"), body.map) as table:
            return await self.submit("extend", task, table=table)

    async def leave(self, task: VerticalTask, body: VerticalDeparture) -> Mapping[str, Any]:
        """Decline or leave a task."""
        async with self._retain(None, {}):
            status = await self.submit("leave", task, erase=body.erase)
        await note_restriction(self._daemon)
        return status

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
                with translate_errors():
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
                [each.source for each in self.coordinator.list_tables()],
            )

    def resolve_dataset[TableRequest: JoinedTable | VerticalSource](
        self, body: TableRequest
    ) -> TableRequest:
        """Replace the name or id of a dataset in a request body's `source` with the dataset's
        file.
        """
        if not body.source:
            return body
        return replace(body, source=self._daemon.datasets.registry.resolve(body.source))

    def _get_offer(self, name: str) -> tuple[PeerId, TableOffer]:
        if (peer := resolve_peer(self._daemon, name)) not in self.coordinator.offers:
            remedy = f"on {name}, run: chinwag data offer FILE --join-on COLUMN --to {quote(self._daemon.status()['name'])}"
            remedy = UserMessage(remedy, f"on {name}, choose “Offer columns” under My data")
            raise ControlError(
                f"{name} has not offered a table to this device, or is offline.",
                remedy,
                Exit.REFUSED,
            )
        return peer, self.coordinator.offers[peer]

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

    async def submit(self, verb: str, task: VerticalTask, **arguments: Any) -> dict[str, Any]:
        await submit_command(
            self._daemon, ExtensionCommand(VERTICAL, verb, {"task": task, **arguments})
        )
        return self.coordinator.describe(task)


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
def translate_errors() -> Iterator[None]:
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
