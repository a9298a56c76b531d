"""Errors, notes and suggested steps that carry their values, so that no interface has to parse a
sentence.

Programs have always received these texts as strings in the terminal's wording, so `UserMessage` is
a string with further fields. String operations drop the fields; `join_messages` keeps the plain
wording. msgspec and the wire format accept no subclass of `str`, so convert a message with `str`
before it is stored or sent to a peer.

    text                                         write it as
    a fact, followed by a hint for the terminal  `add_hint(statement, hint)`
    a next step that is a whole command          a string, which `peer/status/controls.py` maps to
                                                 the page's control
    a next step that sets an option              `suggest_options(text, plain, option)`
    a problem on which other code acts           `UserMessage(text, cause=keyword)`
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Final

NO_PEER: Final = (
    "There is no peer in {home} yet. To use another folder, name it with --home or CHINWAG_HOME."
)


class UserMessage(str):
    """A text in the terminal's wording, with the values that other interfaces need.

    Attributes
    ----------
    plain : str
        The wording without commands and options, which the page shows.
    options : dict of str to str
        The suggested options without their dashes. A value is empty if the user must choose it.
    label : str or None
        The label of a button that applies `options`.
    cause : str or None
        A keyword for the kind of problem, if some code acts on it.
    column : str or None
        The column that the message concerns.
    row : int
        The position of the first row that the message concerns, if some code acts on it.
    doubts : sequence of dict
        The questions that the message raises, as the JSON values of `reading_doubt.py`.
    """

    plain: str
    options: dict[str, str]
    label: str | None
    cause: str | None
    column: str | None
    row: int = 0
    doubts: Sequence[dict[str, Any]] = ()

    def __new__(
        cls,
        text: str,
        plain: str | None = None,
        *,
        options: Mapping[str, str] | None = None,
        label: str | None = None,
        cause: str | None = None,
        column: str | None = None,
        row: int = 0,
        doubts: Sequence[dict[str, Any]] = (),
    ) -> UserMessage:
        message = super().__new__(cls, text)
        message.plain = str(text if plain is None else plain)
        message.options = dict(options or {})
        message.label = label
        message.cause = cause
        message.column = column
        if row:
            message.row = row
        if doubts:
            message.doubts = doubts
        return message


def add_hint(statement: str, hint: str, **fields: Any) -> UserMessage:
    """Return a statement, followed in the terminal by a hint that names a command or an option."""
    return UserMessage(f"{statement} {hint}", get_plain_text(statement), **fields)


def suggest_options(text: str, plain: str, *options: str) -> UserMessage:
    """Return a step that asks the user to set one of `options`."""
    return UserMessage(text, plain, options=dict.fromkeys(options, ""))


def join_messages(*texts: str, separator: str = " ") -> UserMessage:
    """Join sentences, in both wordings."""
    return UserMessage(separator.join(texts), separator.join(map(get_plain_text, texts)))


def get_plain_text(text: str) -> str:
    """Return the wording of a text for an interface without a command line."""
    return text.plain if isinstance(text, UserMessage) else text


def get_options(text: str) -> Mapping[str, str]:
    """Return the options that a text suggests."""
    return text.options if isinstance(text, UserMessage) else {}


def get_cause(text: str | None) -> str | None:
    """Return the keyword of the problem that a text describes, or None if it has none."""
    return text.cause if isinstance(text, UserMessage) else None


def get_error_message(error: Exception) -> str:
    """Return the message of an exception with its fields, which `str(error)` would drop."""
    if error.args and isinstance(error.args[0], UserMessage):
        return error.args[0]
    return str(error)


def describe_message(text: str | None) -> dict[str, Any] | None:
    """Return the fields of a message as JSON values, or None for an ordinary string."""
    return dict(vars(text)) if isinstance(text, UserMessage) else None


def restore_message(text: str, fields: Mapping[str, Any] | None) -> str:
    """Combine a text with the result of `describe_message`."""
    if fields is None:
        return text
    return UserMessage(
        text,
        fields["plain"],
        options=fields["options"],
        label=fields["label"],
        cause=fields["cause"],
        column=fields["column"],
        row=fields.get("row", 0),
        doubts=fields.get("doubts", ()),
    )
