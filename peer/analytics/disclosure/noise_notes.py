"""The notes on an answer that is too noisy.

A stored answer holds only their text, which is therefore also the key to their plain wording.
"""

from __future__ import annotations

from typing import Final

from ...text.user_messages import UserMessage

_MESSAGES: Final[dict[str, UserMessage]] = {}


def _define_note(opening: str) -> str:
    text = f"{opening} a larger --spend."
    _MESSAGES[text] = UserMessage(text, f"{opening} a larger share of the budget.")
    return text


TOO_NOISY: Final = _define_note(
    "A value is empty if the noise is too large for its group. Use wider groups or"
)
NO_CORRELATION: Final = _define_note(
    "A correlation is empty if a variance is within the noise. Use"
)
MUCH_NOISE: Final = _define_note("The noise is large for these rows, so use wider groups or")
UNRELIABLE: Final = _define_note(
    "The noise exceeds the information about some coefficients, so they may be biased towards zero and their intervals too narrow. "
    "Use fewer terms, tighter ranges or"
)


def restore_note(note: str) -> str:
    """Return a stored note or warning with its plain wording, if its end has one."""
    for text, message in _MESSAGES.items():
        if note.endswith(text):
            return UserMessage(note, note.removesuffix(text) + message.plain)
    return note
