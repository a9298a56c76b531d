"""The stored model answers as the one that is computed from the rows."""

import json
from dataclasses import replace

import msgspec
import numpy as np
import pytest

from peer.client.models import VARIANTS
from peer.core.model_jobs import DescribeForm, PredictRow, Serving
from peer.home.served_files import Basis, RowsVersion, ServedFile, ServedIndex
from peer.learning.export.formats import load
from peer.learning.local_statistics import compute_statistics, converge_locally
from peer.learning.training.local_baseline import fit_local_baseline
from peer.tabular.loader import read_rows
from peer.worker.dataset_split import DatasetSplit
from peer.worker.jobs import TaskDataset, _create_predictor
from peer.worker.served_answers import answer_query
from peer.worker.served_model import read_served_model, store_served_model
from protocol.model_registry import KINDS

from ..learning.multi_model_tasks import test_submodels as submodels

pytestmark = pytest.mark.slow

SERVINGS = [*map(Serving, VARIANTS), Serving("auto", threshold=0.2), Serving("best", "balanced")]


def answer(served, query):
    """Round the answer, because the order of an array in memory can change the last bit."""
    encoded = msgspec.json.encode(answer_query(served, query), enc_hook=str.__str__)
    return json.loads(encoded, parse_float=lambda text: f"{float(text):.10g}")


def check_agreement(folder, task, own, statistics, weights=None):
    split = DatasetSplit(own, own.take(slice(12, None)), own.take(slice(12)))
    baselines = TaskDataset(task, split.train, split.test).fit_baselines({})
    predictor = _create_predictor(task, split, baselines)
    shared = predictor.fit_models(statistics, weights)
    file = ServedFile(folder, bytes(32))
    for serving in SERVINGS:
        computed = predictor.serve(shared, serving)
        basis = Basis(serving, RowsVersion("", "", None, None), "")
        store_served_model(file, computed, ServedIndex(basis, computed.first.variant))
        stored = read_served_model(file, task)
        for query in (DescribeForm(), PredictRow({"a": 1, "b": 2}), PredictRow({"a": 40})):
            assert answer(stored, query) == answer(computed, query), serving
        model = computed.first.model
        assert stored.first.model.task == model.task
        np.testing.assert_allclose(load(file.path).predict(own.X), model.predict(own.X), 1e-10)


@pytest.mark.parametrize("model", [model for model in KINDS if model != "forecast"])
def test_stored_model_agrees_for_every_family(make_task, make_file, tmp_path, monkeypatch, model):
    # The two models must agree whether or not a network has converged.
    monkeypatch.setattr("peer.learning.training.local_baseline.MAX_UPDATES", 20)
    settings = {"hidden": (4,)} if "hidden" in KINDS[model].settings else {}
    if KINDS[model].has_target and "size" in KINDS[model].settings:
        settings = {"size": 4}
    task = make_task(("a", "b"), model=model, **settings)
    labels = ("no", "yes") if task.is_classification else (2, 9)
    values = np.random.default_rng(0).integers(0, 6, (160, 2))
    values[80:] += 3
    lines = [f"{a},{b},{labels[int(2 <= a <= 3)]}" for a, b in values]
    rows = read_rows(task, make_file("a,b,fault\n" + "\n".join(lines)), {})
    summarize = converge_locally if "centres" in task.parts else compute_statistics
    statistics = {**summarize(task, rows), "starter": np.array(1.0)}
    weights = fit_local_baseline(task, rows, statistics) if "weights" in task.parts else None
    check_agreement(tmp_path, task, rows.take(slice(80)), statistics, weights)


@pytest.mark.parametrize("privacy", ["sums", "open"])
@pytest.mark.parametrize(
    "fields", [{"clusters": 2}, {"extra_targets": submodels.EXTRA}, {"optional_columns": True}]
)
def test_stored_model_agrees_for_submodels(tmp_path, fields, privacy):
    task = submodels.make_task(privacy=privacy, **fields)
    if task.extra_targets:
        sites = [submodels.label_site(task, k, [True, True, k > 0]) for k in range(6)]
    else:
        sites = [submodels.draw_site(task, k, k % 2) for k in range(6)]
    if task.optional_columns:
        sites[0] = replace(sites[0], X=sites[0].X * [1, 1, np.nan])
    check_agreement(tmp_path, task, sites[0], submodels.train_cohort(task, sites))
