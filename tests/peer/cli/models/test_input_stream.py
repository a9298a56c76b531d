"""Tests of `predict -` with input that arrives line by line."""

import os
import subprocess
import sys

import pytest

from peer.cli.models import input_stream

from .test_predict import file, held, table  # noqa: F401  (fixtures)


@pytest.mark.slow
def test_each_line_is_answered_before_the_next_is_written(held):  # noqa: F811
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
    with subprocess.Popen(
        [sys.executable, "-m", "chinwag", "predict", "-"], text=True, env=os.environ, **pipes
    ) as process:

        def ask(text):
            process.stdin.write(text)
            process.stdin.flush()
            return process.stdout.readline()

        assert ask("Temp,rpm\n29,1460\n") == "Temp,rpm,prediction,probability\n"
        assert process.stdout.readline().startswith("29,1460,yes,")
        assert ask("20,1500\n29,").startswith("20,1500,no,")
        assert ask("1461\n").startswith("29,1461,yes,")
        process.stdin.close()
        assert process.stdout.read() == ""
        assert process.wait() == 0


def run_batches(chinwag, monkeypatch, batches, *options):
    monkeypatch.setattr(
        input_stream,
        "read_batches",
        lambda: iter([*((batch, False) for batch in batches), (b"", True)]),
    )
    return chinwag("predict", "-", *options)


def test_batches_give_the_output_of_the_whole_file(chinwag, held, file, monkeypatch):  # noqa: F811
    monkeypatch.setattr(input_stream, "CONTEXT_LINES", 4)
    lines = file.read_bytes().splitlines(keepends=True)
    ran = run_batches(
        chinwag,
        monkeypatch,
        [lines[0], b"".join(lines[1:9]), lines[9], b"\n", b"".join(lines[10:])],
    )
    assert (ran.code, ran.out) == (0, chinwag("predict", str(file)).out)


def test_bad_line_is_reported_and_the_stream_goes_on(chinwag, held, monkeypatch):  # noqa: F811
    ran = run_batches(
        chinwag,
        monkeypatch,
        [b"Temp,rpm\n29,1460\n20,1500\n", b"20,1501\n1,2,3,4\n29,1462\n", b"20\n"],
    )
    assert [row["rpm"] for row in table(ran.out)] == ["1460", "1500", "1501", "1462"]
    assert ran.code == 6
    assert "starting at line 5" in ran.err
    assert "Line 7 was skipped" in ran.err


def test_json_lines_are_answered(chinwag, held, monkeypatch):  # noqa: F811
    ran = run_batches(
        chinwag,
        monkeypatch,
        [b'{"Temp": 29, "rpm": 1460}\n', b'{"rpm": 1500, "Temp": 20, "note": "x"}\n'],
    )
    assert [(row["Temp"], row["prediction"]) for row in table(ran.out)] == [
        ("29", "yes"),
        ("20", "no"),
    ]


def test_missing_column_is_reported_at_once(chinwag, held, monkeypatch):  # noqa: F811
    def read_batches():
        yield b"volts,rpm\n29,1460\n", False
        pytest.fail("the command waited for more input")

    monkeypatch.setattr(input_stream, "read_batches", read_batches)
    assert "has no column Temp" in chinwag("predict", "-").err


def test_text_at_the_end_of_the_first_lines_costs_no_later_row(chinwag, held, monkeypatch):  # noqa: F811
    ran = run_batches(chinwag, monkeypatch, [b"Temp,rpm\n29,1460\nrestarted\n", b"20,1500\n"])
    assert [row["rpm"] for row in table(ran.out)] == ["1460", "1500"]
    assert "No prediction for line 3 " in ran.err


def test_only_a_real_note_holds_its_lines_back():
    stray = b'1,2,"\n3,4,ok\n5,6,ok\n'
    assert input_stream._cut_ready_lines(stray) == stray
    assert (
        input_stream._cut_ready_lines(b'1,2,ok\n3,4,"Called,\nno answer\nat all\n') == b"1,2,ok\n"
    )
