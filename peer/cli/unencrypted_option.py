"""The `--unencrypted` option, by which an owner lets a password cross the network without TLS."""

from __future__ import annotations

from typing import Final

import click

from ..terminal.output import CommandOutput
from ..text.errors import ControlError, Exit

unencrypted_option: Final = click.option(
    "--unencrypted",
    is_flag=True,
    default=None,
    help="Allow the password to reach another computer without TLS.",
)


def confirm_unencrypted(out: CommandOutput, risk: str, alternative: str) -> None:
    """Ask whether a password may travel without TLS. Raises ControlError unless the owner agrees.

    The advice does not repeat the command line, because the password may be part of it.
    """
    if out.is_terminal and click.confirm(f"{risk} Send it anyway?", default=False, err=True):
        return
    advice = f"{alternative}; or, on a network that you trust, add --unencrypted"
    raise ControlError(f"{risk} Nothing was sent.", advice, Exit.USAGE)
