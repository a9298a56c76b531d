"""Clusters, several targets and optional columns, compared with central fits of the same rows."""

from dataclasses import replace

import numpy as np
import pytest

from benchmarks.in_process_training import train_in_process
from peer.learning.encoded_dataset import Rows
from peer.learning.local_statistics import StateRefused, validate
from peer.learning.models import fit, kind_of
from peer.learning.models.base import CohortInfo
from peer.learning.multi_model_tasks import device_subset_training, gossip_training
from peer.learning.multi_model_tasks.cluster_criteria import is_split_useful
from peer.learning.multi_model_tasks.missing_features import REFITTED_MODELS
from peer.learning.multi_model_tasks.multi_target import attach_targets
from peer.learning.multi_model_tasks.submodel_selection import (
    group_submodels,
    score_targets,
    select_models,
)
from peer.learning.multi_model_tasks.ward_clustering import Cluster, build_hierarchy
from peer.learning.secagg.multi_step_algorithm import run_locally
from peer.learning.secagg.training import train
from peer.tabular.loader import read_rows
from peer.worker.jobs import fit_local_model
from peer.worker.multi_model_status import score_submodels
from protocol.cards.multi_model_tasks import draft_submodels
from protocol.cards.task_drafts import draft_task
from protocol.cards.tasks import Column, Settings, Target, Thresholds
from protocol.model_registry import KINDS
from protocol.wire import OutOfBounds

pytestmark = pytest.mark.slow_file

RULES = np.array([[1.0, 1.0, 0.5], [-1.0, 0.5, 0.5], [0.0, -1.5, -0.5]])
BINARY = ("no", "yes")
EXTRA = (Target("ill", BINARY), Target("z", ()))
AUTO = {"clusters": 6, "prunes_clusters": True}

in_both_modes = pytest.mark.parametrize("privacy", ["sums", "open"])


def make_task(model="ridge", width=3, **fields):
    kind = KINDS[model]
    columns = tuple(Column(name, kind.has_gaps) for name in "abc"[:width])
    settings = (
        Settings(size=8)
        if "size" in kind.settings
        else Settings(hidden=(8,))
        if "hidden" in kind.settings
        else None
    )
    task = draft_task(
        columns, Target("y", BINARY if kind.does == "classifies" else ()), model, settings=settings
    )
    return draft_submodels(task, **fields) if fields else task


def draw_site(task, seed, rule=0, count=60):
    random = np.random.default_rng(seed)
    X = random.normal(size=(count, 3))
    y = X @ RULES[rule] + random.normal(0, 0.2, count)
    X, y = (
        X if KINDS[task.model].has_negatives else X.clip(0),
        np.exp(y / 2) if KINDS[task.model].is_count else y,
    )
    return Rows(X, (y > 0).astype(np.int64) if task.is_classification else y)


def pool(sites):
    return Rows(
        np.concatenate([site.X for site in sites]), np.concatenate([site.y for site in sites])
    )


def train_cohort(task, sites, may_sit_out=False):
    if not task.has_private_sums:
        validate(task, "statistics", statistics := train_in_process(task, sites))
        return statistics
    results = run_locally(
        [
            train(
                task,
                site,
                CohortInfo(len(sites), k, task.updates == "batched", may_sit_out=may_sit_out),
            )
            for k, site in enumerate(sites)
        ]
    )
    assert len({result["statistics"]["submodels"].tobytes() for result in results}) == 1
    return results[0]["statistics"]


def summarize(task, statistics, site):
    return " ".join(score_submodels(task, statistics, site, site).submodels.summary)


@in_both_modes
@pytest.mark.parametrize("fields", [{"clusters": 3}, AUTO])
def test_newcomer_gets_the_central_fit_of_its_group(fields, privacy):
    task = make_task(privacy=privacy, **fields)
    sites = [draw_site(task, k, k % 3) for k in range(9)]
    statistics = train_cohort(task, sites)
    for rule in range(3):
        model = fit(task, statistics, rows=draw_site(task, 99, rule, count=10))
        assert model.coef == pytest.approx(fit_local_model(make_task(), pool(sites[rule::3])).coef)
    assert fit(task, statistics).coef == pytest.approx(
        fit_local_model(make_task(), pool(sites)).coef
    )


@pytest.mark.slow
@pytest.mark.parametrize(
    ("model", "privacy"),
    [
        *((name, "sums") for name, kind in KINDS.items() if kind.has_target),
        *((name, "open") for name in ("qda", "rff-ridge", "logistic")),
    ],
)
def test_predictive_models_find_two_groups(model, privacy, monkeypatch):
    monkeypatch.setattr(gossip_training, "LOCAL_UPDATES", 1)
    task = make_task(model, privacy=privacy, clusters=2)
    sites = [draw_site(task, k, k % 2 * 2) for k in range(6)]
    statistics = train_cohort(task, sites)
    assert "".join(fit(task, statistics, rows=site).about["cluster"] for site in sites) in (
        "121212",
        "212121",
    )


@in_both_modes
@pytest.mark.parametrize(("devices", "reason"), [(12, "no useful split"), (3, "two clusters need")])
def test_identical_sites_stay_one_cluster(devices, reason, privacy):
    task = make_task(privacy=privacy, **AUTO)
    sites = [draw_site(task, k) for k in range(devices)]
    assert reason in summarize(task, train_cohort(task, sites), sites[0])


@pytest.mark.parametrize("seed", range(10))
def test_clusters_are_nested_and_reach_the_quorum_despite_outliers(seed):
    points = np.random.default_rng(seed).standard_cauchy((20, 3))
    levels = build_hierarchy(
        [Cluster(frozenset([k]), 1, tuple(point)) for k, point in enumerate(points)], 4, 3
    )
    assert len(levels[-1]) <= 4
    for level in levels:
        assert sorted(cell for cluster in level for cell in cluster.cells) == list(range(20))
        assert all(
            len(leaf.cells) >= 3 and any(leaf.cells <= cluster.cells for cluster in level)
            for leaf in levels[-1]
        )


def test_open_search_is_repeated_when_devices_join():
    task = make_task(privacy="open", clusters=2)
    statistics = train_cohort(task, [draw_site(task, k, k % 2) for k in range(4)])
    given = kind_of(task).next_step(task, statistics | {"starter": np.array(1 / 5)})
    assert given["step"] == 1
    assert given["chosen"].any(axis=1).all(), "the clusters in use are kept during the search"


def test_open_search_runs_only_with_enough_devices_and_says_so():
    task = make_task(privacy="open", **AUTO)
    sites = [draw_site(task, k) for k in range(3)]
    statistics = train_cohort(task, sites)
    assert statistics["step"] == 0
    grown = statistics | {"starter": np.array(1 / 4)}
    assert kind_of(task).next_step(task, grown)["step"] == 1
    assert "search for clusters is running" in summarize(task, grown, sites[0])


def test_retry_with_reordered_rows_sums_the_same_subsets(summed_rows):
    task = make_task(**AUTO)
    sites = [draw_site(task, k, k % 2) for k in range(6)]
    train_cohort(task, sites)
    first = summed_rows.pop(0)
    train_cohort(task, [site.take(np.arange(60)[::-1]) for site in sites])
    assert summed_rows[0] == first


@in_both_modes
@pytest.mark.parametrize("name", ["submodels", "devices"])
def test_impossible_statistics_are_refused(privacy, name):
    task = make_task(privacy=privacy, clusters=2)
    statistics = train_cohort(task, [draw_site(task, k) for k in range(3)])
    with pytest.raises(StateRefused):
        validate(task, "statistics", statistics | {name: statistics[name] * 1e60})


@pytest.fixture
def summed_rows(monkeypatch):
    """The rows, identified by their first feature, that each device adds to each trained subset."""
    recorded = {}

    def record(task, rows, cohort):
        recorded.setdefault(cohort.position, []).append(set(rows.X[:, 0]))
        return train(task, rows, cohort)

    monkeypatch.setattr(device_subset_training, "train", record)
    return recorded


def count_hiding_devices(summed_rows):
    """Return the smallest number of devices that have rows in exactly the same sums."""
    kinds = [
        {tuple(row in each for each in sums) for row in set().union(*sums)}
        for sums in summed_rows.values()
    ]
    return min(sum(kind in held for held in kinds) for kind in set().union(*kinds))


@pytest.mark.parametrize("updates", ["batched", "immediate"])
@pytest.mark.parametrize(
    "case",
    ["one device lacks a target", "one device lacks some labels", "clusters cross the targets"],
)
def test_only_waived_devices_can_be_singled_out(summed_rows, case, updates):
    task = replace(make_task(extra_targets=EXTRA, clusters=2), updates=updates)
    lacking = {"one device lacks a target": 1, "clusters cross the targets": 3}.get(case, 0)
    sites = [label_site(task, k, [True, True, k >= lacking], sign=(-1) ** k) for k in range(10)]
    if not lacking:
        sites[0].targets[:10, 2] = np.nan
    statistics = train_cohort(task, sites)
    assert (count_hiding_devices(summed_rows) >= 3) == (updates == "batched")
    assert ("--updates per-site" in summarize(task, statistics, sites[5])) == (
        updates == "batched" and lacking == 1
    )


@pytest.mark.parametrize("fields", [{}, {"optional_columns": True, **AUTO}])
@pytest.mark.parametrize(
    ("held", "devices"),
    [
        ("111 111 111 110", [3, 3, 3]),
        ("111 111 111 100", [3, 3, 3]),
        ("111 111 111 111 011 101", [4, 4, 4]),
        ("111 111 111 111 110 110 100", [4, 4, 4]),
        ("111 111 111 110 110 110", [6, 6, 3]),
        ("111 111 111 111 111 111 011", [6, 6, 6]),
        ("111 111 110", [3, 3, 0]),
        ("111 111 101 110", [3, 3, 0]),
    ],
)
def test_few_devices_that_lack_a_target_sit_out(summed_rows, held, devices, fields):
    task = replace(make_task(extra_targets=EXTRA, **fields), updates="batched")
    flags = [[flag == "1" for flag in each] for each in held.split()]
    sites = [label_site(task, k, each, sign=(-1) ** k) for k, each in enumerate(flags)]
    overall = group_submodels(task, train_cohort(task, sites, may_sit_out=True))[0]
    assert [each.devices if each.parts else 0 for each in overall] == devices
    assert count_hiding_devices(summed_rows) >= 3


@pytest.mark.parametrize(("n_complete", "devices"), [(3, [4, 4, 0]), (4, [4, 4, 4])])
def test_device_sits_out_only_if_min_peers_remain(n_complete, devices):
    task = replace(make_task(extra_targets=EXTRA), updates="batched", thresholds=Thresholds(1, 4))
    sites = [label_site(task, k, [True, True, k < n_complete]) for k in range(n_complete + 1)]
    overall = group_submodels(task, train_cohort(task, sites, may_sit_out=True))[0]
    assert [each.devices if each.parts else 0 for each in overall] == devices


@pytest.mark.parametrize(("approving", "is_used"), [({}, False), ({0, 1, 2}, False), ({3}, True)])
def test_protected_device_must_approve_a_column_that_only_it_lacks(approving, is_used):
    task = replace(make_task(optional_columns=True), updates="batched")
    sites = [replace(draw_site(task, k), share_rare_columns=k in approving) for k in range(4)]
    sites[3].X[:, 2] = np.nan
    assert (fit(task, train_cohort(task, sites)).coef[2] != 0) == is_used


@in_both_modes
def test_clusters_targets_and_optional_columns_combine(privacy):
    task = make_task(privacy=privacy, extra_targets=EXTRA, optional_columns=True, **AUTO)
    sites = [label_site(task, k, [True, True, k > 1], sign=(-1) ** k) for k in range(8)]
    sites[1].X[:, 2] = np.nan
    statistics = train_cohort(task, sites)
    for k, lacking in enumerate([None, ["c"]]):
        models = select_models(task, statistics, sites[k])
        assert [
            (each.about["peers"], each.about.get("refitted_without")) for each in models.values()
        ] == [(n, lacking) for n in (4, 4, 3)]
        assert (
            min(score_targets(task, models, label_site(task, 9, True, sign=(-1) ** k)).values())
            > 0.75
        )


def label_site(task, seed, held, sign=1):
    site = draw_site(task, seed)
    labels = np.column_stack(
        [sign * site.y, sign * site.X @ RULES[1] > 0, sign * site.X @ RULES[2]]
    )
    return attach_targets(task, replace(site, X=site.X * 50 + 300), np.where(held, labels, np.nan))


@pytest.mark.parametrize("model", ["ridge", "linear-sgd", "mlp-regressor"])
def test_devices_predict_shared_targets_and_keep_a_rare_one_local(model):
    task = make_task(model, extra_targets=(Target("ill", BINARY), Target("rare", ())))
    sites = [label_site(task, k, [k < 3, k > 1, k == 0]) for k in range(5)]
    statistics, test = train_cohort(task, sites), label_site(task, 9, True)
    for site, targets in ((sites[0], [0, 1, 2]), (sites[4], [0, 1])):
        models = select_models(task, statistics, site)
        assert list(models) == targets
        assert min(score_targets(task, models, test).values()) > 0.85
    assert group_submodels(task, statistics)[0][2] == (1, None)
    assert "stays local" in summarize(task, statistics, sites[0])
    if model == "mlp-regressor":
        first, second = (
            (test.X - each.fill) * each.factor @ each.coef + each.intercept
            for each in models.values()
        )
        assert first == pytest.approx(second)


@pytest.mark.parametrize("model", ["ridge", pytest.param("linear-sgd", marks=pytest.mark.slow)])
def test_two_devices_share_their_targets_in_an_open_task(model):
    task = make_task(model, privacy="open", extra_targets=EXTRA)
    sites = [label_site(task, k, [k == 0, k == 1, False]) for k in range(2)]
    statistics = train_cohort(task, sites)
    scores = score_targets(
        task, select_models(task, statistics, sites[0]), label_site(task, 9, True)
    )
    assert {index for index, score in scores.items() if score > 0.85} == {0, 1}
    assert "z: no model" in summarize(task, statistics, sites[0])


def test_difference_of_two_targets_does_not_isolate_a_row():
    task = make_task(extra_targets=(Target("ill", BINARY), Target("z", ())))
    sites = [label_site(task, k, True) for k in range(3)]
    sites[0].targets[0, 2] = np.nan
    models = select_models(task, train_cohort(task, sites), None)
    assert [model.about["rows"] for model in models.values()] == pytest.approx([179] * 3)


def test_targets_are_matched_by_name_and_may_be_missing(tmp_path):
    task = make_task(width=1, extra_targets=(Target("ill", BINARY), Target("z", ())))
    (tmp_path / "site.csv").write_text("a,z,krank\n1,5,ja\n2,,no\n3,,\n4,7,\n")
    rows = read_rows(task, str(tmp_path / "site.csv"), {"ill": "krank", "ill:ja": "yes"})
    assert rows.X.ravel().tolist() == [1, 2, 4]
    np.testing.assert_equal(
        rows.targets, [[np.nan, 1, 5], [np.nan, 0, np.nan], [np.nan, np.nan, 7]]
    )


@pytest.mark.parametrize("holders", [2, 3])
@pytest.mark.parametrize("model", REFITTED_MODELS)
def test_model_without_a_column_equals_the_central_fit_of_the_others(model, holders):
    task = make_task(model, optional_columns=True)
    sites = [draw_site(task, k) for k in range(4)]
    for k, site in enumerate(sites):
        site.X[:, 2] += site.X[:, 0] if k < holders else np.nan
    statistics, pooled = train_cohort(task, sites), pool(sites)
    expected = fit_local_model(make_task(model, width=2), Rows(pooled.X[:, :2], pooled.y))
    site, method = (
        sites[3 if holders == 3 else 0],
        "predict_proba" if task.is_classification else "predict",
    )
    assert getattr(fit(task, statistics, rows=site), method)(site.X) == pytest.approx(
        getattr(expected, method)(site.X[:, :2]), abs=1e-4
    )
    assert (
        "refitted without" if holders == 3 else "fewer than 3 devices have them: c"
    ) in summarize(task, statistics, site)


@pytest.mark.parametrize(("approving", "is_used"), [({0}, False), ({0, 2}, False), ({0, 1}, True)])
def test_rare_column_needs_the_approval_of_every_holder(approving, is_used):
    task = make_task(optional_columns=True)
    sites = [replace(draw_site(task, k), share_rare_columns=k in approving) for k in range(3)]
    sites[2].X[:, 2] = np.nan
    assert (fit(task, train_cohort(task, sites)).coef[2] != 0) == is_used


@pytest.mark.parametrize(
    ("changes", "message"),
    [
        ({"needs": ("ledger",)}, "must require submodels"),
        ({"is_evaluated": True}, "shared scores"),
        ({"thresholds": Thresholds(1, 8)}, "at least 9 devices"),
    ],
)
def test_unsafe_cards_are_refused(changes, message):
    with pytest.raises(OutOfBounds, match=message):
        replace(make_task(clusters=3), **changes)


@pytest.mark.parametrize("gain", [-0.01, 0.0, 0.01])
def test_split_by_features_needs_a_lower_validation_loss(gain):
    assert is_split_useful(np.array([[100.0, 100.0], [gain, 0.9], [1.0, 1.0]])) == (gain > 0.0)
