"""Devices with tables of pump states, and the ordinary events that happen to them."""

from __future__ import annotations

import json
import os
import random
import re
import shutil
import signal
import tempfile
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple

import numpy as np
import pandas as pd

from scenarios.lan import Lan
from tests.lan.advice.terminal import MISSPELLINGS, Screen, Terminal

TASK = "pumps"
TARGET = "state"
COLUMNS = ["flow", "heat", "noise", "load", "speed", "draw"]
CLASSES = ["normal", "rusty", "leak", "dry", "blocked", "hot", "loose", "frozen", "bent", "idle"]
NAMES = ["attic", "barn", "cellar", "den", "garage", "hall", "kitchen", "loft"]

FILE_EVENTS = (
    "few", "many", "all_grow", "fix", "delete", "resave", "move", "add_column", "rename_column",
    "new_class", "misspell",
)  # fmt: skip
DEVICE_EVENTS = (
    "restart", "kill", "sleep", "pause", "second_task", "join", "leave", "author_leaves", "replace",
    "reinstall", "restore", "empty",
)  # fmt: skip


UPDATE_S = 60
"""Seconds for which an event waits for the update that it has caused."""


class Model(NamedTuple):
    task: str
    n_devices: int | None
    n_rows: int | None


@dataclass(eq=False)
class Device:
    name: str
    terminal: Terminal
    rows: pd.DataFrame
    file_name: str = "pumps.csv"
    renamed: dict[str, str] = field(default_factory=dict)
    line_ending: str = "\n"
    has_left: bool = False
    """True if the owner has left the first task, or wants the rows gone from it."""

    def save(self) -> None:
        temporary = self.terminal.folder / "saving"
        table = self.rows.rename(columns=self.renamed)
        table.to_csv(temporary, index=False, lineterminator=self.line_ending)
        temporary.rename(self.terminal.folder / self.file_name)

    def type(self, command: str) -> Screen:
        screen = self.terminal.type(command, TASK if self.has_left else None)
        self.log(command, screen)
        return screen

    def log(self, command: str, screen: Screen) -> None:
        heading = f"{time.strftime('%X')} {self.name}$ {command} (exit {screen.exit_code})"
        lines = filter(str.strip, screen.text.splitlines())
        print(re.sub(r"chinwag:\w+", "LINK", "\n    ".join([heading, *lines])), flush=True)

    def fetch_status(self) -> dict:
        return json.loads(self.terminal.read("--json status").text.splitlines()[0])

    def count_read_rows(self) -> list[int | None]:
        return [task["rows"] for task in self.fetch_status()["tasks"]]


class Household:
    """Each device has two common classes and one of its own, so that the predictions show whether
    its rows are in the model.
    """

    def __init__(self, lan: Lan, folder: Path, seed: int, *, is_mine: bool) -> None:
        self._free_hosts = list(lan.hosts)
        self._folder = folder
        self._is_mine = is_mine
        self._names = iter(NAMES)
        self._generator = np.random.default_rng(seed)
        self.random = random.Random(seed)
        self.classes = CLASSES[:2]
        self.devices: list[Device] = []
        self.tasks = [TASK]
        self.lost_ids: set[str] = set()
        self.founder_id = ""
        self.probes = self.draw_rows(300, CLASSES)

    def start(self, n_devices: int, model: str) -> None:
        link = _find_link(self._set_up(f"--devices {n_devices - 1}"))
        self.founder_id = self.devices[0].fetch_status()["short"]
        for _ in range(n_devices - 1):
            self._set_up(link)
        screen = self.devices[0].type(f"task new {TASK} --target {TARGET} --model {model}")
        assert screen.exit_code == 0

    def list_members(self, task: str = TASK) -> list[Device]:
        devices = [device for device in self.devices if not device.rows.empty]
        return [device for device in devices if task != TASK or not device.has_left]

    def draw_rows(self, count: int, classes: list[str]) -> pd.DataFrame:
        labels = self._generator.choice(classes, count)
        axes = np.eye(len(COLUMNS))
        centres = 50 + 14 * np.vstack([axes, -axes])
        values = self._generator.normal(centres[[CLASSES.index(label) for label in labels]], 2)
        return pd.DataFrame(values.round(2), columns=COLUMNS).assign(**{TARGET: labels})

    def list_subjects(self, event: str) -> list[Device]:
        """Return the devices to which an event can happen, so that two to four take part."""
        members = self.list_members()
        if event == "join" and len(self.devices) >= 4:
            return []
        if event not in ("leave", "author_leaves", "empty"):
            return members
        if len(members) <= 2 or (event == "empty" and len(self.tasks) > 1):
            return []
        return [each for each in members if (each.name == NAMES[0]) == (event == "author_leaves")]

    def play(self, event: str, device: Device) -> None:
        if event in FILE_EVENTS:
            self._change_file(event, device)
            device.save()
        else:
            self._change_device(event, device)

    def _change_file(self, event: str, device: Device) -> None:
        match event:
            case "few" | "many":
                self._grow(device, 6 if event == "few" else 80)
            case "all_grow":
                for each in self.devices:
                    self._grow(each, 60)
            case "new_class":
                self._grow(device, 50, [self._add_class()])
            case "misspell":
                self._grow(device, 3, list(MISSPELLINGS.values()))
                device.rows.loc[device.rows.index[-3:], TARGET] = next(iter(MISSPELLINGS))
            case "fix":
                device.rows.iloc[self.random.randrange(len(device.rows)), 2] += 3
            case "delete":
                count = self.random.choice([8, 50])
                device.rows = device.rows.drop(self.random.sample(list(device.rows.index), count))
            case "resave":
                device.rows = device.rows.sort_values("flow")
                device.line_ending = "\r\n"
            case "add_column":
                device.rows["note"] = "checked"
            case "rename_column":
                device.renamed = {"heat": "pump_heat"}
            case "move":
                (device.terminal.folder / device.file_name).unlink()
                device.file_name = f"my-{device.file_name}"

    def _change_device(self, event: str, device: Device) -> None:
        match event:
            case "restart" | "sleep":
                device.type("stop")
                if event == "sleep":
                    other = next(each for each in self.list_members() if each != device)
                    rows_before = other.count_read_rows()
                    self._grow(other, 80)
                    _wait_until(lambda: other.count_read_rows() != rows_before)
                device.type("start --background")
            case "pause":
                device.type("pause")
                time.sleep(3)
                device.type("resume")
            case "kill":
                os.kill(device.fetch_status()["pid"], signal.SIGKILL)
            case "second_task":
                self.tasks.append(f"power{len(self.tasks)}")
                dropped = "--drop note" if "note" in device.rows else ""
                options = f"--target draw --model ridge --drop {TARGET} {dropped}"
                device.type(f"task new {self.tasks[-1]} {options}")
            case "join":
                self._set_up(self._invite())
            case "leave" | "author_leaves":
                device.type(f"leave {TASK}")
                device.has_left = True
            case "empty":
                device.rows = device.rows.iloc[:0]
                device.save()
                device.has_left = True
            case "restore":
                self._restore(device)
            case "replace":
                self._lose(device)
                self._set_up(self._invite())
            case "reinstall":
                self._lose(device)
                self._set_up(self._invite(), device)
            case _:
                raise ValueError(f"There is no event {event!r}.")

    def _add_class(self) -> str:
        self.classes = CLASSES[: len(self.classes) + 1]
        return self.classes[-1]

    def _grow(self, device: Device, count: int, classes: list[str] | None = None) -> None:
        if device.rows.empty:
            return  # Its owner has withdrawn all rows.
        classes = classes or sorted(set(device.rows[TARGET]) - set(MISSPELLINGS))
        device.rows = pd.concat([device.rows, self.draw_rows(count, classes)], ignore_index=True)
        device.save()

    def _restore(self, device: Device) -> None:
        """Back up a home folder, let the model be updated, and then put the backup in its place."""
        home = device.terminal.folder / "home"
        backup = home.with_name("backup")
        device.type("stop")
        shutil.copytree(home, backup, symlinks=True)
        device.type("start --background")
        before = self.list_models()
        for each in self.devices:
            self._grow(each, 60)
        _wait_until(lambda: self._has_grown(device, before))
        device.type("stop")
        shutil.rmtree(home)
        backup.rename(home)
        device.type("start --background")

    def _has_grown(self, device: Device, before: set[Model]) -> bool:
        tasks = [task for task in device.fetch_status()["tasks"] if task["name"] == TASK]
        return all(task["is_current"] is not False for task in tasks) and not (
            self.list_models() & before
        )

    def list_models(self) -> set[Model]:
        """Return the distinct shared models that the devices hold."""
        return {
            Model(task["name"], task["peers"], task["rows_total"])
            for device in self.list_members()
            for task in device.fetch_status().get("tasks", [])
        }

    def _lose(self, device: Device) -> None:
        status = device.fetch_status()
        os.kill(status["pid"], signal.SIGKILL)
        self.lost_ids.add(status["short"])
        self.devices.remove(device)
        self._free_hosts.insert(0, device.terminal.host)

    def _invite(self) -> str:
        screens = (device.type("invite --no-qr") for device in self.devices)
        return _find_link(next(screen for screen in screens if screen.exit_code == 0))

    def _set_up(self, argument: str, former: Device | None = None) -> Screen:
        terminal = Terminal(self._free_hosts.pop(0), Path(tempfile.mkdtemp(dir=self._folder)))
        if former is None:
            rows = self.draw_rows(200, [*CLASSES[:2], self._add_class()])
            device = Device(next(self._names), terminal, rows)
        else:
            device = Device(former.name, terminal, former.rows)
        device.save()
        self.devices.append(device)
        flag = "--mine" if self._is_mine else ""
        screen = device.type(f"setup {argument} --data pumps.csv --name {device.name} {flag}")
        assert screen.exit_code == 0
        return screen


def _find_link(screen: Screen) -> str:
    return re.findall(r"chinwag:\w+", screen.text)[0]


def _wait_until(is_done: Callable[[], bool]) -> None:
    """Wait for at most `UPDATE_S`. A blocked task is left to the owner and the oracle."""
    deadline = time.monotonic() + UPDATE_S
    while not is_done() and time.monotonic() < deadline:
        time.sleep(1)
