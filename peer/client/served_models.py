"""The stored model from which commands and `load_model` predict.

A running daemon decides when it is renewed. Without one, it is renewed here after any change.
"""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from protocol.cards.local_columns import list_local_columns
from protocol.cards.tasks import Task
from protocol.tensors import Arrays

from ..core.events import TaskId
from ..core.model_jobs import Serving
from ..core.persisted_records import Saved
from ..core.tasks.owner_decision import OwnerDecision
from ..core.tasks.revisions import TaskLineage
from ..daemon.data_sources import build_open_settings
from ..home.config import Home, TaskTable, load_identity
from ..home.local_columns import list_allowed_columns
from ..home.served_files import Basis, RowsVersion, ServedFile, ServedIndex, hash_shared_model
from ..learning.embeddings import find_embedding
from ..local_api.api_client import Control
from ..text.errors import ControlError
from ..worker.requests import RenewModel
from ..worker.served_model import ServedModel, read_served_model
from . import routes
from .task_lookup import decode_built_in_tasks


class ServedTask(NamedTuple):
    """A task with this device's settings for it, and the arrays of its shared model.

    `version` names that model if it is a kept one.
    """

    task_id: TaskId
    task: Task
    saved: Saved
    table: TaskTable
    arrays: Arrays
    version: int | None = None
    epoch: int | None = None

    @property
    def local_columns(self) -> tuple[str, ...]:
        return list_local_columns(self.task, decode_built_in_tasks(self.saved))

    def observe_basis(self, home: Path) -> Basis:
        names = self.local_columns if self.table.variant == "auto" else ()
        allowed = list_allowed_columns(home, self.table, names)
        serving = Serving(**self.table.serving, local_columns=allowed)
        digest = serving.add_rules_version(hash_shared_model(self.arrays))
        return Basis(serving, RowsVersion.observe(self.table), digest, self.version)


def obtain_served_model(home: Path, wanted: ServedTask) -> tuple[ServedModel, ServedIndex]:
    """Return a task's stored model and its index, after renewing it if that is due."""
    file = ServedFile(home, wanted.task_id)
    basis = wanted.observe_basis(home)
    index = file.read_index()
    is_current = index is not None and index.basis == basis and index.problem is None
    if is_current or _ask_daemon(home, wanted):
        index = file.read_index()
        served = read_served_model(file, wanted.task)
        if served is not None and index is not None and index.basis.has_settings_of(basis):
            return served, index

    from ..worker.jobs import renew_model

    first_revision = [wanted.task_id, *TaskLineage(wanted.saved).list_former(wanted.task_id)][-1]
    peer = load_identity(Home(home)).peer
    settings = build_open_settings(wanted.table, peer, first_revision, home)
    settings["local_columns"] = wanted.local_columns
    job = RenewModel(wanted.saved.tasks[wanted.task_id].card, basis, settings, epoch=wanted.epoch)
    return renew_model(home, wanted.task_id, job, wanted.arrays)


def _ask_daemon(home: Path, wanted: ServedTask) -> bool:
    """Have the daemon renew the model if that is due, and return True if it is responsible.

    It follows only the newest revision of an accepted task, and notices a taught example only some
    seconds later.
    """
    is_accepted = wanted.saved.tasks[wanted.task_id].decision == OwnerDecision.ACCEPTED
    is_superseded = TaskLineage(wanted.saved).is_superseded(wanted.task_id)
    if is_accepted and not is_superseded and find_embedding(wanted.task) is None:
        with suppress(ControlError):
            return routes.RENEW_MODEL.call(Control.of(home), wanted.task_id.hex()).is_stored
    return False
