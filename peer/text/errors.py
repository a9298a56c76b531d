"""The error that commands, the daemon and the Python API report, and its exit codes."""

from __future__ import annotations

from enum import IntEnum

from .password_redaction import redact_passwords


class Exit(IntEnum):
    """Exit codes shared by all commands and by the daemon's error responses."""

    OK = 0
    FAILED = 1
    USAGE = 2
    NOT_RUNNING = 3
    REFUSED = 4
    UNREACHABLE = 5
    SCHEMA = 6
    VERSION = 7
    TIMEOUT = 8
    INTERRUPTED = 130


class ControlError(Exception):
    """A command failure with a one-sentence message, a suggested next command (None if there is
    none) and an exit code.
    """

    def __init__(self, sentence: str, next: str | None, exit: int) -> None:
        self.sentence = redact_passwords(sentence)
        self.next = next and redact_passwords(next)
        super().__init__(self.sentence)
        self.exit = int(exit)

    def __reduce__(self) -> tuple[type[ControlError], tuple[str, str | None, int]]:
        """Preserve all fields when the error is pickled for another process."""
        return type(self), (self.sentence, self.next, self.exit)


class NotFound(ControlError):
    """A request names something that does not exist."""

    def __init__(self, sentence: str, next: str | None = None, exit: int = Exit.USAGE) -> None:
        super().__init__(sentence, next, exit)
