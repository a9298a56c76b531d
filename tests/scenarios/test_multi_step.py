"""Tests of multi-step training on simulated peers with the real protocol."""

import numpy as np
import pytest

from peer.core.secagg.training_run import TaskRun
from protocol.cards.task_drafts import draft_task
from protocol.cards.tasks import Column, Settings, Target, Thresholds
from scenarios.sim.inputs_and_results import PeerPlan, World
from scenarios.sim.simulator import START, Simulation
from scenarios.soak import generate_rows


def start_simulation(model="boosted-regressor", count=4, **options):
    peers = tuple(PeerPlan(f"peer-{k}", generate_rows(k, 45, "ridge")) for k in range(count))
    test = generate_rows(99, 60, "ridge")
    columns = tuple(Column(f"x{k}", True) for k in range(test.X.shape[1]))
    card = draft_task(
        columns,
        Target("y", ()),
        model,
        privacy="sums",
        updates="batched",
        thresholds=Thresholds(20, count),
        **options,
    )
    run = Simulation(
        World(peers=peers, test=test, model=model, classes=(), card=card, seconds=300.0), 1
    )
    for host in run.hosts:
        run.queue.at(0.0, run.start, (host,))
    return run


def get_status(run, k=0):
    return run.hosts[k].node.status(START + run.queue.now)["tasks"][0]


def run_until(run, condition):
    for tick in np.arange(run.queue.now + 0.01, 200.0, 0.01):
        run.queue.run(tick)
        if condition():
            return
    pytest.fail(str(get_status(run)))


@pytest.mark.slow
def test_steps_report_progress_and_write_nothing(monkeypatch):
    run, writes = start_simulation(settings=Settings(size=30, depth=2)), []
    run_until(run, lambda: get_status(run)["exchanges"] >= 8)
    assert get_status(run)["why"].startswith("training with 4 devices: round ")
    monkeypatch.setattr(
        type(run.hosts[0]), "_inject_write_fault", lambda host, records: writes.append(host.number)
    )
    run_until(run, lambda: get_status(run)["exchanges"] >= 30)
    assert writes.count(0) <= 1  # The audit log is flushed on a timer.
    run_until(run, lambda: get_status(run)["peers"] == 4)
    run.queue.run(run.queue.now + 1.0)
    assert 0 in writes


@pytest.mark.slow
def test_killed_device_resumes_without_a_new_total(monkeypatch):
    totals, resume = {}, TaskRun.resume

    def record(self, total):
        totals.setdefault(self, []).append(total.tobytes())
        return resume(self, total)

    monkeypatch.setattr(TaskRun, "resume", record)
    run = start_simulation(settings=Settings(size=12, depth=2))
    run_until(run, lambda: get_status(run)["exchanges"] >= 9)
    run.hosts[3].power_off(is_silent=False)
    run.queue.run(run.queue.now + 40.0)
    run.start(run.hosts[3])
    run_until(run, lambda: all(get_status(run, k)["peers"] == 4 for k in range(4)))
    longest = max(totals.values(), key=len)
    assert len(totals) == 8
    assert all(seen == longest[: len(seen)] for seen in totals.values())


def test_scores_are_summed_without_a_target_range():
    run = start_simulation("ridge", is_evaluated=True)
    run_until(run, lambda: get_status(run)["evaluation"] is not None)
    run.queue.run(run.queue.now + 5.0)
    trainer, result = run.hosts[0].trainer, run.hosts[0].disk.results[run.task_id, "statistics"]
    assert get_status(run)["evaluation"]["score"] == pytest.approx(
        trainer.sample(result.arrays, {}, run.queue.now)
    )


@pytest.mark.slow
def test_estimator_on_simulated_peers_equals_the_local_fit():
    from sklearn.datasets import load_wine

    from chinwag import GossipClassifier, Network

    (X, y), options = (
        load_wine(return_X_y=True, as_frame=True),
        {"model": "boosted-classifier", "settings": {"size": 5}},
    )
    alone = GossipClassifier(**options).fit(X, y)
    together = GossipClassifier(**options, network=Network.local(3, partition="dirichlet")).fit(
        X, y
    )
    assert together.peers_ == 3
    assert np.array_equal(together.predict_proba(X), alone.predict_proba(X))
    assert together.feature_importances_.sum() == pytest.approx(1.0)
    with pytest.raises(ValueError, match=r"needs 3 to 256 peers.*mlp-classifier"):
        GossipClassifier(**options, network=Network.local(2)).fit(X, y)
