"""The payload for the newest row, as time passes."""

import pytest

from peer.core.jobs import JobFailed
from peer.core.model_jobs import NewestPredicted, Prediction, RowPredicted
from peer.relay.prediction_messages import STALE, UNUSABLE, LatestPrediction

NOW = 1_800_000_000.0
HOUR_S = 3600
SOUND = {
    "answer": 21.0,
    "margin": 0.5,
    "is_imputed": False,
    "is_doubtful": False,
    "is_distant": False,
    "variant": "shared",
    "epoch": None,
}


def predict(row_time, imputed=(), has_zone=False):
    row = RowPredicted("shared", Prediction(answer=21.0, margin=0.5), imputed=imputed)
    return NewestPredicted(row, 0.5, 1, row_time + 900, row_time, has_zone, row_time)


def test_prediction_expires_without_a_new_read():
    latest = LatestPrediction()
    latest.update(predict(NOW), NOW)
    assert latest.format(NOW + 899) == SOUND
    assert latest.format(NOW + 900) == {"answer": None, "error": STALE}


def test_broker_learns_neither_the_column_nor_the_file():
    latest = LatestPrediction()
    latest.update(predict(NOW, imputed=["temp"]), NOW)
    assert latest.format(NOW) == SOUND | {"is_imputed": True}
    latest.update(JobFailed("There is no file /mnt/ward7.csv.", None, 6), NOW)
    assert latest.format(NOW) == {"answer": None, "error": UNUSABLE}


@pytest.mark.parametrize("lag_s", [2 * HOUR_S, -5.5 * HOUR_S])
def test_log_in_another_zone_is_current_while_its_rows_arrive(lag_s):
    latest = LatestPrediction()
    for now in (NOW, NOW + 60):
        latest.update(predict(now - lag_s), now)
    assert latest.format(NOW + 61)["answer"] == 21.0
    assert latest.format(NOW + 960)["answer"] is None


@pytest.mark.parametrize("lags_h", [(2, 2), (3, 2), (48, 48)], ids=["unchanged", "late", "old"])
def test_old_rows_are_not_taken_for_another_zone(lags_h):
    latest = LatestPrediction()
    for number, lag_h in enumerate(lags_h):
        latest.update(predict(NOW - lag_h * HOUR_S + number * (lag_h > 24)), NOW + number)
    assert latest.format(NOW + 2)["answer"] is None


@pytest.mark.parametrize(("lag_s", "has_zone"), [(1350, True), (20 * 365 * 24 * HOUR_S, False)])
def test_log_with_a_wrong_clock_is_current_once_its_lag_has_lasted(lag_s, has_zone):
    latest = LatestPrediction()
    answers = []
    for minute in range(20):
        now = NOW + 60 * minute
        latest.update(predict(now - lag_s + (-1) ** minute, has_zone=has_zone), now)
        answers.append(latest.format(now)["answer"])
    assert answers == [None] * 15 + [21.0] * 5
    assert latest.format(now + 1400 + 3 * 60)["error"] == STALE


def test_backlog_is_not_taken_for_a_wrong_clock():
    latest = LatestPrediction()
    for minute in range(60):
        now = NOW + 60 * minute
        latest.update(predict(NOW - 48 * HOUR_S + 120 * minute), now)
        assert latest.format(now)["error"] == STALE


def deliver(times):
    """Return the state after a first read and arrivals, each with a row of its own time."""
    latest = LatestPrediction()
    for now in times:
        latest.update(predict(NOW + now, has_zone=True), NOW + now)
    return latest


@pytest.mark.parametrize(
    ("times", "feed_interval_s", "allowance_s"),
    [
        pytest.param([0], HOUR_S, 3 * HOUR_S, id="feed"),
        pytest.param([0, HOUR_S], 0, 0, id="the first read is no arrival"),
        pytest.param([0, HOUR_S, 2 * HOUR_S], 60, 3 * HOUR_S, id="batches"),
        pytest.param(
            [k * HOUR_S + s for k in range(6) for s in (0, 0.5)], 0, 3 * HOUR_S, id="pieces"
        ),
        pytest.param([0, 60, 120, 180, 9 * HOUR_S], 0, 180, id="outage"),
    ],
)
def test_staleness_allows_for_delivery(times, feed_interval_s, allowance_s):
    latest = deliver(times)
    latest.feed_interval_s = feed_interval_s
    limit = NOW + times[-1] + 900 + allowance_s
    assert latest.format(limit - 5) == SOUND
    assert latest.format(limit)["error"] == STALE


def test_old_rows_that_arrive_late_renew_nothing():
    latest = deliver([0, 60])
    latest.update(predict(NOW + 120, has_zone=True), NOW + 24 * HOUR_S)
    assert latest.format(NOW + 24 * HOUR_S)["error"] == STALE


def test_only_the_owner_learns_the_time_of_a_stale_row():
    latest = deliver([0])
    assert latest.explain_withdrawal(NOW) is None
    assert "2027-01-1" in latest.explain_withdrawal(NOW + HOUR_S)
    assert "2027" not in str(latest.format(NOW + HOUR_S))
