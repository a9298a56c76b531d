"""Scanning of the text of a query for names, constants and punctuation.

Names are matched against the study's columns, longest first, so that spaces and dots need no
quoting. Backticks also work.
"""

from __future__ import annotations

import difflib
import re
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from datetime import date
from typing import Final, NoReturn

from protocol.studies.queries import StudyColumn

from ..text.user_messages import UserMessage
from .errors import StudyError, require_per_site
from .query_text import EPOCH

NUMBER: Final = r"[-+]?(?:\d+\.?\d*|\.\d+)(?:[eE][-+]?\d+)?"
DATE: Final = r"""(['"]?)\d{4}-\d\d-\d\d\1"""
QUOTED: Final = "'[^']+'|\"[^\"]+\""
IDENTIFIER: Final = r"[^\W\d][\w.]*"

KNOWN_FUNCTIONS: Final = "log, log2, log10, exp, sqrt, abs, floor, ceil, round, min, max, is.na, ifelse, recode, cut, year, month, days, years, age and ipw"

MAX_TEXT_CHARS: Final = 8192
"""Maximum length of an expression, which fits 64 long column names."""

MAX_NESTING: Final = 24
"""Maximum depth of parentheses and function calls, which keeps the parser far from Python's
recursion limit.
"""


def describe_unknown_column(name: str, known: Sequence[str]) -> str:
    """Return the message for an unknown column, with the closest match if there is one."""
    folded = {column.casefold(): column for column in known}
    near = difflib.get_close_matches(name.casefold(), folded, n=1)
    advice = (
        f"Did you mean {folded[near[0]]!r}?" if near else f"The columns are {', '.join(known)}."
    )
    return UserMessage(
        f"There is no column {name!r}. {advice}", cause="unknown-column", column=name
    )


class Scanner:
    """A cursor over the text of one expression. `rest` is the unread text, and each `read_` method
    raises StudyError on a mismatch.
    """

    def __init__(self, text: str, names: Iterable[str]) -> None:
        if len(text) > MAX_TEXT_CHARS:
            raise StudyError(f"An expression may have at most {MAX_TEXT_CHARS:,} characters.")
        self._text = text
        self.rest = text.strip()
        self._names = list(names)
        alternatives = "|".join(map(re.escape, sorted(self._names, key=len, reverse=True)))
        self._name_pattern = rf"`(?:{alternatives})`|(?:{alternatives})(?![\w.(])"
        self._depth = 0

    @contextmanager
    def nest(self) -> Iterator[None]:
        """Count one level of nesting while the block runs."""
        self._depth += 1
        try:
            if self._depth > MAX_NESTING:
                raise StudyError(
                    f"The expression is nested more than {MAX_NESTING} levels deep. Define its parts as variables first."
                )
            yield
        finally:
            self._depth -= 1

    def sees(self, pattern: str) -> bool:
        return re.match(pattern, self.rest) is not None

    def sees_name(self) -> bool:
        return self.sees(self._name_pattern)

    def take(self, pattern: str) -> str | None:
        """Consume and return the text that matches `pattern`, or return None."""
        found = re.match(pattern, self.rest)
        if found is None:
            return None
        self.rest = self.rest[found.end() :].lstrip()
        return found[0]

    def take_call(self, functions: str) -> str | None:
        """Consume a function name that matches the pattern `functions` and its opening parenthesis,
        and return the name.
        """
        if self.sees_name():
            return None
        opening = self.take(rf"(?:np\.)?(?:{functions})\(")
        return opening and opening[:-1].removeprefix("np.")

    def read(self, pattern: str, description: str) -> str:
        found = self.take(pattern)
        if found is None:
            self.fail(description)
        return found

    def fail(self, expected: str) -> NoReturn:
        position = f"at {self.rest[:30]!r}" if self.rest else "at its end"
        raise StudyError(f"Cannot read {self._text[:200]!r} {position}: expected {expected}.")

    def read_closing(self) -> None:
        self.read(r"\)", "')'")

    def read_name(self) -> str:
        name = self.take(self._name_pattern)
        if name:
            return name if name in self._names else name[1:-1]
        name = self.read(rf"`[^`]+`|{IDENTIFIER}", "a column name").strip("`")
        if self.rest.startswith("(") and name in re.findall(r"[\w.]+", KNOWN_FUNCTIONS):
            raise StudyError(f"Only a column can stand here, not {name}().")
        if self.rest.startswith("("):
            raise StudyError(
                f"The function {name} is not available here. Use {KNOWN_FUNCTIONS}, or in a formula also C, I, poly and ns."
            )
        message = describe_unknown_column(name, self._names)
        if name == "site":
            message = require_per_site(
                f"{message} The built-in variable site needs an exact study with"
            )
        raise StudyError(message)

    def read_label(self) -> str:
        quoted = self.take(QUOTED)
        return quoted[1:-1] if quoted else self.read(r"[\w.-]+", "a category in quotes")

    def read_constant(self, column: StudyColumn) -> str:
        """Read a literal of the column's type. A date is returned as its number of days since
        1970.
        """
        if not column.is_numeric:
            return self.read_label()
        if not column.is_date:
            return self.read(
                NUMBER, f"a number (for missing values, write: {column.name} is missing)"
            )
        text = self.read(DATE, f"a date such as 2024-12-31 (for a year, use year({column.name}))")
        try:
            return str((date.fromisoformat(text.strip("'\"")) - EPOCH).days)
        except ValueError:
            raise StudyError(
                f"The date {text} does not exist. Write the year, the month and the day."
            ) from None

    def read_constants(self, column: StudyColumn) -> list[str]:
        constants = [self.read_constant(column)]
        while self.take(","):
            constants.append(self.read_constant(column))
        return constants

    def read_list(self, column: StudyColumn) -> list[str]:
        """Read literals in parentheses or brackets, or in R's c()."""
        self.read(r"c?\(|\[", "a list in parentheses")
        constants = self.read_constants(column)
        self.read(r"[)\]]", "')'")
        return constants
