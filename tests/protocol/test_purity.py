"""Tests that the protocol package uses no I/O, clocks or unseeded randomness.

A static check scans the source and is itself tested on planted violations. A fresh interpreter
verifies which modules are actually imported. The conformance suite needs I/O, but only in a few
listed modules.
"""

from __future__ import annotations

import ast
import json
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
PROTOCOL = ROOT / "protocol"
KIT = PROTOCOL / "conformance"
SOURCES = sorted(
    path for path in PROTOCOL.rglob("*.py") if KIT not in path.parents and path.name != "moved.py"
)

FORBIDDEN = {
    *("asyncio", "socket", "ssl", "select", "selectors", "time", "random", "secrets"),
    *("os", "io", "pathlib", "threading", "subprocess", "multiprocessing", "concurrent"),
}
INDIRECT = {"importlib", "builtins", "ctypes", "peer", "scenarios", "chinwag", "sklearn"}
"""Modules that could bypass the check, and packages in higher layers."""

NONDETERMINISTIC_CALLS = {
    "now",
    "utcnow",
    "today",
    "monotonic",
    "perf_counter",
    "urandom",
    "default_rng",
    "generate",
    "random_serial_number",
}
"""Names of functions and methods that read a clock or generate random values."""

CALLS = {"open", "print", "input", "eval", "exec", "__import__", "import_module"}


def find_violations(source: str) -> list[str]:
    """Return the forbidden imports, calls and attribute accesses in the source, with line
    numbers.
    """
    found = []
    tree = ast.parse(source)
    imported = {
        (a.asname or a.name).partition(".")[0]
        for n in ast.walk(tree)
        if isinstance(n, ast.Import | ast.ImportFrom)
        for a in n.names
    }
    for node in ast.walk(tree):
        names: list[str] = []
        if isinstance(node, ast.Import):
            names = [alias.name for alias in node.names]
        elif isinstance(node, ast.ImportFrom):
            # Relative imports are allowed unless they re-export a forbidden module.
            names = [alias.name for alias in node.names] if node.level else [node.module or ""]
        found += [
            f"{node.lineno}: imports {name}"
            for name in names
            if name.partition(".")[0] in FORBIDDEN | INDIRECT
        ]
        if isinstance(node, ast.Call):
            called = (
                node.func.attr
                if isinstance(node.func, ast.Attribute)
                else node.func.id
                if isinstance(node.func, ast.Name)
                else ""
            )
            if called in NONDETERMINISTIC_CALLS or (
                called in CALLS and isinstance(node.func, ast.Name)
            ):
                found.append(f"{node.lineno}: calls {called}")
        if (
            isinstance(node, ast.Attribute)
            and node.attr in FORBIDDEN
            and isinstance(node.value, ast.Name)
            and node.value.id in imported
        ):
            found.append(f"{node.lineno}: reaches {node.value.id}.{node.attr}")
    # np.random is allowed, because a seeded generator is deterministic.
    return [f for f in found if not f.endswith("reaches np.random")]


def test_protocol_uses_no_io_clock_or_randomness() -> None:
    assert len(SOURCES) >= 16
    assert {
        path.name: found
        for path in SOURCES
        if (found := find_violations(path.read_text(encoding="utf-8")))
    } == {}


def test_conformance_io_is_confined_to_listed_modules() -> None:
    found = {
        path.relative_to(KIT).as_posix()
        for path in KIT.rglob("*.py")
        if find_violations(path.read_text(encoding="utf-8"))
    }
    connections = {"broker.py", "transports.py", "runner.py", "cases/dialing.py", "cases/tls.py"}
    connections |= {"forwarded_streams.py", "cases/discovery.py", "cases/silent_partners.py"}
    connections |= {"cases/connection_slots.py", "cases/distant_peers.py"}
    processes = {
        "managed_runs.py",
        "supervision.py",
        "targets.py",
        "live_network.py",
        "cases/beside_daemons.py",
        "cases/training_outcome.py",
    }
    inputs = {"case.py", "sample_tables.py", "vectors.py", "cases/forwarding.py"}
    inputs |= {"specification_text.py", "generated_tasks.py", "awkward_values.py"}
    inputs |= {"cases/histories/history.py", "cases/histories/training.py"}  # Seeded generators.
    assert found == connections | processes | inputs


@pytest.mark.parametrize(
    "planted",
    [
        "import socket",
        "import os.path",
        "import time as t",
        "from time import monotonic",
        "from asyncio import sleep",
        "def f():\n    import random",
        "from . import ssl",
        "from .keys import os",
        "from peer import node",
        "import importlib",
        "from datetime import datetime\nx = datetime.now()",
        "from datetime import datetime, UTC\nx = datetime.now(UTC)",
        "import datetime\nx = datetime.datetime.utcnow()",
        "from datetime import date\nx = date.today()",
        "x = __import__('socket')",
        "from . import tensors\nx = tensors.os",
        "import numpy as np\nx = np.random.default_rng()",
        "open('x')",
    ],
)
def test_planted_violation_is_detected(planted: str) -> None:
    assert find_violations(planted)


def test_seeded_generator_is_allowed() -> None:
    assert (
        find_violations("import numpy as np\nx = np.random.Generator(np.random.PCG64(7)).random(3)")
        == []
    )


def test_protocol_imports_no_higher_layers_or_heavy_dependencies() -> None:
    names = [
        ".".join(path.relative_to(ROOT).with_suffix("").parts).removesuffix(".__init__")
        for path in SOURCES
    ]
    script = f"import json, sys\nfor name in {names!r}:\n    __import__(name)\nprint(json.dumps(sorted(sys.modules)))"
    ran = subprocess.run(
        [sys.executable, "-c", script], cwd=ROOT, capture_output=True, check=True, timeout=60
    )
    loaded = {name.partition(".")[0] for name in json.loads(ran.stdout)}
    assert (
        loaded & {"sklearn", "scipy", "pandas", "peer", "scenarios", "zeroconf", "starlette"}
        == set()
    )
    assert set(names) <= set(json.loads(ran.stdout))
