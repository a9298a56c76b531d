"""A correction's form counts the rows of each class, because a classifier sums them apart."""

from random import Random

import pytest

from protocol.release_rule.plans import Terms
from tests.soak.edited_datasets import MIN_ROWS, CsvTable
from tests.soak.editing_owner import Owner, Scope

TASK = Scope(Terms(b"t" * 32, "task", 3, 1, MIN_ROWS), 0.0)

FIRST = dict(enumerate("a" * 10 + "b" * 10 + "c" * 3))


@pytest.mark.parametrize(
    ("added", "removed", "smallest_group"),
    [
        ("aaaa", (), 4),
        ("aaab", (), 1),
        ("aabb", (), 2),
        ("", (0, 1, 2), 3),
        ("", (0, 1, 10), 1),
        ("", (20, 21), 1),
        ("", (20, 21, 22), 3),
    ],
)
def test_form_names_the_smallest_group_of_any_class(tmp_path, added, removed, smallest_group):
    owner = Owner(0, CsvTable(tmp_path / "home"), Random(0), is_per_site=True)
    owner.join(TASK)
    owner.write(FIRST)
    state = owner.compare(TASK)
    state.datasets.add_release(TASK.terms.scope, state.view, None)
    kept = {number: label for number, label in FIRST.items() if number not in removed}
    owner.write(kept | dict(enumerate(added, len(FIRST))))
    owner.compare(TASK)
    assert owner.approve(TASK) == smallest_group
