"""Format detection for the dates of rows to predict or score.

The task already says that the column holds dates, and the training rows say in which order. A bad
cell therefore changes nothing about the others.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Final

from ..io.cells.date_parsing import DAY_FIRST, MONTH_FIRST, TIME_ONLY, YEAR_FIRST
from .date_formats import ORDER_NAMES, DateFormat, DateFormatDetector

MAX_STRAY_DATES: Final = 2
"""Number of dates in another order that may be mistakes. More show that the file has that order."""

ORDERS: Final = {name: order for order, name in ORDER_NAMES.items()}


class NewDateDetector(DateFormatDetector):
    """A detector that keeps the order of the training rows, unless the cells clearly have another.

    `order_name` names that order, if it is known.
    """

    _may_be_text = False

    def __init__(self, order_name: str = "", *, allow_unix: bool = True) -> None:
        super().__init__(allow_unix=allow_unix)
        self._training_order = ORDERS.get(order_name)

    @property
    def date_form(self) -> DateFormat:
        form = super().date_form
        trained = self._training_order
        if trained is not None and not self._is_clearly_better(form.order, trained):
            form = form.with_order(trained)
        strays = self._decisive[MONTH_FIRST if form.day_first else DAY_FIRST]
        if strays.count and not form.year_first:
            return replace(form, exchanged_cell=strays.texts[0])
        return form

    def _choose_reading(self) -> int:
        # A cell such as 04.12.25 is also a time, but it was a date in the training rows.
        if self._training_order is not None and self._match_counts[:TIME_ONLY].any():
            return int(self._match_counts[:TIME_ONLY].argmax())
        return super()._choose_reading()

    def _is_clearly_better(self, order: int, trained: int) -> bool:
        n_gained = self._match_counts[order] - self._match_counts[trained]
        n_half = self._match_counts[order] / 2
        if order == YEAR_FIRST:
            # A mistyped 31.02.24 is a valid year-first date, so a few such cells prove nothing.
            return bool(n_gained > max(MAX_STRAY_DATES, n_half))
        chronologies = self._chronologies
        if chronologies[order].is_continuous and not chronologies[trained].is_continuous:
            return True
        return bool(n_gained > min(MAX_STRAY_DATES, n_half))
