"""The jobs that a running peer gives to its trainer, and the data files that they read."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import replace
from typing import Any, Final, NamedTuple, cast

import msgspec

from protocol.cards.local_columns import list_local_columns
from protocol.tensors import Arrays

from ..core.events import (
    Event,
    MergeBudgets,
    RowsChanged,
    TaskId,
    Train,
    Trained,
)
from ..core.jobs import Job, JobFailed, JobResult, LoadRows, RowsOpened
from ..core.model_jobs import (
    CompareVariants,
    ExportModel,
    FilePredicted,
    ModelExported,
    ModelQuery,
    NewestPredicted,
    PredictNewest,
    RowPredicted,
    RowsPredicted,
    Serving,
    UseModel,
    name_variant,
)
from ..core.node import Node
from ..core.release_rule.jobs import DeleteCopies, LoadLegacyRows
from ..core.software_distribution import ReleaseJob
from ..core.studies.jobs import ReadStudyRows, StudyFileRegistered
from ..core.tasks.owner_decision import OwnerDecision
from ..core.tasks.serving.model_history import KeptModel
from ..core.tasks.serving.serving_revision import find_serving_revision
from ..home.config import Home, TaskTable
from ..home.datasets import DatasetRegistry
from ..home.local_columns import list_allowed_columns
from ..home.served_files import RowsVersion, ServedIndex, describe_fallback
from ..home.uploads import is_upload
from ..learning.embeddings import find_embedding
from ..learning.score_fields import choose_positive_class
from ..learning.variants.unsent_statistics import only_adds_classes
from ..status.status_fields import OtherWait
from ..status.waits import Wait, WaitCause
from ..status.wording import Subject, explain_wait
from ..text.errors import ControlError
from ..worker.requests import ComputeForecast, OpenRows, ReadSettings, ReviewModel
from .core_event_loop import MonotonicWallClock
from .data_sources import DataSources, build_open_settings
from .data_watcher import POLL_S, DataFileWatcher
from .dataset_catalog import find_budget_aliases
from .forecast_cache import ForecastCache, ForecastInputs
from .kept_rows import find_kept_rows
from .newest_predictions import NewestPredictions
from .served_models import ServedModels, ServingInputs
from .software_updater import UpdateAgent
from .trainer import Trainer

NO_TASK: Final = TaskId(b"")
"""Placeholder id for jobs that belong to no task."""

READ_POLL_S: Final = 0.1

FILE_CHANGED: Final = explain_wait(Wait(WaitCause.FILE_CHANGED), Subject("", b""))

EARLIER_REVISION_NOTE: Final = "This is the model of an earlier revision, because this device has no joint model of the current one."

Publish = Callable[[str, Mapping[str, Any]], None]


class _Origin(NamedTuple):
    """The shared model on which an answer builds. `version` names a kept one."""

    is_joint: bool
    epoch: int | None
    version: int | None


class TrainerJobs:
    """Runs the core's jobs and the owner's queries, and reports changes of the tasks' files.

    `submit` passes an event to the core, and returns once its actions have finished.
    """

    def __init__(
        self,
        home: Home,
        sources: DataSources,
        clock: MonotonicWallClock,
        node: Node,
        updates: UpdateAgent,
        submit: Callable[[Event], Awaitable[object]],
        publish: Publish,
    ) -> None:
        self._home = home
        self._sources = sources
        self._clock = clock
        self._node = node
        self._updates = updates
        self._submit = submit
        self._publish = publish
        self._tried: dict[TaskId, tuple[TaskTable, Trained]] = {}
        self._watch = DataFileWatcher(is_paced=sources.config.peer.pace_updates)
        self._open_lock = asyncio.Lock()
        self._reading: set[TaskId] = set()
        """Tasks whose data is being read. Changes are reported afterwards, because the core
        requests one read at a time.
        """
        self.trainer = Trainer(
            on_progress=self._publish_read_progress,
            home=home.path,
            memory_mb=sources.config.peer.trainer_memory_mb,
            threads=sources.config.peer.trainer_threads,
        )
        self.forecasts = ForecastCache(
            self._get_forecast_inputs, self.trainer.run, self._watch.observe
        )
        self.served = ServedModels(
            home.path,
            self._get_serving_inputs,
            self.trainer.run,
            is_trainer_taken=self.trainer.is_taken,
        )
        self._newest_predictions = NewestPredictions(
            self.trainer.run, self._watch.observe, self.served.get_file
        )

    async def renew_served_models(self) -> None:
        """Keep the stored models up to date until cancelled."""
        while True:
            await asyncio.sleep(POLL_S)
            tasks = self._node.participations
            accepted = [
                task for task, each in tasks.items() if each.decision == OwnerDecision.ACCEPTED
            ]
            self.served.delete_outdated(accepted)
            for task in accepted:
                if not self._open_lock.locked():  # The rows are about to be replaced.
                    await self._refresh_served_model(task)

    def _store_threshold_class(self, task_id: TaskId) -> None:
        """Store the class of a threshold that has none yet, so that new rows cannot change it."""
        participation = self._node.participations.get(task_id)
        if participation is None or participation.rows.opened is None:
            return
        name, classes = participation.task.name, participation.task.target.classes
        table = self._sources.table(task_id, name)
        counts = [participation.rows.opened.train_classes.get(label, 0) for label in classes]
        if table.threshold != 0.5 and table.positive is None and len(counts) == 2 and any(counts):
            positive = classes[choose_positive_class(counts[1], sum(counts))]
            self._sources.save_positive(task_id, name, positive)

    async def _refresh_served_model(self, task: TaskId) -> None:
        """Renew a stored model, and tell an open page if its importance or gain has changed."""
        self._store_threshold_class(task)
        before = self.served.get_file(task).read_index()
        index = await self.served.refresh(task, is_asked=False)
        if index is not None and _list_findings(index) != _list_findings(before):
            self._publish("model.compared", {"task": self.find_name(task)})

    async def poll(self, tasks: list[dict[str, Any]], enqueue: Callable[[Event], None]) -> None:
        """Report the changed files of the accepted `tasks`, and refresh their forecasts."""
        for event in await asyncio.to_thread(self._watch.poll, self._list_tables(tasks)):
            self._tried.pop(event.task, None)
            if isinstance(event, RowsChanged):
                self.served.forget_read(event.task)
            enqueue(event)
        self.forecasts.poll(
            TaskId(bytes.fromhex(task["id"])) for task in tasks if "forecast" in task
        )

    async def read_appended_rows(self) -> list[TaskId]:
        """Start reading all appended rows that wait for more, and return their tasks."""
        events = await asyncio.to_thread(
            self._watch.list_unread, self._list_tables(self._node.tasks())
        )
        for event in events:
            self._tried.pop(event.task, None)
            await self._submit(replace(event, is_urgent=True))
        return [event.task for event in events]

    async def read_source(self, task: TaskId) -> None:
        """Return once the core is reading what a task's source holds now, or has read it.

        The other tasks on that source read it too, because the release rule expects them to hold
        the same rows.
        """
        supported = self._node.participations
        # A read that is under way may have begun before the change, and would absorb a request.
        while any(each.rows.is_reading for each in supported.values()):  # noqa: ASYNC110 (The core has no events to await.)
            await asyncio.sleep(READ_POLL_S)
        source = self.find_source(task)
        tables = self._list_tables(self._node.tasks())
        readers = {each: table for each, table in tables.items() if table.source == source}
        for changed in await asyncio.to_thread(self._watch.list_changed, readers):
            self._tried.pop(changed, None)
            self.served.forget_read(changed)
            await self._submit(RowsChanged(changed))
        self.served.skip_pause(task)

    def add_data_status(self, statuses: list[dict[str, Any]]) -> list[dict[str, Any]]:
        """Return the task statuses with their forecasts, and with the entries `unread`,
        `source_size` and `classes` where these apply.
        """
        now = self._clock.now()
        completed = []
        for status in self.forecasts.add_summaries(statuses, now):
            task = TaskId(bytes.fromhex(status["id"]))
            size = self._watch.describe_size(task)
            served = status.get("served")
            entries = {
                "unread": self._node.pacer.describe(task, now),
                "source_size": size,
                "classes": self._node.describe_classes(task, served),
            }
            is_learning = (
                status["state"] in ("running", "blocked", "failed") and "forecast" not in status
            )
            if is_learning and (task in self._reading or self._watch.has_unseen_change(task)):
                status["other_waits"] = [*status.get("other_waits", ()), FILE_CHANGED]
            for wait in self._describe_kept_rows(task, now):
                status["other_waits"] = [*status.get("other_waits", ()), wait]
            if size is not None and size["size_bytes"] > size["limit_bytes"]:
                del entries["unread"]  # These rows will not be read when they are due.
            completed.append(
                status | {key: entry for key, entry in entries.items() if entry is not None}
            )
        return completed

    def _describe_kept_rows(self, task: TaskId, now: float) -> list[OtherWait]:
        participation = self._node.participations.get(task)
        if participation is None:
            return []
        name = participation.task.name
        revisions = [task, *self._node.lineage.list_former(task)]
        has_stored_model = any(self.served.get_file(each).path.exists() for each in revisions)
        source = self._sources.table(task, name).source
        wait = find_kept_rows(participation, source, now, has_stored_model=has_stored_model)
        return [] if wait is None else [explain_wait(wait, Subject(name, task))]

    async def try_rows(self, task: TaskId, table: TaskTable) -> RowsOpened | JobFailed:
        """Test-load a task's data in the trainer process and return the job's result, without
        starting the task.

        The result is reused if the task then starts with the same settings, so a large file is read
        only once.
        """
        earlier = self._watch.get_last_read(task)
        result = await self._open_rows(task, table, is_trial=True)
        if result.error is not None and earlier is not None:
            self._watch.restore_read(task, earlier)
        if result.error is None:
            self._tried[task] = (table, result)
            # The release rule expects the tasks on one file to hold the same rows.
            await self.read_appended_rows()
        return cast("RowsOpened | JobFailed", result.result)

    async def ask_model[R: JobResult](
        self, task: TaskId, query: ModelQuery[R], *, is_published: bool = False
    ) -> R | JobFailed | None:
        """Answer a query with a task's current model, or return None if there is no model yet.

        An export, and the published answer to a row that others chose, can reveal the rows behind a
        model. They come from the shared one, unless the owner has chosen another by name. There
        is then no model until a joint one exists, unless this device is alone in its network.
        """
        needs_rows = isinstance(query, CompareVariants | ReviewModel)
        newest = task
        if not needs_rows:
            task = self._find_served_task(task)
        table = self._sources.table(task, self.find_name(task))
        is_outgoing = isinstance(query, ExportModel) or (
            is_published and not isinstance(query, PredictNewest)
        )
        is_replaced = is_outgoing and table.is_variant_private
        if is_replaced:
            needs_rows = isinstance(query, ExportModel) or not self._is_shared_plain(task, table)
        index = None if needs_rows else await self.served.refresh(task)
        arrays = self._get_served_arrays(task)
        if arrays is None and task != newest and self._find_served_task(newest) != task:
            # A later revision has taken over during the renewal, and deleted the earlier model.
            return await self.ask_model(newest, query, is_published=is_published)
        if arrays is None:
            return None
        kept = self._get_kept_model(task)
        version = None if kept is None else kept.version
        if index is not None and index.basis.version != version:
            index = None  # A hold has begun or ended during the renewal.
        table = self._sources.table(task, self.find_name(task))
        choice = table.serving | {"use": "shared"} if is_replaced else table.serving
        # An answer that leaves this device must not depend on the values of local columns.
        is_private = not (is_published or is_replaced)
        local_columns = self._list_served_columns(task, table) if is_private else ()
        serving = Serving(**choice, local_columns=local_columns)
        origin = self._find_origin(task, None if is_replaced else index)
        if is_outgoing and serving.use == "shared" and not origin.is_joint and self._has_members():
            return None
        asked = self._identify_export(task, query, origin, serving)
        job = UseModel(self._node.card(task), serving, asked, is_stored=index is not None)
        request = Train(task, job, arrays)
        if isinstance(query, PredictNewest):
            response = await self._newest_predictions.run(request)
        else:
            response = await self.trainer.run(request)
        notes = []
        if task != newest:
            notes.append(EARLIER_REVISION_NOTE)
        if index and index.problem and not is_replaced:
            notes.append(describe_fallback(index.variant, index.problem))
        return cast("R | JobFailed", _annotate(response.result, notes, origin))

    def _find_origin(self, task: TaskId, index: ServedIndex | None = None) -> _Origin:
        """Identify the shared model behind an answer, which may come from a stored variant."""
        revisions = self._node.list_revisions(task)
        if not revisions:
            return _Origin(False, None, None)
        served = find_serving_revision(revisions)
        participation = self._node.participations[served.task_id]
        if (kept := participation.versions.served) is not None:
            result = participation.versions.history.get_result(kept)
            return _Origin(True, result.epoch.number, kept.version)
        latest = served.weights or served.statistics
        epoch = None if latest is None else latest.epoch.number
        # The plain shared model always follows from the newest arrays.
        if index and index.epoch is not None and not index.basis.serving.is_plain(served.task):
            epoch = index.epoch
        weights = participation.gossip_weights
        is_local = weights is not None and weights.served.is_local
        return _Origin(served.has_joint_model and not is_local, epoch, None)

    def _has_members(self) -> bool:
        """Return True if another device is known, with which a joint model could be trained."""
        return bool(self._node.peers(self._clock.now()))

    def _is_shared_plain(self, task_id: TaskId, table: TaskTable) -> bool:
        """Return True if the shared model follows from its arrays, under the owner's settings."""
        task = self._node.built_in_tasks.get(task_id)
        serving = msgspec.structs.replace(Serving(**table.serving), use="shared")
        return task is not None and serving.is_plain(task)

    def _identify_export(
        self, task: TaskId, query: ModelQuery[Any], origin: _Origin, serving: Serving
    ) -> ModelQuery[Any]:
        """Let an export name its model. A kept one has its own numbers of devices and rows."""
        if not isinstance(query, ExportModel):
            return query
        fields: dict[str, float | str | None] = {**query.count, "epoch": origin.epoch}
        if serving.use == "shared" and not origin.is_joint:
            fields["variant"] = "local"
        if (kept := self._get_kept_model(task)) is not None:
            count = {"peers": float(kept.count.peers), "rows": kept.count.rows}
            fields = {**count, **kept.count.to_flags(), "epoch": origin.epoch}
            fields["model_version"] = kept.version
        return msgspec.structs.replace(query, count=fields)

    def _find_served_task(self, task: TaskId) -> TaskId:
        revisions = self._node.list_revisions(task)
        if not revisions:
            return task
        served = find_serving_revision(revisions)
        # `find_latest_total` presents the earlier total with the classes that were added since.
        is_accepted = self._node.participations[task].decision == OwnerDecision.ACCEPTED
        is_extended = is_accepted and only_adds_classes(served.task, revisions[0].task)
        return task if is_extended else served.task_id

    def _get_serving_inputs(self, task_id: TaskId) -> ServingInputs | None:
        """Return the inputs of a task's stored model. A forecast needs its log, and has none."""
        task = self._node.built_in_tasks.get(task_id)
        arrays = self._get_served_arrays(task_id)
        if task is None or task.forecast is not None or arrays is None:
            return None
        table = self._sources.table(task_id, task.name)
        settings = self._build_settings(task_id, table)
        is_media = find_embedding(task) is not None
        participation = self._node.participations[task_id]
        has_ended = participation.sharing.has_ended(self._clock.now())
        is_learning = participation.sharing.is_allowed and not has_ended
        card = self._node.card(task_id)
        epoch = self._find_origin(task_id).epoch
        inputs = ServingInputs(
            card,
            table,
            settings,
            arrays,
            is_media,
            is_learning,
            has_ended=has_ended,
            epoch=epoch,
            local_columns=self._list_served_columns(task_id, table),
        )
        weights = participation.gossip_weights
        if weights is None or weights.result is None:
            return inputs
        if (kept := participation.versions.served) is not None:
            return inputs._replace(run=weights.served.run_number, version=kept.version)
        final_round = weights.result.facts["exchanges"] if weights.served.is_resting else None
        is_starting = weights.served.is_local and not participation.is_alone
        is_training = is_starting or weights.progress is not None
        return inputs._replace(
            run=weights.served.run_number, final_round=final_round, is_training=is_training
        )

    def _get_kept_model(self, task: TaskId) -> KeptModel | None:
        """Return the kept model that is served instead of the newest, if any."""
        participation = self._node.participations.get(task)
        return None if participation is None else participation.versions.served

    def _build_settings(self, task: TaskId, table: TaskTable) -> ReadSettings:
        first_revision = [task, *self._node.lineage.list_former(task)][-1]
        peer = self._node.membership.identity.peer
        settings = build_open_settings(table, peer, first_revision, self._home.path)
        return {**settings, "local_columns": self._list_local_columns(task)}

    def _list_local_columns(self, task_id: TaskId) -> tuple[str, ...]:
        tasks = self._node.built_in_tasks
        return list_local_columns(tasks[task_id], tasks) if task_id in tasks else ()

    def _list_served_columns(self, task: TaskId, table: TaskTable) -> tuple[str, ...]:
        """Return the local columns that the served model may read."""
        names = self._list_local_columns(task) if table.variant == "auto" else ()
        return list_allowed_columns(self._home.path, table, names)

    def _get_served_arrays(self, task: TaskId) -> Arrays | None:
        """Return the arrays from which the trainer builds a task's models, or None if it cannot."""
        total = self._node.find_latest_total(task)
        if total is not None:
            return total.to_arrays()
        arrays = self._node.get_model_arrays(task)
        participation = self._node.participations.get(task)
        if (
            arrays is not None
            or participation is None
            or participation.decision != OwnerDecision.ACCEPTED
        ):
            return arrays
        # An owner who teaches in the page expects answers before the examples suffice for a sum.
        return None if find_embedding(participation.task) is None else {}

    async def read_file[R: JobResult](self, job: Job[R]) -> R | JobFailed:
        """Run a job that belongs to no task, such as inspecting a file, and return its result."""
        response = await self._run_job(Train(NO_TASK, job))
        return cast("R | JobFailed", response.result)

    def _get_forecast_inputs(self, task: TaskId) -> ForecastInputs:
        task = self._find_served_task(task)
        table = self._sources.table(task, self.find_name(task))
        source = table.source or ""
        is_copy = is_upload(self._home.path, source)
        job = ComputeForecast(
            self._node.card(task), source, dict(table.map), table.serves_mixture, is_copy
        )
        return ForecastInputs(job, self._node.get_model_arrays(task) or {})

    async def run(self, request: Train) -> Trained:
        """Run a job of the core, and return its result."""
        job = request.job
        if isinstance(job, ReleaseJob):
            return request.answer(await self._updates.run_job(job))
        if isinstance(job, LoadLegacyRows):
            return await self._run_open_job(request)
        if isinstance(job, ReadStudyRows):
            await self.read_appended_rows()
        if isinstance(job, DeleteCopies):
            for scope in job.scopes:
                self._watch.skip_pacing(TaskId(scope))
        if isinstance(job, LoadRows):
            response = await self._open_unless_superseded(request)
        else:
            response = await self._run_job(request)
        if _needs_another_read(response):
            self._watch.schedule_retry(request.task)
        elif isinstance(job, LoadRows):
            self._watch.cancel_retry(request.task)
        return response

    async def _run_job(self, job: Train) -> Trained:
        """Run a job in the trainer. If it has found that several datasets repeat each other's rows,
        merge their privacy budgets.
        """
        result = await self.trainer.run(job)
        if not isinstance(result.result, RowsOpened | StudyFileRegistered):
            return result
        # The core must know the merged spending before it receives the rows, because it may charge
        # their budget at once.
        try:
            aliases = find_budget_aliases(
                DatasetRegistry(self._home.path).load(), self._node.budgets
            )
            if aliases:
                await self._submit(MergeBudgets(aliases))
        except ControlError as error:
            return job.answer(JobFailed(error.sentence))
        return result

    async def _open_unless_superseded(self, job: Train) -> Trained:
        """Run a task's data loading job, one load at a time. Return an error result if the task was
        revised while the job was waiting.
        """
        async with self._open_lock:
            if self._node.lineage.is_superseded(job.task):  # The core would discard the result.
                return job.answer(JobFailed("The task was revised before its data was read."))
            return await self._run_open_job(job)

    async def _run_open_job(self, job: Train) -> Trained:
        while True:
            table = self._sources.table(job.task, self.find_name(job.task))
            tried = self._tried.pop(job.task, None)
            if tried is not None and tried[0] == table:
                result = tried[1]
            else:
                result = await self._open_rows(job.task, table)
            if table == self._sources.table(job.task, self.find_name(job.task)):
                return job.answer(result.result, result.arrays)

    async def _open_rows(
        self, task: TaskId, table: TaskTable, *, is_trial: bool = False
    ) -> Trained:
        is_growing = await asyncio.to_thread(self._watch.begin_read, task, table)
        version = await asyncio.to_thread(RowsVersion.observe, table)
        settings = self._build_settings(task, table)
        settings["is_growing"] = is_growing
        participation = self._node.participations[task]
        job = OpenRows(
            card=self._node.card(task),
            settings=settings,
            tree_limits=self._sources.load_tree_limits(),
            is_trial=is_trial,
            is_new_source=is_trial and not self._runs_on(task, table),
            former_ids=self._node.lineage.list_former(task),
            with_fingerprints=participation.earlier_model.is_served,
            n_first_rows=participation.count_final_lone_rows(self._clock.now()),
        )
        self._reading.add(task)
        try:
            response = await self._run_job(Train(task, job))
            if response.error is None or not is_trial:
                result = cast("RowsOpened | JobFailed", response.result)
                self.served.record_read(task, version, result)
            return response
        finally:
            self._reading.discard(task)
            self._watch.end_read(task)

    def _runs_on(self, task: TaskId, table: TaskTable) -> bool:
        """Return True if the owner has accepted a task with the file that `table` names."""
        participation = self._node.participations[task]
        saved = self._sources.table(task, participation.task.name)
        return participation.decision == OwnerDecision.ACCEPTED and saved.source == table.source

    def _publish_read_progress(self, task: TaskId, fraction: float) -> None:
        if task == NO_TASK:
            self._publish("data.reading", {"per_cent": round(100 * fraction)})
            return
        self._publish(
            "task.reading", {"task": self.find_name(task), "per_cent": round(100 * fraction)}
        )

    def find_source(self, task: TaskId) -> str | None:
        return self._sources.table(task, self.find_name(task)).source

    def find_name(self, task: TaskId) -> str:
        """Return the name of a task or of its latest revision."""
        return next(
            (
                str(t["name"])
                for t in self._node.tasks()
                if task.hex() in (t["id"], *t["former_ids"])
            ),
            "",
        )

    def _list_tables(self, tasks: list[dict[str, Any]]) -> dict[TaskId, TaskTable]:
        """Return the data settings of the accepted ones among `tasks`, except those whose data is
        being read.
        """
        names = {
            TaskId(bytes.fromhex(task["id"])): str(task["name"])
            for task in tasks
            if task["decision"] == OwnerDecision.ACCEPTED
        }
        return {
            task: self._sources.table(task, name)
            for task, name in names.items()
            if task not in self._reading
        }


def _list_findings(index: ServedIndex | None) -> list[object]:
    """Return the measurements of a stored model that its task's status shows."""
    if index is None:
        return []
    gain = index.gain if index.gain and index.gain.is_clear else None
    return [finding for finding in (gain, index.importance, index.local_columns) if finding]


def _annotate(result: JobResult, notes: list[str], origin: _Origin) -> JobResult:
    """Add notes on the model to the answer to a query, and name that model."""
    if isinstance(result, RowsPredicted):
        rows = [_annotate(row, notes, origin) for row in result.rows]
        return msgspec.structs.replace(result, rows=rows)
    if isinstance(result, NewestPredicted) and result.row is not None:
        return msgspec.structs.replace(result, row=_annotate(result.row, [], origin))
    if isinstance(result, RowPredicted | FilePredicted):
        result = msgspec.structs.replace(result, notes=[*notes, *result.notes])
    if not isinstance(result, RowPredicted | FilePredicted | ModelExported):
        return result
    return msgspec.structs.replace(
        result,
        variant=name_variant(result.variant, has_joint_model=origin.is_joint),
        epoch=origin.epoch,
        model_version=origin.version or msgspec.UNSET,
    )


def _needs_another_read(response: Trained) -> bool:
    """Return True if a job has shown that its task's file must be read again later."""
    result = response.result
    if isinstance(result, JobFailed):
        return (
            isinstance(response.job, LoadRows) or result.is_file_unusable or result.is_memory_short
        )
    return isinstance(result, RowsOpened) and bool(result.file_problem)
