"""A dataset's reading is stored once, and appended rows never change earlier ones."""

import shlex
from random import Random

import numpy as np
import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from peer.daemon.changed_answers import follow_answers
from peer.home.dataset_mappings import WantedColumn
from peer.home.datasets import AnswerChange, DatasetRegistry
from peer.learning.errors import DataError
from peer.tabular.io.reading import hold_back
from peer.tabular.io.table import read_table
from peer.tabular.mapping.column_request import ColumnRequest, MapCommand, RequestedColumn
from peer.tabular.mapping.mapped_table import map_table
from peer.text.reading_doubt import DOUBTFUL_READING, WAITING_ROWS, list_doubts
from peer.text.user_messages import get_cause
from peer.worker.dataset_registration import add_dataset, identify_budget
from peer.worker.dataset_snapshots import SnapshotFolder
from peer.worker.remembered_headers import restore_header
from peer.worker.task_snapshots import open_split


class Device:
    """A home folder with one dataset, whose columns are `n` and `x`."""

    def __init__(self, folder, kind="number", name="log.csv"):
        self.home = folder / "home"
        self.path = folder / name
        self.kind = kind
        self.n_rows = 0

    def append(self, cells, path=None, encoding="utf-8"):
        path = path or self.path
        header = "" if path.exists() else "n,x\n"
        rows = [f'{self.n_rows + k},"{cell}"\n' for k, cell in enumerate(cells)]
        self.n_rows += len(cells)
        with path.open("a", encoding=encoding) as file:
            file.write(header + "".join(rows))

    def use(self):
        identify_budget(str(self.home), str(self.path), is_private=False)

    def downgrade(self):
        """Register the file as release 0.16.0 would have."""
        add_dataset(self.home, str(self.path), None, replace=False, mapping={})
        with DatasetRegistry(self.home).edit() as datasets:
            datasets[0].has_reading = False

    def read(self, mapping=None, *, is_private=False):
        """Return the value of `x` in each row that a task reads, and the questions by cause."""
        columns = (RequestedColumn("x", self.kind), RequestedColumn("n", "number"))
        request = ColumnRequest(
            "task", "t", columns, MapCommand.for_task("t"), is_private=is_private
        )
        source = restore_header(self.home, str(self.path))
        table = read_table(source if is_private else hold_back(source))
        mapped = map_table(request, table, mapping or {})
        rows = []
        for block in mapped.table.blocks():
            values = cells = mapped.get_cells(block, "x")
            if self.kind == "number":
                values = mapped.parse_numbers(block, "x")[0].tolist()
            elif self.kind == "timestamp":
                values = mapped.date_formats["x"].parse(cells).astype("datetime64[D]")
            rows += zip(mapped.get_cells(block, "n"), map(str, values), strict=True)
        notes = mapped.describe()
        return rows, {get_cause(note): doubt for note in notes for doubt in list_doubts([note])}

    def type_in(self, command):
        _, _, _, source, *options = shlex.split(command)
        mapping = dict(entry.rsplit("=", 1) for entry in options[1::2])
        add_dataset(self.home, source, None, replace=False, mapping=mapping)


def make_temperatures(count, seed=0):
    random = Random(seed)
    return [f"{random.gauss(21, 2):.1f}" for _ in range(count)]


@pytest.fixture
def device(tmp_path):
    return Device(tmp_path)


@pytest.fixture
def running(device):
    device.append(make_temperatures(100))
    device.use()
    return device


CELL_KINDS = [
    st.integers(150, 250).map(lambda n: str(n / 10)),
    st.integers(0, 2000).map(str),
    st.sampled_from(["999", "-999", "-99", "0", "88", "9999", "-127", "-1"]),
    st.sampled_from(["400", "410.5", "-2000", "50000"]),
    st.integers(1000, 9999).map(lambda n: f"{n // 1000},{n % 1000:03}"),
    st.integers(1000, 9999).map(lambda n: f"{n // 1000}.{n % 1000:03}"),
    st.integers(10, 99).map(lambda n: f"{n // 10},{n % 10}"),
    st.sampled_from(["", "n/a", "ERR", "12 H", "13 q", "14 z"]),
]
BATCHES = st.lists(st.sampled_from(CELL_KINDS), min_size=1, max_size=3).flatmap(
    lambda kinds: st.lists(st.one_of(kinds), min_size=1, max_size=25)
)


@pytest.mark.slow
@settings(max_examples=120, deadline=None, suppress_health_check=list(HealthCheck))
@given(n_plain=st.sampled_from([3, 60]), batches=st.lists(BATCHES, min_size=2, max_size=4))
def test_earlier_rows_keep_their_values_and_no_row_vanishes(tmp_path_factory, n_plain, batches):
    device = Device(tmp_path_factory.mktemp("device"))
    cells = [*make_temperatures(n_plain), *batches[0]]
    device.append(cells)
    device.use()
    earlier = {}
    for batch in [[], *batches[1:]]:
        device.append(batch)
        cells += batch
        table = read_table(restore_header(device.home, str(device.path)))
        request = ColumnRequest("task", "t", (RequestedColumn("x", "number"),), MapCommand(("",)))
        mapped = map_table(request, table, {})
        if not mapped.table.forms[1].is_number:
            return  # The loader refuses a column of text, and the task keeps its last rows.
        rows = dict(device.read()[0])
        assert earlier.items() <= rows.items()
        waiting = [note for note in mapped.describe() if get_cause(note) == WAITING_ROWS]
        asked = {key.partition(":")[2] for doubt in list_doubts(waiting) for key in doubt.if_yes}
        absent = {cell for n, cell in enumerate(cells) if str(n) not in rows}
        assert set(map(float, absent)) == set(map(float, asked))
        earlier = rows


def test_appended_measurements_leave_earlier_codes_missing(device):
    device.append([*make_temperatures(100), *["-999"] * 6])
    device.use()
    before, _ = device.read()
    device.append(["-900", "-1200", "-999"])
    rows, questions = device.read()
    assert rows == [*before, ("106", "-900.0"), ("107", "-1200.0"), ("108", "nan")]
    assert not questions


@pytest.mark.parametrize("code", ["999", "-99", "-127"])
def test_rows_with_a_new_code_wait_for_the_answer(running, code):
    running.append([code, "22.5", code, code])
    rows, questions = running.read()
    assert [n for n, _ in rows[100:]] == ["101"]
    assert questions.keys() == {WAITING_ROWS}
    for meaning, value in (("NA", "nan"), (code, f"{code}.0")):
        rows, questions = running.read({f"x:{code}": meaning})
        assert (len(rows), rows[-1][1], questions) == (104, value, {})


def test_small_number_stops_waiting_once_others_surround_it(running):
    running.append(["0"] * 5)
    assert len(running.read()[0]) == 100
    running.append([f"{k}.5" for k in range(-3, 15)])
    rows, questions = running.read()
    assert (len(rows), rows[100][1], questions) == (123, "0.0", {})


def test_certain_code_needs_no_answer(running):
    running.append(["-9999", "22.5"])
    rows, questions = running.read()
    assert (rows[100:], questions) == ([("100", "nan"), ("101", "22.5")], {})


def test_work_with_noise_holds_back_no_row(running):
    running.append(["999"] * 3)
    assert running.read(is_private=True)[0][-1] == ("102", "999.0")


def test_rotation_keeps_an_entry_and_a_contradicting_export_does_not(device):
    device.append(["1.476", "1.512", "2.5", "3.25", "4.75"])
    device.use()
    device.append([f"{k},5" for k in range(60)])
    assert device.read()[0][0][1] == "1.476"

    device.path.unlink()
    device.append(["1.476"] * 4)
    assert device.read()[0][0][1] == "1.476"

    device.path.unlink()
    device.append(["1.476", "2,5", "3,25", "4,75"])
    assert device.read()[0][0][1] == "1476.0"


def test_order_of_day_and_month_stays_and_is_asked_about(tmp_path):
    device = Device(tmp_path, "timestamp")
    device.append([f"0{k % 9 + 1}/0{k % 4 + 1}/2026" for k in range(40)])
    device.use()
    before, _ = device.read()
    device.append(["04/25/2026"])
    rows, questions = device.read()
    assert rows[:40] == before
    assert questions.keys() == {DOUBTFUL_READING}


@pytest.mark.parametrize("pattern", ["{month}/{day}/2026", "{day}/{month}/2026"])
@pytest.mark.parametrize("month", ["01", "05"])
def test_date_that_fits_both_orders_settles_neither(tmp_path, pattern, month):
    device = Device(tmp_path, "timestamp")
    device.append([pattern.format(day=month, month=month)] * 20)
    device.use()
    device.append([pattern.format(day=day, month=month) for day in ("06", "13")])
    rows, questions = device.read()
    assert [day for _, day in rows[-3:]] == [f"2026-{month}-{day}" for day in (month, "06", "13")]
    assert questions == {}


@pytest.mark.parametrize(("answer", "city"), [(0, "Genève"), (1, "Genčve")])
def test_rows_in_an_ambiguous_encoding_wait(tmp_path, answer, city):
    device = Device(tmp_path, "category")
    device.append(["Bern", "Basel"] * 20)
    device.use()
    device.append(["Genève", "Bern"], encoding="cp1252")
    rows, questions = device.read()
    assert rows[40:] == [("41", "Bern")]
    device.type_in(questions[WAITING_ROWS].commands[answer])
    rows, questions = device.read()
    assert (rows[40], questions) == (("40", city), {})


def test_new_rows_to_predict_need_their_encoding(device):
    device.append(["Tromsø"] * 3, encoding="cp1252")
    request = ColumnRequest("task", "t", (RequestedColumn("x", "category"),), MapCommand(("",)))
    with pytest.raises(DataError) as caught:
        map_table(request, read_table(device.path), {}, is_new=True)
    [question] = list_doubts([caught.value.sentence])
    table = read_table(question.format_source(question.if_yes))
    assert next(map_table(request, table, {}, is_new=True).table.blocks()).columns[1][0] == "Tromsø"


def write_export(device, name, numbers, correction=""):
    device.path.mkdir(exist_ok=True)
    rows = [f"{n},{n % 17}.5{correction if n == 50 else ''}\n" for n in numbers]
    (device.path / name).write_text("n,x\n" + "".join(rows))


@pytest.fixture
def folder(tmp_path):
    device = Device(tmp_path, name="exports")
    write_export(device, "b.csv", range(60))
    return device


@pytest.mark.parametrize(("answer", "counts"), [(0, (100, 120)), (1, (120, 160))])
def test_overlapping_file_waits_and_the_answer_covers_later_ones(folder, answer, counts):
    folder.use()
    write_export(folder, "c.csv", range(40, 100))
    rows, questions = folder.read()
    assert len(rows) == 60
    folder.type_in(questions[WAITING_ROWS].commands[answer])
    assert len(folder.read()[0]) == counts[0]
    write_export(folder, "d.csv", range(80, 120))
    rows, questions = folder.read()
    assert (len(rows), questions) == (counts[1], {})
    assert "#" not in DatasetRegistry(folder.home).load()[0].source


def test_file_that_appears_later_wins_whatever_its_name(folder):
    folder.use()
    folder.type_in(f"chinwag data add {folder.path}#files=n")
    write_export(folder, "a.csv", range(40, 100), correction="1")
    assert dict(folder.read()[0])["50"] == "16.51"


def test_rotation_of_a_log_raises_no_question(folder):
    folder.use()
    write_export(folder, "b-1.csv", range(60))
    assert folder.read() == (folder.read()[0][:60], {})
    write_export(folder, "b.csv", range(60, 90))
    rows, questions = folder.read()
    assert (len(rows), questions) == (90, {})


def test_migration_keeps_a_code_missing_and_asks(device):
    device.append([*make_temperatures(100), *["999"] * 6])
    device.downgrade()
    assert device.read()[0][-1][1] == "nan"
    device.append(["400", "410", "999"])
    rows, questions = device.read()
    assert [value for _, value in rows[-4:]] == ["nan", "400.0", "410.0", "nan"]
    assert questions.keys() == {DOUBTFUL_READING}


def test_migration_records_the_skipped_lines_and_asks(folder):
    write_export(folder, "c.csv", range(40, 100))
    folder.downgrade()
    for _ in range(2):
        rows, questions = folder.read()
        assert [int(n) for n, _ in rows] == list(range(100))
        assert questions.keys() == {DOUBTFUL_READING}
    (folder.path / "b.csv").unlink()
    assert len(folder.read()[0]) == 60


def test_migration_keeps_skipping_a_category_until_the_owner_answers(tmp_path):
    device = Device(tmp_path, "category")
    rows = [f"{'Partial' if n < 400 else 'Total'},{n},{n % 7}\n" for n in range(500)]
    device.path.write_text("x,n,stay\n" + "".join(rows))
    device.downgrade()
    rows, questions = device.read()
    assert len(rows) == 400
    device.type_in(questions[DOUBTFUL_READING].commands[1])
    assert len(device.read()[0]) == 500


def test_snapshot_keeps_its_reading_after_another_answer(folder, make_task):
    task = make_task(["n"], "x", (), "ridge")
    store = SnapshotFolder(folder.home / "snapshots")

    def take_view():
        source = restore_header(folder.home, str(folder.path))
        split, view = open_split(store, b"task", task, {"source": source, "holdout": 0.0})
        return split.train.y, store.views[view]

    folder.use()
    write_export(folder, "a.csv", range(40, 100))
    waiting, first = take_view()
    folder.type_in(f"chinwag data add {folder.path}#files=n")
    merged, second = take_view()
    assert (len(waiting), len(merged)) == (60, 100)
    assert first.snapshot != second.snapshot
    assert "#" not in second.settings["source"]
    np.testing.assert_array_equal(store.load(first.id).train.y, waiting)
    np.testing.assert_array_equal(store.load(second.id).train.y, merged)


@pytest.mark.parametrize(
    ("own", "old", "new", "followed"),
    [
        (None, "", "NA", "NA"),
        (None, "NA", "NA", "NA"),
        ("NA", "NA", "999", "999"),
        ("NA", "NA", "", None),
        ("0", "NA", "999", "0"),
        ("999", "", "NA", "999"),
    ],
)
def test_work_follows_an_answer_unless_it_overrides_it(own, old, new, followed):
    mapping = {"temp": "T"} | ({} if own is None else {"temp:999": own})
    changes = [AnswerChange("T", "999", old, new), AnswerChange("other", "999", "", "5")]
    result = follow_answers(mapping, [WantedColumn("temp", True)], changes)
    assert result == {"temp": "T"} | ({} if followed is None else {"temp:999": followed})


def read_categories(device):
    """Return the category of each row of `x`, with "" where it is missing."""
    column = RequestedColumn("x", "category")
    request = ColumnRequest("task", "t", (column,), MapCommand.for_task("t"))
    mapped = map_table(request, read_table(restore_header(device.home, str(device.path))), {})
    meanings = mapped.list_meanings(column)
    cells = [cell for block in mapped.table.blocks() for cell in mapped.get_cells(block, "x")]
    return [meanings.get(cell, cell) for cell in cells]


@pytest.mark.parametrize(
    ("first", "appended", "last"),
    [
        ([*make_temperatures(30), "-999", "UNK"], [f"ward {k}{k}x" for k in range(60)], ""),
        (["A", "B", "-999", "UNK"], make_temperatures(200), "UNK"),
    ],
    ids=["numbers", "text"],
)
def test_earlier_categories_stay_when_a_column_changes_its_kind(device, first, appended, last):
    device.append(first)
    device.use()
    before = read_categories(device)
    assert before[-1] == last
    device.append(appended)
    assert read_categories(device)[: len(first)] == before


@pytest.mark.parametrize(
    ("first", "appended"), [(["90"], ["1:30:00"] * 40), (["1:30:00"], make_temperatures(40))]
)
def test_appended_cells_of_another_kind_blank_no_earlier_value(device, first, appended):
    device.append(first)
    device.use()
    before, _ = device.read()
    device.append(appended)
    table = read_table(restore_header(device.home, str(device.path)))
    request = ColumnRequest("task", "t", (RequestedColumn("x", "number"),), MapCommand(("",)))
    mapped = map_table(request, table, {})
    values, invalid = mapped.parse_numbers(next(mapped.table.blocks()), "x")
    assert invalid, "the loader must refuse the file, so that the task keeps its last rows"
    assert 0 in invalid or str(values[0]) == before[0][1]


def test_appended_lines_move_no_header_but_a_new_file_does(device):
    device.path.write_text("n,x\n1,2\n3,4\n")
    device.use()
    other = "a;b;c\n" + "".join(f"{k};{k + 1};{k % 3}\n" for k in range(40))
    with device.path.open("a") as file:
        file.write(other)
    assert read_table(device.path).names == ("a", "b", "c")
    assert read_table(restore_header(device.home, str(device.path))).names == ("n", "x")
    device.path.write_text(other)
    assert read_table(restore_header(device.home, str(device.path))).names == ("a", "b", "c")
