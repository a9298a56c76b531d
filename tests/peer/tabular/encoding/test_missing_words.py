"""A word in place of a number is imputed only if the model has learned from rows with it."""

import pytest

from peer.core.model_jobs import InputForm
from peer.tabular.loader import read_rows
from peer.worker.jobs import fit_local_model
from peer.worker.served_answers import predict_values
from peer.worker.served_model import ServedModel, ServedTarget
from protocol.cards.task_drafts import draft_task
from protocol.cards.tasks import Column, Target

TASK = draft_task((Column("flow", True), Column("room", True)), Target("power", ()), "ridge")


@pytest.mark.parametrize(("n_words", "is_predicted"), [(5, True), (4, False)])
def test_word_is_imputed_if_five_training_rows_have_it(make_file, n_words, is_predicted):
    lines = [f"{'ERR' if k < n_words else k * 7 % 41},{k % 9},{k}\n" for k in range(200)]
    rows = read_rows(TASK, make_file("flow,room,power\n" + "".join(lines)), {})
    target = ServedTarget(fit_local_model(TASK, rows))
    served = ServedModel(TASK, {0: target}, InputForm([]), rows.conventions)
    assert (predict_values(served, {"flow": "ERR", "room": 3}).refusal is None) == is_predicted
    assert predict_values(served, {"flow": "2O0", "room": 3}).now.answer is None
