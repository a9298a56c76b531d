"""Replacing one cell changes no other cell's value, or gives a question that names the cell."""

import csv
import io
from dataclasses import dataclass
from functools import cache

import msgspec
import numpy as np
import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from peer.drafting.task_request import NewTask
from peer.learning.errors import DataError
from peer.tabular.loader import read_rows, read_rows_and_table
from peer.tabular.new_task_request import propose_card
from peer.tabular.profiling.dataset_profile import derive_card_fields, profile_source
from peer.text.user_messages import get_options
from protocol.cards.task_drafts import draft_task
from protocol.cards.tasks import Column, Target
from tests.feature_arrays import mark_legacy

pytestmark = pytest.mark.slow_file

N_ROWS = 60
RANDOM = np.random.default_rng(0)


def draw(form, low, high):
    return [form(value) for value in RANDOM.uniform(low, high, N_ROWS)]


def with_code(cells, code):
    return [code if row % 9 == 4 else cell for row, cell in enumerate(cells)]


def choose(*cells):
    return [cells[row % len(cells)] for row in range(N_ROWS)]


def three_decimals(low=1, high=9):
    return draw("{:.3f}".format, low, high)


def use_commas(cells):
    return [cell.replace(".", ",") for cell in cells]


def integers(low=10, high=60):
    return draw("{:.0f}".format, low, high)


GROUPED = draw("{:,.0f}".format, 300, 3000)
GERMAN_GROUPED = [cell.replace(",", ".") for cell in GROUPED]


@dataclass(frozen=True)
class Sample:
    """The columns of a table without its target."""

    columns: tuple
    separator: str = ","


SAMPLES = {
    "three decimals": Sample((three_decimals(), three_decimals(50, 300))),
    "three decimals by tabs": Sample((three_decimals(), integers()), "\t"),
    "three decimals by semicolons": Sample((three_decimals(), three_decimals()), ";"),
    "three decimal commas": Sample((use_commas(three_decimals()), integers()), ";"),
    "quoted decimal commas": Sample((use_commas(three_decimals(0, 3)), integers())),
    "mixed decimals": Sample((three_decimals(), draw("{:.1f}".format, 0, 30))),
    "mixed commas": Sample(tuple(map(use_commas, (three_decimals(), three_decimals(0, 2)))), ";"),
    "thousands": Sample((GROUPED, draw("{:,.0f}".format, 1000, 9000))),
    "German thousands": Sample((GERMAN_GROUPED, integers()), ";"),
    "codes": Sample((with_code(integers(), "999"), with_code(integers(), "-99"))),
    "survey": Sample((with_code(draw("{:.1f}".format, 1, 7), "-9"), with_code(integers(), "888"))),
    "sentinels": Sample((with_code(integers(-20, 30), "-999"), with_code(integers(), "-200"))),
    "units": Sample((draw("{:.1f} kg".format, 50, 90), draw("{:.1f} L".format, 1, 9))),
    "flags": Sample((with_code(draw("{:.1f}".format, 1, 9), "7.9 H"), draw("${:.2f}".format, 1, 9))),
    "words": Sample((choose("yes", "no", "unknown"), with_code(integers(), "n/a"))),
    "booleans": Sample((choose("true", "false"), choose("007", "012", "100"))),
    "durations": Sample((draw(lambda s: f"{s // 60:.0f}:{s % 60 // 1:02.0f}", 60, 2400), integers())),
    "ISO dates": Sample(([f"2026-{1 + k // 5:02}-{1 + k % 5 * 6:02}" for k in range(N_ROWS)], integers())),
    "American dates": Sample(([f"{1 + k // 5:02}/{1 + k % 5 * 6:02}/2026" for k in range(N_ROWS)], integers())),
    "monthly dates": Sample(([f"{1 + k % 12:02}/01/{2020 + k // 12}" for k in range(N_ROWS)], integers())),
    "early days": Sample(([f"{1 + k % 5 * 2:02}/{1 + k // 5:02}/2026" for k in range(N_ROWS)], integers())),
}  # fmt: skip

CELLS = (
    "", "0", "7", "255", "612", "1234", "-5", "-150", "65535", "4294967295", "1e9", "2.5", "2,5",
    "0.125", "0,125", "1.476", "1,476", "1.234.567", "1,234,567", "1.234,5", "1,234.5", "1 234",
    "-999", "999", "007", "12 kg", "12 H", "3 L", "5k", "12*", "<0.5", "45%", "1:02:03", "7:45",
    "13/04/2026", "04/13/2026", "2026-04-13", "31.02.24", "unknown", "n/a", "ERR", "true", "Total",
    "#x", "é", "a;b", '"',
)  # fmt: skip

TARGET = integers(100, 200)


def format_table(sample, row=None, column=None, cell=None):
    rows = [list(cells) for cells in zip(*sample.columns, TARGET, strict=True)]
    if row is not None:
        rows[row][column] = cell
    text = io.StringIO()
    csv.writer(text, delimiter=sample.separator).writerows([["first", "second", "y"], *rows])
    return text.getvalue()


@pytest.fixture(scope="module")
def check(tmp_path_factory):
    """Return a function that replaces one cell of a sample, and asserts the property."""
    folder = tmp_path_factory.mktemp("cells")

    def write(text):
        path = folder / f"{hash(text)}.csv"
        path.write_text(text, encoding="utf-8", newline="")
        return str(path)

    @cache
    def read_intact(name):
        source = write(format_table(SAMPLES[name]))
        profile = profile_source(source, "y", {"y": "number"})
        schema = msgspec.convert(
            {"name": "t", "privacy": "open", **propose_card(derive_card_fields(profile))}, NewTask
        )
        task = schema.build_card(bytes(32), bytes(32), 0)
        assert {column.origin for column in task.columns} == {"first", "second"}
        return task, read_rows_and_table(task, source, {}, keep_outliers=True)[0]

    def check(name, row, column, cell):
        task, intact = read_intact(name)
        source = write(format_table(SAMPLES[name], row, column, cell))
        try:
            rows, _, is_kept = read_rows_and_table(task, source, {}, keep_outliers=True)
        except DataError as error:
            if cell not in str(error):
                raise
            return
        if len(is_kept) < N_ROWS:  # The line of the cell itself may be skipped, as a total is.
            is_kept = np.insert(is_kept, row, False)
        is_other = np.arange(N_ROWS) != row
        if np.array_equal(rows.X[is_other[is_kept]], intact.X[is_other], equal_nan=True):
            np.testing.assert_array_equal(rows.y[is_other[is_kept]], intact.y[is_other])
            return
        questions = [note for note in rows.notes if "data map" in note or get_options(note)]
        assert any(cell in each.partition(" because of ")[2] for each in questions), rows.notes

    return check


@settings(max_examples=40, deadline=None)
@given(
    name=st.sampled_from(sorted(SAMPLES)),
    row=st.integers(0, N_ROWS - 1),
    column=st.integers(0, 2),
    cell=st.sampled_from(CELLS),
)
@example(name="three decimals", row=30, column=0, cell="255")
def test_random_cell_changes_no_other(check, name, row, column, cell):
    check(name, row, column, cell)


@pytest.mark.slow
@pytest.mark.parametrize("name", SAMPLES)
def test_no_cell_changes_another(check, name):
    for column in range(3):
        for index, cell in enumerate(CELLS):
            check(name, (0, 31, N_ROWS - 1)[(index + column) % 3], column, cell)


def read_first_column(make_file, text, mapping=None):
    task = draft_task((Column("first", True),), Target("y", ()), "ridge", 1e-6)
    return read_rows(task, make_file(text), mapping or {}, keep_outliers=True)


def test_repeated_error_code_groups_no_digits(make_file):
    sample = Sample(([*three_decimals()[4:], *["255"] * 4], three_decimals()))
    assert np.median(read_first_column(make_file, format_table(sample)).X) < 10


def test_few_cells_that_overrule_the_convention_are_named(make_file):
    cells = ["255", "612", "300", *three_decimals()[3:]]
    rows = read_first_column(make_file, format_table(Sample((cells, integers()))))
    assert np.median(rows.X) > 1000
    assert any("because of 255, 612, 300" in note for note in rows.notes)


def test_rows_that_an_earlier_release_shared_keep_their_reading(make_file):
    text = format_table(SAMPLES["three decimals"], 30, 0, "255")
    assert np.median(read_first_column(lambda text: mark_legacy(make_file(text)), text).X) > 1000
