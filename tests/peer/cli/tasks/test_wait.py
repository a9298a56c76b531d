"""`chinwag task wait` follows the record of the served model, and notes its limits."""

from types import SimpleNamespace

import pytest

from peer.cli.tasks import wait
from peer.client.responses import view_response

CONVERGED = {"n_devices": 3, "is_converged": True, "phase": "converged", "own_rows": "current"}


def make_status(sample, **served):
    return view_response(sample.task() | {"served": CONVERGED | served})


def test_record_decides_whatever_the_older_flags_say(sample):
    assert wait.find_obstacle(make_status(sample), 3) is None
    assert "3 of 4" in wait.find_obstacle(make_status(sample), 4)
    working = make_status(sample, is_converged=False, phase="working", progress=0.0)
    assert working.is_settled
    assert wait.find_obstacle(working, 2) == "training 0 %"


@pytest.mark.parametrize(
    ("served", "note"),
    [
        ({"own_rows": "outdated"}, wait.OWN_ROWS_NOTES["outdated"]),
        ({"own_rows": "absent"}, wait.OWN_ROWS_NOTES["absent"]),
        ({"may_hold_removed_rows": True}, wait.REMOVED_ROWS_NOTE),
    ],
)
def test_limits_of_a_converged_model_are_noted(sample, served, note):
    assert note in wait.list_notes(make_status(sample, **served))
    assert note not in wait.list_notes(make_status(sample))


@pytest.mark.parametrize("notice", [None, "Version 1 is pinned. To serve the newest: …"])
def test_pin_is_noted_once(sample, notice):
    history = {"is_notable": True, "summary": "Version 1 is pinned."}
    task = view_response(sample.task(served=CONVERGED, model_history=history, notice=notice))
    assert wait.list_notes(task) == [notice or history["summary"]]


def test_task_without_a_record_is_judged_by_its_flags(sample):
    assert wait.find_obstacle(view_response(sample.task()), 2) is None
    assert wait.find_obstacle(view_response(sample.task(training_progress=0.04)), 2)


@pytest.mark.parametrize(("n_unusable_reads", "code"), [(2, 0), (1000, 1)])
def test_unusable_source_is_read_again_for_a_grace(
    chinwag, daemon, sample, monkeypatch, n_unusable_reads, code
):
    reads = []

    def read_source(control, name, timeout_s):
        reads.append(name)
        served = CONVERGED | {"is_source_unusable": len(reads) <= n_unusable_reads}
        daemon.respond("GET /status", sample.status(tasks=[sample.task(served=served)]))

    clock = SimpleNamespace(monotonic=lambda: len(reads), sleep=lambda duration_s: None)
    monkeypatch.setattr(wait, "time", clock)
    monkeypatch.setattr(wait, "_read_source", read_source)
    monkeypatch.setattr(wait, "_fetch_renewed_status", lambda *args: wait._fetch_status(*args[:2]))
    daemon.respond("GET /tasks", {"tasks": [sample.card(decision="accepted")]})
    assert chinwag("task", "wait", "pump-faults").code == code
    assert len(reads) == min(n_unusable_reads, wait.SOURCE_GRACE_S) + 1
