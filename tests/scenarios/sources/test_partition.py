"""Tests for data partitioning, topologies and churn."""

from __future__ import annotations

from pathlib import Path

import numpy as np
import pytest

from peer.learning.encoded_dataset import Rows
from scenarios import churn, topology
from scenarios.settings import Churn
from scenarios.sources.partition import TooFewRows, compute_skew_labels, partition_rows

ROWS = Rows(np.random.default_rng(3).normal(size=(600, 3)), np.repeat(np.arange(6), 100))


def make_rng(seed: int = 1) -> np.random.Generator:
    return np.random.Generator(np.random.PCG64(seed))


def make_partitions(kind: str, *, alpha: float = 0.1, peers: int = 12) -> list[np.ndarray]:
    return partition_rows(ROWS, peers, kind, alpha=alpha, shards=2, min_rows=2, rng=make_rng())


@pytest.mark.parametrize("kind", ["iid", "dirichlet", "shards", "quantity", "features"])
def test_partition_assigns_every_row_once(kind: str) -> None:
    found = make_partitions(kind)
    assert sorted(np.concatenate(found).tolist()) == list(range(600))
    assert min(map(len, found)) >= 2


def count_mean_classes(found: list[np.ndarray]) -> float:
    return float(np.mean([len(set(ROWS.y[mine].tolist())) for mine in found]))


def test_each_partition_has_expected_skew() -> None:
    assert count_mean_classes(make_partitions("iid")) == 6
    assert (
        count_mean_classes(make_partitions("dirichlet"))
        < 4
        < count_mean_classes(make_partitions("dirichlet", alpha=100.0))
    )
    assert count_mean_classes(make_partitions("shards")) <= 2
    assert {len(mine) for mine in make_partitions("iid")} == {50}
    sizes = sorted(map(len, make_partitions("quantity")))
    assert sizes[0] < 10 < 100 < sizes[-1]


def test_feature_partitions_are_disjoint_on_principal_axis() -> None:
    rows = Rows(
        np.outer(np.random.default_rng(1).normal(size=90), [1.0, 2.0]), np.zeros(90, dtype=np.int64)
    )
    found = partition_rows(rows, 3, "features", alpha=1.0, shards=2, min_rows=2, rng=make_rng())
    low, middle, high = sorted((rows.X[mine, 0] for mine in found), key=lambda x: float(x.mean()))
    assert low.max() <= middle.min()
    assert middle.max() <= high.min()


def test_numeric_targets_are_binned_by_decile() -> None:
    found = compute_skew_labels(Rows(np.zeros((40, 1)), np.linspace(5.0, -5.0, 40)))
    assert sorted(set(found.tolist())) == list(range(10))
    assert found[0] == 9


def test_too_few_rows_are_refused() -> None:
    with pytest.raises(ValueError, match="at least one peer, got 0"):
        make_partitions("iid", peers=0)
    with pytest.raises(TooFewRows):
        make_partitions("iid", peers=301)


@pytest.mark.parametrize(("peers", "degree"), [(10, 4), (20, 6), (100, 20), (9, 6)])
def test_regular_graph_has_uniform_degree(peers: int, degree: int) -> None:
    pairs = topology.build_regular_graph(peers, degree, make_rng())
    assert pairs is not None
    assert len(set(pairs)) == len(pairs) == peers * degree // 2
    assert set(np.bincount(np.array(pairs).ravel(), minlength=peers).tolist()) == {degree}


@pytest.mark.parametrize("kind", ["ring", "regular", "cities"])
def test_every_graph_is_connected(kind: str) -> None:
    pairs = topology.build_graph(kind, 60, degree=4, cities=20, rng=make_rng())
    assert pairs is not None
    reached, edge = {0}, {0}
    while edge:
        edge = {b for pair in pairs for a, b in (pair, pair[::-1]) if a in edge} - reached
        reached |= edge
    assert reached == set(range(60))


def test_an_odd_degree_on_an_odd_count_is_refused() -> None:
    with pytest.raises(topology.NoSuchGraph):
        topology.build_regular_graph(11, 3, make_rng())


def test_phone_churn_follows_daily_cycle() -> None:
    day = Churn(kind="phones", online=0.3, day_s=1000.0, session_s=20.0)
    found = churn.compute_absences(day, 200, 1000.0, ".", make_rng())
    times = np.arange(0.0, 1000.0, 5.0)
    off = np.zeros_like(times)
    for _, start, end in found:
        off += (times >= start) & (times < (1000.0 if end is None else end))
    on = 1.0 - off / 200
    assert abs(float(on.mean()) - 0.3) < 0.04
    assert float(on[95:105].mean()) < 0.2 < 0.4 < float(on[:5].mean())


def test_all_peers_return_when_churn_ends() -> None:
    found = churn.compute_absences(
        Churn(kind="phones", online=0.2, until_s=100.0), 30, 200.0, ".", make_rng()
    )
    assert found
    assert all(end is not None and end <= 100.0 for _, _, end in found)


def test_trace_is_converted_to_offline_intervals(tmp_path: Path) -> None:
    (tmp_path / "t.csv").write_text("peer,on_s,off_s\n0,0,50\n0,60,100\n1,20,100\n")
    found = churn.compute_absences(
        Churn(kind="trace", trace="t.csv"), 3, 100.0, str(tmp_path), make_rng()
    )
    assert found == [(0, 50.0, 60.0), (1, 0.0, 20.0), (2, 0.0, None)]


def test_peer_without_end_time_stays_online(tmp_path: Path) -> None:
    (tmp_path / "t.csv").write_text("peer,on_s,off_s\n0,0,\n1,5\n")
    found = churn.compute_absences(
        Churn(kind="trace", trace="t.csv"), 2, 100.0, str(tmp_path), make_rng()
    )
    assert found == [(1, 0.0, 5.0)]


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "cp1252"])
def test_trace_accepts_spreadsheet_formats(tmp_path: Path, encoding: str) -> None:
    text = "Gerät;peer;on_s;off_s\r\nTelefon;0;0;50,5\r\nTelefon;1;0;\r\n"
    (tmp_path / "t.csv").write_bytes(text.encode(encoding))
    found = churn.compute_absences(
        Churn(kind="trace", trace="t.csv"), 2, 100.0, str(tmp_path), make_rng()
    )
    assert found == [(0, 50.5, None)]


@pytest.mark.parametrize(
    ("content", "says"),
    [
        (b"peer,on_s,off_s\n0,0,10\n0,50,20\n", "line 3 of t.csv: peer 0 is on from 50 to 20 s"),
        (b"peer,on_s,off_s\n0,-1,20\n", "line 2 of t.csv: peer 0 is on from -1 to 20 s"),
        (b"peer,on_s,off_s\n0,,20\n", "line 2 of t.csv: peer 0 is on from \\? to 20 s"),
        (
            b"peer,on_s,off_s\n3,0,20\n",
            "line 2 of t.csv: there is no peer 3; the 3 peers are 0 to 2",
        ),
        (b"peer,on_s,off_s\n0.5,0,20\n", "there is no peer 0.5"),
        (b"peer,on_s,off_s\n,0,20\n", "there is no peer without a number"),
        (b"peer,on_s,off_s\n0,noon,20\n", "line 2 of t.csv: on_s is 'noon', which is not a number"),
        (
            b"peer,on_s,off_s\n0,0,20\n1,5,9,9\n",
            "Line 3 of t.csv has 4 values, the header names 3 columns",
        ),
        (
            b"phone,from,to\n0,0,20\n",
            "t.csv has no column 'peer'; expected peer, on_s and off_s, but found phone, from, to",
        ),
        (b"0,0,20\n1,0,20\n", "t.csv has no header"),
        (b"peer,on_s,off_s\n", "a header and no rows"),
        (b"", "t.csv is empty"),
        (b"PK\x03\x04 and so on", "a damaged workbook"),
        (bytes(range(32)) * 20, "a binary file, not a text table"),
        (None, "There is no file"),
    ],
)
def test_invalid_trace_error_names_the_problem(
    tmp_path: Path, content: bytes | None, says: str
) -> None:
    if content is not None:
        (tmp_path / "t.csv").write_bytes(content)
    with pytest.raises(churn.ChurnTraceError, match=says):
        churn.compute_absences(
            Churn(kind="trace", trace="t.csv"), 3, 100.0, str(tmp_path), make_rng()
        )


def test_trace_churn_requires_file() -> None:
    with pytest.raises(churn.ChurnTraceError, match="names the CSV file"):
        churn.compute_absences(Churn(kind="trace"), 3, 100.0, ".", make_rng())


def count_online(absences, count, at):
    return count - sum(off <= at and (on is None or at < on) for _, off, on in absences)


def test_sessions_keep_the_requested_share_online() -> None:
    found = churn.compute_absences(
        Churn(kind="sessions", online=0.3, session_s=10.0), 200, 1000.0, ".", make_rng()
    )
    for at in (0.0, 500.0, 999.0):
        assert 45 < count_online(found, 200, at) < 75


def test_shifts_overlap_in_pairs() -> None:
    found = churn.compute_absences(
        Churn(kind="shifts", online=0.375, day_s=24.0), 4, 48.0, ".", make_rng()
    )
    assert [count_online(found, 4, hour + 0.5) for hour in range(48)] == [2, 2, 2, 1, 1, 1] * 8
