"""The supported version of Flower, and the advice for any other. This module does not import
Flower, because an old one may fail to.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from peer.text.errors import ControlError, Exit
from peer.text.install_advice import format_install_command

FLOWER_VERSION: Final = "1.47"

FLOWER_REQUIREMENT: Final = "flwr>=1.47,<1.48"
"""The requirement of the `flower` extra."""


def is_supported(version: str) -> bool:
    return version.startswith(f"{FLOWER_VERSION}.")


def build_version_error(version: str, failure: Exception | None = None) -> ControlError:
    """Return the error for an installed version of Flower that cannot be used. `failure` is the
    exception that showed it, if any.
    """
    problem = f"Chinwag needs Flower {FLOWER_VERSION}, but version {version} is installed"
    if failure is not None:
        summary = str(failure).partition("\n")[0]
        problem += f" ({type(failure).__name__}: {summary})"
    advice = "Ignore the version that the project pins. If other programs need that one, install Chinwag in a new environment."
    return ControlError(
        f"{problem}. {advice}", format_install_command(FLOWER_REQUIREMENT), Exit.VERSION
    )


@contextmanager
def explain_unsupported_version() -> Iterator[None]:
    """Replace an unexpected exception with advice if the installed Flower is not supported. A
    client alone may still work with it.
    """
    try:
        yield
    except ControlError:
        raise
    except Exception as error:  # An old Flower fails in many ways beside current libraries.
        from importlib import metadata  # Importing it would slow down `--help`.

        try:
            version = metadata.version("flwr")
        except metadata.PackageNotFoundError:
            version = "unknown"
        if is_supported(version):
            raise
        raise build_version_error(version, error) from None
