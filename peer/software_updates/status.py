"""The software update status shared by the CLI, the web page, `chinwag doctor` and the automatic
installer.
"""

from __future__ import annotations

import time
from typing import Any

from protocol.software_releases import Release, VerifiedRelease
from protocol.versions import parse_version

from .. import __version__
from ..home.database import SCHEMA_VERSION
from ..learning.model_plugins import list_plugin_packages, normalize_package_name
from ..text.formatting import format_bytes
from .cache import EXPIRY_ADVICE, ReleaseCache, select_wheels
from .installation import Installation, is_externally_managed
from .platforms import PYTHON, detect_extras, detect_platform

PROBLEM_STATES = ("expired", "unsupported", "lacks-extras", "failed")
"""The states that need the owner's attention."""

POSTPONEMENT_S = 3600.0
"""Seconds after which a probation that lacked room is repeated. Each attempt stops the daemon."""


def describe_disabled() -> dict[str, Any]:
    """Return the status dictionary that reports software updates as off because the owner trusts no
    publisher key yet.
    """
    return {
        "version": __version__,
        "platform": detect_platform(),
        "python": PYTHON,
        "state": "off",
        "message": "Updates are off. This device downloads and installs nothing until you pin a publisher's release key.",
        "next": "chinwag update trust FINGERPRINT",
        "is_automatic": False,
        **dict.fromkeys(("root", "release", "expires", "install_at")),
    }


def describe_updates(installation: Installation) -> dict[str, Any]:
    """Return a JSON-compatible software update status: the running version, the newest release, its
    state and a suggested action.
    """
    if installation.load_trust() is None:
        return describe_disabled()
    cache = ReleaseCache(installation)
    status = describe_disabled() | {
        "root": cache.trust.root,
        "is_automatic": cache.trust.is_automatic,
    }
    if (release := cache.load_release()) is None:
        return status | {
            "state": "waiting",
            "message": "No release has arrived yet.",
            "next": "chinwag update import BUNDLE",
        }
    state, message, remedy = _classify_release(cache, release)
    if state == "ready" and cache.trust.is_automatic:
        status["install_at"] = cache.load_install_time()
    return status | {
        "state": state,
        "message": message,
        "next": remedy,
        "release": release.manifest.version,
        "expires": release.expires,
    }


def describe_losses(manifest: Release) -> str | None:
    """Name the installed extras and model packages that a release would remove, or return None.

    A release gets a new environment, which holds only its own wheels.
    """
    extras = detect_extras() - set(manifest.extras)
    packages = list_plugin_packages()
    for wheel in select_wheels(manifest):
        distribution = wheel.filename.partition("-")[0]
        packages.discard(normalize_package_name(distribution))
    losses = []
    if extras:
        losses.append(f"extras that are installed here: {', '.join(sorted(extras))}")
    if packages:
        losses.append(f"model packages that are installed here: {', '.join(sorted(packages))}")
    return "; and ".join(losses) or None


def _classify_release(cache: ReleaseCache, release: VerifiedRelease) -> tuple[str, str, str | None]:
    """Return a software release's state on this device (such as "downloading" or "ready"), a user
    message, and a suggested action or None.
    """
    manifest, installation = release.manifest, cache.installation
    name, wheels = f"Chinwag {manifest.version}", select_wheels(manifest)
    if release.expires <= cache.read_clock():
        return (
            "expired",
            f"The signature of {name} has expired, so newer releases may not be reaching this device.",
            EXPIRY_ADVICE,
        )
    if parse_version(manifest.version) <= parse_version(__version__):
        return "current", "No newer release is known.", None
    if is_externally_managed():
        return (
            "external",
            f"{name} is available.",
            "update the container image or the system package",
        )
    if not wheels or manifest.store_format < SCHEMA_VERSION:
        if wheels:
            needs = f"store format {SCHEMA_VERSION}"
        else:
            needs = f"{detect_platform()} with Python {PYTHON}"
        return (
            "unsupported",
            f"{name} was not built for {needs}.",
            "ask the publisher for a bundle that supports this device",
        )
    stored, total = sum(map(cache.count_stored, wheels)), sum(wheel.size for wheel in wheels)
    if stored < total:
        return (
            "downloading",
            f"{name} is available; {format_bytes(stored)} of {format_bytes(total)} have arrived from neighbours.",
            None,
        )
    if request := installation.read("request"):
        if 0 <= time.time() - request.get("postponed_at", 0) < POSTPONEMENT_S:
            message = f"{name} cannot be tested, because {installation.path} has no room for a copy of the home folder. It is tried again every hour."
            return "failed", message, "make room, then run chinwag update apply"
        return "installing", f"{name} is installed and becomes active if it passes probation.", None
    if reason := installation.load_selection().failures.get(manifest.version):
        return (
            "failed",
            f"{name} was rolled back and will not be retried automatically: {reason}.",
            "chinwag update apply",
        )
    losses = describe_losses(manifest)
    if losses is not None:
        return "lacks-extras", f"{name} lacks {losses}.", "chinwag update apply --drop-extras"
    return "ready", f"{name} is ready to install.", "chinwag update apply"
