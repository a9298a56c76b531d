"""Tests of remote access to the web page, configured as described in docs/reference/rest.md."""

from __future__ import annotations

import sys
from collections.abc import Callable
from pathlib import Path

from scenarios.lan import Host, Lan
from scenarios.testbed.devices import Device, until

from .remote_page import configure_device

VISIT = """
import json, ssl, sys, urllib.error, urllib.request
url, certificate, password = sys.argv[1:]
trusted = ssl.create_default_context(cafile=certificate)

def ask(path, headers, body=None):
    request = urllib.request.Request(url + path, body and json.dumps(body).encode(), headers)
    try:
        with urllib.request.urlopen(request, context=trusted) as answer:
            return answer.status, answer.headers.get("Set-Cookie", "").partition(";")[0], answer.read().decode()
    except urllib.error.HTTPError as error:
        return error.code, "", ""

assert "<!doctype html>" in ask("/", {})[2].lower()
assert ask("/api/v1/status", {})[0] == 401
status, cookie, _ = ask("/api/v1/session", {"X-Chinwag": "me"}, {"password": password})
assert status == 200, status
print(json.loads(ask("/api/v1/status", {"Cookie": cookie})[2])["name"])
"""


def assert_page_opens(visitor: Host, address: str, device: Device) -> None:
    arguments = [f"https://{address}:8787", str(device.home / "page.pem"), "correct horse"]
    found = visitor.run([sys.executable, "-c", VISIT, *arguments])
    assert (found.returncode, found.stdout) == (0, "pi\n"), found.stderr


def list_warnings(device: Device) -> list[str]:
    return [warning["kind"] for warning in device.status()["device_warnings"]]


def test_peer_runs_without_the_address_of_its_page_and_binds_it_later(
    lan: Callable[[int], Lan], tmp_path: Path
) -> None:
    here, there = lan(2).hosts
    address = here.address
    device = configure_device(here, tmp_path / "home")
    here.move_to("10.77.0.101")
    device.start()
    device.wait_until_up()
    assert f"{address}:8787" in device.chinwag("status").out
    checks = device.chinwag("doctor", "--json", code=5).json["checks"]
    assert "page" in [check["name"] for check in checks if not check["is_ok"]]
    assert ":8787" not in here.run(["ss", "--listening", "--tcp", "--numeric"], check=True).stdout

    here.move_to(address)
    until(lambda: not list_warnings(device), device.read_log_tail, every_s=0.5)
    assert_page_opens(there, address, device)

    here.move_to("10.77.0.101")
    assert list_warnings(device) == ["remote-page"]
    here.move_to(address)
    assert list_warnings(device) == []
    assert_page_opens(there, address, device)
    device.stop()

    here.move_to("10.77.0.101")
    started = device.chinwag("start", "--background")
    device.chinwag("stop")
    assert f"{address}:8787" in started.out + started.err


def test_remote_page_requires_password_and_local_api_stays_private(
    lan: Callable[[int], Lan], tmp_path: Path
) -> None:
    here, there = lan(2).hosts
    device = configure_device(here, tmp_path / "home")
    device.start()
    device.wait_until_up()
    assert_page_opens(there, here.address, device)
    url = device.read_events("peer.started")[-1]["url"]
    knock = "import socket, sys; socket.create_connection((sys.argv[1], int(sys.argv[2])), 5)"
    assert (
        "refused"
        in there.run([sys.executable, "-c", knock, here.address, url.rpartition(":")[2]]).stderr
    )
    device.stop()
