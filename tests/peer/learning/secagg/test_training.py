"""Tests of multi-step training without ranges, and of clipping where a range is declared."""

from dataclasses import replace
from math import fsum

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st

from peer.core.jobs import AlgorithmJob, JobDone
from peer.core.secagg.trainer_jobs import Failed, StepJobs
from peer.learning.encoded_dataset import Rows
from peer.learning.errors import DataError
from peer.learning.export.formats import load, serialize_model
from peer.learning.local_statistics import compute_statistics, converge_locally
from peer.learning.models import fit
from peer.learning.models.base import CohortInfo
from peer.learning.secagg.multi_step_algorithm import AlgorithmRuns, Step, StepFailed, run_locally
from peer.learning.secagg.training import train
from peer.learning.secagg.wide_range_sums import encode_wide, pool_moments, sum_floats
from peer.learning.stats.standardization import convert_to_common_units
from peer.learning.stats.unit_mismatch import describe_unit_mismatch
from peer.learning.training.local_baseline import fit_local_baseline
from peer.worker.algorithm_steps import advance_algorithm
from protocol.cards.task_drafts import draft_task
from protocol.cards.tasks import Column, Settings, Target, Thresholds
from protocol.model_registry import KINDS

SECURE = {"privacy": "sums", "updates": "batched", "thresholds": Thresholds(1, 3)}
LINEAR = "lda qda ridge ridge-classifier gaussian-nb multinomial-nb bernoulli-nb pca truncated-svd standard-scaling imputation"


def build_task(model, **options):
    kind = KINDS[model]
    columns = (
        Column("a", kind.has_gaps),
        Column("b", False),
        Column("c", False),
        Column("d: x", False, source="d", texts=("x",)),
    )
    return draft_task(
        columns,
        Target("y" * kind.has_target, ("p", "q") if kind.does == "classifies" else ()),
        model,
        **options,
    )


def build_rows(task):
    """Generate 120 rows whose second column grows from site to site."""
    random = np.random.default_rng(0)
    X = np.column_stack(
        [
            random.gamma(2, size=120),
            np.sort(random.lognormal(3, 1, 120)),
            random.random(120),
            random.random(120) < 0.5,
        ]
    )
    y = X[:, 0] + X[:, 1] / 50 + 3 * random.random(120)
    X[random.random(120) < 0.1 * task.columns[0].is_gappy, 0] = np.nan
    return Rows(X, (y > 4).astype(np.int64) if task.is_classification else y)


def split_sites(rows):
    return [rows.take(indices) for indices in np.split(np.arange(120), [30, 100])]


def federate(task, rows):
    parts = run_locally(
        [train(task, site, CohortInfo(3, k)) for k, site in enumerate(split_sites(rows))]
    )[0]
    return fit(task, parts["statistics"], parts.get("weights"))


def fit_pooled(task, rows):
    statistics = converge_locally(task, rows) | {"starter": np.array(1.0)}
    return fit(
        task,
        statistics,
        fit_local_baseline(task, rows, statistics) if KINDS[task.model].is_trained else None,
    )


def predict(model, rows):
    return getattr(model, "predict_proba", model.predict)(rows.X)


@pytest.mark.parametrize(
    "model", [*LINEAR.split(), "k-means", "logistic", "svm", "linear-sgd", "poisson"]
)
def test_training_without_ranges_equals_the_pooled_open_fit(model):
    task = build_task(model, **SECURE)
    rows, tolerance = build_rows(task), 1e-4 if KINDS[model].is_trained else 1e-9
    assert predict(federate(task, rows), rows) == pytest.approx(
        predict(fit_pooled(build_task(model), rows), rows), abs=tolerance
    )


@pytest.mark.parametrize("model", ["ridge", "lda", "rff-ridge", "rff-ridge-classifier"])
def test_timestamps_and_tiny_values_lose_no_precision(model):
    task = build_task(model, alpha=0.0 if model == "ridge" else None, **SECURE)
    rows = build_rows(task)
    extreme = Rows(rows.X * [1e-9, 1.0, 1e20, 1.0] + [0.0, 1.7e9, 0.0, 0.0], rows.y)
    assert predict(federate(task, extreme), extreme) == pytest.approx(
        predict(fit_pooled(task, rows), rows), abs=1e-6
    )


def test_median_needs_no_range():
    task = build_task("imputation", settings=Settings(strategy="median"), **SECURE)
    rows = build_rows(task)
    assert (
        np.abs(federate(task, rows).fill - np.nanmedian(rows.X, axis=0))
        <= np.nanstd(rows.X, axis=0) / 32
    ).all()


@pytest.mark.parametrize("model", LINEAR.split())
def test_groups_with_different_scales_combine_exactly(model):
    task = build_task(model, **SECURE)
    rows = build_rows(task)
    groups = convert_to_common_units(
        task, [compute_statistics(task, site) for site in split_sites(rows)]
    )
    for name, expected in compute_statistics(task, rows).items():
        assert (
            groups[0][name] if name == "moments" else sum(group[name] for group in groups)
        ) == pytest.approx(expected, abs=1e-9)


def test_a_site_with_another_unit_is_warned():
    task = build_task("ridge", **SECURE)
    rows = build_rows(task).take(np.random.default_rng(0).permutation(120))

    def check():
        return describe_unit_mismatch(
            task, compute_statistics(task, split_sites(rows)[0]), compute_statistics(task, rows)
        )

    assert check() is None
    rows.X[:, 1] = np.linspace(-93.31, -93.30, 120)
    rows.X[:30, 1] += 0.1  # Longitudes differ between sites, but share a unit.
    assert check() is None
    rows.X[:30, 2] *= 100
    assert check().startswith("c averages")


def test_oversized_value_is_refused_by_name():
    task = build_task("ridge", **SECURE)
    rows = build_rows(task)
    rows.X[0, 1] = 1e30
    with pytest.raises(DataError, match="b has a value beyond"):
        compute_statistics(task, rows)


@pytest.mark.slow
def test_prediction_and_exports_clip_like_training(tmp_path):
    import skops.io

    from tests.onnx_sessions import InferenceSession

    task = build_task("ridge", **SECURE)
    task = replace(
        task, columns=(*task.columns[:2], Column("c", False, low=0.0, high=1.0), task.columns[3])
    )
    model, X = federate(task, build_rows(task)), np.array([[1.0, 1e4, 50.0, 0.0]])
    expected = pytest.approx([model.coef @ [1.0, 1e4, 1.0, 0.0] + model.intercept])
    files = {
        form: serialize_model(model, form, model.describe()) for form in ("npz", "onnx", "skops")
    }
    (tmp_path / "m.npz").write_bytes(files["npz"])
    assert load(tmp_path / "m.npz").predict(X) == expected
    assert InferenceSession(files["onnx"]).run(None, {"rows": X})[0] == expected
    assert skops.io.loads(files["skops"], trusted=["numpy.dtype"]).predict(X) == expected


@given(st.lists(st.floats(-1e60, 1e60), min_size=1, max_size=8))
def test_wide_sum_is_correctly_rounded(values):
    assert run_locally([sum_floats(np.array(value)) for value in values])[0] == pytest.approx(
        fsum(values), rel=1e-15, abs=1e-47
    )


def test_wide_total_does_not_count_negative_inputs():
    assert (
        encode_wide([-1.0]) + encode_wide([4.0]) == encode_wide([1.0]) + encode_wide([2.0])
    ).all()


@pytest.mark.parametrize("value", [np.nan, np.inf, 1e80])
def test_wide_encoding_refuses_what_it_cannot_hold(value):
    with pytest.raises(StepFailed):
        encode_wide([value])


def test_constant_and_empty_columns_have_no_deviation():
    sites = [np.full((count, 2), [0.1, np.nan]) for count in (3, 7, 0)]
    assert run_locally([pool_moments(X) for X in sites])[0].tolist() == [[10, 0], [0.1, 0], [0, 0]]


def test_jobs_ignore_other_sessions_and_fail_after_a_trainer_restart():
    def algorithm():
        total = yield Step(np.array([2**62 + 1]))
        return {"total": total}, JobDone()

    def execute(runs, job):
        arrays, result = advance_algorithm(runs, job.job, job.arrays, algorithm)
        return job.answer(result, arrays)

    runs, jobs = AlgorithmRuns(), StepJobs(b"task", AlgorithmJob(session=b"session"))
    first = execute(runs, jobs.start())
    assert jobs.read(first).values.tolist() == [2**62 + 1]
    assert StepJobs(b"task", AlgorithmJob(session=b"later session")).read(first) is None
    second = jobs.resume(np.array([5]))
    assert jobs.read(execute(AlgorithmRuns(), second)) == Failed("the trainer restarted")
    assert jobs.read(execute(runs, second)).arrays["total"].tolist() == [5]
