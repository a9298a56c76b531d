"""Offline, hash-locked installation of a release into a virtual environment beside the running one.

`python -m peer.software_updates.environments HOME` performs an automatic installation for the
daemon.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from protocol.software_releases import Wheel

from .cache import ReleaseCache, check_free_space, select_wheels, verify_wheel
from .installation import Installation, UpdateError, build_command, get_base_python
from .status import describe_losses, describe_updates
from .subprocesses import run_checked

EXPANSION: Final = 6
"""Disk space needed per byte of wheels. It covers a temporary copy, the unpacked files and their
bytecode.
"""

INSTALL_TIMEOUT_S: Final = 1800.0
"""Timeout for each installation command, which allows for a slow SD card."""

PIP_OPTIONS: Final = (
    "--no-index",
    "--no-deps",
    "--only-binary",
    ":all:",
    "--require-hashes",
    "--no-compile",
    "--no-cache-dir",
)


def check_installable(installation: Installation, *, drops_extras: bool = False) -> str:
    """Return the version number of the downloaded software release, or raise UpdateError explaining
    why it cannot be installed.
    """
    status, release = describe_updates(installation), ReleaseCache(installation).load_release()
    if release is None or status["state"] not in ("ready", "failed", "installing", "lacks-extras"):
        raise UpdateError(status["message"], status["next"])
    losses = describe_losses(release.manifest)
    if losses is not None and not drops_extras:
        raise UpdateError(f"The release lacks {losses}.", "chinwag update apply --drop-extras")
    return release.manifest.version


def stage_release(installation: Installation, version: str) -> None:
    """Install a downloaded release into its own virtual environment, and record a request to switch
    the daemon to it.

    Raises UpdateError if installation fails or `version` is no longer the newest release.
    """
    cache = ReleaseCache(installation)
    changed = UpdateError(
        "The newest release changed during the installation.", "chinwag update status"
    )
    with installation.lock("environments"):
        release = cache.load_release()
        is_active = (
            installation.load_selection().current == version
            and Path(installation.get_python(version)).exists()
        )
        if release is None or release.manifest.version != version or is_active:
            raise changed
        installation.delete("request")
        try:
            _create_environment(cache, version, select_wheels(release.manifest))
        except BaseException:
            shutil.rmtree(installation.environments / version, ignore_errors=True)
            raise
        with installation.lock("cache"):
            if ReleaseCache(installation).load_release() != release:
                raise changed
            installation.write("request", {"version": version, "expires": release.expires})


def _create_environment(cache: ReleaseCache, version: str, wheels: Sequence[Wheel]) -> None:
    """Create a virtual environment for a software version, and install its cached wheels offline
    with hash checking.

    It is built at its final path, because virtual environments cannot be moved.
    """
    folder = cache.installation.environments / version
    python = cache.installation.get_python(version)
    base = get_base_python()
    check_free_space(cache.installation.path, EXPANSION * sum(wheel.size for wheel in wheels))
    # Borrowing the base installation's pip saves several seconds and 20 MB per environment.
    has_pip = (
        subprocess.run([base, "-Pc", "import pip"], capture_output=True, check=False).returncode
        == 0
    )
    run_checked(
        "venv",
        build_command(base, "venv", "--clear", *["--without-pip"] * has_pip, str(folder)),
        INSTALL_TIMEOUT_S,
    )
    (staging := folder / "wheels").mkdir()
    for wheel in wheels:
        verify_wheel(cache.get_path(wheel.digest), wheel)
        shutil.copyfile(cache.get_path(wheel.digest), staging / wheel.filename)
    requirements = staging / "requirements.txt"
    requirements.write_text(
        "".join(
            f"{(staging / w.filename).as_uri()} --hash=sha256:{w.digest.hex()}\n" for w in wheels
        ),
        "ascii",
    )
    pip = (
        build_command(base, "pip", "--python", python) if has_pip else build_command(python, "pip")
    )
    # The user's settings could redirect the installation, or make pip see the running version's
    # packages.
    environment = {
        name: value for name, value in os.environ.items() if not name.startswith(("PIP_", "PYTHON"))
    }
    command = [*pip, "install", *PIP_OPTIONS, "-r", str(requirements)]
    run_checked("pip", command, INSTALL_TIMEOUT_S, environment | {"PIP_CONFIG_FILE": os.devnull})
    shutil.rmtree(staging)
    if sys.platform != "win32":
        os.sync()  # The files must be durable before the pointer selects them.


if __name__ == "__main__":
    try:
        _installation = Installation(Path(sys.argv[1]))
        stage_release(_installation, check_installable(_installation))
    except (UpdateError, OSError) as error:
        sys.exit(str(error))
