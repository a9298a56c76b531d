"""Real daemons on the virtual LAN, each with the table of one site."""

from __future__ import annotations

import json
import re
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pandas as pd

from peer.local_api.api_client import READ_TIMEOUT_S, Control
from scenarios.lan import Lan
from tests.lan.advice.terminal import Terminal

TASK = "study"
TARGET = "y"


@dataclass(frozen=True)
class Site:
    name: str
    terminal: Terminal

    @property
    def path(self) -> Path:
        return self.terminal.folder / "rows.csv"

    def type(self, command: str) -> str:
        """Run a command that must succeed, and take the default answer to each question."""
        screen = self.terminal.type(command)
        assert screen.exit_code == 0, f"{self.name}$ {command}\n{screen.text}"
        return screen.text

    def post(self, path: str, **body: Any) -> Any:
        with self.terminal.enter():
            control = Control.of(self.terminal.folder / "home")
            return control.post(path, body, timeout_s=READ_TIMEOUT_S)

    def fetch_status(self) -> Any:
        return json.loads(self.terminal.read("--json status").text.splitlines()[0])

    def fetch_task(self) -> Any:
        """Return the status of the task, which is empty until the task has arrived."""
        return next(iter(self.fetch_status()["tasks"]), {})

    def predict(self, frame: Any) -> Any:
        """Return the predictions of the shared model, or None if there is none."""
        folder = self.terminal.folder
        frame.drop(columns=TARGET).to_csv(folder / "new.csv", index=False)
        (folder / "answers.csv").unlink(missing_ok=True)
        if self.terminal.read("predict new.csv --use shared -o answers.csv").exit_code:
            return None
        return pd.read_csv(folder / "answers.csv")["prediction"].to_numpy()


@contextmanager
def start_sites(frames: Sequence[Any], *, is_mine: bool) -> Iterator[list[Site]]:
    """Set up a device for each data frame. The first one founds the network."""
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as root, Lan(len(frames)) as lan:
        sites = []
        argument = f"--devices {len(frames) - 1}"
        flag = "--mine" if is_mine else ""
        for host, frame in zip(lan.hosts, frames, strict=True):
            site = Site(host.name, Terminal(host, Path(tempfile.mkdtemp(dir=root))))
            frame.to_csv(site.path, index=False)
            text = site.type(f"setup {argument} --data rows.csv --name {site.name} {flag}")
            if not sites:
                argument = re.findall(r"chinwag:\w+", text)[0]
            sites.append(site)
        assert wait_until(lambda: sites[0].fetch_status()["live_peers"] == len(sites) - 1, 60)
        yield sites


def wait_until(is_done: Callable[[], object], patience_s: float) -> bool:
    """Return True as soon as the condition holds, or False after `patience_s`."""
    deadline = time.monotonic() + patience_s
    while not is_done():
        if time.monotonic() > deadline:
            return False
        time.sleep(1)
    return True
