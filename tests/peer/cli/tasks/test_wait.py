"""`chinwag task wait` returns only a model that stays converged."""

from peer.cli.tasks import wait
from peer.client.responses import view_response


def test_pause_between_reading_and_training_does_not_end_the_wait(sample, monkeypatch):
    ready = view_response(sample.task())
    training = view_response(sample.task(training_progress=0.04))
    statuses = iter([ready, training])
    monkeypatch.setattr(wait, "POLL_S", 0.0)
    monkeypatch.setattr(wait, "_fetch_status", lambda control, name: next(statuses))
    monkeypatch.setattr(type(wait.routes.RENEW_MODEL), "call", lambda *arguments: None)
    assert wait.find_obstacle(ready, 2) is None
    assert wait._fetch_confirmed_status(None, "pumps", 2) is training
