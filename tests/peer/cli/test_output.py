from __future__ import annotations

import pytest

from peer.terminal.output import align_columns, measure_width, sparkline, wrap_line
from peer.text.formatting import escape_unprintable, format_duration, format_score


def test_alignment_handles_wide_and_combining_characters() -> None:
    lines = align_columns([["名前", "x"], ["ab", "y"], ["e\u0301", "z"], ["\x1b[1mbo\x1b[0m", "w"]])
    assert [measure_width(line.rpartition("   ")[0]) for line in lines][:2] == [4, 4]
    assert lines[1] == "ab     y"


@pytest.mark.parametrize(
    ("seconds", "text"),
    [
        (-1, "0 s"),
        (59, "59 s"),
        (60, "1 min"),
        (7200, "2 h"),
        (5400, "90 min"),
        (86_390, "1 day"),
        (200_000, "2 days"),
    ],
)
def test_durations_use_the_largest_unit(seconds: float, text: str) -> None:
    assert format_duration(seconds) == text


def test_only_fractional_metrics_are_percentages() -> None:
    assert (
        format_score(0.934, "accuracy"),
        format_score(0.934, "r2"),
        format_score(None, "r2"),
    ) == ("93 %", "0.93", "–")


def test_sparkline_shows_trend_and_flattens_noise() -> None:
    assert sparkline([0.4, 0.6, 0.8, 0.93], 8)[0] == "▁"
    assert sparkline([0.4, 0.6, 0.8, 0.93], 8)[-1] == "█"
    assert len(set(sparkline([0.931, 0.930, 0.932], 8))) == 1
    assert sparkline([], 8) == ""


def test_long_sparkline_is_downsampled_and_keeps_last_value() -> None:
    line = sparkline([i / 100 for i in range(100)], 16)
    assert len(line) == 16
    assert line[-1] == "█"


def test_long_line_wraps_with_hanging_indent() -> None:
    line = "  \x1b[1mfrom\x1b[0m      " + "temp, " * 20
    lines = wrap_line(line, 40)
    assert all(measure_width(part) <= 40 for part in lines)
    assert lines[1].startswith(" " * 12 + "temp")
    assert "".join(lines).count("temp") == 20


@pytest.mark.parametrize("columns", [30, 60, 80])
@pytest.mark.parametrize(
    "sentence",
    ["To find more at the cost of false alarms, run: {}", "Run `{}` first.", "{}   hint"],
)
def test_suggested_command_stays_on_one_line(sentence, columns) -> None:
    command = "chinwag --home ada model use houses --class-weight balanced"
    line = sentence.format(command)
    lines = wrap_line(line, columns)
    assert any(command in part for part in lines)
    assert all(command in part or 0 < len(part) <= columns for part in lines)
    assert " ".join(lines).split() == line.split()


def test_line_with_long_link_is_not_wrapped() -> None:
    line = "  chinwag join chinwag:" + "a" * 200
    assert wrap_line(line, 80) == [line]


def test_alignment_uses_escaped_width() -> None:
    lines = align_columns([["a\x07", "|"], ["longer", "|"]])
    assert [escape_unprintable(line).index("|") for line in lines] == [9, 9]
