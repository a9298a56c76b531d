"""Tests that a forecast which follows a log equals that of a full read, whatever happens to the
log.
"""

import asyncio
import gzip
import json
import math
import os
import tempfile
from datetime import datetime, timedelta
from pathlib import Path

import msgspec
import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from peer.core.events import TaskId
from peer.core.jobs import JobFailed
from peer.daemon.data_watcher import DataFileWatcher
from peer.daemon.forecast_cache import ForecastCache, ForecastInputs
from peer.learning.errors import DataError
from peer.tabular.io import file_validation
from peer.tabular.io.formats import conversion_to_csv
from peer.tabular.series import recent_readings
from peer.tabular.series.forecast_proposal import build_columns
from peer.tabular.series.readings import read_readings
from peer.text.errors import ControlError
from peer.worker import forecast_jobs, forecast_reports, live_logs
from peer.worker.dataset_registration import register_source
from peer.worker.remembered_headers import restore_header
from peer.worker.requests import ComputeForecast
from protocol.cards.forecasts import HOUR_S, Forecast
from protocol.cards.task_drafts import NO_TARGET, draft_task

pytestmark = pytest.mark.slow_file

TASK_ID = TaskId(bytes(32))
TASK = draft_task(
    build_columns("time", "power"), NO_TARGET, "forecast", forecast=Forecast(HOUR_S, 6, None)
)
START = datetime(2026, 1, 12)

LAYOUTS = {
    "plain": ("time,power,room\n", "{time},{value},Küche\n", ""),
    "month first": ("time,power\r\n", "{time:%m/%d/%Y %H:%M},{value}\r\n", ""),
    "decimal comma": ("# meter 7\ndate;time;power\n", "{time:%d.%m.%Y;%H:%M};{comma}\n", ""),
    "json": ("", '{{"time": "{time:%Y-%m-%dT%H:%M:%S}+01:00", "power": "{value}"}}\n', ""),
    "long": (
        "sensor,time,state\n",
        "volt,{time},230\npower,{time},{value}\n",
        "#pivot=sensor,time,state",
    ),
}


@pytest.fixture(autouse=True, scope="module")
def use_short_logs():
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(forecast_reports, "open_built_in_task", lambda card: TASK)
        patch.setattr(recent_readings, "MIN_KEPT_READINGS", 500)
        yield


class Logger:
    """A log with a reading every half hour, and a forecast cache that follows it."""

    def __init__(self, folder, layout="plain", n_readings=1100, is_counter=False):
        self.home = Path(folder)
        self.path = self.home / "meter.log"
        self.header, self.template, options = LAYOUTS[layout]
        self.source = f"{self.path}*{options}"
        self.is_counter = is_counter
        self.count = 0
        self.clock_s = 1000
        self.n_rotations = 0
        self.n_full_reads = 0
        self.buffer = self.header.encode()
        self.append(n_readings)
        register_source(self.home, self.source)
        self.restart()

    def buffer_line(self, value=None):
        level = 400 + 200 * math.sin(self.count * math.pi / 24) + self.count * 37 % 41
        if value is None:
            value = f"{1000 + self.count + level / 700:.1f}" if self.is_counter else f"{level:.1f}"
        time = START + timedelta(minutes=30 * self.count)
        self.buffer += self.template.format(
            time=time, value=value, comma=value.replace(".", ",")
        ).encode()
        self.count += 1

    def flush(self, n_held=0):
        end = len(self.buffer) - n_held
        with self.path.open("ab") as file:
            file.write(self.buffer[:end])
        self.buffer = self.buffer[end:]
        self.touch(self.path)

    def touch(self, path):
        self.clock_s += 1
        os.utime(path, (self.clock_s, self.clock_s))

    def append(self, n_readings):
        for _ in range(n_readings):
            self.buffer_line()
        self.flush()

    def append_value(self, value):
        self.buffer_line(value)
        self.flush()

    def append_half_line(self, n_held):
        self.buffer_line()
        self.flush(n_held)

    def move_clock(self, n_readings):
        self.count += n_readings
        self.append(1)

    def edit(self, replacement):
        content = self.path.read_bytes()
        separator = b"," if ";" in self.template else b"."
        at = content.find(separator, max(len(content) - 1500, len(self.header)))
        if at > 0:
            self.path.write_bytes(content[: at - 1] + replacement + content[at:])
        self.append(1)

    def rotate(self, method):
        self.n_rotations += 1
        old = self.path.with_name(f"meter.log.{self.n_rotations}")
        if method == "copytruncate":
            old.write_bytes(self.path.read_bytes())
            self.path.write_bytes(b"")
        else:
            self.flush()
            self.path.rename(old)
            self.buffer = self.header.encode()
        if method == "compress":
            old.write_bytes(gzip.compress(old.read_bytes()))
        self.touch(old)
        self.flush()

    def restart(self, _=None):
        inputs = ForecastInputs(ComputeForecast(b"", self.source, {}), {})
        self.cache = ForecastCache(lambda task: inputs, self.run_job, DataFileWatcher().observe)

    async def run_job(self, job):
        self.n_full_reads += 1
        try:
            arrays, result = forecast_jobs.compute_forecast(job.job, job.arrays, str(self.home))
            return job.answer(result, arrays)
        except DataError as error:
            return job.answer(JobFailed(error.sentence))

    def serve(self):
        return asyncio.run(self.cache.get(TASK_ID))

    def check(self):
        try:
            readings = read_readings(
                TASK, restore_header(self.home, self.source), {}, is_growing=True
            )
            expected = forecast_reports.build_report(TASK, readings, None)
        except DataError:
            with pytest.raises(ControlError):
                self.serve()
            return
        assert describe(self.serve(), float) == describe(
            expected, lambda text: pytest.approx(float(text), rel=1e-6, abs=1e-9)
        )


def describe(report, parse_float):
    """Return a report without its notes, which count irregular cells as of the last full read."""
    fields = json.loads(msgspec.json.encode(report), parse_float=parse_float)
    del fields["notes"]
    return fields


ACTIONS = st.one_of(
    st.tuples(st.just("append"), st.sampled_from([1, 2, 60])),
    st.tuples(
        st.just("append_value"),
        st.sampled_from(["", "unavailable", "-999", "65535", "999.9", "0.0", "1.476", "5000.0"]),
    ),
    st.tuples(st.just("append_half_line"), st.integers(1, 20)),
    st.tuples(st.just("move_clock"), st.sampled_from([-300, -2, 20, 150])),
    st.tuples(st.just("edit"), st.sampled_from([b"7", b"77", b""])),
    st.tuples(st.just("rotate"), st.sampled_from(["rename", "copytruncate", "compress"])),
    st.tuples(st.just("restart"), st.none()),
)


@pytest.mark.slow
@settings(max_examples=int(os.environ.get("CHINWAG_LOG_EXAMPLES", "8")), deadline=None)
@given(
    st.sampled_from(list(LAYOUTS)),
    st.sampled_from([40, 1100]),
    st.booleans(),
    st.lists(ACTIONS, min_size=6, max_size=12),
)
@example("json", 40, False, [("append_half_line", 1), ("append", 1)])
@example("long", 1100, False, [("rotate", "rename"), ("append_value", "1.476"), ("move_clock", -2)])
def test_followed_log_gives_the_forecast_of_a_full_read(layout, n_readings, is_counter, actions):
    with tempfile.TemporaryDirectory() as folder:
        logger = Logger(folder, layout, n_readings, is_counter)
        logger.serve()
        for name, argument in actions:
            getattr(logger, name)(argument)
            logger.check()


@pytest.mark.parametrize("layout", LAYOUTS)
def test_ordinary_lines_need_no_full_read(tmp_path, layout):
    logger = Logger(tmp_path, layout)
    logger.rotate("compress")
    logger.append(5)
    logger.serve()
    logger.append_half_line(4)
    logger.check()
    logger.append(3)
    logger.check()
    assert logger.n_full_reads == 1


def test_error_code_needs_a_full_read_only_the_first_time(tmp_path):
    logger = Logger(tmp_path)
    logger.serve()
    for _ in range(2):
        logger.append_value("-999")
        logger.append(2)
        logger.check()
    assert logger.n_full_reads == 2


@pytest.mark.parametrize(
    ("layout", "is_rotated"), [("plain", False), ("plain", True), ("json", False)]
)
def test_log_beyond_the_size_limit_is_followed_from_its_newest_part(
    tmp_path, monkeypatch, layout, is_rotated
):
    logger = Logger(tmp_path, layout, n_readings=2000)
    if is_rotated:
        logger.rotate("copytruncate")
    logger.append(4)
    for module in (conversion_to_csv, file_validation, live_logs):
        monkeypatch.setattr(module, "MAX_FILE_BYTES", 50_000)
    monkeypatch.setattr(live_logs, "NEWEST_PART_BYTES", 20_000)
    logger.serve()
    logger.append(1)
    report = logger.serve()
    assert report.summary.last_reading.startswith("2026-02-22T18:00")
    assert any("exceeds the limit" in note for note in report.notes)
    assert logger.n_full_reads == 1
