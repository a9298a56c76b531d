"""Local columns, from the author's file to the trees of `auto` and their stored form."""

import copy
from dataclasses import replace
from functools import partial

import msgspec
import numpy as np
import pytest

from peer.core.jobs import ScoreModel, UpdateWeights
from peer.core.tasks.notices import amend_task, assign_cluster
from peer.drafting.builder import build_task
from peer.drafting.network_view import NetworkView
from peer.drafting.options import TaskOptions
from peer.drafting.revision import Revision
from peer.drafting.task_request import NewTask
from peer.learning.export.formats import load, prepare_export, serialize_model
from peer.learning.metrics import Predictions
from peer.learning.training.gossip_sgd import initial_weights
from peer.learning.variants.adapted_models import remove_local_columns
from peer.learning.variants.local_trees import adapt_model
from peer.learning.variants.model_selection import ModelVariants
from peer.tabular.new_task_request import propose_card
from peer.tabular.profiling.dataset_profile import derive_card_fields, profile_source
from peer.worker.dataset_split import load_split
from peer.worker.jobs import TaskDataset, fit_local_model
from protocol.cards.local_columns import list_local_columns
from protocol.cards.task_drafts import draft_private_task, draft_task
from protocol.cards.task_notices import TaskNotice
from tests.breeds import draw_dogs

pytestmark = pytest.mark.slow


def draft(path, model=None, **choices):
    fields = derive_card_fields(profile_source(str(path), "weight"), model, **choices)
    schema = msgspec.convert({"name": "dogs", **propose_card(fields)}, NewTask)
    options = TaskOptions(privacy="open" if model != "boosted-regressor" else "sums")
    return build_task(schema, options, NetworkView("0" * 64, "first", ()), now=0).task


@pytest.fixture
def open_site(tmp_path):
    def open_site(frame, task=None):
        frame.to_csv(tmp_path / "dogs.csv", index=False)
        task = task or draft(tmp_path / "dogs.csv")
        settings = {"source": str(tmp_path / "dogs.csv"), "local_columns": task.local_columns}
        split = load_split(task, settings)
        shared = fit_local_model(task, split.train)
        return ModelVariants(shared, split.train, partial(fit_local_model, task)), split

    return open_site


def test_card_names_only_columns_that_are_left_out_for_their_many_values(tmp_path):
    frame = draw_dogs()
    frame["owner name"] = frame["vet_id"] = frame["dropped"] = frame.town
    frame["chip"] = [f"P{k % 90:04}" for k in range(len(frame))]
    frame["story"] = [f"walk {k}" if k % 2 else "none" for k in range(len(frame))]
    frame.to_csv(tmp_path / "dogs.csv", index=False)
    task = draft(tmp_path / "dogs.csv", leave_out=["dropped"])
    assert task.local_columns == ("breed", "town")
    assert not any(value.encode() in task.encode() for value in frame.breed)
    secure = draft_task(task.columns, task.target, task.model, local_columns=task.local_columns)
    assert list_local_columns(draft_private_task(secure, 1.0), {}) == ()
    assert draft(tmp_path / "dogs.csv", "boosted-regressor").local_columns is None
    assert Revision(drop=("town",)).apply(task, (), 1).local_columns == ("breed",)


def test_peer_without_the_field_reads_the_card_and_derives_the_same_amendments(open_site):
    task = open_site(draw_dogs().assign(weight=lambda dogs: dogs.weight > 30))[0].shared.task
    earlier = replace(task, local_columns=None)
    notices = [TaskNotice(bytes(32), 1, classes=("unknown",))]
    amended = amend_task(b"i" * 32, task, notices)
    assert amended.encode() == amend_task(b"i" * 32, earlier, notices).encode()
    assert assign_cluster(b"i" * 32, task, "a") == assign_cluster(b"i" * 32, earlier, "a")
    assert list_local_columns(amended, {b"i" * 32: task}) == task.local_columns


@pytest.mark.parametrize("has_classes", [False, True])
def test_telling_column_is_kept_and_unknown_values_get_the_trees_without_it(open_site, has_classes):
    frame = draw_dogs()
    if has_classes:
        frame["weight"] = np.where(frame.weight > frame.weight.median(), "heavy", "light")
    variants, split = open_site(frame)
    model = variants.get("auto", local_columns=("breed", "town"))
    plain = variants.get("auto")
    assert (model.local_columns, plain.local_columns) == (["breed"], [])
    assert model.score(split.test) > max(0.8, plain.score(split.test) + 0.2)

    unknown = replace(split.test, local_values={"breed": np.ones(len(split.test))})
    expected = Predictions.from_model(plain, split.test).predicted
    np.testing.assert_allclose(Predictions.from_model(model, unknown).predicted, expected)
    np.testing.assert_allclose(model.predict(split.test.X), expected)
    removed = remove_local_columns(model)
    assert removed.about.get("variant", "shared") == plain.about.get("variant", "shared")
    assert removed.arrays().keys() == plain.arrays().keys()
    np.testing.assert_array_equal(removed.predict(split.test.X), expected)


def test_useless_or_absent_column_leaves_the_model_as_it_is(open_site):
    frame = draw_dogs().assign(weight=lambda dogs: (dogs.age - 7) ** 2)
    variants, _ = open_site(frame)
    expected = variants.get("auto").arrays()
    assert "tree_nodes" in expected
    lacking, _ = open_site(frame.drop(columns=["breed", "town"]), variants.shared.task)
    for each in (variants, lacking):
        np.testing.assert_equal(
            each.get("auto", local_columns=("breed", "town")).arrays(), expected
        )


def test_column_that_names_the_subjects_is_not_kept(open_site):
    variants, split = open_site(draw_dogs())
    subjects = np.unique(split.train.local_values["breed"], return_inverse=True)[1]
    rows = replace(split.train, sequence=subjects)
    model = adapt_model(variants.shared, variants.shared, rows, local_columns=("breed",))
    assert model is None or model.local_columns == []


def test_device_sends_the_same_with_and_without_the_column(open_site, tmp_path):
    draw_dogs().to_csv(tmp_path / "author.csv", index=False)
    task = draft(tmp_path / "author.csv", "linear-sgd")
    sent = []
    for frame in (draw_dogs(), draw_dogs().drop(columns=["breed", "town"])):
        _, split = open_site(frame, task)
        dataset = TaskDataset(task, split.train, split.test)
        own = dataset.initial_arrays()
        arrays = {f"statistics/{name}": array for name, array in own.items()}
        for part in ("weights", "control"):
            arrays |= {f"{part}/{name}": array for name, array in initial_weights(task).items()}
        weights = dataset.update_weights(UpdateWeights(seed=0, round=0), arrays)
        scores, _ = dataset.score(ScoreModel(is_evaluated=True), arrays | weights)
        assert weights
        assert scores
        sent.append([own, weights, scores])
    np.testing.assert_equal(*sent)


@pytest.mark.parametrize("form", ["safetensors", "npz", "onnx"])
def test_export_holds_the_column_only_if_its_format_can(open_site, tmp_path, form):
    variants, split = open_site(draw_dogs())
    model = variants.get("auto", local_columns=("breed",))
    exported, warning = prepare_export(model, form)
    path = tmp_path / f"model.{form}"
    path.write_bytes(serialize_model(exported, form, exported.describe()))
    expected = variants.get("auto") if form == "onnx" else model
    for restored in (load(path), copy.deepcopy(exported)):
        assert restored.local_columns == expected.local_columns
        assert restored.score(split.test) == pytest.approx(expected.score(split.test))
    assert "breed" in warning
    assert prepare_export(variants.get("auto"), form)[1] is None
