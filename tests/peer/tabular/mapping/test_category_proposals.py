"""Tests of which local classes and categories a device proposes."""

import pytest

from peer.learning.errors import DataError
from peer.tabular.mapping.category_proposals import Proposal, find_proposal
from peer.tabular.profiling.column_types import make_one_hot_columns
from protocol.cards.task_drafts import draft_task
from protocol.cards.tasks import Column, Target


@pytest.fixture
def propose(tmp_path):
    def propose(
        wards=("Medicine",) * 30,
        labels="no yes",
        classes="no yes",
        mapping=None,
        age="{}.5",
        **options,
    ):
        labels = labels.split()
        rows = [
            f"{age.format(k)},{ward},{labels[k % len(labels)]}\n" for k, ward in enumerate(wards)
        ]
        (tmp_path / "site.csv").write_text("age,ward,y\n" + "".join(rows))
        columns = (Column("age", False), *make_one_hot_columns("ward", ["Medicine", "Surgery"], ()))
        task = draft_task(columns, Target("y", tuple(classes.split())), "lda", is_extensible=True)
        return find_proposal(task, str(tmp_path / "site.csv"), mapping or {}, **options)

    return propose


def test_only_frequent_unknown_categories_are_proposed(propose):
    wards = (
        ["medicine"] * 9
        + ["Oncology"] * 3
        + ["ONCOLOGY"] * 2
        + ["Psychiatry"] * 4
        + [""] * 5
        + ["Chirurgie"] * 9
    )
    assert propose(wards, mapping={"ward:Chirurgie": "Surgery"}) == Proposal(
        categories={"ward": ["Oncology", ""]}
    )


@pytest.mark.parametrize(
    ("classes", "labels", "new"),
    [
        ("ok worn", "leak", ["leak"]),
        ("stage1 stage2", "stage1 stage3", ["stage3"]),
        ("0 1", "0 1 2.0", ["2"]),
        ("no yes", "No maybe", ["maybe"]),
    ],
)
def test_new_classes_are_proposed(propose, classes, labels, new):
    assert propose(labels=labels, classes=classes) == Proposal(classes=new)


@pytest.mark.parametrize(
    ("classes", "labels"),
    [
        ("no yes", "ja nein"),
        ("0 1", "1 2"),
        ("setosa versicolor virginica", "Iris-setosa"),
        ("0 1", "-1 1"),
        ("benign malignant", "benign malignent"),
        ("benign malignant", "M"),
        ("1 2 3 4 5 6 7 8 9", "9 14 22"),
    ],
)
def test_other_codings_are_held_back_unless_forced(propose, classes, labels):
    held_back = propose(labels=labels, classes=classes)
    assert not held_back.classes
    assert propose(labels=labels, classes=classes, is_forced=True).classes == held_back.doubtful


@pytest.mark.parametrize(
    ("classes", "labels", "is_proposed"),
    [
        ("cat dog owl", "bee fox hen", True),
        ("0 1 2", "3 4 5", True),
        ("cat dog owl", "0 1 2", False),
        ("0 1 2", "1 2 3", False),
        ("cat dog", "Hund Katze", False),
    ],
)
def test_one_owner_may_have_equally_many_other_classes(propose, classes, labels, is_proposed):
    assert not propose(labels=labels, classes=classes).classes
    proposal = propose(labels=labels, classes=classes, has_one_owner=True)
    assert proposal.classes == (labels.split() if is_proposed else [])


def test_table_that_does_not_fit_proposes_nothing(propose):
    with pytest.raises(DataError, match="age"):
        propose(labels="no maybe", age="old")


@pytest.mark.parametrize(
    ("n_values", "stem", "has_room"),
    [(254, "w", True), (255, "w", False), (100, "w" * 55, True), (120, "w" * 55, False)],
    ids=["a full card", "too many", "a full notice", "too long"],
)
def test_categories_without_room_are_omitted_but_classes_are_not(propose, n_values, stem, has_room):
    found = propose([f"{stem}{k}" for k in range(n_values)] * 5, labels="no yes dead")
    assert found.classes == ["dead"]
    assert (list(found.categories), found.omitted) == (
        ["ward"] * has_room,
        ["ward"] * (not has_room),
    )
