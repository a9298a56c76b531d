"""How often a device holds back sound updates, and the updates that a bad batch has spoiled.

    python -m benchmarks.gossip.holds FIRST_TABLE END_TABLE

The tables are those of the journeys, divided by their own sites, and the seasonal logs. Four sites
go through three sound updates: two of them train, the others join, and all gain rows. The last then
appends wrong labels, as one batch or as a growing one. Each model is the default network, fitted to
the pooled rows in place of gossip. An update's cost is measured on other rows of the same site,
against the best earlier model, in points of accuracy or R².
"""

from __future__ import annotations

import argparse
from collections import Counter
from collections.abc import Iterator, Sequence
from functools import partial
from itertools import islice
from typing import Any, Final, NamedTuple

import numpy as np
import pandas as pd

from peer.core.jobs import VersionQuery
from peer.learning.encoded_dataset import Rows
from peer.learning.fitted_models import Model
from peer.worker.dataset_split import DatasetSplit
from peer.worker.jobs import fit_local_model
from peer.worker.version_comparison import VersionComparison

from ..default_model.public_tables import load_frame
from ..default_model.sensor_logs import SEASONAL_LOGS
from ..default_model.site_tables import list_site_tables
from .sleepers import draft_card

N_SITES: Final = 4
SITE_ROWS: Final = (100, 30)
MIN_TEST_ROWS: Final = 150
MAX_TEST_ROWS: Final = 1000
MAX_FEATURES: Final = 30
MAX_CLASSES: Final = 5
BATCH_FACTORS: Final = (1, 2, 4, 8)
"""The sizes of the bad batch, as multiples of a site's rows."""


class Site(NamedTuple):
    """The rows that a site will have in the end, and its other rows."""

    own: Rows
    test: Rows


def encode(frame: Any, target: str) -> Rows | None:
    """Return the numeric columns and those of few values, or None if the table is unsuitable."""
    labels = frame[target]
    features = frame.drop(columns=[target, "rownames"], errors="ignore")
    is_usable = [features[c].dtype.kind in "if" or features[c].nunique() <= 8 for c in features]
    if not any(is_usable) or labels.nunique() < 2:
        return None
    X = pd.get_dummies(features.loc[:, is_usable]).astype(float).iloc[:, :MAX_FEATURES]
    X = X.fillna(X.median()).fillna(0.0).to_numpy()
    if labels.nunique() <= MAX_CLASSES:
        return Rows(X, pd.factorize(labels)[0].astype(np.int64))
    return Rows(X, labels.to_numpy(float)) if labels.dtype.kind in "if" else None


def list_tables() -> Iterator[list[Site]]:
    n_own = max(SITE_ROWS)
    for table in list_site_tables():
        frame = load_frame(*table.name.split("::")).dropna(subset=[table.target])
        counts = frame[table.site].value_counts()[:N_SITES]
        if len(counts) < N_SITES or counts.min() < n_own + MIN_TEST_ROWS:
            continue
        frame = frame[frame[table.site].isin(counts.index)].sample(frac=1, random_state=0)
        frame = frame.groupby(table.site).head(n_own + MAX_TEST_ROWS)
        rows = encode(frame.drop(columns=table.site), table.target)
        if rows is not None:
            parts = [np.flatnonzero(frame[table.site] == name) for name in counts.index]
            yield [Site(rows.take(part[:n_own]), rows.take(part[n_own:])) for part in parts]


def list_logs() -> Iterator[list[Site]]:
    """Yield a quarter of each log as a site, which has every third of its first readings."""
    for log in SEASONAL_LOGS:
        values = load_frame(log.package, log.item)[log.columns.split()].dropna().to_numpy(float)
        rows = Rows(values[:, :-1], values[:, -1])
        parts = [part[: 3 * max(SITE_ROWS)] for part in np.array_split(range(len(rows)), N_SITES)]
        yield [Site(rows.take(p[::3]), rows.take(np.setdiff1d(p, p[::3]))) for p in parts]


def pool(parts: Sequence[Rows]) -> Rows:
    return Rows(np.vstack([each.X for each in parts]), np.concatenate([each.y for each in parts]))


def spoil(site: Site, n_rows: int, template: Rows) -> Rows:
    """Return rows of a site with each class shifted to the next, or with the target mirrored."""
    batch = site.test.take(np.arange(n_rows) % len(site.test))
    if template.y.dtype.kind == "i":
        return Rows(batch.X, (batch.y + 1) % (template.y.max() + 1))
    return Rows(batch.X, 2.0 * template.y.mean() - batch.y)


def measure_cost(newest: Model, kept: Sequence[Model], test: Rows) -> float:
    """Return the points lost against the best kept model. Below 0, R² counts relative to it."""
    best = max(model.score(test) for model in kept)
    return 100.0 * (best - newest.score(test)) / max(1.0, 1.0 - best)


def count_holds(sites: Sequence[Site], n_rows: int) -> Iterator[tuple[str, float, bool]]:
    """Yield the kind and the cost of each update at each healthy site, and whether it is held."""
    template = pool([rows for site in sites for rows in site])
    fit = partial(fit_local_model, draft_card(template))
    early = [site.own.take(np.arange(round(0.7 * n_rows))) for site in sites]
    late = [site.own.take(np.arange(n_rows)) for site in sites]
    sound = [fit(pool(parts)) for parts in (early[:2], early[:3], early, late)]
    batches = [spoil(sites[-1], factor * n_rows, template) for factor in BATCH_FACTORS]
    spoiled = [fit(pool([*late, batch])) for batch in batches]
    for number, site in enumerate(sites[:-1]):
        before, after = (make_comparison(rows[number], fit) for rows in (early, late))
        first = max(number - 1, 0)
        trials = [("sound", before, sound[first:k], sound[k]) for k in range(first + 1, 3)]
        trials.append(("sound", after, sound[first:3], sound[3]))
        for k, model in enumerate(spoiled):
            trials.append(("sudden", after, sound[first:], model))
            trials.append(("gradual", after, sound[first:] + spoiled[:k], model))
        for kind, comparison, kept, newest in trials:
            versions = dict(enumerate(kept, 1))
            verdict = comparison.judge(newest, versions, VersionQuery(tuple(versions)))
            yield kind, measure_cost(newest, kept, site.test), verdict.is_worse


def make_comparison(rows: Rows, fit: partial[Model]) -> VersionComparison:
    is_test = np.arange(len(rows)) % 5 == 0
    train, test = rows.take(np.flatnonzero(~is_test)), rows.take(np.flatnonzero(is_test))
    return VersionComparison(DatasetSplit(rows, train, test), fit)


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("first", type=int)
    parser.add_argument("end", type=int)
    arguments = parser.parse_args()
    sources = [("table", sites) for sites in islice(list_tables(), arguments.first, arguments.end)]
    sources += [("log", sites) for sites in list_logs()]
    n_updates: Counter[tuple[str, int, str]] = Counter()
    n_held: Counter[tuple[str, int, str]] = Counter()
    for source, sites in sources:
        target = "classes" if sites[0].own.y.dtype.kind == "i" else "numbers"
        for n_rows in SITE_ROWS:
            for kind, cost, is_held in count_holds(sites, n_rows):
                if cost < 5.0 if kind == "sound" else cost >= 10.0:
                    n_updates[f"{source}, {target}", n_rows, kind] += 1
                    n_held[f"{source}, {target}", n_rows, kind] += is_held
    print(f"{len(sources)} tables and logs\n\n| data | rows | update | held |\n|---|---|---|---|")
    for key, count in sorted(n_updates.items()):
        print(f"| {' | '.join(map(str, key))} | {n_held[key]} of {count} |")


if __name__ == "__main__":
    main()
