"""Tests that output files match the format of their input."""

import contextlib
import io
import zipfile

import pytest
from python_calamine import load_workbook

from peer.tabular.io.output_format import (
    OutputFormat,
    choose_output_format,
    infer_output_format,
    print_table,
    write_table,
)
from peer.tabular.io.table import read_table
from peer.tabular.profiling.number_format_inference import infer_column_formats


@pytest.mark.parametrize(
    ("content", "expected"),
    [
        (b"a;b\n1,5;x\n2,5;y\n", (";", ",", "utf-8")),
        (b"a;b\n1.5;x\n2.5;y\n", (";", ".", "utf-8")),
        (b"a;b\n1;x\n2;y\n", (";", ",", "utf-8")),
        (b"a,b\n1,x\n2,y\n", (",", ".", "utf-8")),
        (b'a,b\n"1,234.5",x\n"2,345.5",y\n', (",", ".", "utf-8")),
        (b"\xef\xbb\xbfa\tb\n1.5\tx\n2.5\ty\n", ("\t", ".", "utf-8-sig")),
        ("a\tb\n1.5\tx\n2.5\ty\n".encode("utf-16"), ("\t", ".", "utf-16")),
    ],
)
def test_output_format_matches_input(make_file, content, expected):
    found = infer_output_format(infer_column_formats(read_table(make_file(content))))
    assert (found.separator, found.decimal, found.encoding) == expected


def test_unencodable_text_falls_back_to_utf8(make_file):
    table = infer_column_formats(
        read_table(make_file("Größe;Straße\n1,5;Bäckerstraße\n2,5;Grüner Weg\n".encode("cp1252")))
    )
    assert infer_output_format(table, "groß").encoding == "cp1252"
    assert infer_output_format(table, "łódź").encoding == "utf-8-sig"


@pytest.mark.parametrize(
    ("cell", "expected"),
    [
        ("=1+1", "'=1+1"),
        ("@A1", "'@A1"),
        ("-5", "-5"),
        ("+2,5", "+2,5"),
        ("-2+3", "'-2+3"),
        ("a=b", "a=b"),
    ],
)
def test_formulas_are_escaped(cell, expected):
    assert OutputFormat(is_safe=True).text(cell) == expected
    assert OutputFormat().text(cell) == cell


@pytest.mark.parametrize(
    ("target", "form", "prefix"),
    [("o.csv", None, "'"), ("o.csv", "plain", ""), ("-", None, ""), ("-", "file", "'")],
)
def test_formulas_are_escaped_in_files_by_default(make_file, target, form, prefix):
    style = choose_output_format(
        infer_column_formats(read_table(make_file("a,b\n1,2\n"))), target, form
    )
    formulas, numbers = ["=1+1", "@A1", "-2+3", "-1x+NOW()"], ["-3", "-1,5", "-1e-05"]
    assert (
        list(map(style.text, formulas + numbers)) == [prefix + text for text in formulas] + numbers
    )


def test_workbook_output_has_numbers_and_text_but_no_formulas(make_file, tmp_path):
    table, target = (
        infer_column_formats(read_table(make_file("a;code\n1.234,5;007\n"))),
        str(tmp_path / "out.xlsx"),
    )
    row = ["1.234,5", "007", "=1+1", "0.75", "<r><f>1</f></r>"]
    style = choose_output_format(table, target, None)
    with open(target, "wb") as file:
        assert write_table(file, target, list("abcde"), [row], style) == 1
    sheet = load_workbook(target).get_sheet_by_index(0, load_merged_cells=False)
    assert sheet.to_python()[1][:4] == [1234.5, "007", "=1+1", 0.75]
    with zipfile.ZipFile(target) as archive:
        assert b"<f>" not in archive.read("xl/worksheets/sheet1.xml")


def test_standard_output_keeps_accents_in_an_ascii_locale(monkeypatch):
    monkeypatch.setattr("sys.stdout", stream := io.TextIOWrapper(io.BytesIO(), "ascii", "replace"))
    print_table(["Ort"], [["Zürich"]], OutputFormat())
    assert stream.buffer.getvalue() == "Ort\nZürich\n".encode()


def test_table_can_be_written_to_a_redirected_text_stream():
    with contextlib.redirect_stdout(io.StringIO()) as stream:
        print_table(["name"], [["Zoë"]], OutputFormat())
    assert stream.getvalue().split() == ["name", "Zoë"]
