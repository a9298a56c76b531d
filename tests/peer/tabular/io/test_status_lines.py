"""Status lines and frequent short rows do not count against the limit of damaged lines."""

import pytest

from peer.learning.errors import DataError
from peer.tabular.io.delimited.added_cells import RecentRows
from peer.tabular.io.delimited.non_data_row_filter import IrregularLines
from peer.tabular.io.table import read_table

STATUS_LINES = ["Sensor not found", "Sensor 2 not found", "Error 42", "No answer, trying again"]


def make_lines(n_lines):
    return [f"{k}.25,{20 + k % 7}.5,{20 + k % 5}.5,{20 + k % 3}.5" for k in range(n_lines)]


def count_lines(make_file, lines):
    """Return the numbers of rows and of damaged lines."""
    irregular = IrregularLines()
    table = read_table(make_file("\n".join(["a,b,c,d", *lines, ""])))
    n_rows = sum(len(block.lines) for block in table.blocks(irregular=irregular))
    return n_rows, irregular.n_damaged


@pytest.mark.parametrize("status", STATUS_LINES)
def test_status_lines_leave_the_limit_to_a_truncated_line(make_file, monkeypatch, status):
    monkeypatch.delattr(RecentRows, "is_shifted")  # It describes every column, which is slow.
    lines = make_lines(3000)
    lines[5::10] = [status] * 300
    lines[2060] = "20"
    assert count_lines(make_file, lines) == (2699, 1)


@pytest.mark.parametrize("damage", ["20", "t=23.4 h=50", "1.5,2.5,3.5,4.5,5.5"])
def test_many_damaged_lines_are_still_refused(make_file, damage):
    lines = make_lines(3000)
    lines[1005::10] = [damage] * 200
    with pytest.raises(DataError, match="values"):
        count_lines(make_file, lines)


@pytest.mark.parametrize(("step", "expected"), [(10, (19_999, 1)), (1000, (19_980, 20))])
def test_short_rows_are_all_kept_if_frequent_and_all_skipped_if_rare(make_file, step, expected):
    lines = make_lines(20_000)
    lines[1005::step] = [line.rpartition(",")[0] for line in lines[1005::step]]
    lines[15_000] = "20"
    assert count_lines(make_file, lines) == expected
