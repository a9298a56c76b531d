"""End-to-end test of comparing and choosing models on two real daemons whose sites differ."""

import json
from unittest.mock import patch

import numpy as np
import pytest

from peer.local_api.api_client import Control

from ..test_journey import configure_loopback, homes, wait_for_status  # noqa: F401


def write_site(path, level):
    rng = np.random.default_rng(level)
    rows = (
        f"{k // 3 + 100},{x:.4f},{level + x + rng.normal(0, 0.1):.4f}\n"
        for k, x in enumerate(rng.normal(size=150))
    )
    path.write_text("house_id,area,price\n" + "".join(rows))
    return str(path)


@pytest.mark.slow
def test_owner_is_advised_and_then_serves_the_best_model(chinwag, homes, tmp_path):  # noqa: F811
    def bind(home):
        def run(*words, code=0):
            result = chinwag("--home", str(home), *words)
            assert result.code == code, result.err
            return result

        return run

    def ask():
        return Control.of(homes[0]).post("/predict/price", {"values": {"area": 0}})["now"]["answer"]

    ours, theirs = map(bind, homes)
    file, exported = write_site(tmp_path / "ours.csv", 0), str(tmp_path / "model.npz")
    for run, home, source in (
        (ours, homes[0], file),
        (theirs, homes[1], write_site(tmp_path / "theirs.csv", 10)),
    ):
        run("init", "--data", source, "--target", "price")
        configure_loopback(home)
        run("start", "--background")
    theirs("join", ours("invite", "--json").json["link"])
    ours("task", "new", "price", "--split-by", "house_id", "--use", "shared", "--yes")
    ours("task", "new", "again", "--drop", "house_id", "--yes")
    wait_for_status(theirs, lambda status: len(status["tasks"]) == 2)
    assert "--split-by house_id" in theirs("task", "accept", "price", "--yes").out
    wait_for_status(
        ours,
        lambda status: any((task["assessment"] or {}).get("better") for task in status["tasks"]),
    )

    assert f"--home '{homes[0]}' model use price auto" in ours("status").out
    assert (
        f"--home '{homes[0]}' model use price auto" in ours("predict", file, "--task", "price").err
    )
    again, price = ours("compare", "--json").json["tasks"]
    assert again["scores"]["local"]["r2"] == pytest.approx(price["scores"]["local"]["r2"])
    assert (price["served"], price["versus_local"]) == ("shared", "worse")
    assert ours("compare").out.count("30 test rows, grouped by house_id") == 1
    assert "model use price" in ours("compare").out
    with patch("peer.cli.models.compare.is_training", return_value=True):
        early = ours("compare").out
    assert "task wait price" in early
    assert "model use price" not in early
    with patch("peer.terminal.output.CommandOutput.is_too_wide", return_value=True):
        assert ["metric", "R²"] in map(str.split, ours("compare", "price").out.splitlines())
    assert "price (price)   does worse than alone   R² " in ours("compare").out
    personalized = ours("evaluate", file, "--task", "price", "--personalized", "--json").json
    assert (
        ours("evaluate", file, "--task", "price", "--json").json["score"]
        < 0
        < 0.95
        < personalized["metrics"]["r2"]["low"]
    )
    assert ask() == pytest.approx(5, abs=0.5)

    ours("model", "use", "price", "--threshold", "0.1", code=2)
    served = ours("model", "use", "price", "best", "--json").json["served"]
    assert ask() == pytest.approx(0, abs=0.1)
    assert f"This is the {served} model" in ours("model", "export", "price", "-o", exported).err
    (tmp_path / "one.csv").write_text("area,note\n0,new\n")
    predicted = json.loads(
        ours("predict", str(tmp_path / "one.csv"), "--model", exported, "--json").out
    )
    assert float(predicted["prediction"]) == pytest.approx(ask(), abs=1e-6)


@pytest.mark.slow
def test_stored_threshold_gets_its_class_and_evaluate_offers_others(chinwag, homes, tmp_path):  # noqa: F811
    def run(*words):
        result = chinwag("--home", str(homes[0]), *words)
        assert result.code == 0, result.err
        return result

    file = tmp_path / "rows.csv"
    fever = np.random.default_rng(0).normal(37, 0.6, 1000)
    rows = (f"{x + 2 * (k < 15):.3f},{'ill' if k < 15 else 'well'}\n" for k, x in enumerate(fever))
    file.write_text("fever,state\n" + "".join(rows))
    run("init", "--data", str(file), "--target", "state")
    configure_loopback(homes[0])
    run("start", "--background")
    # Like the releases that stored no class, this command leaves the class open.
    run("task", "new", "risk", "--threshold", "0.1", "--min-peers", "1", "--yes")
    wait_for_status(run, lambda status: status["tasks"][0]["serving"].get("positive") == "ill")
    wait_for_status(run, lambda status: status["tasks"][0]["assessment"])
    assert "positive =" not in (homes[0] / "config.toml").read_text()
    assert (
        f"--home '{homes[0]}' model use risk --threshold 0.1 --positive ill"
        in run("evaluate", str(file)).out
    )
    assert "It predicts well if" in run("model", "use", "risk", "--positive", "well").out
    assert run("evaluate", str(file), "--json").json["thresholds"]["positive"] == "well"
