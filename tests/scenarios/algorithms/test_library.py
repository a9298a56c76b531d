"""Test the property that defines each bundled algorithm."""

import ast

import numpy as np
import pytest

import chinwag
from scenarios.experiments.user_code import check_functions, list_files
from scenarios.scenario import BUILTIN_DIRECTORY, expand_cells, load

pytestmark = pytest.mark.slow_file

LIBRARY = BUILTIN_DIRECTORY / "algorithms"
STAR = {"topology": [(0, leaf) for leaf in range(1, 6)]}


def choose(reference, rounds):
    return {"peer": f"{LIBRARY}/{reference}", "rounds": rounds}


def test_d_psgd_finds_the_mean_on_an_irregular_graph(run_quadratic):
    run = run_quadratic(choose("d_psgd.py:DPSGD", 70), is_averaging=True, peers=STAR)
    assert run.error < 1e-4


@pytest.mark.slow
def test_epidemic_learning_mixes_faster_than_a_static_graph_of_the_same_degree(run_quadratic):
    static = run_quadratic(
        choose("d_psgd.py:DPSGD", 10), is_averaging=True, peers={"count": 24, "topology": "ring"}
    )
    epidemic = run_quadratic(
        choose("epidemic_learning.py:EpidemicLearning", 10), is_averaging=True, peers={"count": 24}
    )
    assert (epidemic.collect("bytes_sent") == static.collect("bytes_sent")).all()
    assert epidemic.weights.std(axis=0).max() < static.weights.std(axis=0).min() / 3


def test_quasi_global_momentum_follows_the_averaged_model(run_quadratic):
    algorithm = choose("quasi_global_momentum.py:QuasiGlobalMomentum", 12)
    run = run_quadratic(algorithm, peers={"count": 4})
    weights = np.zeros(20)
    velocity = np.zeros(20)
    for _ in range(12):
        movement = 0.1 * (run.targets.mean(axis=0) - weights) + 0.9 * velocity
        velocity = 0.9 * velocity + 0.1 * movement
        weights += movement
    np.testing.assert_allclose(run.weights, np.tile(weights, (4, 1)), atol=1e-5)


@pytest.mark.slow
def test_gradient_tracking_removes_the_bias_of_d_psgd(run_quadratic):
    assert run_quadratic(choose("d_psgd.py:DPSGD", 90)).error > 0.1
    assert run_quadratic(choose("gradient_tracking.py:GradientTracking", 90)).error < 1e-3


def test_relay_sum_delivers_every_update_with_equal_weight(run_quadratic):
    # After two rounds, every leaf of a star has heard of all first updates.
    run = run_quadratic(choose("relay_sum.py:RelaySum", 2), is_averaging=True, peers=STAR)
    targets = run.targets
    for leaf in range(1, 6):
        own = (targets[0] + targets[leaf]) / 2
        others = targets[1:].sum(axis=0) - targets[leaf]
        expected = (own + targets.mean(axis=0) + others) / 6
        np.testing.assert_allclose(run.weights[leaf], expected, atol=1e-5)


@pytest.mark.slow
def test_relay_sum_reaches_consensus_despite_different_data(run_quadratic):
    run = run_quadratic(choose("relay_sum.py:RelaySum", 120), rate=0.3)
    assert run.error < 0.1 * run_quadratic(choose("d_psgd.py:DPSGD", 30), rate=0.3).error


def test_push_sum_finds_the_exact_mean_on_an_unbalanced_directed_graph(run_quadratic):
    edges = [(0, 1), (1, 2), (2, 3), (3, 4), (4, 0), (0, 2), (0, 3), (4, 2)]
    run = run_quadratic(
        choose("gradient_push.py:GradientPush", 80),
        is_averaging=True,
        peers={"topology": {"directed": edges}, "slow": 0.2},
    )
    assert run.error < 1e-4


@pytest.mark.slow
def test_choco_converges_under_compression(run_quadratic):
    algorithm = choose("choco_sgd.py:ChocoSGD", 200)
    run = run_quadratic(algorithm, size=100, is_averaging=True, peers={"count": 4})
    assert run.error < 1e-3
    assert run.collect("bytes_sent").max() < 200 * 3 * 400 / 5


def test_ad_psgd_preserves_the_mean_and_waits_for_nobody(run_quadratic):
    run = run_quadratic(
        choose("ad_psgd.py:ADPSGD", None),
        is_averaging=True,
        peers={"count": 5, "slow": 0.2},
        stop={"seconds": 60, "sample_every_s": 60},
    )
    assert run.collect("exchanges").tolist() == [60, 60, 60, 60, 6]
    assert run.error < 1e-3


def test_subsampling_a_tenth_is_charged_under_a_fifth(run_quadratic):
    def simulate(fraction):
        algorithm = choose("subsampled_gossip.py:SubsampledGossip", 20)
        return run_quadratic(algorithm, size=200, parameters={"fraction": fraction})

    tenth = simulate(0.1)
    assert (tenth.collect("bytes_sent") < simulate(1.0).collect("bytes_sent") / 5).all()
    assert len(tenth.calls) > 8 * 19


def test_token_account_speeds_up_random_walks_within_the_periodic_budget(run_quadratic):
    run = run_quadratic(choose("token_account.py:TokenAccount", 60), peers={"count": 16})
    message_bytes = 8 + (6 + 80) + (2 + 8)
    assert run.collect("bytes_sent").max() <= 60 * message_bytes
    # A periodic walk makes about one or two hops per round.
    assert np.mean([device._peer.age for device in run.devices]) > 3 * 60


@pytest.mark.parametrize("path", sorted(LIBRARY.glob("*.py")), ids=lambda path: path.stem)
def test_example_has_at_most_forty_lines_of_code(path):
    text = path.read_text("utf-8")
    lines = text.splitlines()[ast.parse(text).body[0].end_lineno :]
    assert len([line for line in lines if line.strip()]) <= 40


def test_copies_of_the_comparisons_include_their_files(tmp_path):
    copied = set()
    for name in ("algorithms", "exponential-graphs"):
        folder = tmp_path / name
        folder.mkdir()
        assert chinwag.main(["scenario", "new", str(folder / "mine"), "--from", name]) == 0
        cells = expand_cells(load(folder / "mine.toml"))
        check_functions(cells)
        assert list_files(cells) == sorted(folder.glob("algorithms/*.py"))
        copied |= {path.name for path in list_files(cells)}
    assert copied == {path.name for path in LIBRARY.glob("*.py")}


@pytest.mark.parametrize(("rounds", "is_exact"), [(3, False), (4, True)])
def test_one_peer_exponential_graph_averages_exactly_in_one_cycle(rounds, is_exact, run_quadratic):
    run = run_quadratic(
        {"partners": f"{LIBRARY}/exponential_graphs.py:choose_partners", "rounds": rounds},
        is_averaging=True,
        peers={"count": 16, "topology": "exponential"},
        parameters={"fanout": 1},
    )
    assert (run.error < 1e-6) == is_exact
