"""The note on an unlisted category says what the model does with it."""

import json

import pandas as pd
import pytest

from chinwag.dataframe_encoding import FrameReader
from peer.core.model_jobs import InputForm
from peer.learning.export.formats import load, serialize_model
from peer.tabular.encoding.training_reading import inherit_reading
from peer.tabular.loader import read_rows
from peer.tabular.profiling.column_types import make_one_hot_columns
from peer.worker import served_model
from peer.worker.jobs import fit_local_model
from peer.worker.served_answers import predict_values
from peer.worker.served_model import ServedModel, ServedTarget, read_metadata
from protocol.cards.task_drafts import draft_task
from protocol.cards.tasks import Target
from tests.feature_arrays import read_manual_row

GRADES = make_one_hot_columns("grade", ["plain", "good"], ())
PRICES = {"plain": 60, "good": 100}
AVERAGE = "is replaced by the average category"
SECURE = {"privacy": "sums", "updates": "batched"}


def train(make_file, n_rare, kind="ridge", **options):
    """Return a model of 90 plain, 30 good and `n_rare` dear rows, and their conventions."""
    classes = ("60", "100", "300") if kind == "gaussian-nb" else ()
    task = draft_task(GRADES, Target("price", classes), kind, name="shop", **options)
    grades = ["plain"] * 90 + ["good"] * 30 + [f"Reserve-{k % 7}" for k in range(n_rare)]
    lines = "".join(f"{grade},{PRICES.get(grade, 300)}\n" for grade in grades)
    rows = read_rows(task, make_file(f"grade,price\n{lines}"), {}, keep_outliers=True)
    return fit_local_model(task, rows), rows.conventions


def predict(model, conventions, grade):
    mapping, training = inherit_reading({}, conventions, model)
    X, notes = read_manual_row(model.task, {"grade": grade}, mapping, training)
    return model.predict(X)[0], notes


@pytest.mark.parametrize(
    ("n_rare", "kind", "options", "treatment", "expected"),
    [
        (19, "ridge", {}, AVERAGE, 70),
        (20, "ridge", {}, "counts as other", 300),
        (19, "gaussian-nb", {}, "is replaced by the most frequent category", 0),
        (20, "gaussian-nb", {}, "counts as other", 2),
        (19, "boosted-regressor", SECURE, "follows the majority of the rows at each split", 60),
        (40, "boosted-regressor", SECURE, "counts as other", 300),
    ],
)
def test_note_names_the_treatment(make_file, n_rare, kind, options, treatment, expected):
    model, conventions = train(make_file, n_rare, kind, **options)
    prediction, [note] = predict(model, conventions, "unheard-of")
    assert f"it {treatment}." in note
    assert prediction == pytest.approx(expected, rel=0.1)
    frame = pd.DataFrame({"grade": ["unheard-of"]})
    [note] = FrameReader(GRADES, {}, model=model).encode(frame)[1]
    assert f"it {treatment}." in note


def test_missing_category_is_described_like_an_unlisted_one(make_file):
    model, conventions = train(make_file, 7)
    prediction, [note] = predict(model, conventions, "")
    assert AVERAGE in note
    assert prediction == pytest.approx(70, rel=0.1)


def test_category_of_the_training_file_comes_with_the_command_that_adds_it(make_file):
    model, conventions = train(make_file, 7)
    served = ServedModel(model.task, {0: ServedTarget(model)}, InputForm([]), conventions)
    _, advice = predict_values(served, {"grade": "reserve-3"}).notes
    assert advice.endswith("chinwag task revise shop --category grade=reserve-3")
    assert "shows its name to all members" in advice
    assert len(predict_values(served, {"grade": "reserve-9"}).notes) == 1
    assert predict_values(served, {"grade": "good"}).notes == []


@pytest.mark.parametrize("form", ["safetensors", "npz"])
def test_model_file_does_not_depend_on_the_unlisted_categories(make_file, tmp_path, form):
    model, conventions = train(make_file, 7)
    assert len(conventions.unlisted["grade"]) == 7
    cards = []
    for each in (conventions, conventions._replace(unlisted={})):
        path = tmp_path / f"model.{form}"
        path.write_bytes(serialize_model(model, form, model.describe(), each))
        cards.append(load(path).about)
    assert cards[0] == cards[1]


def test_stored_model_remembers_the_unlisted_categories(make_file):
    model, conventions = train(make_file, 7)
    served = ServedModel(model.task, {0: ServedTarget(model)}, InputForm([]), conventions)
    content = served_model._encode(served, None, None)
    assert served_model._decode(model.task, content).conventions.unlisted == conventions.unlisted
    # Earlier releases refuse conventions with more than their four or five fields.
    contents = json.loads(read_metadata(content)[served_model.CONTENTS])
    assert len(contents["conventions"]) == 4
