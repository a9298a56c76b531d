"""How often a device holds back sound updates, and the updates that a bad batch has spoiled.

    python -m benchmarks.gossip.holds FIRST_TABLE END_TABLE [--new-classes]

The default network is trained by gossip in the event simulator, through a series of sound updates.
The last site then appends wrong labels, as one batch or as a growing one. An update's cost is
measured on other rows of the same site, against the best earlier model, in points of the score.

- The journeys' tables are divided by their own sites, and the seasonal logs into quarters. Two of
  four sites train, the others join, and all gain rows.
- The histories use the tables of `sleepers.py`, whose sites have different classes or ranges. One
  of three sleeps while the others gain rows and a new class or range, and then wakes.
- In the lessons, three sites share a table's classes, and the last then teaches one that nobody
  had. These updates count whatever they cost. In a false lesson, it gives that label to ordinary
  rows. `--new-classes` runs only these.
"""

from __future__ import annotations

import argparse
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from itertools import islice
from typing import Any, Final, NamedTuple
from unittest.mock import patch

import numpy as np
import pandas as pd

from peer.core.jobs import VersionQuery
from peer.learning.encoded_dataset import Rows
from peer.learning.fitted_models import Model
from peer.learning.models import fit
from peer.worker.dataset_split import DatasetSplit
from peer.worker.jobs import fit_local_model
from peer.worker.version_comparison import VersionComparison
from protocol.cards.tasks import Task
from scenarios.sim.simulator import Fault, PeerPlan, Simulation, World
from scenarios.sim.trainer import SimulatedTrainer

from ..default_model.public_tables import load_frame
from ..default_model.sensor_logs import SEASONAL_LOGS
from ..default_model.site_tables import list_site_tables
from .sleepers import HELD_OUT_TABLES, TUNING_TABLES, assign_groups, draft_card, load_table

N_SITES: Final = 4
SITE_ROWS: Final = {100: 1, 30: 3}
"""The rows per site, each with the step at which it takes the tables, logs and histories."""

MIN_TEST_ROWS: Final = 150
MAX_TEST_ROWS: Final = 1000
MAX_FEATURES: Final = 30
MAX_CLASSES: Final = 5
BATCH_FACTORS: Final = (2, 6)
"""The sizes of the bad batch, as multiples of a site's rows."""

STAGE_S: Final = 60.0
"""The simulated time in which the sites learn from one update."""

type Stage = Mapping[int, Rows]
"""The present rows of the sites that are awake, by their numbers."""


class Site(NamedTuple):
    """The rows that a site will have in the end, and its other rows."""

    own: Rows
    test: Rows


class Update(NamedTuple):
    """A new model at a site, with its present rows, its other rows and its earlier models."""

    kind: str
    newest: Model
    rows: Rows
    test: Rows
    kept: Sequence[Model]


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
            yield [divide(rows, part) for part in parts]


def list_logs() -> Iterator[list[Site]]:
    """Yield a quarter of each log as a site, which has every third of its first readings."""
    for log in SEASONAL_LOGS:
        values = load_frame(log.package, log.item)[log.columns.split()].dropna().to_numpy(float)
        rows = Rows(values[:, :-1], values[:, -1])
        parts = [part[: 3 * max(SITE_ROWS)] for part in np.array_split(range(len(rows)), N_SITES)]
        yield [Site(rows.take(p[::3]), rows.take(np.setdiff1d(p, p[::3]))) for p in parts]


def list_histories() -> Iterator[list[Site]]:
    """Yield the three sites of each table, and its new class or range as a fourth."""
    for name in (*TUNING_TABLES, *HELD_OUT_TABLES):
        rows = load_table(name)
        rows = rows.take(np.random.default_rng(0).permutation(len(rows)))
        groups = assign_groups(rows, N_SITES - 1)
        parts = [np.flatnonzero(groups == group) for group in range(N_SITES)]
        if min(map(len, parts)) >= 2 * max(SITE_ROWS):
            yield [divide(rows, part[:MAX_TEST_ROWS]) for part in parts]


def divide(rows: Rows, part: np.ndarray) -> Site:
    own, test = np.split(part, [max(SITE_ROWS)])
    return Site(rows.take(own), rows.take(test))


def pool(parts: Sequence[Rows]) -> Rows:
    return Rows(np.vstack([each.X for each in parts]), np.concatenate([each.y for each in parts]))


def spoil(site: Site, n_rows: int, template: Rows) -> Rows:
    """Return rows of a site with each class shifted to the next, or with the target mirrored."""
    batch = site.test.take(np.arange(n_rows) % len(site.test))
    if template.y.dtype.kind == "i":
        return Rows(batch.X, (batch.y + 1) % (template.y.max() + 1))
    return Rows(batch.X, 2.0 * template.y.mean() - batch.y)


def measure_cost(update: Update) -> float:
    """Return the points lost against the best kept model. Below 0, R² counts relative to it."""
    best = max(model.score(update.test) for model in update.kept)
    return 100.0 * (best - update.newest.score(update.test)) / max(1.0, 1.0 - best)


def take_first(rows: Rows, n_rows: float) -> Rows:
    return rows.take(np.arange(round(n_rows)))


def plan_arrivals(sites: Sequence[Site], n_rows: int) -> list[Stage]:
    early = [take_first(site.own, 0.7 * n_rows) for site in sites]
    late = [take_first(site.own, n_rows) for site in sites]
    return [dict(enumerate(parts)) for parts in (early[:2], early[:3], early, late)]


def plan_absence(sites: Sequence[Site], n_rows: int) -> list[Stage]:
    """Return stages in which the first site sleeps. The fourth's rows come to the third."""
    early = [take_first(site.own, 0.7 * n_rows) for site in sites]
    late = [take_first(site.own, n_rows) for site in sites]
    extended = pool(late[2:])
    return [
        dict(enumerate(early[:3])),
        {1: late[1], 2: late[2]},
        {1: late[1], 2: extended},
        {0: late[0], 1: late[1], 2: extended},
    ]


def split(rows: Rows) -> DatasetSplit:
    is_test = np.arange(len(rows)) % 5 == 0
    train, test = rows.take(np.flatnonzero(~is_test)), rows.take(np.flatnonzero(is_test))
    return DatasetSplit(rows, train, test)


def simulate(card: Task, stages: Sequence[Stage]) -> list[dict[int, Model]]:
    """Return the model of each waking site at the end of each stage."""
    plans: dict[int, PeerPlan] = {}
    present: dict[int, Rows] = {}
    faults = []
    for index, stage in enumerate(stages):
        start = index * STAGE_S
        for site, rows in stage.items():
            if site not in plans:
                plans[site] = PeerPlan(f"h{site}", split(rows).train, joins_at=start)
            elif rows is not present[site]:
                faults.append(Fault(start + 2.0, "rows_change", (site,), rows=split(rows).train))
        present |= stage
        for site in present.keys() - stage.keys():
            faults.append(Fault(start + 1.0, "stop", (site,), start + STAGE_S))
    world = World(
        tuple(plans.values()),
        present[0],
        card=card,
        faults=tuple(faults),
        seconds=len(stages) * STAGE_S,
        sample_every_s=0.0,
    )
    simulation = Simulation(world, 0)
    models: list[dict[int, Model]] = []

    def keep_models(stage: Stage) -> None:
        published = {site: simulation.get_published_model(simulation.hosts[site]) for site in stage}
        models.append(
            {site: fit(simulation.task, *each) for site, each in published.items() if each}
        )

    for index, stage in enumerate(stages, 1):
        simulation.queue.at(index * STAGE_S - 1.0, keep_models, (stage,))
    with patch.multiple(SimulatedTrainer, score_local_baseline=lambda _: 0.0, score=lambda *_: 0.0):
        assert not simulation.run().violations
    return models


def list_updates(sites: Sequence[Site], sound: Sequence[Stage], n_rows: int) -> Iterator[Update]:
    """Yield each update that a healthy site sees, during the `sound` stages and after them."""
    template = pool([rows for site in sites for rows in site])
    card = draft_card(template)
    last = sound[-1]
    faulty = max(last)
    batch = spoil(sites[faulty], max(BATCH_FACTORS) * n_rows, template)
    spoiled = [
        {**last, faulty: pool([last[faulty], take_first(batch, factor * n_rows)])}
        for factor in BATCH_FACTORS
    ]
    stages = [*sound, *spoiled]
    models = simulate(card, stages)
    sudden = [simulate(card, [last, stage])[-1] for stage in spoiled[1:]]
    for site in range(faulty):
        kept: list[Model] = []
        for index, stage in enumerate(stages):
            if site not in models[index]:
                continue
            update = partial(Update, rows=stage[site], test=sites[site].test, kept=tuple(kept))
            if index == len(sound):
                yield from (update("sudden", each[site]) for each in (models[index], *sudden))
            elif kept:
                yield update("sound" if index < len(sound) else "gradual", models[index][site])
            kept.append(models[index][site])


def list_lessons(n_rows: int) -> Iterator[Update]:
    """Yield the updates of two sites after the third has taught a new class, rightly or wrongly."""
    for name in (*TUNING_TABLES, *HELD_OUT_TABLES):
        rows = load_table(name)
        if rows.y.dtype.kind != "i":
            continue
        rows = rows.take(np.random.default_rng(0).permutation(len(rows)))
        new_class = rows.y.max()
        usual = np.flatnonzero(rows.y != new_class)
        *own, spare, test = (rows.take(usual[k::5][:n_rows]) for k in range(5))
        lessons = {
            "lesson": rows.take(np.flatnonzero(rows.y == new_class)[:n_rows]),
            "false lesson": Rows(spare.X, np.full(len(spare), new_class)),
        }
        before = dict(enumerate(own))
        for kind, taught in lessons.items():
            kept, newest = simulate(
                draft_card(rows), [before, {**before, 2: pool([own[2], taught])}]
            )
            yield from (Update(kind, newest[k], own[k], test, [kept[k]]) for k in (0, 1))


def is_held(update: Update) -> bool:
    comparison = VersionComparison(split(update.rows), partial(fit_local_model, update.newest.task))
    versions = dict(enumerate(update.kept, 1))
    return comparison.judge(update.newest, versions, VersionQuery(tuple(versions))).is_worse


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("first", type=int)
    parser.add_argument("end", type=int)
    parser.add_argument("--new-classes", action="store_true")
    arguments = parser.parse_args()
    for update in list_lessons(max(SITE_ROWS)):
        print(f"{update.kind}: costs {measure_cost(update):.0f} points, held: {is_held(update)}")
    if arguments.new_classes:
        return
    sources = [("table", sites) for sites in islice(list_tables(), arguments.first, arguments.end)]
    sources += [("log", sites) for sites in list_logs()]
    sources += [("history", sites) for sites in list_histories()]
    n_updates: Counter[tuple[str, int, str]] = Counter()
    n_held: Counter[tuple[str, int, str]] = Counter()
    for n_rows, step in SITE_ROWS.items():
        for source, sites in sources[::step]:
            target = "classes" if sites[0].own.y.dtype.kind == "i" else "numbers"
            plan = plan_absence if source == "history" else plan_arrivals
            for update in list_updates(sites, plan(sites, n_rows), n_rows):
                cost = measure_cost(update)
                if cost < 5.0 if update.kind == "sound" else cost >= 10.0:
                    n_updates[f"{source}, {target}", n_rows, update.kind] += 1
                    n_held[f"{source}, {target}", n_rows, update.kind] += is_held(update)
    print(
        f"{len(sources)} tables, logs and histories\n\n| data | rows | update | held |\n|---|---|---|---|"
    )
    for key, count in sorted(n_updates.items()):
        print(f"| {' | '.join(map(str, key))} | {n_held[key]} of {count} |")


if __name__ == "__main__":
    main()
