"""Tests for inferring number formats and missing-value markers from context."""

from __future__ import annotations

import math
import shlex
from dataclasses import replace

import numpy as np
import pytest

from peer.cli.datasets.options import parse_mapping
from peer.client.responses import view_response
from peer.core.tasks.reporting.summary import describe
from peer.learning.errors import DataError
from peer.tabular.io.cells.number_formats import parse_formatted_number
from peer.tabular.io.table import read_table
from peer.tabular.loader import read_rows
from peer.tabular.profiling.dataset_profile import profile_source
from peer.tabular.profiling.number_format_inference import infer_column_formats
from tests.feature_arrays import read_features


def column(source: str, name: str, **overrides: str) -> list[float | None]:
    """Return a column's parsed values, with None for missing ones."""
    table = infer_column_formats(
        read_table(source), {f"{name}:{text}": meaning for text, meaning in overrides.items()}
    )
    place = table.names.index(name)
    found = [
        value
        for block in table.blocks()
        for value in table.parse_numbers(place, block.columns[place])[0]
    ]
    return [None if math.isnan(value) else value for value in found]


@pytest.mark.parametrize(
    ("cell", "value"),
    [
        ("3.204,55", 3204.55),
        ("3,120.50", 3120.5),
        ("1,234,567", 1234567),
        ("14\u202f417", 14417),
        ("12 476,50", 12476.5),
        ("1’234.50", 1234.5),
        ("0.125", 0.125),
        ("0,125", 0.125),
        ("(5.00)", -5),
        ("88,10-", -88.1),
        ("−3.2", -3.2),
        ("-$4.75", -4.75),
        ("$-4.75", -4.75),
        ("€ 12", 12),
        ("85.00 %", 85),
        ("2.4 °C", 2.4),
        ("１２", 12),
        ("<0.5", 0.5),
        ("1e-05", 1e-05),
    ],
)
def test_formatted_numbers_are_parsed(cell, value):
    found = parse_formatted_number(cell)
    assert found is not None
    assert found.value == value


@pytest.mark.parametrize(
    "cell",
    [
        "",
        "A1",
        "2026-02-01",
        "01.02.2026",
        "18.00.00",
        "6:18",
        "12 34",
        "1,2,3",
        "(5",
        "18-65",
        "<=50K",
    ],
)
def test_dates_ranges_and_lists_are_not_numbers(cell):
    assert parse_formatted_number(cell) is None


@pytest.mark.parametrize(
    ("content", "values"),
    [
        ("a;b\n1.476;38.210,50\n1.512;40.118,00\n", [1476, 1512]),
        ("a;b\n1.476;x\n984;y\n", [1476, 984]),
        ("a;b\n4.118;x\n4.220;y\n", [4.118, 4.22]),
        ("a;b\n4.118;x\n4.5;y\n", [4.118, 4.5]),
        ("a;b\n1,476;3,120.50\n984;2,110.00\n", [1476, 984]),
        ("a;b\n1,476;x\n2,5;y\n", [1.476, 2.5]),
        ('a,b\n"1,320",5.04\n412,0.5\n', [1320, 412]),
        ("a,b\n1.476,x\n984,y\n", [1476, 984]),
        ("a\tb\n1.476\t1.203\n2.500\t984\n", [1476, 2500]),
        ("a,b\n1.476,0.5\n984,2\n", [1.476, 984]),
        ('a,b\n"1,5",x\n"2,25",y\n', [1.5, 2.25]),
    ],
)
def test_context_resolves_ambiguous_separator(make_file, content, values):
    assert column(make_file(content), "a") == values


def test_ambiguous_separator_note_offers_override(make_file):
    source = make_file("a;b\n1.476;x\n984;y\n2.001;y\n")
    (note,) = infer_column_formats(read_table(source)).notes
    assert note == "a: 1.476 was read as 1476. If it is 1.476: chinwag data map TASK a:1.476=1.476"
    assert column(source, "a", **{"1.476": "1.476"}) == [1.476, 984, 2.001]


def test_separator_override_applies_to_other_files(make_file):
    overrides = {"a:1.476": "1.476"}
    table = infer_column_formats(read_table(make_file("a;b\n2.001;x\n")), overrides)
    assert (table.parse_numbers(0, ["2.001"])[0].tolist(), table.notes) == ([2.001], ())
    assert infer_column_formats(read_table(make_file("a;b\n2.001;x\n984;y\n"))).parse_numbers(
        0, ["2.001"]
    )[0].tolist() == [2001]


def test_minus_999_is_missing_in_single_row_file(make_file):
    source = make_file("T,b\n-999,x\n")
    assert column(source, "T") == [None]
    assert column(source, "T", **{"-999": "-999"}) == [-999]


def test_note_uses_given_command_prefix(make_file):
    (note,) = infer_column_formats(
        read_table(make_file("T;b\n1;x\n2;x\n3;y\n-999;y\n")), command="--map"
    ).notes
    assert note.endswith("If it was measured: --map T:-999=-999")


def test_sentinel_is_missing_unless_overridden(make_file):
    source = make_file("T,P\n13.2,1342\n-200,1288\n11.8,-200\n11.1,1190\n13.0,640\n")
    assert column(source, "T") == [13.2, None, 11.8, 11.1, 13.0]
    assert column(source, "P") == [1342, 1288, None, 1190, 640]
    assert any(
        "T: -200 stands apart" in note and note.endswith("chinwag task new NAME --map T:-200=-200")
        for note in profile_source(source).notes
    )
    assert column(source, "T", **{"-200": "-200"})[1] == -200
    assert (
        profile_source(source).columns[0].low,
        profile_source(source, overrides={"T:-200": "-200"}).columns[0].low,
    ) == (11.1, -200)
    with pytest.raises(DataError, match="has no column K:-200; it has T, P"):
        profile_source(source, overrides={"K:-200": "-200"})


@pytest.mark.parametrize("others", [[-180, -14, -80, 62], [-150, -190, -210], [5]])
def test_plausible_sentinel_value_is_kept(make_file, others):
    source = make_file("a,b\n-200,1\n" + "".join(f"{v},1\n" for v in others))
    assert column(source, "a") == [-200, *others]


def test_missing_markers_are_counted(make_task, make_file):
    source = make_file("temp,rpm,fault\nn/a,2,no\n?,3,yes\n7,#N/A,no\n---,4,no\n")
    rows = read_rows(make_task(gappy=("temp", "rpm")), source, {})
    assert np.isnan(rows.X).sum() == 4
    assert "temp: 'n/a', '?', '---' counts as missing (3 cells)." in rows.notes
    assert np.isnan(read_features(make_task(), make_file("temp,rpm\nn/a,2\n"), {})[0, 0])


def test_invalid_cells_are_tolerated_up_to_threshold(make_task, make_file):
    task = make_task(gappy=("temp",))
    rows = read_rows(task, make_file("temp,rpm,fault\n" + "1,2,no\n" * 19 + "warm,2,yes\n"), {})
    assert np.isnan(rows.X[-1, 0])
    assert "'warm'" in rows.notes[0]
    with pytest.raises(DataError, match="temp is 'warm' where a number is needed"):
        read_rows(task, make_file("temp,rpm,fault\n" + "1,2,no\n" * 18 + "warm,2,yes\n"), {})


def test_codes_and_row_indices_are_excluded_by_default(make_file):
    source = make_file(
        "id,postcode,hour,rent\n"
        + "".join(f"{i},0{1067 + i},0{i},{500 + i * i}\n" for i in range(8))
    )
    assert [c.kind for c in profile_source(source).columns] == [
        "counter",
        "text",
        "number",
        "number",
    ]
    assert [
        c.kind for c in profile_source(source, kinds={"id": "number", "postcode": "number"}).columns
    ] == ["number"] * 4


def test_mixed_units_are_not_numeric(make_file):
    assert [c.kind for c in profile_source(make_file("a,b\n5 kg,5 kg\n700 g,7 kg\n")).columns] == [
        "text",
        "number",
    ]


def test_sentinel_error_offers_working_override(make_task, make_file):
    task, source = make_task(), make_file("temp,rpm,fault\n1,2,no\n2,2,yes\n-999,3,no\n1,4,no\n")
    task = replace(task, optional_columns=False)
    with pytest.raises(DataError, match="temp is '-999', which counts as missing") as refused:
        read_rows(task, source, {})
    words = shlex.split(str(refused.value.next))
    assert words[:4] == ["chinwag", "data", "map", "pumps"]
    mapping = parse_mapping(words[4:5], view_response(describe(b"", task)))
    assert read_rows(task, source, mapping).X[2, 0] == -999


def test_possible_serial_dates_are_reported(make_file):
    source = make_file("visit,salary\n46054,41000\n46057,43000\n46061,42500\n")
    assert profile_source(source).notes == (
        "visit is read as numbers, but may contain spreadsheet dates (46054 is 2026-02-01). If so: task new … --kind visit=date",
    )
    overridden = profile_source(source, kinds={"visit": "date"})
    assert (overridden.notes, overridden.columns[0].parts) == ((), ("weekday",))
