"""Every generated table holds every awkward value, whatever its seed."""

from collections import Counter

import numpy as np
import pytest

from peer.tabular.dates.date_coverage import DayCounts
from protocol.conformance.awkward_values import (
    CATEGORIES,
    FULL_ROWS,
    LABELS,
    MIN_CATEGORY_ROWS,
    NUMBERS,
    TIMESTAMPS,
    draw_table,
)
from protocol.conformance.sample_tables import format_table

SEEDS = ["1", "2", "3"]


def count_rows(table):
    return Counter(tuple(row.values()) for row in table)


@pytest.mark.parametrize("seed", SEEDS)
def test_full_table_holds_every_value_and_repeated_rows(seed):
    table = draw_table(seed, FULL_ROWS)
    expected = {"temp": [*NUMBERS, None], "y": NUMBERS, "kind": CATEGORIES, "seen": TIMESTAMPS}
    for name, values in expected.items():
        assert {row[name] for row in table} >= set(values)
    assert {row["y"] for row in draw_table(seed, FULL_ROWS, LABELS)} == set(LABELS)
    assert max(count_rows(table).values()) >= 3
    assert '"' not in format_table(table)


def test_no_date_looks_like_a_placeholder():
    for seed in range(40):
        dates = [row["seen"][:10] for row in draw_table(str(seed), FULL_ROWS)]
        counts = DayCounts()
        counts.add(np.array(dates, "datetime64[D]").astype(np.int64))
        placeholders = counts.find_placeholders()
        assert placeholders.certain == placeholders.doubtful == ()


@pytest.mark.parametrize("n_rows", [5, 9, 30, FULL_ROWS - 1, FULL_ROWS, 300])
def test_each_category_has_five_rows(n_rows):
    table = draw_table("1", n_rows)
    assert len(table) == n_rows
    assert min(Counter(row["kind"] for row in table).values()) >= MIN_CATEGORY_ROWS


def test_seed_fixes_a_table_and_no_two_tables_share_a_row():
    first, second = (draw_table(seed, 300) for seed in SEEDS[:2])
    assert first == draw_table(SEEDS[0], 300)
    assert not count_rows(first) & count_rows(second)


def test_small_batch_has_only_new_rows():
    assert [len(count_rows(draw_table("1", n_rows))) for n_rows in range(4)] == [0, 1, 2, 3]
