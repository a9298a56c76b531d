"""Checks that keep the rows of a table independent when it is read under differential privacy.

The noise covers the contribution of one row. If that row could change how others are read, removing it would move a sum by more than the
noise assumes. Every such decision is therefore either fixed or stated by the owner, and a file that would need another one is refused.
"""

from __future__ import annotations

import shlex
from collections.abc import Mapping
from dataclasses import replace

from ..learning.errors import DataError
from .dates import DateFormat, find_stated_order
from .io.date_parsing import DAY_FIRST
from .io.source_spec import Source
from .io.table import Table


def check_private_source(source: Source) -> None:
    """Raise DataError if a source is reshaped. Both reshaping options copy values between rows, depending on all other rows."""
    for option in ("pivot", "carry"):
        if option in source.layout:
            raise DataError(
                f"--{option} cannot be used with --epsilon, because it lets one row change others, and the noise covers only one row.",
                "save the reshaped table as a file of its own; the guarantee then covers one row of that file",
            )


def check_private_table(table: Table, columns: Mapping[str, int], command: str) -> None:
    """Raise DataError if the reading of a row depends on other rows.

    Parameters
    ----------
    table : Table
        A table whose formats were inferred with `is_private=True`.
    columns : mapping of str to int
        The index in the table of each numeric column in use, by the name under which the user maps its values.
    command : str
        The command that takes such a mapping as its next argument.
    """
    if table.skipped_copies:
        sentence = f"{table.skipped_copies[0]} repeats another file. With --epsilon, one changed row must not decide whether it is read."
        raise DataError(sentence, "remove the copy, or select the other files with a quoted pattern")
    if table.dialect is not None and table.dialect.until is not None:
        sentence = f"The totals in {table.describe_line(table.dialect.until)} depend on all other rows, which --epsilon rules out."
        raise DataError(sentence, "remove that line")
    for name, index in columns.items():
        example = table.forms[index].inferred_example
        if example:
            sentence = f"With --epsilon, you must state whether the numbers in {name} have a decimal or a thousands separator."
            raise DataError(sentence, f"{command} {shlex.quote(f'{name}:{example}')}   if that is right")


def fix_private_date_format(name: str, form: DateFormat | None, overrides: Mapping[str, str], command: str) -> DateFormat | None:
    """Return a column's date format without the parts that depend on single rows.

    Raises DataError unless the dates are day-first, which is the default, or the owner has stated their order in `overrides`.
    """
    if form is None:
        return None
    if form.order != DAY_FIRST and find_stated_order(overrides) is None:
        example = "24.12.31=2024-12-31" if form.year_first else "12/31/2024=2024-12-31"
        sentence = f"With --epsilon, you must state the order of day, month and year in {name}."
        raise DataError(sentence, f"{command} {shlex.quote(f'{name}:{example}')}   if they are in this order")
    return replace(form, has_clock=True)  # A date counts as midnight, whether or not another row has a time of day.
