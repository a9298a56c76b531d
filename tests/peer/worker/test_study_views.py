"""A study reads its rows although leaving a task has deleted the copy of their file."""

import pytest

from peer.analytics.queries.query_builder import build_card
from peer.analytics.queries.request_schemas import StudyOptions
from peer.core.studies.jobs import StudyFile
from peer.learning.errors import DataError
from peer.worker.dataset_snapshots import get_store
from peer.worker.studies import _open_view
from protocol.studies.queries import StudyColumn


@pytest.mark.parametrize("has_changed", [False, True])
def test_file_stands_in_for_a_deleted_copy_only_if_it_is_unchanged(tmp_path, has_changed):
    path = tmp_path / "rows.csv"
    path.write_text("age,sex\n" + "".join(f"{age},f\n" for age in range(20, 50)))
    columns = [StudyColumn("age", True)]
    card = build_card(StudyOptions(name="ages"), columns, bytes(32), bytes(32), bytes(16))
    file = StudyFile(str(path), {})
    _, view = _open_view(bytes(32), card, file, None, str(tmp_path))
    store = get_store(str(tmp_path / "snapshots"))
    store.delete_copies(list(store.copies))
    if has_changed:
        path.write_text(path.read_text() + "77,m\n")
        with pytest.raises(DataError):
            _open_view(bytes(32), card, file, view, str(tmp_path))
    else:
        frame, reopened = _open_view(bytes(32), card, file, view, str(tmp_path))
        assert (len(frame), reopened) == (30, view)
        assert not store.copies
