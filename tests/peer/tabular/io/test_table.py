"""Tests for reading CSV files and rejecting unreadable ones with a one-line error."""

from __future__ import annotations

import codecs
import csv
import io
import os
import tracemalloc
from collections import Counter
from itertools import product
from pathlib import Path

import numpy as np
import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from peer.learning.errors import DataError
from peer.tabular.io.cells import fast_numbers
from peer.tabular.io.cells.fast_numbers import parse_plain_numbers
from peer.tabular.io.cells.number_formats import parse_floats
from peer.tabular.io.delimited import tokenizer
from peer.tabular.io.table import read_table


def rows(source: str) -> list[tuple[str, ...]]:
    return [
        row for block in read_table(source).blocks() for row in zip(*block.columns, strict=True)
    ]


def expect_error(source: str) -> DataError:
    with pytest.raises(DataError) as caught:
        rows(source)
    assert str(caught.value) == caught.value.sentence
    assert "\n" not in caught.value.sentence
    return caught.value


@pytest.mark.parametrize("separator", [",", ";", "\t", "|", "  "])
def test_delimiter_is_detected(make_file, separator):
    source = make_file("a|b|c\n1|2|3\n".replace("|", separator))
    assert read_table(source).names == ("a", "b", "c")
    assert rows(source) == [("1", "2", "3")]


def test_semicolon_wins_over_decimal_comma(make_file):
    source = make_file("a;b\n1,5;2,5\n3,25;4,0\n")
    assert read_table(source).has_decimal_comma
    assert rows(source) == [("1,5", "2,5"), ("3,25", "4,0")]
    assert parse_floats(["1,5", "-2,25", ""], True)[0][:2] == [1.5, -2.25]


def test_quoted_delimiter_does_not_split(make_file):
    assert rows(make_file('a,b\n"1;2;3",x\n"4;5;6","y,z"\n')) == [("1;2;3", "x"), ("4;5;6", "y,z")]


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_unicode_encodings_are_read_without_notes(make_file, encoding):
    source = make_file("Temp (°C),Ort\n1,Zürich\n".encode(encoding))
    assert read_table(source).names == ("Temp (°C)", "Ort")
    assert read_table(source).notes == ()
    assert rows(source) == [("1", "Zürich")]


def test_big_endian_utf16_is_read(make_file):
    assert rows(make_file(codecs.BOM_UTF16_BE + "a,b\n1,ü\n".encode("utf-16-be"))) == [("1", "ü")]


def test_late_non_utf8_byte_is_detected(make_file):
    source = make_file(b"a,b\n" + b"1,2\n" * 100_000 + b"3,\xfc\n")
    assert read_table(source).notes
    assert rows(source)[-1] == ("3", "ü")


def test_newline_styles_and_blank_lines_are_normalized(make_file):
    expected = [("1", "2"), ("3", "4")]
    for end in ("\n", "\r\n", "\r"):
        assert rows(make_file(end.join(["a,b", "1,2", "", " , ", "3,4"]))) == expected


def test_unnamed_column_gets_default_name(make_file):
    assert read_table(make_file(",a\n0,1\n")).names == ("column 1", "a")


def test_blocks_carry_line_numbers(make_file, monkeypatch):
    monkeypatch.setattr(tokenizer, "BLOCK_CHARACTERS", 1000)
    source = make_file("a,b\n" + "".join(f"{i},{i}\n" for i in range(2500)))
    blocks = list(read_table(source).blocks())
    assert len(blocks) > 20
    assert [line for b in blocks for line in b.lines] == list(range(2, 2502))
    assert [cell for b in blocks for cell in b.columns[0]] == list(map(str, range(2500)))


PIECES = [
    "1,2",
    "1,2",
    " x , y ",
    '"a,b",c',
    '"two\nlines",d',
    '"say ""so""",e',
    ",",
    "",
    "3,",
    "ü,1",
    "7,8,",
    '5" pipe,4',
]


@given(
    st.lists(st.sampled_from(PIECES), min_size=1),
    st.integers(1, 60),
    st.sampled_from(["\n", "\r\n", "\r"]),
)
@example(lines=["1,2", ",", " x , y ", "1,2", "1,2", "1,2"], characters=1, end="\n")
@example(lines=["1,2", ",", " x , y ", "1,2", "1,2", "1,2"], characters=60, end="\n")
@example(lines=[",", " x , y ", "7,8,", "7,8,"], characters=1, end="\n")
def test_rows_are_independent_of_block_size(tmp_path_factory, lines, characters, end):
    path = tmp_path_factory.mktemp("any") / "rows.csv"
    path.write_text("a,b\n0,0\n" + "\n".join(lines) + "\n", encoding="utf-8", newline=end)
    reader = csv.reader(["0,0\n", *io.StringIO("\n".join(lines) + "\n")])
    wanted = [
        (reader.line_num + 1, *map(str.strip, cells[:2]))
        for cells in reader
        if any(map(str.strip, cells))
    ]
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(tokenizer, "BLOCK_CHARACTERS", characters)
        blocks = list(read_table(str(path)).blocks())
    assert [row for b in blocks for row in zip(b.lines, *b.columns, strict=True)] == wanted


@pytest.mark.parametrize(
    ("content", "says"),
    [
        (b"", "is empty"),
        (b"\n\n  \n", "is empty"),
        (b"\x7fELF\0\0\0\0" * 10, "binary file"),
        (b"PK\x03\x04" + b"x" * 100, "a damaged workbook"),
        (b"PAR1" + b"x" * 100, "Parquet"),
        (b"a\n1\n2\n", "one column only"),
        (b"a,b\n", "no rows"),
        (b"column," * 200_000, "too many columns"),
        (b"1.5,2\n3,4\n", "no header"),
        (b"a,b\n1,2\n1,2,3\n", "Line 3 of rows.csv has 3 values"),
        (b"a,b\n1,2\n1\n", "Line 3 of rows.csv has 1 values"),
        (",".join(f"c{i}" for i in range(10_000)).encode() + b"\n", "10,000 columns"),
        (b'a,b\n"' + b"x" * 200_000, "no rows"),
        (b"a,b\n" + b"x" * (tokenizer.MAX_LINE_CHARACTERS + 1), "characters"),
        (codecs.BOM_UTF16_LE + b"a\0,\0b\0\n\0" + b"\x00\xd8" * 5, "cannot be decoded"),
    ],
)
def test_invalid_table_gives_one_line_error(make_file, content, says):
    assert says in expect_error(make_file(content)).sentence


def test_invalid_path_is_rejected(tmp_path: Path):
    assert "no file" in expect_error(str(tmp_path / "absent.csv")).sentence
    assert "folder" in expect_error(str(tmp_path)).sentence
    assert "cannot be read" in expect_error("a\0b").sentence
    assert "cannot be read" in expect_error(str(tmp_path / ("x" * 500))).sentence


@pytest.mark.skipif(not hasattr(os, "mkfifo"), reason="this system has no named pipes")
def test_named_pipe_is_rejected_without_blocking(tmp_path: Path):
    os.mkfifo(tmp_path / "pipe")
    assert "not a file" in expect_error(str(tmp_path / "pipe")).sentence


def test_unreadable_file_is_rejected(make_file, monkeypatch):
    source = make_file("a,b\n1,2\n")
    # File permissions do not restrict root.
    monkeypatch.setattr(os, "access", lambda path, mode: False)
    error = expect_error(source)
    assert "permission denied" in error.sentence
    assert error.next == f"chmod u+r {source}"


def test_oversized_file_is_rejected_without_reading(tmp_path: Path):
    path = tmp_path / "sparse.csv"
    with path.open("wb") as file:
        file.write(b"a,b\n1,2\n")
        file.truncate(2 * 1024**3)
    tracemalloc.start()
    try:
        assert "2,048 MiB" in expect_error(str(path)).sentence
        assert tracemalloc.get_traced_memory()[1] < 1024**2
    finally:
        tracemalloc.stop()


def test_preallocated_file_is_read_up_to_its_nul_bytes(tmp_path: Path):
    path = tmp_path / "sparse.csv"
    with path.open("wb") as file:
        file.write(b"a,b\n1,2\n")
        file.truncate(8 * 1024**2)
    assert rows(str(path)) == [("1", "2")]


def test_missing_markers_parse_as_nan():
    values, invalid = parse_floats(
        ["1", "", "NA", "nan", "NaN", "NULL", "null", "-", " 2".strip()], False
    )
    assert invalid == []
    assert [v for v in values if v == v] == [1.0, 2.0]


def test_invalid_number_indices_are_returned():
    values, invalid = parse_floats(["1", "x", "inf", "1e999", "", "1,5"], False)
    assert invalid == [1, 2, 3, 5]
    assert values[0] == 1.0


@given(st.lists(st.floats(allow_nan=False, allow_infinity=False)))
def test_floats_round_trip_with_either_decimal_separator(values):
    assert parse_floats([repr(v) for v in values], False) == (values, [])
    assert parse_floats([repr(v).replace(".", ",") for v in values], True) == (values, [])


@given(st.lists(st.text('",a ', max_size=9), min_size=1))
def test_fast_tokenizer_matches_csv_module(lines):
    text = "\n".join([*lines, ""])
    if (columns := tokenizer.split_plain_columns(text, ",", 2)) is not None:
        assert list(map(list, zip(*columns, strict=True))) == [
            [cell.strip() for cell in row] for row in csv.reader(io.StringIO(text))
        ]


@pytest.mark.parametrize("mark", [".", ","])
@given(
    numbers=st.lists(
        st.one_of(
            st.floats(allow_infinity=False),
            st.integers(-(10**18), 10**18),
            st.decimals(-999, 999, places=3),
        )
    )
)
def test_fast_parser_matches_float(mark, numbers):
    cells = ["" if n != n else str(n).replace(".", mark) for n in numbers]
    values = parse_plain_numbers(cells, mark)
    assert values is not None
    assert np.array_equal(values, np.array([float(n) for n in numbers]), equal_nan=True)


@pytest.mark.parametrize(
    "cell",
    [
        "01067",
        "12E4",
        "1_02",
        "1,5",
        "+5",
        ".5",
        "5.",
        "- 5",
        "NA",
        "x",
        "٣",
        "[1]",
        "1e999",
        "1 2",
        "true",
    ],
)
def test_fast_parser_rejects_ambiguous_cells(cell):
    assert parse_plain_numbers(["1", cell], ".") is None
    assert parse_plain_numbers(["1", "", cell], ".") is None


@given(st.binary(max_size=400))
def test_arbitrary_bytes_parse_or_raise_data_error(tmp_path_factory, content):
    path = tmp_path_factory.mktemp("any") / "rows.csv"
    path.write_bytes(content)
    message = ""
    try:
        rows(str(path))
    except DataError as error:
        message = error.sentence
    assert "\n" not in message


def test_array_parser_matches_the_json_parser_on_all_short_cells(monkeypatch):
    monkeypatch.setattr(fast_numbers, "MIN_VECTOR_CELLS", 1)
    short = ("".join(letters) for length in range(5) for letters in product("07.-", repeat=length))
    for cell in (*short, "1.2.3", "0.1234567890123", "-98765432.10987", "1e3", " a", "ü"):
        cells = [cell, "5", "", "5"]
        column = tokenizer.split_plain_columns("".join(f"{text};x\n" for text in cells), ";", 2)[0]
        np.testing.assert_equal(
            parse_plain_numbers(column, "."), parse_plain_numbers(cells, "."), cell
        )
        assert fast_numbers.count_cells(column) == Counter(map(str.strip, cells))


def test_layout_is_detected_again_only_after_a_change(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = tmp_path / "rows.csv"
    path.write_text("left,right\n1,2\n3,4\n")
    assert read_table(str(path)).names == ("left", "right")
    with monkeypatch.context() as patch:
        patch.delattr("peer.tabular.io.delimited.layout_detection._find_layout")
        assert rows(str(path)) == [("1", "2"), ("3", "4")]
    assert read_table(f"{path}#header=a,b").names == ("a", "b")
    path.write_text("west;east2\n1;2\n3;4\n")
    assert read_table(str(path)).names == ("west", "east2")
