"""Simulated loggers that append a row a minute to large tables, for counting the secure sums that
they cause.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import numpy as np

from peer.core.events import RowsAppended
from peer.learning.encoded_dataset import Rows
from scenarios.upkeep.secagg_test_network import Consortium, Device


class PacedLoggers:
    """Devices with tables of the given `sizes` that have trained one task."""

    def __init__(self, sizes: Sequence[int], updates: str, **fields: Any) -> None:
        self.network = Consortium(len(sizes))
        self.devices = self.network.devices
        for device, size in zip(self.devices, sizes, strict=True):
            device.trainer.rows = self.network.draw_rows(size)
        self.task = self.network.create_task(self.devices, updates, **fields)
        self.network.run(30.0)

    def count_sums(self) -> int:
        """Return the number of sessions to which a device has contributed so far."""
        return len(self.network.exposure.sessions)

    def count_reads(self, device: Device) -> int:
        """Return the number of times that a device has read its table."""
        return sum(
            number == device.number and kind == "task.opened"
            for _, number, kind, _ in self.network.events
        )

    def append(self, device: Device, n_rows: int = 1) -> None:
        """Append rows to a device's table, and report that as the daemon's watcher would."""
        assert device.node is not None
        new = self.network.draw_rows(n_rows)
        device.trainer.rows = Rows(
            np.concatenate([device.rows.X, new.X]), np.concatenate([device.rows.y, new.y])
        )
        n_read = device.node.participations[self.task].rows.n_train
        device.feed(RowsAppended(self.task, len(device.rows) - n_read, n_read))

    def log(
        self, n_rows: int, devices: Sequence[Device] | None = None, interval_s: float = 60.0
    ) -> None:
        """Let the devices append one row per interval, each at a different moment."""
        loggers = devices or self.devices
        for _ in range(n_rows):
            for device in loggers:
                self.append(device)
                self.network.run(interval_s / len(loggers))
