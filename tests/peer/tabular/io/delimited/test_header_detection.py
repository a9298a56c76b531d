"""Tests for detecting delimiters, headers, preambles and footers."""

from __future__ import annotations

import pytest

from peer.learning.errors import DataError
from peer.tabular.io.table import Table, read_table
from peer.tabular.profiling.number_format_inference import infer_column_formats


def rows(table: Table) -> list[tuple[str, ...]]:
    return [row for block in table.blocks() for row in zip(*block.columns, strict=True)]


@pytest.mark.parametrize(
    ("content", "names", "first"),
    [
        ("Plot 3\na,b,c\n1,2,3\n4,5,6\n", ("a", "b", "c"), ("1", "2", "3")),
        (
            'Name,Otter\nAddress,"4 Lane, Nowhere"\n\na,b,c\n1,2,3\n4,5,6\n' + "7,8,9\n" * 9,
            ("a", "b", "c"),
            ("1", "2", "3"),
        ),
        (
            "PRM;Kind;Unit\n0001;Load;W\nTime;Value\n08:00;412\n08:30;398\n09:00;\n"
            + "09:30;1\n" * 9,
            ("Time", "Value"),
            ("08:00", "412"),
        ),
        (
            "day,sold,cost,sky\n,-,$,\nMo,3,2.5,sun\nTu,4,3.5,rain\nWe,2,1.5,sun\n",
            ("day", "sold", "cost", "sky"),
            ("Mo", "3", "2.5", "sun"),
        ),
        (
            "day,sold,cost\nMo,-,shut\nTu,4,3.5\nWe,2,1.5\nTh,2,1.5\n",
            ("day", "sold", "cost"),
            ("Mo", "-", "shut"),
        ),
        ("sep=;\na;b\n1,5;2,5\n", ("a", "b"), ("1,5", "2,5")),
        ("sep=,\na,b;c\n1,5\n", ("a", "b;c"), ("1", "5")),
        ("Temp, °C;Hum, %\n21,5;45,2\n21,7;45,0\n", ("Temp, °C", "Hum, %"), ("21,5", "45,2")),
        ("a,b,c\n1,x;y,2\n2,x;z,2\n3,x;z,2\n", ("a", "b", "c"), ("1", "x;y", "2")),
        (
            'mpg  year  origin\n18.0   70  "new  york"\n15.0   70  "usa"\n',
            ("mpg", "year", "origin"),
            ("18.0", "70", "new  york"),
        ),
        (
            ",Out,Out\nDate,Temp,Hum\nMo,2.1,89\nTu,1.9,90\nWe,---,90\n",
            ("Date", "Out Temp", "Out Hum"),
            ("Mo", "2.1", "89"),
        ),
        (
            "Visit,,Result,\nday,ward,age,ill\nMo,A,41,no\nTu,A,38,yes\nWe,B,55,no\n",
            ("day", "ward", "age", "ill"),
            ("Mo", "A", "41", "no"),
        ),
        (
            "time,force,spring\ns,N,\n0,0.5,A\n5,1.0,B\n9,1.0,B\n",
            ("time", "force", "spring"),
            ("0", "0.5", "A"),
        ),
        ("time,kind,a\n-,,-\n1,x,2\n3,y,4\n5,y,4\n", ("time", "kind", "a"), ("1", "x", "2")),
        ("1990,kind\n3,a\n4,b\n", ("1990", "kind"), ("3", "a")),
        ("0,1,target\n3,4,0\n5,2,1\n", ("0", "1", "target"), ("3", "4", "0")),
        (
            "dose,10,25,50\n1,0.5,0.7,0.9\n2,0.4,0.6,0.8\n",
            ("dose", "10", "25", "50"),
            ("1", "0.5", "0.7", "0.9"),
        ),
        (
            "land,1990,1991,1992\nA,1500,1400,1600\nB,3,1,2\n",
            ("land", "1990", "1991", "1992"),
            ("A", "1500", "1400", "1600"),
        ),
        ("n,low,high\n3,1,9\n4,2,8\n\nt,x,y\n" + "1,5,2\n" * 9, ("t", "x", "y"), ("1", "5", "2")),
        (
            "name,score\nOtter,absent\nHeron,3\nWren,4\nTeal,5\n",
            ("name", "score"),
            ("Otter", "absent"),
        ),
        ("# a model\n# x y\n1.5 2\n3 4\n", ("x", "y"), ("1.5", "2")),
        ('"How long\r\ndid you sleep?",b\n7,x\n', ("How long did you sleep?", "b"), ("7", "x")),
        ("a,b,a\n1,2,3\n", ("a", "b", "a (2)"), ("1", "2", "3")),
        ("state,a\nwarm,1\n12,2\nwarm,3\n9,2\n", ("state", "a"), ("warm", "1")),
    ],
)
def test_header_is_detected_below_preamble(make_file, content, names, first):
    table = read_table(make_file(content))
    assert table.names == names
    assert rows(table)[0] == first


def test_short_rows_trailing_delimiters_and_footers_are_tolerated(make_file):
    table = infer_column_formats(
        read_table(make_file("a,b,c\n1,2,3,\n4,5\n6,7,8,\nSource: a city\nLicence: open\n"))
    )
    assert rows(table) == [("1", "2", "3"), ("4", "5", ""), ("6", "7", "8")]
    assert table.notes == (
        "1 row shorter than the header: the absent cells count as missing.",
        "2 lines of text below the table skipped.",
    )


MARKS = "pupil,id,essay,quiz,total\n{}\nOtter,1,17,8,83\nHeron,2,12,,60\nFinch,3,19,10,97\nWren,4,15,7,73\n"


def test_points_possible_row_is_skipped(make_file):
    table = read_table(make_file(MARKS.format("Points Possible,,20,10,(read only)")))
    assert rows(table)[0][0] == "Otter"
    assert table.notes == ("The line under the header lists maximum scores and was skipped.",)


@pytest.mark.parametrize("row", ["Teal,5,20,10,(ill)", "Teal,,18,10,(ill)", "Teal,,20,10,99"])
def test_top_scoring_row_is_kept(make_file, row):
    assert rows(read_table(make_file(MARKS.format(row))))[0] == tuple(row.split(","))


def test_padded_title_and_footer_are_skipped(make_file):
    table = infer_column_formats(
        read_table(
            make_file("Club 2026;;\n;;\na;b;c\nA;4;31\nB;5;\nC;;\nD;7;41\n;;\nSource: a club;;\n")
        )
    )
    assert (table.names, rows(table)) == (
        ("a", "b", "c"),
        [("A", "4", "31"), ("B", "5", ""), ("C", "", ""), ("D", "7", "41")],
    )


@pytest.mark.parametrize("content", ["a,b,c\n1,2,3\nSource\n4,5,6\n", "a,b,c\n1,2,3\n4,5,6,7\n"])
def test_malformed_row_is_rejected(make_file, content):
    with pytest.raises(DataError, match="Line 3 of"):
        infer_column_formats(read_table(make_file(content)))


def test_second_table_is_rejected(make_file):
    with pytest.raises(DataError, match="holds another table from line 23 on") as refused:
        infer_column_formats(
            read_table(make_file("a,b\n" + "1,2\n" * 20 + "\nday,town,rain\nMo,Ulm,3\nTu,Ulm,4\n"))
        )
    assert refused.value.next == "save each table in a file of its own"


def test_totals_row_is_skipped(make_file):
    table = infer_column_formats(
        read_table(
            make_file(
                "month,members,income\nJan,120,310.50\nFeb,124,280\nMar,131,402.25\nTotal,375,992.75\n"
            )
        )
    )
    assert len(rows(table)) == 3
    assert table.notes == ("Line 5 is a totals row and was skipped.",)


@pytest.mark.parametrize(
    "content",
    [
        "a,b,same\n0,0,no\n0,1,yes\n1,0,yes\n1,1,no\n",
        "month,a,b\nJan,1,2\nFeb,1,2\nMar,1,2\nApr,3,7\n",
    ],
)
def test_row_resembling_totals_is_kept(make_file, content):
    assert len(rows(infer_column_formats(read_table(make_file(content))))) == 4


@pytest.mark.parametrize(
    ("content", "says"),
    [
        (
            "39, State-gov, 13, <=50K\n50, Private, 13, <=50K\n38, Private, 9, >50K\n",
            "looks like the rows below it",
        ),
        ('{"time":"08:00","a":1}\n{"time":"09:00","a":2}\n', "holds JSON"),
        ("<html><body><table>\n<tr><td>1,2</td></tr>\n", "web page"),
    ],
)
def test_headerless_and_non_tabular_files_are_rejected(make_file, content, says):
    with pytest.raises(DataError, match=says) as refused:
        read_table(make_file(content))
    assert refused.value.next


def test_header_option_selects_a_line_or_numbers_the_columns(make_file):
    source = make_file("Age in years,Pulse at rest\nage,pulse\n" + "41,70\n" * 3)
    assert read_table(source).notes[0].endswith("add --header 2.")
    assert read_table(f"{source}#header=2").names == ("age", "pulse")
    table = read_table(make_file("63,?,1\n41,250,0\n") + "#header=none")
    assert (table.names[0], rows(table)[0]) == ("column 1", ("63", "?", "1"))


def test_repeated_header_in_another_order_is_rejected(make_file):
    with pytest.raises(DataError, match="another table from line 4"):
        rows(read_table(make_file("a,b\n1,2\n1,2\nb,a\n2,1\n")))


CAST = "".join(f"{k * 0.25:9.3f}{9 + k % 7 / 10:9.3f}{31 + k % 5 / 10:9.3f}\n" for k in range(40))


@pytest.mark.parametrize(
    "marker", ["#", ";", ";;", "$", "--", "'", "REM", "#Fields:", "; Probe 7\n;"]
)
def test_marker_before_a_header_shifts_no_names(tmp_path, marker):
    (tmp_path / "cast.txt").write_text(f"{marker} pressure temp salinity\n{CAST}")
    assert read_table(tmp_path / "cast.txt").names == ("pressure", "temp", "salinity")


def test_instrument_notes_are_no_header(tmp_path):
    notes = (
        "* Probe file\n# nquan 3\n# name 1 = t: temperature, in situ [deg C]\n# ascii =\n*END*\n"
    )
    (tmp_path / "cast.cnv").write_text(notes + CAST)
    with pytest.raises(DataError, match="has no header"):
        read_table(tmp_path / "cast.cnv")
    table = read_table(f"{tmp_path}/cast.cnv#header=pressure,temp,salinity")
    assert table.names == ("pressure", "temp", "salinity")
    assert sum(len(block.lines) for block in table.blocks()) == 40
