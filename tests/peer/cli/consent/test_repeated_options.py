"""Advice repeats the typed options, unless it holds them or another choice for them."""

from types import SimpleNamespace

import pytest

from peer.cli.consent import repeated_options
from peer.local_api.api_client import ControlError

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
