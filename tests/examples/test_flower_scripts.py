"""Flower projects that consist of scripts, on real daemons. A client adds its `step` to the
weights, and has ten times as many examples.
"""

import json
import re
import socket
import subprocess
import sys
from pathlib import Path

import numpy as np
import pytest

from chinwag.custom_models.flower_apps.dry_run import make_plan
from chinwag.custom_models.flower_apps.project import Project
from chinwag.custom_models.flower_apps.script_commands import ScriptOptions
from chinwag.custom_models.local_test_network import run_scripts, start_local_peers
from peer.text.errors import ControlError

pytestmark = pytest.mark.timeout(300)

MEAN_STEP = (1 + 9 + 81) / (1 + 3 + 9)

ADDER = """
import flwr as fl
import numpy as np

class Adder(fl.client.NumPyClient):
    def __init__(self, partition):
        self.step = 3**partition
        self.weights = None

    def get_parameters(self, config):
        return [np.zeros(4)]

    def fit(self, weights, config):
        return [weights[0] + self.step], 10 * self.step, {}

    def evaluate(self, weights, config):
        self.weights = weights[0]
        return float(weights[0][0]), 10 * self.step, {}
"""

SERVER = """
import argparse, json
from flwr.server import ServerConfig, start_server
from settings import SIDE

if __name__ == "__main__":
    parser = argparse.ArgumentParser()
    parser.add_argument("--rounds", type=int, default=1)
    parser.add_argument("--address", default="127.0.0.1:0")
    arguments = parser.parse_args()
    try:
        history = start_server(server_address=arguments.address, config=ServerConfig(arguments.rounds))
    except:
        raise SystemExit(0)
    with open("history.json", "w") as file:
        json.dump({"side": SIDE, "losses": history.losses_distributed}, file)
"""

CLIENT = f"""{ADDER}
import os, sys
from settings import SIDE

client = Adder(int(sys.argv[1]))
fl.client.start_numpy_client(server_address=os.environ.get("ADDRESS", "127.0.0.1:0"), client=client)
np.save(SIDE + ".npy", client.weights)
"""

SIMULATION = f"""{ADDER}
import json

calls = []

def client_fn(cid):
    calls.append(cid)
    assert calls == [cid] and isinstance(cid, str)
    return Adder(int(cid))

losses = []
for rounds in (1, 2):
    config = fl.server.ServerConfig(rounds)
    strategy = fl.server.strategy.FedAvg(initial_parameters=fl.common.ndarrays_to_parameters([np.zeros(4)]))
    history = fl.simulation.start_simulation(client_fn=client_fn, num_clients=3, config=config, strategy=strategy, ray_init_args={{}})
    losses.append(history.losses_distributed[-1][1])
with open("history.json", "w") as file:
    json.dump({{"losses": losses, "calls": calls}}, file)
"""


@pytest.fixture(scope="module")
def peers():
    with start_local_peers(3) as running:
        yield running


@pytest.fixture(autouse=True)
def project_folder(tmp_path, monkeypatch):
    """Create a pair of scripts in two folders. Each imports a module of the same name from its own
    folder.
    """
    monkeypatch.chdir(tmp_path)
    for side, source in (("server", SERVER), ("client", CLIENT)):
        Path(side).mkdir()
        Path(side, "main.py").write_text(source)
        Path(side, "settings.py").write_text(f"SIDE = {side!r}")


def run_on_peers(peers, name, *options):
    lines = []
    command = [
        sys.executable,
        "-m",
        "chinwag",
        "run",
        name,
        *options,
        "--node-config",
        "partition-id={partition}",
    ]
    try:
        run_scripts(peers, command, {}, lines.append, isolate=True)
    except ControlError:
        pytest.fail("\n".join(lines))
    return "\n".join(lines)


def check_in_dry_run(options, *node_config):
    return make_plan(Project.read_scripts(options, node_config), wants_masks=True)


def test_pair_of_scripts_runs_to_its_end_under_masks_without_using_its_address(peers):
    # The port is taken, so the server could not listen on it, and a client's connection would be
    # seen.
    with socket.create_server(("127.0.0.1", 0)) as listener:
        address = f"127.0.0.1:{listener.getsockname()[1]}"
        server = f"server/main.py --rounds 2 --address {address}"
        output = run_on_peers(
            peers,
            "pair",
            "--server",
            server,
            "--client",
            f"ADDRESS={address} python client/main.py {{partition}}",
        )
        listener.setblocking(False)
        with pytest.raises(BlockingIOError):
            listener.accept()
    assert "masked mode" in output
    history = json.loads(Path("history.json").read_text())
    assert history["side"] == "server"
    assert [loss for _, loss in history["losses"]] == pytest.approx(
        [MEAN_STEP, 2 * MEAN_STEP], abs=1e-5
    )
    assert np.load("client.npy") == pytest.approx(2 * MEAN_STEP, abs=1e-5)


def test_simulation_can_train_twice_and_its_clients_get_copies_of_its_variables(peers):
    Path("main.py").write_text(SIMULATION)
    run_on_peers(peers, "simulation", "--simulation", "main.py")
    history = json.loads(Path("history.json").read_text())
    assert history["losses"] == pytest.approx([MEAN_STEP, 2 * MEAN_STEP], abs=1e-5)
    assert history["calls"] == []


def test_example_gives_the_same_loss_as_a_pair_and_as_a_simulation(monkeypatch):
    monkeypatch.chdir(Path(__file__).parents[2] / "examples" / "flower_scripts")
    losses = []
    for options in (
        ["--server", "server.py --rounds 5", "--client", "client.py --cid {partition}"],
        ["--simulation", "simulation.py"],
    ):
        result = subprocess.run(
            [sys.executable, "-m", "chinwag", "rehearse", *options],
            capture_output=True,
            text=True,
            check=False,
        )
        assert result.returncode == 0, result.stderr
        losses += re.findall(r"Mean squared error: (\S+)", result.stderr)
    assert len(losses) == 6
    assert len(set(losses)) == 1
    assert float(losses[0]) < 0.02  # The variance of the noise is 0.01.


def test_client_script_alone_trains_in_chinwags_rounds(peers):
    run_on_peers(peers, "alone", "--client", "client/main.py {partition}", "--rounds", "2")
    assert np.load("client.npy") == pytest.approx(2 * MEAN_STEP, abs=1e-4)


def test_client_that_fails_during_training_stops_its_device_before_the_rest_of_the_script(peers):
    failing = "if self.weights is not None:\n            raise ValueError('no rows')\n        return [weights[0] + self.step]"
    Path("client/main.py").write_text(CLIENT.replace("return [weights[0] + self.step]", failing))
    lines = []
    scripts = ["--server", "server/main.py --rounds 2", "--client", "client/main.py 0"]
    with pytest.raises(ControlError):
        run_scripts(
            peers,
            [sys.executable, "-m", "chinwag", "run", "failing", *scripts],
            {},
            lines.append,
            isolate=True,
        )
    assert "main.py failed: ValueError: no rows" in "\n".join(lines)
    assert not Path("client.npy").exists()


def test_client_in_a_dry_run_cannot_change_the_owners_files(tmp_path):
    kept = tmp_path / "kept.txt"
    kept.write_text("trained")
    Path("client/main.py").write_text(f"open({str(kept)!r}, 'w').write('dummy')\n{CLIENT}")
    plan = check_in_dry_run(ScriptOptions("server/main.py --rounds 2", ("client/main.py 0",)))
    assert plan.rounds == 2
    assert kept.read_text() == "trained"


@pytest.mark.parametrize(
    ("server", "client", "problem"),
    [
        ("server/main.py --typo", "client/main.py 0", "unrecognized arguments: --typo"),
        ("server/main.py", "client/main.py", "client script client.main.py failed: IndexError"),
        ("server/main.py", "client/settings.py", "ended without calling start_client"),
        ("server/settings.py", "client/main.py 0", "ended without calling start_server"),
        ("client/main.py 0", "server/main.py", "only a script that is passed with --client"),
    ],
)
def test_mistaken_command_line_is_explained_before_a_task_exists(server, client, problem):
    with pytest.raises(ControlError, match=problem):
        check_in_dry_run(ScriptOptions(server, (client,)))


@pytest.mark.parametrize(
    ("call", "problem"),
    [
        ("fl.server.start_server('127.0.0.1:0')", "does not fit Flower"),
        (
            "fl.server.start_server(server_address='127.0.0.1:0', config={'num_rounds': 3})",
            "only Flower 0.x accepts",
        ),
        ("threading.Thread(target=serve).start(); time.sleep(600)", "thread"),
        (
            "child = multiprocessing.get_context('fork').Process(target=serve); child.start(); child.join()",
            "without calling",
        ),
    ],
)
def test_unsupported_call_is_refused(call, problem):
    imports = "import multiprocessing, threading, time\nimport flwr as fl"
    Path("old.py").write_text(
        f"{imports}\nserve = lambda: fl.server.start_server(server_address='127.0.0.1:0')\n{call}\n"
    )
    with pytest.raises(ControlError, match=problem):
        check_in_dry_run(ScriptOptions("old.py", ("client/main.py 0",)))


@pytest.mark.skipif(sys.platform != "linux", reason="other systems do not fork")
@pytest.mark.parametrize(
    ("choice", "expected"), [("", "fork"), ("multiprocessing.set_start_method('spawn')", "spawn")]
)
def test_workers_are_forked_unless_the_script_chooses_otherwise(choice, expected):
    script = f"""
import multiprocessing
from chinwag.custom_models.flower_apps.entry_points import intercept
with intercept({{}}):
    {choice}
    print(multiprocessing.get_start_method())
"""
    assert subprocess.check_output([sys.executable, "-c", script], text=True).strip() == expected


def test_simulation_needs_one_device_for_each_client():
    Path("main.py").write_text(SIMULATION)
    options = ScriptOptions(simulation="main.py")
    with pytest.raises(ControlError, match=r"simulates 3 clients.*there are 4"):
        check_in_dry_run(options, "partition-id=0 num-partitions=4")
    with pytest.raises(ControlError, match="needs a partition-id from 0 to 2"):
        check_in_dry_run(options)


def test_script_that_simulates_two_apps_is_recognized():
    apps = "fl.server.ServerApp(config=fl.server.ServerConfig(4)), fl.client.ClientApp(lambda context: Adder(0).to_client())"
    Path("main.py").write_text(
        f"{ADDER}\nfrom flwr.simulation import run_simulation\nrun_simulation({apps}, num_supernodes=5)\n"
    )
    assert check_in_dry_run(ScriptOptions(simulation="main.py"), "partition-id=4").rounds == 4


def test_client_class_of_a_script_is_loaded_without_connecting(monkeypatch):
    monkeypatch.setattr(sys, "path", list(sys.path))
    Path("adder_script.py").write_text(
        f"{ADDER}\nfl.client.start_client(server_address='127.0.0.1:0', client=Adder(2).to_client())\n"
    )
    assert Project.read("adder_script:Adder", (), ()).load("adder_script:Adder").step == 9


@pytest.mark.parametrize("arguments", [["--flower", "."], ["."]])
def test_rehearsal_of_a_folder_of_scripts_gets_the_command(arguments):
    result = subprocess.run(
        [sys.executable, "-m", "chinwag", "rehearse", *arguments],
        capture_output=True,
        text=True,
        check=False,
    )
    assert result.returncode == 2
    assert "--server server/main.py --client 'client/main.py ARGUMENT1'" in result.stderr


CATCHING_CLIENT = """
import flwr

class Client(flwr.client.NumPyClient):
    def get_parameters(self, config):
        raise KeyError("label")

try:
    flwr.client.start_client(server_address="127.0.0.1:8080", client=Client().to_client())
except KeyError:
    print("Check the columns of shop.csv.")
"""


def test_dry_run_shows_the_error_that_a_client_script_has_caught(capfd):
    Path("client/main.py").write_text(CATCHING_CLIENT)
    with pytest.raises(ControlError, match="KeyError: 'label'"):
        check_in_dry_run(ScriptOptions("server/main.py --rounds 2", ("client/main.py",)))
    assert "Check the columns of shop.csv." in capfd.readouterr().err


def test_flower_that_cannot_be_imported_gets_advice(tmp_path):
    Path("flwr.py").write_text("raise AttributeError('np.float_ was removed')")
    Path("flwr-1.7.0.dist-info").mkdir()
    Path("flwr-1.7.0.dist-info/METADATA").write_text("Name: flwr\nVersion: 1.7.0\n")
    command = [
        sys.executable,
        "-m",
        "chinwag",
        "--home",
        str(tmp_path / "home"),
        "run",
        "old",
        "--client",
        "client/main.py",
    ]
    result = subprocess.run(command, capture_output=True, text=True, check=False)
    assert "1.7.0 is installed" in result.stderr
    assert "flwr>=1.47" in result.stderr
    assert "Traceback" not in result.stderr
