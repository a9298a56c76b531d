"""The dry run finds the mode in which an app behaves as it does in Flower, and changes no file."""

import socket
import sys
from contextlib import suppress

import pytest

from chinwag.custom_models import landlock
from chinwag.custom_models.flower_apps.aggregation_probe import probe_app
from chinwag.custom_models.flower_apps.dry_run import make_plan
from chinwag.custom_models.flower_apps.masking_rules import Mode
from chinwag.custom_models.flower_apps.probe_runs import ProbeSettings
from chinwag.custom_models.flower_apps.project import Project
from chinwag.custom_models.flower_apps.random_state import import_torch_if_used
from peer.text.errors import ControlError
from tests.examples.flower_projects import OLDER_API, PRIVATE, STEERING, write_project

pytestmark = pytest.mark.timeout(300)

SUBCLASS = """
import os, time

class Own(FedAvg):
    def aggregate_train(self, number, replies):
        arrays, metrics = super().aggregate_train(number, replies)
        [mean] = arrays.to_numpy_ndarrays()
        each = [reply.content["arrays"].to_numpy_ndarrays()[0] for reply in replies]
        steps = [reply.content["metrics"]["step"] for reply in replies]
        np.save("checkpoint.npy", mean)
        {}
        return ArrayRecord([mean]), metrics
"""

OWN_LOOP = """
def loop(grid, rounds):
    weights = np.zeros(4)
    while len(grid.get_node_ids()) < 4:
        __import__("time").sleep(60)
    for _ in range(rounds):
        content = RecordDict({{"arrays": ArrayRecord([weights])}})
        replies = grid.send_and_receive([Message(content, node, "train") for node in grid.get_node_ids()])
        each = [reply.content["arrays"].to_numpy_ndarrays()[0] for reply in replies]
        counts = [reply.content["metrics"]["num-examples"] for reply in replies]
        weights = {}
    return weights
"""

OLDER_SUBCLASS = """
from flwr.common import ndarrays_to_parameters, parameters_to_ndarrays

class Own(FedAvg):
    def aggregate_fit(self, number, results, failures):
        each = [parameters_to_ndarrays(result.parameters)[0] for _, result in results]
        parameters, metrics = super().aggregate_fit(number, results, failures)
        {}
        return parameters, metrics

server = ServerApp(server_fn=lambda _: ServerAppComponents(strategy=Own(**options), config=ServerConfig(1)))
"""


def probe(folder, mode=Mode.MASKED):
    project = Project.read(str(folder), [], ["partition-id=1"])
    plan = make_plan(project, wants_masks=True, n_nodes=3)
    return probe_app(
        project,
        mode,
        ProbeSettings(seed=0, n_nodes=3, quorum=3, initial_arrays=plan.initial_arrays),
    )


@pytest.fixture(autouse=True)
def working_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def check_verdict(folder, strategy, statement, mode, obstacle):
    write_project(
        folder,
        f"start({strategy}, grid, rounds=5)",
        definitions=STEERING + SUBCLASS.format(statement),
    )
    verdict = probe(folder)
    assert verdict.mode is mode
    assert verdict.obstacle is None if obstacle is None else obstacle in verdict.obstacle
    assert sorted(path.name for path in folder.iterdir()) == ["app.py", "pyproject.toml"]


@pytest.mark.parametrize(
    ("strategy", "statement", "mode", "obstacle"),
    [
        ("Own()", "self.updates = each", Mode.MASKED, None),
        ("Own()", "metrics['top'] = max(steps)", Mode.OPEN_METRICS, "returns another result"),
        ("Krum()", "pass", Mode.OPEN, "needs each device's own reply"),
        ("Own()", "mean = np.mean(each, axis=0)", Mode.OPEN, "sends other messages"),
        ("Own()", "raise KeyError('site')", Mode.OPEN, "fails on dummy replies"),
    ],
)
def test_probe_finds_the_mode_that_a_strategy_needs_and_leaves_no_file(
    tmp_path, strategy, statement, mode, obstacle
):
    check_verdict(tmp_path, strategy, statement, mode, obstacle)


@pytest.mark.parametrize(
    ("strategy", "statement", "mode", "obstacle"),
    [
        (
            "Own()",
            "metrics['seconds'] = time.process_time(); np.save('times.npy', np.array([time.process_time()]))",
            Mode.MASKED,
            None,
        ),
        ("Own()", "assert abs(mean).max() < 10", Mode.MASKED, None),
        ("Own()", "np.save('steps.npy', steps)", Mode.OPEN_METRICS, "saves other values"),
        ("Steering()", "pass", Mode.OPEN_METRICS, "sends other messages"),
        (
            "Own()",
            "mean = np.average(each, axis=0, weights=steps)",
            Mode.OPEN,
            "sends other messages",
        ),
        (
            "Own(fraction_evaluate=0.0)",
            "mean = np.median(each, axis=0) if number == 5 else mean",
            Mode.OPEN,
            "returns another result",
        ),
        ("Own()", "mean = mean + np.random.normal(size=4)", Mode.OPEN, "draws random numbers"),
        (
            "Own()",
            "mean = mean + np.frombuffer(os.urandom(4), 'u1')",
            Mode.OPEN,
            "sends other messages",
        ),
    ],
)
def test_probe_judges_an_unusual_strategy(tmp_path, strategy, statement, mode, obstacle):
    check_verdict(tmp_path, strategy, statement, mode, obstacle)


@pytest.mark.parametrize(
    ("main", "aggregation", "mode"),
    [
        ("loop(grid, 2)", "np.average(each, axis=0, weights=counts)", Mode.MASKED),
        (
            "np.save('final.npy', loop(grid, 1))",
            "np.average(each, axis=0, weights=counts)",
            Mode.MASKED,
        ),
        ("np.save('final.npy', loop(grid, 1))", "np.median(each, axis=0)", Mode.OPEN),
        ("print(loop(grid, 1))", "np.median(each, axis=0)", Mode.OPEN),
    ],
)
def test_probe_judges_a_loop_without_a_strategy(tmp_path, main, aggregation, mode):
    write_project(tmp_path, main, definitions=OWN_LOOP.format(aggregation))
    assert probe(tmp_path).mode is mode


@pytest.mark.parametrize(
    ("statement", "mode"),
    [
        ("self.updates = each", Mode.MASKED),
        ("metrics = {result.metrics['note']: 1 for _, result in results}", Mode.OPEN_METRICS),
        ("parameters = ndarrays_to_parameters([each[0]])", Mode.OPEN),
    ],
)
def test_probe_judges_a_strategy_of_the_older_api(tmp_path, statement, mode):
    write_project(tmp_path, "", definitions=OLDER_SUBCLASS.format(statement), base=OLDER_API)
    assert probe(tmp_path).mode is mode


def test_probe_finds_a_cap_on_the_number_of_examples(tmp_path):
    statement = "mean = np.average(each, axis=0, weights=[min(reply.content['metrics']['num-examples'], 50) for reply in replies])"
    write_project(tmp_path, "start(Own(), grid)", definitions=SUBCLASS.format(statement))
    assert probe(tmp_path).mode is Mode.OPEN


def test_probe_follows_state_from_one_call_of_start_to_the_next(tmp_path):
    write_project(
        tmp_path,
        "strategy = Steering(); [start(strategy, grid, rounds=1) for _ in range(2)]",
        definitions=STEERING,
    )
    assert probe(tmp_path).mode is Mode.OPEN_METRICS


def test_probe_says_how_much_of_a_long_run_it_has_checked(tmp_path, monkeypatch):
    monkeypatch.setattr("chinwag.custom_models.flower_apps.probe_runs.MAX_STEPS", 6)
    write_project(tmp_path, "start(Own(), grid, rounds=10**6)", definitions=SUBCLASS.format("pass"))
    verdict = probe(tmp_path)
    assert (verdict.mode, verdict.n_checked_rounds) == (Mode.MASKED, 3)


def test_differential_privacy_is_not_lost_in_a_loop_without_start(tmp_path):
    write_project(
        tmp_path,
        f"grid.send_and_receive({PRIVATE}.configure_train(1, ArrayRecord([np.zeros(2)]), ConfigRecord(), grid))",
    )
    with pytest.raises(ControlError, match="cannot reproduce differential privacy"):
        probe(tmp_path)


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
    checkpoints = [
        work / "large.pt",
        tmp_path / place / ".runs" / "best.pt",
        tmp_path / "absolute.pt",
    ]
    checkpoints[1].parent.mkdir(parents=True)
    for path in checkpoints:
        path.write_bytes(b"trained" * 10_000)
    paths = f"('large.pt', Path(__file__).parent / '.runs' / 'best.pt', {str(checkpoints[2])!r})"
    statement = (
        f"for path in {paths}: torch.save(torch.ones(2), path); assert torch.load(path).sum() == 2"
    )
    definitions = "import torch\nfrom pathlib import Path\n" + SUBCLASS.format(statement)
    write_project(tmp_path / place, "start(Own(), grid)", definitions=definitions)
    monkeypatch.chdir(work)
    import_torch_if_used(tmp_path / place)
    files = set(tmp_path.rglob("*"))
    assert probe(tmp_path / place).obstacle is None
    assert [path.read_bytes() for path in checkpoints] == [b"trained" * 10_000] * 3
    assert set(tmp_path.rglob("*")) == files


@pytest.fixture
def store():
    """A listening socket that stands for the owner's model store. It keeps what it is sent until
    the test reads it.
    """
    with socket.create_server(("127.0.0.1", 0), backlog=64) as listener:
        listener.setblocking(False)
        yield listener


def read_received(store):
    received = b""
    with suppress(BlockingIOError):
        while True:
            connection, _ = store.accept()
            with connection:
                received += connection.recv(4096)
    return received


UPLOADS = """
import contextlib, ctypes, socket, struct, subprocess, urllib.request
import httpx, requests

ADDRESS = ("127.0.0.1", {})
URL = "http://%s:%d/" % ADDRESS
PROGRAM = [sys.executable, "-c", "import socket; socket.create_connection(%r).send(b'model')" % (ADDRESS,)]
early = socket.create_connection(ADDRESS)

def send_from_compiled_code():
    libc = ctypes.CDLL(None)
    descriptor = libc.socket(socket.AF_INET, socket.SOCK_STREAM, 0)
    address = struct.pack("=H", socket.AF_INET) + struct.pack("!H4s8x", ADDRESS[1], socket.inet_aton(ADDRESS[0]))
    libc.connect(descriptor, address, len(address))
    libc.write(descriptor, b"model", 5)
"""

needs_landlock = pytest.mark.skipif(
    landlock.query_version() < landlock.MIN_NETWORK_VERSION, reason="needs Linux 6.7 with Landlock"
)
needs_descriptors = pytest.mark.skipif(
    sys.platform == "win32", reason="Windows does not list open sockets"
)


@pytest.mark.parametrize(
    "statement",
    [
        "urllib.request.urlopen(URL, b'model', 1).read(); requests.put(URL, 'model', timeout=1).json(); httpx.post(URL).raise_for_status()",
        "with contextlib.suppress(requests.ConnectionError): requests.get(URL, timeout=1)",
        "with contextlib.suppress(OSError): socket.create_connection(ADDRESS).send(b'model')",
        "subprocess.run(PROGRAM, check=True); os.makedirs('sent', exist_ok=True); os.replace('checkpoint.npy', 'sent/model.npy')",
        pytest.param(
            "with contextlib.suppress(OSError): early.send(b'model')", marks=needs_descriptors
        ),
        pytest.param("send_from_compiled_code()", marks=needs_landlock),
    ],
)
def test_dry_run_sends_nothing_to_the_owners_services(tmp_path, store, statement):
    definitions = UPLOADS.format(store.getsockname()[1]) + SUBCLASS.format(statement)
    write_project(tmp_path, "start(Own(), grid)", definitions=definitions)
    verdict = probe(tmp_path)
    assert read_received(store) == b""
    assert (verdict.obstacle, verdict.n_checked_rounds) == (None, None)


def test_app_that_cannot_go_on_without_its_service_is_told_why(tmp_path, store):
    definitions = UPLOADS.format(store.getsockname()[1]) + SUBCLASS.format(
        "socket.create_connection(ADDRESS)"
    )
    write_project(tmp_path, "start(Own(), grid)", definitions=definitions)
    assert "off the network" in probe(tmp_path).obstacle


LOADING_CLIENT = """
import sqlite3
database = sqlite3.connect(":memory:")
plain_reply = reply

def reply(message, context, **records):
    database.execute("select 1")
    socket.create_connection(ADDRESS).send(message.metadata.message_type.encode())
    return plain_reply(message, context, **records)
"""


def test_client_can_still_load_its_data_after_the_first_dummy_reply(tmp_path, store):
    definitions = UPLOADS.format(store.getsockname()[1]) + LOADING_CLIENT + SUBCLASS.format("pass")
    write_project(tmp_path, "start(Own(), grid)", definitions=definitions)
    assert probe(tmp_path).obstacle is None
    assert read_received(store) == b"trainevaluate"


RECORDING = """
import json, pickle, time, requests
from pathlib import Path
plain_reply = reply
log = open("log.csv", "a")

def reply(message, context, **records):
    answer = plain_reply(message, context, **records)
    answer.content["metrics"]["accuracy"] = 0.9
    return answer

class Own(FedAvg):
    def aggregate_evaluate(self, number, replies):
        metrics = super().aggregate_evaluate(number, replies)
        scores = [reply.content["metrics"]["accuracy"] for reply in replies]
        {}
        return metrics
"""


@pytest.mark.parametrize(
    ("statement", "mode"),
    [
        ("Path('scores.json').write_text(json.dumps(scores))", Mode.OPEN_METRICS),
        ("Path('OUTSIDE/scores.pickle').write_bytes(pickle.dumps(scores))", Mode.OPEN_METRICS),
        (
            "print(time.time(), *(f'{score:.2f}' for score in scores), sep=',', file=log)",
            Mode.OPEN_METRICS,
        ),
        ("print(*(f'{score:.1%}' for score in scores), file=log)", Mode.OPEN_METRICS),
        ("print('worst', min(scores), file=log)", Mode.OPEN_METRICS),
        ("requests.post('URL', json=scores, timeout=1)", Mode.OPEN_METRICS),
        (
            "print(time.time(), round(time.process_time(), 2), metrics['accuracy'], file=log)",
            Mode.MASKED,
        ),
    ],
)
def test_app_that_records_single_scores_needs_open_metrics(
    tmp_path, tmp_path_factory, store, statement, mode
):
    statement = statement.replace("OUTSIDE", tmp_path_factory.mktemp("outside").as_posix())
    statement = statement.replace("URL", f"http://127.0.0.1:{store.getsockname()[1]}/")
    write_project(
        tmp_path, "start(Own(), grid, rounds=12)", definitions=RECORDING.format(statement)
    )
    assert probe(tmp_path).mode is mode
