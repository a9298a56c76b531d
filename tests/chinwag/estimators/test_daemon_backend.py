"""Tests of estimators that train through real local daemons, and of their errors when no daemon
responds.
"""

from __future__ import annotations

import subprocess
import warnings
from collections.abc import Iterator, Sequence
from dataclasses import asdict
from pathlib import Path
from typing import Any

import numpy as np
import pandas as pd
import polars as pl
import pytest
from sklearn.datasets import load_iris
from sklearn.linear_model import SGDClassifier
from sklearn.model_selection import GridSearchCV

from chinwag import (
    GossipClassifier,
    GossipRegressor,
    GossipTransformer,
    Network,
    NetworkUnavailable,
    NetworkWarning,
    accept,
)
from peer.client import subprocesses
from peer.local_api.api_client import Control
from peer.tabular.profiling.column_types import make_date_columns, make_one_hot_columns
from peer.text.errors import ControlError, Exit
from protocol.cards.tasks import Column
from scenarios.testbed.devices import WAIT_TIMEOUT_S, Device, provision_network, until

pytestmark = pytest.mark.slow_file

NAMES = ["sepal_length", "sepal_width", "petal_length", "petal_width"]


class LocalHost:
    """A host that runs daemons on this computer and ties their lifetime to this process."""

    def __init__(self, name: str) -> None:
        self.name = name

    def popen(self, argv: Sequence[str], **kw: Any) -> subprocess.Popen[Any]:
        return subprocess.Popen(
            argv, **{**kw, "stdin": subprocess.PIPE}, **subprocesses.new_session_options()
        )

    def run(
        self,
        argv: Sequence[str],
        *,
        timeout: float = WAIT_TIMEOUT_S,
        check: bool = False,
        **kw: Any,
    ) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            argv, timeout=timeout, check=check, capture_output=True, text=True, **kw
        )


def iris() -> tuple[pd.DataFrame, Any]:
    found = load_iris()
    order = np.random.default_rng(1).permutation(len(found.data))
    return pd.DataFrame(found.data[order], columns=NAMES), np.array(
        ["setosa", "versicolor", "virginica"]
    )[found.target[order]]


@pytest.fixture(scope="module")
def devices(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[Device, Device]]:
    """Start two members of a network. The first creates the task `irises` and contributes two of
    its three classes.
    """
    folder = tmp_path_factory.mktemp("irises")
    ada, bob = (Device(LocalHost(name), folder / name / "home") for name in ("ada", "bob"))
    quick = {"port": 0, "interfaces": ("127.0.0.1",), "period_s": 0.1}
    provision_network([ada, bob], **quick)
    for device in (ada, bob):
        device.log.parent.mkdir(exist_ok=True)
        device.start("--until-stdin-closes")
    X, y = iris()
    half = X[75:].assign(species=y[75:])
    half[half["species"] != "virginica"].to_csv(folder / "ada.csv", index=False)
    for device in (ada, bob):
        device.wait_until_up()
    card = {
        "name": "irises",
        "privacy": "open",
        "columns": [{"name": name} for name in NAMES],
        "target": {"name": "species", "classes": ["setosa", "versicolor", "virginica"]},
        "model": "lda",
        "alpha": 0.0,
        "thresholds": {"min_rows": 5, "min_peers": 2},
    }
    control = Control.of(ada.home)
    task_id = control.post("/tasks", card)["id"]
    control.post(f"/tasks/{task_id}/accept", {"source": str(folder / "ada.csv"), "holdout": 0.0})
    until(lambda: Control.of(bob.home).get("/tasks")["tasks"], lambda: bob.read_log_tail())
    accept("irises", X[:72], y[:72], home=bob.home)
    yield ada, bob
    for device in (ada, bob):
        device.stop()


def test_fit_submits_rows_and_returns_federated_model(devices: tuple[Device, Device]) -> None:
    _, bob = devices
    X, y = iris()
    estimator = GossipClassifier(network=Network.task("irises", home=bob.home))
    with warnings.catch_warnings():
        warnings.simplefilter("error")
        estimator.fit(X[:75], y[:75])
    assert list(estimator.classes_) == ["setosa", "versicolor", "virginica"]
    assert list(estimator.feature_names_in_) == NAMES
    assert estimator.peers_ == pytest.approx(2.0)
    assert estimator.n_exchanges_ > 0
    assert estimator.bytes_sent_ > 0
    assert estimator.bytes_received_ > 0
    rows = next((bob.home / "rows").iterdir())
    assert rows.stat().st_mode & 0o777 == 0o600
    assert len(rows.read_text().splitlines()) == 76
    # Bob holds out 14 of the 72 rows that he accepted, and a random key decides on the other three.
    # Ada contributes her rows that are not virginica.
    [status] = Control.of(bob.home).get("/status")["tasks"]
    assert status["rows"] + status["test_rows"] == 75
    assert 14 <= status["test_rows"] <= 17
    n_rows = status["rows"] + (y[75:] != "virginica").sum()
    assert estimator.model_.about["rows"] == pytest.approx(n_rows)
    assert estimator.score(X, y) > 0.9

    again = GossipClassifier(network=Network.task("irises", home=bob.home)).fit(
        pl.from_pandas(X[:75]), y[:75]
    )
    assert np.allclose(again.predict_proba(X), estimator.predict_proba(X)), (
        "the same rows were not given a second time"
    )

    few = again.partial_fit(X[:30], y[:30])
    assert len(rows.read_text().splitlines()) == 106
    assert few.model_.about["rows"] > estimator.model_.about["rows"]


def test_resubmitting_identical_rows_does_not_wait(devices: tuple[Device, Device]) -> None:
    ada, _ = devices
    frame = pd.read_csv(ada.home.parent.parent / "ada.csv")
    estimator = GossipClassifier(network=Network.task("irises", home=ada.home), timeout_s=20.0)
    with warnings.catch_warnings():
        warnings.simplefilter("error")
        estimator.fit(frame[NAMES], frame["species"])
    assert estimator.peers_ == pytest.approx(2.0)


@pytest.mark.slow
def test_grid_search_is_refused_and_changes_no_rows(devices: tuple[Device, Device]) -> None:
    _, bob = devices
    X, y = iris()
    before = Control.of(bob.home).get("/status")["tasks"][0]
    search = GridSearchCV(
        GossipClassifier("lda", network=Network.task("irises", home=bob.home)),
        {"alpha": [0.0, 1e-3]},
        n_jobs=2,
    )
    with pytest.raises(ValueError, match="or set allow_search=True"):
        search.fit(X, y)
    assert Control.of(bob.home).get("/status")["tasks"][0]["rows"] == before["rows"]


@pytest.mark.parametrize(
    ("estimator", "X", "y", "says"),
    [
        (GossipRegressor(), iris()[0], np.zeros(150), "lda classifies"),
        (GossipClassifier("gaussian-nb"), *iris(), "uses lda, not gaussian-nb"),
        (GossipClassifier(SGDClassifier()), *iris(), "can be tried with Network.local"),
        (GossipClassifier(), iris()[0].to_numpy(), iris()[1], "finds its columns by name"),
        (
            GossipClassifier(),
            iris()[0].rename(columns={"petal_width": "width"}),
            iris()[1],
            "X has no petal_width",
        ),
        (GossipClassifier(), iris()[0][NAMES[::-1]], iris()[1], "order the columns of X"),
        (GossipClassifier(), iris()[0].assign(more=1.0), iris()[1], "does not: more"),
        (
            GossipClassifier(),
            iris()[0],
            np.where(iris()[1] == "setosa", "sunflower", "setosa"),
            "sunflower",
        ),
    ],
)
def test_input_that_conflicts_with_task_is_rejected(
    devices: tuple[Device, Device], estimator: Any, X: Any, y: Any, says: str
) -> None:
    estimator.set_params(network=Network.task("irises", home=devices[1].home))
    with pytest.raises(ValueError, match=says):
        estimator.fit(X, y)


def test_unknown_task_is_rejected(devices: tuple[Device, Device]) -> None:
    with pytest.raises(ValueError, match="There is no task 'roses'"):
        GossipClassifier(network=Network.task("roses", home=devices[1].home)).fit(*iris())


def test_missing_daemon_gives_no_local_model(tmp_path: Path) -> None:
    estimator = GossipClassifier(network=Network.task("irises", home=tmp_path))
    with pytest.raises(NetworkUnavailable):
        estimator.fit(*iris())
    assert not hasattr(estimator, "model_")


def test_rows_that_the_daemon_did_not_take_are_not_stored(devices, monkeypatch):
    X, y = iris()
    home = devices[1].home
    estimator = GossipClassifier(network=Network.task("irises", home=home)).fit(X[:75], y[:75])
    before = {path: path.read_bytes() for path in (home / "rows").iterdir()}

    def fail(*arguments, **keywords):
        raise ControlError("The daemon is not running.", None, Exit.NOT_RUNNING)

    monkeypatch.setattr(Control, "post", fail)
    with pytest.raises(NetworkUnavailable):
        estimator.partial_fit(X[:30], y[:30])
    assert {path: path.read_bytes() for path in (home / "rows").iterdir()} == before


def test_task_name_resolves_in_default_home(
    devices: tuple[Device, Device], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("CHINWAG_HOME", str(devices[1].home))
    X, y = iris()
    estimator = GossipClassifier(network="irises", exchanges=2, timeout_s=30).fit(X[:70], y[:70])
    assert estimator.n_exchanges_ >= 2


def test_transformer_uses_federated_statistics(
    devices: tuple[Device, Device], tmp_path: Path
) -> None:
    ada, bob = devices
    X, _ = iris()
    card = {
        "name": "scales",
        "privacy": "open",
        "columns": [{"name": name} for name in NAMES],
        "model": "standard-scaling",
    }
    control = Control.of(ada.home)
    task_id = control.post(
        "/tasks", {**card, "alpha": 0.0, "thresholds": {"min_rows": 5, "min_peers": 2}}
    )["id"]
    X[75:].to_csv(tmp_path / "ada.csv", index=False)
    control.post(f"/tasks/{task_id}/accept", {"source": str(tmp_path / "ada.csv"), "holdout": 0.0})
    until(lambda: len(Control.of(bob.home).get("/tasks")["tasks"]) > 1, lambda: bob.read_log_tail())
    accept("scales", X[:75], home=bob.home)
    estimator = (
        GossipTransformer(network=Network.task("scales", home=bob.home))
        .set_output(transform="pandas")
        .fit(X[:75])
    )
    assert estimator.peers_ == pytest.approx(2.0)
    assert list(estimator.transform(X).columns) == NAMES
    assert abs(estimator.transform(X).to_numpy().mean()) < 0.1


def test_gradient_model_waits_for_weight_exchanges(
    devices: tuple[Device, Device], tmp_path: Path
) -> None:
    ada, bob = devices
    X, y = iris()
    card = {
        "name": "trained",
        "privacy": "open",
        "columns": [{"name": name} for name in NAMES],
        "target": {"name": "species", "classes": ["setosa", "versicolor", "virginica"]},
        "model": "logistic",
        "thresholds": {"min_rows": 5, "min_peers": 2},
    }
    control = Control.of(ada.home)
    task_id = control.post("/tasks", card)["id"]
    X[75:].assign(species=y[75:]).to_csv(tmp_path / "ada.csv", index=False)
    control.post(f"/tasks/{task_id}/accept", {"source": str(tmp_path / "ada.csv"), "holdout": 0.0})
    until(
        lambda: "trained" in {t["name"] for t in Control.of(bob.home).get("/tasks")["tasks"]},
        lambda: bob.read_log_tail(),
    )
    accept("trained", X[:20], y[:20], home=bob.home)
    estimator = GossipClassifier(
        "logistic", exchanges=10, network=Network.task("trained", home=bob.home)
    ).fit(X[:75], y[:75])
    assert bob.saved().states[bytes.fromhex(task_id), "weights"].facts["round"] >= 10
    assert estimator.n_exchanges_ > 10, "exchanges of statistics count too"
    assert estimator.score(X, y) > 0.8


def test_frame_with_categories_and_dates_joins_task(
    devices: tuple[Device, Device], tmp_path: Path
) -> None:
    """The label is positive on Mondays and in Surgery. The other device's file uses different
    formats.
    """
    ada, bob = devices
    days = pd.Series(pd.date_range("2026-01-05", periods=210))
    X = pd.DataFrame(
        {"age": np.arange(210) % 11, "ward": ["Medicine", "Surgery", "ICU"] * 70, "booked": days}
    )
    y = np.where((np.arange(210) % 7 == 0) | (np.arange(210) % 3 == 1), "yes", "no")
    theirs = X.assign(ward=X["ward"].str.upper(), booked=days.dt.strftime("%d/%m/%Y"), late=y)
    theirs.to_csv(tmp_path / "ada.csv", index=False, sep=";")
    columns = (
        Column("age", False),
        *make_one_hot_columns("ward", ["ICU", "Medicine", "Surgery"], ()),
        *make_date_columns("booked", ["weekday"], (), is_gappy=False),
    )
    card = {
        "name": "visits",
        "privacy": "open",
        "columns": [asdict(column) for column in columns],
        "target": {"name": "late", "classes": ["no", "yes"]},
        "model": "lda",
        "alpha": 0.0,
        "thresholds": {"min_rows": 5, "min_peers": 2},
    }
    control = Control.of(ada.home)
    task_id = control.post("/tasks", card)["id"]
    control.post(f"/tasks/{task_id}/accept", {"source": str(tmp_path / "ada.csv"), "holdout": 0.0})
    until(
        lambda: "visits" in {t["name"] for t in Control.of(bob.home).get("/tasks")["tasks"]},
        lambda: bob.read_log_tail(),
    )
    accept("visits", X[["booked", "age", "ward"]][:100], y[:100], home=bob.home)
    estimator = GossipClassifier(network=Network.task("visits", home=bob.home)).fit(
        X[["booked", "age", "ward"]][:100], y[:100]
    )
    assert estimator.peers_ == pytest.approx(2.0)
    assert estimator.model_.about["rows"] == pytest.approx(210 + 80)
    assert estimator.score(X, y) == 1.0


@pytest.fixture
def lonely(devices: tuple[Device, Device]) -> Any:
    """Create a task whose only participant is bob."""
    home = devices[1].home
    card = {
        "name": "alone",
        "privacy": "open",
        "columns": [{"name": name} for name in NAMES],
        "target": {"name": "species", "classes": ["a", "b"]},
    }
    control = Control.of(home)
    if all(task["name"] != "alone" for task in control.get("/tasks")["tasks"]):
        control.post(
            "/tasks",
            {**card, "model": "gaussian-nb", "thresholds": {"min_rows": 5, "min_peers": 1}},
        )
    return Network.task("alone", home=home)


def test_task_without_a_joint_model_gives_no_local_one(lonely: Any) -> None:
    X, y = iris()
    labels = np.where(y == "setosa", "a", "b")
    accept("alone", X, labels, home=lonely.home)
    estimator = GossipClassifier(network=lonely, timeout_s=3.0)
    with pytest.raises(NetworkUnavailable, match="After 3 s: no neighbour takes part yet"):
        estimator.fit(X, labels)
    assert not hasattr(estimator, "model_")


@pytest.mark.slow
def test_interrupt_returns_current_daemon_model(
    devices: tuple[Device, Device], monkeypatch: pytest.MonkeyPatch
) -> None:
    X, y = iris()
    network = Network.task("irises", home=devices[1].home)
    GossipClassifier(network=network).fit(X[:75], y[:75])
    messages: list[str] = []

    def interrupted(self: Any, sentence: str) -> None:
        messages.append(sentence)
        if len(messages) == 1:
            raise KeyboardInterrupt

    monkeypatch.setattr("chinwag.estimators.base.BaseGossipEstimator._report_progress", interrupted)
    estimator = GossipClassifier(network=network)
    with pytest.warns(NetworkWarning, match="Interrupted: using the daemon's current model"):
        estimator.fit(X[:75], y[:75])
    assert "irises: running" in messages[0]
    assert estimator.score(X, y) > 0.9
