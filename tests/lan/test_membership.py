"""Tests that only current members receive data and that an invite admits exactly one device.

The tests connect to real daemons with an independent TLS client (stranger.py).
"""

from __future__ import annotations

import json
import os
import sqlite3
import sys
import time
from collections.abc import Callable, Sequence
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from peer.home.config import Home, save_identity
from protocol.frames import FrameReader, message_frame
from protocol.membership.identity import Identity, found_network
from protocol.membership.joining import Joiner, read_link
from protocol.messages import (
    CHUNK_TYPE,
    VERSION,
    Close,
    CloseCode,
    Fetch,
    Hello,
    Message,
    Propose,
    Result,
    decode_message,
)
from scenarios.lan import Lan
from scenarios.testbed.devices import Device, admitted, provision_network, until

TASK = "leaks"
PORT = 8786

pytestmark = pytest.mark.timeout(300)


@dataclass(frozen=True)
class ProbeResult:
    """The outcome of a connection attempt: the frame types received, the CLOSE codes, and whether
    the connection ended.
    """

    types: tuple[int, ...]
    codes: tuple[int, ...]
    is_ended: bool


@dataclass(frozen=True)
class Group:
    """Three members with a trained model, and an outside host from which connection attempts are
    made.
    """

    lan: Lan
    members: list[Device]
    outside: Device
    folder: Path

    def probe(
        self, identity: Identity | None, *messages: Message, manner: str = "patient"
    ) -> ProbeResult:
        """Send `messages` to the first member as `identity` (None for no certificate) and return
        the outcome.
        """
        files: list[str] = []
        if identity is not None:
            home = Home(self.folder / "somebody")
            save_identity(home, identity)
            files = [str(home.identity / "leaf.pem"), str(home.identity / "key.pem")]
        argv = [
            sys.executable,
            str(Path(__file__).with_name("stranger.py")),
            self.members[0].host.address,
            str(PORT),
            manner,
            *files,
        ]
        process = self.outside.host.popen(argv, stdin=-1, stdout=-1, text=True)
        out, _ = process.communicate(b"".join(map(message_frame, messages)).hex(), timeout=60)
        answer = json.loads(out)
        frames = list(FrameReader().receive(bytes.fromhex(answer["received"])))
        codes = [decode_message(f.type, f.payload).code for f in frames if f.type == Close.TYPE]
        return ProbeResult(
            tuple(f.type for f in frames), tuple(codes), answer["ended"] != "still open"
        )

    def build_requests(self) -> Sequence[Message]:
        """Return the messages that a member would send to fetch a result and propose an
        exchange.
        """
        task = next(task for task, part in self.members[0].saved().results if part == "statistics")
        state = self.members[0].saved().states[task, "statistics"]
        about = {"task": task, "part": "statistics"}
        offer = {
            "schema": bytes(32),
            "encoding": "f64",
            "weight": 1,
            "size": 8,
            "digest": bytes(32),
        }
        return (
            Hello(
                versions=(VERSION,),
                agent="stranger",
                capabilities=("later-cards",),
                revocations=bytes(32),
                tasks=bytes(32),
            ),
            Fetch(xid=os.urandom(16), **about),
            Propose(
                xid=os.urandom(16),
                epoch=state.epoch.number,
                starter=state.epoch.starter,
                **about,
                **offer,
            ),
        )


@pytest.fixture(scope="module")
def three(
    group: Callable[[int], tuple[Lan, list[Device]]], tmp_path_factory: pytest.TempPathFactory
) -> Group:
    folder = tmp_path_factory.mktemp("rows")
    lan, [*members, outside] = group(4)
    provision_network(members, period_s=0.1)
    for member in members:
        member.start()
    for member in members:
        member.wait_until_up()
    rng = np.random.default_rng(1)
    for member in members:
        kind = rng.integers(2, size=50)
        lines = [
            f"{x},{y},{'yes' if k else 'no'}"
            for k, (x, y) in zip(kind, rng.normal(size=(50, 2)) + kind[:, None], strict=True)
        ]
        file = folder / f"{member.host.name}.csv"
        file.write_text("\n".join(["x,y,leak", *lines]) + "\n")
        rows = ("--data", str(file), "--holdout", "0", "--yes")
        if member is members[0]:
            member.chinwag(
                "task",
                "new",
                TASK,
                "--model",
                "lda",
                "--target",
                "leak",
                "--privacy",
                "open",
                *rows,
            )
        else:
            wait_for(member, "task.offered")
            member.chinwag("task", "accept", TASK, *rows)
    for member in members:
        wait_for_rows(member, 150)
    return Group(lan, members, outside, folder)


def wait_for(device: Device, event: str) -> None:
    until(lambda: device.read_events(event), device.read_log_tail)


def wait_for_rows(device: Device, rows: int) -> None:
    """Wait until a device has published a converged result that covers `rows` rows."""

    def is_there() -> bool:
        result = device.published()
        return (
            result is not None
            and result.facts["is_settled"]
            and round(result.arrays["rows"] / result.arrays["starter"]) == rows
        )

    until(is_there, device.read_log_tail)


# members only


def test_non_members_receive_no_data(three: Group) -> None:
    founder, now = three.members[0].identity(), time.time()
    foreigner = found_network(os.urandom(32), os.urandom(32), os.urandom(32), now)
    expired = admitted(founder, now - 400 * 86_400, days=1)
    for identity in (None, foreigner, expired):
        for manner in ("patient", "eager"):
            assert three.probe(identity, *three.build_requests(), manner=manner) == ProbeResult(
                (), (), True
            )
    member = three.probe(
        admitted(founder, now), *three.build_requests(), Close(code=int(CloseCode.NORMAL))
    )
    assert {Hello.TYPE, Result.TYPE, CHUNK_TYPE} <= set(member.types), "what the others do not get"


def test_daemon_of_another_network_is_rejected(three: Group) -> None:
    first = three.members[0]
    provision_network([three.outside], static=(f"{first.host.address}:{PORT}",))
    three.outside.start("-v")
    wait_for(three.outside, "dial.failed")
    assert three.outside.peers() == {}
    three.outside.stop()
    peer = three.outside.identity().peer.hex()
    assert not any(peer in member.log.read_text() for member in three.members)
    assert peer not in {neighbour["id"] for neighbour in first.peers().values()}


def test_revoked_member_receives_only_the_close_code(three: Group) -> None:
    *rest, revoked = three.members
    peer = revoked.identity().peer.hex()
    rest[0].chinwag("revoke", revoked.host.name, "--yes")
    for member in rest:
        wait_for_rows(member, 100)
        wait_for(member, "peer.revoked")
    wait_for(revoked, "identity.revoked")
    before = [count_exchanges_with(member, peer) for member in rest]
    assert three.probe(revoked.identity(), *three.build_requests()) == ProbeResult(
        (Close.TYPE,), (CloseCode.REVOKED,), True
    )
    # Delete the revocation from its database, so that it tries to reconnect.
    revoked.kill()
    with closing(sqlite3.connect(revoked.home / "state.db")) as store, store:
        store.execute("DELETE FROM revocations")
    others = len(revoked.read_events("exchange.committed"))
    revoked.start()
    wait_for_another(revoked, "task.opened")
    until(
        lambda: {peer["state"] for peer in revoked.peers().values()} & {"lost", "quiet", "revoked"},
        revoked.read_log_tail,
        every_s=0.3,
    )
    time.sleep(3)  # Allow many gossip periods for an unwanted exchange to occur.
    assert [count_exchanges_with(member, peer) for member in rest] == before
    assert len(revoked.read_events("exchange.committed")) == others
    states = [
        found["state"]
        for member in rest
        for found in member.peers().values()
        if found["id"] == peer
    ]
    assert states == ["revoked"] * len(rest)


def count_exchanges_with(device: Device, peer: str) -> int:
    return sum(1 for event in device.read_events("exchange.committed") if event["peer"] == peer)


def wait_for_another(device: Device, event: str) -> None:
    before = len(device.read_events(event))
    until(lambda: len(device.read_events(event)) > before, device.read_log_tail)


# invites


@pytest.fixture(scope="module")
def expiring(three: Group) -> dict[str, Any]:
    """Create an invite with the minimum lifetime of one minute."""
    return dict(three.members[0].chinwag("invite", "--ttl", "60s", "--json").json)


def test_open_invite_exposes_only_hello(three: Group, expiring: dict[str, Any]) -> None:
    assert expiring["expires"] > time.time()
    assert three.probe(None, *three.build_requests()[1:]) == ProbeResult(
        (Hello.TYPE, Close.TYPE), (CloseCode.BAD_STATE,), True
    )


def test_invite_is_single_use(three: Group) -> None:
    link = three.members[0].chinwag("invite", "--json").json["link"]
    first, second = (
        Device(three.outside.host, three.folder / name) for name in ("first", "second")
    )
    first.chinwag("join", link, "--name", "guest")
    assert first.identity().network == three.members[0].identity().network
    refused = second.chinwag("join", link, code=4)
    assert "used already" in refused.err
    assert not (second.home / "identity").exists()


def test_mistyped_link_is_rejected_before_connecting(three: Group) -> None:
    link = three.members[0].chinwag("invite", "--json").json["link"]
    guest = Device(three.outside.host, three.folder / "mistyped")
    rules = "add table inet watch; add chain inet watch out { type filter hook output priority 0; }"
    guest.host.run(["nft", f"{rules}; add rule inet watch out tcp flags syn counter"], check=True)
    for at in range(12, len(link), len(link) // 6):
        wrong = link[:at] + ("a" if link[at] != "a" else "b") + link[at + 1 :]
        assert "copy it once more" in guest.chinwag("join", wrong, code=2).err
    assert guest.chinwag("join", link[:-3], code=2).err
    assert count_dials(guest) == 0
    guest.chinwag("join", link)
    assert count_dials(guest) > 0


def count_dials(device: Device) -> int:
    """Return the kernel's count of this device's outgoing TCP connection attempts."""
    listed = json.loads(
        device.host.run(["nft", "-j", "list", "table", "inet", "watch"], check=True).stdout
    )["nftables"]
    [counter] = [
        part["counter"]
        for line in listed
        if "rule" in line
        for part in line["rule"]["expr"]
        if "counter" in part
    ]
    return int(counter["packets"])


def test_expired_invite_is_rejected_by_both_sides(three: Group, expiring: dict[str, Any]) -> None:
    remaining = expiring["expires"] - time.time()
    assert remaining < 60
    time.sleep(max(remaining + 0.5, 0))
    late = Device(three.outside.host, three.folder / "late")
    assert "expired" in late.chinwag("join", expiring["link"], code=4).err
    three.members[0].chinwag("invite")
    outcome = three.probe(None, make_join_with_clock_skew(three, expiring))
    assert outcome == ProbeResult((Hello.TYPE, Close.TYPE), (CloseCode.INVITE_REFUSED,), True)


def make_join_with_clock_skew(three: Group, expiring: dict[str, Any]) -> Message:
    """Build the join request of a device whose clock is five minutes slow, so that it considers the
    invite valid.
    """
    founder = three.members[0].identity()
    joiner = Joiner(
        read_link(expiring["link"]),
        founder.leaf,
        "late",
        os.urandom(32),
        os.urandom(32),
        time.time() - 300,
    )
    greeting = Hello(
        versions=(VERSION,),
        agent="chinwag",
        capabilities=(),
        revocations=bytes(32),
        tasks=bytes(32),
    )
    [asked] = FrameReader().receive(joiner.receive(message_frame(greeting), time.time() - 300))
    return decode_message(asked.type, asked.payload)
