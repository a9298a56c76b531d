"""A file of a folder is read as it is alone, whether or not it takes the layout of another."""

import pytest

from peer.tabular.io.delimited import layout_detection
from peer.tabular.io.table import read_table

HEADER = "time,temp,state\n"


def format_day(day, n_rows=20):
    return "".join(f"2026-03-{day:02} {k:02}:00,{day}.{k},ok\n" for k in range(n_rows))


def list_rows(source):
    return [
        row for block in read_table(source).blocks() for row in zip(*block.columns, strict=True)
    ]


@pytest.mark.parametrize(
    ("text", "is_followed"),
    [
        (HEADER + format_day(2), True),
        (HEADER + format_day(2, 1), True),
        (HEADER + format_day(2) + "2026-03-02 21:00,,ok\n", True),
        (HEADER + "UTC,°C,\n" + format_day(2), False),
        (HEADER + format_day(2) + "Total,41.9,\n", False),
        (HEADER + format_day(2) + "2026-03-02 21:00,2\n", False),
        (HEADER + format_day(2) + HEADER + format_day(3), False),
        ("Logger 7\n" + HEADER + format_day(2), False),
        ((HEADER + format_day(2)).replace(",", "\t"), False),
    ],
)
def test_second_file_yields_its_own_rows(tmp_path, monkeypatch, text, is_followed):
    files = [tmp_path / "a.csv", tmp_path / "b.csv"]
    files[0].write_text(HEADER + format_day(1), "utf-8")
    files[1].write_text(text, "utf-8")
    expected = [row for file in files for row in list_rows(file)]
    detected = []
    infer = layout_detection._infer_layout

    def record(source, *arguments):
        detected.append(source.path)
        return infer(source, *arguments)

    monkeypatch.setattr(layout_detection, "_infer_layout", record)
    assert list_rows(tmp_path) == expected
    assert (files[1] not in detected) == is_followed
