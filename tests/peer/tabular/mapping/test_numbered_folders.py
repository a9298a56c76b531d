"""Folders of examples whose names are equal as numbers, such as 1.1 and 1.10, are two classes."""

import pytest

from peer.learning.embeddings import Embedding
from peer.learning.errors import DataError
from peer.tabular.loader import read_rows
from peer.tabular.mapping.category_proposals import find_proposal
from peer.tabular.profiling.dataset_profile import profile_source
from protocol.cards.task_drafts import draft_task
from protocol.cards.tasks import Column, Target

NAMES = Embedding("image", "some/encoder", "0" * 16).name_columns(2)


def write_vectors(make_file, *labels):
    lines = [f"0.{k + 11},0.{k * 7 % 89 + 10},{labels[k % len(labels)]},g{k}\n" for k in range(60)]
    return make_file(",".join([*NAMES, "label", "folder"]) + "\n" + "".join(lines))


def make_task(*classes):
    columns = tuple(Column(name, False) for name in NAMES)
    return draft_task(columns, Target("label", classes), "lda", is_extensible=True)


def test_new_task_keeps_both_classes(make_file):
    source = write_vectors(make_file, "1.1", "1.10", "1.2")
    classes = profile_source(source, "label", {"label": "category"}).classes
    assert classes == {"1.1": 20, "1.10": 20, "1.2": 20}
    assert list(read_rows(make_task(*classes), source, {}).y[:3]) == [0, 1, 2]


def test_further_folder_is_proposed_instead_of_merged(make_file):
    source = write_vectors(make_file, "1.1", "1.10", "1.2")
    task = make_task("1.1", "1.2")
    with pytest.raises(DataError, match=r"1\.10"):
        read_rows(task, source, {})
    assert find_proposal(task, source, {}, is_forced=True).classes == ["1.10"]


def test_stored_task_still_reads_a_folder_that_it_has_respelled(make_file):
    rows = read_rows(make_task("1.1", "1.2"), write_vectors(make_file, "1.10", "1.2"), {})
    assert list(rows.y[:2]) == [0, 1]
    assert "label: 1.10 counts as 1.1." in rows.notes
