"""The network of the test of statements, with files that the production trainer reads."""

from unittest.mock import patch

import msgspec

from peer.core import events as ev
from peer.core.node import NodeConfig
from scenarios.sim.simulator import make_member_identity
from scenarios.upkeep.secagg_test_network import Device

from ..file_network import FileTrainer
from .kinds import COLUMNS
from .network import Network


class RevisionTrainer(FileTrainer):
    """Reads the file for any revision of a task, as the daemon asks it to."""

    device = None
    now = 0.0

    def build_read(self, task):
        node = self.device.node
        return msgspec.structs.replace(
            super().build_read(task),
            card=node.card(task),
            former_ids=node.lineage.list_former(task),
            with_fingerprints=node.participations[task].earlier_model.is_served,
            n_first_rows=node.participations[task].count_final_lone_rows(self.now),
        )

    def run(self, request, now):
        self.now = now
        # The key of a new split is random, and a sequence must be reproducible.
        with patch("secrets.randbits", return_value=self.device.number):
            return super().run(request, now)


class FileBackedNetwork(Network):
    """A `Network` whose devices keep their files and snapshots in `folder`."""

    n_group_rows = 80
    lifetime_s = 100 * 86_400

    def __init__(self, kind, seed, folder):
        self._folder = folder
        self.digits = {}
        """The significant digits with which each device's file was last saved."""
        super().__init__(kind, seed)

    def rewrite(self, device, factor=1.0):
        device.trainer.rows = self.make_rows(device, factor)
        self.save(device)

    def save(self, device, share=1.0):
        """Write the first `share` of a device's rows to its file, and have the device read it."""
        rows = device.trainer.rows
        targets = ["y"] * self.task.has_target + ["z"] * bool(self.task.extra_targets)
        digits = self.digits.get(device, 17)
        lines = [[*COLUMNS, *targets]]
        for features, target in zip(rows.X[: int(share * len(rows))], rows.y, strict=False):
            label = f"c{target}" if self.task.is_classification else f"{target:.{digits}g}"
            lines.append([f"{value:.{digits}g}" for value in features] + [label] * len(targets))
        device.trainer.path.write_text("".join(",".join(cells) + "\n" for cells in lines))
        self.report_change(device)

    def report_change(self, device):
        device.feed(ev.RowsChanged(device.resolve(self.id)))

    def _make_device(self, number, rows):
        name = chr(ord("a") + number)
        trainer = RevisionTrainer(self._folder / name)
        trainer.device = Device(number, make_member_identity(number), NodeConfig(name), trainer)
        return trainer.device

    def _check_transaction(self, number, records):
        """Skip the checks of the base class, which need the snapshots in memory."""
