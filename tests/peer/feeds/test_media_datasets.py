"""The preprocessing of a new task, the spelling of its classes, and warnings of lost content."""

import pytest

from peer.feeds.media_datasets import create_embedding
from peer.media import encoder_files
from peer.tabular.io.cells.label_text import fold_separators
from peer.tabular.loader import read_rows
from peer.tabular.mapping.category_proposals import find_proposal
from protocol.cards.task_drafts import draft_task
from protocol.cards.tasks import Column, Target
from tests.peer.feeds.media import EMBEDDING, NumberEncoder, Result, create_table, write_files


@pytest.mark.parametrize(("medium", "version"), [("image", 2), ("sound", 2), ("text", 1)])
def test_new_task_uses_the_latest_preprocessing(tmp_path, medium, version):
    write_files(tmp_path, {name: name for name in encoder_files.list_required_files(medium)})
    embedding = create_embedding(tmp_path, "./encoder", medium, None)
    assert encoder_files.check_digest(tmp_path, embedding) == version


def test_separators_between_words_do_not_distinguish_classes():
    assert len(set(map(fold_separators, ["Blue Tit", "blue_tit", "blue-tit", "BlueTit"]))) == 1
    distinct = ["1-2", "12", "1_2", "-12", "B-", "B", "B+", "v1.1", "v11"]
    assert len(set(map(fold_separators, distinct))) == len(distinct)


def test_other_spelling_counts_as_the_class_of_the_task(tmp_path):
    files = {"blue_tit/a.jpg": "1 2 3", "blue-tit/b.jpg": "9 1 1", "great_tit/c.jpg": "1 9 1"}
    write_files(tmp_path / "photos", files)
    feed, _, table = create_table(tmp_path, tmp_path / "photos", layout=2)
    assert sorted(table.update(NumberEncoder).classes.values()) == [1, 2]
    columns = tuple(Column(name, False) for name in EMBEDDING.name_columns(3))
    task = draft_task(columns, Target("class", ("Blue Tit", "Great Tit")), "lda")
    assert sorted(read_rows(task, str(feed.table), {}).y) == [0, 0, 1]
    assert find_proposal(task, str(feed.table), {}, is_forced=True).classes == []


def update_folder(tmp_path, files, encoder=NumberEncoder):
    write_files(tmp_path / "photos", files)
    return create_table(tmp_path, tmp_path / "photos")[2].update(encoder)


@pytest.mark.parametrize("labels", [["owl", "wren"], ["owl"]])
def test_distinct_files_with_nearly_equal_vectors_are_reported(tmp_path, labels):
    files = {f"{labels[k % len(labels)]}/{k}.jpg": f"9000 4000 {k}" for k in range(8)}
    assert "100%" in update_folder(tmp_path, files).state.warning


def test_copies_within_a_class_are_not_reported(tmp_path):
    files = {f"owl/{k}.jpg": f"9000 0 {k}" for k in range(4)}
    files |= {f"wren/{k}.jpg": f"0 9000 {k}" for k in range(4)}
    assert update_folder(tmp_path, files).state.warning is None


def test_loss_is_reported_and_its_example_is_kept(tmp_path):
    class LossyEncoder(NumberEncoder):
        def encode(self, contents):
            for result in super().encode(contents):
                yield Result(result.index, result.vector, "is faint")

    update_folder(tmp_path, {"owl/a.jpg": "1 2 3"}, LossyEncoder)
    update = update_folder(tmp_path, {"wren/b.jpg": "9 2 3"})
    assert update.state.rows == 2
    assert "owl/a.jpg is faint" in update.state.warning
