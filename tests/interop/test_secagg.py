"""Test secure aggregation (SPEC 5.9) between JavaScript peers and Python daemons."""

from __future__ import annotations

import time
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path
from signal import SIGCONT, SIGSTOP
from typing import Any

import numpy as np
import pytest

from peer.core.events import TaskId
from peer.home.config import Home
from peer.home.store import read_saved
from protocol.cards.task_requirements import LEDGER
from protocol.cards.tasks import Column, Target, Thresholds
from protocol.conformance.fixtures import Kit
from protocol.secagg.attendance import ABSENT_DEVICES, DEFAULT_WAIT_FOR_ABSENT_S
from protocol.signed_envelopes import sign_card

from ..conformance.target import Daemon, make_target_home
from .javascript_peer import JavaScriptPeer
from .test_javascript import make_kit, prepare_folder, wait_until

CLASSES = ("cold", "warm")
MODELS = {"lda": Target("y", CLASSES), "ridge": Target("y", (), low=-10.0, high=30.0)}

ROWS = 40
"""The number of rows per device."""


def make_secagg_kit(model: str) -> Kit:
    """Create conformance fixtures whose task requires secure aggregation among at least three
    devices.
    """
    kit = make_kit()
    columns = (Column("a", False, low=-4.0, high=4.0), Column("b", False, low=0.0, high=50.0))
    thresholds = Thresholds(20, 3)
    kit.task = replace(
        kit.task,
        model=model,
        columns=columns,
        target=MODELS[model],
        privacy="sums",
        thresholds=thresholds,
        updates="batched",
        wait_for_absent=DEFAULT_WAIT_FOR_ABSENT_S,
        needs=(LEDGER, ABSENT_DEVICES),
    )
    kit.task_card = sign_card("task", kit.task.encode(), kit.founder.key)
    return kit


Rows = np.ndarray[Any, np.dtype[np.float64]]


def sample_rows(seed: int) -> Rows:
    """Sample features a and b and a raw target. Some values fall outside the declared ranges, to
    exercise clipping.
    """
    return np.random.default_rng(seed).normal(size=(ROWS, 3)) * (2.5, 20.0, 12.0) + (
        0.0,
        25.0,
        10.0,
    )


def to_csv_rows(kit: Kit, rows: Rows) -> list[list[object]]:
    """Convert samples to CSV rows, with class labels if the task is a classification."""
    has_classes = bool(kit.task.target.classes)
    return [[a, b, CLASSES[y > 10.0] if has_classes else y] for a, b, y in rows.tolist()]


def to_csv(kit: Kit, rows: Rows) -> str:
    return "a,b,y\n" + "".join(",".join(map(str, row)) + "\n" for row in to_csv_rows(kit, rows))


def pool_statistics(kit: Kit, *rows: Rows) -> dict[str, Any]:
    """Compute the reference sufficient statistics of the pooled rows (SPEC 7.3)."""
    a, b, y = np.concatenate(rows).T
    z = np.stack([np.clip(a, -4.0, 4.0) / 4.0, np.clip(b, 0.0, 50.0) / 25.0 - 1.0], 1)
    if kit.task.model == "ridge":
        z = np.column_stack([z, np.clip(y, -10.0, 30.0) / 20.0 - 0.5])
        return {"rows": len(z), "sums": z.sum(0), "second": gram_upper_triangle(z)}
    by_class = [z[y <= 10.0], z[y > 10.0]]
    return {
        "rows": len(z),
        "counts": [*map(len, by_class)],
        "sums": [c.sum(0) for c in by_class],
        "second": gram_upper_triangle(z),
    }


def gram_upper_triangle(z: Rows) -> Rows:
    square: Rows = z.T @ z
    return square[np.triu_indices(len(square))]


class Network:
    """A fully connected network of Python daemons and JavaScript peers, each with its own
    dataset.
    """

    def __init__(self, kit: Kit, folder: Path, running: ExitStack) -> None:
        self.kit, self.folder, self._running = kit, folder, running
        self.daemon_homes: list[Home] = []
        self.js_peers: list[JavaScriptPeer] = []
        self._addresses: list[str] = []

    def add_daemon(self, rows: Rows) -> Daemon:
        name = f"ours{len(self.daemon_homes)}"
        folder = prepare_folder(self.kit, self.folder / name, name, to_csv_rows(self.kit, rows))
        home = make_target_home(
            folder, self.folder / f"home{len(self.daemon_homes)}", static=tuple(self._addresses)
        )
        self.daemon_homes.append(home)
        daemon = self._running.enter_context(Daemon(home))
        self._addresses.append(f"127.0.0.1:{daemon.port}")
        return daemon

    def add_js_peer(self, rows: Rows, *options: str, has_accepted: bool = True) -> JavaScriptPeer:
        name = f"second{len(self.js_peers)}"
        dials = [argument for address in self._addresses for argument in ("--dial", address)]
        folder = prepare_folder(self.kit, self.folder / name, name, to_csv_rows(self.kit, rows))
        if not has_accepted:
            (folder / "task.card").unlink()
        js_peer = JavaScriptPeer(folder, *dials, *options)
        self.js_peers.append(self._running.enter_context(js_peer))
        self._addresses.append(f"127.0.0.1:{js_peer.port}")
        return js_peer

    def aggregates(self) -> list[tuple[Any, dict[str, Any]]]:
        """Return ((session number, starter), summed statistics) for each peer that has an
        aggregate.
        """
        results = [
            read_saved(home.path).results.get((TaskId(self.kit.task_id), "statistics"))
            for home in self.daemon_homes
        ]
        aggregates = [
            ((r.epoch.number, r.epoch.starter.hex()), r.arrays) for r in results if r is not None
        ]
        aggregates += [
            ((e["number"], e["starter"]), e["state"])
            for s in self.js_peers
            for e in s.events("total")[-1:]
        ]
        return [
            (epoch, {name: np.array(a) / arrays["starter"] for name, a in arrays.items()})
            for epoch, arrays in aggregates
        ]

    def await_aggregate(self, *rows: Rows) -> tuple[int, str]:
        """Wait until all peers hold the expected aggregate from the same session, and return its
        number and starter.
        """
        expected = pool_statistics(self.kit, *rows)

        def matches(total: dict[str, Any]) -> bool:
            return all(
                np.allclose(total[name].ravel(), np.ravel(value), rtol=1e-9, atol=1e-9)
                for name, value in expected.items()
            )

        def is_complete() -> bool:
            aggregates = self.aggregates()
            is_same_session = (
                len(aggregates) == len(self.daemon_homes) + len(self.js_peers)
                and len({epoch for epoch, _ in aggregates}) == 1
            )
            return is_same_session and all(matches(total) for _, total in aggregates)

        wait_until(
            is_complete,
            lambda: (
                expected,
                self.aggregates(),
                [s.log.read_text()[-2000:] for s in self.js_peers],
            ),
        )
        number, starter = self.aggregates()[0][0]
        return number, starter


@pytest.fixture
def running() -> Iterator[ExitStack]:
    with ExitStack() as stack:
        yield stack


FIRST, OTHER, THIRD = map(sample_rows, range(3))


@pytest.mark.parametrize("model", MODELS)
def test_js_peer_aggregates_with_two_daemons(
    model: str, tmp_path: Path, running: ExitStack
) -> None:
    network = Network(make_secagg_kit(model), tmp_path, running)
    network.add_daemon(FIRST)
    network.add_daemon(OTHER)
    network.add_js_peer(THIRD)
    network.await_aggregate(FIRST, OTHER, THIRD)


def test_two_js_peers_aggregate_with_daemon(tmp_path: Path, running: ExitStack) -> None:
    network = Network(make_secagg_kit("lda"), tmp_path, running)
    network.add_daemon(FIRST)
    network.add_js_peer(OTHER)
    network.add_js_peer(THIRD)
    network.await_aggregate(FIRST, OTHER, THIRD)


def test_js_peer_restarted_before_contributing_joins_next_session(
    tmp_path: Path, running: ExitStack
) -> None:
    """A restart loses the session key, so the first session cannot produce an aggregate.

    The daemon is suspended until both JavaScript peers have joined. One of them is then suspended,
    so it restarts without having contributed.
    """
    network = Network(make_secagg_kit("lda"), tmp_path, running)
    daemon = network.add_daemon(FIRST)
    other = network.add_js_peer(OTHER)
    js_peer = network.add_js_peer(THIRD, has_accepted=False)
    wait_until(lambda: daemon.status()["live_peers"] == 2, daemon.status)
    assert daemon._process is not None
    daemon._process.send_signal(SIGSTOP)
    assert js_peer.owner("accept", "conformance", to_csv(network.kit, THIRD), "0") is None
    wait_until(
        lambda: (
            bool(other.events("entered"))
            and other.events("entered")[-1:] == js_peer.events("entered")[-1:]
        ),
        lambda: (other.log.read_text(), js_peer.log.read_text()),
    )
    # Let the ENTRY messages be sent. No peer can contribute while the daemon is suspended.
    time.sleep(1.0)
    js_peer.send_signal(SIGSTOP)
    daemon._process.send_signal(SIGCONT)
    aborted_number = other.await_event("showed")["number"]
    assert not js_peer.events("showed")
    js_peer.owner("restart")
    number, _ = network.await_aggregate(FIRST, OTHER, THIRD)
    assert number > aborted_number
