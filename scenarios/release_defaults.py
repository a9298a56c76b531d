"""The defaults of earlier releases, for scenario files that name their release.

A file keeps its meaning when a default changes, because `restore_defaults` fills in the value of
the release that wrote it. A test pins the defaults of the schema, so a change must be added here.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Final

from peer import __version__
from peer.home.toml import SettingError

Release = tuple[int, ...]

UNSTATED_RELEASE: Final[Release] = (0, 6, 0)
"""The release of a file that names none. It is the last one that did not write the setting."""

STRICT_TESTS_RELEASE: Final[Release] = (0, 13, 0)
"""The first release that refuses bounds which cannot be violated. Earlier files must still load."""

NATURAL_ORDER_RELEASE: Final[Release] = (0, 14, 0)
"""The first release in which sites, files and named nodes become peers in natural order."""


def parse_release(text: str) -> Release:
    """Parse `[scenario] release`. Raise `SettingError` if it is malformed or too new."""
    if re.fullmatch(r"[0-9]{1,4}\.[0-9]{1,4}\.[0-9]{1,4}", text) is None:
        message = f'[scenario] release must be a version such as "{__version__}", not {text!r}.'
        raise SettingError(("scenario",), "release", message)
    release = _split_version(text)
    if release > _split_version(__version__):
        message = (
            f"[scenario] release is {text}, but this is Chinwag {__version__}. "
            "Update Chinwag, or change the setting to run with the defaults of this release."
        )
        raise SettingError(("scenario",), "release", message)
    return release


def restore_defaults(tables: Mapping[str, dict[str, object]], release: Release) -> None:
    """Add to one cell's tables the omitted settings whose default has changed since `release`."""
    protocol = tables["protocol"]
    if release < (0, 6, 0) and protocol.get("privacy", "open") == "open":
        protocol.setdefault("absent", "forgotten")


def _split_version(text: str) -> Release:
    return tuple(int(part) for part in text.split(".")[:3])
