"""Tests that archives, databases, folders and typed files give the same rows as a CSV file."""

from __future__ import annotations

import gzip
import sqlite3
import sys
import zipfile
from contextlib import closing

import numpy as np
import pytest

from peer.learning.errors import DataError
from peer.tabular.io.formats import conversion_to_csv, structured_file_readers
from peer.tabular.io.source_spec import stat_source
from peer.tabular.io.table import read_table
from peer.tabular.loader import read_rows
from peer.text.install_advice import format_install_command

CSV = "temp,rpm,fault\n1.476,984,no\n,1500,yes\n"
JSON_LINES = '{"temp": 1.476, "rpm": 984, "fault": "no"}\n{"temp": 2, "rp\n{"fault": "yes", "rpm": 1500, "site": {"id": 1}}\n'
COLUMNS = {"temp": [1.476, None], "rpm": [984, 1500], "fault": ["no", "yes"]}


@pytest.fixture
def check(make_task):
    def check(source):
        rows = read_rows(make_task(gappy=["temp"]), str(source), {})
        np.testing.assert_array_equal(
            np.column_stack([rows.X, rows.y]), [[1.476, 984, 0], [np.nan, 1500, 1]]
        )
        return " ".join(rows.notes)

    return check


@pytest.mark.parametrize("pack", [bytes, gzip.compress])
def test_json_lines_skip_a_damaged_line(make_file, check, pack):
    source = make_file(pack(JSON_LINES.encode()), "rows.log")
    assert "starting at line 2" in check(source)
    assert read_table(source).names[-1] == "site.id"


@pytest.mark.parametrize("layout", ["{0}\n{0}\n", "[{0}, {0}]"])
def test_deeply_nested_json_is_refused_for_its_nesting(make_file, layout):
    record = '{"a": ' * 1100 + "1" + "}" * 1100
    with pytest.raises(DataError, match="nested too deeply"):
        read_table(make_file(layout.format(record), "rows.json"))


def test_truncated_gzip_keeps_complete_lines(make_file, check):
    assert "truncated" in check(
        make_file(gzip.compress(f"{CSV}3,4,yes\n".encode(), 0)[:-11], "rows.csv.gz")
    )


def test_lone_archive_member_needs_no_extension(tmp_path, check):
    with zipfile.ZipFile(tmp_path / "rows.zip", "w") as archive:
        archive.writestr("rows", CSV)
        archive.writestr("__MACOSX/._rows", "metadata")
    check(tmp_path / "rows.zip")


def test_unpacked_size_is_limited(make_file, monkeypatch):
    monkeypatch.setattr(conversion_to_csv, "MAX_FILE_BYTES", 2**20)
    with pytest.raises(DataError, match="more than 1 MiB"):
        read_table(make_file(gzip.compress(CSV.encode() * 50_000), "rows.gz"))


def test_zip_with_several_tables_needs_a_choice(tmp_path, check):
    with zipfile.ZipFile(path := tmp_path / "export.zip", "w") as archive:
        for name in ("README.txt", "data/a.csv", "b.csv", "__MACOSX/._b.csv"):
            archive.writestr(name, CSV)
    with pytest.raises(DataError, match=r"several data files: data/a\.csv, b\.csv\.$"):
        check(path)
    check(f"{path}#data/a.csv")


def test_sqlite_is_read_unchanged_and_follows_its_log(tmp_path, check):
    with closing(sqlite3.connect(path := tmp_path / "what?.db", isolation_level=None)) as database:
        database.executescript(
            "PRAGMA journal_mode=WAL; CREATE TABLE [a\"b] (temp, rpm, fault); INSERT INTO [a\"b] VALUES (1.476, 984, 'no')"
        )
        before, content = stat_source(str(path)), path.read_bytes()
        assert read_table(str(path)).names == tuple(COLUMNS)
        database.execute("INSERT INTO [a\"b] VALUES (NULL, 1500, 'yes')")
        check(path)
        assert stat_source(str(path)) != before
        assert path.read_bytes() == content


@pytest.mark.parametrize("pattern", ["", "day*.csv"])
def test_daily_files_are_joined_by_column_name(tmp_path, make_file, check, pattern):
    make_file("temp,rpm,fault\n1.476,984,no\n", "day9.csv")
    make_file("fault,rpm\nyes,1500\n", "day10.csv")
    make_file("temp,rpm,fault\n", "day11.csv")
    make_file("About these files", "README.txt")
    assert "Some files lack temp" in check(tmp_path / pattern)
    make_file("temp,rpm,fault\n1,2,perhaps\n", "day11.csv")
    with pytest.raises(DataError, match=r"Line 2 of day11\.csv"):
        check(tmp_path / pattern)
    make_file("name,age\nOtter,3\n", "day11.csv")
    with pytest.raises(DataError, match="have different columns"):
        check(tmp_path / pattern)


@pytest.mark.slow
def test_parquet_is_read(tmp_path, check):
    import pandas as pd

    pd.DataFrame(COLUMNS).astype({"temp": "float32", "fault": "category"}).to_parquet(
        tmp_path / "rows.parquet"
    )
    check(tmp_path / "rows.parquet")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("kind", "missing", "options"),
    [
        ("sav", 42.0, {"missing_ranges": {"temp": [42.0]}}),
        ("dta", "a", {"missing_user_values": {"temp": ["a"]}}),
        ("xport", None, {}),
    ],
)
def test_declared_missing_values_are_missing(tmp_path, check, monkeypatch, kind, missing, options):
    import pandas as pd
    import pyreadstat

    monkeypatch.setattr(structured_file_readers, "BATCH_CELLS", 1)
    getattr(pyreadstat, f"write_{kind}")(
        pd.DataFrame(COLUMNS | {"temp": [1.476, missing]}), str(tmp_path / "rows"), **options
    )
    check(tmp_path / "rows")


@pytest.mark.parametrize(("start", "package"), [(b"PAR1\x15", "pyarrow"), (b"$FL2", "pyreadstat")])
def test_absent_extra_names_its_package(make_file, monkeypatch, start, package):
    monkeypatch.setitem(sys.modules, package, None)
    with pytest.raises(DataError) as caught:
        read_table(make_file(start, "rows"))
    assert caught.value.next == format_install_command(package)
