"""Tests that the vectorized columns of the tokenizer agree with plain lists of cells."""

from collections import Counter

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st

from peer.tabular.dates.time_zones import parse_offsets
from peer.tabular.io.cells.date_parsing import _parse_cell, parse_date_cells
from peer.tabular.io.cells.fast_numbers import MIN_VECTOR_CELLS, count_cells, factorize
from peer.tabular.io.delimited.tokenizer import split_plain_columns


def make_column(values):
    """Return a long column that is drawn from `values`, and its stripped cells."""
    rows = np.random.default_rng(0).integers(len(values), size=MIN_VECTOR_CELLS + 50)
    cells = [values[row] for row in rows]
    _, column = split_plain_columns("".join(f"x,{cell}\n" for cell in cells), ",", 2)
    return column, [cell.strip() for cell in cells]


@given(
    st.sampled_from(["ab ", "aä\u0100 "]).flatmap(
        lambda letters: st.lists(st.text(letters, max_size=44), min_size=1, max_size=8)
    )
)
def test_factors_restore_the_cells_in_order_of_appearance(values):
    column, cells = make_column(values)
    distinct, indices = factorize(column)
    assert distinct == list(dict.fromkeys(cells))
    assert [distinct[index] for index in indices] == cells
    assert list(count_cells(column).items()) == list(Counter(cells).items())


@pytest.mark.parametrize(
    "values",
    [
        ["2026-03-01 10:00:00", "2026-03-02T11:30:00+02:00", "", "2026-03-01"],
        ["03/04/2026 18:05", "13/04/2026 6:05 PM -0700", "pending", ""],
    ],
)
def test_repeated_dates_are_parsed_like_single_ones(values):
    column, cells = make_column(values)
    np.testing.assert_array_equal(parse_date_cells(column).T, list(map(_parse_cell, cells)))
    single_offsets = [parse_offsets([cell])[0] for cell in cells]
    np.testing.assert_array_equal(parse_offsets(column), single_offsets)
