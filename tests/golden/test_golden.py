"""Test wire compatibility by replaying recorded sessions against the current code.

Each protocol version has a folder with the exact bytes that both sides sent when it was introduced.
Given the old side's bytes, the current code must produce the recorded messages. Only HELLO may
differ, by offering more versions and capabilities.
"""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest

from protocol.backward_compat import LATER_CARDS
from protocol.frames import message_frame
from protocol.membership.joining import Joiner, read_link
from protocol.messages import Hello, Message

from .peers import COHORT_INPUTS, OLD_SUMS, AggregationMember, Initiator, Peer
from .replayed import RECORDINGS, decode_stream, read

for_each_recording = pytest.mark.parametrize("recording", RECORDINGS, ids=lambda path: path.name)


def assert_same_messages(new: bytes, recorded: bytes, version: int, label: str) -> None:
    """Assert that two streams hold the same messages, except that HELLO may offer more versions and
    capabilities.
    """
    sent, expected = decode_stream(new), decode_stream(recorded)
    assert [type(m) for m in sent] == [type(m) for m in expected], label
    for actual, reference in zip(sent, expected, strict=True):
        if isinstance(actual, Hello):
            assert isinstance(reference, Hello)
            assert version in actual.versions
            assert set(actual.capabilities) >= set(reference.capabilities)
            assert (actual.revocations, actual.tasks) == (reference.revocations, reference.tasks)
        else:
            assert actual == reference, label


def add_required_capability(frame: bytes) -> bytes:
    """Add `later-cards` to a recorded HELLO, because a member without it is refused."""
    [hello] = decode_stream(frame)
    assert isinstance(hello, Hello)
    return message_frame(replace(hello, capabilities=(*hello.capabilities, LATER_CARDS)))


def version_of(recording: Path) -> int:
    return int(recording.name.removeprefix("v"))


def test_every_protocol_version_has_a_recording() -> None:
    from protocol.messages import VERSION

    assert [version_of(path) for path in RECORDINGS] == list(range(1, VERSION + 1))


@for_each_recording
def test_responder_matches_recording(recording: Path) -> None:
    peer = Peer(read(recording, "setup.json"))
    for step in read(recording, "session.json"):
        link = step["link"]
        if "connects" in step:
            new = peer.connect(link, step["connects"])
        elif step["what"] == "HELLO":
            new = peer.receive(link, add_required_capability(bytes.fromhex(step["old"])))
        else:
            new = peer.receive(link, bytes.fromhex(step["old"]))
        assert_same_messages(
            new,
            bytes.fromhex(step["new"]),
            version_of(recording),
            str(step.get("what", "connecting")),
        )
    assert peer.notifications.count("exchange.committed") == sum(
        step.get("what") == "COMMIT" for step in read(recording, "session.json")
    )
    assert {"member.joined", "peer.revoked", "join.refused"} <= set(peer.notifications)
    assert not any(peer.is_open.values())


@for_each_recording
def test_initiator_matches_recording(recording: Path) -> None:
    found = read(recording, "setup.json")
    side = Initiator(found)
    for step in read(recording, "initiator.json"):
        match step["what"]:
            case "nothing, it is proposed to":
                new = side.propose(b"exchange one    ")
            case "nothing, it is asked for a result":
                new = side.fetch(b"fetch one       ")
            case _:
                new = side.receive(bytes.fromhex(step["old"]))
        assert_same_messages(new, bytes.fromhex(step["new"]), version_of(recording), step["what"])
    assert side.moved == 1
    for name, value in side.state.items():
        np.testing.assert_allclose(
            value,
            (np.array(found["sums"][name]) + np.array(OLD_SUMS[name])) / 2,
            rtol=0,
            atol=1e-12,
        )
    assert side.fetched is not None


@for_each_recording
def test_joiner_accepts_recorded_inviter_reply(recording: Path) -> None:
    found = read(recording, "setup.json")
    seeds = [bytes.fromhex(found["seeds"][name]) for name in ("joiner", "joiners authority")]
    joiner = Joiner(
        read_link(found["link"]), bytes.fromhex(found["founder"]), "joiner", *seeds, found["now"]
    )
    steps = [step for step in read(recording, "session.json") if step["link"] == 2]
    request = joiner.receive(bytes.fromhex(steps[0]["new"]), found["now"])
    assert request == bytes.fromhex(steps[1]["old"])
    joiner.receive(bytes.fromhex(steps[1]["new"]), found["now"])
    assert joiner.identity is not None
    assert joiner.identity.may_invite


@for_each_recording
def test_secure_aggregation_matches_recording(recording: Path) -> None:
    found, member = read(recording, "sums.json"), AggregationMember(0)
    for step in found["steps"]:
        sent = (
            member.begin()
            if step["from"] is None
            else member.receive(step["from"], bytes.fromhex(step["old"]))
        )
        assert {str(link): data.hex() for link, data in sent.items()} == step["new"]
    assert member.total == found["total"] == np.sum(COHORT_INPUTS, axis=0).tolist()


@for_each_recording
def test_recorded_messages_reencode_identically(recording: Path) -> None:
    sent = [
        bytes.fromhex(step[side])
        for name in ("session.json", "initiator.json")
        for step in read(recording, name)
        for side in ("old", "new")
        if side in step
    ]
    decoded = [m for data in sent for m in decode_stream(data) if isinstance(m, Message)]
    assert len({type(m) for m in decoded}) > 15
    for message in decoded:
        assert any(message_frame(message) in data for data in sent)
