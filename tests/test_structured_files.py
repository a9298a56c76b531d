"""Values and size limits of workbooks, databases, Parquet and Stata files."""

import sqlite3
from contextlib import closing

import numpy as np
import pandas as pd
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
import xlsxwriter

from peer.learning.errors import DataError
from peer.tabular.io.formats import structured_file_readers
from peer.tabular.io.table import read_table


def read_columns(path):
    return [list(cells) for cells in next(read_table(str(path)).blocks()).columns]


def test_stata_floats_and_months_keep_their_meaning(tmp_path):
    frame = pd.DataFrame(
        {
            "hba1c": np.array([5.7, np.nan], np.float32),
            "month": pd.to_datetime(["2024-03-01", "1959-12-01"]),
        }
    )
    frame.to_stata(tmp_path / "rows.dta", write_index=False, convert_dates={"month": "tm"})
    assert read_columns(tmp_path / "rows.dta") == [["5.7", ""], ["2024-03-01", "1959-12-01"]]


def test_parquet_text_without_an_annotation_is_decoded(tmp_path):
    pq.write_table(
        pa.table({"ward": [b"ICU", b"\xff\x00"], "age": [1, 2]}), tmp_path / "rows.parquet"
    )
    assert read_columns(tmp_path / "rows.parquet")[0] == ["ICU", ""]


def test_a_parquet_date_beyond_the_calendar_names_its_column(tmp_path):
    pq.write_table(
        pa.table({"until": pa.array([4_000_000], pa.date32()), "age": [1]}),
        tmp_path / "rows.parquet",
    )
    with pytest.raises(DataError, match=r"until in rows\.parquet has a date outside"):
        read_table(str(tmp_path / "rows.parquet"))


def test_a_parquet_file_that_expands_past_the_limit_is_refused(tmp_path):
    texts = pa.DictionaryArray.from_arrays(np.zeros(100_000, np.int32), ["x" * 32_000])
    pq.write_table(
        pa.table({"text": texts, "age": np.zeros(100_000)}),
        tmp_path / "rows.parquet",
        store_schema=False,
    )
    with pytest.raises(DataError, match="more than 256 MiB"):
        read_table(str(tmp_path / "rows.parquet"))


def test_reading_a_closed_database_with_a_log_creates_no_files(tmp_path):
    with closing(sqlite3.connect(tmp_path / "log.db")) as database:
        database.executescript(
            "PRAGMA journal_mode = wal; CREATE TABLE t (a, b); INSERT INTO t VALUES (1, 2)"
        )
    assert read_columns(tmp_path / "log.db") == [["1"], ["2"]]
    assert [path.name for path in tmp_path.iterdir()] == ["log.db"]


def test_an_endless_view_is_refused(tmp_path, monkeypatch):
    monkeypatch.setattr(structured_file_readers, "MAX_VIEW_CPU_S", 0.05)
    with closing(sqlite3.connect(tmp_path / "log.db")) as database:
        database.execute(
            "CREATE VIEW v AS WITH RECURSIVE r(a) AS (SELECT 1 UNION ALL SELECT a + 1 FROM r) SELECT a, 2 AS b FROM r"
        )
    with pytest.raises(DataError, match="does not end"):
        read_table(str(tmp_path / "log.db"))


def write_workbook(path, fill):
    with xlsxwriter.Workbook(path) as book:
        sheet = book.add_worksheet()
        for row, cells in enumerate([("a", "b"), (1, 2), (3, 4)]):
            sheet.write_row(row, 0, cells)
        fill(book, sheet)
    return path


def test_a_stray_cell_is_named_and_a_formatted_one_is_ignored(tmp_path):
    with pytest.raises(DataError, match="cell C100000"):
        read_columns(
            write_workbook(tmp_path / "stray.xlsx", lambda _, sheet: sheet.write("C100000", " "))
        )
    bold = write_workbook(
        tmp_path / "bold.xlsx",
        lambda book, sheet: sheet.write_blank("Z100000", None, book.add_format({"bold": 1})),
    )
    assert read_columns(bold) == [["1", "3"], ["2", "4"]]


def test_a_workbook_that_expands_past_the_limit_is_refused(tmp_path):
    path = write_workbook(
        tmp_path / "book.xlsx", lambda _, sheet: sheet.write_column(3, 1, ["x" * 32_000] * 9000)
    )
    with pytest.raises(DataError, match="more than 256 MiB"):
        read_table(str(path))
