"""Simulated devices that run the code of release 0.3.0 beside devices that run the current code.

The release's packages are imported under another top-level name, so that both versions can live in
one process. Only bytes cross the simulated network. Events are the one exception, and are converted
to the release's classes of the same name.
"""

from __future__ import annotations

import atexit
import dataclasses
import importlib
import re
import shutil
import sys
import tarfile
import tempfile
from functools import cache
from pathlib import Path
from types import ModuleType
from typing import Any, Final, cast

from peer.core.events import Event, TaskId
from peer.learning.encoded_dataset import Rows
from scenarios.upkeep.secagg_test_network import Device

ARCHIVE: Final = Path(__file__).parents[2] / "tests" / "scenarios" / "kept" / "0.3.0-core.tar.xz"
"""The release's `peer`, `protocol` and `scenarios.sim` packages without the user interfaces. A
shallow clone has no other copy.
"""

PACKAGE: Final = "chinwag_0_3_0"

_ABSOLUTE_IMPORT: Final = re.compile(r"^(\s*from )(peer|protocol|scenarios)\b", re.MULTILINE)


def is_release_available() -> bool:
    """Return True if the release's archive is present. It is part of a clone, but not of an
    installed package.
    """
    return ARCHIVE.is_file()


def make_released_device(number: int, rows: Rows) -> Device:
    """Return a simulated device that runs release 0.3.0. It has the interface of `Device`."""
    network = _import("scenarios.sim.secagg_test_network")

    def find_task(task: TaskId) -> Any:
        return device.node._tasks[task].task

    identity = network.make_member_identity(number)
    config = network.NodeConfig(chr(ord("a") + number))
    trainer = network._MultiTaskTrainer(find_task, rows)
    device = _define_device_class()(number, identity, config, trainer)
    return cast(Device, device)


@cache
def _define_device_class() -> Any:
    events = _import("peer.core.events")
    base: Any = _import("scenarios.sim.secagg_test_network").Device
    # The checkers look for the ledger's state and statements in two collaborators, which in this
    # release are the coordinator itself.
    ledger = _import("peer.core.disclosure_ledger.aggregation_permits").LedgerCoordinator
    ledger.state = ledger.statements = property(lambda self: self)

    class ReleasedDevice(base):  # type: ignore[misc]
        def feed(self, event: Event) -> None:
            kind = getattr(events, type(event).__name__)
            values = {field.name: getattr(event, field.name) for field in dataclasses.fields(kind)}
            super().feed(kind(**values))

    return ReleasedDevice


def _import(name: str) -> ModuleType:
    _extract_release()
    return importlib.import_module(f"{PACKAGE}.{name}")


@cache
def _extract_release() -> None:
    """Write the release to a temporary folder on the import path, with its imports redirected to
    `PACKAGE`.
    """
    folder = Path(tempfile.mkdtemp(prefix="chinwag-release-"))
    atexit.register(shutil.rmtree, folder, ignore_errors=True)
    with tarfile.open(ARCHIVE) as archive:
        for member in archive:
            file = archive.extractfile(member)
            if file is None or not member.name.endswith(".py"):
                continue
            source = _ABSOLUTE_IMPORT.sub(rf"\1{PACKAGE}.\2", file.read().decode())
            path = folder / PACKAGE / member.name
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(source, encoding="utf-8")
    # This module forwards the paths of still earlier releases, which would affect the current
    # packages too.
    (folder / PACKAGE / "protocol" / "moved.py").touch()
    sys.path.append(str(folder))
