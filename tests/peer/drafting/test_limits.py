"""A task with too many classes or targets, or too long a card, is refused with the limit."""

import pytest

from peer.drafting.builder import build_task
from peer.drafting.network_view import NetworkView
from peer.drafting.options import DraftError, TaskOptions
from peer.drafting.rules import apply_rules
from peer.drafting.task_request import NewColumn, NewTarget, NewTask
from peer.learning.errors import DataError
from peer.tabular.profiling.dataset_profile import derive_card_fields, profile_source


def profile(tmp_path, labels):
    path = tmp_path / "birds.csv"
    rows = "".join(f"{k % 17}.5,{k % 5},{label}\n" for k, label in enumerate(labels * 6))
    path.write_text(f"wing,weight,species\n{rows}")
    return profile_source(str(path), "species")


def list_species(count):
    return [f"species_{k}" for k in range(count)]


@pytest.mark.parametrize("model", [None, "lda"])
def test_limit_on_classes_is_named(tmp_path, model):
    fields = derive_card_fields(profile(tmp_path, list_species(256)), model)
    assert len(fields.target.classes) == 256
    with pytest.raises(DataError, match="256 classes at most"):
        derive_card_fields(profile(tmp_path, list_species(257)), model)


def test_declared_classes_count_towards_the_limit(tmp_path):
    with pytest.raises(DataError, match="257 classes, and a task has 256 at most"):
        derive_card_fields(profile(tmp_path, list_species(256)), more_classes=["wren"])


def test_task_with_noise_can_declare_a_few_of_too_many_labels(tmp_path):
    report = profile(tmp_path, list_species(300))
    fields = derive_card_fields(report, "lda", more_classes=list_species(3), is_noisy=True)
    assert list(fields.target.classes) == list_species(3)
    with pytest.raises(DataError, match="256 classes at most"):
        derive_card_fields(report, "lda", more_classes=list_species(3))


def test_amounts_are_not_taken_for_too_many_classes(tmp_path):
    report = profile(tmp_path, [f"{k}.25" for k in range(300)])
    assert derive_card_fields(report).model == "ridge"
    with pytest.raises(DataError, match="holds amounts"):
        derive_card_fields(report, "lda")


def test_limit_on_targets_is_named():
    targets = tuple(NewTarget(f"y{k}") for k in range(16))
    assert apply_rules(TaskOptions(extra_targets=targets[1:])).options.extra_targets == targets[1:]
    with pytest.raises(DraftError, match="17 targets are too many: a task has 16 at most"):
        apply_rules(TaskOptions(extra_targets=targets))


def test_long_card_is_refused_while_it_is_drafted():
    def build(n_columns):
        columns = tuple(NewColumn(f"{k:0100}") for k in range(n_columns))
        schema = NewTask("wide", columns, "standard-scaling")
        return build_task(schema, TaskOptions(), NetworkView("A", "A", (), ()), now=1)

    assert len(build(500).task.columns) == 500
    with pytest.raises(DraftError, match="61,440 is the maximum; leave out columns"):
        build(600)
