"""Owners of daemons on the loopback interface, each with a tab of their page."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any

import numpy as np
import pandas as pd

from chinwag import main
from peer.demo.peer_processes import DemoNetwork, DemoPeer
from peer.local_api.api_client import Control

from .browsers import POLL_INTERVAL_MS, TIMEOUT_MS, MonitoredWindow, audit_page

if TYPE_CHECKING:
    from playwright.sync_api import Locator, Page

TIMEOUT_S = TIMEOUT_MS / 1000


@dataclass
class Owner:
    """A daemon, with its page and its commands."""

    peer: DemoPeer
    window: MonitoredWindow
    page: Page

    @property
    def name(self) -> str:
        return self.peer.name

    @property
    def control(self) -> Control:
        return self.peer.control(time.monotonic() + TIMEOUT_S)

    def get(self, path: str) -> Any:
        return self.control.get(path)

    def post(self, path: str, **body: Any) -> Any:
        return self.control.post(path, body, TIMEOUT_S)

    def type(self, *words: str) -> None:
        assert main(["--home", str(self.peer.home), *words]) == 0

    def log_in(self) -> None:
        self.page.goto("about:blank")
        self.page.goto(self.post("/links")["url"])
        self.page.locator("h1").wait_for()

    def go_to(self, view: str) -> None:
        """Open a view without reloading the page."""
        self.page.evaluate(
            """view => new Promise((resolve) => {
                if (location.hash === view) return resolve();
                addEventListener("hashchange", () => resolve(), { once: true });
                location.hash = view;
            })""",
            f"#{view}",
        )

    def read(self, selector: str = "main") -> str:
        """Return the visible text of all matching elements."""
        return "\n".join(self.page.locator(selector).all_inner_texts()).replace("\xa0", " ")

    def until(self, is_done: Callable[[], object], explain: Callable[[], object] = str) -> None:
        deadline = time.monotonic() + TIMEOUT_S
        while not is_done():
            assert time.monotonic() < deadline, f"{explain()}\n{self.name} sees:\n{self.read()}"
            self.page.wait_for_timeout(2 * POLL_INTERVAL_MS)

    def sees(self, text: str, selector: str = "main") -> None:
        self.until(lambda: text in self.read(selector), lambda: f"{text!r} is missing.")

    def click(self, name: str, within: Locator | None = None) -> None:
        (within or self.page).get_by_role("button", name=name, exact=True).click()

    def unfold(self, title: str) -> None:
        summary = self.page.locator("summary", has_text=title).first
        if not summary.evaluate("summary => summary.parentElement.open"):
            summary.click()

    def audit(self, name: str) -> None:
        problems = audit_page(self.page, name, schemes=("light",))
        assert not problems, problems
        self.page.set_viewport_size({"width": 1280, "height": 800})

    def write(self, name: str, table: Mapping[str, Any] | pd.DataFrame) -> Path:
        path = self.peer.home.parent / f"{self.name}-files" / name
        path.parent.mkdir(exist_ok=True)
        pd.DataFrame(table).to_csv(path, index=False)
        return path

    def upload(self, path: Path) -> None:
        self.go_to("/data")
        with self.page.expect_response(lambda response: "/data?name=" in response.url):
            self.page.locator("#file").set_input_files(path)

    def find_task(self, name: str) -> Any:
        return next((task for task in self.get("/status")["tasks"] if task["name"] == name), None)

    def wait_for_model(self, name: str, n_devices: int) -> None:
        def count_devices() -> int | None:
            return ((self.find_task(name) or {}).get("served") or {}).get("n_devices")

        self.until(lambda: count_devices() == n_devices, lambda: self.find_task(name))


@contextmanager
def start_owners(window: MonitoredWindow, names: Sequence[str]) -> Iterator[list[Owner]]:
    """Start a connected network whose first device is the founder, and log in to each page."""
    with DemoNetwork(list(names), [[]] * len(names), "", False) as network:
        network.create_homes()
        for peer in network.peers:
            peer.start()
        owners = [Owner(peer, window, window.context.new_page()) for peer in network.peers]
        for owner in owners:
            owner.until(lambda each=owner: each.get("/status")["live_peers"] == len(names) - 1)
            owner.log_in()
        try:
            yield owners
            window.check()
        finally:
            for owner in owners:
                owner.page.close()


def make_houses(seed: int, n_rows: int = 80) -> pd.DataFrame:
    random = np.random.default_rng(seed)
    area = random.uniform(40, 200, n_rows).round(1)
    age = random.integers(1, 90, n_rows)
    rooms = random.integers(1, 8, n_rows)
    price = 2000 * area - 500 * age + 3000 * rooms + random.normal(0, 5000, n_rows)
    return pd.DataFrame({"area": area, "age": age, "rooms": rooms, "price": price.round()})


def share_task(owners: Sequence[Owner], name: str, *options: str, seed: int = 0) -> list[Path]:
    """Let the first owner create a task on new files and the others accept it. Return the files."""
    paths = []
    for index, owner in enumerate(owners):
        paths.append(owner.write(f"{name}.csv", make_houses(seed + index)))
        data = ["--data", str(paths[-1]), "--yes"]
        if index == 0:
            owner.type("task", "new", name, "--target", "price", *options, *data)
        else:
            owner.until(lambda each=owner: each.find_task(name))
            owner.type("task", "accept", name, *data)
    return paths
