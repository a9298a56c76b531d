"""Files are replaced whole, and keep everything but their content."""

import errno
import os
import subprocess
import sys

import pytest

from peer.client import file_replacement
from peer.client.file_replacement import open_replacement, replace_files

pytestmark = pytest.mark.skipif(os.name != "posix", reason="It needs links and descriptors.")


@pytest.fixture
def old(tmp_path):
    path = tmp_path / "old.csv"
    path.write_bytes(b"the old content")
    return path


def fail(*_):
    raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))


def test_error_while_writing_leaves_the_old_file_and_names_it(old):
    with pytest.raises(OSError, match=r"old\.csv'"), open_replacement(old):
        fail()
    assert [path.read_bytes() for path in old.parent.iterdir()] == [b"the old content"]


def test_no_file_of_a_group_is_replaced_unless_all_can_be_written(old):
    with pytest.raises(FileNotFoundError):
        replace_files({old: b"new", old.parent / "missing" / "card.json": b"{}"})
    assert [path.read_bytes() for path in old.parent.iterdir()] == [b"the old content"]


@pytest.mark.parametrize("content", [b"short", b"a new content that is longer"])
def test_hard_link_gets_the_new_content(old, content):
    link = old.with_name("link.csv")
    os.link(old, link)
    replace_files({old: content})
    assert [path.read_bytes() for path in old.parent.iterdir()] == [content, content]


def test_hard_linked_file_is_whole_if_it_cannot_grow(old, monkeypatch):
    os.link(old, old.with_name("link.csv"))
    monkeypatch.setattr(
        file_replacement, "flush_file", lambda file: fail() if "a" in file.mode else file.flush()
    )
    with pytest.raises(OSError, match="space"):
        replace_files({old: b"a new content that is longer"})
    assert old.read_bytes() == b"the old content"


def test_file_that_cannot_be_renamed_is_overwritten(old, monkeypatch):
    """A file that is mounted into a container behaves like this."""
    monkeypatch.setattr(os, "replace", fail)
    replace_files({old: b"new"})
    assert [path.read_bytes() for path in old.parent.iterdir()] == [b"new"]


def test_dangling_link_and_longest_name_are_written(tmp_path):
    target = tmp_path / ("é" * 125 + ".csv")
    link = tmp_path / ("x" * 251 + ".csv")
    link.symlink_to(target)
    replace_files({link: b"new"})
    assert (link.is_symlink(), target.read_bytes()) == (True, b"new")


@pytest.mark.slow
def test_redirected_standard_output_is_appended_to_and_gets_no_message(old, tmp_path):
    link = tmp_path / "stdout"
    link.symlink_to("/dev/fd/1")
    command = [sys.executable, "-m", "chinwag", "--home", tmp_path / "home", "release", "certify"]
    subprocess.run([*command[:-1], "keygen", tmp_path / "root.pem"], check=True)
    with old.open("ab") as file:
        arguments = ["ab" * 32, "--root", tmp_path / "root.pem", "-o", link]
        ran = subprocess.run([*command, *arguments], stdout=file, stderr=subprocess.PIPE)
    assert b"Wrote" in ran.stderr
    assert old.read_bytes().startswith(b"the old content")
    assert b"signers" in old.read_bytes()
    assert b"Wrote" not in old.read_bytes()
    assert link.is_symlink()
