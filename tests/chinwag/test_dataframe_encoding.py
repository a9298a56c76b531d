"""Tests that data frames with categories and dates are encoded like the equivalent files."""

from __future__ import annotations

import copy
import warnings
from typing import Any

import numpy as np
import pandas as pd
import polars as pl
import pytest
from sklearn.linear_model import Ridge, SGDClassifier

from chinwag import GossipClassifier, GossipRegressor, GossipTransformer, Network
from peer.tabular.loader import read_rows

WARDS = ["Medicine", "Surgery", "ICU"]


def table(count: int = 315) -> dict[str, list[Any]]:
    """Generate waiting times that depend on ward, weekday and age, without noise."""
    days = np.datetime64("2026-01-05") + np.arange(count).astype("timedelta64[D]")
    wards = [WARDS[k % 3] for k in range(count)]
    ages = [20.0 + (k * 7) % 50 for k in range(count)]
    waits = [
        {"Medicine": 1, "Surgery": 5, "ICU": 0}[w] + (k % 7 > 4) * 2 + a / 10
        for k, (w, a) in enumerate(zip(wards, ages, strict=True))
    ]
    return {
        "age": ages,
        "ward": wards,
        "booked": days.astype("datetime64[s]").tolist(),
        "urgent": [k % 2 == 0 for k in range(count)],
        "wait": waits,
    }


def make_dataframe(frames: Any, values: dict[str, list[Any]]) -> tuple[Any, Any]:
    frame = frames.DataFrame({name: column for name, column in values.items() if name != "wait"})
    return frame, np.array(values["wait"])


@pytest.mark.parametrize("frames", [pd, pl])
def test_categories_and_dates_become_features(frames: Any) -> None:
    X, y = make_dataframe(frames, table())
    estimator = GossipRegressor(alpha=0.0).fit(X, y)
    assert estimator.score(X, y) == pytest.approx(1.0)
    assert list(estimator.feature_names_in_) == ["age", "ward", "booked", "urgent"]
    assert estimator.n_features_in_ == 4
    names = [column.name for column in estimator.task_.columns]
    assert names[:5] == ["age", "ward: Medicine", "ward: Surgery", "ward: other", "booked: monday"]
    assert names[-2:] == ["booked: year-cos", "urgent"]
    again = copy.deepcopy(estimator)
    assert np.array_equal(again.predict(X), estimator.predict(X))


def test_frame_encoding_matches_file_encoding(tmp_path: Any) -> None:
    X, y = make_dataframe(pd, table())
    estimator = GossipRegressor().fit(X.drop(columns="urgent"), y)
    (X.assign(target=y)).to_csv(tmp_path / "rows.csv", index=False)
    rows = read_rows(estimator.task_, str(tmp_path / "rows.csv"), {})
    np.testing.assert_allclose(
        estimator.model_.predict(rows.X), estimator.predict(X.drop(columns="urgent"))
    )


@pytest.mark.parametrize("frames", [pd, pl])
def test_columns_match_by_name_and_unknown_category_maps_to_other(frames: Any) -> None:
    X, y = make_dataframe(frames, table())
    estimator = GossipRegressor().fit(X, y)
    assert np.array_equal(
        estimator.predict(X[["urgent", "booked", "ward", "age"]]), estimator.predict(X)
    )
    strange = frames.DataFrame(
        {"age": [30.0], "ward": ["Oncology"], "booked": ["2026-03-02"], "urgent": [True]}
    )
    with pytest.warns(
        UserWarning,
        match=r"1 row has a ward that the model doesn't know \(Oncology\): it is imputed, unless",
    ):
        found = estimator.predict(strange)
    assert np.isfinite(found).all()
    with pytest.raises(ValueError, match="feature names"):
        estimator.predict(X[["age", "ward", "booked"]])
    with pytest.raises(ValueError, match="give a frame"):
        estimator.predict(np.zeros((1, 4)))


def test_categorical_dtype_is_encoded_as_categories() -> None:
    X = pd.DataFrame({"zone": pd.Categorical([1, 2, 3] * 20), "age": np.arange(60.0)})
    y = np.array([5.0, 0.0, 5.0] * 20)
    assert GossipRegressor(alpha=0.0).fit(X, y).score(X, y) == pytest.approx(1.0)
    as_number = X.astype({"zone": float})
    assert GossipRegressor(alpha=0.0).fit(as_number, y).score(as_number, y) == pytest.approx(
        Ridge(1e-9).fit(as_number, y).score(as_number, y)
    )


def test_datetime_representations_are_equivalent() -> None:
    days = pd.Series(pd.date_range("2026-01-01", periods=60, freq="7h"))
    ways = {
        "moments": days,
        "on a clock": days.dt.tz_localize("Europe/Berlin"),
        "written": days.dt.strftime("%d.%m.%Y %H:%M"),
        "objects": pd.Series([day.to_pydatetime() for day in days], dtype=object),
    }
    y = np.arange(60.0)
    expected = (
        GossipRegressor().fit(pd.DataFrame({"at": days}), y).predict(pd.DataFrame({"at": days}))
    )
    for at in ways.values():
        X = pd.DataFrame({"at": at})
        np.testing.assert_allclose(GossipRegressor().fit(X, y).predict(X), expected)
    dates = pl.DataFrame({"at": days.dt.date.tolist()})
    assert GossipRegressor().fit(dates, y).task_.columns[0].part == "monday"


def test_identifier_column_is_dropped_with_warning() -> None:
    X = pd.DataFrame({"id": [f"k{k}" for k in range(60)], "age": np.arange(60.0)})
    with pytest.warns(UserWarning, match=r'id is left out, .*: astype\("category"\)'):
        estimator = GossipClassifier().fit(X, np.arange(60) > 30)
    assert [column.name for column in estimator.task_.columns] == ["age"]
    assert estimator.predict(X).shape == (60,)


def test_missing_categories_are_encoded_and_missing_dates_imputed() -> None:
    values = table()
    X, y = make_dataframe(pd, values)
    X.loc[::10, "ward"] = None
    X.loc[5::10, "booked"] = pd.NaT
    estimator = GossipRegressor().fit(X, y)
    assert [c.texts for c in estimator.task_.columns if c.is_other] == [
        ("ICU", "Medicine", "Surgery", "")
    ]
    assert np.isfinite(estimator.predict(X)).all()


def test_numeric_frames_pass_through() -> None:
    X = pd.DataFrame(
        {
            "a": [1.0, 2, 3, 4],
            "b": [True, False, True, True],
            "c": pd.array([1, None, 3, 4], dtype="Int64"),
        }
    )
    with warnings.catch_warnings():
        warnings.simplefilter("error")
        estimator = GossipClassifier().fit(X, [0, 1, 0, 1])
    assert [(column.name, column.source) for column in estimator.task_.columns] == [
        ("a", None),
        ("b", None),
        ("c", None),
    ]


def test_numeric_only_models_reject_text_columns() -> None:
    X = pd.DataFrame({"size": [1.0, 2.0, 3.0], "colour": ["red", "blue", "red"]})
    for estimator in (GossipTransformer(), GossipClassifier(SGDClassifier())):
        with pytest.raises(ValueError, match="the column colour is not numeric: drop it, or"):
            estimator.fit(X, [0, 1, 1])


def test_simulated_peers_support_categories() -> None:
    X, y = make_dataframe(pd, table())
    alone = GossipRegressor().fit(X, y)
    together = GossipRegressor(network=Network.local(4, partition="quantity"), verbose=False).fit(
        X, y
    )
    np.testing.assert_allclose(together.predict(X), alone.predict(X), atol=1e-3)


@pytest.mark.filterwarnings("ignore::UserWarning")
def test_numbers_written_as_text_are_read_as_in_a_file():
    import pandas as pd

    values = np.random.default_rng(0).uniform(1, 20, 200).round(1)
    X = pd.DataFrame({"crp": ["<1.0", ">20", "3.5*", *map(str, values[3:])]})
    y = np.r_[1.0, 20.0, 3.5, values[3:]]
    with pytest.warns(UserWarning, match="counts as the number at the limit"):
        model = GossipRegressor(alpha=0.0, verbose=False).fit(X, y)
    np.testing.assert_allclose(model.predict(X), y, atol=1e-6)
    np.testing.assert_allclose(model.predict(pd.DataFrame({"crp": [4.0]})), [4.0], atol=1e-6)


@pytest.mark.parametrize("month", [1, 7])
def test_one_instant_has_one_prediction_in_every_time_zone(tmp_path, month):
    import pandas as pd

    from peer.client.models import ExportedModel
    from peer.client.training_rows import load_predictor
    from peer.learning.export.formats import load
    from peer.worker.file_prediction import predict_table

    times = pd.date_range("2026-01-05", periods=200, freq="h", tz="America/Denver")
    model = GossipRegressor(verbose=False).fit(
        pd.DataFrame({"time": times}), np.cos(2 * np.pi * times.hour.to_numpy() / 24)
    )
    local = pd.Timestamp(f"2026-{month:02}-20 14:00", tz="America/Denver")
    expected = model.predict(pd.DataFrame({"time": [local]}))[0]
    assert model.predict(pd.DataFrame({"time": [local.tz_convert("Asia/Kolkata")]}))[
        0
    ] == pytest.approx(expected)
    model.export(tmp_path / "load.npz")
    cells = [
        local.tz_convert("UTC").strftime("%Y-%m-%dT%H:%M:%SZ"),
        local.isoformat(),
        local.strftime("%Y-%m-%d %H:%M"),
    ]
    (tmp_path / "new.csv").write_text("time\n" + "\n".join(cells))
    predictor = load_predictor(ExportedModel(load(tmp_path / "load.npz"), tmp_path, {}))
    rows = predict_table(predictor, str(tmp_path / "new.csv"), "-", None).rows
    assert [float(row[-1]) for row in rows] == pytest.approx([expected] * 3)
