"""Files are predicted and scored block by block, with the results of the whole file."""

import numpy as np
import pytest

from peer.client.file_replacement import open_replacement
from peer.client.file_scores import predict_labelled_file
from peer.learning.errors import DataError
from peer.tabular.io.delimited import tokenizer
from peer.tabular.io.output_format import write_table
from peer.tabular.io.table import read_table
from peer.tabular.loader import read_rows
from peer.worker.file_prediction import predict_table
from peer.worker.jobs import fit_local_model
from peer.worker.predictor import Predictor
from protocol.cards.tasks import Column

LINES = [f"{k % 50},{k % 7},{'yes' if k % 50 > 20 else 'no'},fine" for k in range(100)]


def format_table(lines):
    return "temp,rpm,fault,remark\n" + "\n".join(lines) + "\n"


@pytest.fixture
def model(make_task, make_file, monkeypatch):
    monkeypatch.setattr(tokenizer, "BLOCK_CHARACTERS", 4096)
    task = make_task(("temp", Column("rpm", False, low=0.0, high=10.0)))
    return fit_local_model(task, read_rows(task, make_file(format_table(LINES)), {}))


def test_each_note_counts_all_blocks(model, make_file):
    source = make_file(format_table([*LINES, "5000,1,yes,=1+1", "warm,1,no,"] * 30), "long.csv")
    assert len(list(read_table(source).blocks())) > 2
    table = predict_table(Predictor.build([model]), source, "out.csv", None)
    rows = list(table.rows)
    whole = read_rows(model.task, source, {}, allow_missing=True)
    labels = [model.task.target.classes[index] for index in model.predict(whole.X)]
    expected = ["" if row[0] == "warm" else label for row, label in zip(rows, labels, strict=True)]
    assert [row[4] for row in rows] == expected
    assert rows[-2][3] == "'=1+1"
    assert table.notes[:-2] == list(whole.notes)
    assert len(table.tally.refused.lines) == len(table.tally.refused.distant_lines) == 30

    _, scored, n_refused, _ = predict_labelled_file(Predictor.build([model]), source)
    is_answered = np.array(expected) != ""
    assert n_refused == 30
    np.testing.assert_array_equal(scored.truth, whole.y[is_answered])
    np.testing.assert_allclose(scored.probabilities, model.predict_proba(whole.X[is_answered]))


def test_failure_in_a_late_block_leaves_the_earlier_output(model, make_file, tmp_path, monkeypatch):
    source = make_file(format_table([*LINES * 30, "1,2,no,fine"]), "long.csv")
    target = tmp_path / "out.csv"
    target.write_text("earlier")
    table = predict_table(Predictor.build([model]), source, str(target), None)
    monkeypatch.setattr(tokenizer, "MAX_LINE_CHARACTERS", 100)
    with open(source, "r+b") as file:
        file.seek(-10_000, 2)
        file.write(b"1" * 10_000)
    with (
        pytest.raises(DataError, match="has more than"),
        open_replacement(target) as file,
    ):
        write_table(file, target.name, table.header, table.rows, table.style)
    assert [path.read_text() for path in tmp_path.glob("out*")] == ["earlier"]


def test_row_beyond_a_declared_range_costs_only_itself(model, make_file):
    source = make_file(format_table(["1,12,no,", *LINES * 30, "1,13,no,"]), "long.csv")
    table = predict_table(Predictor.build([model]), source, "-", None)
    assert len(list(table.rows)) == 3002
    assert table.tally.refused.lines == {2, 3003}
    assert "line 2 of long.csv, line 3003 of long.csv" in table.notes[-1]
    table = predict_table(
        Predictor.build([model]), make_file(format_table(["1,12,no,"] * 9)), "-", None
    )
    assert [row[4:] for row in table.rows] == [("", "")] * 9
