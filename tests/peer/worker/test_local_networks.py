"""An open task's local network is trained once, and outlives none of its rows."""

import numpy as np
import pytest

from peer.home.served_files import ServedFile, delete_served_files
from peer.learning.encoded_dataset import Rows
from peer.learning.local_statistics import compute_statistics
from peer.worker import local_networks
from protocol.cards.task_drafts import draft_task
from protocol.cards.tasks import Column, Target

TASK = draft_task((Column("a", False),), Target("y", ("low", "high", "rare")), "mlp-classifier")
X = np.random.default_rng(0).normal(size=(120, 1))
LABELS = np.where(np.arange(120) >= 110, 2, X[:, 0] > 0)


@pytest.fixture
def train(tmp_path, monkeypatch):
    """Provide a function that obtains the network of some rows, and says how it was trained."""
    calls = []

    def fit_local_baseline(task, rows, statistics, start):
        calls.append("continued" if start else "afresh")
        return {"coef": np.ones(1)}

    def obtain(indices):
        calls.clear()
        rows = Rows(X[indices], LABELS[indices])
        file = ServedFile(tmp_path, bytes(32))
        weights = local_networks.obtain_local_network(
            file, TASK, rows, compute_statistics(TASK, rows)
        )
        assert list(weights) == ["coef"]
        return calls

    monkeypatch.setattr(local_networks, "fit_local_baseline", fit_local_baseline)
    return obtain


@pytest.mark.parametrize(
    ("later", "expected"),
    [
        (slice(100), []),
        (slice(110), ["continued"]),
        (slice(120), ["afresh"]),
        (slice(90), ["afresh"]),
        (slice(1, 110), ["afresh"]),
    ],
)
def test_network_is_reused_only_while_all_its_rows_remain(train, later, expected):
    assert train(slice(100)) == ["afresh"]
    assert train(later) == expected


def test_network_is_private_and_erased_with_the_served_models(train, tmp_path):
    train(slice(100))
    [path] = (tmp_path / "served").iterdir()
    assert path.stat().st_mode & 0o077 == 0
    delete_served_files(tmp_path, lambda source: True)
    assert not path.exists()
