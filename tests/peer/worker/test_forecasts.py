"""Tests of how the release rule recognizes the readings of forecast tasks."""

import numpy as np
import pandas as pd
import pytest

from peer.tabular.series.forecast_proposal import build_columns
from peer.worker.task_snapshots import read_hashed_split
from protocol.cards.forecasts import HOUR_S, Forecast
from protocol.cards.task_drafts import NO_TARGET, draft_task


@pytest.fixture
def hash_readings(tmp_path):
    random = np.random.default_rng(0)
    times = pd.date_range("2026-03-01", periods=480, freq="h")
    log = pd.DataFrame(
        {
            "time": times,
            "kwh": random.random(480).round(3),
            "celsius": random.normal(20, 2, 480).round(1),
        }
    )
    log.to_csv(tmp_path / "log.csv", index=False)

    def hash_column(column, horizon=24, mapping=None):
        task = draft_task(
            build_columns("time", column), NO_TARGET, "forecast", forecast=Forecast(HOUR_S, horizon)
        )
        settings = {"source": str(tmp_path / "log.csv"), "map": mapping}
        return read_hashed_split(task, settings)[1]

    return hash_column


def test_another_column_of_a_log_is_not_an_edit_of_the_first(hash_readings):
    load = hash_readings("kwh")
    temperature = hash_readings("celsius")
    assert load.count_shared_rows(temperature) == len(load)
    assert not load.equals(temperature)


def test_same_readings_are_recognized_under_another_horizon_and_name(hash_readings):
    assert hash_readings("kwh").equals(
        hash_readings("energy", horizon=6, mapping={"energy": "kwh"})
    )
