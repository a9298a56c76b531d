"""Tests for the authentication, invites and lifetime of the managed Mosquitto broker."""

import asyncio
import socket

import msgspec
import pytest

from peer.home.mqtt_settings import broker_for_invite, brokers_from_invite, save_brokers
from peer.relay.broker_probe import probe_broker
from peer.relay.mosquitto import create_broker_credentials, serve
from protocol.membership.joining import Invite, invite_link, read_link
from tests.peer.daemon.local_daemons import (
    ONE,
    OTHER,
    get,
    make_home,
    post,
    running,
    until,
)
from tests.peer.relay.mosquitto import MISSING, PROGRAM


@pytest.fixture
def own(tmp_path):
    if PROGRAM is None:
        pytest.skip(str(MISSING))
    with socket.socket() as free:
        free.bind(("127.0.0.1", 0))
        port = free.getsockname()[1]
    return create_broker_credentials(tmp_path / "pi", port)


async def is_up(settings):
    async with asyncio.timeout(30):
        while await probe_broker(settings) is not None:  # noqa: ASYNC110 (waiting for a subprocess)
            await asyncio.sleep(0.05)


def test_broker_requires_password_and_pinned_certificate(tmp_path, own):
    async def run_scenario():
        serving = asyncio.create_task(serve(tmp_path / "pi", own))
        await is_up(own)
        assert (
            await probe_broker(msgspec.structs.replace(own, password="guess"))
            == "it refuses this user and password"
        )
        assert (
            await probe_broker(msgspec.structs.replace(own, user=None, password=None))
            == "it refuses this user and password"
        )
        assert (
            await probe_broker(msgspec.structs.replace(own, pin="00" * 32))
            == "its certificate is not trusted (it is not the pinned one)"
        )
        assert "hung up" in str(
            await probe_broker(
                msgspec.structs.replace(own, pin=None, url=own.url.replace("mqtts", "mqtt"))
            )
        )
        serving.cancel()
        await asyncio.gather(serving, return_exceptions=True)
        assert await probe_broker(own) == "nothing listens there"

    asyncio.run(run_scenario())


@pytest.mark.slow
def test_invited_device_adopts_broker_automatically(tmp_path, own):
    async def run_scenario():
        home = make_home(tmp_path / "pi", ONE)
        save_brokers(home.path, (own,))
        async with running(home) as pi, running(make_home(tmp_path / "new", OTHER)) as new:
            await until(pi, lambda found: found["relays"][0]["is_connected"])
            await post(new, "/join", {"link": (await post(pi, "/invites"))["link"]})
            await until(new, lambda found: found["relays"] and found["relays"][0]["is_connected"])
            assert (await get(new))["network"] == ONE.network.hex()
        assert await probe_broker(own) == "nothing listens there"

    asyncio.run(run_scenario())


def test_invite_lists_broker_at_each_host(own):
    invite = Invite(
        ("192.168.1.7:8786", "[fd00::7]:8786", "192.168.1.7:9000"),
        ONE.peer,
        bytes(16),
        1,
        broker_for_invite((own,)),
    )
    found = brokers_from_invite(read_link(invite_link(invite)))
    port = own.address[1]
    assert [broker.url for broker in found] == [
        f"mqtts://192.168.1.7:{port}",
        f"mqtts://[fd00::7]:{port}",
    ]
    assert {(broker.user, broker.password, broker.pin) for broker in found} == {
        (own.user, own.password, own.pin)
    }
    assert brokers_from_invite(Invite(("a:1",), ONE.peer, bytes(16), 1)) == ()
