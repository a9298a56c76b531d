"""The application of a planned acceptance, and the steps that only tasks need."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from functools import partial
from shlex import quote
from typing import TYPE_CHECKING

import msgspec

from protocol.cards.task_revisions import extend_task
from protocol.custom_models.messages import CLUSTER_NAME, CUSTOM
from protocol.wire import WireError

from ...core.events import AcceptTask, ExtensionCommand, RowsChanged, SetGrant
from ...core.jobs import RowsOpened
from ...daemon.data_sources import build_open_settings, has_chosen_split
from ...daemon.work_history import Work
from ...home.config import TaskTable
from ...home.datasets import WithheldColumns, is_frame
from ...home.withheld_columns import find_withheld_reads, list_local_names
from ...schemas.grant_schemas import AcceptanceOnTerms
from ...schemas.requests import Proposal
from ...text.errors import ControlError, Exit
from ...text.reading_doubt import collect_proofs, list_doubts
from ...text.user_messages import join_messages
from ...worker.requests import (
    CategoriesProposed,
    CheckRows,
    FileExamined,
    FindTimeSplit,
    ProposeCategories,
    RowsChecked,
)
from ..commands import find_summary, note_restriction, send_notice, submit_command
from .data_choice import list_series
from .doubts import require_settled, select_open_doubts
from .planning import AcceptancePlan, plan_consent, refuse

if TYPE_CHECKING:
    from ...daemon.process_lifecycle import Daemon
    from .study_joining import StudyJoined


async def apply_acceptance(
    daemon: Daemon, plan: AcceptancePlan, confirm: Callable[[], None] = lambda: None
) -> RowsOpened | StudyJoined | None:
    """Read the rows, give the consent, and record it under the name of the work.

    Reading takes time, in which the owner or the author may act. `confirm` is therefore called just
    before anything is shared, and raises ControlError if the consent may no longer be given.

    Returns
    -------
    RowsOpened, StudyJoined or None
        The report on the rows. A custom model reads none.

    Raises
    ------
    ControlError
        If the rows do not fit the work.
    """
    report: RowsOpened | StudyJoined | None = None
    confirm = partial(_confirm_columns, daemon, plan, confirm)
    if not isinstance(plan.request, AcceptanceOnTerms):
        from .study_joining import join_study

        report = await join_study(daemon, plan, plan.request, confirm)
    elif plan.work.is_custom:
        await _join_custom_task(daemon, plan, plan.request)
    else:
        report = await _join_built_in_task(daemon, plan, plan.request, confirm)
    daemon.history.note_acceptance(plan.work.id, plan.data.withheld, plan.data.shared)
    if plan.standing is None:
        await note_restriction(daemon)
    return report


def _confirm_columns(daemon: Daemon, plan: AcceptancePlan, confirm: Callable[[], None]) -> None:
    """Call `confirm`, and raise ControlError if a planned column has been withheld meanwhile."""
    confirm()
    data = plan.data
    names = daemon.datasets.registry.load_withheld().names
    added = WithheldColumns.from_names(name for name in names if name not in data.known_withheld)
    has_frame = is_frame(daemon.home.path, plan.require_source())
    reads = find_withheld_reads(
        data.mapping, plan.work.column_names, data.dataset, added, has_frame=has_frame
    )
    columns = [*reads.values(), *added.select(list_series(plan.work, data.dataset, data.mapping))]
    if columns:
        sentence = f"You have withheld {', '.join(columns)} meanwhile, so nothing was changed."
        raise ControlError(sentence, f"accept {plan.work.name} again", Exit.REFUSED)


async def find_proposal(
    daemon: Daemon,
    plan: AcceptancePlan,
    *,
    is_forced: bool = False,
    with_preview: bool = False,
    named: tuple[str, ...] = (),
) -> CategoriesProposed:
    """Return the classes and categories that a planned acceptance could add to the task's card.

    With `is_forced`, they include labels that look like other names for its classes. A rare label
    is included only if it is `named`.
    """
    card = daemon.node.card(plan.work.id)
    source = plan.require_source()
    job = ProposeCategories(card, source, plan.data.mapping, is_forced, with_preview, named)
    found = await daemon.read_file(job)
    # A withheld column is missing in every row, which is no category of this device's.
    kept = [name for name in plan.list_withheld() if list_local_names(plan.data.dataset, name)]
    categories = {name: texts for name, texts in found.categories.items() if name not in kept}
    return msgspec.structs.replace(found, categories=categories)


def plan_table(daemon: Daemon, plan: AcceptancePlan, request: AcceptanceOnTerms) -> TaskTable:
    """Return the data settings with which a task would run. Raises ControlError."""
    work = plan.work
    if work.task is None:
        raise ControlError(f"{work.name} reads no table.", None, Exit.USAGE)
    test = request.test and daemon.datasets.registry.resolve(request.test)
    table = daemon.sources.table(work.id, work.name)
    source = plan.require_source()
    table = daemon.sources.apply_overrides(table, source, plan.data.mapping, test, request.holdout)
    # Validation can score only the rows that a site contributes, because the release rule covers no
    # others. A stored task may hold rows out, and only the owner, who reads the form, ends that.
    may_end_holdout = not (request.split_by or request.split_time or has_chosen_split(table))
    if plan.standing is not None and daemon.tables.has_joined_validation(work.id, work.name):
        may_end_holdout = False
    if work.task.is_validated and may_end_holdout and not work.is_accepted:
        table = msgspec.structs.replace(table, holdout=0.0)
    if work.decision == "offered":
        table = daemon.sources.adopt_dataset_split(daemon.datasets.complete_split(table))
    # The auto model reads the rows without noise, so a task with noise never gets it unasked.
    is_new = not work.is_accepted and plan.earlier.id not in work.ids
    if is_new or (work.task.epsilon and not work.is_accepted):
        is_adaptable = work.task.has_target and work.task.forecast is None and not work.task.epsilon
        is_wanted = plan.standing is None or plan.standing.statement.terms.serves_auto
        default = "auto" if is_adaptable and is_wanted else "shared"
        table = msgspec.structs.replace(table, default_use=default)
    return table


async def _join_custom_task(
    daemon: Daemon, plan: AcceptancePlan, request: AcceptanceOnTerms
) -> None:
    try:
        CLUSTER_NAME.check(request.cluster or "", "cluster")
    except WireError as error:
        raise ControlError(f"Invalid {error}.", None, Exit.USAGE) from None
    task = plan.work.id
    if request.terms is not None or plan.consent.grant != daemon.node.get_terms(task):
        await submit_command(daemon, SetGrant(task, plan.consent.grant, True))
    arguments = {"task": task, "value": request.cluster}
    await submit_command(daemon, ExtensionCommand(CUSTOM, "accept", arguments))


async def _join_built_in_task(
    daemon: Daemon, plan: AcceptancePlan, request: AcceptanceOnTerms, confirm: Callable[[], None]
) -> RowsOpened:
    work = plan.work
    _check_split(plan, request)
    before = daemon.sources.find_table(work.id, work.name) or TaskTable()
    planned = plan_table(daemon, plan, request)
    if time_axis := await _find_default_time_split(daemon, plan, request, planned):
        planned = msgspec.structs.replace(planned, split_time=time_axis)
    table = request.apply(planned, find_summary(daemon, work.id))
    if plan.standing is not None and (table.test or table.sample_weight):
        raise refuse("this device has a test file or row weights for a task of this name")
    if not work.is_accepted and request.sample_weight is None:
        _check_inherited_weights(plan, table)
    source = plan.require_source()
    parent = plan.data.dataset if is_frame(daemon.home.path, source) else None
    if parent is not None:
        await daemon.datasets.adopt_frame(source, parent)
    proposal = request.proposal or Proposal()
    has_proposal = bool(proposal.classes or proposal.categories)
    has_new_reading = plan.data.is_moved or plan.data.mapping != plan.earlier.mapping
    if has_proposal or (work.is_accepted and has_new_reading):
        # A proposal is sent before the trial, and a running task trains on the rows of a trial.
        # Neither can be taken back, so every refusal must come first.
        check = partial(_check_rows, daemon, plan, proposal)
        table, _ = await _read_settled_rows(plan, table, check)
    if has_proposal:
        confirm()
        arguments = {"classes": proposal.classes, "categories": proposal.categories}
        await send_notice(daemon, "propose", work.id, **arguments)
        work = _find_extension(daemon, plan)

    table, report = await _read_settled_rows(plan, table, partial(daemon.try_rows, work.id))
    planned = msgspec.structs.replace(planned, map=table.map)
    if time_axis:
        note = f"The rows form a time series in {time_axis}, so the latest ones are the test rows."
        report = msgspec.structs.replace(report, notes=[*report.notes, note])
    summary = find_summary(daemon, work.id)
    ignored = report.ignored_columns
    is_author = summary["author"] == daemon.identity.peer.hex()
    if ignored and not is_author and not daemon.sources.has_table(work.id, work.name):
        report = msgspec.structs.replace(report, notes=[*report.notes, ignored])
    if request.cluster not in (None, summary.get("cluster", "")):
        await send_notice(daemon, "declare", work.id, cluster=request.cluster or None)

    # Nothing is awaited from here until the consent is given, so that it fits the present state.
    work = _find_extension(daemon, plan)
    if request.caller == "fit" and not work.is_accepted:
        raise refuse(f"you have left {work.name} meanwhile")
    confirm()
    grant = plan_consent(daemon, work, request, plan.standing).grant
    daemon.datasets.withhold(source, plan.list_withheld())
    if parent is not None:
        daemon.datasets.withhold(parent.source, plan.list_withheld())
    table = request.apply(planned, find_summary(daemon, work.id))
    daemon.tables.save(work.id, work.name, before, table)
    if not work.is_accepted or request.at_once:
        await submit_command(daemon, AcceptTask(work.id, request.at_once, grant))
        return report
    if request.terms is not None:
        await submit_command(daemon, SetGrant(work.id, grant))
    await submit_command(daemon, RowsChanged(work.id))
    return report


async def _find_default_time_split(
    daemon: Daemon, plan: AcceptancePlan, request: AcceptanceOnTerms, table: TaskTable
) -> str | None:
    """Return the column by whose latest rows a newly accepted task is tested, if its file is a log.

    Random test rows of a log resemble their neighbours, and can give a score that later rows never
    reach. Only the first task on a file chooses, because a later one must keep the same test rows.
    """
    task = plan.work.task
    assert task is not None
    if not task.has_target or task.epsilon or task.forecast or plan.work.decision != "offered":
        return None
    source = plan.require_source()
    has_choice = request.split_by or request.split_time is not None or has_chosen_split(table)
    if has_choice or daemon.sources.list_tables(source) or is_frame(daemon.home.path, source):
        return None
    target = table.map.get(task.target.name, task.target.name)
    found: FileExamined = await daemon.read_file(FindTimeSplit(source, target))
    return found.time_axis


def _find_extension(daemon: Daemon, plan: AcceptancePlan) -> Work:
    """Return the planned task with the classes and categories that members have added meanwhile.

    Raises ControlError if its author has revised it instead.
    """
    work = daemon.history.find_work(plan.work.id)
    # Members' extensions are newer than the author's card, so only older ids reveal a revision.
    newest_first = [work.ids[0], *work.ids[2:]]
    older = newest_first[newest_first.index(work.original_id) + 1 :]
    is_linked_later = set(older) - set(plan.work.ids)
    if work.is_accepted or (work.original_id == plan.work.original_id and not is_linked_later):
        return work
    command = f"chinwag task accept {work.id.hex()[:8]}"
    raise ControlError(f"Its author has revised {work.name}.", command, Exit.REFUSED)


async def _check_rows(
    daemon: Daemon, plan: AcceptancePlan, proposal: Proposal, table: TaskTable
) -> RowsChecked:
    """Read the rows as the task would after the proposal, and share nothing."""
    work = plan.work
    assert work.task is not None
    try:
        task = extend_task(work.task, proposal.classes, proposal.categories)
    except WireError as error:
        sentence = f"{work.name} has no room for this device's categories ({error})."
        raise ControlError(sentence, "accept it with --no-propose", Exit.REFUSED) from None
    first_id = [work.id, *daemon.node.lineage.list_former(work.id)][-1]
    settings = build_open_settings(table, daemon.identity.peer, first_id, daemon.home.path)
    is_new_source = not work.is_accepted or plan.data.is_moved
    job = CheckRows(task, settings, daemon.sources.load_tree_limits(), is_new_source)
    return await daemon.read_file(job)


async def _read_settled_rows[R: (RowsOpened, RowsChecked)](
    plan: AcceptancePlan, table: TaskTable, read: Callable[[TaskTable], Awaitable[R]]
) -> tuple[TaskTable, R]:
    """Return the settings with every reading that the file proves, and the report on its rows.

    Raises ControlError if the rows may not be shared, for example because a doubt is open.
    """
    while True:
        with _name_withheld_columns(plan):
            report = await read(table)
        doubts = list_doubts(report.notes)
        proofs = collect_proofs(select_open_doubts(plan, doubts))
        if proofs.items() <= table.map.items():
            break
        table = msgspec.structs.replace(table, map=table.map | proofs)
    require_settled(plan, doubts)
    if plan.standing is not None and report.is_partly_labelled:
        raise refuse(
            "it has several targets and your rows are only partly labelled, so it can reveal single rows"
        )
    return table, report


@contextmanager
def _name_withheld_columns(plan: AcceptancePlan) -> Iterator[None]:
    """Add the withheld columns to an error about rows that do not fit."""
    try:
        yield
    except ControlError as error:
        if not plan.data.withheld or error.exit != Exit.SCHEMA:
            raise
        statement = f"You withhold {', '.join(plan.data.withheld)}."
        raise ControlError(
            join_messages(error.sentence, statement), error.next, error.exit
        ) from None


def _check_inherited_weights(plan: AcceptancePlan, table: TaskTable) -> None:
    """Raise ControlError if a task would inherit sample weights from a withheld column."""
    column = table.sample_weight
    if column and column in plan.data.known_withheld:
        sentence = f"{plan.work.name} would weight its rows by {column}, which you withhold."
        command = f"chinwag task accept {quote(plan.work.name)} --sample-weight"
        remedy = f"{command} ''   or, to share it: {command} {quote(column)}"
        raise ControlError(sentence, remedy, Exit.REFUSED)


def _check_split(plan: AcceptancePlan, request: AcceptanceOnTerms) -> None:
    """Raise ControlError if the options on test rows and weights do not suit a task."""
    if request.holdout is not None and not 0 <= request.holdout < 1:
        sentence = "holdout must be a fraction of the rows: at least 0 and less than 1."
        raise ControlError(sentence, None, Exit.USAGE)
    if plan.work.task is None or plan.work.task.forecast is None:
        return
    if request.test or request.holdout is not None or request.split_by or request.split_time:
        sentence = "A forecast always holds out the latest readings."
        raise ControlError(sentence, "leave out the options on test rows", Exit.USAGE)
    if request.sample_weight:
        raise ControlError("A forecast does not support sample weights.", None, Exit.USAGE)
