"""Tests of the membership endpoints, from invite to revocation, with two real daemons on
loopback.
"""

from __future__ import annotations

import asyncio
import socket
from pathlib import Path
from typing import Any

import pytest

from peer.daemon.network_changes import POLL_S
from peer.home.store import read_saved
from peer.operations.commands import resolve_peer
from peer.text.errors import ControlError
from protocol.membership.identity import PeerId
from tests.peer.daemon.local_daemons import (
    ONE,
    OTHER,
    TASK,
    get,
    make_home,
    make_rows,
    post,
    running,
    until,
)


class FakeDaemon:
    """A fake daemon with a revoked and a live peer of the same name."""

    def peers(self) -> list[dict[str, Any]]:
        return [
            {"id": "11" * 32, "short": "AAAA-AAAA", "name": "laptop", "state": "revoked"},
            {"id": "22" * 32, "short": "BBBB-BBBB", "name": "laptop", "state": "live"},
        ]


def test_name_resolves_to_unrevoked_peer() -> None:
    known: Any = FakeDaemon()
    assert resolve_peer(known, "laptop") == b"\x22" * 32
    assert resolve_peer(known, "aaaa-aaaa") == b"\x11" * 32


async def expect_error(call: Any) -> ControlError:
    with pytest.raises(ControlError) as caught:
        await call
    return caught.value


@pytest.mark.slow
def test_new_member_receives_nothing_until_confirmed(tmp_path: Path) -> None:
    async def run_scenario() -> None:
        async with (
            running(make_home(tmp_path / "pi", ONE)) as pi,
            running(make_home(tmp_path / "laptop", OTHER)) as laptop,
        ):
            task = (
                await post(pi, "/tasks", TASK | {"thresholds": {"min_rows": 5, "min_peers": 2}})
            )["id"]
            await post(
                pi, f"/tasks/{task}/accept", {"source": str(make_rows(tmp_path / "pi.csv", 0.0))}
            )
            invited = await post(pi, "/invites", {"confirm": True})
            joined = await post(laptop, "/join", {"link": invited["link"]})
            [guest] = (await get(pi, "/pending"))["pending"]
            assert (guest["id"], guest["name"], guest["words"]) == (
                joined["peer"],
                "laptop",
                joined["words"],
            )
            assert (joined["is_waiting"], joined["network"]) == (True, None)
            await asyncio.sleep(2 * POLL_S)
            assert (await get(pi, "/peers"))["peers"] == []
            assert (await get(laptop))["network"] == OTHER.network.hex()
            assert (await get(laptop, "/tasks"))["tasks"] == []
            assert await post(pi, "/pending/laptop", {"yes": True}) == {"peer": joined["peer"]}
            assert (await get(pi, "/pending"))["pending"] == []
            await until(laptop, lambda found: bool(found["tasks"]), "/tasks")
            await post(
                laptop,
                f"/tasks/{task}/accept",
                {"source": str(make_rows(tmp_path / "laptop.csv", 3.0))},
            )
            await until(pi, lambda found: found["tasks"][0]["exchanges"] > 0)

    asyncio.run(run_scenario())


@pytest.mark.slow
@pytest.mark.parametrize("is_same", [True, False])
def test_both_devices_keep_the_words_across_a_restart(tmp_path: Path, is_same: bool) -> None:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        port = listener.getsockname()[1]
    here = make_home(tmp_path / "pi", ONE, port=port)
    there = make_home(tmp_path / "laptop", OTHER)

    async def run_scenario() -> None:
        async with running(here) as pi, running(there) as laptop:
            invited = await post(pi, "/invites", {"confirm": True})
            joined = await post(laptop, "/join", {"link": invited["link"]})
        async with running(here) as pi, running(there) as laptop:
            [guest] = (await get(pi, "/pending"))["pending"]
            assert guest["words"] == (await get(laptop))["joining"]["words"] == joined["words"]
            await post(pi, f"/pending/{joined['peer']}", {"yes": is_same})
            assert (await get(pi, "/pending"))["pending"] == []
            if is_same:
                await until(pi, lambda found: found["live_peers"] == 1)
                assert not (await get(laptop)).get("joining")
                return
            status = await until(laptop, lambda found: bool(found["joining"]["refusal"]))
            assert status["network"] == OTHER.network.hex()
            assert (await get(pi, "/peers"))["peers"] == []
            error = await expect_error(post(pi, "/pending/laptop", {"yes": True}))
            assert "is waiting" in error.sentence
            await post(laptop, "/join/cancel")
            assert not (await get(laptop)).get("joining")

    asyncio.run(run_scenario())


@pytest.mark.slow
def test_peer_can_be_labelled_and_absence_is_explained(tmp_path: Path) -> None:
    here = make_home(tmp_path / "pi", ONE)

    async def run_scenario() -> None:
        async with running(here) as pi:
            async with running(make_home(tmp_path / "laptop", OTHER)) as laptop:
                joined = await post(laptop, "/join", {"link": (await post(pi, "/invites"))["link"]})
                # Invites need no confirmation by default.
                assert (await get(pi, "/pending"))["pending"] == []
                await until(pi, lambda found: bool(found["peers"]), "/peers")
                await post(pi, "/peers/laptop/name", {"name": " Großmutters Küche "})
                [peer] = (
                    await until(pi, lambda found: found["peers"][0]["state"] == "live", "/peers")
                )["peers"]
                assert (peer["name"], peer["own_name"], peer["version"]) == (
                    "Großmutters Küche",
                    "laptop",
                    (await get(pi))["version"],
                )
                assert (
                    await expect_error(
                        post(pi, f"/peers/{joined['peer']}/name", {"name": "two\nlines"})
                    )
                ).exit == 2
            [peer] = (
                await until(pi, lambda found: found["peers"][0]["why"] is not None, "/peers")
            )["peers"]
            assert (
                peer["why"] == "Großmutters Küche is switched on, but Chinwag is not running on it."
            )
            assert (peer["next"], peer["command"]) == (
                "On Großmutters Küche, type this:",
                "chinwag start --background",
            )
            assert read_saved(here.path).names == {
                PeerId(bytes.fromhex(joined["peer"])): "Großmutters Küche"
            }
            await post(pi, f"/peers/{joined['peer']}/name", {"name": None})
            assert [peer["name"] for peer in (await get(pi, "/peers"))["peers"]] == ["laptop"]

    asyncio.run(run_scenario())
