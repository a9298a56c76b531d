"""Tests of shared invites, second inviters and recovery, with real daemons on loopback."""

import asyncio
import time
from contextlib import AsyncExitStack, closing

import pytest

from peer.core.persisted_records import KeepCertificate, KeepRevocation, StoreValue
from peer.home.config import load_identity
from peer.home.store import Store, read_saved
from protocol.membership.identity import Identity, found_network, issue_leaf, key_from_seed
from protocol.membership.revocations import revoke
from tests.peer.daemon.local_daemons import (
    ONE,
    OTHER,
    TASK,
    get,
    make_home,
    post,
    running,
    until,
)
from tests.peer.web.routes.test_devices import expect_error

pytestmark = pytest.mark.slow

LONG_AGO = time.time() - 100 * 86_400
LOST = found_network(b"l" * 32, b"o" * 32, b"s" * 32, LONG_AGO)


def make_expired_home(folder, *records):
    """Create the home of a member whose founder is lost and whose certificate expired ten days
    ago.
    """
    key = key_from_seed(folder.name.encode().ljust(32))
    leaf = issue_leaf(LOST.authority_key, LOST.authority, key.public_key(), LONG_AGO)
    home = make_home(folder, Identity(key, LOST.root, LOST.authority, leaf))
    with closing(Store(home.path)) as store:
        store.commit([KeepCertificate(LOST.peer, LOST.leaf), *records])
    return home


def make_revocation(home):
    return KeepRevocation(revoke(LOST, load_identity(home).peer, LONG_AGO))


def list_warnings(status):
    return [warning["kind"] for warning in status["membership"]["warnings"]]


def test_invite_admits_its_number_of_devices_across_a_restart(tmp_path):
    async def run_scenario():
        async with running(make_home(tmp_path / "pi", ONE)) as pi:
            port = (await get(pi))["port"]
            invited = await post(pi, "/invites", {"devices": 2, "ttl_s": 30 * 86_400})
            async with running(make_home(tmp_path / "first", OTHER)) as first:
                await post(first, "/join", {"link": invited["link"]})
        async with (
            running(make_home(tmp_path / "pi", ONE, port=port)) as pi,
            running(make_home(tmp_path / "second", OTHER)) as second,
        ):
            [entry] = (await get(pi, "/invites"))["invites"]
            assert (entry["id"], entry["devices"]) == (invited["id"], 1)
            await post(second, "/join", {"link": invited["link"]})
            assert (await get(pi, "/invites"))["invites"] == []
            error = await expect_error(
                post(second, "/join", {"link": invited["link"], "leave_network": True})
            )
            assert "used already" in error.sentence

    asyncio.run(run_scenario())


async def tour_membership_routes(folder):
    """Withdraw an invite, promote a member, revoke it, take over its task and recover the
    network.
    """
    homes = [
        make_home(folder / "founder", ONE),
        make_home(folder / "deputy", OTHER),
        make_home(folder / "sensor", OTHER),
    ]
    async with (
        running(homes[0]) as founder,
        running(homes[1]) as deputy,
        running(homes[2]) as sensor,
    ):
        withdrawn = (await post(founder, "/invites/setup", {"devices": 5}))["invite"]
        link = (await post(founder, "/invites"))["link"]
        await post(founder, f"/invites/{withdrawn['id']}/withdraw")
        assert len((await get(founder, "/invites"))["invites"]) == 1
        assert (
            "withdrawn"
            in (await expect_error(post(deputy, "/join", {"link": withdrawn["link"]}))).sentence
        )

        await post(deputy, "/join", {"link": link})
        await until(
            founder, lambda status: any(member["name"] == "deputy" for member in status["members"])
        )
        assert (
            list_warnings(await get(founder))
            == list_warnings(await get(deputy))
            == ["single-inviter"]
        )
        await post(founder, "/peers/deputy/promote")
        assert (await get(founder))["membership"]["inviters"] == ["deputy", "founder"]
        assert list_warnings(await get(founder)) == []
        assert load_identity(homes[1]).may_invite

        await post(sensor, "/join", {"link": (await post(deputy, "/invites"))["link"]})
        await until(
            founder,
            lambda status: any(
                member["name"] == "sensor" and member["is_online"] for member in status["members"]
            ),
        )
        await until(
            deputy, lambda status: any(member["name"] == "sensor" for member in status["members"])
        )
        assert (
            "only the network's founder"
            in (await expect_error(post(deputy, "/peers/sensor/promote"))).sentence.lower()
        )
        # A renewed certificate is accepted only if it expires at least a second later.
        await asyncio.sleep(1)
        assert (await get(founder, "/peers/deputy/revocation"))["dependents"] == ["sensor"]
        assert (await get(deputy, "/peers/founder/revocation"))["refusal"]
        await post(founder, "/peers/sensor/renew")
        await post(deputy, "/tasks", TASK)
        await until(sensor, lambda found: found["tasks"], "/tasks")
        assert (
            "still a member"
            in (await expect_error(post(sensor, "/tasks/pumps/take-over"))).sentence
        )
        await post(founder, "/revocations", {"peer": "deputy"})
        await until(
            sensor,
            lambda found: (
                {peer["name"]: peer["state"] for peer in found["peers"]}["deputy"] == "revoked"
            ),
            "/peers",
        )
        assert not (await get(sensor))["is_revoked"]
        await post(sensor, "/tasks/pumps/take-over")
        assert (await get(sensor, "/tasks"))["tasks"][0]["maintainer_name"] == "sensor"

        await until(deputy, lambda status: status["is_revoked"])
        assert (
            "revoked"
            in (await expect_error(post(deputy, "/recovery", {"replace_root": True}))).sentence
        )
        assert (
            "nothing to recover"
            in (await expect_error(post(founder, "/recovery", {"replace_root": True}))).sentence
        )
        link = (await post(sensor, "/recovery", {"replace_root": True}))["link"]
        async with running(make_home(folder / "late", OTHER)) as late:
            joined = await post(late, "/join", {"link": (await post(founder, "/invites"))["link"]})
            await until(founder, lambda status: status["live_peers"] == 1)
        await post(founder, "/revocations", {"peer": joined["peer"]})
        await post(founder, "/recovery/join", {"link": link})
        await until(sensor, lambda status: status["membership"]["pending_revocations"])
        await post(sensor, f"/peers/{joined['peer']}/keep")
        assert (await get(sensor))["membership"]["pending_revocations"] == []
        await until(
            founder,
            lambda status: (
                status["live_peers"] == 1 and status["membership"]["inviters"] == ["sensor"]
            ),
        )


def test_second_inviter_can_be_added_and_revoked(tmp_path):
    asyncio.run(tour_membership_routes(tmp_path))


def test_recovery_keeps_state_and_revocations(tmp_path):
    known = make_expired_home(tmp_path / "known")
    missed = make_expired_home(tmp_path / "missed")
    ledger = StoreValue("test-ledger", "entry", b"kept")
    leader = make_expired_home(tmp_path / "leader", ledger, make_revocation(known))
    witness = make_expired_home(tmp_path / "witness", ledger, make_revocation(missed))
    peers = [load_identity(home).peer for home in (leader, witness)]

    async def run_scenario():
        async with AsyncExitStack() as stack:
            homes = (leader, witness, known, missed, make_home(tmp_path / "stranger", OTHER))
            first, second, refused, expelled, stranger = [
                await stack.enter_async_context(running(home)) for home in homes
            ]
            assert "--yes" in (await expect_error(post(first, "/recovery"))).next
            link = (await post(first, "/recovery", {"replace_root": True}))["link"]
            assert (
                "recovery link"
                in (
                    await expect_error(post(second, "/join", {"link": link, "leave_network": True}))
                ).sentence
            )
            for outsider in (refused, stranger):
                assert (
                    "revoked or is from another"
                    in (
                        await expect_error(post(outsider, "/recovery/join", {"link": link}))
                    ).sentence
                )

            # Neither the leader nor the device itself has heard of this revocation, until the
            # witness arrives with it.
            own_link = (await post(expelled, "/recovery", {"replace_root": True}))["link"]
            assert (
                "was revoked"
                in (await expect_error(post(second, "/recovery/join", {"link": own_link}))).sentence
            )
            await post(expelled, "/recovery/join", {"link": link})
            await until(expelled, lambda status: status["live_peers"] == 1)
            for _ in range(2):
                await post(second, "/recovery/join", {"link": link})
            await until(first, lambda status: "revocation-pending" in list_warnings(status))
            [waiting] = (await get(first))["membership"]["pending_revocations"]
            assert (waiting["name"], waiting["signer"], waiting["reporter"]) == (
                "missed",
                None,
                "witness",
            )
            assert not (await get(expelled))["is_revoked"]
            await post(first, "/revocations", {"peer": waiting["short"]})
            await until(expelled, lambda status: status["is_revoked"])

            assert "recovery-incomplete" in list_warnings(await get(first))
            await post(first, "/revocations", {"peer": LOST.peer.hex()})
            await until(
                second,
                lambda found: [peer["state"] for peer in found["peers"]].count("revoked") == 3,
                "/peers",
            )
            status = await get(second)
            assert (status["live_peers"], status["is_revoked"]) == (1, False)
            assert list_warnings(await get(first)) == ["single-inviter"]

    asyncio.run(run_scenario())
    assert [load_identity(home).peer for home in (leader, witness)] == peers
    assert [read_saved(home.path).values["test-ledger"] for home in (leader, witness)] == [
        {"entry": b"kept"}
    ] * 2


def test_revoking_the_lost_founder_spares_members_that_have_yet_to_follow(tmp_path):
    sleeper = make_expired_home(tmp_path / "sleeper")
    identity = load_identity(sleeper)
    leader = make_expired_home(tmp_path / "leader", KeepCertificate(identity.peer, identity.leaf))

    async def run_scenario():
        async with running(leader) as first, running(sleeper) as second:
            link = (await post(first, "/recovery", {"replace_root": True}))["link"]
            await post(first, "/revocations", {"peer": LOST.peer.hex()})
            [waiting] = [
                peer for peer in (await get(first, "/peers"))["peers"] if peer["state"] != "revoked"
            ]
            assert (waiting["id"], waiting["command"]) == (
                identity.peer.hex(),
                "chinwag recover LINK",
            )
            await post(second, "/recovery/join", {"link": link})
            await until(second, lambda status: status["live_peers"] == 1)

    asyncio.run(run_scenario())
