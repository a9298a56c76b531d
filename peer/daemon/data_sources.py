"""Per-task data source settings.

The core knows no file paths: it requests `LoadRows`, and the daemon reads them with the settings
from this module.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Collection, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

import msgspec

from protocol.membership.identity import PeerId

from ..core.events import TaskId
from ..home.config import (
    DEFAULT_HOLDOUT,
    Config,
    ConfigError,
    Home,
    PeerTable,
    RowsTable,
    TaskTable,
    load_config,
)
from ..home.config_changes import merge_changes, save_changes
from ..home.default_variants import load_auto_tasks
from ..home.served_files import delete_served_files
from ..home.settings_lock import lock_settings
from ..home.threshold_classes import load_threshold_classes, save_threshold_class
from ..learning.trees.privacy_limits import TreeLimits
from ..tabular.io.source_spec import Source
from ..text.errors import ControlError, Exit
from ..worker.requests import ReadSettings

ID_PREFIX_LENGTH: Final = 16
"""Length of the task id prefix that can name a table in config.toml. Task names are not unique."""


class DataSources:
    """Reader and writer of the settings in config.toml that specify which data file each task uses.

    A task's section is keyed by its name or by a prefix of its id. The prefix takes precedence,
    because names are not unique.
    """

    def __init__(
        self,
        home: Home,
        config: Config,
        list_former: Callable[[TaskId], list[TaskId]] = lambda task: [],
    ) -> None:
        self._home = home
        self.config = config
        self._parsed: tuple[tuple[bytes, set[str]] | None, Config] = None, config
        self.list_former = list_former
        """Returns a task's earlier revisions, whose data settings it inherits."""

    def table(self, task: TaskId, name: str) -> TaskTable:
        """Return a task's data settings from config.toml, using the device's default data file if
        the task names none.

        The configuration is re-read on each call, because `chinwag init` and the owner may edit it
        while the daemon runs.
        """
        config = self._load()
        self.config = msgspec.structs.replace(self.config, rows=config.rows, tasks=config.tasks)
        table = self._load_table(config, self._find_id_key(config, task) or name)
        if table.source:
            return table
        return msgspec.structs.replace(table, source=self.config.rows.source)

    def find_table(self, task: TaskId, name: str) -> TaskTable | None:
        """Return the section of config.toml for a task or an earlier revision of it, or None."""
        config = self._load()
        return config.tasks.get(self._find_id_key(config, task) or name)

    def has_table(self, task: TaskId, name: str) -> bool:
        """Return True if config.toml has data settings for a task."""
        return self.find_table(task, name) is not None

    def release_name(self, task: TaskId, name: str) -> None:
        """Copy a task's data settings from its name to its id, so that they stay its own when
        another task takes the name.
        """
        config = self._load()
        if name in config.tasks and self._find_id_key(config, task) is None:
            table = self._load_table(config, name)
            self._save(config, tasks={**config.tasks, short_id(task): table})

    @staticmethod
    def apply_overrides(
        table: TaskTable,
        source: str | None,
        mapping: Mapping[str, str] | None,
        test: str | None,
        holdout: float | None,
    ) -> TaskTable:
        """Return a copy of a task's data settings (`table`) in which each argument that is not None
        replaces the corresponding field.
        """
        overrides = {
            "source": source,
            "map": dict(mapping) if mapping is not None else None,
            "test": test,
            "holdout": holdout,
        }
        if holdout is not None:
            # config.toml omits default values, so the choice of the default fraction needs a record
            # of its own.
            table = msgspec.structs.replace(table, keeps_holdout=holdout == DEFAULT_HOLDOUT)
        return msgspec.structs.replace(
            table, **{key: value for key, value in overrides.items() if value is not None}
        )

    def add_serving(self, statuses: list[dict[str, Any]]) -> list[dict[str, Any]]:
        """Return the task statuses with a `serving` entry: the model choice, class weighting and
        threshold used for predictions.
        """
        config = self._load()
        keys = (
            self._find_id_key(config, TaskId(bytes.fromhex(task["id"]))) or task["name"]
            for task in statuses
        )
        own = (self._load_table(config, key) for key in keys)
        return [
            task | {"serving": table.serving} for task, table in zip(statuses, own, strict=True)
        ]

    def list_tables(self, source: str | None) -> list[TaskTable]:
        """Return the data settings of all tasks that read a file."""
        tables = self.config.tasks.values()
        return [table for table in tables if (table.source or self.config.rows.source) == source]

    def adopt_dataset_split(self, table: TaskTable) -> TaskTable:
        """Return a copy of a task's data settings that uses the same train/test split as the other
        tasks on the same file.
        """
        siblings = self.list_tables(table.source)
        example = next(
            (other for other in (table, *reversed(siblings)) if other.split_by or other.split_time),
            table,
        )
        return msgspec.structs.replace(
            table, split="dataset", split_by=example.split_by, split_time=example.split_time
        )

    def save_table(
        self, task: TaskId, name: str, before: TaskTable, table: TaskTable, *, is_name_taken: bool
    ) -> None:
        """Save the changes to a task's data settings since they were read as `before`.

        They are keyed by id prefix if another accepted task has the same name.
        """
        with lock_settings(self._home.path):
            table = merge_changes(before, table, self.table(task, name))
            config = self._load()
            key = short_id(task) if is_name_taken or self._find_id_key(config, task) else name
            inferred = load_threshold_classes(self._home.path).get(key)
            if table.positive == inferred:
                table = msgspec.structs.replace(table, positive=None)
            elif inferred is not None:
                save_threshold_class(self._home.path, key, None)
            self._save(config, tasks={**config.tasks, key: table})

    def save_positive(self, task: TaskId, name: str, positive: str) -> None:
        """Save the inferred class of a task's decision threshold.

        The owner has not asked for this, so a failed write is passed over.
        """
        key = self._find_id_key(self._load(), task) or name
        with suppress(OSError):
            save_threshold_class(self._home.path, key, positive)

    def _load_table(self, config: Config, key: str) -> TaskTable:
        table = config.tasks.get(key) or TaskTable()
        if table.threshold == 0.5 or table.positive is not None:
            return table
        inferred = load_threshold_classes(self._home.path).get(key)
        return msgspec.structs.replace(table, positive=inferred)

    def load_defaults(self) -> RowsTable:
        """Return the current [rows] table of config.toml, which holds the default source and
        target.
        """
        return self._load().rows

    def files(self, moving: Collection[str] | None = None) -> set[Path]:
        """Return the paths of the training and test files that config.toml refers to.

        If a list of tasks is given as `moving`, skip their training file settings and the default
        file setting.
        """
        config = self._load()
        sources = [] if moving is not None else [config.rows.source]
        for key, table in config.tasks.items():
            sources += [
                table.test,
                *([] if key in (moving or ()) else [table.source or config.rows.source]),
            ]
        return {Source.parse(source).path for source in sources if source}

    def find_dependent_tasks(self, path: Path) -> dict[str, TaskTable]:
        """Return the settings of the tasks that use the default source or the given file, keyed by
        task name or id prefix.
        """
        config = self._load()
        return {
            key: table
            for key, table in config.tasks.items()
            if table.source in (None, config.rows.source, str(path))
        }

    def replace(self, source: str, target: str | None, follows: Mapping[str, bool]) -> None:
        """Save a new default data file and target column.

        `follows` maps each task to True if it switches to that file, or False if it keeps its old
        one.
        """
        config = self._load()
        tasks = dict(config.tasks)
        for key in follows.keys() & tasks.keys():
            tasks[key] = msgspec.structs.replace(
                tasks[key],
                source=source if follows[key] else tasks[key].source or config.rows.source,
            )
        self._save(config, rows=RowsTable(source, target), tasks=tasks)

    def forget(self, source: str) -> None:
        """Unset the default data file in config.toml, and delete the settings of the tasks that
        read the file `source`.
        """
        config = self._load()
        tasks = {
            key: TaskTable() if reads_file(table, source) else table
            for key, table in config.tasks.items()
        }
        self._save(config, rows=RowsTable(), tasks=tasks)

    def forget_dataset(self, is_selected: Callable[[str], bool]) -> None:
        """Delete the default data file setting, the task settings and the stored models whose
        source satisfies `is_selected`.
        """
        config = self._load()
        rows = (
            RowsTable() if config.rows.source and is_selected(config.rows.source) else config.rows
        )
        tasks = {
            key: TaskTable() if table.source and is_selected(table.source) else table
            for key, table in config.tasks.items()
        }
        self._save(config, rows=rows, tasks=tasks)
        delete_served_files(self._home.path, is_selected)

    def set_target(self, target: str) -> None:
        """Save the default target column."""
        config = self._load()
        self._save(config, rows=msgspec.structs.replace(config.rows, target=target))

    def rename(self, name: str) -> None:
        """Save a new device name. Raises ControlError if the name is invalid."""
        config = self._load()
        try:
            peer = msgspec.structs.replace(config.peer, name=name)
        except ValueError as error:
            raise ControlError(f"Invalid device name: {error}.", None, Exit.USAGE) from None
        self._save(config, peer=peer)

    def load_tree_limits(self) -> TreeLimits:
        """Return the current limits on boosted trees from config.toml."""
        peer = self._load().peer
        return TreeLimits(
            min_leaf=peer.tree_min_leaf, max_bins=peer.tree_max_bins, max_depth=peer.tree_max_depth
        )

    def save_tree_limits(self, limits: Mapping[str, int | None]) -> None:
        """Save the limits on boosted trees, where None removes a limit. Raises ControlError if a
        value is out of range.
        """
        config = self._load()
        fields = msgspec.to_builtins(config.peer) | {
            f"tree_{name}": limits[name] for name in TreeLimits.__struct_fields__
        }
        try:
            peer = msgspec.convert(
                {name: value for name, value in fields.items() if value is not None}, PeerTable
            )
        except msgspec.ValidationError:
            raise ControlError(
                "Trees need at least 1 row per leaf, 2 bins and a depth of 1.", None, Exit.USAGE
            ) from None
        save_changes(self._home, config, msgspec.structs.replace(config, peer=peer))

    def _find_id_key(self, config: Config, task: TaskId) -> str | None:
        """Return the task id prefix under which config.toml stores settings for this task or an
        earlier revision of it, or None.
        """
        return next(
            (key for key in map(short_id, (task, *self.list_former(task))) if key in config.tasks),
            None,
        )

    def _load(self) -> Config:
        """Load config.toml, falling back to the configuration in memory if the file is invalid."""
        try:
            # Every poll asks once per task, so parsing each time would be quadratic in the number
            # of tasks.
            content = self._home.config.read_bytes(), load_auto_tasks(self._home.path)
            if content != self._parsed[0]:
                self._parsed = content, load_config(self._home)
            return self._parsed[1]
        except ConfigError, OSError:
            return self.config

    def _save(self, config: Config, **changed: Any) -> None:
        """Save the differences of the `changed` sections from `config`, and apply them in
        memory.
        """
        saved = save_changes(self._home, config, msgspec.structs.replace(config, **changed))
        sections = {name: getattr(saved, name) for name in changed}
        self.config = msgspec.structs.replace(self.config, **sections)


def has_chosen_split(table: TaskTable) -> bool:
    """Return True if the owner has chosen a task's test rows, rather than left them to the
    default.
    """
    if table.test or table.split_by or table.split_time:
        return True
    return table.keeps_holdout or table.holdout != DEFAULT_HOLDOUT


def reads_file(table: TaskTable, source: str) -> bool:
    """Return True if a task's training or test data comes from the same file as `source`, in any
    sheet or layout.
    """
    return any(
        Source.parse(each).path == Source.parse(source).path
        for each in (table.source, table.test)
        if each
    )


def build_open_settings(
    table: TaskTable, peer: PeerId, task: TaskId, home: Path | None = None
) -> ReadSettings:
    """Build the settings with which the worker process loads a task's data: file paths, column
    mapping and train/test split.

    A split shared by several tasks is stored in the folder `home`. Otherwise the split is seeded
    from the peer and task ids.
    """
    seed = hashlib.sha256(b"chinwag holdout" + peer + task).digest()
    has_dataset_split = table.split == "dataset" or table.split_by or table.split_time
    return {
        "plans": str(home / "splits.json") if home is not None and has_dataset_split else None,
        "split_by": table.split_by,
        "split_time": table.split_time,
        "share_rare_columns": table.share_rare_columns == task.hex(),
        "source": table.source or "",
        "map": build_training_mapping(table),
        "test": table.test,
        "holdout": table.holdout,
        "seed": int.from_bytes(seed[:8], "big") >> 1,
    }


def build_training_mapping(table: TaskTable) -> dict[str, str]:
    """Return a task's column mapping including its weight column, which files for testing and
    prediction need not have.
    """
    from ..learning.encoded_dataset import WEIGHT_KEY

    return table.map | ({WEIGHT_KEY: table.sample_weight} if table.sample_weight else {})


def short_id(task: TaskId) -> str:
    """Return the id prefix that can replace a task's name as its key in config.toml."""
    return task.hex()[:ID_PREFIX_LENGTH]
