"""Fuzz target for a complete `Node`, fed arbitrary input by members and unauthenticated clients.
Any exception would crash a daemon.
"""

from __future__ import annotations

import hashlib
from functools import cache
from random import Random

import numpy as np

from peer.core import events as ev
from peer.core.events import (
    Action,
    AllowJoins,
    Disconnect,
    LinkId,
    Notify,
    Persist,
    Seconds,
    Send,
    TaskId,
    Train,
    Trained,
)
from peer.core.jobs import LoadRows, ModelScored, RowsOpened
from peer.core.node import Node, NodeConfig
from peer.core.persisted_records import KeepTask, Saved
from protocol.conformance.fixtures import STATISTICS, Kit
from protocol.exchange import combine_digests
from protocol.frames import FrameReader, encode_frame, message_frame
from protocol.membership.identity import Identity, MemberCertificate
from protocol.messages import (
    CHUNK_TYPE,
    MESSAGES,
    OPTIONAL,
    Accept,
    Commit,
    Hello,
    Propose,
    Records,
    Result,
    decode_message,
)
from protocol.tensors import digest, encode

from .input_provider import InputProvider

NOW = 1_800_000_000.0
STATE = encode(STATISTICS, Kit.statistics(), "f64", None)
MESSAGE_TYPES = (*(kind for kind in MESSAGES.values() if kind is not Hello), *OPTIONAL.values())


@cache
def kit() -> Kit:
    return Kit(int(NOW), b"fuzz")


@cache
def member(name: str) -> Identity:
    return kit().peer(name)


@cache
def certificate(name: str) -> MemberCertificate:
    return MemberCertificate.from_der(member(name).leaf)


@cache
def record(name: str, sequence: int) -> bytes:
    return kit().record(member(name), takes_part=True, sequence=sequence)


class NodeHarness:
    """A `Node` with a minimal in-memory driver."""

    def __init__(self) -> None:
        card = kit().task_card
        self.task = TaskId(kit().task_id)
        saved = Saved(tasks={self.task: KeepTask(self.task, card, "accepted")})
        self.node = Node(
            kit().founder, NodeConfig("target", static=(("10.0.0.9", 8786),)), saved, Random(1)
        )
        self.now = NOW
        self.open: set[int] = set()
        self.readers: dict[int, FrameReader] = {}
        self.xids: dict[int, list[bytes]] = {}
        self.digests: dict[bytes, bytes] = {}
        self.dispatch(ev.Tick())
        self.dispatch(ev.OpenInvite(b"t" * 16, Seconds(NOW + 600), False))

    def dispatch(self, event: ev.Event) -> None:
        jobs = self.apply_actions(self.node.handle(event, Seconds(self.now)))
        while jobs:
            jobs += self.apply_actions(
                self.node.handle(self.complete_job(jobs.pop(0)), Seconds(self.now))
            )
        for task in self.node._tasks.values():
            assert "because of a fault" not in (task.rows.problem or ""), task.rows.problem
        deadline = self.node.next_deadline()
        assert deadline is None or deadline == deadline

    def complete_job(self, job: Train) -> Trained:
        if not isinstance(job.job, LoadRows):
            return job.answer(ModelScored(now=0.5))
        opened = RowsOpened(rows=4, train_rows=4, test_rows=0, metric="r2", alone=0.5)
        return job.answer(opened, {n: np.asarray(a) for n, a in kit().statistics().items()})

    def apply_actions(self, actions: list[Action]) -> list[Train]:
        jobs: list[Train] = []
        for action in actions:
            match action:
                case Train():
                    jobs.append(action)
                case Send(link, data):
                    if link not in self.open:
                        # A real driver drops this too; the node may not know yet that the link
                        # closed.
                        continue
                    for sent_frame in self.readers[link].receive(data):
                        self.record_sent_frame(link, sent_frame.type, sent_frame.payload)
                case Disconnect(link):
                    self.open.discard(link)
                case Persist() | Notify() | AllowJoins() | ev.Dial() | ev.PublishToBroker():
                    pass
        return jobs

    def record_sent_frame(self, link: int, type: int, payload: bytes) -> None:
        """Record the exchange id and snapshot digest of a frame that the node sent, so that replies
        can refer to them.
        """
        if type == CHUNK_TYPE:
            return
        message = decode_message(type, payload)
        if (xid := getattr(message, "xid", None)) is not None:
            self.xids[link].append(xid)
        if isinstance(message, Accept | Propose | Result):
            self.digests[message.xid] = message.digest

    def connect(self, link: int, name: str | None) -> None:
        self.open.add(link)
        self.readers[link], self.xids[link] = FrameReader(), []
        self.dispatch(
            ev.Connected(
                LinkId(link),
                certificate(name) if name is not None else None,
                None,
                ("10.0.0.2", 4000),
            )
        )

    def receive(self, link: int, data: bytes) -> None:
        if link in self.open and data:
            self.dispatch(ev.Received(LinkId(link), data))

    def greet(self, link: int, name: str) -> None:
        self.receive(link, message_frame(kit().hello()))
        self.receive(link, message_frame(Records(cards=(record(name, 1),))))


def fuzz_node(data: bytes) -> None:
    """Check that the node never raises and sends only well-formed frames on open links."""
    harness = NodeHarness()
    names = ("ada", "bob")
    records = [record(name, sequence) for name in names for sequence in (1, 2, 9)]
    known = [
        kit().task_id,
        kit().task_card,
        kit().schema(),
        *records,
        digest(STATE),
        b"t" * 16,
        *(member(n).peer for n in names),
        b"x" * 16,
    ]
    provider, last = InputProvider(data, known), 2
    for link, name in enumerate(names, 1):
        harness.connect(link, name)
        harness.greet(link, name)
    while provider:
        link = 1 + provider.draw_int(last - 1)
        xids = (harness.xids.get(link) or [b"x" * 16])[-4:]
        match provider.draw_int(9):
            case 0 | 1:
                provider.known[-1:] = [provider.choose(xids)]
                message = provider.draw_message(MESSAGE_TYPES)
                harness.receive(link, message_frame(message) if message is not None else b"")
            case 2:
                harness.receive(link, provider.take(1 + provider.draw_int(40)))
            case 3:
                harness.now += provider.choose((0.0, 0.3, 3.0, 20.0, 90_000.0))
                harness.dispatch(ev.Tick())
            case 4:
                last += 1
                name = provider.choose((*names, None))
                harness.connect(last, name)
                if name is not None:
                    harness.greet(last, name)
            case 5:
                if link in harness.open:
                    harness.open.discard(link)
                    harness.dispatch(ev.Disconnected(LinkId(link), "cut"))
            case 6:
                xid, chunk = (
                    provider.choose(xids),
                    provider.choose(
                        (
                            STATE,
                            STATE[:20],
                            STATE[20:],
                            b"\xff" * len(STATE),
                            provider.take(provider.draw_int(120)),
                        )
                    ),
                )
                harness.receive(link, encode_frame(CHUNK_TYPE, xid + chunk + b"."[: not chunk]))
            case 7:
                xid = hashlib.sha256(provider.take(1)).digest()[:16]
                epoch = provider.choose((0, 1, 2, 1000, 2**53))
                proposal = Propose(
                    xid=xid,
                    task=harness.task,
                    part=provider.choose(("statistics", "statistics", "weights", "evaluation")),
                    epoch=epoch,
                    starter=provider.choose((kit().founder.peer, member("ada").peer)),
                    schema=kit().schema(),
                    encoding="f64",
                    weight=provider.choose((1, 4, 2**40)),
                    size=len(STATE),
                    digest=digest(STATE),
                )
                harness.receive(link, message_frame(proposal))
                if provider.draw_int(1):
                    harness.receive(link, encode_frame(CHUNK_TYPE, xid + STATE))
                    harness.receive(
                        link,
                        message_frame(
                            Commit(
                                xid=xid,
                                digest=combine_digests(
                                    digest(STATE), harness.digests.get(xid, bytes(32))
                                ),
                            )
                        ),
                    )
            case 8:
                xid = provider.choose(xids)
                answer = provider.choose(
                    (
                        Accept(xid=xid, weight=1, size=len(STATE), digest=digest(STATE)),
                        Result(
                            xid=xid,
                            epoch=1,
                            starter=kit().founder.peer,
                            encoding="f64",
                            size=len(STATE),
                            digest=digest(STATE),
                        ),
                    )
                )
                harness.receive(link, message_frame(answer))
            case 9:
                harness.dispatch(
                    provider.choose(
                        (
                            ev.LeaveTask(harness.task, False),
                            ev.AcceptTask(harness.task),
                            ev.RowsChanged(harness.task),
                            ev.Tick(),
                        )
                    )
                )
    harness.node.status(Seconds(harness.now))
    harness.node.peers(Seconds(harness.now))
