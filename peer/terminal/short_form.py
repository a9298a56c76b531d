"""Terminal layout of the short form that an owner reads before deciding on a request
(`peer/consent/short_forms.py`).
"""

from __future__ import annotations

import shlex
import shutil
import textwrap
from typing import TYPE_CHECKING, Final

from ..text.formatting import group_numbered
from .output import CommandOutput, UserText

if TYPE_CHECKING:
    from ..consent.short_forms import ShortForm


LABEL_WIDTH: Final = 11
MAX_LINE_WIDTH: Final = 100

MAX_COLUMN_CHARACTERS: Final = 240
"""Length at which the list of columns is cut, so that the whole form fits a terminal of 80 by 24
characters.
"""

_COMMANDS: Final = {
    # kind: (the command that stops sharing, the command that shows the details)
    "task": ("leave", "task show"),
    "custom": ("leave", "task show"),
    "vertical": ("leave", "task show"),
    "scores": ("leave", "task show"),
    "study": ("study leave", "study status"),
    "question": ("study leave", "study status"),
    "standing": ("disallow", None),
    "approval": (None, None),
}


def format_request(
    out: CommandOutput,
    form: ShortForm,
    *,
    author: str = "",
    dataset: str | None = None,
    is_own: bool = False,
    details: str | None = None,
) -> list[str]:
    """Format the short form of a request as lines of text.

    Parameters
    ----------
    form
        The short form of a task, study or other request.
    author
        The name of a task's author, which its form does not hold. It is empty on that device.
    dataset
        The name of the dataset or file that would be read, if it is known.
    is_own
        True if the owner is creating the request, rather than answering it.
    details
        How to see the details, if not with the usual command.
    """
    stop_command, details_command = _COMMANDS[form.kind]
    if form.subject is not None:
        stop_command = _COMMANDS[form.subject][0]
    stop = form.stop
    if stop_command is not None:
        stop = f"Any time: {_format_command(out, stop_command, form.name)}. {stop}"
    if details is None and details_command is not None:
        details = _format_command(out, details_command, form.name)
    purpose = form.purpose
    if form.about:
        purpose += f" “{form.about}”"

    lines = [out.strong(_format_title(form, author, is_own))]
    lines += map(UserText, _format_field("Why", purpose))
    if form.who:  # A form that an earlier release wrote or stored has no such answer.
        lines += _format_field("Who", form.who)
    lines += _format_field("Reads", _describe_reading(form, dataset))
    lines += _format_field("Sends", form.sends)
    lines += [out.strong(line) for line in _format_field("Risk", form.risk)]
    lines += _format_field("Stop", stop)
    if details is not None:
        lines.append(f"  {'Details':{LABEL_WIDTH - 2}}{details}")
    return lines


def format_columns(form: ShortForm) -> str:
    """List the targets and columns that a request reads. The targets come first, so that a long
    list cannot hide them. Numbered columns that would not fit are given as a range.
    """
    names = [f"{target} (the target)" for target in form.targets] + form.columns
    if len(", ".join(names)) > MAX_COLUMN_CHARACTERS:
        ranges = ", ".join(map(_format_range, group_numbered(names)))
        if len(ranges) <= MAX_COLUMN_CHARACTERS:
            return ranges
    shown = names[:1]
    for name in names[1:]:
        if len(", ".join([*shown, name])) > MAX_COLUMN_CHARACTERS:
            return f"{', '.join(shown)} and {len(names) - len(shown):,} more"
        shown.append(name)
    return ", ".join(shown)


def _format_range(names: list[str]) -> str:
    if len(names) <= 3:
        return ", ".join(names)
    return f"{names[0]} to {names[-1]} ({len(names):,} columns)"


def _format_title(form: ShortForm, author: str, is_own: bool) -> str:
    if is_own:
        return f"You are about to create and {form.request}."
    if form.kind == "standing" or not (form.requester or author):
        return f"You are about to {form.request}."
    return f"{form.requester or author} asks you to {form.request}."


def _describe_reading(form: ShortForm, dataset: str | None) -> str:
    if form.reads:
        return form.reads
    columns = format_columns(form)
    if form.also_reads:  # A form that an earlier release wrote or stored has no such field.
        columns += f", and {form.also_reads}"
    return f"From {dataset or 'your dataset'}: {columns}."


def _format_command(out: CommandOutput, command: str, name: str) -> str:
    return out.settings.add_home_option(f"chinwag {command} {shlex.quote(name)}")


def _format_field(label: str, text: str) -> list[str]:
    width = min(shutil.get_terminal_size().columns, MAX_LINE_WIDTH)
    return textwrap.wrap(
        text,
        max(width, 2 * LABEL_WIDTH),
        initial_indent=f"  {label}".ljust(LABEL_WIDTH),
        subsequent_indent=" " * LABEL_WIDTH,
        break_long_words=False,
        break_on_hyphens=False,
    )
