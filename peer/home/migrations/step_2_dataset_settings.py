"""The mappings and privacy budgets of work that read a file before it was a registered dataset.

Releases up to 0.3.0 had no registry, and stored their budgets by file.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Protocol

from ...core.privacy_budgets import PrivacyBudgets
from ...tabular.io.source_spec import Source
from ..dataset_mappings import remember_mapping
from ..datasets import DatasetRegistry, find_by_source, merge_budgets


class StoredUse(Protocol):
    """A task or study that reads a file."""

    @property
    def id(self) -> str: ...

    @property
    def source(self) -> str: ...

    @property
    def mapping(self) -> Mapping[str, str]: ...

    @property
    def columns(self) -> Sequence[str]: ...


def adopt_earlier_settings(
    registry: DatasetRegistry, list_uses: Callable[[], Iterable[StoredUse]], budgets: PrivacyBudgets
) -> None:
    """Give each dataset, once, the mappings and budgets of the work that uses its file."""
    if all(dataset.is_migrated for dataset in registry.load()):
        return
    uses = list_uses()
    with registry.edit() as datasets:
        for use in uses:
            dataset = find_by_source(datasets, use.source)
            if dataset is None or dataset.is_migrated:
                continue
            if not dataset.is_removed:
                remember_mapping(dataset.mapping, use.mapping, use.columns)
            # The same file name under another id means that the link target or the archive
            # member has changed.
            for key in budgets.list_charged(bytes.fromhex(use.id), Source.parse(use.source).label):
                merge_budgets(datasets, kept=dataset.budget, merged=key)
                if key not in dataset.origins:
                    dataset.origins.insert(0, key)
        for dataset in datasets:
            dataset.is_migrated = True
