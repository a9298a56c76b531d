"""Rows between two stray quotation marks are reported, and notes of several lines are not."""

import pytest

from peer.learning.suspect_cells import DAMAGED_LINES
from peer.tabular.io.table import read_table
from peer.tabular.profiling.number_format_inference import infer_column_formats
from peer.text.user_messages import get_cause


def list_reports(make_file, place, notes):
    lines = []
    for k in range(40):
        cells = [f"P{k}", f"{k}.5", f"{k % 7}"] if k else ["order", "length", "width"]
        cells.insert(place, notes.get(k + 1, "in stock" if k else "note"))
        lines.append(",".join(cells) + "\n")
    table = infer_column_formats(read_table(make_file("".join(lines))))
    return [note for note in table.notes if get_cause(note) == DAMAGED_LINES]


@pytest.mark.parametrize("place", range(4))
@pytest.mark.parametrize("last", [13, 32])
def test_enclosed_rows_are_reported_with_their_lines(make_file, place, last):
    [note] = list_reports(make_file, place, {12: '"', last: '"'})
    assert note.startswith(f"Lines 12 to {last} of rows.csv")


@pytest.mark.parametrize("place", range(4))
@pytest.mark.parametrize(
    "note", ['"Called.\nNo answer."', '"red, green\nsizes 1, 2\nfor Ann, Bo, Cy, Di\nthanks"']
)
def test_real_note_is_not_reported(make_file, place, note):
    assert list_reports(make_file, place, {12: note}) == []
