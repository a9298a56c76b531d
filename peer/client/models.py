"""Loading of models from the local store or an exported file. Neither requires a daemon or a
network.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from ..local_api.api_client import Control
from ..text.errors import ControlError, Exit
from ..text.formatting import format_count
from . import routes

if TYPE_CHECKING:
    from protocol.cards.tasks import Task
    from protocol.tensors import Arrays

    from ..core.events import TaskId
    from ..core.model_state.model_count import ModelCount
    from ..core.persisted_records import KeepResult, Saved
    from ..core.tasks.serving.model_history import KeptModel
    from ..home.config import TaskTable
    from ..learning.encoded_dataset import InputConventions
    from ..learning.fitted_models import Model
    from ..learning.variants.unsent_statistics import Total
    from ..schemas.responses import TaskStatus
    from ..worker.dataset_split import DatasetSplit
    from ..worker.serving import ModelServer
    from .served_models import ServedTask


VARIANTS: Final = ("shared", "personalized", "local", "best", "auto")


@dataclass(frozen=True, slots=True)
class StoredModel:
    """A federated model loaded from the peer's database, with its task definition and this device's
    settings for the task.
    """

    task_id: TaskId
    task: Task
    model: Model
    result: KeepResult
    mapping: dict[str, str]
    saved: Saved
    table: TaskTable
    per_target: tuple[Model, ...] = ()
    """The models of a task with several targets."""
    total: Total | None = None
    """The total of a summed classifier."""
    conventions: InputConventions | None = None
    """The way in which the training file writes its categories, times and numbers."""
    fallback_note: str | None = None
    """The note that says what is served while the training file cannot be used."""
    kept: KeptModel | None = None
    """The kept model that is served instead of the newest, if any."""
    stored_epoch: int | None = None
    """The epoch on which a stored variant builds, which may not be the newest."""

    @property
    def version(self) -> int | None:
        return None if self.kept is None else self.kept.version

    @property
    def metric(self) -> str | None:
        return self.task.metric

    @property
    def epoch(self) -> int | None:
        return self.result.epoch.number if self.stored_epoch is None else self.stored_epoch

    @property
    def has_joint_model(self) -> bool:
        from .task_lookup import has_joint_model

        return self.kept is not None or has_joint_model(self.saved, self.task_id)

    @property
    def variant(self) -> str:
        """The name of the model that answers. It is "shared" only if others have contributed."""
        from ..core.model_jobs import name_variant

        variant = self.model.about.get("variant", "shared")
        return name_variant(variant, has_joint_model=self.has_joint_model)

    def about(self) -> str:
        """Describe the model's task, peer count, row count and epoch in one line."""
        origin = _describe_origin(self.model)
        if self.kept is not None:
            origin += f", version {self.version}"
        else:
            origin += f", epoch {self.epoch}"
        return f"{self.task.name} ({self.task.model}), {origin}{_describe_variant(self.model)}"

    def describe_targets(self) -> list[str]:
        """Describe the model of each of several targets in one line, including the targets that
        have none.
        """
        if not self.task.extra_targets:
            return []
        texts = {
            model.task.target.name: _describe_origin(model) + _describe_variant(model)
            for model in self.per_target
        }
        absent = "not predicted, because it has no model on this device; see chinwag status"
        return [
            f"  {target.name}: {texts.get(target.name, absent)}"
            for target in (self.task.target, *self.task.extra_targets)
        ]


@dataclass(frozen=True, slots=True)
class ExportedModel:
    """A model loaded from an exported file, which can be used without a peer."""

    model: Model
    path: Path
    mapping: dict[str, str]
    per_target: tuple[Model, ...] = ()

    @property
    def variant(self) -> str:
        return str(self.model.about.get("variant", "shared"))

    @property
    def version(self) -> int | None:
        return self.model.about.get("model_version")

    @property
    def task(self) -> Task:
        return self.model.task

    @property
    def metric(self) -> str | None:
        return self.task.metric

    @property
    def epoch(self) -> int | None:
        return self.model.about.get("epoch")

    def about(self) -> str:
        """Describe the model's task and source file in one line."""
        return (
            f"{self.task.name} ({self.task.model}), from {self.path}{_describe_variant(self.model)}"
        )


@dataclass(frozen=True, slots=True)
class _SharedResult:
    """The arrays of a task's shared model in the peer's database, and this device's settings."""

    task_id: TaskId
    task: Task
    saved: Saved
    table: TaskTable
    result: KeepResult
    statistics: Arrays
    weights: Arrays | None
    total: Total | None
    kept: KeptModel | None = None

    def with_models(self, models: Iterable[Model]) -> StoredModel:
        """Return the task with one of `models` for each target."""
        from ..core.model_state.model_count import count_model

        task = self.task
        count = None
        if self.kept is not None:
            count = self.kept.count
        elif not task.has_private_sums:
            trained = self.result if self.weights is not None else None
            averaged = self.saved.results.get((self.result.task, "statistics"))
            count = count_model(averaged, trained, self.statistics)
        counted = tuple(_add_count(each, count, is_submodel=task.has_submodels) for each in models)
        if self.kept is not None:
            about = counted[0].about | {"model_version": self.kept.version}
            counted = (replace(counted[0], about=about),)
        return StoredModel(
            self.task_id,
            task,
            counted[0],
            self.result,
            dict(self.table.map),
            self.saved,
            self.table,
            counted if task.extra_targets else (),
            self.total,
            kept=self.kept,
        )

    def to_served_task(self) -> ServedTask:
        from .served_models import ServedTask

        arrays = {f"statistics/{name}": array for name, array in self.statistics.items()}
        arrays |= {f"weights/{name}": array for name, array in (self.weights or {}).items()}
        if self.total is not None:
            arrays |= self.total.to_arrays()
        version = None if self.kept is None else self.kept.version
        return ServedTask(
            self.task_id,
            self.task,
            self.saved,
            self.table,
            arrays,
            version,
            self.result.epoch.number,
        )


def _describe_origin(model: Model) -> str:
    about = model.about
    if not (about.get("peers") and about.get("rows")):
        return "made by others"
    peers = format_count(about["peers"], "peer", is_estimated="is_peers_estimated" in about)
    rows = format_count(about["rows"], "row", is_estimated="is_rows_estimated" in about)
    return f"made of {peers}, {rows}"


def _describe_variant(model: Model) -> str:
    cluster = f"; cluster {model.about['cluster']}" if "cluster" in model.about else ""
    return cluster + "".join(
        f"; {model.about[key]}"
        for key in ("variant", "decision_rule")
        if model.about.get(key, "shared") != "shared"
    )


def load_model(
    home: Path, name: str | None, file: Path | None, use: str | None = None
) -> StoredModel | ExportedModel:
    """Load the model from `file` if given, otherwise the served model of task `name`. Raise
    ControlError or DataError on failure.
    """
    if file is None:
        return load_served_model(home, name, use)
    if use is not None:
        raise ControlError(
            "An exported model is used as it is.",
            f"chinwag model export TASK --use {use} -o FILE",
            Exit.USAGE,
        )
    from ..home.config import ConfigError, Home, load_config
    from ..learning.export.formats import load

    model = load(file)
    try:
        table = load_config(Home(home)).tasks.get(model.task.name)
    except ConfigError:  # An exported model works without a peer.
        table = None
    return ExportedModel(model, file, dict(table.map) if table else {})


def load_served_model(home: Path, name: str | None, use: str | None = None) -> StoredModel:
    """Load the model that this device predicts with for task `name`.

    `use` overrides the owner's choice of the variant. Only the chosen one is stored, so any other
    than the shared one is computed from the task's data file.
    """
    from ..core.model_jobs import Serving
    from ..home.served_files import describe_fallback
    from .served_models import obtain_served_model
    from .task_lookup import has_joint_model

    shared = _load_shared_result(home, name, use)
    task = shared.task
    has_variants = task.has_target and task.forecast is None
    if use == "local" and not has_variants and not has_joint_model(shared.saved, shared.task_id):
        use = "shared"  # The task's only model is still a local one.
    serving: dict[str, Any] = shared.table.serving | {"use": use or shared.table.variant}
    if use in (None, "shared") and Serving(**serving).is_plain(task):
        return _add_conventions(home, shared, _fit_shared(home, shared))
    # An explicit "shared" also rules out the variant that replaces a cluster's model.
    if use not in (None, shared.table.variant) or (use == "shared" and task.clusters):
        computed = _compute_variant(home, _fit_shared(home, shared), serving)
        return _add_conventions(home, shared, computed)
    served, index = obtain_served_model(home, shared.to_served_task())
    stored = shared.with_models(target.model for target in served.targets.values())
    note = index.problem and describe_fallback(index.variant, index.problem)
    return replace(
        stored, conventions=served.conventions, fallback_note=note, stored_epoch=index.epoch
    )


def store_chosen_model(home: Path, name: str) -> None:
    """Replace a task's stored model after its owner has chosen another variant."""
    from .served_models import obtain_served_model

    obtain_served_model(home, _load_shared_result(home, name, None).to_served_task())


def _add_conventions(home: Path, shared: _SharedResult, stored: StoredModel) -> StoredModel:
    """Add the conventions of the training file, for which even an older stored model will do."""
    from ..home.served_files import RowsVersion, ServedFile
    from ..learning.embeddings import find_embedding
    from ..worker.served_model import read_served_model
    from .served_models import obtain_served_model

    if shared.task.forecast is not None or find_embedding(shared.task) is not None:
        return stored
    file = ServedFile(home, shared.task_id)
    index = file.read_index()
    served = read_served_model(file, shared.task)
    settings = RowsVersion.observe(shared.table).settings
    if index is None or served is None or index.basis.rows.settings != settings:
        served, _ = obtain_served_model(home, shared.to_served_task())
    return replace(stored, conventions=served.conventions)


def _compute_variant(home: Path, stored: StoredModel, serving: Mapping[str, Any]) -> StoredModel:
    """Fit a variant of the shared models to the rows of the task's data file."""
    from ..home.config import TaskTable

    if serving == TaskTable().serving:
        return stored
    servers = open_model_servers(home, stored, serving, may_replace=False)
    served = {
        shared.task.target.name: server.select(shared, options)
        for shared, server, options in servers
    }
    models = tuple(
        served.get(model.task.target.name, model) for model in stored.per_target or [stored.model]
    )
    return replace(stored, model=models[0], per_target=models if stored.per_target else ())


def select_target_model(stored: StoredModel, target: str | None) -> StoredModel:
    """Select the model that predicts the column `target`, by default the task's first target.

    Raise ControlError if there is no such model.
    """
    models = {model.task.target.name: model for model in (*stored.per_target, stored.model)}
    if (model := models.get(name := target or stored.task.target.name)) is None:
        raise ControlError(
            f"{stored.task.name} has no model for {name!r}.",
            f"give --target one of {', '.join(models)}",
            Exit.USAGE,
        )
    return replace(stored, task=model.task, model=model) if stored.per_target else stored


def open_model_servers(
    home: Path, stored: StoredModel, serving: Mapping[str, Any], *, may_replace: bool = True
) -> list[tuple[Model, ModelServer, Mapping[str, Any]]]:
    """Load the local training and test data needed to personalize and evaluate a stored federated
    model.

    Return (model, `ModelServer`, prediction settings) for each target column with local labels.
    Raise DataError if there are no labels. Unless `may_replace` is true, the shared model of a task
    with clusters is served however badly it fits.
    """
    from protocol.cards.local_columns import list_local_columns
    from protocol.cards.multi_model_tasks import list_target_tasks

    from ..home.local_columns import list_allowed_columns
    from ..learning.errors import DataError
    from ..worker.jobs import fit_local_model
    from ..worker.serving import ModelServer, get_target_serving
    from .task_lookup import decode_built_in_tasks

    names = list_local_columns(stored.task, decode_built_in_tasks(stored.saved))
    allowed = list_allowed_columns(home, stored.table, names)
    serving = {**serving, "local_columns": allowed} if allowed else serving
    split = load_own_split(home, stored.task_id, stored.task, stored.table, allowed)
    servers = []
    for model in stored.per_target or [stored.model]:
        index = [each.target.name for each in list_target_tasks(stored.task)].index(
            model.task.target.name
        )
        if (labelled := split.select_target(stored.task, index)).train:
            server = ModelServer(
                labelled,
                partial(fit_local_model, model.task),
                has_clusters=may_replace and bool(stored.task.clusters),
            )
            server.total = stored.total
            servers.append((model, server, get_target_serving(serving, index)))
    if not servers:
        raise DataError(
            f"This device has no labels for {stored.task.target.name}, so it has only the shared model.",
            "choose shared",
        )
    return servers


def _add_newer_classes(stored: _SharedResult) -> _SharedResult:
    """Return the model of an earlier revision as one of the newest, if that only adds classes.

    This device's rows may have those classes.
    """
    from ..core.tasks.revisions import TaskLineage
    from ..learning.variants.unsent_statistics import only_adds_classes
    from .task_lookup import decode_built_in_tasks

    newest_id = TaskLineage(stored.saved).find_newest(stored.task_id)
    if stored.total is None or newest_id == stored.task_id:
        return stored
    newest = decode_built_in_tasks(stored.saved).get(newest_id)
    if newest is None or not only_adds_classes(stored.task, newest):
        return stored
    total = stored.total.add_classes(stored.task, newest)
    return replace(stored, task_id=newest_id, task=newest, statistics=total.statistics, total=total)


def load_own_split(
    home: Path, task_id: TaskId, task: Task, table: TaskTable, local_columns: Sequence[str] = ()
) -> DatasetSplit:
    """Read and split the task's dataset as the daemon does."""
    from ..daemon.data_sources import build_open_settings
    from ..home.config import Home, load_identity
    from ..learning.errors import DataError
    from ..worker.dataset_split import load_split
    from ..worker.remembered_headers import restore_header

    if task.forecast is not None:
        raise DataError(
            f"{task.name} is a forecast, which has one model and is compared with naive forecasts.",
            "chinwag status",
        )
    if not task.has_target:
        raise DataError(
            f"{task.name} has no target, so it has only a shared model.", "choose shared"
        )
    remedy = shlex.join(["chinwag", "task", "accept", task.name, "--data", "FILE"])
    if not table.source:
        raise DataError(f"This device has no rows of its own for {task.name}.", remedy)
    try:
        settings = build_open_settings(table, load_identity(Home(home)).peer, task_id, home)
        settings["local_columns"] = local_columns
        return load_split(task, {**settings, "source": restore_header(home, settings["source"])})
    except DataError as error:
        raise DataError(
            f"This needs the device's own rows for {task.name}. {error.sentence}",
            error.next or remedy,
        ) from None


def fetch_task_status(home: Path, stored: StoredModel) -> TaskStatus | None:
    """Fetch the task's status, which includes its latest scores. Return None if the daemon is not
    running.
    """
    try:
        status = routes.STATUS.call(Control.of(home), timeout_s=2.0)
    except ControlError:
        return None
    return next((task for task in status.tasks if task.id == stored.task_id.hex()), None)


def load_stored_model(home: Path, name: str | None, use: str | None = "shared") -> StoredModel:
    """Build a task's shared model from the local store. Raise ControlError if the task is unknown
    or has no result yet.

    `use` names the variant that will be derived from it, where None is the owner's choice.
    """
    return _fit_shared(home, _load_shared_result(home, name, use))


def _fit_shared(home: Path, shared: _SharedResult) -> StoredModel:
    """Build a task's shared models. Only a choice among submodels reads the rows."""
    from ..learning.models import fit
    from ..learning.multi_model_tasks.submodel_selection import select_models

    task = shared.task
    if not task.has_submodels:
        return shared.with_models([fit(task, shared.statistics, shared.weights)])
    table = shared.table
    rows = load_own_split(home, shared.task_id, task, table).train if table.source else None
    return shared.with_models(select_models(task, shared.statistics, rows).values())


def _load_shared_result(home: Path, name: str | None, use: str | None) -> _SharedResult:
    from protocol.cards.task_drafts import switch_to_mixture

    from ..core.tasks.serving.model_history import ModelHistory
    from .task_lookup import load_saved_task, open_data_sources

    task_id, task, saved = load_saved_task(home, name, for_model=True)
    latest = find_served_result(saved, task_id, task) or _find_local_model(saved, task_id)
    if latest is None:
        decision = saved.tasks[task_id].decision
        remedies = {
            "offered": shlex.join(["chinwag", "task", "accept", task.name]),
            "accepted": "chinwag status",
        }
        remedy = remedies.get(decision)
        raise ControlError(
            f"There is no model of {task.name} on this device yet.", remedy, Exit.FAILED
        )
    result, statistics, weights = latest
    table = open_data_sources(home, saved).table(task_id, task.name)
    if table.serves_mixture:
        task = switch_to_mixture(task)
    total = _find_total(saved, task_id, task, result)
    kept = ModelHistory.from_saved(saved, task_id).served
    shared = _SharedResult(task_id, task, saved, table, result, statistics, weights, total, kept)
    return shared if (use or table.variant) == "shared" else _add_newer_classes(shared)


def _find_total(saved: Saved, task_id: TaskId, task: Task, result: KeepResult) -> Total | None:
    """Return the result of a summed classifier with this device's part of it, or None."""
    from ..core.model_state.counted_statistics import CountedStatistics
    from ..learning.variants.unsent_statistics import is_summed_classifier

    if not is_summed_classifier(task):
        return None
    states = {part: state for (owner, part), state in saved.states.items() if owner == task_id}
    counted = CountedStatistics(task_id, task, states)
    return counted.find_total(result, saved.shown.get(task_id, ()))


def _add_count(model: Model, count: ModelCount | None, *, is_submodel: bool = False) -> Model:
    """Return the model with the task's count. A submodel keeps its own numbers."""
    if count is None or model.about.get("variant") == "local":
        return model
    about = model.about | count.to_flags()
    if not is_submodel:
        about |= {"peers": float(count.peers), "rows": count.rows}
    return replace(model, about=about)


def _find_local_model(saved: Saved, task_id: TaskId) -> tuple[KeepResult, Arrays, Arrays] | None:
    """Return the record, statistics and weights with which a secure task predicts before its first
    aggregate, or None.
    """
    from ..core.secagg.model_weights import LOCAL_MODEL_PART, split_local_model

    result = saved.results.get((task_id, LOCAL_MODEL_PART))
    if result is None or (task_id, "weights") in saved.results:
        return None
    statistics, weights = split_local_model(result.arrays)
    return result, statistics, weights


def find_served_result(
    saved: Saved, task_id: TaskId, task: Task
) -> tuple[KeepResult, Arrays, Arrays | None] | None:
    """Like `find_published_result`, but return a kept model while that is served instead."""
    from ..core.gossip.state.sgd_replica import select_prefix
    from ..core.tasks.serving.model_history import ModelHistory

    history = ModelHistory.from_saved(saved, task_id)
    if history.served is None:
        return find_published_result(saved, task_id, task)
    result = history.get_result(history.served)
    arrays = result.arrays
    return result, select_prefix(arrays, "statistics/"), select_prefix(arrays, "weights/")


def find_published_result(
    saved: Saved, task_id: TaskId, task: Task
) -> tuple[KeepResult, Arrays, Arrays | None] | None:
    """Return a task's saved training result as (database record, aggregated statistics, weights),
    or None if there is none.

    The weights are None for closed-form models. Otherwise, the statistics define the feature
    scaling that the weights were trained with.
    """
    statistics = saved.results.get((task_id, "statistics"))
    if "weights" not in task.parts:
        return (statistics, statistics.arrays, None) if statistics is not None else None
    weights, state = saved.results.get((task_id, "weights")), saved.states.get((task_id, "weights"))
    if weights is None:
        return None
    if state is not None and state.epoch == weights.epoch:
        prefix = "preparation/"
        scale = {
            name.removeprefix(prefix): value
            for name, value in state.arrays.items()
            if name.startswith(prefix)
        }
        return weights, scale, weights.arrays
    if statistics is not None and statistics.epoch == weights.epoch:
        return (weights, statistics.arrays, weights.arrays)
    return None
