"""Tests for reading workbook sheets. The visits files in workbooks/ hold the same cells, saved by
three programs.
"""

from __future__ import annotations

import os
import re
import sys
import zipfile
from collections.abc import Sequence
from pathlib import Path
from unittest.mock import Mock
from xml.sax.saxutils import escape, quoteattr

import pytest
import xlsxwriter

from peer.learning.errors import DataError
from peer.tabular.io.file_validation import join_sheet_source
from peer.tabular.io.table import read_table
from peer.tabular.loader import read_rows
from peer.tabular.profiling.dataset_profile import profile_source
from peer.text.install_advice import format_install_command

BOOKS = Path(__file__).parent / "workbooks"

PUMPS = [["temp", "rpm", "fault"], [61.5, 1480, "no"], [70.25, 1510, "yes"]]


def write_workbook(path: Path, *, dimension: str = "", **sheets: Sequence[Sequence[object]]) -> str:
    """Write a minimal XLSX file with the given sheets and return its path."""
    main = "http://schemas.openxmlformats.org/spreadsheetml/2006/main"
    kinds = "http://schemas.openxmlformats.org/officeDocument/2006/relationships"
    parts = [f"worksheets/sheet{i}.xml" for i in range(1, len(sheets) + 1)]
    names = "".join(
        f'<sheet name={quoteattr(name)} sheetId="{i}" r:id="r{i}"/>'
        for i, name in enumerate(sheets, 1)
    )
    with zipfile.ZipFile(path, "w") as archive:
        archive.writestr("_rels/.rels", _links(f"{kinds}/officeDocument", ["xl/workbook.xml"]))
        archive.writestr("xl/_rels/workbook.xml.rels", _links(f"{kinds}/worksheet", parts))
        archive.writestr(
            "xl/workbook.xml",
            f'<workbook xmlns="{main}" xmlns:r="{kinds}"><sheets>{names}</sheets></workbook>',
        )
        for part, rows in zip(parts, sheets.values(), strict=True):
            lines = "".join(f"<row>{''.join(map(_cell, cells))}</row>" for cells in rows)
            archive.writestr(
                f"xl/{part}",
                f'<worksheet xmlns="{main}">{dimension}<sheetData>{lines}</sheetData></worksheet>',
            )
    return str(path)


def _links(kind: str, targets: Sequence[str]) -> str:
    links = "".join(
        f'<Relationship Id="r{i}" Type="{kind}" Target="{target}"/>'
        for i, target in enumerate(targets, 1)
    )
    return f'<Relationships xmlns="http://schemas.openxmlformats.org/package/2006/relationships">{links}</Relationships>'


def _cell(value: object) -> str:
    return (
        f'<c t="inlineStr"><is><t>{escape(value)}</t></is></c>'
        if isinstance(value, str)
        else f"<c><v>{value}</v></c>"
    )


def rows(source: str) -> list[tuple[str, ...]]:
    return [
        row for block in read_table(source).blocks() for row in zip(*block.columns, strict=True)
    ]


@pytest.mark.parametrize("kind", ["xlsx", "xls", "ods"])
def test_all_workbook_formats_give_same_cells(kind):
    source = str(BOOKS / f"visits.{kind}")
    table = read_table(source)
    assert table.names == ("ward", "weight", "steps", "visited", "at", "wait", "seen", "note")
    assert table.notes == (
        f"The sheet Visits 2026 of visits.{kind} was read; --sheet NAME reads another: About.",
    )
    assert rows(source) == [
        ("Köln", "1.4760", "984", "2026-02-01", "18:05:00", "31:40:00", "TRUE", "a b c"),
        ("01067", "71.5", "12500000", "2026-02-28", "06:30:15", "00:05:00", "FALSE", '"no"'),
        ("", "0.3333333333333333", "-3", "2026-03-01 06:00:00", "00:00:01", "00:00:09", "TRUE", ""),
    ]


def test_workbook_numbers_are_unambiguous(tmp_path):
    source = write_workbook(
        tmp_path / "rows.xlsx", Data=[["a", "b"], [1.476, 1e-7], [984, 1e22], [12, 3.0]]
    )
    assert [(column.low, column.high) for column in profile_source(source).columns] == [
        (1.476, 984),
        (1e-7, 1e22),
    ]


@pytest.mark.parametrize("program", ["openpyxl", "xlsxwriter"])
def test_percentages_match_csv_export(program):
    source = str(BOOKS / f"shares-{program}.xlsx")
    assert rows(source) == [("0", "7%", "x"), ("1", "14%", "x"), ("2", "21%", "x")]
    assert profile_source(source).columns[1].high == 21


def test_source_suffix_selects_sheet(tmp_path, make_task):
    source = write_workbook(
        tmp_path / "rows.xlsx", Old=[["temp", "rpm", "fault"], [1, 2, "no"]], New=PUMPS
    )
    assert read_rows(make_task(), source, {}).X.tolist() == [[1, 2]]
    found = read_rows(make_task(), join_sheet_source(source, "New"), {}, is_growing=True)
    assert (found.X.tolist(), found.notes) == ([[61.5, 1480], [70.25, 1510]], ())
    assert join_sheet_source(join_sheet_source(source, "New"), "Old") == f"{source}#Old"
    assert join_sheet_source(source, None) == source
    with pytest.raises(DataError, match=r"rows\.xlsx has no sheet 'Newer'; it has Old, New\."):
        read_table(join_sheet_source(source, "Newer"))


def test_file_name_may_contain_hash(tmp_path, make_file):
    assert rows(make_file("a,b\n1,2\n", "run#7.csv")) == [("1", "2")]
    assert rows(write_workbook(tmp_path / "run#7.xlsx", Data=PUMPS, More=PUMPS[:2]) + "#More") == [
        ("61.5", "1480", "no")
    ]
    with pytest.raises(DataError, match=r"run#7\.csv is not a workbook, so it has no sheet 'x'\."):
        read_table(str(tmp_path / "run#7.csv#x"))
    with pytest.raises(DataError, match="There is no file"):
        read_table(str(tmp_path / "gone.xlsx#x"))


def test_changed_workbook_is_reloaded(tmp_path):
    source = write_workbook(tmp_path / "rows.xlsx", Data=PUMPS)
    assert len(rows(source)) == 2
    write_workbook(tmp_path / "rows.xlsx", Data=PUMPS[:2])
    os.utime(source, ns=(1, 1))
    assert len(rows(source)) == 1


def test_line_numbers_match_sheet_rows(tmp_path, make_task):
    source = write_workbook(tmp_path / "rows.xlsx", Data=[[], [], *PUMPS, [1, 2, "perhaps"]])
    with pytest.raises(DataError, match=r"[Ll]ine 6 of rows\.xlsx.*perhaps"):
        read_rows(make_task(), source, {})


def test_sheet_preamble_is_skipped(tmp_path):
    groups = ["place", "", "", "", "weather"]
    above = [["Pumps in winter"], ["written on", 46027], [], groups]
    table = [
        ["hall", "temp", "rpm", "load", "rain", "fault"],
        ["a", 61.5, 1480, 3, 0, "no"],
        ["b", 70.25, 1510, "", 2, "yes"],
        ["b", 7, 8, 9, 1, "no"],
    ]
    source = write_workbook(tmp_path / "rows.xlsx", Data=[*above, *table])
    assert read_table(source).names == tuple(table[0])
    assert rows(source)[1] == ("b", "70.25", "1510", "", "2", "yes")


@pytest.mark.parametrize(
    ("make", "says"),
    [
        (
            lambda path: path.write_bytes((BOOKS / "locked.xlsx").read_bytes()),
            r"rows\.xlsx has a password\.",
        ),
        (
            lambda path: path.write_bytes((BOOKS / "visits.xlsx").read_bytes()[:3000]),
            "a damaged workbook or an unsupported archive",
        ),
        (
            lambda path: path.write_bytes((BOOKS / "visits.xls").read_bytes()[:3000]),
            "a damaged workbook",
        ),
        (
            lambda path: path.write_bytes(b"PK\x03\x04" + bytes(999)),
            "a damaged workbook or an unsupported archive",
        ),
        (lambda path: write_workbook(path, Data=[["a note"], ["another"]]), "has one column only"),
        (lambda path: path.write_text("<html><table><tr><td>1</td></tr></table>"), "is a web page"),
        (lambda path: path.write_bytes(b"PAR1" + bytes(99)), "a Parquet file"),
    ],
)
def test_unreadable_workbook_raises_data_error(tmp_path, make, says):
    make(tmp_path / "rows.xlsx")
    with pytest.raises(DataError, match=says) as caught:
        read_table(str(tmp_path / "rows.xlsx"))
    assert caught.value.next or "one column" in says


def test_missing_calamine_gives_install_hint(tmp_path, monkeypatch):
    monkeypatch.setitem(sys.modules, "python_calamine", None)
    with pytest.raises(DataError, match=r"rows\.xlsx is a workbook") as caught:
        read_table(write_workbook(tmp_path / "rows.xlsx", Data=PUMPS))
    assert caught.value.next == format_install_command("python-calamine")


@pytest.mark.slow
def test_cell_formats_apply_to_their_own_cell_and_sheet(tmp_path):
    with xlsxwriter.Workbook(path := str(tmp_path / "rows.xlsx")) as book:
        literal, percent, duration = (
            book.add_format({"num_format": code}) for code in ('0"%"', "0%", "[h]:mm:ss")
        )
        sheet = book.add_worksheet()
        sheet.write_row("B3", ["literal", "mixed", "delay"])
        sheet.write_column("B4", [45, 84], literal)
        sheet.write("C4", 12)
        sheet.write("C5", 0.5, percent)
        sheet.write_column("D4", [-1 / 48, 1 / 48], duration)
        far = book.add_worksheet()
        far.write("A1", "note")
        far.write_blank("Z1048576", None, percent)
    assert rows(path) == [("45", "12", "-00:30:00"), ("84", "50%", "00:30:00")]
    assert profile_source(path).columns[2].low == -1800


def test_ods_percentages_match_csv_export(tmp_path):
    with (
        zipfile.ZipFile(BOOKS / "visits.ods") as original,
        zipfile.ZipFile(path := tmp_path / "rows.ods", "w") as changed,
    ):
        for name in original.namelist():
            content = re.sub(
                rb'<[^<]*value="71.5"[^>]*>',
                lambda tag: tag[0].replace(b'"float"', b'"percentage"'),
                original.read(name),
            )
            changed.writestr(name, content)
    assert [row[1] for row in rows(str(path))][:2] == ["1.4760", "7150%"]


def test_xls_percentages_match_csv_export():
    """The table starts at B2, and its columns have the formats 0%, 0.0% and 0"%", of which the last
    does not scale.
    """
    assert rows(f"{BOOKS / 'shares.xls'}#Shares") == [("7%", "12.5%", "1"), ("14%", "25%", "2")]


def test_unreadable_xls_formats_are_reported(tmp_path, monkeypatch):
    monkeypatch.setattr("xlrd.open_workbook", Mock(side_effect=IndexError))
    (path := tmp_path / "shares.xls").write_bytes((BOOKS / "shares.xls").read_bytes())
    assert rows(str(path))[0] == ("0.07", "0.125", "1")
    assert "85% is 0.85" in read_table(str(path)).notes[-1]
