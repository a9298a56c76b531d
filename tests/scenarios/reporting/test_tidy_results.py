"""Tests for the tidy table, and for peers without a model in it and in the summary."""

import pandas as pd

from chinwag import Run, Scenario


def test_frame_has_one_row_per_cell_seed_time_and_peer(tmp_path):
    scenario = Scenario(
        seeds=[1, 2], data={"source": ["iris", "wine"]}, peers={"count": 2}, stop={"seconds": 2}
    )
    frame = scenario.run(tmp_path).to_frame()
    assert frame.groupby(["data.source", "seed", "time_s", "peer"]).size().tolist() == [1] * 16
    pd.testing.assert_frame_equal(frame, Run.load(tmp_path).to_frame())
    pd.testing.assert_frame_equal(frame, pd.read_csv(tmp_path / "tidy.csv"))


def test_summary_counts_a_peer_without_a_model(tmp_path):
    asleep = {"kind": "stop", "at_s": 0, "peers": [2]}
    run = Scenario(
        seeds=[1], data={"source": "iris"}, peers={"count": 3}, stop={"seconds": 1}, fault=[asleep]
    ).run(tmp_path)
    scores = run.to_frame().score
    [record] = run.records()
    assert scores.isna().tolist() == [False, False, True]
    assert record["worst"]["mean"] == 0
    assert record["score"]["mean"] == scores.sum() / 3
    assert "peers without a model" in repr(run)
