"""Tests that a table loads identically when saved with different locales and programs."""

from __future__ import annotations

from collections.abc import Callable
from datetime import datetime, timedelta
from typing import Any

import numpy as np
import pytest

from peer.tabular.loader import read_rows
from peer.tabular.profiling.column_types import make_date_columns, make_one_hot_columns
from protocol.cards.tasks import Column
from tests.feature_arrays import read_to_predict

from .io.formats.test_workbooks import write_workbook

WARDS = ["Chirurgie", "Innere", "Pädiatrie"]
NAMES = ["age", "cost", "ward", "booked", "reminder", "late"]
START = datetime(2026, 1, 5, 8, 30)
ROWS = [
    (
        20.5 + k,
        950.25 + 61.5 * k,
        WARDS[k % 3],
        START + timedelta(hours=29 * k),
        ("no", "yes")[k % 4 > 0],
        ("yes", "no")[k % 5 > 0],
    )
    for k in range(40)
]
"""Rows with fractional ages, costs on both sides of 1,000, and days of the month on both sides of
12.
"""


def render_table(
    separator: str,
    number: Callable[[float], str],
    date: str,
    text: Callable[[str], str] = str,
    above: str = "",
    below: str = "",
) -> str:
    """Render the table as delimited text. `date` is a strftime format."""
    lines = [
        [number(a), number(c), text(w), b.strftime(date), text(r), text(late)]
        for a, c, w, b, r, late in ROWS
    ]
    return above + "\n".join(separator.join(line) for line in [NAMES, *lines]) + "\n" + below


def format_american(value: float) -> str:
    return f'"{value:,.2f}"'


def format_german(value: float) -> str:
    return f"{value:,.2f}".translate(str.maketrans(",.", ".,"))


def format_french(value: float) -> str:
    return f"{value:,.2f}".replace(",", "\u202f").replace(".", ",")


SAVED = {
    "clean": render_table(",", str, "%Y-%m-%d %H:%M:%S").encode(),
    "by Excel in Germany": render_table(";", format_german, "%d.%m.%Y %H:%M").encode("cp1252"),
    "by Excel in America": render_table(",", format_american, "%m/%d/%Y %I:%M %p").encode(
        "utf-8-sig"
    ),
    "in England, all in capitals": render_table(
        ",", format_american, "%d/%m/%Y %H:%M", str.upper
    ).encode("cp1252"),
    "in France, as Unicode text": render_table("\t", format_french, "%d/%m/%Y %H:%M").encode(
        "utf-16"
    ),
    "under a title": render_table(
        ";", format_german, "%d.%m.%Y %H:%M", above="Besuche 2026;;;;;\n\n"
    ).encode(),
    "by a database": render_table("|", str, "%Y-%m-%dT%H:%M:%S.000Z").encode(),
    "by hand": render_table(
        ",", str, "%d-%b-%y %H:%M", lambda text: f" {text.lower()} ", below="\n\n"
    ).encode(),
}


@pytest.fixture
def task(make_task: Callable[..., Any]) -> Any:
    made = (
        *make_one_hot_columns("ward", WARDS, ()),
        *make_date_columns("booked", ["weekday", "hour", "season"], (), is_gappy=False),
        *make_one_hot_columns("reminder", ["no", "yes"], ()),
    )
    return make_task((Column("age", False), Column("cost", False), *made), "late")


def check(task: Any, source: str) -> None:
    rows = read_rows(task, source, {})
    assert rows.X[:, :2].tolist() == [[age, cost] for age, cost, *_ in ROWS]
    assert rows.X[:, 2:5].tolist() == [
        [float(w == "Innere"), float(w == "Pädiatrie"), 0.0] for _, _, w, *_ in ROWS
    ]
    assert rows.X[:, 5:11].tolist() == [
        [float(b.weekday() == k) for k in range(6)] for _, _, _, b, *_ in ROWS
    ]
    hours = np.array([b.hour + b.minute / 60 for _, _, _, b, *_ in ROWS])
    np.testing.assert_allclose(rows.X[:, 11], np.sin(2 * np.pi * hours / 24), atol=1e-12)
    assert rows.X[:, -2:].tolist() == [[float(r == "yes"), 0.0] for *_, r, _ in ROWS]
    assert rows.y.tolist() == [int(late == "yes") for *_, late in ROWS]
    assert np.array_equal(read_to_predict(task, source, {})[0], rows.X)


@pytest.mark.parametrize("way", SAVED)
def test_text_exports_load_identically(task: Any, make_file: Callable[..., str], way: str) -> None:
    check(task, make_file(SAVED[way]))


def test_workbook_export_loads_identically(task: Any, tmp_path: Any) -> None:
    check(
        task,
        write_workbook(
            tmp_path / "rows.xlsx",
            Besuche=[NAMES, *([*row[:3], row[3].isoformat(" "), *row[4:]] for row in ROWS)],
        ),
    )
