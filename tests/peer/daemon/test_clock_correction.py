"""Tests of the daemon while it replaces its runtime, as it does after the system clock was set
back.
"""

import asyncio
import time
from dataclasses import replace

import pytest

from peer.daemon import runtime_supervisor
from peer.daemon.core_event_loop import MonotonicWallClock
from peer.daemon.runtime import PeerRuntime
from protocol.membership.identity import issue_leaf
from protocol.membership.recovery import link_identities, refound_network

from .local_daemons import ONE, get, make_home, make_member, post, running, until

DAY_S = 86_400

pytestmark = pytest.mark.slow


def test_daemon_follows_a_corrected_clock_and_keeps_answering(tmp_path, monkeypatch):
    clocks = iter([MonotonicWallClock(lambda: time.time() + 120 * DAY_S), MonotonicWallClock()])
    monkeypatch.setattr(runtime_supervisor, "MonotonicWallClock", lambda: next(clocks))
    monkeypatch.setattr(runtime_supervisor, "CLOCK_CHECK_S", 0.05)
    close = PeerRuntime.close

    async def run_scenario():
        is_restarting = asyncio.Event()

        async def close_slowly(runtime):
            is_restarting.set()
            await asyncio.sleep(0.5)
            await close(runtime)

        monkeypatch.setattr(PeerRuntime, "close", close_slowly)
        monkeypatch.setattr(runtime_supervisor, "MAX_CLOCK_LEAD_S", 365 * DAY_S)
        async with running(make_home(tmp_path / "pi", ONE)) as pi:
            await until(pi, lambda status: status["certificate_until"] > time.time() + 200 * DAY_S)
            monkeypatch.setattr(runtime_supervisor, "MAX_CLOCK_LEAD_S", DAY_S)
            await is_restarting.wait()
            assert (await get(pi))["name"] == "pi"
            await until(pi, lambda status: status["certificate_until"] < time.time() + 91 * DAY_S)
            assert (await post(pi, "/invites"))["expires"] < time.time() + DAY_S

    asyncio.run(run_scenario())


def test_following_a_recovery_again_replaces_a_misdated_certificate(tmp_path):
    founder = refound_network(make_member(ONE, b"f"), b"n" * 32, b"b" * 32, time.time())
    member = link_identities(make_member(ONE, b"m"), make_member(founder, b"m"))
    leaf = issue_leaf(
        founder.authority_key, founder.authority, member.key.public_key(), time.time() + 70 * DAY_S
    )
    homes = [
        make_home(tmp_path / "barn", founder),
        make_home(tmp_path / "cellar", replace(member, leaf=leaf)),
    ]

    async def run_scenario():
        async with running(homes[0]) as barn, running(homes[1]) as cellar:
            await post(cellar, "/recovery/join", {"link": (await post(barn, "/recovery"))["link"]})
            await until(cellar, lambda status: status["live_peers"] == 1)

    asyncio.run(run_scenario())
