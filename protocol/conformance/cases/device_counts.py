"""Conformance tests for the sketches that count the devices in an average (SPEC 7.10)."""

from __future__ import annotations

from dataclasses import replace

from protocol.device_counts import DEVICE_COUNTS, HASH_BYTES, MAX_HASHES, DeviceHashes
from protocol.messages import Aborted

from ..case import case
from ..peer_test_harness import Trial
from ..verdicts import Failed
from .exchange_fixtures import ScriptedExchange
from .task_fixtures import OWNER
from .weight_averaging import (
    NEARBY,
    STATISTICS,
    accept_logistic_task,
    compute_statistics,
)


class ScriptedCounter:
    """Simulated members with the capability, which average statistics with the tested peer."""

    def __init__(self, t: Trial) -> None:
        self._trial = t
        t.handshake(needs=(DEVICE_COUNTS,))
        fixture = accept_logistic_task(t)
        about = fixture.part_spec(arrays=STATISTICS)
        self._template = fixture.make_exchange(about, compute_statistics(NEARBY))

    def make_exchange(self) -> ScriptedExchange:
        """Prepare an exchange by a new member on a new connection."""
        t = self._trial
        member = t.kit.new_member()
        wire = t.handshake(member, needs=(DEVICE_COUNTS,))
        return replace(self._template, wire=wire, me=member, xid=t.kit.xid())

    def send_sketch(self, exchange: ScriptedExchange, hashes: bytes, epochs_ago: int = 0) -> None:
        number, starter = exchange.epoch
        task = exchange.about.task
        message = DeviceHashes(task, "statistics", number - epochs_ago, starter, hashes, False)
        exchange.wire.send_messages(message)

    def read_sketch(self) -> bytes:
        """Return the hashes that the tested peer sends before its payload."""
        exchange = self.make_exchange()
        exchange.propose()
        hashes = exchange.wire.expect(DeviceHashes, part="statistics").hashes
        exchange.wire.send_messages(Aborted(xid=exchange.xid))
        return hashes


def make_hashes(count: int) -> bytes:
    """Return hashes that are smaller than those of any real device, in ascending order."""
    return b"".join(number.to_bytes(HASH_BYTES, "big") for number in range(1, count + 1))


@case("7.10.1", "a malformed DeviceHashes is skipped", profile=OWNER)
def malformed_hashes(t: Trial) -> None:
    t.handshake(needs=(DEVICE_COUNTS,)).check_malformed_are_skipped(DeviceHashes)


@case("7.10.2", "a sketch keeps the 257 smallest hashes", profile=OWNER)
def full_sketch(t: Trial) -> None:
    counter = ScriptedCounter(t)
    exchange = counter.make_exchange()
    counter.send_sketch(exchange, make_hashes(MAX_HASHES))
    exchange.commit(exchange.swap()[1])
    if counter.read_sketch() != make_hashes(MAX_HASHES):
        raise Failed("the sketch does not consist of the smallest hashes in ascending order")


@case("7.10.3", "an aborted exchange and another epoch's sketch add no device", profile=OWNER)
def ignored_sketches(t: Trial) -> None:
    counter = ScriptedCounter(t)
    aborted = counter.make_exchange()
    counter.send_sketch(aborted, make_hashes(3))
    aborted.peek_state()
    aborted.wire.expect_alive()
    outdated = counter.make_exchange()
    counter.send_sketch(outdated, make_hashes(5), epochs_ago=1)
    outdated.commit(outdated.swap()[1])
    count = len(counter.read_sketch()) // HASH_BYTES
    if count != 2:
        raise Failed(f"the sketch has {count} hashes, not those of the peer and its one partner")
