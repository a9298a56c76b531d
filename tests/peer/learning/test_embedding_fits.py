"""Models on the vectors of an encoder choose their penalty, and keep the classes of others."""

from dataclasses import replace

import numpy as np
import pytest
from sklearn.linear_model import Ridge

from peer.consent.short_forms import build_task_form
from peer.consent.task_disclosures import derive_task_record
from peer.learning.embeddings import Embedding, find_embedding
from peer.learning.encoded_dataset import Rows
from peer.learning.export.formats import load, serialize_model
from peer.learning.models.embedding_fits import RELATIVE_PENALTIES, choose_penalty
from peer.learning.variants.personalized_models import Correction
from peer.worker.jobs import fit_local_model
from protocol.cards.task_drafts import draft_task
from protocol.cards.tasks import Column, Target

EMBEDDING = Embedding("sound", "openai/whisper-tiny", "0123456789abcdef")
WIDTH = 60
CLASSES = ("a", "b", "c", "d")


def create_task(model, names=None, alpha=0.0):
    columns = tuple(Column(name, False) for name in names or EMBEDDING.name_columns(WIDTH))
    target = Target("class", () if model == "ridge" else CLASSES)
    return draft_task(columns, target, model, alpha)


def draw_rows(count, seed):
    centres = np.random.default_rng(0).normal(0, 0.06, (len(CLASSES), WIDTH))
    y = np.arange(count) % len(CLASSES)
    return Rows(centres[y] + np.random.default_rng(seed).normal(0, 0.1, (count, WIDTH)), y)


def test_penalty_minimizes_the_generalized_cross_validation_error():
    rng = np.random.default_rng(0)
    X = rng.normal(size=(40, 30))
    y = X[:, 0] + X[:, 1] + rng.normal(size=40)
    moments = np.cov(X.T, y, bias=True)
    covariance = moments[:-1, :-1]
    errors = {}
    for penalty in RELATIVE_PENALTIES * covariance.diagonal().mean():
        hat = Ridge(alpha=40 * penalty).fit(X, np.eye(40)).predict(X)
        errors[penalty] = np.mean((y - hat @ y) ** 2) / (1 - np.trace(hat) / 40) ** 2
    chosen = choose_penalty(covariance, moments[:-1, -1:], moments[-1, -1], 40)
    assert chosen == pytest.approx(min(errors, key=errors.get))


@pytest.mark.parametrize("model", ["lda", "ridge-classifier", "ridge"])
def test_chosen_penalty_beats_none_and_leaves_tables_alone(model):
    train = draw_rows(64, seed=1)
    test = draw_rows(400, seed=2)
    if model == "ridge":
        train = replace(train, y=train.y.astype(float))
        test = replace(test, y=test.y.astype(float))
    chosen = fit_local_model(create_task(model), train)
    plain = fit_local_model(create_task(model, [f"x{k}" for k in range(WIDTH)]), train)
    assert chosen.score(test) > plain.score(test) + 0.2
    assert "chosen_penalty" not in plain.about


@pytest.mark.parametrize("model", ["lda", "ridge-classifier"])
def test_given_penalty_is_kept(model):
    rows = draw_rows(64, seed=1)
    chosen = fit_local_model(create_task(model), rows)
    penalty = chosen.about["chosen_penalty"]
    assert np.allclose(fit_local_model(create_task(model, alpha=penalty), rows).coef, chosen.coef)
    assert not np.allclose(fit_local_model(create_task(model, alpha=5.0), rows).coef, chosen.coef)


@pytest.mark.parametrize("count", [1, 2, 4])
def test_one_example_per_class_is_enough(count):
    rows = draw_rows(count, seed=1)
    model = fit_local_model(create_task("lda"), rows)
    assert model.score(rows) == 1.0
    assert np.isfinite(model.predict_proba(rows.X)).all()


@pytest.mark.parametrize("n_classes", [2, 3, 12])
def test_rare_classes_are_recognized_beside_a_frequent_one(n_classes):
    rng = np.random.default_rng(0)
    centres = rng.normal(0, 0.1, (n_classes, WIDTH))
    y = np.concatenate([np.zeros(300, int), np.repeat(np.arange(n_classes), 5)])
    task = create_task("lda")
    task = replace(task, target=Target("class", tuple(map(str, range(n_classes)))))
    model = fit_local_model(task, Rows(rng.normal(centres[y], 0.1), y))
    y = np.repeat(np.arange(n_classes), 50)
    is_right = model.predict(rng.normal(centres[y], 0.1)) == y
    assert is_right.reshape(n_classes, 50).mean(axis=1).min() >= 0.9


def test_personalization_keeps_the_classes_of_others():
    shared = fit_local_model(create_task("lda"), draw_rows(64, seed=1))
    coef = np.random.default_rng(3).normal(0, 50, (WIDTH, len(CLASSES)))
    is_own = np.array([True, True, True, False])
    personalized = Correction(coef, np.zeros(len(CLASSES)), is_own).apply(shared)
    X = draw_rows(2000, seed=2).X
    assert (personalized.predict(X) != shared.predict(X)).any()
    assert np.array_equal(personalized.predict(X) == 3, shared.predict(X) == 3)


def test_export_names_the_encoder(tmp_path):
    model = fit_local_model(create_task("lda"), draw_rows(64, seed=1))
    path = tmp_path / "model.safetensors"
    path.write_bytes(serialize_model(model, "safetensors", model.describe(), None))
    assert load(path).describe()["encoder"]["name"] == EMBEDDING.encoder
    assert find_embedding(load(path).task) == EMBEDDING


def test_other_encoder_shares_no_column():
    other = Embedding(EMBEDDING.medium, EMBEDDING.encoder, "f" * 16)
    assert set(other.name_columns(WIDTH)).isdisjoint(EMBEDDING.name_columns(WIDTH))


def test_card_with_a_further_column_is_an_ordinary_table():
    assert find_embedding(create_task("lda", [*EMBEDDING.name_columns(WIDTH), "salary"])) is None


def test_form_names_the_encoder_and_the_risk_of_small_classes():
    task = create_task("lda")
    form = build_task_form(task, derive_task_record(task), "")
    assert EMBEDDING.encoder in form.reads
    assert "members can test whether one was used" in form.risk
    assert "A class that only you have shows your own sum" in form.risk
    assert len(form.columns) == 1
