"""Tests of codes that resemble quantities, and of lines that resemble rows or damage."""

import pytest

from peer.learning.errors import DataError
from peer.tabular.io.table import read_table
from peer.tabular.profiling.dataset_profile import profile_source

pytestmark = pytest.mark.slow_file


@pytest.mark.parametrize(
    ("cell", "holds"),
    [
        ("12AB", "category"),
        ("9{}PP_X", "category"),
        ("12kg", "number"),
        ("1{}tabs", "number"),
        ("12 tabs", "number"),
        ("$12", "number"),
    ],
)
def test_suffix_of_a_code_is_not_a_unit(make_file, cell, holds):
    source = make_file(
        "dose,device\n" + "".join(f"{k}.5,{cell.format(k % 3)}\n" for k in range(30))
    )
    assert profile_source(source).columns[1].holds == holds


def test_continuation_lines_are_not_rows(make_file):
    rows = "".join(f"2026-03-{k},Purchase,{k}.5,7\n,shop number {k}\n" for k in range(10, 20))
    report = profile_source(make_file("day,text,amount,fee\n" + rows))
    assert report.rows == 10
    assert "10 lines of text between the rows skipped" in " ".join(report.notes)


@pytest.mark.parametrize(("last", "count"), [("4.5,7,3", 11), ("4.5,7", 10)])
def test_unterminated_line_is_complete_if_other_rows_are_as_short(make_file, last, count):
    assert (
        profile_source(make_file("dose,age,visits,remark\n" + "1.5,8,2\n" * 10 + last)).rows
        == count
    )


@pytest.mark.parametrize(("empty", "is_reported"), [({0, 1, 2}, True), ({0, 1, 9}, False)])
def test_leading_rows_without_a_timestamp_are_reported(make_file, empty, is_reported):
    rows = "".join(f"{90 + k},{'' if k in empty else f'2026-03-01 08:{k:02}'}\n" for k in range(30))
    assert (
        "rows have no time" in " ".join(profile_source(make_file("glucose,time\n" + rows)).problems)
    ) == is_reported


def test_group_averages_are_reported(make_file):
    rows = "".join(f"first,{f'A{k}' if k % 9 else 'Average'},{k}.5\n" for k in range(18))
    assert "Rows whose well is 'Average'" in " ".join(
        profile_source(make_file("run,well,level\n" + rows)).problems
    )


def test_quoted_line_break_does_not_start_a_section(make_file):
    assert profile_source(make_file("a,b\n0,0\n" + '"two\nlines",d\n' * 2 + "1,2\n" * 2)).rows == 5


DAYS = "".join(f"2026-03-{k},{k}.5,{k % 7}\n" for k in range(10, 30))
HEADER = "day,dose,visits\n"


@pytest.mark.parametrize(
    ("content", "count", "says"),
    [
        (
            "n,low,high\n1,5,2\n4,2,8\n\nday,x,y\n" + "1,5,2\n" * 9,
            9,
            "Line 2 looks like data but was skipped",
        ),
        ("day,b\n0,0\n1,2\n\nx,y\n" + "1,2\n" * 3, 6, "Line 5 has only text but was read as a row"),
        ("Mo,3\nday,dose,remark\n" + "Tu,4,late\n" * 9 + "Mo,5,\n", 10, "below 1 other line"),
        (HEADER + DAYS + "Total for March,400,60\n" + DAYS, 40, "Line 22 is a totals row"),
        (HEADER + (DAYS + "Subtotal,400,60\n") * 2, 40, "The same applies to 1 more"),
        (HEADER + DAYS + "North ward,,\n" + DAYS, 40, "1 line of text between the rows"),
        (HEADER + DAYS + "signature\n" * 600, 20, "600 lines of text below"),
        (HEADER + (DAYS + "Start\n") * 9, 180, "lines of text between the rows"),
        (
            HEADER + "Mo,1.5,2\n" * 9 + "Mean,1.5,2\nSD,0,0\nN,9,9\n",
            9,
            "The same applies to 2 more",
        ),
        (
            HEADER + "Mo,1.5,2\n" * 9 + "SD,1,2\nTotal: all wards,7,7\n",
            10,
            "Line 12 is a totals row",
        ),
        ("#group,yes,no\n#kind,real,long\n" + HEADER + DAYS, 20, "below 2 other lines"),
        (HEADER + "10d,8n,8n\n" + DAYS, 20, "Line 2 describes the columns"),
        (HEADER + ",mg,\n2026-03-10,1.5,2\n", 1, "holds units"),
        (HEADER + DAYS + "pending,1.5,2\n" * 5, 25, "'pending' is not a date"),
        (
            "maker,town,country\nserial,41,\nrate,60,\nheight,2,\n" + HEADER + DAYS,
            20,
            "below 4 other lines",
        ),
    ],
    ids=lambda value: str(value)[-30:],
)
def test_data_rows_are_kept_and_other_lines_are_reported(make_file, content, count, says):
    report = profile_source(make_file(content))
    assert (report.columns[0].name, report.rows) == ("day", count)
    assert says in " ".join(report.notes)


@pytest.mark.parametrize(
    "preamble", ["Mode:,fast,slow\nGain:,1,2\n", "The readings of this device follow\n"]
)
def test_metadata_is_not_taken_for_a_header(make_file, preamble):
    source = make_file((preamble + DAYS).replace(",", "\t"))
    with pytest.raises(DataError, match="has no header"):
        profile_source(source)
    assert profile_source(f"{source}#header=none").rows == 20


def test_rows_with_another_delimiter_are_not_dropped_as_a_footer(make_file):
    with pytest.raises(DataError, match="another delimiter from line 42"):
        profile_source(make_file(HEADER + DAYS * 2 + DAYS.replace(",", ";")))


def test_delimiter_directive_is_not_a_row_of_a_headerless_file(make_file):
    assert profile_source(make_file("sep=,\n1,2\n3,4\n") + "#header=none").rows == 2


@pytest.mark.parametrize(
    ("form", "high"),
    [
        ("R$ 1.234,{}", 1234.9),
        ("kr 12,{}", 12.9),
        ("1,23,45{}", 123459),
        ("$  (1{}.50)", -10.5),
        ("$ -", 0),
    ],
)
def test_regional_number_formats_are_parsed(make_file, form, high):
    assert (
        profile_source(
            make_file("ward;cost\n" + "".join(f"A;{form.format(k)}\n" for k in range(10)))
        )
        .columns[1]
        .high
        == high
    )


@pytest.mark.parametrize("limit", [">=90", "≥ 90"])
def test_inclusive_limit_counts_as_its_number(make_file, limit):
    assert profile_source(make_file(f"ward,egfr\nA,61\nA,72\nB,{limit}\n")).columns[1].high == 90


def test_records_inside_a_json_object_are_read(tmp_path):
    (path := tmp_path / "rows.json").write_text(
        '{"page": 1, "result": {"rows": [{"a": 1, "b": 2}, {"a": 3, "b": 4}]}}'
    )
    assert [(column.name, column.high) for column in profile_source(str(path)).columns] == [
        ("a", 3),
        ("b", 4),
    ]


def test_header_with_too_few_names_is_explained(make_file):
    with pytest.raises(DataError, match="line 1 has 3 cells, but the rows have 5"):
        profile_source(make_file(HEADER + "1,5,2,4,3\n" * 9))


def test_header_may_start_with_a_key(make_file):
    assert profile_source(
        make_file("Titles:,a,b,c,d\nUnits:,kg,,,\n" + "08:00,5,2,4,3\n" * 9)
    ).units == {"a": "kg"}


@pytest.mark.parametrize(
    ("cell", "high"),
    [
        ("99 H", 99),
        ("99.5H", 99.5),
        ("99*", 99),
        ("99#", 99),
        ("99†", 99),
        ("99 p", 99),
        ("99b", 99),
        ("99 lb", None),
    ],
)
def test_flagged_results_keep_their_values(make_file, cell, high):
    report = profile_source(
        make_file("ward,level\n" + "".join(f"A,{cell}\nB,{k}\n" for k in range(80, 98)))
    )
    assert (report.rows, report.columns[1].high) == (36, high)
    assert ("without its flag (18 cells)" in " ".join(report.notes)) == bool(high)


@pytest.mark.parametrize("last", ["X17,ICU,open,\n", "above max,ICU,closed,3\n"])
def test_row_with_text_in_a_numeric_first_column_is_kept(make_file, last):
    assert (
        profile_source(make_file("case,ward,state,days\n" + "17,ICU,closed,4\n" * 9 + last)).rows
        == 10
    )


def test_mistyped_target_gets_a_suggestion(make_file):
    with pytest.raises(DataError, match="Did you mean 'visits'"):
        profile_source(make_file(HEADER + DAYS), "vists")


@pytest.mark.parametrize("n_wrapped", [1, 3])
@pytest.mark.parametrize(
    ("header", "row", "wrapped"),
    [
        ("age remark     kg\n--- ---------- ----\n", " 41 seen at    70.5\n", "    the clinic\n"),
        (
            " age | remark  | kg\n-----+---------+-----\n",
            "  41 | seen at+| 70.5\n",
            "     | home    |\n",
        ),
        (
            "+---+------+----+\n|age|remark|kg  |\n+---+------+----+\n",
            "| 41|seen  |70.5|\n",
            "|   |today |    |\n",
        ),
    ],
    ids=["fixed width", "psql", "boxed"],
)
def test_wrapped_text_in_a_report_is_skipped(make_file, header, row, wrapped, n_wrapped):
    report = profile_source(make_file(header + (row + wrapped * n_wrapped) * 10))
    assert report.rows == 10
    assert [(c.name, c.high, c.missing) for c in report.columns if c.high] == [
        ("age", 41, 0),
        ("kg", 70.5, 0),
    ]
    assert f"{10 * n_wrapped} lines of text wrapped" in " ".join(report.notes)


@pytest.mark.parametrize("n_above", [5, 400])
@pytest.mark.parametrize(
    ("line", "is_reported"),
    [
        (",,at home,", True),
        (" , ,at home, ", True),
        ("east,,,", True),
        ("A,,seen,", False),
        (",41,,", False),
    ],
)
def test_row_with_only_a_text_cell_is_kept_and_reported(make_file, n_above, line, is_reported):
    row = "A,41,seen,70.5\n"
    report = profile_source(make_file(f"ward,age,remark,kg\n{row * n_above}{line}\n{row}"))
    assert report.rows == n_above + 2
    assert (
        any(
            note.startswith(f"Line {n_above + 2} ") and "except for text" in note
            for note in report.notes
        )
        == is_reported
    )


@pytest.mark.parametrize("separator", "~^\x1f\x01")
@pytest.mark.parametrize(
    "row", [("A", "41", "70.5"), ("day care, east", "", "70,5"), ("A", "old", "heavy")]
)
def test_rare_delimiters_are_detected(make_file, separator, row):
    names = ("ward", "age", "weight, kg")
    table = read_table(
        make_file("".join(separator.join(cells) + "\n" for cells in [names, *[row] * 9]))
    )
    assert table.names == names
    assert list(zip(*next(table.blocks()).columns, strict=True)) == [row] * 9


@pytest.mark.parametrize(
    ("header", "row"),
    [
        ("last^first,age", "Teal^Ann,41"),
        ("count,from~to", "3,10~20"),
        ("ward,a~b~c,age", "A,1~2~3,41"),
        ("a~b,c", "x~y,z"),
    ],
)
def test_rare_delimiter_inside_cells_does_not_split_them(make_file, header, row):
    assert read_table(make_file(f"{header}\n" + f"{row}\n" * 9)).names == tuple(header.split(","))


@pytest.mark.parametrize("second", ["Unit", "Unit.1"])
def test_repeated_unit_columns_describe_their_neighbours(make_file, second):
    source = make_file(f"water,Unit,methane,{second}\n" + "0.5,vol-%,1.9,ppm\n" * 9)
    assert profile_source(source).units == {"water": "vol-%", "methane": "ppm"}


def test_unit_column_does_not_override_the_name_of_the_next_column(make_file):
    assert profile_source(
        make_file("level,Unit,volume (ml)\n" + "too low,ng/mL,2\n" * 9)
    ).units == {"volume (ml)": "ml"}


@pytest.mark.parametrize(("text", "is_reported"), [("yes", False), ("at home", True)])
def test_lone_cell_of_two_columns_is_reported_only_if_it_is_a_phrase(make_file, text, is_reported):
    assert (
        bool(profile_source(make_file("age,seen\n" + "41,yes\n" * 9 + f",{text}\n")).notes)
        == is_reported
    )


def test_legend_in_a_unit_row_is_not_a_unit(make_file):
    assert profile_source(make_file(HEADER + ",mg,(1=first)\n" + DAYS)).units == {"dose": "mg"}


@pytest.mark.parametrize(("unit", "high"), [("min", 510), ("[mm:ss]", 510), ("hh:mm", None)])
def test_unit_row_distinguishes_durations_from_clock_times(make_file, unit, high):
    source = make_file(f"time,load\n{unit},W\n" + "".join(f"0{k}:30,{k}5\n" for k in range(1, 9)))
    assert profile_source(source).columns[0].high == high


def test_identifier_with_a_leading_number_is_not_a_quantity(make_file):
    assert profile_source(make_file("ph,Tank ID\n" + "7.1,2L flask\n7.2,5L flask\n" * 9)).columns[
        1
    ].texts == ("2L flask", "5L flask")


def write_groups(n_rows: int, total: str) -> str:
    rows = "".join(f",{{0}},cause {k},{k % 9 + 1}\n" for k in range(n_rows))
    return "note,region,cause,cases\n" + "".join(
        (rows + total).format(region) for region in ("north", "south", "east")
    )


@pytest.mark.parametrize("n_rows", [10, 200])
def test_subtotals_marked_in_a_column_of_their_own_are_skipped(make_file, n_rows):
    report = profile_source(
        make_file(write_groups(n_rows, "Total,{0},,900\n") + ",west,cause 1,1\n")
    )
    assert (report.rows, report.columns[3].high) == (3 * n_rows + 1, 9)
    assert (
        f"Line {n_rows + 2} is a totals row and was skipped. The same applies to 2 more."
        in report.notes
    )


@pytest.mark.parametrize(
    ("n_rows", "total"),
    [(10, "Total,{0},cause 1,900\n"), (400, "Total,{0},,900\n")],
    ids=["complete", "late"],
)
def test_doubtful_subtotals_are_kept_with_a_warning(make_file, n_rows, total):
    report = profile_source(make_file(write_groups(n_rows, total) + ",west,cause 1,1\n"))
    assert report.rows == 3 * n_rows + 4
    assert "Rows whose note is 'Total'" in " ".join(report.problems)


def test_footnote_that_mentions_a_total_is_not_a_totals_row(make_file):
    report = profile_source(make_file(HEADER + DAYS + "\ndose: the total of all tablets\n"))
    assert report.notes == ("1 line of text below the table skipped.",)


ANSWERS = "".join(
    f"{700 + 3 * k},2026-03-{10 + k},{'good' if k % 2 else 'poor'},{'Bus' * (k % 2)},{'Car' * (k > 9)}\n"
    for k in range(20)
)


@pytest.mark.parametrize(
    ("header", "names"),
    [
        (
            "id,day,Rating,Travel,\n,,Response,Bus,Other\n",
            ("Rating Response", "Travel Bus", "Other"),
        ),
        ("id,day,Rating,By bus,By car\n,,Response,Response,Car\n", ("Rating", "By bus", "By car")),
    ],
)
def test_answer_options_under_the_header_are_not_a_row(make_file, header, names):
    report = profile_source(make_file(header + ANSWERS))
    assert (report.rows, tuple(column.name for column in report.columns), report.units) == (
        20,
        ("id", "day", *names),
        {},
    )


@pytest.mark.parametrize(
    "first",
    [",,good,Bus,Car", "699,,fair,Tram,Taxi", ",2026-03-09,fair,Tram,Taxi", ",,fair,Bus,Car"],
)
def test_incomplete_first_response_does_not_become_column_names(make_file, first):
    report = profile_source(make_file(f"id,day,Rating,Travel,\n{first}\n{ANSWERS}"))
    assert (report.rows, report.columns[2].name) == (21, "Rating")
    assert (
        "Line 2 of rows.csv is empty except for text" in " ".join(report.notes)
    ) == first.startswith(",,")


MONTHS = "".join(f"  2025  {k:3}  {k + 10:4}.5  {3 * k:4}.2\n" for k in range(1, 13))


@pytest.mark.parametrize(
    ("header", "units"),
    [
        (
            "  year  mon    warm    rain\n               degC      mm\n",
            {"warm": "°C", "rain": "mm"},
        ),
        ("Hill station\n\n  year  mon    warm    rain\n               degC\n", {"warm": "°C"}),
        ("year mon warm rain\ndegC mm\n", {}),
    ],
)
def test_short_unit_row_is_aligned_by_position(make_file, header, units):
    report = profile_source(make_file(header + MONTHS))
    assert (report.rows, report.units) == (12, units)


@pytest.mark.parametrize(
    ("line", "high"),
    [
        ("2026 1 5.5 99.5 not final", 99.5),
        ("2026 1 5.5 99.5 7", 36.2),
        ("2026 1 about 5.5 99.5", 36.2),
    ],
)
def test_row_followed_by_a_remark_is_kept(make_file, line, high):
    report = profile_source(make_file(f"year mon warm rain\n{MONTHS}{line}\n"))
    assert report.columns[3].high == high
    assert ("without the text after the last column" if high == 99.5 else "damaged") in " ".join(
        report.notes
    )


READINGS = "".join(f"{k}.5,{k % 7},{90 - k}\n" for k in range(20))


@pytest.mark.parametrize(
    "content",
    [
        "latitude,longitude,elevation\n52.5,13.4,38\ndose,visits,pulse\n" + READINGS,
        "source,site,latitude,zone,version\nlab,4011,40.5,CET,v3\ndose,visits,pulse,,\n"
        + READINGS.replace("\n", ",,\n"),
        "Channel,left,right\nGain,10,20\nOffset,0.5,0.25\ndose,visits,pulse\n" + READINGS,
        "Channel,left,right\nGain,10,20\ndose,visits,event\n1.5,2,\ndose,visits,pulse\n" + READINGS,
    ],
    ids=[
        "as wide as the data",
        "wider than the data",
        "one setting per line",
        "sharing names with the data",
    ],
)
def test_table_of_metadata_is_not_taken_for_the_header(make_file, content):
    report = profile_source(make_file(content))
    assert report.rows == 20
    assert [(column.name, column.low, column.high) for column in report.columns[:3]] == [
        ("dose", 0.5, 19.5),
        ("visits", 0, 6),
        ("pulse", 71, 90),
    ]


def test_settings_above_an_empty_first_column_are_not_rows(make_file):
    rows = "".join(f"\t{k},25\t1,{k:02}\n" for k in range(20))
    report = profile_source(
        make_file(
            "Samples\t20\t20\nUnit\tN\tV\nStep\t0,5\t0,5\nOffset\tforce\tresponse\tComment\n" + rows
        )
    )
    assert report.rows == 20
    assert [(column.name, column.high) for column in report.columns[1:3]] == [
        ("force", 19.25),
        ("response", 1.19),
    ]


@pytest.mark.parametrize(
    "second", ["absent,absent,absent,Bo", "ill,away,late,Ann", "dose,visits,pulse,nurse"]
)
def test_words_in_the_second_row_do_not_replace_the_header(make_file, second):
    source = make_file(
        f"dose,visits,pulse,nurse\n99.5,1,80,Ann\n{second}\n" + READINGS.replace("\n", ",Ann\n")
    )
    first = profile_source(source).columns[0]
    assert (first.name, first.high) == ("dose", 99.5)


def test_first_name_keeps_its_comment_sign_as_on_released_task_cards(make_file):
    table = read_table(make_file("#depth,wind,pressure\n#m,m/s,hPa\n" + READINGS))
    assert (table.names, table.units) == (("#depth", "wind", "pressure"), ("#m", "m/s", "hPa"))


@pytest.mark.parametrize(
    ("first", "holds"), [(18600101, "date"), (17720101, "date"), (18601301, "number")]
)
def test_compact_dates_may_precede_1900(make_file, first, holds):
    source = make_file("day,rain\n" + "".join(f"{first + k},{k}.5\n" for k in range(25)))
    assert profile_source(source).columns[0].holds == holds


@pytest.mark.parametrize(
    ("name", "first", "says"),
    [
        ("time", 46054.75, "46054 is 2026-02-01"),
        ("birth_date", 18264, "18264 is 1950-01-01"),
        ("centimeters", 46054.75, ""),
        ("time", 900, ""),
    ],
)
def test_serial_dates_under_a_date_name_get_a_question(make_file, name, first, says):
    notes = profile_source(
        make_file(f"{name},dose\n" + "".join(f"{first + 37 * k},{k}.5\n" for k in range(25)))
    ).notes
    assert [says in note for note in notes if "spreadsheet dates" in note] == [True] * bool(says)
