"""A row's prediction depends neither on its neighbours nor on the way in which it arrives.

Each seed draws a notation, a training file and new rows. The oracle is the model's prediction for
the values from which the cells were written, so no reader takes part in it. Set
`CHINWAG_TEST_SEEDS` to try more seeds.
"""

import csv
import io
import os
import random
import re
import warnings
from dataclasses import replace
from datetime import date, timedelta
from typing import NamedTuple

import numpy as np
import pandas as pd
import pytest

from chinwag import GossipRegressor, load_model
from peer.client.models import load_served_model
from peer.core.events import TaskId
from peer.core.model_jobs import PredictRow
from peer.core.persisted_records import Epoch, KeepResult, KeepTask
from peer.home.config import Home, load_identity
from peer.home.served_files import ServedFile
from peer.home.store import Store
from peer.learning.local_statistics import compute_statistics
from peer.tabular.io.delimited import tokenizer
from peer.tabular.loader import read_rows
from peer.tabular.profiling.column_types import make_date_columns
from peer.worker.served_answers import answer_query
from peer.worker.served_model import read_served_model
from protocol.cards.task_drafts import draft_task
from protocol.cards.tasks import Column, Target
from protocol.signed_envelopes import card_id, sign_card

from .test_input_stream import run_batches

pytestmark = pytest.mark.slow_file

SEEDS = range(int(os.environ.get("CHINWAG_TEST_SEEDS", "4")))
NAMES = ["key", "weight", "rate", "day"]
DATE_PATTERNS = ["%d/%m/%Y", "%m/%d/%Y", "%d.%m.%y"]


class Notation(NamedTuple):
    separator: str
    decimal: str
    date_pattern: str
    code: str

    def format_rate(self, rate, n_digits):
        return f"{rate:.{n_digits}f}".replace(".", self.decimal)

    def format_line(self, cells):
        text = io.StringIO()
        csv.writer(text, delimiter=self.separator, lineterminator="\n").writerow(cells)
        return text.getvalue()


class Row(NamedTuple):
    """The cells of a new row, and the values that they stand for."""

    cells: list[str]
    weight: float
    rate: float
    day: date | None

    @property
    def is_unreadable(self):
        return self.cells[1] == "1e300" or np.isnan(self.rate) or self.day is None


def draw_notation(seed):
    separator, decimal = [(",", "."), (";", ","), ("\t", ","), (";", ".")][seed % 4]
    return Notation(separator, decimal, DATE_PATTERNS[seed % 3], ["-999", "99999"][seed // 2 % 2])


def write_training_file(path, notation, rng):
    lines = [notation.format_line([*NAMES[1:], "cost"])]
    for k in range(120):
        weight = rng.randint(500, 2500)
        rate = rng.uniform(1, 9)
        day = date(2025, 1, 1) + timedelta(rng.randrange(365))
        cost = round(weight + 300 * rate + 40 * day.weekday() + 50 * day.month)
        written = notation.code if k % 20 == 7 else weight
        cells = [written, notation.format_rate(rate, 2), day.strftime(notation.date_pattern), cost]
        lines.append(notation.format_line(cells))
    path.write_text("".join(lines))


def store_task(home, path):
    identity = load_identity(Home(home))
    dates = make_date_columns("day", ["weekday", "season"], set(), is_gappy=True)
    columns = (Column("weight", True), Column("rate", True), *dates)
    origin = {"network": identity.network, "author": identity.peer}
    task = replace(draft_task(columns, Target("cost", ()), "ridge", name="costs"), **origin)
    card = sign_card("task", task.encode(), identity.key)
    task_id = TaskId(card_id(card))
    arrays = compute_statistics(task, read_rows(task, str(path), {})) | {"starter": np.array(1.0)}
    facts = {"is_settled": True, "exchanges": 1, "peers": 1.0}
    result = KeepResult(task_id, "statistics", Epoch(1, identity.peer), arrays, facts)
    store = Store(home)
    store.commit([KeepTask(task_id, card, "accepted"), result])
    store.close()
    with (home / "config.toml").open("a") as config:
        config.write(f"\n[task.costs]\nsource = '{path}'\n")


def draw_rows(notation, rng):
    """Return rows whose cells are all ambiguous, some of them with one odd cell."""
    rows = []
    for k in range(24):
        weight = rng.randint(500, 539)
        rate = round(rng.uniform(1, 9), 3)
        day = date(2025, rng.randint(1, 12), rng.randint(1, 12))
        written = day.strftime(notation.date_pattern)
        cells = [f"R{k}", str(weight), notation.format_rate(rate, 3), written]
        rows.append(Row(cells, weight, rate, day))
    exchanged = notation.date_pattern.translate(str.maketrans("dm", "md"))
    impossible = notation.date_pattern.replace("%d", "31").replace("%m", "02")
    christmas = date(2025, 12, 25)
    oddities = [
        ("weight", "999", 999.0),
        ("weight", notation.code, np.nan),
        ("weight", "-9999", np.nan),
        ("weight", "1e300", np.nan),
        ("weight", "", np.nan),
        ("rate", "broken", np.nan),
        ("rate", "2.5" if notation.decimal == "," else "2,5", 2.5),
        # Nobody writes the month first between points, so 12.25.25 is no date.
        ("day", christmas.strftime(exchanged), None if "." in exchanged else christmas),
        ("day", christmas.strftime(impossible), None),
        ("day", christmas.strftime(impossible), None),
        ("day", "soon", None),
    ]
    for k, (name, cell, value) in zip(rng.sample(range(24), 11), oddities, strict=True):
        rows[k].cells[NAMES.index(name)] = cell
        rows[k] = rows[k]._replace(**{name: value})
    return rows


def predict_values(model, row):
    """Predict from features that are computed without any reader. Return None for a row that
    must get no prediction.
    """
    if row.is_unreadable:
        return None
    angle = 2 * np.pi * (row.day - date(2000, 1, 1)).days / 365.25
    weekdays = [row.day.weekday() == k for k in range(6)]
    features = [row.weight, row.rate, *weekdays, np.sin(angle), np.cos(angle)]
    return model.predict(np.array([features], dtype=np.float64))[0]


class Trial(NamedTuple):
    rng: random.Random
    notation: Notation
    rows: list[Row]
    expected: dict[str, float]

    def format_lines(self, rows):
        return [self.notation.format_line(cells) for cells in (NAMES, *(r.cells for r in rows))]

    def insert_unusable_lines(self, lines):
        """Insert an empty and two damaged lines among the later ones, and return their numbers."""
        separator = self.notation.separator
        unusable = [separator * 3, "R98\0\0", separator.join(["R99", *"1234567"])]
        numbers = sorted(self.rng.sample(range(9, len(lines)), len(unusable)))
        for number, line in zip(numbers, self.rng.sample(unusable, len(unusable)), strict=True):
            lines.insert(number - 1, line + "\n")
        return numbers

    def check(self, answers, rows):
        expected = {row.cells[0]: self.expected[row.cells[0]] for row in rows}
        assert [key for key, _ in answers] == list(expected)
        assert dict(answers) == pytest.approx(expected)


@pytest.fixture(params=SEEDS)
def trial(request, chinwag, home, tmp_path):
    rng = random.Random(request.param)
    notation = draw_notation(request.param)
    assert chinwag("init", "--name", "scales").code == 0
    write_training_file(tmp_path / "training.csv", notation, rng)
    store_task(home, tmp_path / "training.csv")
    rows = draw_rows(notation, rng)
    model = load_served_model(home, "costs").model
    return Trial(rng, notation, rows, {row.cells[0]: predict_values(model, row) for row in rows})


def read_answers(result):
    rows = csv.DictReader(io.StringIO(result.out))
    return [(row["key"], float(row["prediction"]) if row["prediction"] else None) for row in rows]


def list_named_lines(result):
    """Return the lines that are reported as left out of the output."""
    notes = re.findall(
        r"No prediction for lines? [\d, ]+(?=[^(\n]*\(empty)|Line \d+ was skipped", result.err
    )
    return sorted(map(int, re.findall(r"\d+", " ".join(notes))))


@pytest.mark.parametrize("is_exported", [False, True])
def test_file_gives_each_row_its_own_answer(trial, chinwag, tmp_path, monkeypatch, is_exported):
    options = []
    if is_exported:
        options = ["--model", str(tmp_path / "costs.npz")]
        exported = chinwag("model", "export", "costs", "-o", options[1])
        assert "missing-value codes" in exported.err
    path = tmp_path / "new.csv"
    for n_rows in (1, 5, 24):
        rows = trial.rng.sample(trial.rows, n_rows)
        lines = trial.format_lines(rows)
        unusable = trial.insert_unusable_lines(lines) if n_rows == 24 else []
        path.write_text("".join(lines))
        monkeypatch.setattr(tokenizer, "BLOCK_CHARACTERS", trial.rng.choice([40, 200, 4096]))
        result = chinwag("predict", str(path), *options)
        assert result.code == (6 if any(row.is_unreadable for row in rows) else 0), result.err
        trial.check(read_answers(result), rows)
        assert list_named_lines(result) == unusable


def test_stream_gives_each_row_its_own_answer(trial, chinwag, monkeypatch):
    monkeypatch.setattr("peer.cli.models.input_stream.CONTEXT_LINES", 8)
    lines = trial.format_lines(trial.rows)
    lines.insert(1, trial.notation.format_line(["", "g", "%", "UTC"]))
    unusable = trial.insert_unusable_lines(lines)
    ends = [2, *sorted(trial.rng.sample(range(3, len(lines)), 8)), len(lines)]
    batches = ["".join(lines[a:b]).encode() for a, b in zip([0, *ends], ends, strict=False)]
    result = run_batches(chinwag, monkeypatch, batches)
    trial.check(read_answers(result), trial.rows)
    assert list_named_lines(result) == unusable


def test_rest_gives_each_row_its_own_answer(trial, home):
    stored = load_served_model(home, "costs")
    served = read_served_model(ServedFile(home, stored.task_id), stored.task)
    answers = []
    for row in trial.rows:
        values = dict(zip(NAMES[1:], row.cells[1:], strict=True))
        if trial.rng.random() < 0.5 and not np.isnan(row.rate):
            values["rate"] = row.rate
        answers.append((row.cells[0], answer_query(served, PredictRow(values)).now.answer))
    trial.check(answers, trial.rows)


@pytest.mark.parametrize("has_numbers", [False, True])
def test_load_model_gives_each_row_its_own_answer(trial, home, has_numbers):
    estimator = load_model("costs", home=home)
    for n_rows in (1, 5, 24):
        rows = trial.rng.sample(trial.rows, n_rows)
        frame = pd.DataFrame([row.cells for row in rows], columns=NAMES)
        if has_numbers:
            frame["weight"] = pd.to_numeric(frame["weight"])
            frame["rate"] = [row.rate for row in rows]
            # The caller has turned the unreadable rate into a gap.
            rows = [row for row in rows if not np.isnan(row.rate)]
            frame = frame.dropna(subset="rate")
        refused = [position for position, row in enumerate(rows) if row.is_unreadable]
        if refused:
            with (
                warnings.catch_warnings(action="ignore"),
                pytest.raises(ValueError, match="No prediction") as raised,
            ):
                estimator.predict(frame)
            assert raised.value.rows == refused
        rows = [row for row in rows if not row.is_unreadable]
        frame = frame.drop(frame.index[refused])
        if not rows:
            continue
        with warnings.catch_warnings():
            warnings.simplefilter("ignore", UserWarning)
            predictions = estimator.predict(frame)
        trial.check(list(zip(frame["key"], predictions, strict=True)), rows)


def test_file_of_a_local_fit_is_read_alike_by_the_command_and_python(chinwag, home, tmp_path):
    weights = pd.DataFrame({"weight": np.linspace(500, 2500, 50), "rate": np.arange(50) % 7})
    model = tmp_path / "local.npz"
    fitted = GossipRegressor("ridge").fit(weights, 2 * weights["weight"])
    fitted.export(model)
    new = pd.DataFrame({"key": "R", "weight": [*range(500, 540), 999, 999, -999], "rate": 3})
    new.to_csv(tmp_path / "new.csv", index=False)
    result = chinwag("predict", str(tmp_path / "new.csv"), "--model", str(model))
    answers = [answer for _, answer in read_answers(result)]
    assert answers[-2:] == pytest.approx([1998, 3000], rel=0.05)
    with pytest.warns(UserWarning, match="-999 counts as missing"):
        assert load_model(model).predict(new) == pytest.approx(answers)
