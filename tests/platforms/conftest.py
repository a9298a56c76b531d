"""Fixtures for the emulated platforms, which `make platforms` installs. See
docs/development/testing.md.
"""

import os
import sys
from contextlib import contextmanager
from pathlib import Path

import pytest

from scenarios.lan import Lan
from tests.platforms.devices import Device, build_environment

FOLDER_NAME = "Jürgen Ł"
"""Every path of a device contains a space, an accent, and a letter that the Windows code page
lacks.
"""


@pytest.fixture(scope="session")
def cache():
    """Return the folder that install.sh has prepared."""
    if "PLATFORMS" not in os.environ:
        pytest.fail("Run these tests with: make platforms", pytrace=False)
    reason = Lan.why_not()
    if reason is not None:
        pytest.fail(reason, pytrace=False)
    return Path(os.environ["PLATFORMS"]).resolve()


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    path = tmp_path_factory.mktemp("platforms") / FOLDER_NAME
    path.mkdir()
    return path


@pytest.fixture(scope="module")
def lan(cache):
    with Lan(3) as lan:
        yield lan


@pytest.fixture(scope="module")
def linux(cache, lan, folder):
    return Device(
        "linux", lan.hosts[0], [sys.executable], folder / "linux", build_environment(cache)
    )


@pytest.fixture(scope="module")
def windows(cache, lan, folder):
    device = Device(
        "windows",
        lan.hosts[1],
        ["wine", cache / "windows/python.exe"],
        folder / "windows",
        build_environment(cache),
    )
    with run_wine_server(device):
        use_virtual_environment(device, "Scripts/python.exe")
        yield device


@pytest.fixture(scope="module")
def arm(cache, lan, folder):
    device = Device(
        "arm",
        lan.hosts[2],
        [cache / "arm/python/bin/emulated-python"],
        folder / "arm",
        build_environment(cache),
    )
    use_virtual_environment(device, "bin/python")
    return device


@contextmanager
def run_wine_server(device):
    """Keep Wine's server running on the device's host. It opens the sockets of all Windows
    programs.
    """
    device.run("wineserver", "--persistent")
    try:
        yield
    finally:
        device.run("wineserver", "--kill")
        device.run("wineserver", "--wait")


def use_virtual_environment(device, executable):
    """Run Chinwag from a virtual environment, as pipx and uv do. On Windows, its python.exe is only
    a launcher.
    """
    device.run(*device.python, "-m", "venv", "--without-pip", "--system-site-packages", "venv")
    device.python[-1] = device.folder / "venv" / executable
