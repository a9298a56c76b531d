"""Tests for text files whose lines are converted before they are split."""

import pytest

from peer.tabular.io.delimited import tokenizer
from peer.tabular.io.table import read_table


@pytest.mark.parametrize("characters", [7, 1000])
@pytest.mark.parametrize(
    ("header", "row"),
    [
        ("age  ward name   kg\n---- ----------- ----\n", "  41 day, care   70.5\n"),
        (
            "% a study\n@relation r\n@attribute age real\n@attribute 'ward name' string\n@ATTRIBUTE kg real\n@DATA\n",
            "41,'day, care',70.5\n",
        ),
        ('"age,ward name,kg"\n', '"41,""day, care"",70.5"\n'),
    ],
    ids=["fixed width", "arff", "doubly quoted"],
)
def test_layout_is_read_with_its_original_line_numbers(
    make_file, monkeypatch, header, row, characters
):
    monkeypatch.setattr(tokenizer, "BLOCK_CHARACTERS", characters)
    table = read_table(make_file(header + row * 4))
    assert table.names == ("age", "ward name", "kg")
    rows = [
        cells for block in table.blocks() for cells in zip(block.lines, *block.columns, strict=True)
    ]
    assert rows == [(header.count("\n") + k, "41", "day, care", "70.5") for k in range(1, 5)]


def test_underlined_title_does_not_define_columns(make_file):
    assert read_table(make_file("Ward report\n---- ------\nage,kg\n" + "41,70.5\n" * 9)).names == (
        "age",
        "kg",
    )
