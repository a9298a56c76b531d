"""Tests of the prompt in which an owner says what a differently spelled value means."""

import io

from peer.cli.studies.spellings import ask_for_meanings
from peer.client.responses import view_response
from peer.terminal.output import CommandOutput, GlobalOptions


def test_meaning_is_given_by_number_or_by_name(monkeypatch):
    unmatched = [
        {"column": "sex", "value": value, "rows": 30, "choices": ["female", "male"]}
        for value in ("man", "kvinna", "annat")
    ]
    monkeypatch.setattr("sys.stdin", io.StringIO("3\nMale\n1\n\n"))
    assert ask_for_meanings(CommandOutput(GlobalOptions()), view_response(unmatched)) == {
        "sex:man": "male",
        "sex:kvinna": "female",
    }
