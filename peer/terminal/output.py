"""Text and JSON output shared by all commands.

Results go to stdout; progress and prompts go to stderr. Names and values may come from untrusted
devices and files, so terminal control characters are always escaped.
"""

from __future__ import annotations

import json
import os
import re
import shlex
import sys
import time
import unicodedata
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import click

from ..text.formatting import escape_unprintable
from ..text.password_redaction import redact_arguments
from ..text.shell_quoting import adapt_commands, adapt_message_fields

if TYPE_CHECKING:
    from rich.console import Console
    from rich.table import Table

    from ..home.config import Config

BARS: Final = "▁▂▃▄▅▆▇█"

SUGGESTED_COMMAND: Final = (
    r"((?:[:;,]|\b(?:[Rr]un|[Ss]ee|use|with|or|then)) |[`(])chinwag (?=[a-z])"
)
"""The start of a command that a sentence suggests."""

RUN_ELSEWHERE: Final = r"chinwag [^;]*(?:, |  )on (?!this )"
"""A command that is followed by its place, as in "chinwag doctor, on that device"."""

OTHER_DEVICE: Final = (
    r"(?:^|[:;.(]|\bor|\bthen) *[Oo]n (?!this )|\b(?:another device with|[Oo]thers? (?:owners|run)"
    r"|[Aa]ny member|owner (?:of|can|runs)|owners can|author runs|analyst can|[Aa]sk .+ to run)\b"
    r"|\b(?:run|status|list`) there\b|` on |\b[Tt]hose devices\b|\bauthor changes\b| on it: "
    rf"|, on (?!this )[^:.]*: chinwag|{RUN_ELSEWHERE}"
)
"""The phrases by which a sentence addresses another device, whose home folder is unknown."""

UNBROKEN_TEXT: Final = r" *(?:[`(]?chinwag(?:(?<![.,;:)`]) [^ ]+)+|[^ ]+)"
"""A command up to the next punctuation mark or wide gap, or else one word."""


class UserText(str):
    """A line with a user's own words, such as a task's description. It suggests no command, so it
    is printed as it is.
    """


@dataclass(slots=True)
class GlobalOptions:
    """The options that every command accepts, such as --home and --json."""

    home: Path | None = None
    is_json: bool = False
    is_quiet: bool = False
    verbosity: int = 0
    is_plain: bool = False
    words: tuple[str, ...] = ()
    """The original command-line arguments, used to suggest a corrected command."""
    more: Mapping[str, str] = field(default_factory=dict)
    """Extra commands registered by higher-level packages, as a mapping from name to
    "package.module:object".
    """
    is_unattended: bool = False
    """True if --yes was given to a command that has no such option of its own."""
    owns_process: bool = False
    """True if the process ends with the command, and False if another program called it."""

    def extend_command(self, *more: str) -> str:
        """Return the original command line with the arguments in `more` appended."""
        return shlex.join(["chinwag", *self.words, *more])

    def add_home_option(self, command: str, hint: str = "") -> str:
        """Insert --home into a suggested command if the user passed that option, and quote the
        command for this platform's shell. The command or its `hint` may name another device.
        """
        is_elsewhere = re.match(RUN_ELSEWHERE, f"{command}  {hint}")
        is_local = command.startswith("chinwag ") and not is_elsewhere
        if self.home is not None and is_local and "--home" not in command:
            command = (
                f"chinwag --home {shlex.quote(str(self.home))} {command.removeprefix('chinwag ')}"
            )
        return self.adapt_message(command)

    def adapt_message(self, line: str) -> str:
        """Do the same as `add_home_option` to the commands within a line of text, unless they are
        meant for another device.
        """
        if isinstance(line, UserText):
            return line
        if self.home is not None and not re.search(OTHER_DEVICE, click.unstyle(line)):
            program = f"chinwag --home {shlex.quote(str(self.home))} "
            line = re.sub(SUGGESTED_COMMAND, lambda match: match[1] + program, line)
        return adapt_commands(line)


@dataclass(frozen=True, slots=True)
class CommandOutput:
    """The output writer of a command, which honours --json, --quiet and --no-color."""

    settings: GlobalOptions

    @property
    def home(self) -> Path:
        """The peer's home folder, taken from --home, $CHINWAG_HOME or the user's data folder, in
        that order.
        """
        from ..home.layout import Home

        return Home.find(self.settings.home).path

    def load_config(self) -> Config:
        """Read config.toml in the peer's home folder. Raises ConfigError."""
        from ..home.config import Home, load_config

        return load_config(Home(self.home))

    @property
    def is_json(self) -> bool:
        return self.settings.is_json

    @property
    def is_terminal(self) -> bool:
        """True if the user can be prompted: stdin and stdout are terminals and --json is off."""
        return (
            sys.stdin.isatty()
            and sys.stdout.isatty()
            and not self.is_json
            and not self.settings.is_unattended
        )

    @property
    def has_colour(self) -> bool:
        return (
            sys.stdout.isatty()
            and not self.settings.is_plain
            and not os.environ.get("NO_COLOR")
            and os.environ.get("TERM") != "dumb"
        )

    def print_result(self, value: dict[str, Any], *lines: str) -> None:
        """Print the command's result: `value` as one line of JSON with --json, otherwise
        `lines`.
        """
        if self.is_json:
            click.echo(json.dumps(adapt_message_fields(value)))
        elif lines:
            self._print(lines)

    def print_info(self, *lines: str) -> None:
        """Print informational lines unless --json or --quiet is set."""
        if lines and not self.is_json and not self.settings.is_quiet:
            self._print(lines)

    def next(self, command: str | None, hint: str = "") -> None:
        """Suggest the next command to run, with an optional explanation."""
        if command:
            self.print_info(
                self.faint(f"next: {self.settings.add_home_option(command, hint)}")
                + (f"   {hint}" if hint else "")
            )

    def note(self, line: str) -> None:
        """Print a progress message to stderr unless --quiet is set."""
        if not self.settings.is_quiet:
            # A spinner replaces this stream to print above itself. `err=True` would bypass it.
            click.echo(escape_unprintable(self.settings.adapt_message(line)), sys.stderr)

    def console(self) -> Console:
        """Create a rich console. The import takes 100 ms, so it is deferred until a command needs
        it.
        """
        from rich.console import Console

        return Console(no_color=not self.has_colour, highlight=False, emoji=False, markup=False)

    @contextmanager
    def busy(self, message: str) -> Iterator[Callable[[str], None]]:
        """Show `message` with a spinner while the `with` block runs, and yield a callback that
        replaces it. Without a terminal, print the first message once instead.
        """
        message = redact_arguments(message, self.settings.words)
        if self.is_terminal and not self.settings.is_quiet:
            from rich.text import Text

            console = self.console()

            def fit(text: str) -> Text:
                # A line that wraps cannot be overwritten reliably. The spinner takes two columns.
                line = escape_unprintable(self.settings.adapt_message(text))
                return Text(truncate_text(line, max(console.width - 3, 1)))

            with console.status(fit(message)) as status:
                yield lambda text: status.update(fit(text))
        else:
            self.note(message)
            yield lambda text: None

    @contextmanager
    def progress(self, message: str) -> Iterator[Callable[[float], None]]:
        """Yield a callback that displays the completed fraction: in place on a terminal, otherwise
        as one line per 10 %.
        """
        message = redact_arguments(message, self.settings.words)
        if self.is_terminal and not self.settings.is_quiet:
            with self.console().status(escape_unprintable(message)) as status:
                yield lambda share: status.update(
                    f"{escape_unprintable(message)}: {100 * share:.0f} %"
                )
            return
        last_decile = -1

        def on_progress(fraction: float) -> None:
            nonlocal last_decile
            if int(fraction * 10) > last_decile and not self.is_json:
                last_decile = int(fraction * 10)
                self.note(f"{message}: {100 * fraction:.0f} %")

        yield on_progress

    def _print(self, lines: Sequence[str]) -> None:
        escaped = [escape_unprintable(self.settings.adapt_message(line)) for line in lines]
        if sys.stdout.isatty():
            columns = _count_terminal_columns()
            escaped = [part for line in escaped for part in wrap_line(line, columns)]
        click.echo("\n".join(escaped), color=self.has_colour)

    def table(self, rows: Sequence[Sequence[str]]) -> list[str]:
        """Format rows as aligned lines, dropping the last columns if the terminal is too narrow."""
        lines = align_columns(rows)
        while self.is_too_wide(lines) and len(rows[0]) > 1:
            rows = [row[:-1] for row in rows]
            lines = align_columns(rows)
        return lines

    def is_too_wide(self, lines: Sequence[str]) -> bool:
        """Return True if the output goes to a terminal that would wrap any of the lines."""
        return sys.stdout.isatty() and max(map(measure_width, lines)) > _count_terminal_columns()

    def strong(self, text: str) -> str:
        return self._styled(text, bold=True)

    def faint(self, text: str) -> str:
        return self._styled(text, dim=True)

    def good(self, text: str) -> str:
        return self._styled(text, fg="green")

    def bad(self, text: str) -> str:
        return self._styled(text, fg="red")

    def _styled(self, text: str, **style: Any) -> str:
        return click.style(escape_unprintable(text), **style) if self.has_colour else text


def _count_terminal_columns() -> int:
    import shutil  # It loads three compression libraries.

    return shutil.get_terminal_size().columns


def get_output() -> CommandOutput:
    """Return the output writer for the current click command."""
    return CommandOutput(click.get_current_context().ensure_object(GlobalOptions))


def wrap_line(line: str, columns: int) -> list[str]:
    """Wrap a line at word boundaries with a hanging indent.

    A line with a word wider than the terminal is left intact, because that word is probably a link
    to be copied. A command stays on one line for the same reason.
    """
    if measure_width(line) <= columns or max(map(measure_width, line.split())) >= columns:
        return [line]
    label = re.match(r" *(?:\S+ {2,})?", click.unstyle(line))
    hanging = " " * (label.end() if label and 0 < label.end() <= 16 else 2)
    lines = [""]
    for piece in re.findall(UNBROKEN_TEXT, line):
        if lines[-1] and measure_width(lines[-1] + piece) > columns:
            lines.append(hanging + piece.lstrip())
        else:
            lines[-1] += piece
    return lines


def truncate_text(text: str, cells: int) -> str:
    """Truncate `text` with an ellipsis to at most `cells` terminal columns."""
    if measure_width(text) <= cells:
        return text
    while measure_width(text) > cells - 1:
        text = text[:-1]
    return text + "…"


def measure_width(text: str) -> int:
    """Return the number of terminal columns that `text` occupies."""
    plain = click.unstyle(escape_unprintable(text))
    if plain.isascii():
        return len(plain)
    return sum(
        0 if unicodedata.combining(c) else 2 if unicodedata.east_asian_width(c) in "WF" else 1
        for c in plain
    )


def align_columns(rows: Sequence[Sequence[str]], gap: int = 3) -> list[str]:
    """Format rows of cells as lines with aligned columns, `gap` spaces apart."""
    if not rows:
        return []
    widths = [
        max(measure_width(row[i]) for row in rows if i < len(row))
        for i in range(max(len(row) for row in rows))
    ]
    return [
        (" " * gap)
        .join(cell + " " * (widths[i] - measure_width(cell)) for i, cell in enumerate(row))
        .rstrip()
        for row in rows
    ]


def make_dashboard_table(*headers: str) -> Table:
    """Create a borderless table for a dashboard, with its numeric columns aligned right."""
    from rich.table import Table

    table = Table(box=None, pad_edge=False, padding=(0, 2, 0, 0), header_style="dim")
    for header in headers:
        table.add_column(
            header,
            no_wrap=True,
            overflow="ellipsis",
            justify="right" if header in ("alone", "now", "exchanges", "sent") else "left",
        )
    return table


def format_time(at: float, now: float | None = None) -> str:
    """Format a Unix timestamp in local time, including the date unless it is today."""
    then, today = time.localtime(at), time.localtime(time.time() if now is None else now)
    return time.strftime("%H:%M" if then[:3] == today[:3] else "%Y-%m-%d %H:%M", then)


def sparkline(values: Sequence[float], cells: int, floor: float | None = None) -> str:
    """Draw `values` as a sparkline of at most `cells` characters, on a scale that includes `floor`.

    The scale spans at least 0.1, so that noise does not look like progress.
    """
    if not values:
        return ""
    if len(values) > cells:
        chosen = [values[i * len(values) // cells] for i in range(cells - 1)] + [values[-1]]
    else:
        chosen = list(values)
    high = max(*chosen, chosen[0] if floor is None else floor)
    low = min(*chosen, high - 0.1, high if floor is None else floor)
    return "".join(
        BARS[min(int((v - low) / (high - low) * len(BARS)), len(BARS) - 1)] for v in chosen
    )
