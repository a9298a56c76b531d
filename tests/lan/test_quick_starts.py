"""Type the commands of the README and of the manual's quick starts on real daemons."""

import csv
import re
import shlex
import sys
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

import numpy as np
import pandas as pd
import pytest

from peer.client import subprocesses
from peer.media.encoder_files import DEFAULT_ENCODERS
from scenarios.testbed.devices import Device, until
from tests.lan.tutorial_reader import CODE_BLOCK, INVITE_LINK, PATIENCE_S, contains_excerpt
from tests.page.tiny_encoder import COLOURS, paint, write_tiny_encoder

ROOT = Path(__file__).parents[2]


def find_block(page, text):
    """Return the one code block of a page that contains `text`."""
    blocks = CODE_BLOCK.findall((ROOT / page).read_text("utf-8"))
    [found] = [code for _, code in blocks if text in code]
    return found


GOSSIP = find_block("README.md", "task new digits")
GOSSIP_OUTPUT = find_block("README.md", "task wait digits")
PHOTOS = find_block("docs/tutorials/photos.md", "task new birds")
METERS = find_block("docs/tutorials/forecast.md", "meter.csv")
PYTHON = find_block("docs/guides/install.md", "GossipClassifier")
ACCURACY = re.compile(r"^accuracy (\d+) %", re.MULTILINE)


class Owners:
    """The owners of three new devices, each with a working folder of its own."""

    def __init__(self, lan, folder):
        self.folders = [folder / f"owner-{number}" for number in range(3)]
        self.devices = []
        for host, own_folder in zip(lan(3).hosts, self.folders, strict=True):
            own_folder.mkdir()
            self.devices.append(Device(host, own_folder / "home"))
        self._link = "LINK"

    def follow(self, block):
        """Type each line on the devices that its comment names. Return the last output of each."""
        outputs = []
        for line in block.splitlines():
            command, _, comment = line.partition("# ")
            numbers = {"first": [0], "the": [1, 2], "any": [2]}[comment.split()[0]]
            words = shlex.split(command.replace("LINK", self._link))
            with ThreadPoolExecutor() as pool:
                *_, output = pool.map(self._type, numbers, [words] * len(numbers))
            self._link = next(iter(INVITE_LINK.findall(output)), self._link)
            outputs.append(output)
        return outputs

    def _type(self, number, words):
        device = self.devices[number]
        if words[1:3] == ["task", "accept"]:
            until(lambda: words[3] in self._list_tasks(device), device.read_log_tail)
        asks = (words[1] == "task" and words[2] != "wait") or "--mine" in words
        consent = ["--yes"] if asks else []
        return self.run_python(number, "-m", *words, *consent)

    def run_python(self, number, *arguments):
        device = self.devices[number]
        result = device.host.run(
            [sys.executable, *arguments],
            cwd=self.folders[number],
            env=subprocesses.environment() | {"CHINWAG_HOME": str(device.home)},
            timeout=PATIENCE_S,
        )
        assert result.returncode == 0, result.stderr
        return result.stdout or result.stderr

    def _list_tasks(self, device):
        return {task["name"]: task for task in device.status()["tasks"]}


class Shell:
    """A terminal on one computer, in which the commands run in the activated environment."""

    def __init__(self, host, folder):
        self._host = host
        self._folder = folder
        self._link = "LINK"
        self.output = ""

    def type(self, line):
        """Run one line, and keep its output. Return True if it succeeds."""
        program, *arguments = shlex.split(line.replace("LINK", self._link), comments=True)
        if program == "cd":
            self._folder /= arguments[0]
            return True
        if program == "chinwag":
            arguments = ["-m", "chinwag", *arguments]
        if "task" in arguments and "wait" not in arguments:
            arguments.append("--yes")
        result = self._host.run(
            [sys.executable, *arguments],
            cwd=self._folder,
            env=subprocesses.environment(),
            timeout=PATIENCE_S,
        )
        self.output = result.stdout + result.stderr
        self._link = next(iter(INVITE_LINK.findall(self.output)), self._link)
        return result.returncode == 0

    def shows(self, line, excerpt):
        """Run one line. Return True if it prints the excerpt, with an accuracy within 2 points."""
        if not self.type(line):
            return False
        if not contains_excerpt(self.output, excerpt, has_exact_numbers=False):
            return False
        printed = list(map(int, ACCURACY.findall(self.output)))
        promised = list(map(int, ACCURACY.findall(excerpt)))
        return printed == pytest.approx(promised, abs=2)


def test_two_daemons_learn_all_digits_by_gossip(lan, tmp_path):
    (tmp_path / "examples").symlink_to(ROOT / "examples")
    shell = Shell(lan(1).hosts[0], tmp_path)
    *commands, acceptance = GOSSIP.splitlines()
    for command in commands:
        assert shell.type(command), shell.output
    until(partial(shell.type, acceptance), lambda: shell.output, PATIENCE_S)
    for step in GOSSIP_OUTPUT.split("$ ")[1:]:
        command, _, excerpt = step.partition("\n")
        until(partial(shell.shows, command, excerpt), lambda: shell.output, PATIENCE_S, every_s=1)


@pytest.mark.parametrize("use", ["scenario run", "conformance check"])
def test_command_prints_the_output_shown(lan, tmp_path, use):
    (tmp_path / "examples").symlink_to(ROOT / "examples")
    shell = Shell(lan(1).hosts[0], tmp_path)
    command, _, excerpt = find_block("README.md", use).removeprefix("$ ").partition("\n")
    assert shell.shows(command, excerpt), shell.output


def cache_tiny_encoder(cache):
    """Store the tiny encoder under the name of the default one, as a download would."""
    repository = cache / f"models--{DEFAULT_ENCODERS['image'].replace('/', '--')}"
    (repository / "snapshots").mkdir(parents=True)
    (repository / "refs").mkdir()
    (repository / "refs/main").write_text("tiny")
    write_tiny_encoder(repository / "snapshots/tiny")


def test_photos_table_and_estimators(lan, tmp_path, monkeypatch):
    cache_tiny_encoder(tmp_path / "hub")
    monkeypatch.setenv("HF_HUB_CACHE", str(tmp_path / "hub"))
    owners = Owners(lan, tmp_path)
    rng = np.random.default_rng(0)
    kinds = list(COLOURS)[:3]
    for number, folder in enumerate(owners.folders):
        for kind in kinds:
            paint(folder / "new" / kind, kind, 2)
            if kind != kinds[number]:
                paint(folder / "photos" / kind, kind, 15)
        pumps = pd.DataFrame(rng.normal(size=(200, 2)), columns=["vibration", "noise"])
        pumps["fault"] = np.where(pumps["vibration"] > 0, "worn", "fine")
        pumps.to_csv(folder / "pumps.csv", index=False)

    *_, predictions, phone = owners.follow(PHOTOS)
    rows = list(csv.DictReader(predictions.splitlines()))
    assert [row["prediction"] for row in rows] == [Path(row["file"]).parent.name for row in rows]
    assert len(rows) == 6
    assert f"https://{owners.devices[2].host.address}" in phone

    table = [line for line in PHOTOS.splitlines() if "--data" in line]
    table = "\n".join(table).replace("birds --data photos/", "faults --data pumps.csv")
    owners.follow(table.replace("pumps.csv", "pumps.csv --target fault", 1))
    script = re.sub(r"^(GossipClassifier.*\))\s+#.*", r"print(\1.score(X, y))", PYTHON, flags=re.M)
    scores = list(map(float, owners.run_python(0, "-c", script).split()))
    assert len(scores) == 2
    assert min(scores) > 0.9


def test_forecast_of_own_meters(lan, tmp_path):
    owners = Owners(lan, tmp_path)
    times = pd.date_range(end=pd.Timestamp.now().floor("h"), periods=24 * 28, freq="h")
    rng = np.random.default_rng(0)
    for folder in owners.folders:
        kwh = 0.5 + 0.3 * np.sin(2 * np.pi * times.hour / 24) + rng.normal(0, 0.02, len(times))
        pd.DataFrame({"time": times, "kwh": kwh.round(3)}).to_csv(folder / "meter.csv", index=False)

    *_, created = owners.follow(METERS)
    assert "Next 24 hours: about 12 kWh" in created
    owners.follow("chinwag task wait load --devices 3  # any device")
    owners.follow("chinwag doctor  # any device")
