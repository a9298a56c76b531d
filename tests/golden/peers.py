"""Deterministic peers and fixtures for recording and replaying golden sessions.

Every input that affects the wire bytes is fixed: keys, certificates, the task, sufficient
statistics, the time and the random seed. The fixture is stored in the recording (`setup.json`), so
newer versions need nothing else to replay it.
"""

from __future__ import annotations

from collections.abc import Sequence
from random import Random
from typing import Any

import numpy as np

from peer.core import events as ev
from peer.core.events import Disconnect, LinkId, Seconds, Send, TaskId, Train
from peer.core.jobs import LoadRows, RowsOpened
from peer.core.node import Node, NodeConfig
from peer.core.persisted_records import KeepTask, Saved
from protocol.cards.tasks import Column, Target, Task, Thresholds
from protocol.connection import ChunkReceived, Connection, MessageReceived
from protocol.exchange import (
    Epoch,
    Exchanges,
    Offer,
    Refusal,
    SendMessage,
    SendPayload,
    Subject,
    UpdateCommitted,
)
from protocol.frames import XID_BYTES, FrameReader, encode_frame, message_frame
from protocol.membership.identity import (
    Identity,
    MemberCertificate,
    PeerId,
    found_network,
    issue_leaf,
    key_from_seed,
)
from protocol.messages import CHUNK_TYPE, Hello, decode_message
from protocol.result_download import Fetched, Fetches
from protocol.secagg.cohort import ParticipantState
from protocol.secagg.masking import hash_arrays
from protocol.secagg.session import AggregateReady, CohortReady, SecureAggregation
from protocol.signed_envelopes import card_id, sign_card
from protocol.subprotocol import Effect
from protocol.tensors import Arrays, Manifest, TensorSpec, chunks, digest, encode

NOW = 1_800_000_000
EPOCH = Epoch(7, PeerId(bytes(32)))
HELLO = Hello(
    versions=(1,), agent="chinwag/golden", capabilities=(), revocations=bytes(32), tasks=bytes(32)
)
PART = "statistics"
MANIFEST = Manifest(
    (
        TensorSpec("rows", ()),
        TensorSpec("starter", ()),
        TensorSpec("sums", (3,)),
        TensorSpec("second", (6,)),
    )
)
"""Tensor layout of the session's task: two columns without missing values and a target, so that
averaging is exact.
"""

SUMS = {
    "rows": 4.0,
    "starter": 0.0,
    "sums": [2.0, 3.25, 4.0],
    "second": [7.5, 0.625, -0.5, 21.0625, -9.5, 14.0],
}
"""Sufficient statistics of the peer under test."""

OLD_SUMS = {
    "rows": 2.0,
    "starter": 1.0,
    "sums": [1.0, -1.5, 2.5],
    "second": [2.0, 0.5, 1.25, 3.0, -2.0, 4.5],
}
"""Sufficient statistics of the old peer, which starts the epoch."""


def build_fixture() -> dict[str, Any]:
    """Build the contents of `setup.json`: the keys, certificates, task and statistics of a
    recording.
    """
    seeds = {
        "root": "r",
        "authority": "a",
        "founder": "f",
        "old": "o",
        "joiner": "j",
        "joiners authority": "i",
    }
    seeds = {name: letter.encode().hex() * 32 for name, letter in seeds.items()}
    founder = found_network(
        *(bytes.fromhex(seeds[n]) for n in ("root", "authority", "founder")), NOW
    )
    assert founder.authority is not None
    assert founder.authority_key is not None
    old = key_from_seed(bytes.fromhex(seeds["old"]))
    task = Task(
        name="golden",
        about="What every later version must still understand.",
        columns=(Column("a", False), Column("b", False)),
        target=Target("y", ()),
        model="ridge",
        alpha=0.5,
        protocol="gossip",
        encoding="int8",
        privacy="open",
        thresholds=Thresholds(1, 1),
        network=founder.network,
        author=founder.peer,
        created=NOW - 3600,
    )
    return {
        "now": NOW,
        "seeds": seeds,
        "root": founder.root.hex(),
        "inviter": founder.inviter.hex(),
        "authority": founder.authority.hex(),
        "founder": founder.leaf.hex(),
        "old": issue_leaf(founder.authority_key, founder.authority, old.public_key(), NOW).hex(),
        "task": sign_card("task", task.encode(), founder.key).hex(),
        "token": "74" * 16,
        "sums": SUMS,
    }


def load_founder(fixture: dict[str, Any]) -> Identity:
    """Load the identity of the peer under test from the fixture."""
    seeds = {name: bytes.fromhex(seed) for name, seed in fixture["seeds"].items()}
    root, inviter, leaf, authority = (
        bytes.fromhex(fixture[n]) for n in ("root", "inviter", "founder", "authority")
    )
    keys = {name: key_from_seed(seeds[name]) for name in ("founder", "authority", "root")}
    return Identity(
        keys["founder"], root, inviter, leaf, keys["authority"], authority, keys["root"]
    )


def load_old_identity(fixture: dict[str, Any]) -> Identity:
    """Load the identity of the old peer from the fixture."""
    key = key_from_seed(bytes.fromhex(fixture["seeds"]["old"]))
    return Identity(
        key,
        bytes.fromhex(fixture["root"]),
        bytes.fromhex(fixture["authority"]),
        bytes.fromhex(fixture["old"]),
    )


class Peer:
    """A complete node running the current code, with one accepted task, an open invite and a frozen
    clock.
    """

    def __init__(self, fixture: dict[str, Any]) -> None:
        card = bytes.fromhex(fixture["task"])
        self.task = TaskId(card_id(card))
        self.now = Seconds(float(fixture["now"]))
        self.sums = {name: np.array(value) for name, value in fixture["sums"].items()}
        founder = load_founder(fixture)
        saved = Saved(tasks={self.task: KeepTask(self.task, card, "accepted")})
        # With a one-day period and a frozen clock, the node never initiates an exchange.
        self.node = Node(
            founder,
            NodeConfig("golden", period_s=86_400.0, agent="chinwag/golden"),
            saved,
            Random(1),
        )
        self.sent: dict[int, bytes] = {}
        self.notifications: list[str] = []
        self.is_open: dict[int, bool] = {}
        self._certificate = MemberCertificate.from_der(bytes.fromhex(fixture["old"]))
        self.dispatch(ev.Tick())
        self.dispatch(ev.OpenInvite(bytes.fromhex(fixture["token"]), Seconds(self.now + 600), True))

    def connect(self, link: int, who: str) -> bytes:
        """Accept a connection and return the bytes sent in response.

        `who` is "old" for the old peer or "stranger" for a client without a certificate.
        """
        self.is_open[link], self.sent[link] = True, b""
        certificate = self._certificate if who == "old" else None
        return self.dispatch(
            ev.Connected(LinkId(link), certificate, None, ("10.0.0.2", 4000)), link
        )

    def receive(self, link: int, data: bytes) -> bytes:
        """Deliver bytes on a link and return the node's reply on that link."""
        return self.dispatch(ev.Received(LinkId(link), data), link)

    def dispatch(self, event: ev.Event, link: int = 0) -> bytes:
        sent = b""
        events = [event]
        while events:
            for action in self.node.handle(events.pop(0), self.now):
                match action:
                    case Send(to, data) if to == link:
                        sent += data
                    case Disconnect(to):
                        self.is_open[to] = False
                    case Train(job=LoadRows()):
                        opened = RowsOpened(
                            rows=4, train_rows=4, test_rows=0, metric="r2", alone=0.5
                        )
                        events.append(action.answer(opened, self.sums))
                    case ev.Notify(kind=kind):
                        self.notifications.append(kind)
        return sent


class Initiator:
    """The dialing side of a session, built from the connection, exchange and fetch state machines.

    It avoids `Node`, which would choose its own exchange ids.
    """

    def __init__(self, fixture: dict[str, Any]) -> None:
        self.task = bytes(card_id(bytes.fromhex(fixture["task"])))
        self.me, self.old = load_founder(fixture).peer, load_old_identity(fixture).peer
        self.state = {name: np.array(value) for name, value in fixture["sums"].items()}
        self.connection = Connection(False, HELLO)
        self.exchanges = Exchanges(self.me, self, {}, {})
        self.fetches = Fetches(self)
        self.fetched: Fetched | None = None
        self.moved = 0
        self.connection.start(0.0)

    def propose(self, xid: bytes) -> bytes:
        return self._apply_effects(
            self.exchanges.propose(1, self.old, Subject(self.task, PART), xid, 0.0)
        )

    def fetch(self, xid: bytes) -> bytes:
        return self._apply_effects(
            self.fetches.request(1, self.old, Subject(self.task, PART), MANIFEST, xid, 0.0)
        )

    def receive(self, data: bytes) -> bytes:
        events, sent = self.connection.receive(data, 0.0)
        for event in events:
            match event:
                case MessageReceived(message):
                    for subprotocol in (self.exchanges, self.fetches):
                        sent += self._apply_effects(subprotocol.receive(1, self.old, message, 0.0))
                case ChunkReceived(xid, chunk):
                    for subprotocol in (self.exchanges, self.fetches):
                        sent += self._apply_effects(subprotocol.receive_chunk(1, xid, chunk, 0.0))
        return sent

    def _apply_effects(self, effects: Sequence[Effect]) -> bytes:
        sent = b""
        for effect in effects:
            match effect:
                case SendMessage(_, message, _):
                    sent += self.connection.send(message)
                case SendPayload(_, xid, payload, _):
                    sent += b"".join(encode_frame(CHUNK_TYPE, c) for c in chunks(xid, payload))
                case Fetched():
                    self.fetched = effect
                case UpdateCommitted():
                    self.moved += 1
                    self.state = {
                        name: self.state[name] + effect.delta[name] for name in self.state
                    }
        return sent

    # Callbacks for the exchange and fetch state machines

    def result(self, subject: Subject) -> Refusal:
        return Refusal("nothing-yet")

    def offer(self, subject: Subject) -> Offer:
        payload = encode(MANIFEST, self.state, "f64", None)
        return Offer(
            EPOCH._replace(starter=self.old),
            MANIFEST,
            MANIFEST.digest(self.task, PART),
            "f64",
            1,
            payload,
            digest(payload),
        )

    def epoch(self, subject: Subject) -> Epoch:
        return EPOCH._replace(starter=self.old)

    def objection(self, subject: Subject, arrays: Arrays, weight: int) -> str | None:
        return None


COHORT_MEMBERS = tuple(PeerId(letter * 32) for letter in (b"a", b"b", b"c"))
COHORT_INPUTS = ([3, -5, 2**40], [70, 0, 1], [-8, 6, 2**40])
"""The input vector of each cohort member."""


class AggregationMember:
    """One member of a three-member secure aggregation session, without a `Node`. A link's id is the
    remote member's index.
    """

    def __init__(self, number: int) -> None:
        self._number, self._drawn, self._task = number, 0, b"t" * 32
        self._sums = SecureAggregation(COHORT_MEMBERS[number], self, self._draw)
        self.support_partial_sums = lambda peers: False
        self._sums.update_participant(
            self._task,
            ParticipantState(COHORT_MEMBERS, 3, highest=100, known=0, permit=b"p" * 32),
            0.0,
        )
        self.total: list[int] | None = None

    def begin(self) -> dict[int, bytes]:
        """Advance to the deadline for starting a session and return the bytes sent on each link."""
        return self._apply_effects(self._sums.tick(self._sums.next_deadline() or 0.0))

    def receive(self, link: int, data: bytes) -> dict[int, bytes]:
        effects: list[Any] = []
        for f in FrameReader().receive(data):
            if f.type == CHUNK_TYPE:
                effects += self._sums.receive_chunk(
                    link, f.payload[:XID_BYTES], f.payload[XID_BYTES:], 1.0
                )
            else:
                effects += self._sums.receive(
                    link, COHORT_MEMBERS[link], decode_message(f.type, f.payload), 1.0
                )
        return self._apply_effects(effects)

    def _apply_effects(self, effects: Sequence[Any]) -> dict[int, bytes]:
        sent: dict[int, bytes] = {}
        pending = list(effects)
        while pending:
            match pending.pop(0):
                case SendMessage(link, message, _):
                    sent[link] = sent.get(link, b"") + message_frame(message)
                case SendPayload(link, xid, payload, _):
                    sent[link] = sent.get(link, b"") + b"".join(
                        encode_frame(CHUNK_TYPE, c) for c in chunks(xid, payload)
                    )
                case CohortReady(task):
                    pending += self._sums.contribute(
                        task, PART, 0, hash_arrays({}), np.array(COHORT_INPUTS[self._number]), 1.0
                    )
                case AggregateReady(total=total):
                    self.total = total.tolist()
        return sent

    def _draw(self, count: int) -> bytes:
        """Return deterministic bytes in place of random ones. The 32-byte key does not depend on
        how many other values were drawn.
        """
        if count == 32:
            return bytes([self._number + 1]) * count
        self._drawn += 1
        return bytes([self._number + 1, self._drawn]).ljust(count, b"\0")

    # Callbacks for the secure aggregation state machine

    def link_to(self, peer: PeerId) -> int | None:
        return COHORT_MEMBERS.index(peer)

    def check_egress(self, subject: Subject, peer: PeerId, shown: bytes) -> Refusal | None:
        return None
