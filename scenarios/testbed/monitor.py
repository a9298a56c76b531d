"""Monitoring of a run on real daemons, using the checks in `invariants.py`.

Real daemons cannot be paused for a consistent snapshot. The monitor therefore polls until the
liveness invariants hold, stops the daemons and then checks the safety invariants on their stores
and logs.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any, Final

from peer.core.events import TaskId
from peer.learning.encoded_dataset import Rows
from peer.learning.local_statistics import compute_statistics
from peer.text.errors import ControlError

from ..reporting.results import HOLDS, NOT_OBSERVED, is_failure
from ..sim.inputs_and_results import World
from ..sim.invariants import RECOVERY_TIME_S, find_components
from ..sim.peer_measurements import PeerMeasurements
from . import invariants
from .api_proxy import DeviceControl
from .devices import Device
from .invariants import NetworkSnapshot

CONVERGENCE_TIMEOUT_S: Final = 60.0
"""The time allowed for convergence after a run. It usually takes a second or two, but TCP may back
off for 30 s after a partition.
"""

POLL_INTERVAL_S: Final = 0.5
"""The polling interval during convergence. It spans several exchanges, so an exchange in doubt at
two consecutive polls is stuck.
"""

REQUEST_TIMEOUT_S: Final = 2.0
"""The timeout for requesting a daemon's peer list."""


class RunMonitor:
    """A monitor that samples the daemons of one run and checks the invariants at the end.

    The callback `reach` returns the devices that each running device can currently reach, by index.
    """

    def __init__(
        self,
        world: World,
        task: str,
        devices: Sequence[Device],
        clients: Sequence[DeviceControl],
        reach: Callable[[], Mapping[int, list[int]]],
    ) -> None:
        self._world = world
        self._task = TaskId(bytes.fromhex(task))
        self._devices = devices
        self._clients = clients
        self._reach = reach
        self._peers = tuple(device.identity().peer for device in devices)
        self._peak_mib: list[float | None] = [None] * len(devices)
        self._rows: list[Rows | None] = [plan.rows for plan in world.peers]
        self._changed_at = 0.0
        self._killed: set[int] = set()
        self.spread: list[tuple[float, float]] = []
        self.measurements = PeerMeasurements(world.compared_groups)

    def record_change(self, now: float) -> None:
        """Record the time of a fault, join or departure, which restarts the period allowed for
        convergence.
        """
        self._changed_at = max(self._changed_at, now)

    def record_kill(self, k: int) -> None:
        """Record that device `k` was killed and may have lost its last log line."""
        self._killed.add(k)

    def record_rows(self, k: int, rows: Rows) -> None:
        """Record the new training data of device `k`."""
        self._rows[k] = rows

    def sample(self, now: float) -> None:
        """Record each daemon's peak memory use and the largest relative distance of a peer's model
        from the mean model.
        """
        for k, device in enumerate(self._devices):
            if (mib := device.peak_mib()) is not None:
                self._peak_mib[k] = max(mib, self._peak_mib[k] or 0.0)
        snapshot = self._take_snapshot()
        online = [k for k, is_up in enumerate(snapshot.is_up) if is_up]
        self.measurements.compare_models(round(now, 3), invariants.flatten_models(snapshot), online)
        if (spread := invariants.compute_spread(snapshot)) is not None:
            self.spread.append((round(now, 3), spread))

    def finish(
        self, now: float, logs: Callable[[], Sequence[Sequence[invariants.Line]]]
    ) -> dict[str, str]:
        """Wait for convergence, stop all daemons cleanly and return the verdict for each invariant.

        `now` is the elapsed run time in seconds. `logs` is called after the daemons have stopped.
        """
        is_secure = self._world.card is not None and self._world.card.has_private_sums
        unobserved = dict.fromkeys(
            ("conserved", "once", "settled", "pooled"),
            f"{NOT_OBSERVED}it applies to gossip averaging",
        )
        liveness = unobserved if is_secure else self._await_convergence(now)
        for device in self._devices:
            if device.is_up:
                device.stop()
        snapshot = self._take_snapshot()
        verdicts = {
            **invariants.UNOBSERVABLE_VERDICTS,
            "conserved": invariants.check_conserved(snapshot),
            "once": invariants.check_once(snapshot, logs(), self._killed),
            "finite": invariants.check_finite(snapshot),
            "bounded": invariants.check_bounded(snapshot, self._peak_mib),
            **liveness,
        }
        card = snapshot.card()
        if card is not None and "weights" in card.parts:
            return verdicts | {"weights conserved": invariants.WEIGHTS_UNOBSERVED}
        return verdicts

    # Internals

    def _await_convergence(self, now: float) -> dict[str, str]:
        """Wait until the daemons are connected and agree on the global average, or until a timeout.
        Return each check's outcome by name.

        A failed check is reported as "not observed" if the daemons have not had their full recovery
        time since the last fault.
        """
        started, before = time.monotonic(), self._take_snapshot()
        while True:
            time.sleep(POLL_INTERVAL_S)
            snapshot, reach = self._take_snapshot(), self._reach()
            verdicts = {
                "settled": invariants.check_settled(
                    snapshot, before, self._query_links(snapshot), reach
                ),
                "pooled": invariants.check_pooled(
                    snapshot, self._compute_local_statistics(snapshot), find_components(reach)
                ),
            }
            elapsed = now + time.monotonic() - started
            if all(verdict == HOLDS for verdict in verdicts.values()):
                return verdicts
            if time.monotonic() > started + CONVERGENCE_TIMEOUT_S:
                break
            before = snapshot
        due = RECOVERY_TIME_S + 2 * self._world.lost_after_s
        since = elapsed - self._changed_at
        if since >= due:
            return verdicts
        early = f"{NOT_OBSERVED}{{}}; that was {since:.0f} s after the last change, and recovery may take {due:.0f} s"
        return {
            name: message if not is_failure(message) else early.format(message)
            for name, message in verdicts.items()
        }

    def _take_snapshot(self) -> NetworkSnapshot:
        names = tuple(plan.name for plan in self._world.peers)
        is_up = tuple(device.is_up for device in self._devices)
        return NetworkSnapshot(
            self._task, self._peers, names, tuple(device.saved() for device in self._devices), is_up
        )

    def _query_links(self, snapshot: NetworkSnapshot) -> dict[int, list[int]]:
        """Return the adjacency list of the connections that both ends report as live."""
        reported: dict[int, set[int]] = {}
        for k, client in enumerate(self._clients):
            if snapshot.is_up[k]:
                try:
                    known: Iterable[dict[str, Any]] = client.get("/peers", REQUEST_TIMEOUT_S)[
                        "peers"
                    ]
                except ControlError:
                    known = ()
                live = {bytes.fromhex(peer["id"]) for peer in known if peer["state"] == "live"}
                reported[k] = {n for n, peer in enumerate(self._peers) if peer in live}
        return {
            k: sorted(n for n in others if k in reported.get(n, ()))
            for k, others in reported.items()
        }

    def _compute_local_statistics(self, snapshot: NetworkSnapshot) -> dict[int, Any]:
        """Compute local statistics from the raw data of every device that has enough rows to
        participate.
        """
        card = snapshot.card()
        if card is None:
            return {}
        datasets = {k: rows for k, rows in enumerate(self._rows) if rows is not None}
        return {
            k: compute_statistics(card, rows)
            for k, rows in datasets.items()
            if len(rows) >= self._world.min_rows
        }
