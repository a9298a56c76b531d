"""Tests of `load_model` on a stored home folder."""

import copy

import msgspec
import numpy as np
import pandas as pd
import pytest

import chinwag
from peer.home.config import Home, TaskTable, load_config, save_config
from tests.peer.cli.models.test_predict import HEADER, ROWS, store_model

pytestmark = pytest.mark.slow_file


@pytest.fixture
def home(tmp_path, capsys):
    (tmp_path / "rows.csv").write_text(HEADER + "".join(ROWS))
    assert chinwag.main(["--home", str(tmp_path / "home"), "init"]) == 0
    for model in ("lda", "ridge", "pca"):
        store_model(tmp_path / "home", tmp_path / "rows.csv", model, model)
    capsys.readouterr()
    return tmp_path / "home"


@pytest.mark.parametrize("task", ["lda", "ridge"])
def test_loaded_model_predicts_like_the_command(home, task):
    rows = home.with_name("rows.csv")
    assert (
        chinwag.main(
            [
                "--home",
                str(home),
                "predict",
                str(rows),
                "--task",
                task,
                "-o",
                str(home.with_name("out.csv")),
            ]
        )
        == 0
    )
    expected = pd.read_csv(home.with_name("out.csv"))["prediction"]
    model = chinwag.load_model(task, home=home)
    assert list(model.predict(pd.read_csv(rows).rename(columns={"Temp": "temp"}))) == pytest.approx(
        list(expected)
    )
    assert model.peers_ == 2


def test_loaded_models_have_the_methods_of_their_kind(home):
    frame = pd.DataFrame({"rpm": [1460], "temp": [29]})
    classifier = chinwag.load_model("lda", home=home)
    assert classifier.classes_[np.argmax(classifier.predict_proba(frame))] == "yes"
    assert chinwag.load_model("pca", home=home).transform(frame).shape == (1, 2)
    with pytest.raises(ValueError, match="no column temp"):
        classifier.predict(frame[["rpm"]])


def test_unknown_task_and_home_are_explained(home):
    with pytest.raises(ValueError, match="There is no task 'svm' here"):
        chinwag.load_model("svm", home=home)
    with pytest.raises(ValueError, match="chinwag init"):
        chinwag.load_model("lda", home=home / "absent")


def test_frame_with_the_devices_own_column_names_is_mapped(home):
    config = load_config(Home(home))
    save_config(
        Home(home),
        msgspec.structs.replace(config, tasks={"lda": TaskTable(map={"temp": "inside"})}),
    )
    frame = pd.DataFrame({"rpm": [1460, 1400], "temp": [29, 21]})
    model = copy.deepcopy(chinwag.load_model("lda", home=home))
    np.testing.assert_allclose(
        model.predict_proba(frame.rename(columns={"temp": "inside"})), model.predict_proba(frame)
    )
    with pytest.warns(UserWarning, match="mapping"):
        model.predict(frame.assign(inside=[5, 6]))


def test_exported_file_loads_without_a_home_folder(home):
    exported = home.with_name("model.safetensors")
    with pytest.raises(ValueError, match="cannot be read"):
        chinwag.load_model(str(exported), home=home)
    assert chinwag.main(["--home", str(home), "model", "export", "lda", "-o", str(exported)]) == 0
    frame = pd.DataFrame({"rpm": [1460], "temp": [29]})
    expected = chinwag.load_model("lda", home=home).predict_proba(frame)
    np.testing.assert_allclose(
        chinwag.load_model(str(exported), home=home / "absent").predict_proba(frame), expected
    )


def test_column_of_words_is_not_taken_for_missing_numbers(home):
    model = chinwag.load_model("lda", home=home)
    with pytest.raises(ValueError, match="temp is 'warm'"):
        model.predict(pd.DataFrame({"rpm": [1460, 1400], "temp": ["warm", "cold"]}))


@pytest.mark.parametrize("n_rows", [1, 3])
def test_word_in_place_of_a_number_gets_no_prediction(home, n_rows):
    model = chinwag.load_model("lda", home=home)
    frame = pd.DataFrame({"rpm": 1460, "temp": ["29", *["ERR"] * n_rows]})
    with pytest.raises(ValueError, match="temp is 'ERR'") as raised:
        model.predict_proba(frame)
    assert raised.value.rows == list(range(1, n_rows + 1))
    assert len(model.predict(frame.replace("ERR", ""))) == len(frame)


def test_code_beyond_the_limits_is_predicted_only_on_request(home):
    frame = pd.DataFrame({"rpm": 1460, "temp": [29.0, 65535]})
    with pytest.raises(ValueError, match=r"keep_outliers=\['temp'\]") as raised:
        chinwag.load_model("lda", home=home).predict(frame)
    assert raised.value.rows == [1]
    assert len(chinwag.load_model("lda", home=home, keep_outliers=["temp"]).predict(frame)) == 2
    with pytest.raises(ValueError, match="no numeric input 'tmp'"):
        chinwag.load_model("lda", home=home, keep_outliers=["tmp"])


def test_fitted_estimator_predicts_such_a_value_and_warns():
    X = np.linspace(20.0, 30.0, 50)[np.random.default_rng(0).permutation(50), None]
    fitted = chinwag.GossipRegressor("ridge").fit(X, 2 * X[:, 0])
    with pytest.warns(UserWarning, match="unreliable"):
        assert fitted.predict([[1e4]]) == pytest.approx([2e4], rel=0.05)
