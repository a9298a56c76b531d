"""A folder or pattern accounts for every file, as read, skipped or repeated."""

import shlex
from datetime import datetime, timedelta
from random import Random

import pytest

from peer.learning.errors import DataError
from peer.tabular.io.reading import FORMER_READING, attach_reading
from peer.tabular.io.source_spec import Source
from peer.tabular.io.table import read_table
from peer.tabular.io.table_questions import find_question
from peer.tabular.private_reading import check_private_table


def format_day(day, hours=range(10)):
    return "time,temp\n" + "".join(
        f"2026-03-0{day} {hour:02}:00,{20 + day}.{hour}\n" for hour in hours
    )


@pytest.fixture
def logs(tmp_path):
    for day in (1, 2, 3):
        (tmp_path / f"day{day}.csv").write_text(format_day(day))
    return tmp_path


def read(source):
    table = read_table(source)
    return sum(len(block.lines) for block in table.blocks()), "\n".join(table.notes)


def find_files_question(source):
    return find_question(read_table(source).notes, "files")


def count_answered(folder):
    """Return the rows under either answer to the question about a folder, yes first."""
    question = find_files_question(folder)
    sources = map(question.format_source, (question.if_yes, question.if_no))
    counts = []
    for source in sources:
        assert find_files_question(source) is None
        counts.append(read(source)[0])
    assert read(folder)[0] == counts[0 if question.likely else 1]
    return tuple(counts)


def count_as_migrated(folder):
    return read(attach_reading(Source.parse(folder), FORMER_READING))[0]


def test_folder_of_classes_is_refused_with_the_command_that_takes_it(tmp_path):
    folder = tmp_path / "my photos"
    (folder / "owl").mkdir(parents=True)
    with pytest.raises(DataError) as caught:
        read_table(folder)
    assert shlex.split(caught.value.next)[1:6] == ["task", "new", "NAME", "--data", str(folder)]


def test_every_entry_of_a_folder_is_named_or_counted(logs):
    for name in ("README.md", "~$day2.csv", ".DS_Store"):
        (logs / name).write_text("not a table")
    (logs / "day4.csv").write_text("time,temp\n")
    (logs / "old").mkdir()
    rows, notes = read(logs)
    assert rows == 30
    assert notes.splitlines() == [
        "Files read: 3, from day1.csv to day3.csv.",
        "Files skipped because they have no rows: 1 (day4.csv).",
        "Files skipped because they are lock files or hidden: 2 (.DS_Store, ~$day2.csv).",
        "Files skipped because they are folders or their names do not suggest a table: 2 (README.md, old).",
    ]


@pytest.mark.parametrize("name", ["~$day2.csv", "day2.csv.lock", "day4.csv.part"])
def test_pattern_skips_lock_files(logs, name):
    (logs / name).write_bytes(b"\x04user" + bytes(100))
    rows, notes = read(logs / "*day*")
    assert rows == 30
    assert f"lock files or hidden: 1 ({name})" in notes


@pytest.mark.parametrize("hours", [range(10), range(4)])
def test_copy_whose_rows_another_file_holds_is_skipped(logs, hours):
    (logs / "day2.sync-conflict-1.csv").write_text(format_day(2, hours))
    rows, notes = read(logs)
    assert rows == 30
    assert "day2.sync-conflict-1.csv repeats day2.csv" in notes
    with pytest.raises(DataError, match="repeats rows of another file"):
        check_private_table(read_table(logs), {}, "")


def test_longer_copy_replaces_its_original(logs):
    (logs / "later.csv").write_text(format_day(2, range(12)))
    rows, notes = read(logs)
    assert rows == 32
    assert "day2.csv repeats later.csv" in notes


def test_common_beginning_of_a_diverged_copy_raises_a_question(logs):
    (logs / "other.csv").write_text(format_day(2, [*range(8), 20]))
    assert count_answered(logs) == (31, 39)


def test_runs_without_times_that_begin_alike_raise_a_question(tmp_path):
    for run in (1, 2):
        lines = [f"{step},{0 if step < 8 else run}\n" for step in range(10)]
        (tmp_path / f"run{run}.csv").write_text("step,force\n" + "".join(lines))
    assert count_answered(tmp_path) == (12, 20)


def write_exports(folder, rows, spans, **options):
    for number, (start, stop) in enumerate(spans):
        (folder / f"export{number}.csv").write_text(
            "".join([rows[0], *rows[1:][start:stop]]), **options
        )


TIMED = format_day(1, range(24)).splitlines(keepends=True)
UNTIMED = ["visit,cost\n", *(f"V{number},{100 + number}\n" for number in range(24))]


@pytest.mark.parametrize("rows", [TIMED, UNTIMED, [TIMED[0], *TIMED[:0:-1]]])
@pytest.mark.parametrize(
    "spans",
    [
        [(0, 16), (8, 24)],
        [(8, 24), (0, 16)],
        [(0, 24), (5, 12)],
        [(0, 12), (4, 16), (8, 20), (12, 24)],
        [(0, 12), (12, 24)],
    ],
)
def test_rows_of_overlapping_exports_are_read_once(tmp_path, rows, spans):
    write_exports(tmp_path, rows, spans, encoding="utf-16")
    cells = [cell for block in read_table(tmp_path).blocks() for cell in block.columns[0]]
    assert sorted(cells) == sorted(row.split(",")[0] for row in rows[1:])


@pytest.mark.parametrize(("rows", "n_read"), [(TIMED, 24), (UNTIMED, 25)])
def test_in_a_migration_single_repeated_row_is_an_overlap_only_if_it_has_a_time(
    tmp_path, rows, n_read
):
    write_exports(tmp_path, rows, [(0, 13), (12, 24)])
    assert count_as_migrated(tmp_path) == n_read


def test_rows_that_are_equal_by_chance_are_all_read(tmp_path):
    random = Random(0)
    for number in range(40):
        lines = [f"{random.choice('FM')},{random.randint(1, 3)}\n" for _ in range(30)]
        (tmp_path / f"ward{number}.csv").write_text("sex,stage\n" + "".join(lines))
    assert read(tmp_path)[0] == 1200
    assert find_files_question(tmp_path) is None


@pytest.mark.parametrize(
    ("seed", "start", "first_rain", "n_read"),
    [(0, 48, 0, 1000), (1, 48, 0, 1952), (1, 0, 600, 2000)],
)
def test_in_a_migration_idle_rows_overlap_only_if_the_events_agree(
    tmp_path, seed, start, first_rain, n_read
):
    def list_readings(random):
        rain = [random.randint(1, 9) * (random.random() < 0.04) for _ in range(1000)]
        rain[:first_rain] = [0] * first_rain
        times = [datetime(2026, 3, 1) + timedelta(hours=hour) for hour in range(1000)]
        return [f"{time},{amount}\n" for time, amount in zip(times, rain, strict=True)]

    for name, lines in enumerate([list_readings(Random(0)), list_readings(Random(seed))[start:]]):
        (tmp_path / f"gauge{name}.csv").write_text("time,rain\n" + "".join(lines))
    assert count_as_migrated(tmp_path) == n_read


def write_shuffled(folder, header, exports):
    for number, rows in enumerate(exports):
        shuffled = Random(number).sample(rows, len(rows))
        (folder / f"export{number}.csv").write_text(header + "".join(shuffled))


@pytest.mark.parametrize("key", ["day", "visit_id"])
def test_in_a_migration_overlap_is_read_once_in_any_order_of_the_rows(tmp_path, key):
    days = [datetime(2026, 1, 1) + timedelta(days=k // 3) for k in range(300)]
    cells = [day.date() for day in days] if key == "day" else range(300)
    rows = [f"{cell},{100 + k * 37 % 301}\n" for k, cell in enumerate(cells)]
    write_shuffled(tmp_path, f"{key},cost\n", [rows[:151], rows[100:250], rows[120:]])
    assert count_as_migrated(tmp_path) == 300
    with pytest.raises(DataError, match="repeats rows"):
        check_private_table(read_table(tmp_path), {}, "")


@pytest.mark.parametrize("per_day", [1, 3, 40])
def test_in_a_migration_wards_with_the_same_days_and_few_values_are_all_read(tmp_path, per_day):
    random = Random(0)
    days = [f"2026-01-{day:02}" for day in range(1, 29)] * per_day
    wards = [[f"{day},{random.randint(1, 4)}\n" for day in sorted(days)] for _ in range(2)]
    for number, rows in enumerate(wards):
        rows[0] = f"2026-01-01,{5 + number}\n"
        (tmp_path / f"ward{number}.csv").write_text("day,stage\n" + "".join(rows))
    assert count_as_migrated(tmp_path) == 2 * len(days)


@pytest.mark.parametrize("n_events", [3, 8])
def test_in_a_migration_wards_that_number_their_patients_alike_are_all_read(tmp_path, n_events):
    """Most rows agree, because the event is rare."""
    random = Random(0)
    wards = []
    for _ in range(2):
        deaths = random.sample(range(300), n_events)
        wards.append([f"{k},{int(k in deaths)}\n" for k in range(300)])
    write_shuffled(tmp_path, "patient_id,died\n", wards)
    assert count_as_migrated(tmp_path) == 600


def test_in_a_migration_monthly_snapshots_of_the_same_customers_are_all_read(tmp_path):
    months = []
    for first in (0, 10, 20):
        months.append([f"{k},{20 + k % 50},{int(k < first + 10)}\n" for k in range(first, 300)])
    write_shuffled(tmp_path, "customer_id,age,churned\n", months)
    assert count_as_migrated(tmp_path) == 870


@pytest.mark.parametrize("has_dates", [False, True])
@pytest.mark.parametrize("first_customers", [(0, 0, 0), (0, 5, 10)])
def test_in_a_migration_sorted_snapshots_whose_events_only_accumulate_are_all_read(
    tmp_path, has_dates, first_customers
):
    for month, first in enumerate(first_customers):
        lines = ["customer_id,joined,age,churned\n"]
        for k in range(first, 300):
            joined = datetime(2020, 1, 1) + timedelta(days=k)
            cell = joined.date() if has_dates else joined.month
            lines.append(f"{k},{cell},{20 + k % 50},{int(29 - month <= k % 30)}\n")
        (tmp_path / f"month{month}.csv").write_text("".join(lines))
    assert count_as_migrated(tmp_path) == 900 - sum(first_customers)


@pytest.mark.parametrize(("ends", "n_products"), [((300, 345, 400), 1), ((300, 300, 300), 2)])
def test_in_a_migration_snapshots_that_grow_or_have_several_rows_per_subject_are_all_read(
    tmp_path, ends, n_products
):
    n_rows = 0
    for month, end in enumerate(ends):
        lines = [
            f"{k},p{product},{20 + k % 50},{int(29 - month <= k % 30)}\n"
            for k in range(5 * month, end)
            for product in range(n_products)
        ]
        n_rows += len(lines)
        header = "customer_id,product,age,churned\n"
        (tmp_path / f"month{month}.csv").write_text(header + "".join(lines))
    assert count_as_migrated(tmp_path) == n_rows


@pytest.mark.parametrize(("identifier", "periods"), [("{}", (500, 1500)), ("s1", (48, 1000))])
def test_in_a_migration_corrected_events_of_a_later_period_are_no_snapshot(
    tmp_path, identifier, periods
):
    corrected = (710, 820, 930)
    for number, period in enumerate([(0, 1000), periods]):
        lines = ["source_id,time,cost,alarm\n"]
        for k in range(*period):
            time = datetime(2026, 1, 1) + timedelta(hours=k)
            alarm = k % 100 == 0 or (number == 1 and k in corrected)
            lines.append(f"{identifier.format(k)},{time},{k * 37 % 301},{int(alarm)}\n")
        (tmp_path / f"export{number}.csv").write_text("".join(lines))
    assert count_as_migrated(tmp_path) == periods[1] + len(corrected)
    with pytest.raises(DataError, match="repeats rows"):
        check_private_table(read_table(tmp_path), {}, "")


@pytest.mark.parametrize(("separator", "text"), [(",", '"Doe, {}"'), ("\t", "Doe {}")])
def test_in_a_migration_snapshots_are_all_read_despite_quoted_and_empty_cells(
    tmp_path, separator, text
):
    def format_row(k, has_churned):
        name = text.format(k) if k % 3 else f"Roe {k}"
        return separator.join([str(k), name, str(20 + k % 50), "yes" * has_churned]) + "\n"

    months = [[format_row(k, k < first + 10) for k in range(first, 300)] for first in (0, 10, 20)]
    header = separator.join(["customer_id", "name", "age", "churned"])
    write_shuffled(tmp_path, f"{header}\n", months)
    assert count_as_migrated(tmp_path) == 870


def test_in_a_migration_overlap_is_read_once_if_nearly_all_rows_quote_a_delimiter(tmp_path):
    rows = [f'{k},"Doe, {k}",{int(k % 40 == 0)}\n' for k in range(3000)]
    rows[1501] = "1501,Roe,0\n"
    write_exports(tmp_path, ["customer_id,name,churned\n", *rows], [(0, 2500), (1000, 3000)])
    assert count_as_migrated(tmp_path) == 3000


@pytest.mark.parametrize("start", [0, 48])
@pytest.mark.parametrize(
    ("alarms", "is_overlap"),
    [
        (range(60, 400, 40), True),
        ([*range(60, 400, 40), 333, 344, 355], True),
        (range(70, 400, 40), False),
    ],
    ids=["same", "corrected", "other"],
)
def test_in_a_migration_rare_events_tell_logs_apart_beside_a_calendar_column(
    tmp_path, start, alarms, is_overlap
):
    def list_readings(events):
        times = [datetime(2026, 3, 1) + timedelta(hours=hour) for hour in range(400)]
        return [f"{time},{time.hour},{int(k in events)}\n" for k, time in enumerate(times)]

    logs = [list_readings(range(60, 400, 40)), list_readings(alarms)[start:]]
    for number, lines in enumerate(logs):
        (tmp_path / f"room{number}.csv").write_text("time,hour,alarm\n" + "".join(lines))
    n_read = count_as_migrated(tmp_path)
    assert n_read < 470 if is_overlap else n_read == 800 - start


def test_overlap_is_refused_under_differential_privacy(tmp_path):
    write_exports(tmp_path, TIMED, [(0, 16), (8, 24)])
    with pytest.raises(DataError, match=r"export0\.csv repeats rows"):
        check_private_table(read_table(tmp_path), {}, "")


def test_equal_files_of_single_records_are_all_read(tmp_path):
    for patient in range(3):
        (tmp_path / f"patient{patient}.csv").write_text("age,stage\n61,2\n")
    assert read(tmp_path)[0] == 3


def write_visits(path, numbers, deaths=(), cost="{}", extra=False):
    header = "visit_id,cost,died" + ",ward" * extra
    lines = [f"{k},{cost.format(100 + k)},{int(k in deaths)}" + ",A" * extra for k in numbers]
    path.parent.mkdir(exist_ok=True)
    path.write_text("\n".join([header, *lines, ""]))


def list_rows(source):
    blocks = read_table(source).blocks()
    return [row for block in blocks for row in zip(*block.columns, strict=True)]


@pytest.mark.parametrize("options", [{}, {"cost": "{}.0"}, {"extra": True}])
def test_later_export_wins_however_it_writes_its_rows(tmp_path, options):
    write_visits(tmp_path / "1.csv", range(300))
    write_visits(tmp_path / "2.csv", range(100, 400), deaths={120, 160}, **options)
    assert find_files_question(tmp_path).if_yes == {"files": "visit_id"}
    assert count_answered(tmp_path) == (400, 600)
    assert [row[0] for row in list_rows(tmp_path) if row[2] == "1"] == ["120", "160"]
    assert read(f"{tmp_path}#files=whole row")[0] == 402


def test_snapshots_are_preselected_and_include_their_equal_files(tmp_path):
    for day, deaths in enumerate([(), {5}, (), {7}, {9}]):
        write_visits(tmp_path / f"{day}.csv", range(200), deaths)
    assert find_files_question(tmp_path).likely is False
    assert read(f"{tmp_path}#files=all rows")[0] == 1000


def test_key_merges_no_rows_within_a_file_and_none_that_lack_it(tmp_path):
    write_visits(tmp_path / "1.csv", [1, 1, 2, 3])
    write_visits(tmp_path / "2.csv", [3, 3, 4])
    for file in tmp_path.iterdir():
        file.write_text(file.read_text() + ",7,0\n")
    keys = [row[0] for row in list_rows(f"{tmp_path}#files=visit_id")]
    assert keys == ["1", "1", "2", "", "3", "3", "4", ""]


def test_long_identifiers_stay_apart(tmp_path):
    for number in (1, 2):
        rows = [f"{10**18 + 10 * number + k},{k}\n" for k in range(9)]
        (tmp_path / f"{number}.csv").write_text("visit_id,cost\n" + "".join(rows))
    assert read(f"{tmp_path}#files=visit_id")[0] == 18


def test_files_of_one_name_in_several_folders_stay_apart(tmp_path):
    write_visits(tmp_path / "a" / "visits.csv", range(30))
    write_visits(tmp_path / "b" / "visits.csv", range(10, 40))
    assert count_answered(tmp_path / "*" / "visits.csv") == (40, 60)


def test_key_must_be_a_column(logs):
    with pytest.raises(DataError, match="patient"):
        read_table(f"{logs}#files=patient")


def test_all_rows_may_be_read_under_differential_privacy(tmp_path):
    write_exports(tmp_path, TIMED, [(0, 16), (8, 24)])
    table = read_table(f"{tmp_path}#files=all rows")
    check_private_table(table, {}, "")
    assert table.repeating_files == ()


@pytest.mark.parametrize("rows", [TIMED, UNTIMED])
@pytest.mark.parametrize("n_shared", [1, 4])
def test_small_overlap_is_refused_under_differential_privacy(tmp_path, rows, n_shared):
    write_exports(tmp_path, rows, [(0, 12 + n_shared), (12, 24)])
    with pytest.raises(DataError, match="export1"):
        check_private_table(read_table(tmp_path), {}, "")
    write_exports(tmp_path, rows, [(0, 12), (12, 24)])
    check_private_table(read_table(tmp_path), {}, "")


def test_rows_that_are_equal_by_chance_are_read_under_differential_privacy(tmp_path):
    rows = ["sex,smoker\n", *Random(0).choices(["f,no\n", "f,yes\n", "m,no\n", "m,yes\n"], k=60)]
    write_exports(tmp_path, rows, [(0, 30), (30, 60)])
    check_private_table(read_table(tmp_path), {}, "")


def test_scattered_equal_rows_without_a_key_are_all_preselected(tmp_path):
    random = Random(0)
    for day in range(30):
        rows = [f"{hour},{random.gauss(20, 1.5):.1f},{hour % 2}\n" for hour in range(24)]
        (tmp_path / f"day{day:02}.csv").write_text("".join(["hour,temp,on\n", *rows]))
    assert read(tmp_path)[0] == 720
