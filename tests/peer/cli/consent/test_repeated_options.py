"""Advice repeats the typed options, unless it holds them or another choice for them."""

import shlex
from types import SimpleNamespace

import pytest

from peer.cli.consent import repeated_options
from peer.cli.datasets.commands import map_columns
from peer.cli.datasets.options import extend_map_suggestion, parse_mapping
from peer.cli.studies.commands import accept as accept_study
from peer.cli.tasks.commands import accept as accept_task
from peer.text.errors import ControlError

TYPED = ["--data", "my rows.csv", "--sheet=2", "--map", "a b=NA", "--map=c=d", "--no-propose"]


def fail(monkeypatch, words, sentence, advice):
    out = SimpleNamespace(settings=SimpleNamespace(words=words))
    monkeypatch.setattr(repeated_options, "get_output", lambda: out)
    with pytest.raises(ControlError) as raised, repeated_options.repeat_typed_options():
        raise ControlError(sentence, advice, 2)
    return raised.value


@pytest.mark.parametrize(
    ("advice", "added"),
    [
        ("--propose", "--data 'my rows.csv' --sheet 2 --map 'a b=NA' --map c=d"),
        ("--data FILE", "--map 'a b=NA' --map c=d --no-propose"),
        ("--data FILE --map 'a b=COLUMN'", "--map c=d --no-propose"),
    ],
)
def test_accepting_command_gets_the_options_that_it_lacks(monkeypatch, advice, added):
    error = fail(monkeypatch, TYPED, "It failed.", f"chinwag task accept 'a task' {advice}")
    assert error.next == f"chinwag task accept 'a task' {added} {advice}"


def test_options_that_are_not_terms_are_repeated_only_where_they_exist(monkeypatch):
    words = ["--split-by", "patient", "--at-once", "--yes"]
    error = fail(monkeypatch, words, "It failed.", "chinwag task accept risk --propose")
    assert error.next == "chinwag task accept risk --split-by patient --at-once --propose"
    advice = "chinwag data map risk c=COLUMN"
    assert fail(monkeypatch, words, "It failed.", advice).next == advice


def test_mapping_command_gets_only_the_terms(monkeypatch):
    words = [*TYPED, "--only", "ann", "--only=bob"]
    error = fail(monkeypatch, words, "It failed.", "chinwag data map risk c=COLUMN")
    assert error.next == "chinwag data map risk --no-propose --only ann --only bob c=COLUMN"


def test_only_a_quoted_command_in_the_sentence_is_completed(monkeypatch):
    sentence = "Run `chinwag task accept risk`, and not chinwag task accept other."
    error = fail(monkeypatch, ["--every", "1h"], sentence, None)
    assert error.sentence == sentence.replace("risk", "risk --every 1h")


def test_password_of_a_database_is_not_repeated(monkeypatch):
    words = ["--data", "postgresql://reader:secret@db/ward"]
    assert "secret" not in fail(monkeypatch, words, "It failed.", "chinwag task accept risk").next


@pytest.mark.parametrize(
    ("advice", "added"),
    [
        ("study accept cohort --data FILE", " --unit temp=°F"),
        ("study accept cohort --unit 'lab=mg'", " --unit temp=°F"),
        ("study accept cohort --unit 'temp=K'", ""),
        ("study accept cohort --map 'temp: unit=°F'", ""),
        ("task accept cohort --propose", ""),
    ],
)
def test_unit_is_repeated_where_it_is_missing_and_the_option_exists(monkeypatch, advice, added):
    error = fail(monkeypatch, ["--unit", "temp=°F"], "It failed.", f"chinwag {advice}")
    expected = advice.replace("cohort", f"cohort{added}")
    assert shlex.split(error.next) == ["chinwag", *shlex.split(expected)]


@pytest.mark.parametrize("command", [accept_task, accept_study, map_columns])
def test_every_option_of_an_accepting_command_is_recognized(command):
    names = {name for each in command.params for name in (*each.opts, *each.secondary_opts)}
    # The owner confirms the advised command anew.
    names = {name for name in names if name.startswith("--")} - {"--yes"}
    names -= {"--home", "--json", "--quiet", "--verbose", "--no-color", "--help-all", "--version"}
    assert not {name for name in names if not repeated_options._list_typed_options([name, "x"])}


def test_repeated_kind_of_readings_can_be_typed_for_a_forecast():
    entries = {"*: readings": "total"}
    advice = extend_map_suggestion("chinwag data map water time=COLUMN", "water", {}, entries)
    fields = {"name": "water", "columns": [], "target": "time", "classes": []}
    task = SimpleNamespace(extra_targets=None, definitions=None, forecast=True, **fields)
    assert parse_mapping(shlex.split(advice)[4:], task) == entries | {"time": "COLUMN"}
    task.forecast = None
    with pytest.raises(ControlError):
        parse_mapping(shlex.split(advice)[4:], task)


def test_command_after_a_repaired_mapping_does_not_repeat_the_failed_one(monkeypatch):
    words = ["--map", "age=Altr", "--every", "1h"]
    advice = "chinwag data map risk age=COLUMN   then run: chinwag task accept risk --at-once"
    error = fail(monkeypatch, words, "It failed.", advice)
    assert error.next == advice.replace("risk", "risk --every 1h")


def test_options_of_a_study_are_those_of_its_command():
    names = {name for each in accept_study.params for name in (*each.opts, *each.secondary_opts)}
    assert set(repeated_options._STUDY_OPTIONS) <= names
