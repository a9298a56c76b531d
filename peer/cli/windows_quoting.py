"""Convert the POSIX quotes in a suggested command to double quotes, which both cmd.exe and PowerShell accept."""

from __future__ import annotations

import re
import shlex
from typing import Final

QUOTED_WORD: Final = re.compile(r"""(?<!\S)'[^']*'(?:"'"'[^']*')*(?!\S)""")
"""A whole word as `shlex.quote` writes it. An apostrophe in the surrounding sentence does not match."""

SPECIAL_IN_DOUBLE_QUOTES: Final = re.compile(r'["`“”„]|\$(?!\\|$)|%.+%')
"""Text that PowerShell or cmd.exe interprets inside double quotes. The dollar sign that ends a hidden share's name is literal."""

POWERSHELL_SINGLE_QUOTE: Final = re.compile("['‘’‚‛]")
"""PowerShell also treats typographic single quotes as delimiters."""


def requote_for_windows(command: str) -> str:
    """Rewrite the quoted words of a command for the Windows shells, leaving all other text unchanged."""
    return QUOTED_WORD.sub(_requote_word, command)


def _requote_word(match: re.Match[str]) -> str:
    [word] = shlex.split(match[0])
    if SPECIAL_IN_DOUBLE_QUOTES.search(word):
        # No spelling works in both shells, so use the literal string of PowerShell, the default shell.
        escaped = POWERSHELL_SINGLE_QUOTE.sub(r"\g<0>\g<0>", word)
        return f"'{escaped}'"
    # A backslash before the closing quote would escape it, unless it is doubled.
    n_trailing_backslashes = len(word) - len(word.rstrip("\\"))
    escaped = word + "\\" * n_trailing_backslashes
    return f'"{escaped}"'
