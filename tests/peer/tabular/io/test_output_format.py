"""Tests of writing tables."""

import os

from peer.tabular.io.output_format import OutputFormat, write_table


def test_named_pipe_is_written_and_not_replaced(tmp_path):
    pipe = tmp_path / "predictions"
    os.mkfifo(pipe)
    reader = os.open(pipe, os.O_RDONLY | os.O_NONBLOCK)
    try:
        assert write_table(str(pipe), ["a"], [["1"]], OutputFormat()) == 1
        assert os.read(reader, 100) == b"a\n1\n"
    finally:
        os.close(reader)
    assert pipe.is_fifo()
