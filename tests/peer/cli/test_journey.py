"""End-to-end tests in which two real daemons are set up and trained using only CLI commands."""

from __future__ import annotations

import csv
import io
import json
import os
import random
import shlex
import signal
import statistics
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

Run = Callable[..., Any]


@pytest.fixture
def homes(tmp_path: Path) -> Iterator[tuple[Path, Path]]:
    """Provide two homes and two files whose columns differ in order and name. Stop any remaining
    daemons at teardown.
    """
    rng = random.Random(1)
    for name, header in (("pi", "temp,rpm,fault"), ("laptop", "fault,rpm,Temp_C")):
        rows = []
        for i in range(90):
            row = {
                "fault": "yes" if i % 3 else "no",
                "rpm": f"{rng.gauss(1500 - 60 * (i % 3), 30):.0f}",
            }
            row["temp"] = row["Temp_C"] = f"{rng.gauss(60 + 8 * (i % 3), 4):.1f}"
            rows.append(",".join(row[column] for column in header.split(",")))
        (tmp_path / f"{name}.csv").write_text("\n".join([header, *rows]) + "\n")
    found = tmp_path / "a home", tmp_path / "another home"
    yield found
    for home in found:
        try:
            os.kill(json.loads((home / "control.json").read_text())["pid"], signal.SIGTERM)
        except FileNotFoundError, ProcessLookupError:
            pass


def configure_loopback(home: Path) -> None:
    config = (home / "config.toml").read_text()
    quick = 'port = 0\ninterfaces = ["127.0.0.1"]\nperiod_s = 0.2\n'
    (home / "config.toml").write_text(config.replace("[peer]\n", f"[peer]\n{quick}"))


def wait_for_status(run: Run, predicate: Callable[[dict[str, Any]], bool]) -> dict[str, Any]:
    deadline = time.monotonic() + 60
    while not predicate(status := run("status", "--json").json):
        assert time.monotonic() < deadline, status
        time.sleep(0.1)
    return dict(status)


def make_files_messy(folder: Path) -> None:
    """Rewrite both files with realistic differences: missing values, category spellings, date
    formats and temperature units.
    """
    pi, laptop = folder / "pi.csv", folder / "laptop.csv"
    header, *rows = pi.read_text().splitlines()
    rows = [
        f"{'n/a' if i % 9 == 0 else row.partition(',')[0]},{row.partition(',')[2]}"
        for i, row in enumerate(rows)
    ]
    rows = [
        f"{row},{('north', 'South')[i % 2]},2026-02-{i % 28 + 1:02}" for i, row in enumerate(rows)
    ]
    pi.write_text("\n".join([f"{header},site,seen", *rows]) + "\n")
    header, *rows = laptop.read_text().replace("Temp_C", "Temp_F").splitlines()
    rows = [
        f"{row.rpartition(',')[0]},{float(row.rpartition(',')[2]) * 1.8 + 32:.2f}" for row in rows
    ]
    header, *rows = "\n".join([header, *rows]).replace(",", ";").replace(".", ",").splitlines()
    rows = [
        f"{i % 28 + 1}.2.2026;{row};{('NORTH', 'south ', 'west')[i % 3]}"
        for i, row in enumerate(rows)
    ]
    laptop.write_text("\n".join([f"seen;{header};site", *rows]) + "\n")


@pytest.mark.slow
def test_two_devices_join_train_and_leave(
    chinwag: Run, homes: tuple[Path, Path], tmp_path: Path
) -> None:
    def pi(*words: str) -> Any:
        return chinwag(*words, "--home", str(homes[0]))

    def laptop(*words: str) -> Any:
        return chinwag("--home", str(homes[1]), *words)

    make_files_messy(tmp_path)
    checked = pi("data", "check", str(tmp_path / "pi.csv"), "--target", "fault", "--json").json
    assert {c["name"]: c["holds"] for c in checked["columns"]} == {
        "temp": "number", "rpm": "number", "fault": "yes/no", "site": "yes/no", "seen": "date",
    }  # fmt: skip
    assert (
        pi(
            "init", "--data", str(tmp_path / "pi.csv"), "--target", "fault", "--name", "kitchen-pi"
        ).code
        == 0
    )
    configure_loopback(homes[0])
    assert pi("start", "--background").code == 0
    made = pi("task", "new", "pump-faults", "--model", "lda", "--unit", "temp=°C", "--yes")
    assert made.code == 0, made.err
    link = pi("invite", "--json").json["link"]

    joined = laptop("join", link, "--name", "laptop")
    assert joined.code == 0, joined.err
    assert laptop("join", link).code == 4
    configure_loopback(homes[1])
    assert laptop("start", "--background").code == 0
    wait_for_status(laptop, lambda s: bool(s["tasks"]))
    refused = laptop(
        "task", "accept", "pump-faults", "--data", str(tmp_path / "laptop.csv"), "--yes"
    )
    assert refused.code == 6
    assert "chinwag --home" in refused.err
    offered = refused.err.splitlines()[-1].removeprefix("next: chinwag ")
    assert offered.endswith(" temp=Temp_F --unit 'temp=°F'")
    accepted = chinwag(*shlex.split(offered), "--yes")
    assert accepted.code == 0, accepted.err
    assert "temp was converted from °F to °C." in accepted.out
    assert "  site: west\n" in accepted.out
    assert "the task doesn't know" not in accepted.out

    for run in (pi, laptop):
        # Stored statistics can complete the model before the first exchange.
        wait_for_status(run, lambda s: s["tasks"][0]["exchanges"] > 0)
        status = wait_for_status(
            run, lambda s: s["tasks"][0]["rows_total"] == 144 and s["tasks"][0]["is_settled"]
        )
        assert status["tasks"][0]["notice"] is None
        assert "site: west" in [
            column["name"]
            for column in run("task", "show", "pump-faults", "--json").json["columns"]
        ]
    assert [peer["name"] for peer in pi("peers", "--json").json["peers"]] == ["laptop"]
    mine = pi("predict", str(tmp_path / "pi.csv")).out.splitlines()
    theirs = laptop("predict", str(tmp_path / "laptop.csv"))
    assert theirs.code == 0
    assert len(mine) == 91
    assert laptop("evaluate", str(tmp_path / "laptop.csv"), "--json").json["score"] > 0.7

    assert laptop("leave", "pump-faults", "--erase").code == 0
    wait_for_status(pi, lambda s: s["tasks"][0]["rows_total"] == 72)
    assert laptop("predict", str(tmp_path / "laptop.csv")).code == 1
    assert pi("revoke", "laptop", "--yes").code == 0
    assert pi("peers", "--json").json["peers"][0]["state"] == "revoked"
    for run in (pi, laptop):
        assert run("stop").code == 0


@pytest.mark.slow
def test_two_devices_fit_shared_transformers(
    chinwag: Run, homes: tuple[Path, Path], tmp_path: Path
) -> None:
    """PCA is scored by explained variance, whereas standard scaling has no score."""

    def pi(*words: str) -> Any:
        return chinwag("--home", str(homes[0]), *words)

    def laptop(*words: str) -> Any:
        return chinwag("--home", str(homes[1]), *words)

    own, theirs = tmp_path / "pi.csv", tmp_path / "laptop.csv"
    assert pi("init", "--data", str(own), "--target", "fault", "--name", "kitchen-pi").code == 0
    configure_loopback(homes[0])
    assert pi("start", "--background").code == 0
    for name, words in (
        ("map", ("--model", "pca", "--size", "1")),
        ("units", ("--model", "standard-scaling", "--holdout", "0")),
    ):
        made = pi("task", "new", name, "--yes", *words)
        assert made.code == 0, made.err
    assert laptop("join", pi("invite", "--json").json["link"], "--name", "laptop").code == 0
    configure_loopback(homes[1])
    assert laptop("start", "--background").code == 0
    wait_for_status(laptop, lambda s: len(s["tasks"]) == 2)
    shown = laptop("task", "show", "map")
    assert "principal component analysis, size 1" in shown.out
    for name, words in (("map", ()), ("units", ("--holdout", "0"))):
        accepted = laptop(
            "task", "accept", name, "--data", str(theirs), "--map", "temp=Temp_C", "--yes", *words
        )
        assert accepted.code == 0, accepted.err
    for run in (pi, laptop):
        wait_for_status(
            run,
            lambda s: all(
                t["rows_total"] == {"map": 144, "units": 180}[t["name"]] and t["is_settled"]
                for t in s["tasks"]
            ),
        )
    tasks = {
        t["name"]: t
        for t in wait_for_status(
            laptop, lambda s: s["tasks"][0]["now"] is not None or s["tasks"][1]["now"] is not None
        )["tasks"]
    }
    assert tasks["map"]["metric"] == "explained"
    assert 0.5 < tasks["map"]["now"] <= 1.0
    assert (tasks["units"]["metric"], tasks["units"]["now"], tasks["units"]["alone"]) == (
        None,
        None,
        None,
    )
    assert "standard-scaling)   converged   not scored" in laptop("status").out

    rows = [
        line.split(",")
        for line in (*own.read_text().splitlines()[1:], *theirs.read_text().splitlines()[1:])
    ]
    temperatures = [float(row[0] if row[2] in ("yes", "no") else row[2]) for row in rows]
    mean = statistics.fmean(temperatures)
    for run, file in ((pi, own), (laptop, theirs)):
        first = next(csv.DictReader(io.StringIO(run("predict", str(file), "--task", "units").out)))
        temperature = float(first.get("Temp_C") or first["temp"])
        scaled = float(first["temp_2"] if "Temp_C" not in first else first["temp"])
        assert scaled == pytest.approx(
            (temperature - mean) / statistics.pstdev(temperatures), rel=1e-6
        )
        assert "component_1" in run("predict", str(file), "--task", "map").out.splitlines()[0]
    for run in (pi, laptop):
        assert run("stop").code == 0
