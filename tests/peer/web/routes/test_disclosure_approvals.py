"""Answering a request for a waiver with the per-site policy, through the CLI and the REST API of
in-process daemons.
"""

import asyncio
import io
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import numpy as np
import pytest

from peer.cli import main
from peer.terminal.output import CommandOutput
from peer.text.errors import ControlError, Exit
from peer.web.routes import disclosure_approvals
from tests.peer.daemon.local_daemons import get, post, until
from tests.peer.web.routes.feature_tours import run_network

CARD = {
    "name": "dose",
    "model": "ridge",
    "columns": [{"name": "age"}],
    "target": {"name": "dose", "classes": []},
}


def write_rows(path, seed, count):
    rows = np.random.default_rng(seed).uniform(20, 90, (count, 2))
    Path(path).write_text("age,dose\n" + "".join(f"{age:.3f},{dose:.3f}\n" for age, dose in rows))


async def wait_for_request(daemon):
    response = await until(daemon, lambda response: bool(response["approvals"]), "/approvals")
    return response["approvals"][0]


async def wait_for_rows(daemon, count):
    await until(daemon, lambda status: status["tasks"][0]["rows_total"] == count)


async def run_command(home, *words):
    return await asyncio.to_thread(main, ["--home", str(home), *words])


@pytest.mark.slow
def test_owners_answer_a_waiver_request_with_the_per_site_policy(tmp_path, capsys):
    sources = [str(tmp_path / f"site{number}.csv") for number in range(3)]
    for number, source in enumerate(sources):
        write_rows(source, number, 40)

    async def run_scenario():
        async with run_network(tmp_path, "north", "south", "west") as daemons:
            north, south, west = daemons
            plan = await post(north, "/tasks/plan", {"card": CARD})
            task = (await post(north, "/tasks", plan["card"]))["id"]
            for daemon, source in zip(daemons, sources, strict=True):
                await until(daemon, lambda status: bool(status["tasks"]))
                await post(daemon, f"/tasks/{task}/accept", {"source": source, "holdout": 0.0})
            await wait_for_rows(north, 120)

            # One site replaces all its rows, which would expose the totals of all three.
            write_rows(sources[2], 9, 50)
            await post(west, f"/tasks/{task}/accept")
            requests = [await wait_for_request(daemon) for daemon in daemons]
            assert [request["kind"] for request in requests] == ["waiver"] * 3
            with pytest.raises(ControlError, match="has changed"):
                await post(north, "/approvals/dose", {"exposes": requests[0]["per_site"]})
            await post(
                north, "/approvals/dose", {"exposes": requests[0]["per_site"], "per_site": True}
            )
            await until(west, lambda status: status["tasks"][0]["approval"]["devices"] == ["south"])
            assert (
                await run_command(tmp_path / "west", "approve", "dose", "--per-site", "--yes") == 0
            )
            output = capsys.readouterr().out
            assert "Approved per-site updates for dose." in output
            assert "The update also needs approval on south." in output
            await post(south, "/approvals/dose", {"waive": True})
            await wait_for_rows(north, 130)
            policies = [(await get(daemon))["tasks"][0]["snapshot"]["policy"] for daemon in daemons]
            assert policies == ["per-site", "immediate", "per-site"]

            # A single edit is still protected, and the option does not apply to a correction.
            write_rows(sources[2], 9, 49)
            await post(west, f"/tasks/{task}/accept")
            request = await wait_for_request(west)
            assert (request["kind"], request["rows"]) == ("correction", 1)
            with pytest.raises(ControlError, match="Only a request for a waiver"):
                await post(west, "/approvals/dose", {"per_site": True})
            assert (
                await run_command(tmp_path / "west", "approve", "dose", "--per-site", "--yes")
                == Exit.REFUSED
            )
            assert await run_command(tmp_path / "west", "approve", "--per-site") == Exit.USAGE
            assert (await get(north))["tasks"][0]["rows_total"] == 130

    asyncio.run(run_scenario())


@pytest.mark.slow
def test_request_from_a_task_of_other_devices_names_the_dataset(tmp_path):
    sources = [str(tmp_path / f"site{number}.csv") for number in range(4)]
    for number, source in enumerate(sources):
        write_rows(source, number, 40)

    async def start_task(daemons, name, numbers):
        plan = await post(daemons[0], "/tasks/plan", {"card": {**CARD, "name": name}})
        task = (await post(daemons[0], "/tasks", plan["card"]))["id"]
        for number in numbers:
            await until(
                daemons[number],
                lambda status: any(listed["id"] == task for listed in status["tasks"]),
            )
            await post(
                daemons[number],
                f"/tasks/{task}/accept",
                {"source": sources[number], "holdout": 0.0},
            )
        await post(daemons[0], f"/tasks/{task}/start")

    async def run_scenario():
        async with run_network(tmp_path, "north", "south", "west", "east") as daemons:
            await start_task(daemons, "dose", (0, 1, 2))
            await wait_for_rows(daemons[0], 120)
            # The difference between the two tasks would expose west, which takes no part in the
            # second.
            await start_task(daemons, "again", (0, 1, 3))
            request = await wait_for_request(daemons[2])
            assert (request["name"], request["dataset"]) == ("again", "site2")
            assert "from site2" in request["form"]["reads"]

    asyncio.run(run_scenario())


def test_approval_waits_for_the_request_that_a_running_sum_has_withdrawn(monkeypatch):
    state = Mock(running=object(), status=None)
    state.terms.scope = bytes(32)
    state.terms.name = "dose"
    daemon = Mock()
    daemon.node.ledger.state.scopes = {bytes(32): state}
    requests = []
    monkeypatch.setattr(disclosure_approvals, "_list_approvals", lambda *_, **__: requests)

    async def approve_during_sum():
        finding = asyncio.create_task(disclosure_approvals._find_approvals(daemon, "dose"))
        await asyncio.sleep(0)
        state.running = None
        requests.append(SimpleNamespace(id=bytes(32).hex(), name="dose"))
        return await finding

    assert [request.name for request in asyncio.run(approve_during_sum())] == ["dose"]


@pytest.mark.slow
def test_owner_who_is_asked_for_a_waiver_releases_only_waiting_rows(tmp_path, monkeypatch, capsys):
    monkeypatch.setattr(CommandOutput, "is_terminal", True)

    async def approve(answers, *options):
        monkeypatch.setattr("sys.stdin", io.StringIO(answers))
        await run_command(tmp_path / "north", "approve", "dose", *options)
        captured = capsys.readouterr()
        return captured.out + captured.err

    async def run_scenario():
        async with run_network(tmp_path, "north", "south", "west") as daemons:
            north = daemons[0]
            plan = await post(north, "/tasks/plan", {"card": CARD})
            await post(north, "/tasks", plan["card"])

            async def use_rows(number, count):
                source = str(tmp_path / f"site{number}.csv")
                write_rows(source, number, count)
                await until(daemons[number], lambda status: bool(status["tasks"]))
                await post(daemons[number], "/tasks/dose/accept", {"source": source, "holdout": 0})

            for number in range(3):
                await use_rows(number, 50)
            await wait_for_rows(north, 150)
            await use_rows(0, 54)
            await until(north, lambda response: bool(response["optional"]), "/approvals")
            await use_rows(2, 22)
            assert (await wait_for_request(north))["kind"] == "waiver"
            [offer] = (await get(north, "/approvals"))["optional"]
            await post(north, "/approvals/dose", {"exposes": offer["exposes"]})
            await wait_for_rows(north, 154)
            assert (await wait_for_request(north))["kind"] == "waiver"

            # The command line offers the same choice. Declining it leads on to the waiver.
            await use_rows(0, 58)
            await until(north, lambda response: bool(response["optional"]), "/approvals")
            await wait_for_request(north)
            assert "per-site updates instead" in await approve("n\nn\nn\n")
            output = await approve("y\ny\n")
            assert "leave the waiver unanswered?" in output
            assert "4 rows were added or changed" in output
            assert "Approved a correction" in output
            await wait_for_rows(north, 158)

            # A script shares the waiting rows, and gives the waiver only if it names it.
            await use_rows(0, 62)
            await until(north, lambda response: bool(response["optional"]), "/approvals")
            await wait_for_request(north)
            assert "Approved a correction" in await approve("", "--yes")
            await wait_for_rows(north, 162)
            await wait_for_request(north)
            refusal = await approve("", "--yes")
            assert "--yes --waive" in refusal
            assert "--yes --per-site" in refusal
            with pytest.raises(ControlError, match="waive"):
                await post(north, "/approvals/dose")
            assert "Approved a waiver" in await approve("", "--yes", "--waive")

    asyncio.run(run_scenario())
