"""Integration tests of daemon startup, joining, training and shutdown with real sockets and
files.
"""

from __future__ import annotations

import asyncio
import os
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

import msgspec
import numpy as np
import pytest

from peer.core.events import TaskId, Train, Trained
from peer.core.overlay.membership import Membership
from peer.daemon.runtime import PeerRuntime
from peer.daemon.trainer import Trainer
from peer.home.config import (
    Config,
    ControlTable,
    Home,
    load_config,
)
from peer.home.store import Store, StoreFull, read_saved
from peer.learning.fitted_models import Model
from peer.learning.models import fit
from peer.local_api.api_client import Control
from peer.peer_process import create_daemon
from peer.text.errors import ControlError, Exit
from peer.worker.requests import OpenRows
from protocol.cards.tasks import Task
from protocol.signed_envelopes import open_card
from protocol.wire import decode

from .local_daemons import (
    ONE,
    OTHER,
    PATIENCE_S,
    ROOT,
    TASK,
    get,
    make_home,
    make_member,
    make_rows,
    post,
    running,
    start,
    start_in_process,
    until,
)


def test_daemon_reports_status_and_stops_on_request(tmp_path: Path) -> None:
    home = make_home(tmp_path / "pi", ONE)

    async def run_scenario() -> None:
        _, task, control = await start_in_process(home)
        status = await get(control)
        assert status["name"] == "pi"
        assert status["peer"] == ONE.peer.hex()
        assert status["pid"] == os.getpid()
        assert status["addresses"] == [f"127.0.0.1:{status['port']}"]
        assert status["alone_since"] is not None
        assert status["tasks"] == []
        assert status["version"]
        await post(control, "/stop")
        await asyncio.wait_for(task, PATIENCE_S)  # systemd would kill the daemon after 90 s.
        assert not home.control.exists()

    asyncio.run(run_scenario())


def test_two_daemons_cannot_share_a_folder(tmp_path: Path) -> None:
    home = make_home(tmp_path / "pi", ONE)

    async def run_scenario() -> None:
        async with running(home) as control:
            with pytest.raises(ControlError, match=str(os.getpid())) as caught:
                await create_daemon(home, load_config(home)).run()
            assert caught.value.next == "chinwag status"
            assert (await get(control))["name"] == "pi"

    asyncio.run(run_scenario())


@pytest.mark.parametrize("which", ["peer", "control"])
def test_port_in_use_is_reported_with_fix(tmp_path: Path, which: str) -> None:
    home = make_home(tmp_path / "pi", ONE)
    config = load_config(home)
    with socket.socket() as taken:
        taken.bind(("127.0.0.1" if which == "control" else "", 0))
        taken.listen()
        port = taken.getsockname()[1]
        if which == "control":
            config = Config(peer=config.peer, control=ControlTable(port=port))
        else:
            config = Config(peer=msgspec.structs.replace(config.peer, port=port))
        with pytest.raises(ControlError, match=str(port)) as caught:
            asyncio.run(create_daemon(home, config).run())
        assert caught.value.next is not None
        assert not home.control.exists()
    asyncio.run(start_and_stop(home))  # Nothing was left open.


async def start_and_stop(home: Home) -> None:
    async with running(home):
        pass


def test_full_disk_stops_daemon_with_message(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    home = make_home(tmp_path / "pi", ONE)
    commit, commits = Store.commit, []

    def fail(store: Store, records: Any) -> None:
        commits.append(records)
        if len(commits) > 1:
            raise StoreFull("The disk is full.", "free some space")
        commit(store, records)

    monkeypatch.setattr(Store, "commit", fail)

    async def run_scenario() -> None:
        _, task, control = await start_in_process(home)
        with pytest.raises(ControlError):
            await post(control, "/invites")
        with pytest.raises(ControlError) as caught:
            await task
        assert caught.value.sentence.startswith("The disk is full.")
        assert caught.value.exit == Exit.FAILED
        assert not home.control.exists()

    asyncio.run(run_scenario())


def test_core_exception_stops_daemon_and_preserves_state(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    home = make_home(tmp_path / "pi", ONE)

    def fail(
        membership: Membership, token: bytes, expires: float, *, may_invite: bool, is_compared: bool
    ) -> None:
        raise AssertionError("the mean moved")

    async def run_scenario() -> None:
        _, task, control = await start_in_process(home)
        await post(control, "/tasks", TASK)
        with monkeypatch.context() as patch:
            patch.setattr(Membership, "open_invite", fail)
            with pytest.raises(ControlError):
                await post(control, "/invites")
        with pytest.raises(ControlError) as caught:
            await task
        assert caught.value.exit == Exit.FAILED
        async with running(home) as again:
            assert [t["name"] for t in (await get(again))["tasks"]] == ["pumps"]

    asyncio.run(run_scenario())


@pytest.mark.slow
def test_device_switches_network_through_api(tmp_path: Path) -> None:
    async def run_scenario() -> None:
        async with (
            running(make_home(tmp_path / "laptop", ONE)) as laptop,
            running(make_home(tmp_path / "pi", OTHER)) as pi,
        ):
            await post(pi, "/tasks", TASK)
            link = (await post(laptop, "/invites"))["link"]
            with pytest.raises(ControlError) as caught:
                await post(pi, "/join", {"link": link[:-3]})
            assert caught.value.exit == Exit.USAGE
            assert (await get(pi))["network"] == OTHER.network.hex()

            with pytest.raises(ControlError, match="created that invite"):
                await post(laptop, "/join", {"link": link, "leave_network": True})

            answer = await post(pi, "/join", {"link": link, "name": "kitchen-pi"})
            assert answer["network"] == ONE.network.hex()
            status = await get(pi)  # The address and token are unchanged.
            assert (status["network"], status["peer"], status["name"]) == (
                ONE.network.hex(),
                answer["peer"],
                "kitchen-pi",
            )
            assert status["tasks"] == []  # The old network's tasks are gone.
            found = await until(
                laptop, lambda f: any(p["state"] == "live" for p in f["peers"]), "/peers"
            )
            assert found["peers"][0]["id"] == answer["peer"]

            with pytest.raises(ControlError):  # Invites are single-use.
                await post(pi, "/join", {"link": link, "leave_network": True})
            with pytest.raises(ControlError, match="one network only") as caught:
                await post(pi, "/join", {"link": link})
            assert caught.value.exit == Exit.REFUSED
            assert (await get(pi))["network"] == ONE.network.hex()
        assert load_config(Home(tmp_path / "pi")).peer.name == "kitchen-pi"

    asyncio.run(run_scenario())


def test_daemon_exits_if_restart_after_join_fails(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def run_scenario() -> None:
        async with running(make_home(tmp_path / "laptop", ONE)) as laptop:
            link = (await post(laptop, "/invites"))["link"]
            _, task, pi = await start_in_process(make_home(tmp_path / "pi", OTHER))

            async def fail(life: PeerRuntime, port: int) -> None:
                raise ControlError("The port is gone.", None, Exit.FAILED)

            monkeypatch.setattr(PeerRuntime, "start", fail)
            with pytest.raises(ControlError, match="port is gone"):
                await post(pi, "/join", {"link": link})
            with pytest.raises(ControlError, match="port is gone"):
                await task

    asyncio.run(run_scenario())


@pytest.mark.slow
def test_data_is_read_once_on_accept_and_again_on_change(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("peer.daemon.runtime.POLL_S", 0.05)
    jobs: list[type] = []
    run = Trainer.run

    async def counted(trainer: Trainer, job: Train) -> Trained:
        jobs.append(type(job.job))
        return await run(trainer, job)

    monkeypatch.setattr(Trainer, "run", counted)
    rows = make_rows(tmp_path / "rows.csv", 0.0)

    async def run_scenario() -> None:
        async with running(make_home(tmp_path / "pi", ONE)) as pi:
            task = (await post(pi, "/tasks", TASK))["id"]
            await post(pi, f"/tasks/{task}/accept", {"source": str(rows)})
            before = await until(pi, lambda s: s["tasks"][0]["now"] is not None)
            assert jobs.count(OpenRows) == 1
            rows.write_text(rows.read_text() + "25,1100,no\n" * 60)
            await until(pi, lambda s: s["tasks"][0]["rows"] > before["tasks"][0]["rows"])
            assert jobs.count(OpenRows) == 2

    asyncio.run(run_scenario())


def test_event_stream_reports_connected_peer(tmp_path: Path) -> None:
    async def run_scenario() -> None:
        async with running(make_home(tmp_path / "laptop", ONE)) as laptop:
            where = (await get(laptop))["addresses"][0]
            async with running(make_home(tmp_path / "pi", make_member(ONE, b"q"), static=(where,))):
                event = await asyncio.to_thread(
                    lambda: next(e for e in laptop.events(last=0) if e.kind == "peer.connected")
                )
                assert event.facts["peer"] == make_member(ONE, b"q").peer.hex()
                assert event.facts["at"] == pytest.approx(time.time(), abs=60)

    asyncio.run(run_scenario())


def test_device_accepts_connections_on_extra_address(tmp_path: Path) -> None:
    with socket.socket() as free:
        free.bind(("127.0.0.1", 0))
        where = f"127.0.0.1:{free.getsockname()[1]}"

    async def run_scenario() -> None:
        async with (
            running(make_home(tmp_path / "laptop", ONE, listen=(where,))) as laptop,
            running(make_home(tmp_path / "pi", make_member(ONE, b"q"), static=(where,))),
        ):
            await until(
                laptop, lambda found: any(p["state"] == "live" for p in found["peers"]), "/peers"
            )
            with pytest.raises(
                ControlError, match=rf"\[peer\] listen: {where} cannot be used"
            ) as caught:
                await start_in_process(
                    make_home(tmp_path / "late", make_member(ONE, b"l"), listen=(where,))
                )
            assert caught.value.exit == Exit.FAILED
            with pytest.raises(ControlError, match="unknown address scheme pigeon; supported: tcp"):
                await start_in_process(
                    make_home(tmp_path / "odd", make_member(ONE, b"o"), listen=("pigeon://ada",))
                )

    asyncio.run(run_scenario())


@pytest.mark.slow
def test_two_devices_train_and_resume_after_restart(tmp_path: Path) -> None:
    laptop_rows, pi_rows = (
        make_rows(tmp_path / "laptop.csv", 0.0),
        make_rows(tmp_path / "pi.csv", 3.0),
    )

    def is_agreed(status: dict[str, Any]) -> bool:
        return any(
            t["name"] == "pumps" and t["exchanges"] > 0 and t["peers"] == 2 for t in status["tasks"]
        )

    async def run_scenario() -> None:
        async with running(make_home(tmp_path / "laptop", ONE)) as laptop:
            where = (await get(laptop))["addresses"][0]
            home = make_home(tmp_path / "pi", make_member(ONE, b"q"), static=(where,))
            async with running(home) as pi:
                task = (await post(laptop, "/tasks", TASK))["id"]
                report = (
                    await post(laptop, f"/tasks/{task}/accept", {"source": str(laptop_rows)})
                )["report"]
                assert report["rows"] == 40
                await until(pi, lambda f: any(t["id"] == task for t in f["tasks"]), "/tasks")

                bad = tmp_path / "bad.csv"
                bad.write_text(pi_rows.read_text().replace("temp", "Temp_C"))
                with pytest.raises(ControlError) as caught:
                    await post(pi, f"/tasks/{task}/accept", {"source": str(bad)})
                assert caught.value.exit == Exit.SCHEMA
                assert "Temp_C" in caught.value.sentence + str(caught.value.next)
                [here] = (await get(pi))["tasks"]
                assert here["state"] == "offered"

                await post(
                    pi, f"/tasks/{task}/accept", {"source": str(bad), "map": {"temp": "Temp_C"}}
                )
                await until(pi, is_agreed)
                await until(laptop, is_agreed)
                form = await get(pi, "/predict/pumps")
                assert [c["name"] for c in form["columns"]] == ["temp", "rpm"]
                assert 23 <= form["columns"][0]["low"] < form["columns"][0]["high"] <= 29
                said = await post(pi, "/predict/pumps", {"values": {"temp": 23, "rpm": 1000}})
                assert (
                    said["now"]["chances"].keys()
                    == said["alone"]["chances"].keys()
                    == {"no", "yes"}
                )
                huge = await post(pi, "/predict/pumps", {"values": {"temp": 10**60}})
                assert huge["now"]["answer"] is None
                assert "cannot be read as a number" in huge["refusal"]
                with pytest.raises(ControlError, match="The task pumps has no column 'heat'"):
                    await post(pi, "/predict/pumps", {"values": {"heat": 1}})
                # After a restart, the exchange count resumes from the last score.
                await until(
                    pi, lambda s: any(exchanges > 0 for _, exchanges, _ in s["tasks"][0]["history"])
                )
            async with running(home) as pi:
                [before] = (await get(pi))["tasks"]
                assert before["exchanges"] > 0
                await until(pi, lambda s: s["tasks"][0]["exchanges"] > before["exchanges"])

    asyncio.run(run_scenario())


@pytest.mark.slow
def test_devices_agree_on_categories_and_ranges_and_drop_stale_values(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("peer.daemon.runtime.POLL_S", 0.05)
    files = {name: tmp_path / f"{name}.csv" for name in ("laptop", "pi")}

    def fill(name: str, colours: str, highest: float) -> None:
        lines = [f"{colours.split()[n % len(colours.split())]},{n % 7}" for n in range(40)]
        files[name].write_text(
            "\n".join(["colour,temp", *lines, f"{colours.split()[0]},{highest}"]) + "\n"
        )

    def held(home: Home, task: str) -> Model | None:
        saved = read_saved(home.path)
        card, result = (
            saved.tasks.get(TaskId(bytes.fromhex(task))),
            saved.results.get((TaskId(bytes.fromhex(task)), "statistics")),
        )
        return (
            fit(decode(Task, open_card("task", card.card)[1]), result.arrays)
            if card is not None and result is not None
            else None
        )

    async def agreed(homes: Sequence[Home], task: str, holds: Callable[[Model], bool]) -> None:
        async with asyncio.timeout(PATIENCE_S):
            while not all(  # noqa: ASYNC110
                (model := held(home, task)) is not None and holds(model) for home in homes
            ):
                await asyncio.sleep(0.1)

    async def run_scenario() -> None:
        fill("laptop", "red blue", 50.0)
        fill("pi", "blue grün", 90.0)
        homes = [make_home(tmp_path / "laptop", ONE)]
        async with running(homes[0]) as laptop:
            where = (await get(laptop))["addresses"][0]
            homes.append(make_home(tmp_path / "pi", make_member(ONE, b"q"), static=(where,)))
            async with running(homes[1]) as pi:
                thresholds = {"min_rows": 5, "min_peers": 1}
                texts = {
                    "name": "colours",
                    "columns": [{"name": "colour", "is_category": True}],
                    "model": "categories",
                }
                ranges = {
                    "name": "ranges",
                    "columns": [{"name": "temp", "low": 0.0, "high": 100.0}],
                    "model": "min-max-scaling",
                }
                tasks = []
                temp = ranges["columns"]
                groups = {
                    "name": "groups",
                    "columns": temp,
                    "model": "k-means",
                    "settings": {"size": 2},
                }
                for fields in (texts, ranges, groups):
                    task = (
                        await post(
                            laptop,
                            "/tasks",
                            {
                                **fields,
                                "privacy": "open",
                                "target": {"name": "", "classes": []},
                                "thresholds": thresholds,
                            },
                        )
                    )["id"]
                    await until(
                        pi, lambda f, task=task: any(t["id"] == task for t in f["tasks"]), "/tasks"
                    )
                    for control, name in ((laptop, "laptop"), (pi, "pi")):
                        await post(
                            control,
                            f"/tasks/{task}/accept",
                            {"source": str(files[name]), "holdout": 0.0},
                        )
                    tasks.append(task)
                await agreed(
                    homes, tasks[0], lambda model: model.words() == (("blue", "grün", "red"),)
                )
                await agreed(
                    homes,
                    tasks[1],
                    lambda model: model.arrays()["maximum"].tolist() == pytest.approx([90.0]),
                )
                await agreed(
                    homes,
                    tasks[2],
                    lambda model: (
                        model.about["is_at_rest"] and model.about["rows"] == pytest.approx(82.0)
                    ),
                )
                centres = [
                    model.arrays()["centres"]
                    for home in homes
                    if (model := held(home, tasks[2])) is not None
                ]
                assert np.allclose(*centres, rtol=1e-9)
                fill("pi", "blue", 6.0)
                await agreed(homes, tasks[0], lambda model: model.words() == (("blue", "red"),))
                await agreed(
                    homes,
                    tasks[1],
                    lambda model: model.arrays()["maximum"].tolist() == pytest.approx([50.0]),
                )

    asyncio.run(run_scenario())


@pytest.mark.slow
@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
def test_signal_stops_process_cleanly(tmp_path: Path, number: signal.Signals) -> None:
    home = make_home(tmp_path / "pi", ONE)
    process = start(home)
    process.send_signal(number)
    output, _ = process.communicate(timeout=PATIENCE_S)
    assert process.returncode == 0, output
    assert b"Traceback" not in output
    assert not home.control.exists()


@pytest.mark.slow
def test_daemon_stops_when_stdin_closes(tmp_path: Path) -> None:
    home = make_home(tmp_path / "pi", ONE)
    process = start(home, "--until-stdin-closes")
    output, _ = process.communicate(timeout=PATIENCE_S)  # closes its stdin
    assert process.returncode == 0, output
    assert not home.control.exists()


@pytest.mark.slow
def test_killed_daemon_can_restart(tmp_path: Path) -> None:
    home = make_home(tmp_path / "pi", ONE)
    first = start(home)
    first.kill()
    first.communicate()
    assert home.control.exists()
    second = start(home)
    assert Control.of(home.path).pid == second.pid
    second.terminate()
    second.communicate(timeout=PATIENCE_S)
    assert second.returncode == 0


LOADED = """
import asyncio, sys
from pathlib import Path
from peer.home.config import Home, load_config
from peer.peer_process import create_daemon
home = Home(Path(sys.argv[1]))
async def live():
    daemon = create_daemon(home, load_config(home))
    task = asyncio.create_task(daemon.run())
    while not home.control.exists():
        await asyncio.sleep(0.01)
    daemon.stop()
    await task
asyncio.run(live())
print([name for name in ("sklearn", "scipy", "pandas", "rich") if name in sys.modules])
"""


@pytest.mark.slow
def test_daemon_does_not_import_scikit_learn(tmp_path: Path) -> None:
    home = make_home(tmp_path / "pi", ONE)
    ended = subprocess.run(
        [sys.executable, "-c", LOADED, str(home.path)],
        cwd=ROOT,
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    assert ended.stdout.strip() == "[]", ended.stderr
