"""Tests of sharing, renaming and deleting taught classes, with a stand-in for the encoder."""

import asyncio

import numpy as np
import pytest

from peer.cli import main
from peer.home.config import Home
from peer.text.errors import ControlError
from tests.peer.daemon.local_daemons import ONE, get, make_home, post, until
from tests.peer.feeds.media import write_files
from tests.peer.web.routes.feature_tours import run_network
from tests.peer.web.routes.test_taught_examples import (
    OWLS,
    WRENS,
    create_task,
    encoding_numbers,
    find_traces,
    send,
    serving,
)

CLASSES = "/media/birds/classes"


async def list_classes(daemon):
    classes = (await get(daemon, CLASSES))["classes"]
    return {each["label"]: (each["examples"], each["state"]) for each in classes}


async def tour_class_routes(folder):
    """Rename, merge and delete classes that come from the owner's folder and from teaching."""
    home = make_home(folder / "classes", ONE)
    photos = folder / "class-photos"
    write_files(photos, OWLS | WRENS | {"tit/0.jpg": "0 0 5000"})
    before = sorted(photos.rglob("*"))
    async with serving(home) as daemon:
        await create_task(daemon, {"source": str(photos)})
        await send(daemon, "/media/birds/examples", "5001 1 1", label="owl")
        asked = await post(daemon, f"{CLASSES}/rename", {"former": "owl", "label": "wrens"})
        assert asked["similar"] == ["wren"]
        assert (await list_classes(daemon))["owl"] == (9, "waiting")

        await post(daemon, f"{CLASSES}/rename", {"former": "owl", "label": "jay", "propose": True})
        await post(daemon, f"{CLASSES}/rename", {"former": "Tit", "label": "jay"})
        assert await list_classes(daemon) == {"jay": (10, "waiting"), "wren": (8, "waiting")}
        with pytest.raises(ControlError, match="no example of 'owl'"):
            await post(daemon, f"{CLASSES}/delete", {"label": "owl"})
        deleted = await post(daemon, f"{CLASSES}/delete", {"label": "jay"})
        assert str(photos) in deleted["notes"][-1]
        assert await list_classes(daemon) == {"wren": (8, "waiting")}
        with pytest.raises(ControlError, match="last class"):
            await post(daemon, f"{CLASSES}/delete", {"label": "wren"})
    assert sorted(photos.rglob("*")) == before
    assert not list(home.path.rglob("*.jpg"))


async def share_birds(folder, daemons):
    for number, daemon in enumerate(daemons):
        photos = folder / f"photos-{number}"
        write_files(
            photos, {f"owl/{k}.jpg": f"{5000 + 40 * k} {k * k} {number}" for k in range(16)}
        )
        write_files(
            photos, {f"wren/{k}.jpg": f"{k * k} {5000 + 40 * k} {number}" for k in range(16)}
        )
        if number == 0:
            await create_task(daemon, {"source": str(photos)})
            continue
        await until(daemon, lambda status: bool(status["tasks"]))
        ready = await post(daemon, "/media-datasets", {"source": str(photos), "task": "birds"})
        await post(daemon, "/tasks/birds/accept", {"source": ready["source"]})
    await until(daemons[0], lambda status: status["tasks"][0]["peers"] == 3)


def is_offered_and_scored(status):
    [task] = status["tasks"]
    return task.get("classes", {}).get("can_share") and task["peers"] == 3 and task["assessment"]


@pytest.mark.slow
def test_two_new_classes_keep_the_score_and_make_one_request(tmp_path, capsys):
    async def run_command(*words):
        assert await asyncio.to_thread(main, ["--home", str(tmp_path / "north"), *words]) == 0
        return capsys.readouterr().out

    async def run():
        async with run_network(tmp_path, "north", "south", "west") as daemons:
            north, south, _ = daemons
            await share_birds(tmp_path, daemons)
            for label, sign in (("jay", 1), ("tit", -1)):
                for k in range(12):
                    content = f"{-400 * k} {-4400 + 400 * k} {sign * 5000}"
                    query = {"label": label, "propose": "true", "defer": "true"}
                    await send(north, "/media/birds/examples", content, **query)
                if label == "tit":
                    # Only the examples of a folder are held out. These are too unlike for a burst.
                    vectors = np.random.default_rng(0).integers(-5000, 0, (60, 3))
                    files = {f"tit/{k}.jpg": " ".join(map(str, v)) for k, v in enumerate(vectors)}
                    write_files(tmp_path / "photos-0", files)
                await post(north, "/media/birds/learn")
                [task] = (await until(north, is_offered_and_scored))["tasks"]
            assert task["assessment"]["test_rows"] < task["test_rows"]
            assert task["now"] == 1
            assert task["assessment"]["scores"]["shared"]["accuracy"]["value"] == pytest.approx(1)
            assert " approve birds" in await run_command("status")
            assert "jay" not in await list_classes(south)

            # The revision that "tit" replaced must not keep its copy of the first jay.
            *_, oldest = (await get(north, "/media/birds/examples"))["examples"]
            await post(north, f"/media/birds/examples/{oldest['key']}/delete")
            await until(north, lambda _: not find_traces(Home(tmp_path / "north"), "0 -4400 5000"))
            await until(north, is_offered_and_scored)

            requests = await get(north, "/approvals")
            assert (len(requests["approvals"]), len(requests["optional"])) == (0, 1)
            assert "asks you" not in await run_command("approve", "birds", "--yes")
            for daemon in (north, south):
                await until(daemon, lambda status: status["tasks"][0]["classes"]["known"] == 4)
            assert (await list_classes(south))["jay"] == (0, "learned")

            await run_command("task", "classes", "birds", "--rename", "jay", "tit")
            classes = await list_classes(north)
            assert (classes["jay"], classes["tit"]) == ((0, "withdrawn"), (83, "shared"))

    with encoding_numbers():
        asyncio.run(run())


@pytest.mark.slow
@pytest.mark.parametrize("label", ["robin", "wren"])
def test_renamed_class_can_be_approved_at_once(tmp_path, label):
    async def run_command(name, *words):
        arguments = ["--home", str(tmp_path / name), *words, "--yes"]
        assert await asyncio.to_thread(main, arguments) == 0

    async def run():
        async with run_network(tmp_path, "north", "south", "west") as daemons:
            north = daemons[0]
            await share_birds(tmp_path, daemons)
            await run_command("north", "task", "classes", "birds", "--rename", "owl", label)
            await run_command("north", "approve", "birds", "--waive")
            for name, daemon in zip(("south", "west"), daemons[1:], strict=True):
                await until(daemon, lambda listed: bool(listed["approvals"]), "/approvals")
                await run_command(name, "approve", "birds", "--waive")
            await until(north, lambda status: status["tasks"][0]["is_current"])
            assert (await list_classes(north))[label][1] == "shared"

    with encoding_numbers():
        asyncio.run(run())


@pytest.mark.slow
def test_approve_says_what_holds_up_the_update(tmp_path, capsys, monkeypatch):
    monkeypatch.setattr("peer.cli.consent.approve.MAX_WAIT_S", 0.5)

    def lacks_rows(status):
        wait = status["tasks"][0]["wait"]
        return wait is not None and wait["cause"] == "few-rows"

    async def run():
        async with run_network(tmp_path, "north", "south", "west") as daemons:
            await share_birds(tmp_path, daemons)
            await post(daemons[0], f"{CLASSES}/delete", {"label": "owl"})
            await until(daemons[0], lacks_rows)
            arguments = ["--home", str(tmp_path / "north"), "approve", "birds", "--yes"]
            assert await asyncio.to_thread(main, arguments) == 4

    with encoding_numbers():
        asyncio.run(run())
    assert "but the task needs 20" in capsys.readouterr().err


@pytest.mark.slow
def test_deleted_example_leaves_the_secure_total_of_three_devices(tmp_path):
    async def wait_for_rows(daemons, n_rows):
        for daemon in daemons:
            await until(daemon, lambda status: status["tasks"][0]["rows_total"] == n_rows)

    async def approve(north):
        await until(north, lambda listed: listed["approvals"] or listed["optional"], "/approvals")
        arguments = ["--home", str(tmp_path / "north"), "approve", "birds", "--yes"]
        assert await asyncio.to_thread(main, arguments) == 0

    async def run():
        async with run_network(tmp_path, "north", "south", "west") as daemons:
            north = daemons[0]
            await share_birds(tmp_path, daemons)
            [card] = (await get(north, "/tasks"))["tasks"]
            assert card["privacy"] == "sums"
            n_rows = (await get(north, "/status"))["tasks"][0]["rows_total"]
            await send(north, "/media/birds/examples", "5123 77 4321", label="owl")
            await approve(north)
            await wait_for_rows(daemons, n_rows + 1)

            [example] = (await get(north, "/media/birds/examples"))["examples"]
            await post(north, f"/media/birds/examples/{example['key']}/delete")
            # The rows are those of the first total again, so this update needs no approval.
            await wait_for_rows(daemons, n_rows)
            await until(north, lambda _: not find_traces(Home(tmp_path / "north"), "5123 77 4321"))

    with encoding_numbers():
        asyncio.run(run())
