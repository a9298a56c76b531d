"""Whole Flower apps on real daemons: each gives the result of its own strategy, or is refused."""

import subprocess
import sys

import numpy as np
import pytest
import safetensors.numpy

from chinwag.custom_models.local_test_network import run_scripts, start_local_peers
from peer.local_api.api_client import Control
from peer.text.errors import ControlError
from scenarios.testbed.devices import until
from tests.examples.flower_projects import MEAN_STEP, OLDER_API, PRIVATE, STEERING, write_project

pytestmark = pytest.mark.timeout(300)


@pytest.fixture(scope="module")
def peers():
    with start_local_peers(3) as running:
        yield running


@pytest.fixture
def run_app(peers, tmp_path, monkeypatch):
    """Return a function that runs the project in `tmp_path` on all peers and returns their
    output.
    """
    monkeypatch.chdir(tmp_path)

    def run(*options, fails=False):
        lines = []
        command = [
            sys.executable,
            "-m",
            "chinwag",
            "run",
            tmp_path.name,
            "--flower",
            ".",
            "--node-config",
            "partition-id={partition}",
        ]
        try:
            run_scripts(peers, [*command, *options], {}, lines.append, isolate=True)
        except ControlError:
            assert fails, "\n".join(lines)
        else:
            assert not fails
        return " ".join(" ".join(lines).split())

    return run


def read_status(peer, name):
    return next(
        task["custom"]
        for task in Control.of(peer.home).get("/status")["tasks"]
        if task["name"] == name
    )


def test_masked_app_runs_its_schedule_and_can_be_exported_and_replayed(run_app, peers, tmp_path):
    halving = """
class Halving(FedAvg):
    def aggregate_train(self, number, replies):
        arrays, metrics = super().aggregate_train(number, replies)
        return ArrayRecord([arrays.to_numpy_ndarrays()[0] / 2]), metrics
"""
    write_project(
        tmp_path,
        "print(start(Halving(fraction_train=0.5), grid).evaluate_metrics_clientapp[2]['counts'])",
        definitions=halving,
    )
    output = run_app()
    assert "masked mode" in output
    assert "the sample is widened" in output
    assert "anything that it logs about single nodes needs --open-metrics" in output
    weights = np.load("final.npy")
    assert weights == pytest.approx(0.75 * MEAN_STEP, abs=1e-5)
    assert read_status(peers[1], tmp_path.name)["history"][1]["metrics"] == pytest.approx(
        {"step": MEAN_STEP, "eval_step": MEAN_STEP}
    )
    export = [
        sys.executable,
        "-m",
        "chinwag",
        "--home",
        peers[2].home,
        "model",
        "export",
        tmp_path.name,
        "-o",
        "model.safetensors",
    ]
    subprocess.run(export, check=True)
    assert safetensors.numpy.load_file("model.safetensors")["0"].tolist() == weights.tolist()
    (tmp_path / "final.npy").unlink()
    run_app()
    assert np.load("final.npy").tolist() == weights.tolist()


def test_median_is_refused_under_masks_and_exact_in_the_open_mode(run_app, peers, tmp_path):
    # A reply needs two windows.
    write_project(tmp_path, "start(FedMedian(), grid, size=2_200_000)")
    assert "FedMedian needs each device's own reply" in run_app(fails=True)
    assert "the plain mean would replace FedMedian" in run_app("--rounds", "2", fails=True)
    assert tmp_path.name not in [
        task["name"] for task in Control.of(peers[0].home).get("/tasks")["tasks"]
    ]
    assert "including raw rows" in run_app("--open")
    assert set(np.load("final.npy")) == {6.0}


def test_closed_app_trains_again_only_with_restart(run_app, peers, tmp_path):
    def list_cards(peer):
        cards = Control.of(peer.home).get("/tasks")["tasks"]
        return [card for card in cards if card["name"] == tmp_path.name]

    write_project(tmp_path, "start(FedAvg(), grid, rounds=1)")
    run_app()
    Control.of(peers[0].home).post(f"/tasks/{list_cards(peers[0])[0]['id']}/close")
    until(lambda: all(list_cards(peer)[0]["is_closed"] for peer in peers), list)
    (tmp_path / "final.npy").unlink()
    assert run_app().count("is closed, so nothing is trained") == 3
    assert len(list_cards(peers[1])) == 1
    assert not (tmp_path / "final.npy").exists()
    run_app("--restart")
    assert len(list_cards(peers[1])) == 2
    assert np.load("final.npy") == pytest.approx(MEAN_STEP, abs=1e-5)


def test_queries_can_be_pushed_and_pulled_in_the_open_mode(run_app, tmp_path):
    query = """
def query(grid):
    ids = grid.push_messages([Message(RecordDict(), node, "query") for node in grid.get_node_ids()])
    print("steps", sorted(reply.content["metrics"]["step"] for reply in grid.pull_messages(ids)))
"""
    write_project(tmp_path, "query(grid)", definitions=query)
    assert run_app("--open").count("steps [1, 3, 9]") == 3


def test_older_server_passes_the_proximal_term_and_asks_for_initial_weights(run_app, tmp_path):
    server = "server = ServerApp(server_fn=lambda _: ServerAppComponents(strategy=FedProx(proximal_mu=3.0, **options), config=ServerConfig(2)))"
    write_project(tmp_path, "", definitions=server, base=OLDER_API)
    run_app()
    assert np.load("final.npy") == pytest.approx(MEAN_STEP / 2, abs=1e-5)


def test_secagg_workflow_is_replaced_by_masks(run_app, peers, tmp_path):
    client = "client = ClientApp(lambda context: Adder(context).to_client(), mods=[secaggplus_mod])"
    main = "DefaultWorkflow(SecAggPlusWorkflow(3, 2))(grid, LegacyContext(context, ServerConfig(2), FedAvg(**options)))"
    write_project(tmp_path, main, definitions=client, base=OLDER_API)
    assert "take the place of SecAgg+" in run_app()
    assert np.load("final.npy") == pytest.approx(2 * MEAN_STEP, abs=1e-5)
    command = [sys.executable, "-m", "chinwag", "--home", peers[2].home]
    subprocess.run([*command, "model", "export", tmp_path.name, "-o", "m.safetensors"], check=True)
    [exported] = safetensors.numpy.load_file("m.safetensors").values()
    assert exported == pytest.approx(2 * MEAN_STEP, abs=1e-5)


def test_fixed_clipping_gives_the_wrappers_mean_and_noise(run_app, peers, tmp_path):
    write_project(tmp_path, f"start({PRIVATE}, grid, rounds=1, size=10_000)")
    assert "needs masks" in run_app("--open", fails=True)
    assert "would lose its differential privacy" in run_app("--optimizer", "fedavg", fails=True)
    run_app()
    weights = np.load("final.npy")
    assert (weights.mean(), weights.std()) == pytest.approx((0.01, 0.1), abs=0.005)
    assert read_status(peers[1], tmp_path.name)["epsilon"] == pytest.approx(28.5, abs=1)


def test_copies_that_send_different_messages_stop(run_app, tmp_path):
    write_project(
        tmp_path,
        "start(FedAvg(), grid, train_config=ConfigRecord({'pid': __import__('os').getpid()}))",
    )
    assert "the app sends other messages here" in run_app(fails=True)


def test_rehearsal_with_too_few_peers_for_the_strategy_is_refused(run_app, tmp_path):
    write_project(tmp_path, "start(FedAvg(min_available_nodes=5), grid)")
    assert "add --peers 5" in run_app(fails=True)


def test_missing_node_configuration_stops_the_device_before_a_round_is_used(run_app, tmp_path):
    project = write_project(tmp_path, "start(FedAvg(), grid)")
    source = (project / "app.py").read_text()
    (project / "app.py").write_text(
        source.replace('context.node_config.get("count")', 'context.node_config["count"]')
    )
    assert "--node-config 'count=VALUE'" in run_app(fails=True)
    run_app("--node-config", "count=false")
    assert np.load("final.npy") == pytest.approx(2 * MEAN_STEP, abs=1e-5)


def test_open_metrics_steer_the_next_round_while_the_weights_stay_masked(run_app, peers, tmp_path):
    write_project(tmp_path, "start(Steering(), grid)", definitions=STEERING)
    assert "next: add --open-metrics" in run_app(fails=True)
    assert "under this device's name" in run_app("--open-metrics")
    # In the second round, the node with the largest step takes it twice.
    assert np.load("final.npy") == pytest.approx(2 * MEAN_STEP + 90 * 9 / 130, abs=1e-5)
    assert "already exists in the open-metrics mode" in run_app("--open", fails=True)


def test_devices_that_differ_get_the_authors_arrays_and_are_named(run_app, peers, tmp_path):
    definitions = """
import os
SITE = int(os.environ["CHINWAG_PARTITION"])
if SITE == 2:
    open("app.py", "a").write("# changed")
    original = reply
    def reply(message, context, **records):
        answer = original(message, context, **records)
        del answer.content["metrics"]["step"]
        return answer

def train_differently(grid, context):
    result = FedAdam().start(grid, ArrayRecord([np.arange(4, dtype="f4") + SITE]), 2)
    print("result", context.run_id, result.arrays.to_numpy_ndarrays()[0].round(), list(result.train_metrics_clientapp[2]))
"""
    write_project(tmp_path, "train_differently(grid, context)", definitions=definitions)
    output = run_app()
    task = next(
        task
        for task in Control.of(peers[0].home).get("/tasks")["tasks"]
        if task["name"] == tmp_path.name
    )
    assert output.count(f"result {int(task['id'][:13], 16)} [0. 1. 2. 3.] ['counts']") == 3
    assert "differs between this device and the author's device: app.py" in output
    assert "differs between this device and peer-2: app.py" in output
    assert output.count("the metric 'step' is left out") == 2
