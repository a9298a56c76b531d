"""Conformance and interoperability tests for the JavaScript peer."""

from __future__ import annotations

import os
import shlex
import subprocess
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from chinwag import main
from peer.cli.conformance_daemon import create_daemon
from peer.client.models import load_stored_model
from peer.core.events import TaskId
from peer.core.gossip.state.run_state import RUN_STORAGE_NAME
from peer.home.config import Home
from peer.home.mqtt_settings import parse_broker_url, save_brokers
from peer.home.store import read_saved
from peer.learning.encoded_dataset import Rows as LabeledRows
from peer.learning.local_statistics import compute_statistics
from peer.learning.models import fit
from peer.learning.training.local_baseline import fit_local_baseline
from peer.local_api.api_client import Control
from peer.text.errors import ControlError
from protocol.cards.tasks import Target, Thresholds
from protocol.conformance.case import Role
from protocol.conformance.cases import cases
from protocol.conformance.fixtures import ROWS, Kit
from protocol.conformance.levels import TRAINING, find_level
from protocol.conformance.managed_runs import ManagedRun
from protocol.conformance.runner import CaseOutcome, run, select_cases
from protocol.conformance.targets import Program
from protocol.conformance.transports import StdioConnector
from protocol.conformance.vectors import generate_vectors
from protocol.conformance.verdicts import Behaviour
from protocol.signed_envelopes import sign_card
from scenarios.lan import Lan
from scenarios.testbed.devices import Device

from ..conformance.saved_runs import check_all_levels
from ..conformance.target import Daemon, make_target_home
from ..lan.test_relay import Broker
from ..peer.relay.mosquitto import MISSING
from .javascript_peer import COMMAND, SOURCE, JavaScriptPeer

CONVERGENCE_TIMEOUT_S = 60.0

JS_ROWS = (
    (4.0, 0.5, 1.0),
    (-3.0, 2.5, 0.125),
    (0.25, -0.75, 5.0),
    (7.0, -1.0, 2.0),
    (1.5, 1.5, -2.5),
)
"""The JavaScript peer's dataset in tests with the Python daemon."""

THIRD_PEER_ROWS = ((-1.0, 3.0, 0.5), (2.25, -4.0, 1.0), (0.0, 6.0, -3.5))

Rows = tuple[tuple[float, ...], ...]


def make_kit() -> Kit:
    return Kit(int(time.time()), os.urandom(16))


def prepare_folder(
    kit: Kit, folder: Path, name: str = "target", rows: Iterable[Iterable[object]] = ROWS
) -> Path:
    """Write a peer's identity, task card and dataset to `folder` and return the folder."""
    folder.mkdir(exist_ok=True)
    kit.target = replace(kit.inviter(name), root_key=kit.founder.root_key)
    for file, content in kit.files().items():
        (folder / file).write_bytes(content)
    (folder / "rows.csv").write_text(
        "a,b,y\n" + "".join(",".join(map(str, row)) + "\n" for row in rows)
    )
    return folder


def describe_failures(outcomes: list[CaseOutcome]) -> list[str]:
    return [
        f"{o.case.id} {o.case.name}: {o.behaviour.value} {o.ending.value} {o.says}"
        for o in outcomes
        if not o.is_passed
    ]


def lacks_extension(outcome: CaseOutcome) -> bool:
    """Return True if a case did not run because it needs another model, or a capability that the
    JavaScript peer does not advertise.
    """
    is_extension = outcome.case.is_optional or int(outcome.case.clause.partition(".")[0]) >= 10
    # The thresholds of earlier sections are also tested under these optional update policies.
    is_extension |= outcome.case.name.startswith(("per-site: ", "immediate: "))
    return outcome.behaviour is Behaviour.UNIMPLEMENTED and is_extension


GROUP_CLAUSES = {
    "5.9.13",
    "5.10.1",
    "5.10.2",
    "5.10.3",
    "5.10.4",
    "5.10.5",
    "5.11.1",
    "5.11.2",
    "5.11.4",
    "5.11.6",
    "5.11.7",
}
UNIMPLEMENTED_CLAUSES = GROUP_CLAUSES | {
    "5.2.8",
    "5.3.11",
    "6.5.10",
    "6.5.11",
    "7.10.1",
    "7.10.2",
    "7.10.3",
    "7.1.14",
    "7.3.3",
    "7.3.7",
    "7.3.10",
    "7.2.4",
    "7.3.9",
    "7.5.10",
    "7.5.11",
    "7.5.12",
    "7.6.2",
    "7.7.3",
    "7.7.4",
    "7.8.1",
    "7.8.3",
    "7.8.7",
}
"""Clauses that the JavaScript peer omits: held-out evaluation, neural networks, set-valued
and iterative models, all-reduce schedules, secure aggregation groups and tasks with
definitions.
"""


@pytest.mark.timeout(1800)
def test_js_peer_reaches_every_level(tmp_path: Path) -> None:
    outcomes = check_all_levels(tmp_path, "JavaScript", "--peer", shlex.join(COMMAND))
    missing = [
        outcome
        for outcome in outcomes
        if outcome.behaviour is Behaviour.UNIMPLEMENTED and not lacks_extension(outcome)
    ]
    assert {outcome.case.clause for outcome in missing} == UNIMPLEMENTED_CLAUSES


@pytest.mark.timeout(900)
def test_js_peer_passes_the_cases_of_the_training_level(tmp_path: Path) -> None:
    selected = [case for case in cases() if find_level(case) is TRAINING]
    managed = ManagedRun(Program(COMMAND), create_daemon, tmp_path, 20.0, jobs=2, is_strict=True)
    outcomes = list(managed.run(selected))
    assert len(outcomes) == len(selected) > 20
    assert [f"{each.case.id}: {each.says}" for each in outcomes if not each.is_passed] == []


def test_target_of_another_network_is_told_so(tmp_path: Path, capsys) -> None:
    assert main(["conformance", "prepare", str(tmp_path / "kit")]) == 0
    with JavaScriptPeer(prepare_folder(make_kit(), tmp_path / "other")) as js_peer:
        target = f"127.0.0.1:{js_peer.port}"
        arguments = ["run", str(tmp_path / "kit"), "--target", target, "--only", "3.3.1/1"]
        assert main(["conformance", *arguments]) == 2
    assert "another network" in capsys.readouterr().err


def test_js_stdio_passes_one_case_per_core_clause(tmp_path: Path) -> None:
    kit = make_kit()
    selected = {
        case.clause: case
        for case in reversed(select_cases(cases(), ["core"], Role.LISTENER))
        if not case.is_slow
    }
    transport = StdioConnector(
        ["node", str(SOURCE / "stdio.js"), str(prepare_folder(kit, tmp_path))]
    )
    outcomes = list(run(selected.values(), kit, transport, timeout_s=5.0, is_strict=True))
    assert [
        line
        for line in describe_failures([o for o in outcomes if not lacks_extension(o)])
        if "there is no TLS" not in line
    ] == []
    assert sum(outcome.is_passed for outcome in outcomes) > 20


def test_js_peer_matches_all_vectors(tmp_path: Path) -> None:
    for name, content in generate_vectors().items():
        (tmp_path / name).write_bytes(content)
    result = subprocess.run(
        ["node", str(SOURCE / "vectors.js"), str(tmp_path)],
        capture_output=True,
        text=True,
        timeout=60,
    )
    assert result.stderr == ""
    assert result.stdout.endswith("\nall agree\n"), result.stdout


# Gossip averaging with the Python daemon


def pool_statistics(*rows: Rows) -> dict[str, Any]:
    """Return the expected converged state: the pooled statistics divided by the number of peers."""
    sums = Kit.statistics(tuple(row for each in rows for row in each), starter=1.0)
    return {name: value / len(rows) for name, value in sums.items()}


def is_mean(actual: dict[str, Any], *rows: Rows) -> bool:
    mean = pool_statistics(*rows)
    return bool(actual) and all(
        np.allclose(actual[name], value, rtol=1e-9, atol=1e-9) for name, value in mean.items()
    )


def read_daemon_statistics(home: Home, kit: Kit) -> dict[str, Any]:
    """Read the task statistics that the Python daemon has persisted."""
    state = read_saved(home.path).states.get((TaskId(kit.task_id), "statistics"))
    return dict(state.arrays) if state else {}


def wait_until(is_done: Callable[[], bool], describe: Callable[[], object]) -> None:
    deadline = time.monotonic() + CONVERGENCE_TIMEOUT_S
    while not is_done():
        assert time.monotonic() < deadline, describe()
        time.sleep(0.1)


def await_mean(kit: Kit, home: Home, js_peers: list[JavaScriptPeer], *rows: Rows) -> None:
    """Wait until all peers hold the pooled mean and each JavaScript peer has been both initiator
    and responder.
    """
    wait_until(
        lambda: (
            is_mean(read_daemon_statistics(home, kit), *rows)
            and all(
                is_mean(s.latest_state("statistics"), *rows)
                and s.roles("statistics") == {"initiator", "responder"}
                for s in js_peers
            )
        ),
        lambda: (
            pool_statistics(*rows),
            read_daemon_statistics(home, kit),
            [(s.latest_state("statistics"), s.roles("statistics")) for s in js_peers],
        ),
    )


def test_statistics_converge_when_js_peer_dials(tmp_path: Path) -> None:
    kit = make_kit()
    home = make_target_home(prepare_folder(kit, tmp_path / "ours", "ours"), tmp_path / "home")
    with (
        Daemon(home) as daemon,
        JavaScriptPeer(
            prepare_folder(kit, tmp_path / "second", "second", JS_ROWS),
            "--dial",
            f"127.0.0.1:{daemon.port}",
        ) as js_peer,
    ):
        await_mean(kit, home, [js_peer], ROWS, JS_ROWS)


def test_statistics_converge_when_daemon_dials(tmp_path: Path) -> None:
    kit = make_kit()
    folder = prepare_folder(kit, tmp_path / "ours", "ours")
    with JavaScriptPeer(prepare_folder(kit, tmp_path / "second", "second", JS_ROWS)) as js_peer:
        home = make_target_home(folder, tmp_path / "home", static=(f"127.0.0.1:{js_peer.port}",))
        with Daemon(home):
            await_mean(kit, home, [js_peer], ROWS, JS_ROWS)


def test_js_peer_resumes_after_sigkill(tmp_path: Path) -> None:
    kit = make_kit()
    folder = prepare_folder(kit, tmp_path / "second", "second", JS_ROWS)
    home = make_target_home(prepare_folder(kit, tmp_path / "ours", "ours"), tmp_path / "home")
    with Daemon(home) as daemon:
        dial = ("--dial", f"127.0.0.1:{daemon.port}")
        with JavaScriptPeer(folder, *dial) as js_peer:
            await_mean(kit, home, [js_peer], ROWS, JS_ROWS)
        with JavaScriptPeer(folder, *dial) as js_peer:
            await_mean(kit, home, [js_peer], ROWS, JS_ROWS)


def test_js_peer_joins_by_invite_and_participates(tmp_path: Path) -> None:
    kit = make_kit()
    home = make_target_home(prepare_folder(kit, tmp_path / "ours", "ours"), tmp_path / "home")
    folder = tmp_path / "second"
    folder.mkdir()
    (folder / "rows.csv").write_text(
        "a,b,y\n" + "".join(",".join(map(repr, row)) + "\n" for row in JS_ROWS)
    )
    with (
        Daemon(home) as daemon,
        JavaScriptPeer(
            folder,
            "--join",
            daemon.invite(),
            "--accept",
            "conformance",
            "--dial",
            f"127.0.0.1:{daemon.port}",
        ) as js_peer,
    ):
        assert js_peer.events("joined")
        await_mean(kit, home, [js_peer], ROWS, JS_ROWS)


# Gossip SGD

CLASSES = ("cold", "warm")

STEADY_SAMPLES = 10
"""A model that merely passes through the right accuracy does not hold it for this many samples."""

MIN_EXCHANGES = 60
"""The number of weight exchanges that two peers need to converge."""

ACCURACY_TOLERANCE = 0.01
"""The tolerated loss in held-out accuracy relative to centralized training."""


def make_logistic_kit() -> Kit:
    """Create conformance fixtures with a logistic regression task."""
    kit = make_kit()
    kit.task = replace(
        kit.task,
        model="logistic",
        target=Target("y", CLASSES),
        alpha=0.001,
        thresholds=Thresholds(20, 1),
    )
    kit.task_card = sign_card("task", kit.task.encode(), kit.founder.key)
    return kit


def sample_rows(seed: int, cold: int, warm: int) -> LabeledRows:
    """Sample `cold` and `warm` rows from two overlapping Gaussian classes."""
    y = np.repeat([0, 1], [cold, warm])
    centre = np.array([[-1.0, 12.0], [1.0, 8.0]])[y]
    return LabeledRows(
        centre + np.random.default_rng(seed).normal(size=(len(y), 2)) * (1.0, 4.0), y
    )


def to_csv_rows(rows: LabeledRows) -> Iterable[Iterable[object]]:
    return [(*x, CLASSES[y]) for x, y in zip(rows.X.tolist(), rows.y.tolist(), strict=True)]


HELD_OUT = sample_rows(0, 1000, 1000)


def score_baseline(kit: Kit, rows: LabeledRows) -> float:
    """Return the held-out accuracy of a model trained only on `rows`."""
    moments = compute_statistics(kit.task, rows)
    return fit(kit.task, moments, fit_local_baseline(kit.task, rows, moments)).score(HELD_OUT)


def score_daemon(home: Home) -> float:
    """Return the held-out accuracy of the Python daemon's model, or 0 if it has none yet."""
    try:
        return load_stored_model(home.path, "conformance").model.score(HELD_OUT)
    except ControlError:
        return 0.0


def score_js_peer(js_peer: JavaScriptPeer) -> float:
    state = js_peer.latest_state("weights")
    outputs = HELD_OUT.X @ np.reshape(state["coef"], (2, 2)) + state["intercept"]
    return float(np.mean(outputs.argmax(1) == HELD_OUT.y))


def await_weight_exchanges(js_peers: list[JavaScriptPeer]) -> None:
    wait_until(
        lambda: all(
            s.roles("weights") == {"initiator", "responder"}
            and len(s.exchange_events("weights")) >= MIN_EXCHANGES
            for s in js_peers
        ),
        lambda: [
            (len(s.exchange_events("weights")), s.roles("weights"), s.log.read_text()[-2000:])
            for s in js_peers
        ],
    )


def await_accuracy(home: Home, js_peers: list[JavaScriptPeer], pooled: float) -> None:
    """Wait until all peers stay close to the pooled accuracy over consecutive samples, with
    training between the samples.
    """
    lowest_scores: list[float] = []
    sampled_at = 0

    def is_steady() -> bool:
        nonlocal sampled_at
        exchanges = min(len(js_peer.exchange_events("weights")) for js_peer in js_peers)
        if exchanges > sampled_at:
            sampled_at = exchanges
            lowest_scores.append(min(score_daemon(home), *map(score_js_peer, js_peers)))
        recent = lowest_scores[-STEADY_SAMPLES:]
        return len(recent) == STEADY_SAMPLES and min(recent) > pooled - ACCURACY_TOLERANCE

    await_weight_exchanges(js_peers)
    wait_until(is_steady, lambda: (lowest_scores, pooled))


def pooled_score(kit: Kit, *rows: LabeledRows) -> float:
    """Return the centralized baseline's accuracy, and check that it clearly exceeds every local
    baseline.
    """
    everything = LabeledRows(
        np.concatenate([r.X for r in rows]), np.concatenate([r.y for r in rows])
    )
    score = score_baseline(kit, everything)
    assert max(score_baseline(kit, each) for each in rows) < score - 10 * ACCURACY_TOLERANCE
    return score


COLD, WARM = sample_rows(1, 196, 4), sample_rows(2, 4, 196)


def test_gossip_sgd_matches_pooled_accuracy_under_label_skew(tmp_path: Path) -> None:
    kit = make_logistic_kit()
    home = make_target_home(
        prepare_folder(kit, tmp_path / "ours", "ours", to_csv_rows(COLD)), tmp_path / "home"
    )
    folder = prepare_folder(kit, tmp_path / "second", "second", to_csv_rows(WARM))
    with (
        Daemon(home) as daemon,
        JavaScriptPeer(folder, "--period", "0.2", "--dial", f"127.0.0.1:{daemon.port}") as js_peer,
    ):
        await_accuracy(home, [js_peer], pooled_score(kit, COLD, WARM))


def test_fetched_model_keeps_accuracy_after_newcomer_shifts_statistics(tmp_path: Path) -> None:
    """A daemon with too few rows must receive the statistics that scaled the weights, not the
    latest ones (SPEC 5.7.2).
    """
    kit = make_logistic_kit()
    rows = (COLD, WARM, sample_rows(3, 8, 992))
    with ExitStack() as running:
        js_peers: list[JavaScriptPeer] = []
        for name, own in zip(("one", "two", "three"), rows, strict=True):
            dials = [
                argument
                for js_peer in js_peers
                for argument in ("--dial", f"127.0.0.1:{js_peer.port}")
            ]
            folder = prepare_folder(kit, tmp_path / name, name, to_csv_rows(own))
            js_peers.append(
                running.enter_context(JavaScriptPeer(folder, "--period", "0.2", *dials))
            )
            if len(js_peers) > 1:
                await_weight_exchanges(js_peers)
        few = prepare_folder(kit, tmp_path / "ours", "ours", to_csv_rows(sample_rows(4, 2, 2)))
        home = make_target_home(few, tmp_path / "home", static=(f"127.0.0.1:{js_peers[0].port}",))
        running.enter_context(Daemon(home))
        wait_until(lambda: score_daemon(home) > 0.0, lambda: home)
        actual = score_daemon(home), score_js_peer(js_peers[0])
    assert abs(actual[0] - actual[1]) < 2 * ACCURACY_TOLERANCE


def test_new_run_rebalances_control_variates_after_revocation(tmp_path: Path) -> None:
    """The row-weighted control variates sum to zero until a peer leaves. Those of the next run do
    so again.
    """
    kit = make_logistic_kit()
    home = make_target_home(
        prepare_folder(kit, tmp_path / "ours", "ours", to_csv_rows(COLD)), tmp_path / "home"
    )
    one, two = (
        prepare_folder(kit, tmp_path / "1", "one", to_csv_rows(WARM)),
        prepare_folder(kit, tmp_path / "2", "two", to_csv_rows(sample_rows(3, 4, 296))),
    )

    def compute_norms(js_peer: JavaScriptPeer) -> tuple[float, float]:
        """Return the norms of the summed control variates and of the daemon's own. Both peers have
        the same row count.
        """
        state = read_saved(home.path).states[TaskId(kit.task_id), "weights"].arrays
        own = np.concatenate([state["control/coef"].ravel(), state["control/intercept"]])
        return float(np.linalg.norm(own + js_peer.latest_state("weights")["control"])), float(
            np.linalg.norm(own)
        )

    def is_balanced(js_peer: JavaScriptPeer) -> bool:
        sum_norm, daemon_norm = compute_norms(js_peer)
        return sum_norm < 0.01 * daemon_norm

    def is_retrained(js_peer: JavaScriptPeer) -> bool:
        run = read_saved(home.path).states[TaskId(kit.task_id), RUN_STORAGE_NAME].facts
        return run["number"] == 1 and is_balanced(js_peer)

    with Daemon(home) as daemon:
        dial = ("--period", "0.2", "--dial", f"127.0.0.1:{daemon.port}")
        with JavaScriptPeer(one, *dial) as first:
            with JavaScriptPeer(two, *dial, "--dial", f"127.0.0.1:{first.port}") as js_peer:
                await_weight_exchanges([first, js_peer])
                revoked = js_peer.await_event("listening")["peer"]
                assert not is_balanced(first)
                Control.of(home.path).post("/revocations", {"peer": revoked})
            wait_until(lambda: is_retrained(first), lambda: compute_norms(first))


# Virtual LAN


@contextmanager
def run_on_lan(
    kit: Kit, tmp_path: Path, *rows: Iterable[Iterable[object]]
) -> Iterator[tuple[Home, list[JavaScriptPeer]]]:
    """Run the Python daemon with the first dataset and two JavaScript peers with the others, each
    on its own host.
    """
    if missing := Lan.why_not():
        pytest.skip(missing)
    with Lan(3) as lan, ExitStack() as running:
        first, *others = lan.hosts
        home = make_target_home(
            prepare_folder(kit, tmp_path / "ours", "ours", rows[0]),
            tmp_path / "home",
            port=8786,
            interfaces="auto",
        )
        daemon = Device(first, home.path)
        daemon.start()
        daemon.wait_until_up()
        js_peers = []
        for host, name, own in zip(others, ("two", "three"), rows[1:], strict=True):
            arguments = ("--listen", f"{host.address}:8786", "--dial", f"{first.address}:8786")
            js_peers.append(
                JavaScriptPeer(
                    prepare_folder(kit, tmp_path / name, name, own), *arguments, start=host.popen
                )
            )
            running.enter_context(js_peers[-1])
        yield home, js_peers


@pytest.mark.lan
@pytest.mark.timeout(900)
def test_statistics_converge_on_lan(tmp_path: Path) -> None:
    kit = make_kit()
    with run_on_lan(kit, tmp_path, ROWS, JS_ROWS, THIRD_PEER_ROWS) as (home, js_peers):
        await_mean(kit, home, js_peers, ROWS, JS_ROWS, THIRD_PEER_ROWS)


@pytest.mark.lan
@pytest.mark.timeout(900)
def test_gossip_sgd_matches_pooled_accuracy_on_lan(tmp_path: Path) -> None:
    kit = make_logistic_kit()
    rows = (COLD, WARM, sample_rows(3, 4, 96))
    with run_on_lan(kit, tmp_path, *map(to_csv_rows, rows)) as (home, js_peers):
        await_accuracy(home, js_peers, pooled_score(kit, *rows))


@pytest.mark.lan
@pytest.mark.timeout(900)
def test_js_peer_and_two_daemons_find_each_other_and_train_one_model(tmp_path: Path) -> None:
    """No peer is given an address, and only the JavaScript peer has many warm rows."""
    if missing := Lan.why_not():
        pytest.skip(missing)
    kit = make_logistic_kit()
    rows = (COLD, sample_rows(3, 96, 4), WARM)
    with Lan(3) as lan:
        *daemon_hosts, js_host = lan.hosts
        homes = []
        for host, name, own in zip(daemon_hosts, ("one", "two"), rows[:2], strict=True):
            folder = prepare_folder(kit, tmp_path / name, name, to_csv_rows(own))
            homes.append(make_target_home(folder, folder / "home", port=8786, interfaces="auto"))
            daemon = Device(host, homes[-1].path)
            daemon.start()
            daemon.wait_until_up()
        folder = prepare_folder(kit, tmp_path / "three", "three", to_csv_rows(rows[2]))
        listen = ("--listen", f"{js_host.address}:8786")
        with JavaScriptPeer(folder, *listen, start=js_host.popen) as js_peer:
            for home in homes:
                await_accuracy(home, [js_peer], pooled_score(kit, *rows))
            assert len({event["with"] for event in js_peer.exchange_events("weights")}) == 2


@pytest.mark.lan
@pytest.mark.timeout(300)
def test_statistics_converge_through_mqtt_relay(tmp_path: Path) -> None:
    if missing := Lan.why_not() or MISSING:
        pytest.skip(missing)
    kit = make_kit()
    with Lan(3) as lan:
        broker_host, daemon_host, js_host = lan.hosts
        broker = Broker(broker_host, tmp_path)
        for host in (daemon_host, js_host):
            host.hear_only(broker_host)
        home = make_target_home(
            prepare_folder(kit, tmp_path / "ours", "ours"),
            tmp_path / "home",
            port=8786,
            interfaces="auto",
        )
        save_brokers(home.path, (parse_broker_url(broker.url),))
        daemon = Device(daemon_host, home.path)
        daemon.start()
        daemon.wait_until_up()
        folder = prepare_folder(kit, tmp_path / "second", "second", JS_ROWS)
        with JavaScriptPeer(
            folder,
            "--listen",
            f"{js_host.address}:8786",
            "--relay",
            broker.url,
            start=js_host.popen,
        ) as js_peer:
            await_mean(kit, home, [js_peer], ROWS, JS_ROWS)
