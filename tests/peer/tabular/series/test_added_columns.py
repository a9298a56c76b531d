"""A logger that appends cells to its lines and leaves the header alone."""

from datetime import datetime, timedelta

import pytest

from peer.learning.errors import DataError
from peer.tabular.series.forecast_proposal import build_columns
from peer.tabular.series.readings import read_readings
from peer.worker import forecast_jobs, forecast_reports
from peer.worker.requests import ComputeForecast
from protocol.cards.forecasts import HOUR_S, Forecast
from protocol.cards.task_drafts import NO_TARGET, draft_task

pytestmark = pytest.mark.slow_file

TASK = draft_task(
    build_columns("time", "power"), NO_TARGET, "forecast", forecast=Forecast(HOUR_S, 6)
)
START = datetime(2026, 3, 1)
TIME_FORMATS = {
    "iso": lambda k: START + timedelta(hours=k),
    "unix": lambda k: 1772323200 + 3600 * k,
}


def format_lines(hours, style, added=""):
    return "".join(f"{TIME_FORMATS[style](k)},{400 + k % 7}{added}\n" for k in hours)


@pytest.mark.parametrize("style", TIME_FORMATS)
@pytest.mark.parametrize("added", [",231.2", ",231.2,ok"])
@pytest.mark.parametrize("n_before", [30, 600])
def test_named_columns_of_longer_lines_are_read(tmp_path, style, added, n_before):
    path = tmp_path / "log.csv"
    lines = format_lines(range(n_before), style) + format_lines(range(n_before, 900), style, added)
    path.write_text("time,power\n" + lines)
    readings = read_readings(TASK, str(path), {})
    assert list(readings.series.values) == [400 + k % 7 for k in range(900)]
    assert "does not name" in " ".join(readings.notes)


@pytest.mark.parametrize("style", TIME_FORMATS)
@pytest.mark.parametrize("n_cut", [2, 4])
def test_lines_that_ran_together_are_still_skipped(tmp_path, style, n_cut):
    path = tmp_path / "log.csv"
    lines = format_lines(range(50), style)[:-n_cut] + format_lines(range(50, 99), style)
    path.write_text("time,power\n" + lines)
    readings = read_readings(TASK, str(path), {})
    assert len(readings.series) == 97
    assert readings.series.values.max() == 406


@pytest.mark.parametrize("n_longer", [1, 3])
def test_longer_lines_between_complete_rows_are_skipped(tmp_path, n_longer):
    path = tmp_path / "log.csv"
    longer = "".join(f"{START + timedelta(hours=50 + k)},1,260\n" for k in range(n_longer))
    after = format_lines(range(50 + n_longer, 99), "iso")
    path.write_text("time,power\n" + format_lines(range(50), "iso") + longer + after)
    readings = read_readings(TASK, str(path), {})
    assert readings.series.values.min() == 400
    assert "damaged" in " ".join(readings.notes)


def test_log_with_unquoted_thousands_is_refused(tmp_path):
    path = tmp_path / "log.csv"
    lines = [f"{START + timedelta(hours=k)},{900 + 20 * (k % 7):,}\n" for k in range(200)]
    path.write_text("time,power\n" + "".join(lines))
    with pytest.raises(DataError):
        read_readings(TASK, str(path), {})


@pytest.mark.parametrize(("n_longer", "n_read"), [(1, 0), (2, 0), (3, 3)])
def test_longer_lines_at_the_end_are_read_once_there_are_several(tmp_path, n_longer, n_read):
    path = tmp_path / "log.csv"
    longer = format_lines(range(600, 600 + n_longer), "iso", ",231.2")
    path.write_text("time,power\n" + format_lines(range(600), "iso") + longer)
    assert len(read_readings(TASK, str(path), {}).series) == 600 + n_read


@pytest.mark.parametrize("cells", ["55,403", "402,403", "1,060", "4,032", "403.5,402,ok"])
@pytest.mark.parametrize("n_before", [30, 600, 30_000])
def test_lines_whose_cells_may_have_moved_are_never_read(tmp_path, cells, n_before):
    path = tmp_path / "log.csv"
    before = "time,power\n" + format_lines(range(n_before), "iso")
    longer = [f"{START + timedelta(hours=n_before + k)},{cells}\n" for k in range(400)]
    path.write_text(before + "".join(longer[:3]))
    readings = read_readings(TASK, str(path), {})
    assert len(readings.series) == n_before
    assert f"line {n_before + 2} of log.csv" in " ".join(readings.notes)
    path.write_text(before + "".join(longer))
    with pytest.raises(DataError, match=f"line {n_before + 2} of log.csv"):
        read_readings(TASK, str(path), {})


def test_second_insertion_is_not_read_after_an_added_cell(tmp_path):
    path = tmp_path / "log.csv"
    lines = format_lines(range(300), "iso") + format_lines(range(300, 600), "iso", ",231.2")
    path.write_text(f"time,power\n{lines}{START + timedelta(hours=600)},1,060,231.2\n")
    assert len(read_readings(TASK, str(path), {}).series) == 600


@pytest.mark.parametrize("n_before", [40, 600])
def test_shorter_lines_are_padded_only_if_their_last_cell_is_absent(tmp_path, n_before):
    path = tmp_path / "log.csv"
    before = "time,power,volts\n" + format_lines(range(n_before), "iso", ",231.2")
    later = range(n_before, n_before + 30)
    path.write_text(before + format_lines(later, "iso"))
    assert read_readings(TASK, str(path), {}).series.values[-1] >= 400
    path.write_text(before + "".join(f"{START + timedelta(hours=k)},231.2\n" for k in later))
    with pytest.raises(DataError, match=f"line {n_before + 2} of log.csv"):
        read_readings(TASK, str(path), {})


def test_running_forecast_follows_the_longer_lines(tmp_path, monkeypatch):
    monkeypatch.setattr(forecast_reports, "open_built_in_task", lambda card: card)
    monkeypatch.setattr(forecast_jobs, "open_served_task", lambda job: job.card)
    path = tmp_path / "log.csv"
    lines = format_lines(range(600), "iso") + format_lines(range(600, 1200), "iso", ",231.2")
    path.write_text("time,power\n" + lines)
    job = ComputeForecast(TASK, str(path), {})
    outputs, _ = forecast_jobs.compute_forecast(job, {}, None)
    live = forecast_reports.LiveForecast(job, outputs["tail"])
    with path.open("a") as file:
        file.write(format_lines([1200], "iso", ",231.2"))
    renewed = live.renew({})
    assert renewed is not None
    assert b'"last_reading":"2026-04-20T00:00:00"' in renewed
