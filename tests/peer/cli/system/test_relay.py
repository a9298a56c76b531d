"""Tests of `chinwag relay` with a self-hosted broker and with one configured as in
docs/guides/relay.md.
"""

from __future__ import annotations

import re
import shutil
import socket
import subprocess
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from peer.home.mqtt_settings import load_brokers
from tests.peer.relay.mosquitto import MISSING, Mosquitto
from tests.peer.web.test_remote_access import prepare

Run = Callable[..., Any]

DOCUMENT = Path(__file__).parents[4] / "docs/guides/relay.md"

PASSWORD = "correct horse"


def start_documented_broker(folder: Path) -> Mosquitto:
    """Start Mosquitto with the configuration from the relay guide, with its files in `folder`."""
    prepare(folder)  # a certificate for loopback
    (folder / "broker.pem").write_bytes((folder / "page.pem").read_bytes())
    (folder / "broker.key").write_bytes((folder / "page.key").read_bytes())
    settings, access = re.findall(r"```conf\n(.*?)```", DOCUMENT.read_text(encoding="utf-8"), re.S)
    (folder / "access").write_text(access)
    maker = shutil.which("mosquitto_passwd")
    if maker is None:
        pytest.skip(str(MISSING))
    subprocess.run(
        [maker, "-b", "-c", str(folder / "passwords"), "chinwag", PASSWORD],
        check=True,
        capture_output=True,
    )
    listener, *lines = re.sub(r"/etc/mosquitto/(certs/)?", f"{folder}/", settings).splitlines()
    assert listener == "listener 8883"
    return Mosquitto(folder, *lines, "user root")


def test_documented_broker_can_be_added_and_removed(
    chinwag: Run, home: Path, tmp_path: Path
) -> None:
    broker = start_documented_broker(tmp_path)
    url = broker.url.replace("mqtt:", "mqtts:")
    (tmp_path / "secret").write_text(PASSWORD + "\n")
    (tmp_path / "wrong").write_text("guess\n")
    ca = ("--ca", str(tmp_path / "broker.pem"))
    try:
        refused = chinwag(
            "relay",
            "use",
            url,
            "--user",
            "chinwag",
            "--password-file",
            str(tmp_path / "wrong"),
            *ca,
        )
        assert refused.code == 5
        assert "it refuses this user and password" in refused.err
        assert "certificate is not trusted" in chinwag("relay", "use", url, "--user", "chinwag").err
        assert load_brokers(home) == ()
        used = chinwag(
            "relay",
            "use",
            url,
            "--user",
            "chinwag",
            "--password-file",
            str(tmp_path / "secret"),
            *ca,
        )
        assert used.code == 0, used.err
        assert url in chinwag("relay").out
        assert chinwag("relay", "leave", url).code == 0
        assert "No broker is used" in chinwag("relay").out
    finally:
        broker.kill()


def test_serve_prints_command_for_other_devices(chinwag: Run, home: Path) -> None:
    if MISSING:
        pytest.skip(MISSING)
    with socket.socket() as taken:
        taken.bind(("", 0))
        port = str(taken.getsockname()[1])
        ran = chinwag("relay", "serve", "--port", port)
        assert ran.code == 1
        assert f"TCP port {port} cannot be used" in ran.err
    ran = chinwag("relay", "serve", "--port", port)
    assert ran.code == 0, ran.err
    [own] = load_brokers(home)
    assert (
        f"chinwag relay use mqtts://chinwag:{own.password}@HOST:{port} --pin {own.pin}" in ran.out
    )
    assert chinwag("relay", "serve", "--port", port).out == ran.out
    assert own.password not in chinwag("relay").out
    assert (home / "relay.json").stat().st_mode & 0o77 == 0
