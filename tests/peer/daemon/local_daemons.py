"""Home folders, daemons on loopback and requests to them, for the tests that need real ones."""

from __future__ import annotations

import asyncio
import contextlib
import subprocess
import sys
import time
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from typing import Any

import msgspec

from peer.daemon.process_lifecycle import Daemon
from peer.home.config import (
    Config,
    Home,
    PeerTable,
    load_config,
    save_config,
    save_identity,
)
from peer.local_api.api_client import Control
from peer.peer_process import create_daemon
from peer.text.errors import ControlError
from protocol.membership.identity import Identity, found_network, issue_leaf, key_from_seed

ROOT = Path(__file__).parents[3]

PATIENCE_S = 60.0
"""Timeout for expected conditions. It is generous because the machine may be busy."""

ONE = found_network(b"r" * 32, b"a" * 32, b"p" * 32, time.time())

OTHER = found_network(b"R" * 32, b"A" * 32, b"P" * 32, time.time())

TASK = {
    "name": "pumps",
    "columns": [{"name": "temp"}, {"name": "rpm"}],
    "target": {"name": "fault", "classes": ["no", "yes"]},
    "model": "lda",
    "privacy": "open",
    "thresholds": {"min_rows": 5, "min_peers": 1},
}


def make_home(path: Path, identity: Identity, **peer: Any) -> Home:
    """Create the home folder of a peer that uses only loopback and static discovery."""
    home = Home(path)
    table = PeerTable(
        name=path.name, port=0, discovery=("static",), interfaces=("127.0.0.1",), period_s=0.05
    )
    save_config(home, Config(peer=msgspec.structs.replace(table, **peer)))
    save_identity(home, identity)
    return home


def make_member(network: Identity, seed: bytes) -> Identity:
    assert network.authority_key is not None
    assert network.authority is not None
    key = key_from_seed(seed * 32)
    leaf = issue_leaf(network.authority_key, network.authority, key.public_key(), time.time())
    return Identity(key, network.root, network.authority, leaf)


def make_rows(path: Path, shift: float) -> Path:
    lines = [
        f"{20 + shift + n % 7},{1000 + 13 * n % 90},{'yes' if n % 3 else 'no'}" for n in range(40)
    ]
    path.write_text("temp,rpm,fault\n" + "\n".join(lines) + "\n")
    return path


async def start_in_process(home: Home) -> tuple[Daemon, asyncio.Task[None], Control]:
    """Start a daemon in this process and wait until its API is available."""
    daemon = create_daemon(home, load_config(home))
    task = asyncio.create_task(daemon.run())
    while not home.control.exists():
        await asyncio.wait([task], timeout=0.01)
        if task.done():
            task.result()
    return daemon, task, Control.of(home.path)


@contextlib.asynccontextmanager
async def running(home: Home) -> AsyncIterator[Control]:
    """Run a daemon in this process for the duration of the block."""
    daemon, task, control = await start_in_process(home)
    try:
        yield control
    finally:
        daemon.stop()
        await task


async def get(control: Control, path: str = "/status") -> dict[str, Any]:
    return await asyncio.to_thread(control.get, path)


async def post(control: Control, path: str, body: dict[str, Any] | None = None) -> dict[str, Any]:
    return await asyncio.to_thread(control.post, path, body, 60.0)


async def until(
    control: Control, holds: Callable[[dict[str, Any]], bool], path: str = "/status"
) -> dict[str, Any]:
    """Poll an endpoint until its response satisfies the predicate, and return that response."""
    async with asyncio.timeout(PATIENCE_S):
        while not holds(found := await get(control, path)):  # noqa: ASYNC110 — poll as the CLI does
            await asyncio.sleep(0.05)
        return found


def start(home: Home, *words: str) -> subprocess.Popen[bytes]:
    """Start a daemon subprocess and wait until its API responds."""
    command = [
        sys.executable,
        "-m",
        "peer.cli",
        "--home",
        str(home.path),
        "start",
        "--json",
        *words,
    ]
    process = subprocess.Popen(
        command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, cwd=ROOT
    )
    deadline = time.monotonic() + PATIENCE_S
    while time.monotonic() < deadline and process.poll() is None:
        try:
            if Control.of(home.path).is_answering():
                return process
        except ControlError:
            pass
        time.sleep(0.02)
    process.kill()
    raise AssertionError(process.communicate()[0].decode())
