"""Software updates in the daemon: caching releases, installing them automatically and restarting
into the new version.

The owner's decisions arrive only as files in the installation folder. Neither the REST API nor a
peer can write those.
"""

from __future__ import annotations

import asyncio
import logging
import os
import sqlite3
import sys
import time
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any, Final

from protocol.software_releases import RELEASES, SoftwareStatus

from ..core.events import Event, ExtensionCommand
from ..core.jobs import JobDone, JobFailed, JobResult
from ..core.software_distribution import (
    AcceptRelease,
    ReadWheelPart,
    ReleaseInventory,
    ReleaseJob,
    Releases,
    WheelPartRead,
    WheelPartWritten,
)
from ..software_updates.cache import ReleaseCache, select_wheels
from ..software_updates.installation import (
    LAUNCHED_VARIABLE,
    RESTART_EXIT,
    Installation,
    UpdateError,
    build_command,
)
from ..software_updates.status import describe_disabled, describe_updates
from ..status.controls import describe_step
from ..text.errors import ControlError
from .device_conditions import DeviceConditionMonitor

log = logging.getLogger(__name__)

POLL_S: Final = 5.0
"""Interval at which the installation folder is read."""

DRAIN_TIMEOUT_S: Final = 300.0
"""Time to wait for a running aggregation before a switch. Interrupting one is safe, but the others
must then repeat it.
"""

INSTALL_RETRY_S: Final = 6 * 3600.0
"""Delay before retrying an automatic installation that failed before its self-test, for example on
a full disk.
"""

CACHE_ERRORS: Final = (UpdateError, OSError, sqlite3.Error, KeyError, ValueError)
"""Errors from an unusable installation folder. They are reported, and never stop learning."""


class UpdateAgent:
    """The daemon's software updater.

    It stores signed releases received from peers, installs them if automatic updates are on, and
    restarts the daemon into the new version.
    """

    def __init__(self, home: Path, publish: Callable[[str, Mapping[str, Any]], None]) -> None:
        self._installation, self._publish = Installation(home), publish
        self._status, self._inventory = describe_disabled(), ReleaseInventory()
        self._is_launched = LAUNCHED_VARIABLE in os.environ
        self._conditions = DeviceConditionMonitor()
        self._changed = asyncio.Event()
        self._retry_at = 0.0
        self._install_error = ""

    def describe(self) -> dict[str, Any]:
        """Return the most recently polled software update status, including the running version and
        any available release.
        """
        status = self._describe_state()
        if status["next"] is not None:
            status["action"] = describe_step(status["next"]).to_dict()
        return status

    def _describe_state(self) -> dict[str, Any]:
        status = self._status | {"is_launched": self._is_launched}
        if status["state"] == "ready" and not self._is_launched:
            return status | {
                "install_at": None,
                "next": "restart the daemon once, then run chinwag update apply",
            }
        if status["state"] == "ready" and self._install_error:
            return status | {
                "state": "failed",
                "install_at": None,
                "message": f"The automatic update failed. {self._install_error}",
            }
        return status

    async def run(self, releases: Releases, submit: Callable[[Event], Awaitable[object]]) -> None:
        """Poll for software updates, and install automatic ones when they are due.

        Once a new version is ready to run, raise a ControlError whose exit code tells the parent
        process to restart the daemon with it.
        """
        while not (self._is_launched and self._status["state"] == "installing"):
            if self._inventory.status is not None:
                with suppress(TimeoutError):
                    async with asyncio.timeout(POLL_S):
                        await self._changed.wait()
            self._changed.clear()
            await self._refresh(submit)
            if (
                self._is_launched
                and (due := self._status["install_at"]) is not None
                and time.time() >= max(due, self._retry_at)
            ):
                await self._install()
        deadline = time.monotonic() + DRAIN_TIMEOUT_S
        while releases.context.sums.members and time.monotonic() < deadline:  # noqa: ASYNC110 (the core has no such event)
            await asyncio.sleep(0.2)
        raise ControlError(
            f"Restarting to switch to Chinwag {self._status['release']}.", None, RESTART_EXIT
        )

    async def _refresh(self, submit: Callable[[Event], Awaitable[object]]) -> None:
        status = describe_disabled()
        inventory = ReleaseInventory(
            SoftwareStatus(status["version"], status["platform"], status["python"])
        )
        offsets: dict[bytes, int] = {}
        try:
            if self._installation.load_trust() is not None:
                status = await asyncio.to_thread(describe_updates, self._installation)
                inventory, offsets = await asyncio.to_thread(self._read_inventory, status)
        except CACHE_ERRORS as error:
            status |= {
                "state": "failed",
                "message": f"Updates are not working: {error}",
                "next": "chinwag update status",
            }
        before, self._status = self._status, status
        if (before["state"], before["release"]) != (status["state"], status["release"]):
            self._publish(
                "update.changed", {name: status[name] for name in ("state", "release", "message")}
            )
        if inventory != self._inventory:
            self._inventory = inventory
            await submit(
                ExtensionCommand(
                    RELEASES, "configure", {"inventory": inventory, "offsets": offsets}
                )
            )

    def _read_inventory(
        self, status: Mapping[str, Any]
    ) -> tuple[ReleaseInventory, dict[bytes, int]]:
        """Return the download state of a software update: its complete and missing wheels, and the
        bytes stored for each.
        """
        cache = ReleaseCache(self._installation)
        software = SoftwareStatus(
            status["version"], status["platform"], status["python"], bytes.fromhex(cache.trust.root)
        )
        inventory = ReleaseInventory(
            software, cache.load_release(), allows_costly_links=cache.trust.allows_costly_links
        )
        if inventory.release is None or status["state"] == "expired":
            return inventory, {}
        manifest = inventory.release.manifest
        offsets = {wheel.digest: cache.count_stored(wheel) for wheel in manifest.wheels}
        held = frozenset(
            wheel.digest for wheel in manifest.wheels if offsets[wheel.digest] == wheel.size
        )
        own = select_wheels(manifest) if status["state"] == "downloading" else []
        missing = {
            w.digest: w.size
            for w in (manifest.wheels if cache.trust.caches_all_platforms else own)
            if w.digest not in held
        }
        return replace(
            inventory,
            held=held,
            missing=missing,
            is_metered=bool(self._conditions.poll(at_network=True).is_metered),
        ), offsets

    async def _install(self) -> None:
        """Install the downloaded software release and record any error. A subprocess is used
        because a thread could delay shutdown.
        """
        command = build_command(
            sys.executable, "peer.software_updates.environments", str(self._installation.home)
        )
        self._retry_at = time.time() + INSTALL_RETRY_S
        try:
            process = await asyncio.create_subprocess_exec(
                *command, stdin=asyncio.subprocess.DEVNULL, stderr=asyncio.subprocess.PIPE
            )
        except OSError as error:
            self._install_error = str(error)
            return
        try:
            _, errors = await process.communicate()
        finally:
            if process.returncode is None:
                process.kill()
        self._install_error = (
            errors.decode(errors="replace").strip()[-400:] if process.returncode else ""
        )
        self._changed.set()

    async def run_job(self, job: ReleaseJob) -> JobResult:
        """Store a software release's signed metadata, or read or write a chunk of one of its
        wheels, in the on-disk cache. A failure is returned rather than raised.
        """
        try:
            result, is_complete = await asyncio.to_thread(self._access_cache, job)
        except CACHE_ERRORS as error:
            log.warning("update: %s", error)
            return JobFailed(str(error))
        if is_complete:
            self._changed.set()
        return result

    def _access_cache(self, job: ReleaseJob) -> tuple[JobResult, bool]:
        """Return a job's result, and whether the cache has gained a release or a whole wheel."""
        cache = ReleaseCache(self._installation)
        release = self._inventory.release
        if isinstance(job, AcceptRelease):
            cache.accept_cards(job.cards.encode())
            return JobDone(), True
        if isinstance(job, ReadWheelPart):
            return WheelPartRead(cache.read_part(job.digest, job.offset)), False
        wheels = {wheel.digest: wheel for wheel in (release.manifest.wheels if release else ())}
        wheel = wheels[job.part.digest]
        stored = cache.write_part(wheel, job.part.offset, job.part.data)
        return WheelPartWritten(stored), stored == wheel.size
