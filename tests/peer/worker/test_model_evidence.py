"""The evidence in an author's file for a neural network."""

import numpy as np
import pandas as pd
import pytest

from peer.worker import model_evidence
from peer.worker.model_evidence import examine_file


def make_table(rule):
    X = np.random.default_rng(0).uniform(-3.0, 3.0, (500, 2))
    return pd.DataFrame(X, columns=["temp", "rpm"]).assign(fault=rule(X).astype(int))


@pytest.mark.slow
@pytest.mark.parametrize("limit_bytes", [10_000, 1_000_000])
def test_gain_is_reported_only_if_the_linear_model_falls_short(
    make_task, make_file, monkeypatch, limit_bytes
):
    def find_gain(rule):
        source = make_file(make_table(rule).to_csv(index=False))
        return examine_file(make_task(classes="01"), source, {}, with_gain=True).gain

    monkeypatch.setattr(model_evidence, "MAX_SOURCE_BYTES", limit_bytes)
    assert find_gain(lambda X: np.abs(X[:, 0]) > 1.5) is not None
    assert find_gain(lambda X: X.sum(axis=1) > 0) is None


@pytest.mark.parametrize(("order", "time_axis"), [("taken", "taken"), ("temp", None)])
def test_only_an_order_in_time_makes_a_log(make_task, make_file, order, time_axis):
    table = make_table(lambda X: X[:, 0] > 0).assign(taken=pd.date_range("2026-01-01", periods=500))
    source = make_file(table.sort_values(order).to_csv(index=False))
    assert examine_file(make_task(classes="01"), source, {}, with_gain=False).time_axis == time_axis
