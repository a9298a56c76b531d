"""Tests of the rule that marks inputs of no known class, and of the total with unsent rows."""

import numpy as np
import pytest

from peer.learning.embeddings import Embedding
from peer.learning.encoded_dataset import Rows
from peer.learning.export.formats import load, serialize_model
from peer.learning.local_statistics import compute_statistics
from peer.learning.models import fit
from peer.learning.unfamiliar_inputs import describe_background_advice
from peer.learning.variants.model_selection import ModelVariants
from peer.learning.variants.unsent_statistics import Total
from protocol.cards.task_drafts import draft_task
from protocol.cards.tasks import Column, Target

WIDTH = 48
NAMES = Embedding("image", "tests/encoder", "0123456789abcdef").name_columns(WIDTH)


def make_task(model="lda", names=NAMES):
    columns = tuple(Column(name, is_gappy=False) for name in names)
    return draft_task(columns, Target("class", ("a", "b", "c")), model)


def draw(labels, n_per_class, seed=0, separation=1.0):
    y = np.repeat(labels, n_per_class)
    X = separation * np.eye(WIDTH)[y] + np.random.default_rng(seed).normal(0, 0.08, (len(y), WIDTH))
    return Rows(X, y)


def average(task, *datasets):
    parts = [compute_statistics(task, rows) for rows in datasets]
    mean = {name: np.mean([part[name] for part in parts], axis=0) for name in parts[0]}
    return mean | {"starter": np.array(1 / len(parts))}


@pytest.mark.parametrize("model", ["lda", "qda", "ridge-classifier", "gaussian-nb"])
def test_inputs_of_a_class_without_rows_are_unfamiliar(model):
    task = make_task(model)
    regions = fit(task, average(task, draw([0], 5), draw([1], 5, seed=1))).regions
    assert not regions.find_unfamiliar(draw([0, 1], 50, seed=2).X).any()
    assert regions.find_unfamiliar(draw([2], 50, seed=3).X).all()


def test_overlapping_classes_do_not_make_their_own_inputs_unfamiliar():
    task = make_task()
    regions = fit(task, average(task, draw([0, 1], 40, separation=0.0))).regions
    assert regions.find_unfamiliar(draw([0, 1], 200, seed=1, separation=0.0).X).mean() < 0.05


def test_no_rule_exists_for_a_table_or_for_single_examples():
    table = make_task(names=[f"x{index}" for index in range(WIDTH)])
    assert fit(table, average(table, draw([0, 1], 9))).regions is None
    assert fit(make_task(), average(make_task(), draw([0, 1], 1))).regions is None


@pytest.mark.parametrize("form", ["safetensors", "npz", "onnx", "skops"])
def test_exported_model_marks_the_same_inputs(tmp_path, form):
    task = make_task()
    model = fit(task, average(task, draw([0, 1], 9)))
    path = tmp_path / f"model.{form}"
    path.write_bytes(serialize_model(model, form, model.describe()))
    marked = load(path).regions.find_unfamiliar(draw([0, 1, 2], 1, seed=1).X)
    assert marked.tolist() == [False, False, True]


def test_background_class_is_recommended_only_where_it_is_missing():
    assert "empty" in describe_background_advice("image", ["fox", "deer"])
    assert "background" in describe_background_advice("sound", ["owl"])
    assert describe_background_advice("image", ["fox", "Empty frames"]) is None
    assert describe_background_advice("text", ["refund"]) is None


@pytest.mark.parametrize(
    "model", ["lda", "qda", "ridge-classifier", "gaussian-nb", "rff-ridge-classifier"]
)
def test_updated_total_equals_a_sum_with_the_current_rows(model):
    task = make_task(model)
    theirs = draw([0, 1], 9)
    sent = draw([0], 9, seed=1)
    current = draw([0, 2], 7, seed=2)
    total = Total(average(task, theirs, sent), compute_statistics(task, sent))
    assert total.update(task, sent) is None
    updated = total.update(task, current)
    for name, expected in average(task, theirs, current).items():
        np.testing.assert_allclose(updated[name], expected, atol=1e-12)


def test_only_absent_classes_are_added_if_the_own_part_is_unknown():
    task = make_task()
    total = Total(average(task, draw([0, 1], 9), draw([0], 9, seed=1)), None)
    assert (2 * total.update(task, draw([0, 2], 9, seed=1))["counts"]).tolist() == [18, 9, 9]


def test_personalized_and_best_models_know_a_new_class_but_the_shared_one_does_not():
    task = make_task()
    total = Total(average(task, draw([0, 1], 9), draw([0, 1], 9, seed=1)), {})
    own = draw([0, 2], 6, seed=2)
    variants = ModelVariants(
        fit(task, total.statistics),
        own,
        lambda rows: fit(task, average(task, rows)),
        fit_updated=lambda: fit(task, total.update(task, own)),
    )
    test = draw([0, 1, 2], 10, seed=3)
    for use in ("personalized", "best"):
        assert variants.get(use).score(test) == 1.0
        assert not variants.get(use).regions.find_unfamiliar(test.X).any()
    assert variants.get("shared").is_known.tolist() == [True, True, False]
