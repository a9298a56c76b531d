"""A forecast task on real daemons, from `task new --forecast` to the forecast in the terminal, over
REST and in Python.
"""

import csv
import io
import json
import subprocess
import sys

import numpy as np
import pandas as pd
import pytest

import chinwag
from peer.learning.stats.sufficient_statistics import pooled_rows
from peer.local_api.api_client import Control
from scenarios.sources.synthetic_readings import generate_load
from scenarios.testbed.devices import Device, provision_network, until
from tests.chinwag.estimators.test_daemon_backend import LocalHost

pytestmark = pytest.mark.slow

DAYS = {"ada": 30, "bob": 30, "cyd": 30, "dan": 30, "eve": 1}

FORECAST_WITHOUT_NUMPY = """
import sys
from peer.cli import main

assert main(["--home", sys.argv[1], "forecast"]) == 0
assert "numpy" not in sys.modules
"""


def make_log(name, days):
    values = generate_load(40 * 24, np.random.default_rng(list(name.encode()))).round(4)
    times = pd.date_range("2026-03-01", periods=len(values), freq="h")
    return pd.DataFrame({"time": times, "kwh": values}).head(days * 24)


def fit_pooled(days):
    logs = pd.concat(make_log(name, count).assign(device=name) for name, count in days.items())
    return chinwag.GossipForecaster(device="device").fit(logs).coef_


def count_stored_rows(device):
    for (_, part), result in device.saved().results.items():
        if part == "statistics":
            return round(pooled_rows(result.arrays))
    return 0


def wait_for_rows(device, days):
    expected = sum(24 * (count - 7) for count in days.values())
    until(
        lambda: Control.of(device.home).get("/status")["tasks"][0]["rows_total"] == expected,
        device.read_log_tail,
        120,
    )
    # The status can be one write ahead of the store, from which `load_model` reads.
    until(lambda: count_stored_rows(device) == expected, device.read_log_tail)


@pytest.fixture(scope="module")
def fleet(tmp_path_factory):
    folder = tmp_path_factory.mktemp("fleet")
    devices = {name: Device(LocalHost(name), folder / name / "home") for name in DAYS}
    provision_network(
        list(devices.values()), port=0, interfaces=("127.0.0.1",), discovery=("static",)
    )
    addresses = []
    try:
        for name, device in devices.items():
            make_log(name, DAYS[name]).to_csv(device.home.parent / "log.csv", index=False)
            device.set(static=tuple(addresses))
            device.start("--until-stdin-closes")
            device.wait_until_up()
            addresses.append(f"127.0.0.1:{Control.of(device.home).get('/status')['port']}")
        ada = devices["ada"]
        until(
            lambda: len(Control.of(ada.home).get("/status")["members"]) == len(devices) - 1,
            ada.read_log_tail,
        )
        data = str(ada.home.parent / "log.csv")
        created = ada.chinwag(
            "task",
            "new",
            "load",
            "--data",
            data,
            "--forecast",
            "kwh",
            "--horizon",
            "24h",
            "--min-peers",
            "4",
            "--yes",
        )
        assert "The times are in the column time." in created.out
        assert "in steps of 1 h" in created.out
        for device in list(devices.values())[1:]:
            control = Control.of(device.home)
            [task] = until(
                lambda control=control: control.get("/tasks")["tasks"], device.read_log_tail
            )
            control.post(
                f"/tasks/{task['id']}/accept", {"source": str(device.home.parent / "log.csv")}
            )
        yield devices
    finally:
        for device in devices.values():
            if device.is_up:
                device.stop()


def test_forecast_task_from_creation_to_an_update_with_a_device_asleep(fleet, capsys):
    ada, eve = fleet["ada"], fleet["eve"]
    days = {name: count for name, count in DAYS.items() if name != "eve"}
    wait_for_rows(ada, days)
    assert Control.of(ada.home).get("/tasks")["tasks"][0]["privacy"] == "sums"
    np.testing.assert_allclose(
        chinwag.load_model("load", home=ada.home).coef_, fit_pooled(days), atol=1e-9
    )

    # The terminal, REST and Python give the same forecast.
    assert chinwag.main(["--home", str(ada.home), "forecast", "load"]) == 0
    printed = capsys.readouterr()
    table = list(csv.DictReader(io.StringIO(printed.out)))
    assert [table[0]["time"], table[-1]["time"]] == ["2026-03-31T00:00:00", "2026-03-31T23:00:00"]
    assert "serves a mixture" in printed.err
    assert "stale" in printed.err
    report = Control.of(ada.home).get("/forecast/load")
    assert [float(row["forecast"]) for row in table] == [
        step["forecast"] for step in report["steps"]
    ]
    in_python = chinwag.load_model("load", home=ada.home).predict()
    np.testing.assert_allclose(in_python["high"], [float(row["high"]) for row in table], rtol=1e-7)
    np.testing.assert_allclose(
        in_python["expected"], [float(row["expected"]) for row in table], rtol=1e-7
    )
    assert chinwag.main(["--home", str(ada.home), "status"]) == 0
    assert "after the last reading: about" in capsys.readouterr().out

    # A device with too few readings contributes nothing, and receives the model.
    wait_for_rows(eve, days)
    np.testing.assert_allclose(
        chinwag.load_model("load", home=eve.home).coef_, fit_pooled(days), atol=1e-9
    )

    fleet["dan"].stop()
    days |= {"ada": 33, "bob": 33, "cyd": 33}
    for name in ("ada", "bob", "cyd"):
        make_log(name, days[name]).to_csv(fleet[name].home.parent / "log.csv", index=False)
    wait_for_rows(ada, days)
    np.testing.assert_allclose(
        chinwag.load_model("load", home=ada.home).coef_, fit_pooled(days), atol=1e-9
    )

    # The stopped device still forecasts.
    assert chinwag.main(["--home", str(fleet["dan"].home), "--json", "forecast"]) == 0
    assert json.loads(capsys.readouterr().out)["summary"]["method"] == "mixture"


def test_readings_of_a_data_frame_reach_the_daemon_with_their_times(tmp_path):
    device = Device(LocalHost("ada"), tmp_path / "home")
    provision_network([device], port=0, interfaces=("127.0.0.1",), discovery=("static",))
    make_log("ada", 30).to_csv(tmp_path / "log.csv", index=False)
    device.start("--until-stdin-closes")
    try:
        device.wait_until_up()
        device.chinwag(
            "task",
            "new",
            "load",
            "--data",
            str(tmp_path / "log.csv"),
            "--forecast",
            "kwh",
            "--horizon",
            "24h",
            "--yes",
        )
        forecaster = chinwag.GossipForecaster(
            network=chinwag.Network.task("load", device.home), timeout_s=0.0
        )
        with pytest.raises(chinwag.NetworkUnavailable, match="keeps the rows"):
            forecaster.fit(make_log("ada", 20))
        steps = Control.of(device.home).get("/forecast/load")["steps"]
        online = subprocess.run(
            [sys.executable, "-c", FORECAST_WITHOUT_NUMPY, device.home],
            capture_output=True,
            text=True,
            check=False,
        )

        logs = pd.concat(make_log(name, 10).assign(meter=name) for name in ("barn", "house"))
        several = chinwag.GossipForecaster(
            "kwh by meter", network=forecaster.network, timeout_s=0.0
        )
        with pytest.raises(chinwag.NetworkUnavailable, match="keeps the rows"):
            several.fit(logs)
        series = Control.of(device.home).get("/forecast/load")["series"]
    finally:
        device.stop()
    forecaster = chinwag.GossipForecaster(horizon="24h").fit(make_log("ada", 20))
    several = chinwag.GossipForecaster("kwh by meter", horizon="24h").fit(logs)
    served = [
        (each["summary"]["column"], step["time"]) for each in series for step in each["steps"]
    ]
    assert served == [(row.series, row.time.isoformat()) for row in several.predict().itertuples()]
    assert online.returncode == 0, online.stderr
    assert [float(row["forecast"]) for row in csv.DictReader(io.StringIO(online.stdout))] == [
        step["forecast"] for step in steps
    ]
    assert steps[0]["time"] == "2026-03-21T00:00:00"
    assert [step["time"] for step in steps] == [
        time.isoformat() for time in forecaster.predict()["time"]
    ]
