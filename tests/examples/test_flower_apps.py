"""Whole Flower apps on real daemons: each gives the result of its own strategy, or is refused."""

import subprocess
import sys

import numpy as np
import pytest
import safetensors.numpy

from chinwag.custom_models.flower_apps.dry_run import make_plan
from chinwag.custom_models.flower_apps.project import Project
from chinwag.custom_models.flower_apps.random_state import import_torch_if_used
from chinwag.custom_models.local_test_network import run_scripts, start_local_peers
from peer.api_client import Control, ControlError
from tests.examples.flower_projects import MEAN_STEP, OLDER_API, write_project

pytestmark = pytest.mark.timeout(300)

PRIVATE = "DifferentialPrivacyServerSideFixedClipping(FedAvg(), 0.3, 1.0, 3)"


@pytest.fixture(scope="module")
def peers():
    with start_local_peers(3) as running:
        yield running


@pytest.fixture
def run_app(peers, tmp_path, monkeypatch):
    """Return a function that runs the project in `tmp_path` on all peers and returns their output."""
    monkeypatch.chdir(tmp_path)

    def run(*options, fails=False):
        lines = []
        command = [sys.executable, "-m", "chinwag", "run", tmp_path.name, "--flower", ".", "--node-config", "partition-id={partition}"]
        try:
            run_scripts(peers, [*command, *options], {}, lines.append, isolate=True)
        except ControlError:
            assert fails, "\n".join(lines)
        else:
            assert not fails
        return " ".join(" ".join(lines).split())

    return run


def read_status(peer, name):
    return next(task["custom"] for task in Control.of(peer.home).get("/status")["tasks"] if task["name"] == name)


def test_masked_app_runs_its_schedule_and_can_be_exported_and_replayed(run_app, peers, tmp_path):
    halving = """
class Halving(FedAvg):
    def aggregate_train(self, number, replies):
        arrays, metrics = super().aggregate_train(number, replies)
        return ArrayRecord([arrays.to_numpy_ndarrays()[0] / 2]), metrics
"""
    write_project(tmp_path, "print(start(Halving(fraction_train=0.5), grid).evaluate_metrics_clientapp[2]['counts'])", definitions=halving)
    output = run_app()
    assert "masked mode" in output
    assert "the sample is widened" in output
    assert "anything that they log or save about single nodes needs --open" in output
    weights = np.load("final.npy")
    assert weights == pytest.approx(0.75 * MEAN_STEP, abs=1e-5)
    assert read_status(peers[1], tmp_path.name)["history"][1]["metrics"] == pytest.approx({"step": MEAN_STEP, "eval_step": MEAN_STEP})
    export = [sys.executable, "-m", "chinwag", "--home", peers[2].home, "model", "export", tmp_path.name, "-o", "model.safetensors"]
    subprocess.run(export, check=True)
    assert safetensors.numpy.load_file("model.safetensors")["0"].tolist() == weights.tolist()
    (tmp_path / "final.npy").unlink()
    run_app()
    assert np.load("final.npy").tolist() == weights.tolist()


def test_median_is_refused_under_masks_and_exact_in_the_open_mode(run_app, peers, tmp_path):
    write_project(tmp_path, "start(FedMedian(), grid, size=2_200_000)")  # A reply needs two windows.
    assert "FedMedian needs each device's own reply" in run_app(fails=True)
    assert "the plain mean would replace FedMedian" in run_app("--rounds", "2", fails=True)
    assert tmp_path.name not in [task["name"] for task in Control.of(peers[0].home).get("/tasks")["tasks"]]
    assert "including raw rows" in run_app("--open")
    assert set(np.load("final.npy")) == {6.0}


def test_queries_can_be_pushed_and_pulled_in_the_open_mode(run_app, tmp_path):
    query = """
def query(grid):
    ids = grid.push_messages([Message(RecordDict(), node, "query") for node in grid.get_node_ids()])
    print("steps", sorted(reply.content["metrics"]["step"] for reply in grid.pull_messages(ids)))
"""
    write_project(tmp_path, "query(grid)", definitions=query)
    assert run_app("--open").count("steps [1, 3, 9]") == 3


def test_older_server_passes_the_proximal_term_and_asks_for_initial_weights(run_app, tmp_path):
    server = (
        "server = ServerApp(server_fn=lambda _: ServerAppComponents(strategy=FedProx(proximal_mu=3.0, **options), config=ServerConfig(2)))"
    )
    write_project(tmp_path, "", definitions=server, base=OLDER_API)
    run_app()
    assert np.load("final.npy") == pytest.approx(MEAN_STEP / 2, abs=1e-5)


def test_secagg_workflow_is_replaced_by_masks(run_app, tmp_path):
    client = "client = ClientApp(lambda context: Adder(context).to_client(), mods=[secaggplus_mod])"
    main = "DefaultWorkflow(SecAggPlusWorkflow(3, 2))(grid, LegacyContext(context, ServerConfig(2), FedAvg(**options)))"
    write_project(tmp_path, main, definitions=client, base=OLDER_API)
    assert "take the place of SecAgg+" in run_app()
    assert np.load("final.npy") == pytest.approx(2 * MEAN_STEP, abs=1e-5)


def test_fixed_clipping_gives_the_wrappers_mean_and_noise(run_app, peers, tmp_path):
    write_project(tmp_path, f"start({PRIVATE}, grid, rounds=1, size=10_000)")
    assert "needs masks" in run_app("--open", fails=True)
    assert "would lose its differential privacy" in run_app("--optimizer", "fedavg", fails=True)
    run_app()
    weights = np.load("final.npy")
    assert (weights.mean(), weights.std()) == pytest.approx((0.01, 0.1), abs=0.005)
    assert read_status(peers[1], tmp_path.name)["epsilon"] == pytest.approx(28.5, abs=1)


def test_copies_that_send_different_messages_stop(run_app, tmp_path):
    write_project(tmp_path, "start(FedAvg(), grid, train_config=ConfigRecord({'pid': __import__('os').getpid()}))")
    assert "the app sends other messages here" in run_app(fails=True)


def test_missing_node_configuration_stops_the_device_before_a_round_is_used(run_app, tmp_path):
    project = write_project(tmp_path, "start(FedAvg(), grid)")
    source = (project / "app.py").read_text()
    (project / "app.py").write_text(source.replace('context.node_config.get("count")', 'context.node_config["count"]'))
    assert "--node-config 'count=VALUE'" in run_app(fails=True)
    run_app("--node-config", "count=false")
    assert np.load("final.npy") == pytest.approx(2 * MEAN_STEP, abs=1e-5)


def test_own_training_loop_cannot_read_masked_replies(run_app, tmp_path):
    peeking = """
class Peeking(FedAvg):
    def start(self, grid, arrays, num_rounds):
        print([reply.content for reply in grid.send_and_receive(self.configure_train(1, arrays, ConfigRecord(), grid))])
"""
    write_project(tmp_path, "start(Peeking(), grid)", definitions=peeking)
    assert "its training loop reads single replies" in run_app(fails=True)


SUBCLASS = """
class Own(FedAvg):
    def aggregate_train(self, number, replies):
        arrays, metrics = super().aggregate_train(number, replies)
        [mean] = arrays.to_numpy_ndarrays()
        each = [reply.content["arrays"].to_numpy_ndarrays()[0] for reply in replies]
        np.save("checkpoint.npy", mean)
        {}
        return ArrayRecord([mean]), metrics
"""


@pytest.mark.parametrize(
    ("strategy", "statement", "obstacle"),
    [
        ("FedAdam()", "pass", None),
        ("Own()", "self.best = mean", None),
        ("Krum()", "pass", "needs each device's own reply"),
        ("Own()", "mean = np.mean(each, axis=0)", "another result"),
        ("Own()", "self.norms = [float(abs(weights).max()) for weights in each]", "another result"),
        ("Own()", "mean = np.median(each, axis=0) if number == 3 else mean", "another result"),
        ("Own()", "mean = mean + np.random.normal(size=4)", "draws random numbers"),
        ("FedAvg(evaluate_metrics_aggr_fn=lambda rs, _: {'top': max(r['metrics']['step'] for r in rs)})", "pass", "another result"),
    ],
)
def test_dry_run_finds_dependence_on_single_replies_and_leaves_no_file(tmp_path, monkeypatch, strategy, statement, obstacle):
    monkeypatch.chdir(write_project(tmp_path, f"start({strategy}, grid, rounds=5)", definitions=SUBCLASS.format(statement)))
    plan = make_plan(Project.read(".", [], ["partition-id=1"]), wants_masks=True)
    assert plan.obstacle is None if obstacle is None else obstacle in plan.obstacle
    assert sorted(path.name for path in tmp_path.iterdir()) == ["app.py", "pyproject.toml"]


@pytest.mark.parametrize(
    ("strategy", "reason"),
    [
        ("DifferentialPrivacyServerSideAdaptiveClipping(FedAvg(), 0.1, 20)", "cannot reproduce"),
        (PRIVATE.replace("FedAvg", "FedAdam"), "only to the mean"),
        ("FedAvg(min_available_nodes=100)", "more than 32 nodes"),
    ],
)
def test_dry_run_refuses_what_no_mode_reproduces(tmp_path, monkeypatch, strategy, reason):
    monkeypatch.chdir(write_project(tmp_path, f"start({strategy}, grid)"))
    with pytest.raises(ControlError, match=reason):
        make_plan(Project.read(".", [], []), wants_masks=False)


@pytest.mark.parametrize("place", ["work", "work/app", "elsewhere"])
def test_dry_run_changes_no_checkpoint_whatever_its_path(tmp_path, monkeypatch, place):
    monkeypatch.setattr("chinwag.custom_models.folder_copies.MAX_COPIED_BYTES", 10_000)
    work = tmp_path / "work"
    work.mkdir()
    checkpoints = [work / "large.pt", tmp_path / place / ".runs" / "best.pt", tmp_path / "absolute.pt"]
    checkpoints[1].parent.mkdir(parents=True)
    for path in checkpoints:
        path.write_bytes(b"trained" * 10_000)
    paths = f"('large.pt', Path(__file__).parent / '.runs' / 'best.pt', {str(checkpoints[2])!r})"
    statement = f"for path in {paths}: torch.save(torch.ones(2), path); assert torch.load(path).sum() == 2"
    definitions = "import torch\nfrom pathlib import Path\n" + SUBCLASS.format(statement)
    write_project(tmp_path / place, "start(Own(), grid)", definitions=definitions)
    monkeypatch.chdir(work)
    import_torch_if_used(tmp_path / place)
    files = set(tmp_path.rglob("*"))
    assert make_plan(Project.read(str(tmp_path / place), [], ["partition-id=1"]), wants_masks=True).obstacle is None
    assert [path.read_bytes() for path in checkpoints] == [b"trained" * 10_000] * 3
    assert set(tmp_path.rglob("*")) == files
