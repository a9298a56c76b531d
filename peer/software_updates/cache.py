"""The on-disk cache of the newest verified software release and its wheels.

The stored metadata records the highest generation and sequence numbers seen, which prevents
downgrades. It is kept per publisher root key and survives `chinwag update off`. A wheel gets its
final name, its hash, only after that hash has been verified.
"""

from __future__ import annotations

import hashlib
import random
import shutil
import time
from pathlib import Path
from typing import Final

from protocol.software_releases import (
    PART_BYTES,
    Release,
    ReleaseCards,
    VerifiedRelease,
    Wheel,
    verify_release,
)
from protocol.wire import WireError, decode

from ..home.atomic_files import sync_file
from .installation import Installation, Trust, UpdateError
from .platforms import PYTHON, detect_extras, detect_platform

MAX_DELAY_S: Final = 24 * 3600
"""Upper bound of the random delay before an automatic installation, which makes devices restart at
different times.
"""

CLOCK_STEP_S: Final = 3600
"""Resolution of the stored clock reading. It limits the writes to an SD card."""

RESERVE_BYTES: Final = 256 * 2**20
"""Disk space that updates leave free for the store."""

EXPIRY_ADVICE: Final = "ask the publisher for a newly signed bundle; if this device's clock was wrong, run chinwag update reset-clock"


class ReleaseCache:
    """The on-disk cache of the newest software release from the trusted publisher, with its
    downloaded wheels.

    Construction raises UpdateError if the owner has not chosen a publisher key to trust.
    """

    def __init__(self, installation: Installation) -> None:
        if (trust := installation.load_trust()) is None:
            raise UpdateError(
                "Updates are off, because no release key is pinned.",
                "chinwag update trust FINGERPRINT",
            )
        self.installation = installation
        self.trust: Trust = trust
        self._record, self._wheels = f"release-{trust.root}", installation.path / "wheels"

    def read_clock(self) -> float:
        """Return the current Unix time, or the latest recorded time if that is later.

        This prevents an expired software release from becoming valid again when the system clock is
        set back.
        """
        now, latest = time.time(), float(self.installation.read("clock").get("latest", 0))
        if now > latest + CLOCK_STEP_S:
            self.installation.write("clock", {"latest": now})
        return max(now, latest)

    def load_release(self) -> VerifiedRelease | None:
        """Return the verified metadata of the cached software release, even if it has expired, or
        None if there is none.
        """
        record = self.installation.read(self._record)
        return self._verify(bytes.fromhex(record["cards"])) if record else None

    def load_install_time(self) -> float:
        """Return the Unix time from which the cached software release may be installed
        automatically.
        """
        return float(self.installation.read(self._record)["install_at"])

    def check_cards(self, encoded: bytes) -> VerifiedRelease:
        """Verify and return the signed metadata of a software release.

        Raises UpdateError if the signature is untrusted or expired, or if a later release is
        already known.
        """
        offered, known = self._verify(encoded), self.load_release()
        if offered.expires <= self.read_clock():
            raise UpdateError(
                f"The signature of release {offered.manifest.version} has expired.", EXPIRY_ADVICE
            )
        if (
            known is not None
            and offered.cards != known.cards
            and offered.manifest.rank <= known.manifest.rank
        ):
            problem = f"Release {offered.manifest.version} is superseded: this device has seen a later one ({known.manifest.version})."
            raise UpdateError(problem, "chinwag update status")
        return offered

    def accept_cards(self, encoded: bytes) -> None:
        """Verify the signed metadata of a software release and store it as the newest release.

        A new release cancels any pending version switch, and cached wheels that it does not list
        are deleted.
        """
        with self.installation.lock("cache"):
            offered = self.check_cards(encoded)
            if offered == self.load_release():
                return
            self.installation.delete("request")
            self.installation.write(
                self._record,
                {
                    "cards": encoded.hex(),
                    "install_at": time.time() + random.uniform(0, MAX_DELAY_S),
                },
            )
            listed = {wheel.digest.hex() for wheel in offered.manifest.wheels}
            for file in self._wheels.glob("*"):
                if file.stem not in listed:
                    file.unlink(missing_ok=True)

    def _verify(self, encoded: bytes) -> VerifiedRelease:
        try:
            return verify_release(decode(ReleaseCards, encoded), bytes.fromhex(self.trust.root))
        except WireError as error:
            raise UpdateError(
                f"The release is refused: {error}.",
                "ask the publisher for the bundle and its key's fingerprint",
            ) from None

    def get_path(self, digest: bytes) -> Path:
        return self._wheels / digest.hex()

    def count_stored(self, wheel: Wheel) -> int:
        """Return the number of bytes of a wheel downloaded so far. The full size is returned only
        once its hash has been verified.
        """
        path = self.get_path(wheel.digest)
        try:
            if path.exists():
                return wheel.size
            return min(path.with_suffix(".part").stat().st_size, wheel.size - 1)
        except FileNotFoundError:
            return 0

    def read_part(self, digest: bytes, offset: int) -> bytes:
        """Return one chunk, starting at byte `offset`, of the cached wheel whose hash is
        `digest`.
        """
        with self.get_path(digest).open("rb") as file:
            file.seek(offset)
            return file.read(PART_BYTES)

    def write_part(self, wheel: Wheel, offset: int, data: bytes) -> int:
        """Write a downloaded chunk of a wheel at byte `offset`, and return the offset at which the
        download continues.

        If the completed wheel has the wrong hash, delete it and raise UpdateError.
        """
        partial, end = self.get_path(wheel.digest).with_suffix(".part"), offset + len(data)
        with self.installation.lock("cache"):
            if (stored := self.count_stored(wheel)) == wheel.size or stored < offset:
                return stored
            check_free_space(self.installation.path, wheel.size - offset)
            self._wheels.mkdir(exist_ok=True)
            with partial.open("ab") as file:
                file.truncate(offset)
                file.write(data)
                if end < wheel.size:
                    return end
                file.flush()
                sync_file(file.fileno())
            verify_wheel(partial, wheel)
            partial.replace(self.get_path(wheel.digest))
        return end


def select_wheels(manifest: Release) -> list[Wheel]:
    """Return the wheels of a release that match this device's platform, Python version and
    installed extras, or [] if none do.
    """
    targets = [
        target
        for target in manifest.targets
        if (target.platform, target.python) == (detect_platform(), PYTHON)
    ]
    return [
        wheel
        for target in targets[:1]
        for wheel in target.wheels
        if wheel.extras is None or detect_extras() & set(wheel.extras)
    ]


def hash_file(path: Path) -> bytes:
    with path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").digest()


def verify_wheel(path: Path, wheel: Wheel) -> None:
    """Check a wheel file against its hash in the signed release manifest. On a mismatch, delete the
    file and raise UpdateError.
    """
    if hash_file(path) != wheel.digest:
        path.unlink()
        raise UpdateError(
            f"{wheel.filename} was altered or damaged: its hash is not the signed one.",
            "import a fresh copy of the bundle",
        )


def check_free_space(folder: Path, size_bytes: int) -> None:
    """Raise UpdateError if writing `size_bytes` to `folder` would leave too little disk space for
    the peer's database.
    """
    if (shortfall := size_bytes + RESERVE_BYTES - shutil.disk_usage(folder).free) > 0:
        raise UpdateError(
            f"The update needs {shortfall // 10**6 + 1:,} MB more free space in {folder}.",
            "free some disk space",
        )
