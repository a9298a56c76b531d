"""Tests for matching labels to classes and for the commands suggested when they differ."""

from __future__ import annotations

import shlex

import pytest

from peer.cli.datasets.options import parse_mapping
from peer.client.responses import view_response
from peer.core.tasks.reporting.summary import describe
from peer.learning.embeddings import Embedding
from peer.learning.errors import DataError
from peer.tabular.loader import read_rows


def expect_error(task, source, mapping=None) -> DataError:
    with pytest.raises(DataError) as caught:
        read_rows(task, source, mapping or {})
    return caught.value


def parse_map_command(task, command: str) -> dict[str, str]:
    """Parse a `chinwag data map` command into the mapping that it creates."""
    words = shlex.split(command)
    assert words[:4] == ["chinwag", "data", "map", task.name]
    return {
        theirs: ours
        for theirs, ours in parse_mapping(words[4:], view_response(describe(b"", task))).items()
        if ours
    }


@pytest.mark.parametrize(
    ("classes", "labels", "expected"),
    [
        (("no", "yes"), ["YES", "no", "Yes.", "no ", "ｙｅｓ"], [1, 0, 1, 0, 1]),
        (("<=50K", ">50K"), ["<=50K.", ">50K.", "<=50k"], [0, 1, 0]),
        (("Yes", "no", "yes"), ["yes", "Yes", "No"], [2, 0, 1]),
    ],
)
def test_spelling_variants_match_class(make_task, make_file, classes, labels, expected):
    source = make_file("temp,rpm,fault\n" + "".join(f"1,2,{label}\n" for label in labels))
    assert read_rows(make_task(classes=classes), source, {}).y.tolist() == expected


def test_ambiguous_label_is_rejected(make_task, make_file):
    error = expect_error(
        make_task(classes=("Yes", "no", "yes")), make_file("temp,rpm,fault\n1,2,YES\n1,2,no\n")
    )
    assert "'YES', which is none of the task's classes (Yes, no, yes)" in error.sentence


def test_suggested_yes_no_mapping_works(make_task, make_file):
    task, source = (
        make_task(classes=("-1", "1")),
        make_file("temp,rpm,fault\n1,2,Yes\n1,2,No.\n1,2,Yes\n"),
    )
    assert read_rows(
        task, source, parse_map_command(task, expect_error(task, source).next)
    ).y.tolist() == [1, 0, 1]


def test_all_unknown_labels_are_reported_together(make_task, make_file):
    error = expect_error(
        make_task(), make_file("temp,rpm,fault\n1,2,ja\n1,2,nein\n1,2,ja\n1,2,no\n")
    )
    assert (
        error.sentence
        == "Line 2 of rows.csv: the target fault is 'ja', which is none of the task's classes (no, yes). Nor is 'nein'."
    )


@pytest.mark.parametrize("content", ["leak", "unsound", "-1", "0"])
def test_possible_new_class_is_not_guessed(make_task, make_file, content):
    task = make_task(classes=("sound", "1"))
    error = expect_error(task, make_file(f"temp,rpm,fault\n1,2,sound\n1,2,1\n1,2,{content}\n"))
    assert error.next.startswith(f"chinwag data map pumps fault:{content}=CLASS ")
    assert error.next.endswith(f"chinwag task accept pumps --propose --class={content}")


def test_new_class_of_vectors_is_reported_with_the_command_that_adds_it(make_task, make_file):
    [column] = Embedding("image", "tests/numbers", "0123456789abcdef").name_columns(1)
    task = make_task(columns=[column], classes=("owl", "wren"))
    error = expect_error(task, make_file(f"{column},fault\n0.1,owl\n0.2,auk\n"))
    assert "'auk'" in error.sentence
    assert "chinwag task accept pumps --propose" in error.sentence
    assert "rows.csv" not in error.sentence


def test_mapping_overrides_label_text(make_task, make_file):
    rows = read_rows(
        make_task(classes=("1", "2")),
        make_file("temp,rpm,fault\n1,2,1\n1,2,2.0\n"),
        {"fault:1": "2", "fault:2": "1"},
    )
    assert rows.y.tolist() == [1, 0]


def test_reversed_mapping_suggests_correction(make_task, make_file):
    task, source = make_task(), make_file("temp,rpm,fault\n1,2,ja\n1,2,no\n")
    error = expect_error(task, source, {"fault:yes": "ja"})
    assert (
        "'yes' is mapped to 'ja', which is none of the classes of pumps (no, yes)" in error.sentence
    )
    assert read_rows(task, source, parse_map_command(task, error.next)).y.tolist() == [1, 0]


def test_unknown_numeric_label_suggests_regression(make_task, make_file):
    task, source = make_task(classes=tuple("0123")), make_file("temp,rpm,fault\n1,2,3\n1,2,11\n")
    error = expect_error(task, source)
    assert (
        "'11', which is none of the task's classes (0, 1, 2, 3). The task treats fault as class labels"
        in error.sentence
    )
    assert (
        error.next
        == f"chinwag task new fault-number --target fault --kind fault=number --data {source}"
    )


@pytest.mark.parametrize(
    ("text", "pair"),
    [
        ("city=London=town", ("city=London", "town")),
        ("fault:<=50K=<=50K.", ("fault:<", "50K=<=50K.")),
        ("fault:<=50K.=<=50K", ("fault:<=50K.", "<=50K")),
        ("fault:yes=", ("fault:yes", "")),
    ],
)
def test_mapping_parser_handles_equals_sign_in_names(make_task, text, pair):
    task = make_task(columns=("city=London", "rpm"), classes=("<=50K", ">50K"))
    assert parse_mapping([text], view_response(describe(b"", task))) == dict([pair])
