"""The platforms and optional dependencies (extras) that releases support, and detection of those
present on this device.
"""

from __future__ import annotations

import platform
import sys
import sysconfig
from functools import cache
from importlib.util import find_spec
from typing import Final

PYTHON: Final = "{}.{}".format(*sys.version_info)

_MANYLINUX: Final = [*(f"manylinux_2_{minor}" for minor in range(28, 16, -1)), "manylinux2014"]

WHEEL_TAGS: Final = {
    "linux-x86_64": [f"{tag}_x86_64" for tag in _MANYLINUX],
    "linux-aarch64": [f"{tag}_aarch64" for tag in _MANYLINUX],
    "macos-arm64": ["macosx_14_0_arm64"],
    "win-amd64": ["win_amd64"],
}
"""The wheel tags that each platform accepts. The oldest supported systems have glibc 2.28 or macOS
14.
"""

EXTRAS: Final = {
    "heic": "pillow_heif",
    "media": "transformers",
    "media-light": "soundfile",
    "onnx": "onnx",
    "parquet": "pyarrow",
    "readstat": "pyreadstat",
    "skops": "skops",
    "sql": "pymysql",  # Flower installs SQLAlchemy too.
    "sweep": "distributed",
    "vertical": "tenseal",
}
"""The extras that an update must preserve, each with the module that shows it is installed."""


@cache
def detect_platform() -> str:
    """Return this device's operating system and architecture, such as "linux-x86_64" or
    "macos-arm64".
    """
    return f"macos-{platform.machine()}" if sys.platform == "darwin" else sysconfig.get_platform()


@cache
def detect_extras() -> frozenset[str]:
    """Return the installed extras, without those that another one includes."""
    extras = {extra for extra, module in EXTRAS.items() if find_spec(module) is not None}
    if {"media", "media-light"} <= extras:
        return frozenset(extras - {"media-light", "heic"})
    return frozenset(extras - {"media"})  # Transformers alone belongs to the owner's own models.
