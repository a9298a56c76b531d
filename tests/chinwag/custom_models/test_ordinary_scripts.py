"""Estimators, running statistics and loops as people write them."""

from concurrent.futures import ThreadPoolExecutor

import numpy as np
import pandas as pd
import pytest
from sklearn.linear_model import SGDClassifier, SGDRegressor
from sklearn.multioutput import MultiOutputRegressor
from sklearn.neural_network import MLPClassifier, MLPRegressor
from sklearn.preprocessing import StandardScaler

import chinwag
from chinwag.custom_models.local_test_network import accept_offers, start_local_peers
from chinwag.custom_models.training_loop import EARLY_EXIT_WARNING, TrainingRun
from peer.client.model_adapters import ModelAdapter
from peer.local_api.api_client import Control
from peer.local_api.script_instructions import Instruction
from protocol.custom_models.task_builder import draft_custom_task
from scenarios.testbed.devices import until
from tests.chinwag.custom_models.harness import train_together

ROWS = np.random.default_rng(0).normal(size=(200, 3))


@pytest.fixture(scope="module")
def peers():
    with start_local_peers(3) as running:
        yield running


def adapt_estimator(columns):
    rows = np.eye(3) if columns is None else pd.DataFrame(np.eye(3), columns=list(columns))
    return ModelAdapter(SGDRegressor().partial_fit(rows, np.zeros(3)))


@pytest.mark.parametrize(
    ("author", "other", "outcome"),
    [
        ("abc", "abc", "silent"),
        ("abc", "bac", "refused"),
        ("abc", "abd", "warned"),
        ("abc", None, "silent"),
        (None, "bac", "silent"),
    ],
)
def test_columns_are_compared_where_both_sides_have_names(author, other, outcome):
    first = adapt_estimator(author)
    assert first.hash_frozen() == adapt_estimator(None).hash_frozen()
    fields = {"frozen": first.hash_frozen(), "frozen_checksums": tuple(first.encode_checksums())}
    task = draft_custom_task("t", first.shared, {}, **fields)
    second = adapt_estimator(other)
    if outcome == "refused":
        with pytest.raises(chinwag.ModelError, match="in another order: b, a, c"):
            second.check_against(task)
    else:
        second.check_against(task)
        assert len(second.warnings) == (outcome == "warned")


def test_inner_estimators_are_shared_only_by_a_wrapper_without_weights():
    model = SGDRegressor().partial_fit(ROWS, ROWS[:, 0])
    model.scaler_ = StandardScaler().partial_fit(ROWS)
    assert [tensor.name for tensor in ModelAdapter(model).shared] == ["coef_", "intercept_"]

    table = pd.DataFrame(ROWS, columns=list("abc"))
    wrapper = MultiOutputRegressor(SGDRegressor())
    wrapper.partial_fit(table, ROWS[:, :2])
    assert len(ModelAdapter(wrapper).shared) == 4

    wrapper.scaler_ = model.scaler_
    with pytest.raises(chinwag.ModelError, match="StandardScaler in 'scaler_'"):
        ModelAdapter(wrapper)


def test_home_without_a_peer_names_the_setup_command(tmp_path):
    with pytest.raises(chinwag.ControlError, match="chinwag setup"):
        chinwag.participate("t", {"w": np.zeros(1)}, home=tmp_path)


NETWORK = {"hidden_layer_sizes": [8], "learning_rate_init": 0.05, "batch_size": 20}
ESTIMATORS = {
    "single": (SGDClassifier, ROWS[:, 0] > 0, {"classes": [False, True], "dtype": "float32"}),
    "targets": (lambda: MLPRegressor(**NETWORK), ROWS[:, :2], {"n_targets": 2}),
    "wrapped": (lambda: MultiOutputRegressor(SGDRegressor()), ROWS[:, :2], {"n_targets": 2}),
    "labels": (lambda: MLPClassifier(**NETWORK), ROWS > 0, {"classes": [0, 1, 2], "n_targets": 3}),
}


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore:Got `batch_size`")
@pytest.mark.parametrize("name", ESTIMATORS)
def test_unfitted_estimator_takes_its_type_and_targets(peers, name):
    make, targets, shape = ESTIMATORS[name]
    rows = ROWS.astype(shape.get("dtype"))

    def train(index, model, current):
        model.partial_fit(rows, targets)
        current.submit(examples=len(rows))

    models = [make() for _ in peers]
    train_together(peers, name, models, train, 10, n_features=3, **shape)
    assert models[1].score(rows, targets) > 0.8


@pytest.mark.slow
def test_only_a_failed_first_fit_is_explained(peers):
    options = {"home": peers[0].home, "n_features": 3}
    model = SGDRegressor()
    with (
        pytest.raises(chinwag.ModelError, match=r"dtype=.* n_targets=") as error,
        chinwag.participate("unfitted", model, **options),
    ):
        model.partial_fit(ROWS.astype("float32"), ROWS[:, 0])
    assert error.value.__cause__ is not None
    with (
        pytest.raises(ValueError, match=r"^the script's own$"),
        chinwag.participate("unfitted", SGDRegressor(), **options),
    ):
        raise ValueError("the script's own")


def train_statistics(peers, name, variances, **settings):
    def train(index, model, current):
        model["w"] += 0.1
        model["running_var"][...] = variances
        current.submit(examples=5)

    models = [{"w": np.zeros(1), "running_var": np.ones(len(variances))} for _ in peers]
    train_together(peers, name, models, train, **{"bits": 16} | settings)
    return models[0]["running_var"]


@pytest.mark.slow
@pytest.mark.parametrize("has_buffer", [True, False])
@pytest.mark.parametrize(("protocol", "size"), [("synchronous", 4096), ("gossip", 40_000)])
def test_statistics_reach_the_daemon_unrounded(
    peers, capsys, monkeypatch, protocol, size, has_buffer
):
    if not has_buffer:
        monkeypatch.setattr("peer.local_api.training_script_client.open_buffer", lambda _: None)
    variances = np.geomspace(1e-4, 1e9, size)
    final = train_statistics(peers, f"{protocol} {has_buffer}", variances, protocol=protocol)
    # The change from the initial value of 1 has single precision.
    assert final == pytest.approx(variances, rel=1e-5, abs=1e-7)
    assert "running statistic" not in capsys.readouterr().err


@pytest.mark.slow
@pytest.mark.parametrize(
    ("largest", "settings", "is_harmed"),
    [
        (1e9, {}, True),
        (5.0, {}, False),
        (5.0, {"clip_norm": 1.0, "noise_multiplier": 0.001, "bits": 32}, True),
        (5.0, {"clip_norm": 1000.0, "noise_multiplier": 0.001, "bits": 32}, False),
    ],
)
def test_harmed_statistic_is_named(peers, capsys, largest, settings, is_harmed):
    name = f"{largest} {settings.get('clip_norm')}"
    train_statistics(peers, name, np.linspace(0.0, largest, 4097), **settings)
    assert capsys.readouterr().err.count("running statistic 'running_var'") == 3 * is_harmed


@pytest.mark.slow
@pytest.mark.parametrize("left_after", [1, 2, None])
def test_loop_that_is_left_after_a_submit_has_shared_weights(peers, capsys, left_after):
    name = f"left after {left_after}"
    model = {"w": np.zeros(1)}
    options = {"protocol": "gossip", "timeout": 100}

    def run_partner():
        until(lambda: name in accept_offers(Control.of(peers[1].home)), list)
        with chinwag.participate(name, {"w": np.zeros(1)}, home=peers[1].home, **options) as run:
            for current in run.rounds(left_after):
                current.submit(examples=5)

    with ThreadPoolExecutor() as pool:
        partner = pool.submit(run_partner)
        with chinwag.participate(name, model, home=peers[0].home, **options) as run:
            for current in run.rounds(2):
                model["w"][...] = 7
                current.submit(examples=5)
                if current.number == left_after:
                    break
            in_block = model["w"][0]
        partner.result()
    is_warned = EARLY_EXIT_WARNING.format(number=1) in capsys.readouterr().err
    assert is_warned == (left_after == 1)
    if left_after == 1:
        assert model["w"][0] == 0
    else:
        assert 3 < in_block == model["w"][0] < 7


@pytest.mark.slow
def test_loop_that_is_left_before_its_last_round_is_repeated_raises(peers, monkeypatch):
    def repeat_last_round(run):
        run._next_turn = Instruction(action="train")

    monkeypatch.setattr(TrainingRun, "load_final_weights", repeat_last_round)
    run = chinwag.participate("repeated", {"w": np.zeros(1)}, home=peers[0].home, timeout=100)
    with pytest.raises(chinwag.ModelError, match="must be repeated"), run:
        next(run.rounds(1)).submit(examples=5)


@pytest.mark.slow
def test_loop_that_is_left_for_the_best_weights_is_not_warned_of(peers, capsys):
    def run_script(index):
        model = {"w": np.zeros(1)}
        options = {"home": peers[index].home, "create": index == 0, "timeout": 100}
        with chinwag.participate("best", model, monitor="loss", min_devices=3, **options) as run:
            for _, current in zip(range(3), run.rounds(3), strict=False):
                model["w"] += 1
                current.submit(examples=5, metrics={"loss": current.number})
            run.load_best()

    with ThreadPoolExecutor() as pool:
        scripts = [pool.submit(run_script, index) for index in range(len(peers))]
        for peer in peers:
            until(lambda peer=peer: "best" in accept_offers(Control.of(peer.home)), list)
        for script in scripts:
            script.result()
    assert "the loop was left" not in capsys.readouterr().err
