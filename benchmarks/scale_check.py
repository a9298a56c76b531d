"""False alarms and detections of a study's check of units, on tables with real sites.

    python -m benchmarks.scale_check

The tables are those of `default_model/site_tables.py`. All sites of a table use the same units, so
every alarm is false. For the detections,
the column of one or two sites is multiplied by a factor.
`data_warnings` measures the check of tasks.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Any, Final

import numpy as np

from peer.analytics.queries.unit_check import derive_scale, sum_blurred_powers
from peer.learning.stats.scale_comparison import suggest_conversion
from peer.learning.stats.sufficient_statistics import Floats

from .default_model.site_tables import SiteTable, list_site_tables

MIN_CELL: Final = 5
FACTORS: Final = (2.2, 10.0, 88.4)
"""Pounds for kilograms, a metric prefix, and µmol/L for mg/dL of creatinine."""


def list_columns(frame: Any, sites: Sequence[Any], table: SiteTable) -> Iterator[list[Floats]]:
    """Yield the sites' values of each numeric column that has more than two values."""
    numbers = frame.drop(columns=["rownames", table.site], errors="ignore").select_dtypes("number")
    for name in numbers:
        if numbers[name].nunique() > 2:
            yield [numbers[name][is_own].to_numpy(float) for is_own in sites]


def is_doubted(samples: Sequence[Floats]) -> bool:
    sums = np.array([sum_blurred_powers(values, MIN_CELL) for values in samples])
    total = sums.sum(axis=0)
    return any(suggest_conversion(derive_scale(own), derive_scale(total - own)) for own in sums)


def divide_by_class(frame: Any, table: SiteTable) -> list[Any]:
    """Return the masks of three random sites, of which the first has only the most frequent class.
    Return no masks if the target is not a class.
    """
    target = frame[table.target]
    if not 2 <= target.nunique() <= 10:
        return []
    site = np.arange(len(frame)) % 3
    return [(site == 0) & (target == target.mode().iloc[0]), site == 1, site == 2]


def main() -> None:
    counts: Counter[str] = Counter()
    for table in list_site_tables():
        frame, names = table.load()
        columns = list(list_columns(frame, [frame[table.site] == name for name in names], table))
        n_alarms = sum(map(is_doubted, columns))
        counts.update({"tables": 1, "tables with an alarm": int(n_alarms > 0)})
        counts.update({"columns": len(columns), "columns with an alarm": n_alarms})
        for factor in FACTORS:
            changed = [[factor * first, *others] for first, *others in columns]
            counts[f"columns in which a factor of {factor:g} is found"] += sum(
                map(is_doubted, changed)
            )
            several = [
                [factor * first, factor * second, *others]
                for first, second, *others in columns
                if len(others) >= 2
            ]
            counts[f"of those with four sites or more, found at two sites, {factor:g}"] += sum(
                map(is_doubted, several)
            )
        counts["columns with four sites or more"] += len(several)
        sites = divide_by_class(frame, table)
        if sites:
            counts["tables in which a site lacks classes"] += 1
            counts["of these, with an alarm"] += any(
                map(is_doubted, list_columns(frame, sites, table))
            )
    for name, count in counts.items():
        print(f"{name}: {count:,}")


if __name__ == "__main__":
    main()
