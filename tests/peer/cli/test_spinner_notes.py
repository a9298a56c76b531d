"""A note does not run into the line of a spinner."""

import sys

from peer.terminal.output import CommandOutput, GlobalOptions


def test_note_goes_through_the_console_of_the_spinner(monkeypatch, capfd):
    monkeypatch.setenv("TERM", "xterm")
    monkeypatch.setenv("TTY_COMPATIBLE", "1")
    monkeypatch.setattr(CommandOutput, "is_terminal", True)
    monkeypatch.setattr(sys, "stderr", sys.__stderr__)
    out = CommandOutput(GlobalOptions())
    with out.busy("question 8"):
        out.note("Waiting for west.")
    assert "Waiting for west.\n" in capfd.readouterr().out
