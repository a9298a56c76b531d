"""`status` asks the watcher about unseen changes at any moment between a poll and a read."""

import itertools

from peer.core.events import TaskId
from peer.daemon.data_watcher import DataFileWatcher
from peer.home.config import TaskTable

TASK = TaskId(bytes(32))


def test_removed_source_that_a_poll_has_reported_is_no_unseen_change(tmp_path):
    path = tmp_path / "rows.csv"
    path.write_text("x\n1\n")
    watcher = DataFileWatcher(itertools.count(step=60).__next__)
    watcher.begin_read(TASK, TaskTable(source=str(path)))
    path.write_text("x\n1\n2\n")
    assert watcher.has_unseen_change(TASK)
    events = [event for _ in range(3) for event in watcher.poll({TASK: TaskTable()})]
    assert events
    assert not watcher.has_unseen_change(TASK)
