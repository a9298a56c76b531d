"""A temporary network of real daemons on this computer, each with its own copy of a training
script.
"""

from __future__ import annotations

import json
import os
import subprocess
import tempfile
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import IO

from msgspec.structs import replace

from peer.client import subprocesses
from peer.core.tasks.activity_kinds import group_tasks
from peer.core.tasks.owner_decision import OwnerDecision
from peer.demo.peer_processes import READY_TIMEOUT_S, DemoNetwork, DemoPeer
from peer.home.config import Config, Home, load_config, save_config
from peer.local_api.api_client import Control
from peer.text.errors import ControlError, Exit
from protocol.custom_models.task_builder import TaskSettings

from .folder_copies import copy_folder
from .task_lookup import SETTINGS_VARIABLE


@contextmanager
def start_local_peers(count: int) -> Iterator[list[DemoPeer]]:
    """Start `count` interconnected daemons on loopback and yield them.

    They stop, and their files are deleted, when the block or process ends.
    """
    with DemoNetwork(
        [f"peer-{k}" for k in range(count)], [[]] * count, "", is_kept=False
    ) as network:
        network.create_homes()
        deadline, addresses = time.monotonic() + READY_TIMEOUT_S + 5 * count, list[str]()
        for peer in network.peers:
            home = Home(peer.home)
            settings = replace(
                load_config(home).peer, discovery=("static",), static=tuple(addresses)
            )
            save_config(home, Config(peer=settings))
            peer.start()
            addresses.append(f"127.0.0.1:{peer.control(deadline).get('/status')['port']}")
        while any(
            peer.control(deadline).get("/status")["live_peers"] < count - 1
            for peer in network.peers
        ):
            if time.monotonic() > deadline:
                raise ControlError(
                    "The peers on this computer did not connect.", "chinwag doctor", Exit.TIMEOUT
                )
            time.sleep(0.1)
        yield network.peers


def run_scripts(
    peers: Sequence[DemoPeer],
    command: Sequence[str],
    settings: TaskSettings,
    echo: Callable[[str], None],
    *,
    isolate: bool = False,
) -> None:
    """Run one copy of a training command per local peer, and pass the output to `echo`. Raises
    ControlError if a copy fails.

    Every peer automatically joins the federated tasks that the command creates. In the arguments,
    `{partition}` stands for the peer's index and `{partitions}` for the number of peers. With
    `isolate`, only the first copy runs in the working directory, and the others in disposable
    copies of it, so that they do not write to the same files.
    """
    with ExitStack() as stack:
        scratch = Path(
            stack.enter_context(tempfile.TemporaryDirectory(prefix="chinwag-rehearsal-"))
        )
        scripts = []
        for index in range(len(peers)):
            folder = copy_folder(Path.cwd(), scratch / str(index)) if isolate and index else None
            scripts.append(
                stack.enter_context(_start_script(peers, index, command, settings, echo, folder))
            )
        while None in (codes := [script.poll() for script in scripts]) and not any(codes):
            known_tasks = [accept_offers(Control.of(peer.home)) for peer in peers]
            time.sleep(1.0 if all(known_tasks) else 0.2)
    for index, code in enumerate(codes):
        if code:
            raise ControlError(
                f"The script of peer-{index} exited with code {code}; see its output above.",
                None,
                Exit.FAILED,
            )


def accept_offers(control: Control) -> list[str]:
    """Make a daemon join every custom-model task that awaits its owner's consent. Return the names
    of all tasks that the daemon knows.
    """
    cards = control.get("/tasks")["tasks"]
    for card in group_tasks(cards)["custom"]:
        if card["decision"] == OwnerDecision.OFFERED:
            control.post(f"/tasks/{card['id']}/accept")
    return [card["name"] for card in cards]


@contextmanager
def _start_script(
    peers: Sequence[DemoPeer],
    index: int,
    command: Sequence[str],
    settings: TaskSettings,
    echo: Callable[[str], None],
    folder: Path | None,
) -> Iterator[subprocess.Popen[str]]:
    variables = {
        "CHINWAG_HOME": str(peers[index].home),
        "CHINWAG_PARTITION": str(index),
        "CHINWAG_PARTITIONS": str(len(peers)),
        SETTINGS_VARIABLE: json.dumps(
            {"min_devices": len(peers), **settings, "create": index == 0}
        ),
        "PYTHONUNBUFFERED": "1",
        "OMP_NUM_THREADS": os.environ.get(
            "OMP_NUM_THREADS", str(max(1, (os.cpu_count() or 1) // len(peers)))
        ),
    }
    arguments = [
        word.replace("{partition}", str(index)).replace("{partitions}", str(len(peers)))
        for word in command
    ]
    script = subprocess.Popen(
        arguments,
        cwd=folder,
        env=subprocesses.environment(**variables),
        text=True,
        errors="replace",
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
    )

    def relay(output: IO[str]) -> None:
        with output:
            for line in output:
                echo(f"peer-{index} | {line.rstrip()}")

    reader = threading.Thread(target=relay, args=(script.stdout,), daemon=True)
    reader.start()
    try:
        yield script
    finally:
        script.kill()
        script.wait()
        reader.join(5.0)  # The script's own children may keep the pipe open.
