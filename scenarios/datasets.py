"""Loading of scenario datasets (bundled, CSV or synthetic) and their split into training and test
sets.

As on real devices, the task card matches columns by name and classes by label. Loaded datasets are
cached per process.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from functools import lru_cache
from itertools import chain, compress
from pathlib import Path
from typing import Final

import numpy as np
from numpy.typing import NDArray

from peer.expressions.task_definitions import list_leaking_columns
from peer.home import toml
from peer.learning.encoded_dataset import Rows
from peer.learning.errors import DataError
from peer.learning.holdout import split
from peer.tabular.io.file_listing import list_files
from peer.tabular.io.formats.sklearn_datasets import DATASETS
from peer.tabular.io.source_spec import Source
from peer.tabular.loader import read_rows, read_rows_and_table
from peer.tabular.profiling.column_inference import infer_definitions
from peer.tabular.profiling.dataset_profile import derive_card_fields, profile_source
from protocol.cards.task_drafts import draft_task, replace_task
from protocol.cards.tasks import Column, Target, Task
from protocol.model_registry import KINDS

from .sources.example_store import ExampleStore
from .sources.partition import group_by_site
from .sources.site_order import name_files

SYNTHETIC_SOURCE: Final = "synthetic"
"""The name of the synthetic source, which generates one Gaussian cluster per class. The clusters
overlap.
"""

SYNTHETIC_COLUMNS: Final = 16
SYNTHETIC_CLASSES: Final = 4
"""With these dimensions the LDA statistics are 206 numbers (1.6 KB), small enough to simulate a
thousand peers.
"""

CLASS_SEPARATION: Final = 1.2
"""Half the distance of a cluster centre from the origin, in standard deviations. The best linear
classifier errs on one row in seven.
"""


@dataclass(frozen=True, slots=True, eq=False)
class Dataset:
    """An experiment's task definition, training data and test data.

    `batches` holds the training rows of each file or site, and `site_tests` each site's own test
    rows, if any. With `examples`, the rows only refer to the examples in that store.
    """

    task: Task
    batches: tuple[Rows, ...]
    test: Rows
    site_tests: tuple[Rows, ...] = ()
    examples: ExampleStore | None = None
    sites: tuple[str, ...] = ()
    """The name of each batch's site or file, if it has one."""

    def get_test_rows(self, peer: int) -> Rows:
        """Return a peer's own test set if the dataset has one per site, or else the shared test
        set.
        """
        return self.site_tests[peer] if self.site_tests else self.test

    @property
    def train(self) -> Rows:
        return concatenate_rows(self.batches)


def load_dataset(
    source: str,
    target: str | None,
    model: str,
    alpha: float | None,
    test: float | str,
    limit: int | None,
    seed: int,
    folder: str,
    site: str | None = None,
    define: str | None = None,
    where: str | None = None,
    drop: tuple[str, ...] = (),
) -> Dataset:
    """Load at most `limit` rows from each file or site. Hold out the fraction `test`, or read the
    common test rows from the file of that name. Raise `DataError` for unusable data.
    """
    table = _load_batches(source, target, model, alpha, folder, site, define, where, drop)
    task, reader, batches, sites = table
    batches = limit_rows(batches, limit, seed)
    if isinstance(test, str):
        rows = read_rows(reader, str(Source.parse(Path(folder) / Path(test).expanduser())), {})
        # The concatenation numbers the categories as in the training rows.
        merged = concatenate_rows([*batches, rows])
        return Dataset(task, batches, merged.take(slice(-len(rows), None)), sites=sites)
    splits = [split(task, rows, test, seed) for rows in batches]
    trains, tests = zip(*splits, strict=True)
    return Dataset(task, trains, concatenate_rows(tests), tests if site else (), sites=sites)


def limit_rows(batches: tuple[Rows, ...], limit: int | None, seed: int) -> tuple[Rows, ...]:
    """Keep at most `limit` random rows of each batch."""
    if limit is None:
        return batches
    order = np.random.Generator(np.random.PCG64([seed, 1]))
    return tuple(b.take(np.sort(order.permutation(len(b))[:limit])) for b in batches)


def concatenate_rows(batches: Sequence[Rows]) -> Rows:
    """Concatenate several batches of rows into one, merging their lists of categories."""
    texts = tuple(
        tuple(dict.fromkeys(chain(*lists)))
        for lists in zip(*(b.texts for b in batches), strict=True)
    )
    return Rows(
        np.concatenate([_recode(b, texts) for b in batches]),
        np.concatenate([b.y for b in batches]),
        texts=texts,
    )


def _recode(rows: Rows, texts: tuple[tuple[str, ...], ...]) -> NDArray[np.float64]:
    """Return the feature matrix with its category codes remapped to the merged per-column category
    lists in `texts`.
    """
    if rows.texts == texts:
        return rows.X
    codes = [
        np.array([*map(merged.index, own), np.nan])
        for own, merged in zip(rows.texts, texts, strict=True)
    ]
    return np.column_stack(
        [
            code[np.nan_to_num(column, nan=-1).astype(int)]
            for code, column in zip(codes, rows.X.T, strict=True)
        ]
    )


@lru_cache(maxsize=4)
def _load_batches(
    source: str,
    target: str | None,
    model: str,
    alpha: float | None,
    folder: str,
    site: str | None = None,
    define: str | None = None,
    where: str | None = None,
    drop: tuple[str, ...] = (),
) -> tuple[Task, Task, tuple[Rows, ...], tuple[str, ...]]:
    """Return the task, its form for reading files, and the rows and name of each file or site."""
    if source == SYNTHETIC_SOURCE:
        if site:
            raise DataError("[data] site: the synthetic source has no site column.")
        if define or where or drop:
            raise DataError(
                "[data] define, where and drop need a table with named columns, which the synthetic source is not."
            )
        task, batches = _generate_synthetic(model, alpha)
        return task, task, batches, (source,)
    if source in DATASETS:
        files = [Path(source)]
        sources = [f"sklearn:{source}"]
    else:
        parsed = Source.parse(Path(folder) / Path(source).expanduser())
        path = parsed.path
        files = sorted(path.glob("*.csv")) or sorted(list_files(path) or [path])
        if not any(file.exists() for file in files):
            if "." in source:
                suggestion = ""
            else:
                suggestion = toml.suggest_spelling(source, (*DATASETS, SYNTHETIC_SOURCE))
            raise DataError(f"[data] source: there is no file {path}.{suggestion}")
        sources = [str(replace(parsed, location=str(file))) for file in files]
    if target is None and (KINDS[model].has_target or source in DATASETS):
        target = "target"
    assignments = [line for line in (define or "").splitlines() if line.strip()]
    definitions = infer_definitions(sources[0], assignments, [where] if where else [])
    reports = [profile_source(each, target, definitions=definitions) for each in sources]
    names = [column.name for column in reports[0].columns]
    if unknown := [name for name in drop if name not in names]:
        suggestion = toml.suggest_spelling(unknown[0], names)
        raise DataError(f"[data] drop: {source} has no column {unknown[0]!r}.{suggestion}")
    left_out = [*drop, site] if site else list(drop)
    if definitions is not None and target is not None:
        left_out += list_leaking_columns(definitions, [target])
    fields = derive_card_fields(
        reports[0],
        model,
        leave_out=left_out,
        more_classes=[c for r in reports[1:] for c in r.classes],
    )
    nullable = {c.name for r in reports for c in r.columns if c.missing}
    columns = tuple(
        replace(
            c, is_gappy=c.texts is None and c.origin in nullable, unit=None, low=None, high=None
        )
        for c in fields.columns
    )
    task = card(columns, fields.target, model, fields.alpha if alpha is None else alpha)
    # The peers of a scenario receive prepared rows, so only the reading needs the definitions.
    reader = replace_task(task, definitions=definitions)
    if site:
        sites = _read_sites(reader, sources, site)
        return task, reader, tuple(sites.values()), tuple(sites)
    return task, reader, tuple(read_rows(reader, s, {}) for s in sources), name_files(files)


def _read_sites(task: Task, sources: Sequence[str], column: str) -> dict[str, Rows]:
    """Read the data files and group their rows by the site named in `column`.

    Sites with one row are dropped, since they cannot be split for testing.
    """
    batches: list[Rows] = []
    sites: list[str] = []
    for source in sources:
        rows, table, is_kept = read_rows_and_table(task, source, {})
        if column not in table.names:
            raise DataError(
                f"[data] site: {source} has no column {column!r}.{toml.suggest_spelling(column, table.names)}"
            )
        batches.append(rows)
        sites += compress(
            (cell for block in table.blocks() for cell in block.columns[table.names.index(column)]),
            is_kept,
        )
    rows = concatenate_rows(batches)
    return {
        site: rows.take(indices)
        for site, indices in group_by_site(sites).items()
        if len(indices) > 1
    }


def card(columns: tuple[Column, ...], target: Target, model: str, alpha: float) -> Task:
    """Create a minimal unsigned task definition from the columns, target, model name and
    regularization strength.
    """
    return draft_task(columns, target, model, alpha, name="scenario", encoding="f32")


def _generate_synthetic(model: str, alpha: float | None) -> tuple[Task, tuple[Rows, ...]]:
    """Return a task definition and 20,000 synthetic rows drawn from overlapping Gaussian clusters.
    The rows are the same on every call.
    """
    rng = np.random.Generator(np.random.PCG64(20_000))
    y = rng.integers(0, SYNTHETIC_CLASSES, 20_000)
    centers = rng.normal(size=(SYNTHETIC_CLASSES, SYNTHETIC_COLUMNS))
    centers *= 2.0 * CLASS_SEPARATION / np.linalg.norm(centers, axis=1, keepdims=True)
    X = centers[y] + rng.normal(size=(len(y), SYNTHETIC_COLUMNS))
    columns = tuple(Column(f"x{k}", False) for k in range(SYNTHETIC_COLUMNS))
    kind = KINDS[model]
    if kind.has_texts or kind.is_count or not kind.has_negatives:
        raise DataError(
            f"[data] source: {model} cannot use the synthetic data, which consists of positive and negative numbers."
        )
    if kind.does == "estimates":
        target = Target("y", ())
        rows = Rows(X, X @ rng.normal(size=SYNTHETIC_COLUMNS) + rng.normal(size=len(y)))
    elif kind.has_target:
        target, rows = Target("y", tuple("abcd"[:SYNTHETIC_CLASSES])), Rows(X, y.astype(np.int64))
    else:
        target, rows = Target("", ()), Rows(X, np.zeros(len(y)))
    return card(columns, target, model, kind.alpha if alpha is None else alpha), (rows,)
