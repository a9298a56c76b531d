"""Tools for publishing a software release: managing signing key files and downloading the wheels
for each platform.
"""

from __future__ import annotations

import re
import sys
import zipfile
from collections.abc import Sequence
from pathlib import Path

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
    load_pem_private_key,
)

from protocol.software_releases import PRODUCT, ReleaseTarget, Wheel
from protocol.versions import VERSION_PATTERN

from .cache import hash_file
from .installation import UpdateError, build_command, get_base_python
from .platforms import WHEEL_TAGS
from .subprocesses import run_checked


def encode_key(key: Ed25519PrivateKey) -> bytes:
    """Return the content of a key file, which is unencrypted PEM."""
    return key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())


def load_key(path: Path) -> Ed25519PrivateKey:
    try:
        key = load_pem_private_key(path.read_bytes(), None)
    except ValueError, TypeError:
        key = None
    if not isinstance(key, Ed25519PrivateKey):
        raise UpdateError(
            f"{path} is not an unencrypted Ed25519 key in PEM format.",
            "chinwag release keygen FILE",
        )
    return key


def inspect_wheel(path: Path) -> tuple[str, int]:
    """Return the package version and the database schema version of a Chinwag wheel without running
    its code.
    """
    version = re.fullmatch(rf"{PRODUCT}-({VERSION_PATTERN})-.+\.whl", path.name)
    try:
        with zipfile.ZipFile(path) as wheel:
            store_format = re.search(
                rb"^SCHEMA_VERSION\b.*= (\d+)", wheel.read("peer/home/database.py"), re.MULTILINE
            )
    except zipfile.BadZipFile, KeyError:
        store_format = None
    if version is None or store_format is None:
        raise UpdateError(
            f"{path.name} is not a Chinwag wheel with a version such as 1.2.3.",
            "in the source folder: pip wheel --no-deps .",
        )
    return version[1], int(store_format[1])


def collect_target(
    wheel: Path, platform: str, python: str, extras: Sequence[str], folder: Path
) -> tuple[ReleaseTarget, dict[bytes, Path]]:
    """Download a wheel's dependencies for one platform and Python version into `folder`.

    Return the release manifest's entry for that platform, and the paths of the wheel files keyed by
    hash.
    """
    options = [
        "--only-binary=:all:",
        f"--python-version={python}",
        *(f"--platform={tag}" for tag in WHEEL_TAGS[platform]),
    ]
    if platform.startswith("win") and sys.platform != "win32":
        # pip evaluates environment markers for this computer, and would miss the dependencies that
        # only Windows needs.
        options.extend(["colorama", "tzdata"])

    def download(name: str, selected: Sequence[str], *sources: str) -> set[str]:
        requirement = f"{wheel.absolute()}[{','.join(selected)}]".removesuffix("[]")
        arguments = [
            "download",
            "--disable-pip-version-check",
            f"--dest={folder / name}",
            *sources,
            *options,
            requirement,
        ]
        run_checked("pip", build_command(get_base_python(), "pip", *arguments), None)
        return {file.name for file in (folder / name).iterdir()}

    # Resolving everything together first gives versions that suit every combination of extras.
    names, offline = download("all", extras), ("--no-index", f"--find-links={folder / 'all'}")
    # A device chooses the optional wheels with its installed release, and 0.16.0 overlooks `sql`.
    always = [extra for extra in extras if extra == "sql"]
    required = download("required", always, *offline) if extras else names
    optional = {extra: download(extra, [extra], *offline) - required for extra in extras}
    files = {hash_file(folder / "all" / name): folder / "all" / name for name in sorted(names)}
    wheels = tuple(
        Wheel(
            file.name,
            file.stat().st_size,
            digest,
            tuple(extra for extra in extras if file.name in optional[extra]) or None,
        )
        for digest, file in files.items()
    )
    return ReleaseTarget(platform, python, wheels), files
