"""The settings of a new media dataset, and its registration, for the commands and the page.

Only `task new`, `task accept` and the page create one, because the task chooses the encoder, and
its download needs the owner's consent.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from ..home.datasets import DatasetRegistry, find_by_source, merge_budgets
from ..learning.embeddings import Embedding, Medium
from ..learning.errors import describe_os_error
from ..media.encoder_files import compute_digest
from ..tabular.io.file_validation import source_id
from ..text.errors import ControlError, Exit
from .media_sources import name_dataset
from .media_table import MediaUpdate
from .storage import Feed, MediaSettings


def create_embedding(folder: Path, name: str, medium: Medium, text_column: str | None) -> Embedding:
    """Return the embedding of a new task, with the latest preprocessing. Raises DataError."""
    return Embedding(medium, name, compute_digest(folder, medium), text_column)


@dataclass(frozen=True, slots=True)
class EncodedDataset:
    """A table of vectors that has been written, but that the daemon may not follow yet."""

    feed: Feed
    settings: MediaSettings
    update: MediaUpdate

    def register(self, home: Path) -> None:
        """Add the table to the datasets, and activate the feed that keeps it up to date."""
        from ..worker.dataset_registration import add_dataset

        registry = DatasetRegistry(home)
        table = str(self.feed.table)
        if registry.find(table) is None:
            name = name_dataset(self.settings)
            is_taken = registry.get(name) is not None
            add_dataset(home, table, None if is_taken else name, replace=False, mapping={})
            _share_budget(registry, table, source_id(self.settings.source))
        with report_write_errors(self.feed):
            self.feed.save_state(self.update.state)
            self.feed.save_settings(self.settings)


def _share_budget(registry: DatasetRegistry, table: str, origin: str) -> None:
    """Make all datasets from one folder or table spend one privacy budget, whatever the encoder."""
    with registry.edit() as datasets:
        dataset = find_by_source(datasets, table)
        assert dataset is not None, "the table was just registered"
        for other in datasets:
            if origin in other.origins:
                merge_budgets(datasets, kept=other.budget, merged=dataset.budget)
        if origin not in dataset.origins:
            dataset.origins.insert(0, origin)


@contextmanager
def report_write_errors(feed: Feed) -> Iterator[None]:
    """Turn an OSError into a ControlError that names the feed's folder."""
    try:
        yield
    except OSError as error:
        raise ControlError(
            f"{feed.folder} cannot be written: {describe_os_error(error)}.",
            "free some disk space",
            Exit.FAILED,
        ) from None
