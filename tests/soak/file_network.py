"""A simulated network whose devices read real files with the production trainer."""

from __future__ import annotations

from dataclasses import replace
from datetime import datetime, timedelta

import msgspec
import numpy as np

from peer.core import events as ev
from peer.core.jobs import JobFailed, LoadRows
from peer.core.node import NodeConfig
from peer.drafting.builder import build_task
from peer.drafting.network_view import Member, NetworkView
from peer.drafting.options import TaskOptions
from peer.drafting.task_request import NewColumn, NewForecast, NewTarget, NewTask
from peer.learning.errors import DataError
from peer.learning.stats.pooled_moments import NothingLearned
from peer.learning.trees.privacy_limits import TreeLimits
from peer.tabular.series.forecast_proposal import build_columns
from peer.worker.jobs import JobRunner
from peer.worker.requests import OpenRows
from protocol.model_registry import KINDS
from protocol.signed_envelopes import card_id, sign_card
from scenarios.sim.simulator import make_member_identity
from scenarios.upkeep.secagg_test_network import Consortium, Device

HEADER = "time,state,flow,outside,power\n"
FEATURES = ("flow", "outside")
START = datetime(2025, 1, 1)


class FileTrainer:
    """Runs a device's jobs as its trainer process would, on the log `path`."""

    def __init__(self, home):
        home.mkdir()
        self.path = home / "log.csv"
        self.path.write_text(HEADER)
        self.n_lines = 1
        self.card = b""
        self.test = None
        self.home = home
        self.runner = JobRunner(str(home))

    def append(self, lines):
        with self.path.open("a") as file:
            file.writelines(",".join(cells) + "\n" for cells in lines)
        self.n_lines += len(lines)

    def build_read(self, task):
        settings = {"source": str(self.path), "test": self.test, "holdout": 0.2, "seed": 1}
        settings["plans"] = str(self.home / "splits.json")
        limits = TreeLimits(min_leaf=1, max_bins=256, max_depth=8)
        return OpenRows(card=self.card, settings=settings, tree_limits=limits)

    def run(self, request, now):
        job = request.job
        if isinstance(job, LoadRows):
            job = self.build_read(request.task)
        try:
            with np.errstate(all="ignore"):
                arrays, result = self.runner.run(job, request.task, request.arrays)
        except DataError as error:
            return request.answer(JobFailed(error.sentence, error.next))
        except NothingLearned as error:
            return request.answer(JobFailed(str(error)))
        return request.answer(result, arrays)


class FileNetwork(Consortium):
    """Four devices with one log each. With `has_forwarder`, only c can reach d."""

    def __init__(self, folder, seed, *, has_forwarder=False):
        self._folder = folder
        self.task = None
        super().__init__(4, seed)
        if has_forwarder:
            self.network.blocked_dials |= {(0, 3), (3, 0), (1, 3), (3, 1)}
            self.devices[3].power_off(is_silent=False)
            self.run(0.5)
            self.wake(self.devices[3])
        self.run(10)

    def draw_lines(self, device, count):
        """Return the cells of a device's next lines."""
        lines = []
        for number in range(device.trainer.n_lines, device.trainer.n_lines + count):
            flow = 50 + 12 * np.sin(2 * np.pi * number / 24) + self._generator.uniform(-8, 8)
            outside = self._generator.uniform(5, 15)
            power = 10 * flow - 5 * outside + self._generator.normal(0, 5)
            state = "high" if power > 450 else "low"
            time = START + timedelta(hours=number)
            lines.append([str(time), state, f"{flow:.2f}", f"{outside:.1f}", f"{power:.0f}"])
        return lines

    def give_test_file(self, device, count):
        """Make a device score its models on a separate file of clean rows."""
        path = device.trainer.home / "test.csv"
        lines = self.draw_lines(device, count)
        path.write_text(HEADER + "".join(",".join(cells) + "\n" for cells in lines))
        device.trainer.test = str(path)

    def append(self, device, lines):
        device.trainer.append(lines)
        if self.task is not None:
            device.feed(ev.RowsChanged(self.task))

    def grow(self, devices, count):
        for device in devices:
            self.append(device, self.draw_lines(device, count))

    def start_task(self, model, privacy, updates=None):
        """Draft a task as `chinwag task new` does, and accept it on every device."""
        author = self.devices[0]
        members = []
        for device in self.devices[1:]:
            [link] = author.node._links.get_established(device.peer)
            capabilities = tuple(link.hello.capabilities)
            members.append(Member(device.peer.hex(), device.config.name, capabilities=capabilities))
        view = NetworkView(author.peer.hex(), author.config.name, tuple(members))
        options = TaskOptions(privacy=privacy, updates=updates)
        if KINDS[model].is_boosted:
            options = replace(options, settings={"size": 8, "depth": 3, "learning_rate": 0.5})
        elif model.startswith("mlp-"):
            options = replace(options, settings={"hidden": (8,)})
        now = int(author.now())
        request = build_task(_make_schema(model), options, view, now).request
        task = request.build_card(author.identity.network, author.peer, now)
        card = sign_card("task", task.encode(), author.identity.key)
        self.task = ev.TaskId(card_id(card))
        for device in self.devices:
            device.trainer.card = card
        for device in self.devices:
            device.accept(card, self.task)

    def _make_device(self, number, rows):
        name = "abcd"[number]
        trainer = FileTrainer(self._folder / name)
        return Device(number, make_member_identity(number), NodeConfig(name, period_s=1.0), trainer)

    def _check_transaction(self, number, records):
        """Skip the checks of the base class, which need the rows in memory."""


def _make_schema(model):
    kind = KINDS[model]
    if kind.does == "forecasts":
        columns = msgspec.convert(
            msgspec.to_builtins(build_columns("time", "power")), tuple[NewColumn, ...]
        )
        return NewTask("load", columns, model, forecast=NewForecast(3600, 3))
    if kind.has_texts:
        return NewTask("load", (NewColumn("state", is_category=True),), model)
    if kind.does == "classifies":
        columns = tuple(NewColumn(name, kind.has_gaps) for name in (*FEATURES, "power"))
        return NewTask("load", columns, model, NewTarget("state", ("high", "low")))
    columns = tuple(NewColumn(name, kind.has_gaps) for name in FEATURES)
    if kind.has_target:
        return NewTask("load", columns, model, NewTarget("power"))
    return NewTask("load", columns, model)
