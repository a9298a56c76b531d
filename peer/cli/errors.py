"""Conversion of expected exceptions to a message, a suggested command and an exit code.

Exceptions from lower layers carry a message and usually a suggested fix. This module is the only
place that assigns exit codes to those that lack one. Any other exception is a bug and is shown with
its traceback.
"""

from __future__ import annotations

import errno
import os
import sys
from typing import Final

import click

from ..text.errors import ControlError, Exit
from ..text.formatting import format_sentence

RETRY_HINT: Final = "check the command's arguments and the file, then run the command again"
"""The suggestion for a DataError that has none. The readers cannot know whether an argument or the
file is at fault.
"""

EXITS: Final[dict[str, tuple[Exit, str | None]]] = {
    "DataError": (Exit.SCHEMA, RETRY_HINT),
    "StateRefused": (Exit.SCHEMA, None),
    "NothingLearned": (Exit.FAILED, "chinwag status"),
    "ConfigError": (Exit.USAGE, None),
    "StoreError": (Exit.FAILED, None),
    "BadLink": (Exit.USAGE, "copy the whole link and type: chinwag join LINK"),
    "JoinRefused": (Exit.REFUSED, "chinwag invite, on a device that is a member already"),
    "BadCertificate": (Exit.REFUSED, "chinwag doctor"),
    "MayNotRevoke": (Exit.REFUSED, None),
    "FileNotFoundError": (Exit.FAILED, "check the name and folder of the file"),
    "OSError": (Exit.FAILED, None),
    "MemoryError": (
        Exit.FAILED,
        "close other programs or use a smaller file, then run the command again",
    ),
}
"""Default exit code and suggestion for each exception. Keys are class names, which avoids importing
the modules that define them.
"""


def convert_expected_error(error: BaseException) -> ControlError | None:
    """Convert an expected exception to a ControlError, or return None if it is unexpected."""
    if isinstance(error, ControlError):
        return error
    if hasattr(error, "sentence") and hasattr(error, "exit"):
        return ControlError(error.sentence, getattr(error, "next", None), error.exit)
    for kind in type(error).__mro__:
        if defaults := EXITS.get(kind.__name__):
            exit, remedy = defaults
            if isinstance(error, OSError) and error.errno in (errno.ENOSPC, errno.EDQUOT):
                remedy = "free some disk space, then run the command again"
            if sys.platform == "win32" and isinstance(error, PermissionError) and error.filename:
                remedy = "close any program that has the file open, then run the command again"
            return ControlError(
                _extract_message(error),
                getattr(error, "next", None) or remedy,
                getattr(error, "exit", None) or exit,
            )
    return None


def convert_usage_error(error: click.UsageError) -> ControlError:
    """Convert a click usage error to a ControlError that suggests --help."""
    where = error.ctx.command_path if error.ctx else "chinwag"
    return ControlError(
        format_sentence(error.format_message()),
        getattr(error, "next", None) or f"{where} --help",
        Exit.USAGE,
    )


def _extract_message(error: BaseException) -> str:
    if sentence := getattr(error, "sentence", None):
        return str(sentence)  # Do not capitalize: it may start with a file name.
    if isinstance(error, MemoryError):
        # Python gives no message, and NumPy gives only an array size.
        return "This device does not have enough free memory."
    if isinstance(error, OSError):
        return _describe_os_error(error)
    return format_sentence(str(error))


def _describe_os_error(error: OSError) -> str:
    if not error.filename or not error.strerror:
        return format_sentence(error.strerror or str(error))
    folder = os.path.dirname(str(error.filename))
    if isinstance(error, FileNotFoundError) and folder and not os.path.exists(folder):
        # The file may be a temporary one, whose name the owner never typed.
        return f"There is no folder {folder}."
    return f"{error.filename}: {error.strerror}."
