"""Subtotals and NUL padding cost no row, and add none."""

import numpy as np
import pandas as pd
import pytest

from peer.learning.errors import DataError
from peer.tabular.io.delimited import tokenizer
from peer.tabular.io.table import read_table
from peer.tabular.io.table_questions import find_question
from peer.tabular.private_reading import check_private_table
from peer.tabular.profiling.number_format_inference import infer_column_formats


def read_rows(path):
    return [row for block in read_table(path).blocks() for row in zip(*block.columns, strict=True)]


def make_stays(sizes):
    random = np.random.default_rng(0)
    wards = np.repeat(["East", "North", "South", "West"], sizes)
    costs = random.uniform(800, 1200, len(wards)).round(2)
    return pd.DataFrame({"ward": wards, "days": random.integers(1, 9, len(wards)), "cost": costs})


def add_up(label, rows):
    return pd.DataFrame({"ward": [label], "days": [rows.days.sum()], "cost": [rows.cost.sum()]})


@pytest.mark.parametrize("label", ["{} Total", "Total {}", "Subtotal", "{} Ergebnis"])
@pytest.mark.parametrize(
    "options", [{}, {"sep": ";", "decimal": ","}, {"float_format": "{:,.2f}".format}]
)
def test_subtotals_of_every_level_are_skipped_unless_the_owner_keeps_them(
    tmp_path, monkeypatch, label, options
):
    monkeypatch.setattr(tokenizer, "BLOCK_CHARACTERS", 2000)
    stays = make_stays([400, 1, 30, 20])
    parts = []
    for ward, rows in stays.groupby("ward"):
        parts += [rows, add_up(label.format(ward), rows)]
        if ward == "South":
            parts.append(add_up("Annex Total", stays[400:431]))
    pd.concat(parts).to_csv(tmp_path / "stays.csv", index=False, **options)
    assert [row[0] for row in read_rows(tmp_path / "stays.csv")] == list(stays.ward)
    table = infer_column_formats(read_table(tmp_path / "stays.csv"))
    assert any("skipped, starting at line" in note for note in table.notes)
    with pytest.raises(DataError, match="subtotals"):
        check_private_table(table, {}, "")
    assert find_totals_question(tmp_path / "stays.csv").likely
    assert len(read_rows(f"{tmp_path}/stays.csv#totals=skip")) == len(stays)
    assert len(read_rows(f"{tmp_path}/stays.csv#totals=keep")) >= len(stays) + 4
    for answer in ("skip", "keep"):
        assert find_totals_question(f"{tmp_path}/stays.csv#totals={answer}") is None


def find_totals_question(source):
    return find_question(infer_column_formats(read_table(source)).notes, "totals")


@pytest.mark.parametrize("is_above", [False, True])
def test_sum_in_one_column_raises_the_question(tmp_path, is_above):
    stays = make_stays([15] * 4).assign(year=2026, days=3)
    parts = []
    for ward, rows in stays.groupby("ward"):
        total = add_up(f"{ward} Total", rows).assign(year=2026, days=3)
        parts += [total, rows] if is_above else [rows, total]
    pd.concat(parts).to_csv(tmp_path / "stays.csv", index=False)
    assert find_totals_question(tmp_path / "stays.csv") is not None
    assert [row[0] for row in read_rows(tmp_path / "stays.csv")] == list(stays.ward)


@pytest.mark.parametrize("label", ["Total", "Maximum"])
@pytest.mark.parametrize("sizes", [(500, 500, 0), (500, 2, 0), (400, 1, 30), (400, 6000, 30)])
def test_sorted_category_with_the_label_of_a_summary_is_data(tmp_path, label, sizes):
    stays = make_stays([*sizes, 0]).replace("North", label)
    stays.to_csv(tmp_path / "stays.csv", index=False)
    assert len(read_rows(tmp_path / "stays.csv")) == len(stays)
    assert find_totals_question(tmp_path / "stays.csv") is None


@pytest.mark.parametrize("label", ["Total", "Total 2026"])
def test_last_line_of_totals_is_skipped_without_a_question(tmp_path, label):
    stays = make_stays([15] * 4)
    pd.concat([stays, add_up(label, stays)]).to_csv(tmp_path / "stays.csv", index=False)
    assert len(read_rows(tmp_path / "stays.csv")) == len(stays)
    assert find_totals_question(tmp_path / "stays.csv") is None


@pytest.mark.parametrize("share", [0.01, 0.3, 0.7])
def test_category_that_is_named_total_is_kept(tmp_path, share):
    random = np.random.default_rng(1)
    names = random.choice(["Total knee", "Partial knee"], 500, p=[share, 1 - share])
    columns = {
        "operation": names,
        "died": random.integers(0, 2, 500),
        "days": random.integers(1, 5, 500),
    }
    pd.DataFrame(columns).to_csv(tmp_path / "knees.csv", index=False)
    assert len(read_rows(tmp_path / "knees.csv")) == 500
    assert find_totals_question(tmp_path / "knees.csv") is None


@pytest.mark.parametrize(
    "line", ["{0},Ward 3{1},ok\n", '{0},"Ward 3{1}",ok\n', "{0},Ward 3,ok{1}\r\n"]
)
@pytest.mark.parametrize("period", [1, 7])
def test_nul_padding_of_a_text_cell_costs_no_row(tmp_path, monkeypatch, line, period):
    monkeypatch.setattr(tokenizer, "BLOCK_CHARACTERS", 100)
    lines = [line.format(age, "\0" * 6 * (age % period == 0)) for age in range(40)]
    (tmp_path / "padded.csv").write_text("age,ward,state\n" + "".join(lines), newline="")
    assert read_rows(tmp_path / "padded.csv") == [(str(age), "Ward 3", "ok") for age in range(40)]


@pytest.mark.parametrize(
    "damaged", ["ok,2\0\0\0\n", "ok,2\0\0\0ok,21\n", "o" + "\0" * 512 + ",21\n"]
)
def test_line_that_a_power_cut_has_damaged_is_still_skipped(tmp_path, damaged):
    (tmp_path / "log.csv").write_text("state,temp\n" + "ok,21\n" * 20 + damaged + "ok,21\n" * 20)
    assert read_rows(tmp_path / "log.csv") == [("ok", "21")] * 40
