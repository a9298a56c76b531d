"""Tests of the demo page's authentication, digit predictions and peer controls."""

from __future__ import annotations

import http.client
import json
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from urllib.parse import urlsplit

import pytest

from peer.demo.digits import COLUMNS
from peer.demo.peer_processes import DemoPeer, TaskProgress
from peer.demo.server import DemoPage
from peer.local_api.api_client import Control
from peer.text.errors import ControlError, Exit


class Peer(DemoPeer):
    """A stub demo peer without a process."""

    is_up = True

    @property
    def is_running(self) -> bool:
        return self.is_up

    def start(self) -> None:
        self.is_up = True

    def kill(self) -> None:
        self.is_up = False


class Browser:
    """An HTTP client that stores the session cookie and sends the page's X-Chinwag header."""

    def __init__(self, link: str) -> None:
        self.address, self.cookie, self.key = urlsplit(link), "", "page"

    def ask(self, method: str, path: str, body: Any = None) -> tuple[int, Any]:
        connection = http.client.HTTPConnection(self.address.netloc, timeout=60)
        connection.request(
            method, path, json.dumps(body), {"X-Chinwag": self.key, "Cookie": self.cookie}
        )
        answer = connection.getresponse()
        self.cookie = (answer.getheader("Set-Cookie") or self.cookie).partition(";")[0]
        self.key = answer.getheader("X-Chinwag-Key") or self.key
        text = answer.read().decode()
        connection.close()
        return answer.status, json.loads(text) if text.startswith("{") else text


@pytest.fixture
def network(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Any:
    """Provide a stub network in which ada's local model always predicts 3 and bob does not
    respond.
    """
    rows = [[float(digit)] * 64 + [digit] for digit in range(10) for _ in range(2)] + [
        [16.0] * 64 + [3]
    ]
    (tmp_path / "test.csv").write_text(
        "\n".join(",".join(map(str, row)) for row in [[*COLUMNS, "digit"], *rows])
    )
    asked: list[Any] = []

    def post(path: str, body: Any, timeout_s: float) -> Any:
        asked.append((path, body["values"]["p77"]))
        return {"alone": {"answer": "3"}, "now": {"answer": "7"}}

    def of(home: Path) -> Any:
        if home.name != "ada":
            raise ControlError("The daemon is not running.", None, Exit.NOT_RUNNING)
        return SimpleNamespace(post=post)

    monkeypatch.setattr(Control, "of", of)
    task = TaskProgress(alone=0.4, now=0.96)
    peers = [
        Peer("ada", [0, 1, 2, 3], tmp_path / "ada", task=task),
        Peer("bob", [3, 4, 5, 6], tmp_path / "bob"),
    ]
    return SimpleNamespace(
        folder=tmp_path, peers=peers, pooled=None, is_ready=True, is_gossip=False, asked=asked
    )


@pytest.fixture
def page(network: Any) -> Iterator[DemoPage]:
    with DemoPage(network) as page:
        yield page


def test_single_use_link_grants_access_to_predictions(network: Any, page: DemoPage) -> None:
    link = page.link()
    browser, word = Browser(link), {"word": link.partition("#t=")[2]}
    assert "demo.js" in browser.ask("GET", "/")[1]
    assert browser.ask("GET", "/api/v1/demo")[0] == 401
    assert browser.ask("POST", "/api/v1/session", word)[0] == 200
    assert Browser(link).ask("POST", "/api/v1/session", word)[0] == 401
    ada, bob = browser.ask("GET", "/api/v1/demo")[1]["peers"]
    assert ada == {
        "name": "ada",
        "knows": [0, 1, 2, 3],
        "is_running": True,
        "alone": 0.4,
        "now": 0.96,
        "exchanges": 0,
        "partner": None,
    }
    assert bob["now"] is None
    examples = browser.ask("GET", "/api/v1/demo/examples")[1]["examples"]
    assert examples == [[float(digit)] * 64 for digit in range(10)]
    status, found = browser.ask("POST", "/api/v1/demo/readings", {"ink": examples[7]})
    assert (status, found) == (
        200,
        {"readings": {"ada": {"alone": "3", "now": "7"}, "bob": {"alone": None, "now": None}}},
    )
    assert network.asked == [("/predict/digits", 7.0)]
    for ink in ([17.0] * 64, [1.0] * 63, ["much"] * 64):
        assert browser.ask("POST", "/api/v1/demo/readings", {"ink": ink})[0] == 400


def test_page_kills_and_restarts_peers_only_when_ready(network: Any, page: DemoPage) -> None:
    browser = Browser(link := page.link())
    browser.ask("POST", "/api/v1/session", {"word": link.partition("#t=")[2]})
    assert (
        browser.ask("POST", "/api/v1/demo/peers/bob", {"is_running": False})[1]["is_running"]
        is False
    )
    assert [peer.is_up for peer in network.peers] == [True, False]
    assert (
        browser.ask("POST", "/api/v1/demo/peers/bob", {"is_running": True})[1]["is_running"] is True
    )
    assert browser.ask("POST", "/api/v1/demo/peers/eve", {"is_running": False})[0] == 404
    network.is_ready = False
    assert browser.ask("POST", "/api/v1/demo/peers/bob", {"is_running": False})[0] == 404
    assert network.peers[1].is_up


def test_server_stops_on_exit(network: Any) -> None:
    with DemoPage(network) as page:
        browser = Browser(page.link())
    with pytest.raises(ConnectionError):
        browser.ask("GET", "/")
    assert not (network.folder / "control.json").exists()
