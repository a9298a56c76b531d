"""Tests of the shared memory between the daemon and a training script."""

import os
import sys
from contextlib import closing

import pytest

from peer.local_api.script_buffer import MAX_BUFFER_BYTES, create_buffer, open_buffer

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="only Linux has anonymous files")


@pytest.fixture
def buffer():
    with closing(create_buffer(4, 2)) as created:
        yield created


def test_each_side_reads_what_the_other_has_written(buffer):
    with closing(open_buffer(buffer.address)) as opened:
        buffer.weights[:] = b"abcd"
        opened.update[:] = b"ef"
        assert (opened.name, opened.weights, buffer.update) == (buffer.name, b"abcd", b"ef")


def test_large_model_gets_no_buffer():
    assert create_buffer(MAX_BUFFER_BYTES, 1) is None


def test_closed_buffer_cannot_be_opened():
    created = create_buffer(4, 2)
    address = created.address
    created.close()
    assert open_buffer(address) is None


def test_unrelated_file_at_the_same_address_is_not_opened(buffer, tmp_path):
    (tmp_path / "other").write_bytes(bytes(6))
    with (tmp_path / "other").open("r+b") as file:
        assert open_buffer(f"{os.getpid()} {file.fileno()} {buffer.name} 4") is None


def test_buffer_cannot_be_shortened(buffer):
    descriptor = int(buffer.address.split()[1])
    with pytest.raises(PermissionError):
        os.ftruncate(descriptor, 0)
