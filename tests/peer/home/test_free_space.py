"""No copy of rows takes the disk space that the database needs."""

from types import SimpleNamespace

import pytest

from peer.home.atomic_files import RESERVE_BYTES, SMALL_FILE_BYTES, write_atomic
from peer.learning.errors import DataError
from peer.worker.dataset_snapshots import SnapshotFolder

SIZE_BYTES = 2 * SMALL_FILE_BYTES


@pytest.fixture
def leave_free(monkeypatch):
    def report(free):
        monkeypatch.setattr("shutil.disk_usage", lambda _: SimpleNamespace(free=free))

    return report


def test_only_a_small_file_may_use_the_reserve(tmp_path, leave_free):
    leave_free(RESERVE_BYTES + SIZE_BYTES - 1)
    with pytest.raises(OSError, match="No space"):
        write_atomic(tmp_path / "large", bytes(SIZE_BYTES))
    assert not list(tmp_path.iterdir())
    write_atomic(tmp_path / "large", bytes(SIZE_BYTES - 1))
    leave_free(SMALL_FILE_BYTES)
    write_atomic(tmp_path / "small", bytes(SMALL_FILE_BYTES))


@pytest.mark.parametrize("is_foreseen", [True, False])
def test_snapshot_that_does_not_fit_leaves_nothing(tmp_path, leave_free, monkeypatch, is_foreseen):
    def fill_disk(source, copy):
        copy.write_bytes(b"half")
        raise OSError(28, "No space left on device")

    source = tmp_path / "rows.csv"
    source.write_text("x,y\n1,2\n")
    leave_free(RESERVE_BYTES if is_foreseen else 2 * RESERVE_BYTES)
    if not is_foreseen:
        monkeypatch.setattr("shutil.copyfile", fill_disk)
    store = SnapshotFolder(tmp_path / "snapshots")
    with pytest.raises(DataError, match="No space"):
        store.open(b"task", {"source": str(source)}, lambda _: None)
    assert not list((tmp_path / "snapshots").iterdir())
