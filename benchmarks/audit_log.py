"""Benchmark of the audit log's overhead on the durable writes of an exchange.

Exchanges with and without log entries alternate, using a small model with 20 columns. Only the
writes on both sides are timed, so the overhead relative to a complete exchange is smaller. Each log
is prefilled with a month's worth of entries.
"""

from __future__ import annotations

import statistics
import time
from pathlib import Path
from tempfile import TemporaryDirectory

import numpy as np

from peer.consent.audit_log import AuditEntry
from peer.core.events import Seconds, TaskId
from peer.core.persisted_records import Apply, HoldState, Prepare, Settle
from peer.home.store import Store
from protocol.exchange import Epoch
from protocol.membership.identity import PeerId
from protocol.tensors import Arrays, digest

from .table import Row

SAMPLE_COUNT = 1000
PREFILLED_ENTRIES = 100_000
TASK, PARTNER = TaskId(b"t" * 32), PeerId(b"p" * 32)


def measure() -> list[Row]:
    """Measure the median write time with and without audit log entries, and the relative
    overhead.
    """
    arrays = {"outer": np.random.default_rng(0).normal(size=(20, 20)), "sum": np.ones(20)}
    payload = b"".join(values.tobytes() for values in arrays.values())
    durations: dict[bool, list[float]] = {False: [], True: []}
    with TemporaryDirectory() as one, TemporaryDirectory() as other:
        stores = Store(Path(one)), Store(Path(other))
        for store in stores:
            store.commit(_make_entry(payload, k) for k in range(PREFILLED_ENTRIES))
        for k in range(2 * SAMPLE_COUNT):
            durations[k % 2 == 1].append(
                _time_exchange(*stores, arrays, payload, k, is_logged=k % 2 == 1)
            )
        for store in stores:
            store.close()
    without = 1000 * statistics.median(durations[False])
    with_lines = 1000 * statistics.median(durations[True])
    label = (
        "durable writes of one exchange on both sides (20 columns), without and with audit logging"
    )
    return [
        Row(
            label,
            f"{without:.2f} → {with_lines:.2f} ms, {100 * (with_lines / without - 1):+.1f} %",
            "≤ 5 % of a whole exchange",
        )
    ]


def _time_exchange(
    initiator: Store,
    responder: Store,
    arrays: Arrays,
    payload: bytes,
    k: int,
    *,
    is_logged: bool,
) -> float:
    """Return the time in seconds taken by the three synchronous commits of one exchange."""
    xid, epoch = k.to_bytes(16, "big"), Epoch(1, PARTNER)
    state = HoldState(TASK, "statistics", epoch, arrays, {})
    started = time.perf_counter()
    initiator.commit(
        (
            Prepare(xid, TASK, "statistics", PARTNER, epoch, arrays),
            *_make_entries(payload, k, is_logged),
        )
    )
    responder.commit(
        (state, Apply(xid, TASK, "statistics", PARTNER), *_make_entries(payload, k, is_logged))
    )
    initiator.commit((state, Settle(xid)))
    return time.perf_counter() - started


def _make_entries(payload: bytes, k: int, is_logged: bool) -> tuple[AuditEntry, ...]:
    return (_make_entry(payload, k),) if is_logged else ()


def _make_entry(payload: bytes, k: int) -> AuditEntry:
    return AuditEntry(
        Seconds(1_800_000_000.0 + k / 100),
        TASK,
        "pump-faults",
        "statistics",
        PARTNER,
        "laptop",
        len(payload),
        digest(payload),
        1,
    )
