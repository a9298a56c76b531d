"""Tests that `peer/core/egress.py` is the only path by which data-derived values leave a device.

Static checks cover network imports and array serialization, and dynamic checks inspect simulated
traffic. Each check must also detect a planted leak.
"""

from __future__ import annotations

import ast
import struct
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from peer.core.events import Action, Send
from peer.learning.local_statistics import compute_statistics
from protocol.frames import XID_BYTES, FrameReader, encode_frame, message_frame
from protocol.messages import CHUNK_TYPE, TaskCard
from protocol.tensors import digest
from scenarios.sim.host import SimulatedHost
from tests.peer.core.test_node import Group

ROOT = Path(__file__).parents[3]

# Static checks

NETWORK_PACKAGES = (
    "asyncio",
    "ftplib",
    "http",
    "httpx",
    "requests",
    "smtplib",
    "socket",
    "socketserver",
    "urllib",
    "uvicorn",
    "zeroconf",
)
"""Packages that can open a connection."""

NETWORK_ALLOWLIST = {
    "peer/local_api/api_client.py": "commands to the daemon, on loopback",
    "peer/local_api/training_script_client.py": "a training script's tensors to the daemon, on loopback",
    "peer/web/": "the daemon to its owner, on loopback",
    "peer/operations/acceptance/vertical.py": "copies files in a thread, and opens no connection",
    "peer/operations/departures.py": "deletes files in a thread, and opens no connection",
    "peer/operations/descriptions/study_file_reviews.py": "waits for the trainer, and opens no connection",
    "peer/operations/standing/acceptor.py": "waits for requests, and opens no connection",
    "peer/links/": "neighbours: the core's messages, and invites",
    "peer/relay/": "the same bytes, through a broker; and predictions for home automation",
    "peer/discovery/": "addresses",
    "peer/doctor/": "whether neighbours can be reached",
    "peer/daemon/": "carries the core's bytes to peer/links",
    "peer/background_loops.py": "restarts asyncio tasks, and opens no connection",
    "peer/cli/": "starts daemons and waits for them",
    "peer/software_updates/sd_notify_proxy.py": "the local notification socket of the service manager",
    "peer/software_updates/device_faults.py": "recognizes a failed lookup, and opens no connection",
    "peer/demo/": "serves the demo page and drives its daemons, on loopback",
    "chinwag/custom_models/network_guard.py": "cuts the connections of a Flower dry run, and opens none",
    "peer/feeds/encoder_download.py": "waits for the process that downloads an encoder, and sees no rows",
    "peer/feeds/encoder_process.py": "talks to the encoder's process over pipes",
    "peer/feeds/media_feed.py": "waits for the encoder's process",
    "peer/feeds/mqtt_feed.py": "subscribes to the owner's broker, and publishes nothing",
    "peer/feeds/sql_feed.py": "waits for the process that queries the owner's database",
    "peer/feeds/supervisor.py": "starts and stops the feeds",
}
"""Paths that may import networking packages, with the reason. Only the feeds handle rows, which
they receive and store.
"""

SERIALIZERS = {
    "encode",
    "tobytes",
    "tofile",
    "dumps",
    "packb",
    "pack",
    "save",
    "savez",
    "save_file",
}
"""Names of functions that can serialize arrays."""


def sources(*folders: str) -> dict[str, ast.Module]:
    paths = [path for folder in folders for path in sorted((ROOT / folder).rglob("*.py"))]
    return {
        path.relative_to(ROOT).as_posix(): ast.parse(path.read_text(encoding="utf-8"))
        for path in paths
    }


def find_network_imports(modules: Mapping[str, ast.Module]) -> list[str]:
    """Return the modules that import a networking package without being allowed to."""
    found = []
    for name, tree in modules.items():
        imported = {
            alias.name
            for node in ast.walk(tree)
            if isinstance(node, ast.Import)
            for alias in node.names
        }
        imported |= {
            node.module or ""
            for node in ast.walk(tree)
            if isinstance(node, ast.ImportFrom) and node.level == 0
        }
        if any(
            module.split(".")[0] in NETWORK_PACKAGES for module in imported - {"urllib.parse"}
        ) and not name.startswith(tuple(NETWORK_ALLOWLIST)):
            found.append(name)
    return found


def find_serializers(modules: Mapping[str, ast.Module]) -> set[tuple[str, str]]:
    """Find calls that may serialize arrays. The `encode` methods of messages and keys take no
    arrays and are ignored.
    """
    found = set()
    for name, tree in modules.items():
        functions = {
            alias.name
            for node in ast.walk(tree)
            if isinstance(node, ast.ImportFrom)
            for alias in node.names
        }
        called = {node.func for node in ast.walk(tree) if isinstance(node, ast.Call)}
        words = (
            functions
            | {f.id for f in called if isinstance(f, ast.Name)}
            | {f.attr for f in called if isinstance(f, ast.Attribute)}
        )
        methods = {"encode"} if "encode" not in functions else set()
        found |= {(name, word) for word in words & SERIALIZERS - methods}
    return found


@pytest.mark.slow
def test_data_reading_modules_import_no_networking() -> None:
    assert find_network_imports(sources("peer", "chinwag")) == []
    assert find_network_imports(
        {"peer/learning/extra.py": ast.parse("def f():\n    import urllib.request")}
    ) == ["peer/learning/extra.py"]


@pytest.mark.slow
def test_only_egress_serializes_arrays() -> None:
    # Budgets and the noisy totals of an unfinished query are serialized for the store.
    stored_only = {
        ("peer/core/privacy_budgets.py", "dumps"),
        ("peer/core/studies/query_session.py", "tobytes"),
    }
    # So are the totals of an app's step. A stored step is read back as bytes, which pass the gate
    # before they are sent.
    stored_only |= {
        (f"peer/core/custom_models/{name}.py", "tobytes")
        for name in ("step_aggregation", "step_transfers")
    }
    # A group's total becomes the payload of a delivery, which group_run_transport.py passes through
    # the gate.
    gated_later = {("peer/core/secagg/groups/group_run_membership.py", "tobytes")}
    assert find_serializers(sources("peer/core", "peer/links")) - stored_only - gated_later == {
        ("peer/core/egress.py", word) for word in ("encode", "dumps")
    }
    for planted in (
        "from protocol.tensors import encode",
        "part.mixed['sum'].tobytes()",
        "np.save(file, array)",
    ):
        assert find_serializers({"peer/core/extra.py": ast.parse(planted)})


# Traffic checks


def encode_local_statistics(group: Group, host: SimulatedHost) -> set[bytes]:
    """Return the common binary and text encodings of a host's local statistics."""
    assert host.trainer.rows is not None
    own = compute_statistics(group.simulation.task, host.trainer.rows)
    values = {
        float(value)
        for array in own.values()
        for value in np.ravel(array)
        if value != round(float(value))
    }
    assert len(values) > 20
    return {
        form
        for value in values
        for form in (
            *(struct.pack(f, value) for f in ("<d", ">d", "<f", ">f")),
            repr(value)[:10].encode(),
        )
    }


def find_leaks(group: Group) -> Iterator[tuple[int, str]]:
    """Yield the hosts that sent an unlogged payload or embedded their statistics in another
    message.
    """
    for host in group.hosts:
        states: dict[bytes, bytes] = {}
        said = b""
        for source, _, data in group.sent:
            for found in FrameReader().receive(data) if source == host.number else ():
                if found.type == CHUNK_TYPE:
                    xid = found.payload[:XID_BYTES]
                    states[xid] = states.get(xid, b"") + found.payload[XID_BYTES:]
                else:
                    said += found.payload + b"\0"
        if {digest(state) for state in states.values()} != {
            line.digest for line in host.disk.sent if line.to is not None
        }:
            yield host.number, "a state"
        if any(trace in said for trace in encode_local_statistics(group, host)):
            yield host.number, "a message"


def test_all_data_traffic_passes_through_egress() -> None:
    group = Group(4, boot=3)
    group.run(20.0)
    group.start(group.hosts[3])
    group.run(20.0)
    assert list(find_leaks(group)) == []


@pytest.mark.parametrize("way", ["a state", "a message"])
def test_planted_leak_is_detected(way: str) -> None:
    group = Group(2)
    host = group.hosts[1]
    node: Any = host.node
    handle = node.handle

    def leaking(event: Any, now: Any, **options: Any) -> list[Action]:
        """Handle the event, and also leak the local statistics on the first link used."""
        actions = handle(event, now, **options)
        link = next((action.link for action in actions if isinstance(action, Send)), None)
        held = node._tasks[group.task].statistics.own if group.task in node._tasks else None
        if link is None or held is None:
            return actions
        sums = b"".join(array.tobytes() for array in held.values())
        extra = (
            encode_frame(CHUNK_TYPE, bytes(XID_BYTES) + sums)
            if way == "a state"
            else message_frame(TaskCard(card=sums))
        )
        return [*actions, Send(link, extra)]

    node.handle = leaking
    group.simulation.queue.run(20.0)
    assert (1, way) in set(find_leaks(group))
