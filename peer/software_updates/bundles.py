"""Software release bundles: uncompressed zip files that hold the signed release metadata and the
wheels, each named by its hash.
"""

from __future__ import annotations

import hashlib
import zipfile
from collections.abc import Mapping
from pathlib import Path
from typing import IO, Final

from protocol.software_releases import ReleaseCards, Wheel

from .cache import ReleaseCache, select_wheels
from .installation import UpdateError, is_externally_managed

CARDS: Final = "cards"

SIGNATURE: Final = rf"(?s)\APK.{{28}}{CARDS}"
"""The start of a bundle, which is the zip header of its first member."""

BLOCK_BYTES: Final = 2**20
"""Size of one read. It bounds the memory use and exceeds the size of any valid cards."""


def write_bundle(path: Path | IO[bytes], cards: ReleaseCards, wheels: Mapping[bytes, Path]) -> None:
    """Write a software release to a zip file. `cards` is its signed metadata, and `wheels` maps
    each wheel's hash to its file.
    """
    with zipfile.ZipFile(path, "w", strict_timestamps=False) as bundle:
        bundle.writestr(CARDS, cards.encode())
        for digest, file in wheels.items():
            bundle.write(file, digest.hex())


def import_bundle(cache: ReleaseCache, path: Path) -> None:
    """Verify the signatures and wheel hashes of a software release zip file, then add the release
    to the download cache.

    If verification fails, raise UpdateError and leave the cache unchanged.
    """
    try:
        with zipfile.ZipFile(path) as bundle:
            with _open_member(bundle, CARDS) as member:
                cards = member.read(BLOCK_BYTES)
            manifest = cache.check_cards(cards).manifest
            for wheel in manifest.wheels:
                _verify_member(bundle, wheel)
            cache.accept_cards(cards)
            own = [] if is_externally_managed() else select_wheels(manifest)
            for wheel in manifest.wheels if cache.trust.caches_all_platforms else own:
                _copy_member(bundle, wheel, cache)
    except zipfile.BadZipFile, KeyError, EOFError, RuntimeError, ValueError:
        raise UpdateError(
            f"{path.name} was altered or damaged, or is not a release bundle.",
            "get a fresh copy of the bundle",
        ) from None


def _open_member(bundle: zipfile.ZipFile, name: str) -> IO[bytes]:
    if bundle.getinfo(name).compress_type != zipfile.ZIP_STORED:
        # This rules out decompression bombs.
        raise zipfile.BadZipFile(name)
    return bundle.open(name)


def _verify_member(bundle: zipfile.ZipFile, wheel: Wheel) -> None:
    name, digest = wheel.digest.hex(), hashlib.sha256()
    if bundle.getinfo(name).file_size != wheel.size:
        raise zipfile.BadZipFile(name)
    with _open_member(bundle, name) as member:
        while block := member.read(BLOCK_BYTES):
            digest.update(block)
    if digest.digest() != wheel.digest:
        raise zipfile.BadZipFile(name)


def _copy_member(bundle: zipfile.ZipFile, wheel: Wheel, cache: ReleaseCache) -> None:
    with _open_member(bundle, wheel.digest.hex()) as member:
        offset = 0
        while offset < wheel.size:
            member.seek(offset)  # The daemon may be downloading the same wheel.
            offset = cache.write_part(wheel, offset, member.read(BLOCK_BYTES))
