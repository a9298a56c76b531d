"""Detection of negative ages in a device's own rows, which reveal a misread century or exchanged
columns.

The result is shown only to the owner. It is never sent, and no answer depends on it.
"""

from __future__ import annotations

from itertools import permutations
from typing import Final

import numpy as np

from ..core.studies.jobs import NegativeAge
from ..expressions.date_functions import Derivation
from ..expressions.local_table import Frame

AGE_FUNCTION: Final = "completed_years"
"""The name that `age` has in a query."""


def find_negative_ages(frame: Frame) -> list[NegativeAge]:
    """Return each age of two date columns that is negative in some row, whether or not a question
    has asked for it. A new question then needs no new read of the file.
    """
    dates = [column for column in frame.schema.values() if column.is_date]
    ages = []
    for start, end in permutations(dates, 2):
        n_rows = int(np.count_nonzero(frame.values[start.name] > frame.values[end.name]))
        if n_rows:
            name = Derivation(AGE_FUNCTION, (start, end)).name
            ages.append(NegativeAge(name, start.name, end.name, n_rows))
    return ages
