"""An unexpected exception in any loop of a running daemon restarts the loop or stops the daemon."""

import asyncio
import socket
import sys
import time
import types
from collections import Counter
from pathlib import Path
from unittest.mock import AsyncMock

import pytest

import peer
from peer import background_loops
from peer.cli import main
from peer.daemon.core_event_loop import Driver
from peer.daemon.process_lifecycle import Daemon
from peer.daemon.runtime import PeerRuntime
from peer.daemon.runtime_supervisor import RuntimeSupervisor
from peer.daemon.software_updater import UpdateAgent
from peer.feeds.encoder_process import EncoderProcess
from peer.home.pending_join import PendingJoin, save_pending_join
from peer.operations.standing.acceptor import StandingAcceptor
from peer.text.errors import ControlError, Exit
from peer.web.remote_access import Password, RemoteAccessConfig
from protocol.membership.certificates import DAY_S
from tests.peer.feeds.test_daemon import fetch_metrics
from tests.peer.relay.mosquitto import Mosquitto
from tests.peer.relay.test_mqtt_client import wait_until

from .local_daemons import (
    ONE,
    OTHER,
    PATIENCE_S,
    get,
    make_home,
    make_member,
    make_rows,
    running,
    start_in_process,
    until,
)

pytestmark = pytest.mark.slow

RESTARTED_LOOPS = (
    "dataset registration",
    "idle encoder",
    "idle trainer",
    "trainer output",
    "watchdog",
    "web server",
    "remote page",
    "local changes",
    "served models",
    "incoming connections",
    "mDNS interfaces",
    "mDNS queries",
    "standing consent events",
    "standing consent",
    "feeds",
    "broker of the feed sensors",
    "feed sensors",
    "predictions of pumps",
    "broker of the task pumps",
    "relay",
    "will at {url}",
    "broker {url}",
    "local broker",
    "joining",
)

_targets = set()
"""The tasks whose next cancellation becomes an InjectedError."""


class InjectedError(Exception):
    pass


@types.coroutine
def allow_injection(coroutine):
    """Run a coroutine, and let `inject` raise an error at the point where it is waiting."""
    try:
        future = coroutine.send(None)
        while True:
            try:
                yield future
            except BaseException as error:
                thrown = error
                task = asyncio.current_task()
                if task in _targets:
                    _targets.remove(task)
                    task.uncancel()
                    thrown = InjectedError()
                future = coroutine.throw(thrown)
            else:
                future = coroutine.send(None)
    except StopIteration:
        return


def find_tasks(name):
    return [task for task in asyncio.all_tasks() if task.get_name() == name]


async def inject(name):
    await wait_until(lambda: find_tasks(name))
    for task in find_tasks(name):
        _targets.add(task)
        task.cancel()


@pytest.fixture
def starts(monkeypatch):
    """Open every supervised loop to injection, and count its starts by name."""
    counts = Counter()
    supervise = background_loops._supervise

    async def supervise_with_injection(run, max_delay_s):
        async def run_with_injection():
            counts[asyncio.current_task().get_name()] += 1
            await allow_injection(run())

        await supervise(run_with_injection, max_delay_s)

    monkeypatch.setattr(background_loops, "_supervise", supervise_with_injection)
    monkeypatch.setattr(background_loops, "FIRST_DELAY_S", 0.05)
    return counts


@pytest.fixture
def broker(tmp_path):
    started = Mosquitto(tmp_path)
    yield started
    started.kill()


async def run_command(home, *words):
    assert await asyncio.to_thread(main, ["--home", str(home.path), *map(str, words)]) == 0


async def start_idle_encoder(home):
    """Start the keeper of an encoder process, with a stand-in that needs no model."""
    program = "input(); print('{}', flush=True); input()"
    pipe = asyncio.subprocess.PIPE
    process = await asyncio.create_subprocess_exec(
        sys.executable, "-c", program, stdin=pipe, stdout=pipe
    )
    encoder = EncoderProcess(home.path)
    encoder._start = AsyncMock(return_value=process)
    await encoder.ask({})
    return encoder


async def use_every_feature(daemon, url, monkeypatch):
    home = daemon.home
    rows = make_rows(home.path.parent / "rows.csv", 0)
    await run_command(home, "relay", "use", url)
    await run_command(home, "task", "new", "pumps", "--data", rows, "--target", "fault", "--yes")
    await run_command(home, "publish", "pumps", "--yes")
    with monkeypatch.context() as patch:
        # Only the main thread may set a signal handler.
        patch.setattr("signal.signal", lambda *_: None)
        await run_command(home, "data", "add", url, "--topic", "sensors/#", "--name", "sensors")
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    await run_command(home, "relay", "serve", "--port", port)
    with monkeypatch.context() as patch:
        patch.setattr(StandingAcceptor, "load", lambda self: ["a grant"])
        daemon._server._api.standing_acceptor.start()
    request = PendingJoin(link="", at=(), leave_network=True, secret=b"", since=time.time())
    save_pending_join(home.path, request)
    daemon.network._request_membership = AsyncMock(return_value=request)
    daemon.network.resume_waiting()
    await wait_until(lambda: all(relay["is_connected"] for relay in daemon.status()["relays"]))
    daemon.runtimes.current.brokers._relay._wall = lambda: time.time() + DAY_S


def test_every_supervised_loop_is_listed():
    sources = [path.read_text("utf-8") for path in Path(peer.__file__).parent.rglob("*.py")]
    n_calls = sum(text.count("start_loop(") - text.count("def start_loop(") for text in sources)
    assert n_calls == len(RESTARTED_LOOPS)


def test_each_loop_is_restarted_and_reported(tmp_path, starts, broker, monkeypatch, caplog, capsys):
    home = make_home(tmp_path / "one", ONE, discovery=("mdns",))
    monkeypatch.setenv("NOTIFY_SOCKET", str(tmp_path / "notify"))
    monkeypatch.setenv("WATCHDOG_USEC", "60000000")
    # These loops could otherwise finish before they are interrupted.
    monkeypatch.setattr("peer.daemon.trainer.IDLE_S", 600.0)
    monkeypatch.setattr(Daemon, "_migrate_datasets", lambda self: asyncio.Event().wait())
    monkeypatch.setattr("peer.doctor.checks.run_checks", AsyncMock(return_value=[]))
    remote = RemoteAccessConfig(("127.0.0.1", 1), None, None, Password("p" * 20))
    monkeypatch.setattr(RemoteAccessConfig, "load", lambda *_: remote)
    monkeypatch.setattr("peer.web.server.WebServer._serve_remote", AsyncMock(return_value=False))

    async def check_restart(name):
        await wait_until(lambda: starts[name] and find_tasks(name))
        before = starts[name]
        await inject(name)
        await wait_until(lambda: starts[name] > before)
        assert f"'{name}' failed" in caplog.text
        for command in ("status", "doctor"):
            await run_command(home, command)
            assert f"'{name}' has failed 1 time (InjectedError)" in capsys.readouterr().out
        metrics = await asyncio.to_thread(fetch_metrics, home.path)
        assert metrics.count(f'chinwag_loop_failing{{loop="{name}"}} 1') == 1

    async def check_recovery(control):
        await until(control, lambda status: all(each["is_connected"] for each in status["relays"]))
        await until(control, lambda status: status["published"][0]["is_confirmed"])
        other = make_home(tmp_path / "two", make_member(ONE, b"q"), discovery=("mdns",))
        async with running(other):
            status = await until(control, lambda status: status["live_peers"] == 1)
        assert {loop["n_failures"] for loop in status["failing_loops"]} == {1}
        monkeypatch.setattr(background_loops, "RECOVERY_S", 0.0)
        assert (await get(control))["failing_loops"] == []

    async def run_scenario():
        daemon, task, control = await start_in_process(home)
        try:
            await use_every_feature(daemon, broker.url, monkeypatch)
            encoder = await start_idle_encoder(home)
            for name in RESTARTED_LOOPS:
                await check_restart(name.format(url=broker.url))
            assert encoder._process is None
            await check_recovery(control)
        finally:
            daemon.stop()
            await task

    asyncio.run(run_scenario())


async def check_exit(task, caplog):
    with pytest.raises(ControlError) as raised:
        await asyncio.wait_for(task, PATIENCE_S)
    assert raised.value.exit == Exit.FAILED
    assert "InjectedError" in caplog.text


@pytest.mark.parametrize(
    ("name", "owner", "method"),
    [
        ("clock", RuntimeSupervisor, "follow_clock"),
        ("runtime", PeerRuntime, "run"),
        ("driver", Driver, "run"),
        ("updates", UpdateAgent, "run"),
    ],
)
def test_essential_loop_stops_the_daemon(tmp_path, monkeypatch, caplog, name, owner, method):
    run = getattr(owner, method)

    async def run_with_injection(*arguments):
        await allow_injection(run(*arguments))

    monkeypatch.setattr(owner, method, run_with_injection)

    async def run_scenario():
        _, task, _ = await start_in_process(make_home(tmp_path / "one", ONE))
        await inject(name)
        await check_exit(task, caplog)

    asyncio.run(run_scenario())


@pytest.mark.parametrize(
    "replace_runtime",
    [Daemon.reload, lambda daemon: daemon.network._enter_network(OTHER, None)],
    ids=["reload", "join"],
)
def test_daemon_does_not_outlive_its_runtime(tmp_path, monkeypatch, caplog, replace_runtime):
    async def run_scenario():
        daemon, task, _ = await start_in_process(make_home(tmp_path / "one", ONE))
        make_home(tmp_path / "one", ONE, name="renamed")
        monkeypatch.setattr(PeerRuntime, "start", AsyncMock(side_effect=InjectedError))
        with pytest.raises(InjectedError):
            await replace_runtime(daemon)
        await check_exit(task, caplog)

    asyncio.run(run_scenario())
