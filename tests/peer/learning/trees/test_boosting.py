"""Tests of boosted trees: training, differential privacy, validation, consent and export."""

from dataclasses import replace
from random import Random

import numpy as np
import pytest

from peer.core.tasks.reporting.consent_text import describe_disclosure
from peer.learning.differential_privacy.training import train_privately
from peer.learning.encoded_dataset import Rows
from peer.learning.errors import DataError
from peer.learning.export.formats import load, serialize_model
from peer.learning.local_statistics import StateRefused, compute_statistics, validate
from peer.learning.models import fit
from peer.learning.models.base import CohortInfo
from peer.learning.models.boosted import compute_gain_importance, compute_margins
from peer.learning.secagg.multi_step_algorithm import StepFailed, run_locally
from peer.learning.secagg.training import train
from peer.learning.trees import forest, gradient_packing
from peer.learning.trees.privacy_limits import TreeLimits, check_tree_limits
from peer.privacy.accounting import epsilon_to_rho
from peer.privacy.mechanism import UNIT, GaussianMechanism
from peer.tabular.profiling.column_types import make_one_hot_columns
from protocol.cards.task_drafts import draft_task
from protocol.cards.task_requirements import DIFFERENTIAL_PRIVACY
from protocol.cards.tasks import Column, Settings, Target
from protocol.wire import OutOfBounds

pytestmark = pytest.mark.slow_file

WARDS = [f"ward {k}" for k in range(40)]
COLUMNS = (
    Column("dose", True),
    Column("time", False),
    Column("noise", False),
    *make_one_hot_columns("ward", WARDS, set()),
)


def build_task(classes=0, size=20, **settings):
    model = "boosted-classifier" if classes else "boosted-regressor"
    return draft_task(
        COLUMNS,
        Target("y", tuple("abcd"[:classes])),
        model,
        settings=Settings(size=size, **settings),
    )


def build_rows(classes=0, n=1500, seed=0):
    """Generate a target that depends on a tiny value, on its being missing, on a timestamp and on a
    subset of 41 categories.
    """
    random = np.random.default_rng(seed)
    dose, time, ward = (
        np.where(random.random(n) < 0.2, np.nan, random.normal(size=n)),
        random.integers(100, size=n),
        random.integers(41, size=n),
    )
    y = 1.0 * ~(dose > -0.5) + (np.abs(time - 50) > 25) + ward % 2
    X = np.column_stack([dose * 1e-9, 1.7e9 + time, random.normal(size=n), np.eye(41)[ward, 1:]])
    return Rows(
        X,
        (y > 1).astype(np.int64)
        if classes == 2
        else np.minimum(y, 2).astype(np.int64)
        if classes
        else 1e6 + y,
    )


def federate(task, rows, devices=3):
    """Train with the rows sorted by target, so that devices lack classes."""
    shares = np.array_split(rows.y.argsort(), devices)
    results = run_locally(
        [train(task, rows.take(share), CohortInfo(devices, k)) for k, share in enumerate(shares)]
    )
    assert len({result["statistics"]["splits"].tobytes() for result in results}) == 1
    return fit(task, results[0]["statistics"])


@pytest.fixture(scope="module", params=[0, 2, 4])
def trained(request):
    return federate(build_task(request.param), build_rows(request.param)), request.param


def test_trees_learn_missing_values_timestamps_and_categories(trained):
    model, classes = trained
    assert model.score(build_rows(classes, seed=1)) > 0.93
    assert model.splits[:, [forest.LEFT_ROWS, forest.RIGHT_ROWS]].min() >= 20
    shares = compute_gain_importance(model)
    assert shares.pop("noise") < 0.02 < min(shares.values())


def test_model_does_not_depend_on_the_partition(trained):
    model, classes = trained
    assert np.array_equal(federate(model.task, build_rows(classes), 1).splits, model.splits)


@pytest.mark.slow
def test_exports_reproduce_the_margins(trained):
    import lightgbm
    import pandas as pd

    from tests.onnx_sessions import InferenceSession

    model, classes = trained
    X = build_rows(classes, 300, 2).X
    X[::7, 1] = np.nan
    wards = pd.Categorical(
        np.array([*WARDS, "unlisted"])[(X[:, 3:] @ np.arange(1, 41)).astype(int)]
    )
    frame, margins = (
        pd.DataFrame(X[:, :3], columns=["dose", "time", "noise"]).assign(ward=wards),
        compute_margins(model, X)[:, :3],
    )
    booster = lightgbm.Booster(model_str=serialize_model(model, "lightgbm", {}).decode())
    assert booster.dump_model()["feature_names"] == list(frame)
    expected = pytest.approx(margins, rel=1e-14, abs=1e-9)
    assert booster.predict(frame, raw_score=True, num_threads=1).reshape(300, -1)[:, :3] == expected
    assert (
        booster.predict(frame, pred_contrib=True, num_threads=1)
        .reshape(300, -1, 5)
        .sum(axis=2)[:, :3]
        == expected
    )
    output = InferenceSession(serialize_model(model, "onnx", {})).run(None, {"rows": X})[-1]
    assert output == pytest.approx(
        model.predict_proba(X) if classes else model.predict(X), abs=1e-9
    )


def test_onnx_export_stores_each_table_once(trained):
    import onnx

    constants = onnx.load_from_string(serialize_model(trained[0], "onnx", {})).graph.initializer
    tables = [(each.data_type, tuple(each.dims), each.raw_data) for each in constants]
    assert len(set(tables)) == len(tables)


def test_loading_a_lightgbm_export_names_the_format(trained, tmp_path):
    (path := tmp_path / "trees.lightgbm").write_bytes(serialize_model(trained[0], "lightgbm", {}))
    with pytest.raises(DataError, match="does not read LightGBM"):
        load(path)


def test_early_stopping_keeps_noise_from_being_fitted():
    rows = replace(build_rows(), y=np.random.default_rng(1).normal(size=1500))
    stopped, full = (
        federate(build_task(patience=patience), rows, 1).about["trees"] for patience in (3, 0)
    )
    assert stopped < 5 < full == 20


def test_small_table_keeps_ten_rounds_whatever_its_validation_loss():
    rows = replace(build_rows(n=250), y=np.random.default_rng(1).normal(size=250))
    assert 10 <= federate(build_task(patience=2), rows, 1).about["trees"] < 15


def test_sample_and_class_weights_move_the_probabilities():
    X = np.zeros((1000, len(COLUMNS)))
    X[500:, 0] = 1.0
    y = np.r_[np.arange(500) < 50, np.arange(500) < 150].astype(np.int64)
    options = {"patience": 0, "learning_rate": 0.5}
    weighted = federate(build_task(2, **options), Rows(X, y, weight=np.where(y, 4e-3, 1e-3)))
    balanced = federate(build_task(2, class_weight="balanced", **options), Rows(X, y))
    for model in (weighted, balanced):
        assert model.predict_proba(X[[0, -1]])[:, 1] == pytest.approx(
            [200 / 650, 600 / 950], abs=2e-3
        )


@pytest.mark.parametrize("n", [1, 131_071, 131_072, 2**26 - 1])
@pytest.mark.parametrize(
    ("gradient", "hessian", "is_weighted"),
    [(1.0, 0.25, False), (16.0, 1.0, False), (16.0, 1.0, True)],
)
def test_packed_fields_do_not_overflow(n, gradient, hessian, is_weighted):
    fields = gradient_packing.Packing(n, is_classification=hessian < 1, is_weighted=is_weighted)
    g, h, count = fields.unpack(
        n * fields.pack(np.array([gradient, -gradient]), hessian, 1.0, np.array([0.999, 0.0]))
    )
    assert (g.tolist(), h.tolist(), count.tolist()) == (
        [n * gradient, -n * gradient],
        [n * hessian] * 2,
        [n, n],
    )


def test_training_works_with_two_words_per_cell(monkeypatch):
    monkeypatch.setattr(gradient_packing, "MIN_FRACTION_BITS", 18)
    assert gradient_packing.Packing(1500, is_classification=True, is_weighted=False).words == 2
    assert federate(build_task(2), build_rows(2)).score(build_rows(2, seed=1)) > 0.93


@pytest.mark.parametrize("value", [0.0, np.nan])
def test_uninformative_rows_give_the_mean(value):
    rows = Rows(np.full((60, len(COLUMNS)), value), np.arange(60.0))
    assert federate(build_task(), rows).predict(rows.X[:2]).tolist() == [29.5, 29.5]


def test_fine_tuning_learns_a_local_effect():
    shared, site = federate(build_task(), build_rows(), 1), build_rows(n=400, seed=3)
    site = replace(site, y=site.y + 2.0 * (site.X[:, 2] > 0.0))
    assert shared.score(site) < 0.2 < 0.85 < shared.fine_tune(site).score(site)
    poorer = replace(site, y=site.y / 20)
    assert shared.fine_tune(poorer).score(poorer) > 0.85


def test_impossible_bin_counts_abort_training():
    algorithm = train(build_task(), build_rows(), CohortInfo(3, 0))
    counts = algorithm.send(next(algorithm).values).values
    with pytest.raises(StepFailed, match="inconsistent"):
        algorithm.send(counts + 1000)


@pytest.mark.parametrize(
    ("field", "value"),
    [(forest.SLOT, 2), (forest.SLOT, 0.5), (forest.FEATURE, 4), (forest.OUTPUT, 1), (-1, -1)],
)
def test_malformed_trees_from_a_neighbour_are_refused(field, value):
    task = build_task(size=2)
    arrays = compute_statistics(task, build_rows())
    arrays["splits"][1, field] = value
    with pytest.raises(StateRefused, match="out of range"):
        validate(task, "statistics", arrays)


def test_open_and_oversized_tasks_are_refused():
    with pytest.raises(OutOfBounds, match=r"three or more.*mlp-regressor"):
        draft_task(COLUMNS, Target("y", ()), "boosted-regressor", privacy="open", updates=None)
    with pytest.raises(OutOfBounds, match="lower size or depth"):
        build_task(size=60_000)


def test_consent_names_the_risk_and_limits_are_enforced():
    task = build_task(depth=5)
    assert "can reveal single rows" in describe_disclosure(task)
    check_tree_limits(task, TreeLimits(min_leaf=20, max_bins=32, max_depth=5))
    with pytest.raises(DataError, match=r"depth 5 \(the limit is 3\)") as caught:
        check_tree_limits(task, TreeLimits(min_leaf=200, max_bins=8, max_depth=3))
    assert caught.value.next.endswith("--min-leaf 200 --bins 8 --depth 3")


@pytest.mark.parametrize("classes", [0, 2, 3])
def test_private_trees_learn_within_their_budget_and_sensitivity(classes):
    """Run two tables that differ in one extreme row against the same noisy totals."""
    columns = (Column("a", True, low=-4.0, high=4.0), *make_one_hot_columns("b", ["p", "q"], set()))
    task = build_task(classes, size=42)
    task = replace(
        task,
        columns=columns,
        epsilon=3.0,
        updates="batched",
        needs=(*task.needs, DIFFERENTIAL_PRIVACY),
    )
    random, noise, spent = np.random.default_rng(0), Random(0), 0.0
    X = np.c_[random.normal(size=4000), random.integers(2, size=4000), np.zeros(4000)]
    y = (X[:, 0] > 0) + X[:, 1]
    rows = Rows(X, y.astype(np.int64) % classes if classes else y)
    rows.X[0], rows.y[0] = (1e9, 1, 0), 1 if classes else -1e9
    smaller = rows.take(np.arange(1, 4000))
    runs, total = (
        [train_privately(task, table, CohortInfo(3, 0)) for table in (rows, smaller)],
        None,
    )
    try:
        while True:
            step, neighbour = [run.send(total) for run in runs]
            assert np.linalg.norm(step.values - neighbour.values) <= (UNIT if step.rho else 0)
            assert step.point == neighbour.point
            total, spent = step.values, spent + (step.rho or 0.0)
            for _ in range(3 if step.rho else 0):
                total = GaussianMechanism(step.rho, 3).add_noise(total, noise.randbytes)
    except StopIteration as stop:
        statistics = stop.value["statistics"]
    validate(task, "statistics", statistics)
    assert spent == pytest.approx(epsilon_to_rho(3.0))
    assert fit(task, statistics).score(smaller) > 0.85
