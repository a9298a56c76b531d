"""Cases for iterative models such as k-means and for federated evaluation (SPEC 7.6, 7.7)."""

from __future__ import annotations

from typing import Any, Final

import numpy as np

from protocol.cards.tasks import Settings, Target
from protocol.exchange import Epoch
from protocol.membership.identity import Identity
from protocol.messages import Accept, Fetch, Message, Ping, Pong, Records, Refuse, Result
from protocol.tensors import Array, Arrays, decode, encode

from ..case import case
from ..peer_test_harness import Trial, Wire
from ..verdicts import Failed
from .data_changes_and_leaving import make_statistics_exchange
from .exchange_fixtures import POLL_S, READY_S, ScriptedExchange, check_arrays_close, send_result
from .result_download import converge, wait_for_message
from .task_fixtures import OWNER, TaskFixture, accept_task, make_manifest

ROWS: Final = ((0.0, 0.0), (1.0, 0.0), (9.0, 9.0), (10.0, 9.0), (9.0, 10.0))
"""The target's unlabelled rows, which form two clusters."""

STEP: Final = np.array(3.0)
CENTRES: Final = np.array([[0.5, 0.5], [8.0, 8.0]])
"""The initial step number and centres of the kit's epochs."""

INITIAL_MANIFEST: Final = make_manifest(step=(), centres=(2, 2))
STEP_MANIFEST: Final = make_manifest(
    rows=(), starter=(), step=(), centres=(2, 2), counts=(2,), sums=(2, 2), squares=(2,)
)
"""Manifests for a `k-means` task with two columns and two centres (SPEC 7.3.2, 7.7.4)."""

PATIENCE_S: Final = 20.0
"""Time allowed for the target to notice that a peer has left and start a new epoch."""


def accept_kmeans_task(t: Trial) -> TaskFixture:
    return accept_task(
        t, ROWS, model="k-means", target=Target("", ()), alpha=0.0, settings=Settings(size=2)
    )


def expected_statistics() -> dict[str, Array]:
    """Return the per-cluster statistics that the tested peer should compute in one k-means
    iteration starting from CENTRES (SPEC 7.7.1).
    """
    z = np.array(ROWS)
    member = np.eye(2)[((z[:, None] - CENTRES) ** 2).sum(-1).argmin(1)]
    return {
        "rows": np.array(float(len(z))), "step": STEP, "centres": CENTRES,
        "counts": member.sum(0), "sums": member.T @ z, "squares": (z**2).sum(0),
    }  # fmt: skip


def propose_unknown_epoch(exchange: ScriptedExchange) -> Fetch | None:
    """Propose averaging for a k-means iteration whose centroids the tested peer does not know, and
    check that it refuses.

    Return its request for the centroids, or None if it sent none before refusing.
    """
    exchange.xid = exchange.trial.kit.xid()
    exchange.wire.send_messages(exchange.proposal())
    request = None
    while True:
        message = exchange.wire.expect_matching(
            lambda m: (
                isinstance(m, Accept | Refuse) or (isinstance(m, Fetch) and m.part == "centres")
            ),
            "REFUSE",
        )
        if isinstance(message, Accept):
            raise Failed("the target entered an epoch without knowing its initial centres")
        if isinstance(message, Refuse):
            return request
        request = message


def fetch_centres(wire: Wire, t: Trial, fixture: TaskFixture) -> tuple[Epoch, Arrays] | None:
    """Download the centroids from which the tested peer started its current k-means iteration.

    Return (gossip averaging run id, arrays with the iteration number and centroids), or None if the
    peer refuses.
    """
    xid = t.kit.xid()
    wire.send_messages(Fetch(xid=xid, task=fixture.id, part="centres"))
    answer: Message = wait_for_message(
        wire, lambda m: isinstance(m, Result | Refuse) and m.xid == xid, "RESULT", t.timeout_s
    )
    if not isinstance(answer, Result):
        return None
    return Epoch(answer.epoch, answer.starter), dict(  # type: ignore[arg-type]
        decode(INITIAL_MANIFEST, wire.receive_payload(xid, answer.size), answer.encoding)
    )


def advance_epoch(t: Trial, fixture: TaskFixture) -> ScriptedExchange:
    """Send the tested peer the centroids of k-means iteration 3, and return an averaging exchange
    prepared for that iteration.
    """
    exchange = fixture.make_exchange(
        fixture.part_spec(arrays=STEP_MANIFEST), expected_statistics() | {"starter": np.array(1.0)}
    )
    deadline = t.clock() + READY_S
    while (request := propose_unknown_epoch(exchange)) is None:
        if t.clock() > deadline:
            raise Failed("the target did not fetch the epoch's initial centres")
        exchange.wire.pause(POLL_S)
    for _ in range(3):
        propose_unknown_epoch(exchange)
        exchange.wire.pause(POLL_S)
    # The answer to FETCH holds the k-means iteration number and the centroids to start from.
    payload = encode(INITIAL_MANIFEST, {"step": STEP, "centres": CENTRES}, "f64", None)
    send_result(exchange.wire, request, exchange.epoch, payload)
    exchange.xid = t.kit.xid()
    return exchange


@case(
    "7.7.4",
    "the target enters a higher epoch only after fetching its initial centres",
    profile=OWNER,
)
def centres_fetched_first(t: Trial) -> None:
    check_arrays_close(
        advance_epoch(t, accept_kmeans_task(t)).swap()[0],
        expected_statistics(),
        "initial state of the step",
    )


@case("7.7.4", "an epoch's initial centres can be fetched but not exchanged", profile=OWNER)
def centres_are_read_only(t: Trial) -> None:
    fixture = accept_kmeans_task(t)
    exchange = advance_epoch(t, fixture)
    exchange.propose()
    found = fetch_centres(t.handshake(), t, fixture)
    if found is None or found[0] != exchange.epoch:
        raise Failed("the target does not serve its epoch's initial centres")
    check_arrays_close(found[1], {"step": STEP, "centres": CENTRES}, "served centres")
    other = fixture.make_exchange(
        fixture.part_spec("centres", INITIAL_MANIFEST), found[1], epoch=exchange.epoch
    )
    other.wire.send_messages(other.proposal())
    other.wire.expect(Refuse, xid=other.xid)


@case(
    "7.7.3",
    "after a peer leaves, the next epoch starts from step 0",
    profile=OWNER,
)
def refit_after_departure(t: Trial) -> None:
    fixture = accept_kmeans_task(t)
    exchange = advance_epoch(t, fixture)
    exchange.commit(exchange.swap()[1])
    staying, leaving = t.kit.new_member(), t.kit.new_member()
    wires = {peer.peer: t.handshake(peer) for peer in (staying, leaving)}

    def send_record(peer: Identity, sequence: int, *tasks: bytes) -> None:
        wires[peer.peer].send_messages(
            Records(cards=(t.kit.record(peer, sequence=sequence, tasks=tasks),))
        )

    send_record(staying, 1, fixture.id)
    send_record(leaving, 1, fixture.id)
    # The target may propose an exchange to the new participant before it answers.
    wires[leaving.peer].send_messages(Ping())
    wait_for_message(wires[leaving.peer], lambda m: isinstance(m, Pong), "PONG", t.timeout_s)
    send_record(leaving, 2)
    deadline = t.clock() + PATIENCE_S
    while t.clock() < deadline:
        wires[staying.peer].pause(1.0)
        found = fetch_centres(wires[staying.peer], t, fixture)
        if found is not None and found[0] > exchange.epoch:
            send_record(staying, 2)
            return check_arrays_close(
                found[1],
                {"step": np.array(0.0), "centres": np.zeros_like(CENTRES)},
                "initial state of the next epoch",
            )
    raise Failed("no epoch was begun without the peer that left")


# Evaluation.

EVALUATION_MANIFEST: Final = make_manifest(
    rows=(), starter=(), devices=(50,), left=(), values=(), squares=()
)
"""Manifest of the `evaluation` part of a regression task (SPEC 7.6.2)."""


@case("7.6.2", "the `evaluation` arrays of a regression task", profile=OWNER)
def regression_scores(t: Trial) -> None:
    fixture = accept_task(
        t, [(float(k), float(k * k % 7), k / 2 + 1) for k in range(20)], 0.25, is_evaluated=True
    )
    settled, _ = converge(t, make_statistics_exchange(fixture))
    ours: dict[str, Any] = {
        "rows": 2.0,
        "starter": 1.0,
        "devices": np.eye(50)[40],
        "left": 0.1,
        "values": 1.0,
        "squares": 1.0,
    }
    found, _ = fixture.make_exchange(
        fixture.part_spec("evaluation", EVALUATION_MANIFEST), ours, epoch=settled.epoch
    ).swap()
    if float(found["devices"].sum()) != 1.0 or not 2 <= found["rows"] <= 8:
        raise Failed(
            f"{found['rows']:g} rows, {found['devices'].sum():g} devices; expected 5 and 1"
        )
