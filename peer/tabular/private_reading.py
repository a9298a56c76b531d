"""Rules for reading a table under differential privacy.

The noise covers the contribution of one row to a sum, and nothing else. Two rules follow:

1. No row changes how another is read. Otherwise, removing it would move a sum by more than the
   noise assumes. Every such decision is either fixed or stated by the owner, and a file whose
   format would need another one is refused.
2. No value, and no number of selected rows, makes a file unreadable, because the other members see
   whether a device takes part. An unusable cell counts as missing, and only the owner is told. The
   readers apply this rule wherever `MappedTable.is_noisy` is true.

An ambiguous format is the one exception to the second rule, because a wrong guess would spend the
budget on misread rows. The format is settled on the whole table, before any formula or filter, so
an author cannot direct a refusal at one person's row.
"""

from __future__ import annotations

import shlex
from collections.abc import Mapping, Sequence
from dataclasses import replace

import numpy as np

from ..learning.errors import DataError
from .dates.date_formats import DateFormat, DateFormatDetector, find_stated_order
from .io.cells.date_parsing import DAY_FIRST, NAT, TIME_ONLY, parse_date_cells
from .io.reading import ALL_ROWS
from .io.source_spec import Source
from .io.table import Table
from .profiling.column_format_detector import MAX_INVALID_FRACTION


def check_private_source(source: Source) -> None:
    """Raise DataError if a source is reshaped. Both reshaping options copy values between rows,
    depending on all other rows.
    """
    for option in ("pivot", "carry"):
        if option in source.layout:
            raise DataError(
                f"--{option} cannot be used with an epsilon, because it lets one row change others, and the noise covers only one row.",
                "save the reshaped table as a file of its own; the guarantee then covers one row of that file",
            )


def check_private_table(table: Table, columns: Mapping[str, int], command: str) -> None:
    """Raise DataError if the reading of a row depends on other rows.

    Parameters
    ----------
    table : Table
        A table whose formats were inferred with `is_private=True`.
    columns : mapping of str to int
        The index in the table of each numeric column in use, by the name under which the user maps
        its values.
    command : str
        The command that takes such a mapping as its next argument.
    """
    if table.repeating_files:
        sentence = f"{table.repeating_files[0]} repeats rows of another file. With an epsilon, one changed row must not decide whether it is read."
        remedy = f"remove the repeated rows; or, if they are different records, add '#files={ALL_ROWS}' to the folder's name"
        raise DataError(sentence, remedy)
    if table.dialect is not None and table.dialect.until is not None:
        sentence = f"The totals in {table.describe_line(table.dialect.until)} depend on all other rows, which differential privacy rules out."
        raise DataError(sentence, "remove that line")
    if table.has_subtotals:
        sentence = f"The subtotals in {table.source.label} depend on other rows, which differential privacy rules out."
        raise DataError(sentence, "remove those lines")
    for name, index in columns.items():
        example = table.forms[index].inferred_example
        if example:
            sentence = f"With differential privacy, you must state whether the numbers in {name} have a decimal or a thousands separator."
            raise DataError(
                sentence, f"{command} {shlex.quote(f'{name}:{example}')}   if that is right"
            )


class PrivateDateDetector(DateFormatDetector):
    """A detector for a column that a card declares to hold dates. It always yields a format, and a
    stray cell does not decide the order.
    """

    def __init__(self) -> None:
        super().__init__(allow_unix=True)
        self._n_dates = 0
        self._n_order_dependent = 0
        self._n_times = 0

    def add(self, cells: Sequence[str]) -> None:
        super().add(cells)
        parsed = parse_date_cells(cells, allow_unix=True)
        dates = parsed[:TIME_ONLY]
        self._n_dates += int(np.count_nonzero((dates != NAT).any(axis=0)))
        self._n_order_dependent += int(np.count_nonzero((dates != dates[DAY_FIRST]).any(axis=0)))
        self._n_times += int(np.count_nonzero(parsed[TIME_ONLY] != NAT))

    @property
    def form(self) -> DateFormat:
        if self._n_times > self._n_dates:
            return DateFormat(has_date=False, has_time=True, has_clock=True)
        return self.date_form

    @property
    def date_form(self) -> DateFormat:
        form = super().date_form
        if self._n_order_dependent <= max(1, MAX_INVALID_FRACTION * self._n_dates):
            return form.with_order(DAY_FIRST)
        return form


def create_date_detector(*, is_noisy: bool) -> DateFormatDetector:
    """Return the detector for a column that a card reads as dates or times."""
    if is_noisy:
        return PrivateDateDetector()
    return DateFormatDetector(allow_unix=True)


def fix_private_date_format(
    name: str, form: DateFormat | None, overrides: Mapping[str, str], command: str
) -> DateFormat | None:
    """Return a column's date format without the parts that depend on single rows.

    Raises DataError unless the dates are day-first, which is the default, or the owner has stated
    their order in `overrides`.
    """
    if form is None:
        return None
    if form.order != DAY_FIRST and find_stated_order(overrides) is None:
        example = "24.12.31=2024-12-31" if form.year_first else "12/31/2024=2024-12-31"
        sentence = (
            f"With differential privacy, you must state the order of day, month and year in {name}."
        )
        raise DataError(
            sentence, f"{command} {shlex.quote(f'{name}:{example}')}   if they are in this order"
        )
    # A date counts as midnight, whether or not another row has a time of day.
    return replace(form, has_clock=True)
