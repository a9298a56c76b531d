"""A closed quoted cell is one cell up to a limit, and stray marks lose only their own lines."""

import csv
import io

import pytest

from peer.learning.errors import DataError
from peer.tabular.io.delimited.quoted_cells import MAX_QUOTED_CHARACTERS
from peer.tabular.io.table import read_table

LOG_LINE = '2026-03-01 10:00:00,123 INFO pump "7" started\n'


def make_log(n_characters):
    return LOG_LINE * (n_characters // (len(LOG_LINE) + 2))


def write_rows(rows, separator=","):
    text = io.StringIO()
    csv.writer(text, delimiter=separator).writerows(rows)
    return text.getvalue()


def make_tickets(cells, place=3, n_rows=2000):
    """Return a header and rows, whose text at `place` is short except in the rows of `cells`."""
    rows = [["hours", "devices", "severity"]]
    rows += [[f"{k}.5", str(k % 9), "high" if k % 3 else "low"] for k in range(1, n_rows + 1)]
    for k, row in enumerate(rows):
        row.insert(place, cells.get(k, f"Report {k}" if k else "description"))
    return rows


def read_rows(path):
    table = read_table(path)
    rows = [list(row) for block in table.blocks() for row in zip(*block.columns, strict=True)]
    return [list(table.names), *rows]


def strip(rows):
    return [[cell.strip() for cell in row] for row in rows]


@pytest.mark.parametrize("row", [1, 150, 1000, 2000])
@pytest.mark.parametrize("place", [0, 3])
@pytest.mark.parametrize("size", [20_000, 140_000, MAX_QUOTED_CHARACTERS - 100])
def test_closed_cell_is_one_cell_wherever_it_stands(make_file, row, place, size):
    rows = make_tickets({row: make_log(size)}, place)
    assert read_rows(make_file(write_rows(rows))) == strip(rows)


@pytest.mark.parametrize("separator", ",;\t")
@pytest.mark.parametrize(
    "cell",
    ['a,b;c\t"d" ' * 20_000, ("x" * 70_000 + "\n") * 3, make_log(140_000) + "1.5,2,low,x\n" * 9],
    ids=["one line", "three lines", "a few rows"],
)
def test_row_may_have_several_long_cells(make_file, separator, cell):
    rows = make_tickets({2: cell, 900: cell, 901: cell})
    rows[900][2] = cell
    assert read_rows(make_file(write_rows(rows, separator))) == strip(rows)


def test_first_row_may_have_a_cell_of_very_many_lines(make_file):
    rows = make_tickets({1: "x\n" * 400_000})
    assert read_rows(make_file(write_rows(rows))) == strip(rows)


def test_long_prose_in_a_table_of_text_is_one_cell(make_file):
    prose = "It rained, and we left.\nNobody came.\n" * 5000
    rows = [["label", "text"], *([("spam", "ham")[k % 2], f"Mail {k}"] for k in range(500))]
    rows[1][1] = rows[400][1] = prose
    assert read_rows(make_file(write_rows(rows))) == strip(rows)


@pytest.mark.parametrize("row", [1, 1000])
@pytest.mark.parametrize(
    "cell", [make_log(MAX_QUOTED_CHARACTERS + 100), "a," * MAX_QUOTED_CHARACTERS], ids=len
)
def test_longer_cell_is_refused_with_its_line(make_file, row, cell):
    with pytest.raises(DataError, match=f"Line {row + 1} of rows.csv .* 1,048,576 characters"):
        read_rows(make_file(write_rows(make_tickets({row: cell}))))


@pytest.mark.parametrize("place", [0, 3])
@pytest.mark.parametrize("marked", [[1], [1000], [5, 9000], [1000, 9000], [1000, 59_000]], ids=str)
def test_stray_marks_around_many_rows_lose_only_their_lines(make_file, place, marked):
    rows = make_tickets(dict.fromkeys(marked, '"'), place, n_rows=60_000)
    text = "".join(",".join(row) + "\n" for row in rows)
    assert read_rows(make_file(text)) == [row for row in rows if '"' not in row]


def test_unclosed_long_line_loses_only_itself(make_file):
    rows = make_tickets({1000: '"' + "x" * 200_000})
    text = "".join(",".join(row) + "\n" for row in rows)
    assert read_rows(make_file(text)) == rows[:1000] + rows[1001:]


TITLES = [
    '"Report of 2026\n',
    'Plant 7\n"North hall\n',
    'Sizes, "in\n',
    'Plant 7, Leeds\n"North hall\n',
    'Exported Jan 5, 2026\nSizes, "in\n',
    'Site;Leeds\n"North hall\n\n',
    'Report,,,\n"North hall,,,\n',
]


@pytest.mark.parametrize("inch_row", [300, 3000])
@pytest.mark.parametrize("title", TITLES)
def test_stray_mark_in_a_title_does_not_hide_the_header(make_file, title, inch_row):
    rows = make_tickets({inch_row: 'pipe of 5"'}, n_rows=inch_row + 100)
    text = "".join(",".join(row) + "\n" for row in rows)
    assert read_rows(make_file(title + text)) == rows


@pytest.mark.parametrize("n_lines", [20, 1000])
@pytest.mark.parametrize("row", [1, 2, 150, 2000])
def test_cell_whose_lines_are_as_wide_as_the_table_is_one_cell(make_file, row, n_lines):
    rows = make_tickets({row: "\n".join(["pump,started,by,timer"] * n_lines)})
    assert read_rows(make_file(write_rows(rows))) == rows
