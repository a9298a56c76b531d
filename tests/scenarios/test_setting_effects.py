"""Change each setting in turn, and require a different run or a report that the setting has no
effect.
"""

import warnings

import pytest

from chinwag import Scenario
from scenarios.scenario import BUILTIN_DIRECTORY, ScenarioError
from scenarios.settings import TABLES

CODE = """
import numpy as np
from chinwag import Peer

def build(n_features):
    return {"w": np.zeros(n_features)}

def build_ones(n_features):
    return {"w": np.ones(n_features)}

def train(model, X, y):
    model["w"] += X.mean(axis=0)

def train_back(model, X, y):
    model["w"] -= X.mean(axis=0)

def score(model, X, y):
    return model["w"][0]

def score_last(model, X, y):
    return model["w"][-1]

def first(peer, neighbours):
    return neighbours[:1]

def last(peer, neighbours):
    return neighbours[-1:]

def keep(own, received):
    return own.weights

class Lonely(Peer):
    def step(self):
        self.weights = self.train(self.weights)
"""

CHANGES = {
    "data": {
        "source": "wine",
        "target": "sepal width (cm)",
        "drop": ["petal width (cm)"],
        "define": "one = 1",
        "where": "1 > 0",
        "partition": "features",
        "alpha": 5.0,
        "shards": 1,
        "least": 12,
        "test": 0.4,
        "rows": 100,
        "site": "ward",
        "late_rows": 50,
        "grows_every_s": 0.7,
        "initial": 0.5,
        "encoder": "facebook/dinov2-small",
    },
    "peers": {
        "count": 5,
        "topology": "ring",
        "degree": 3,
        "cities": 2,
        "late": 0.5,
        "late_at_s": 0.7,
        "slow": 0.5,
        "slow_cpu": 0.5,
        "speeds": [1, 0.5, 0.2, 1],
        "relays": 0.25,
        "view": 16,
    },
    "network": {
        "latency_ms": 40,
        "latency_spread": 1.0,
        "latency_across": 1.0,
        "bytes_per_s": 5000,
        "uplink_bytes_per_s": 5000,
        "uplinks_bytes_per_s": [5000, 9000, 5000, 9000],
        "loss": 0.2,
    },
    "churn": {
        "kind": "shifts",
        "online": 0.9,
        "day_s": 2,
        "session_s": 0.3,
        "trace": "trace.csv",
        "until_s": 0.3,
    },
    "attack": {"kind": "noise", "share": 0.5, "peers": [2], "at_s": 0.6},
    "upkeep": {
        "days": 2,
        "appends_every_days": 1,
        "sleeps": 1,
        "rotations": 1,
        "locks": 1,
        "windows": 1,
        "partitions": 1,
        "restores": 1,
        "replacements": 1,
    },
    "protocol": {
        "model": "gaussian-nb",
        "alpha": 5.0,
        "encoding": "f32",
        "min_rows": 5,
        "min_peers": 5,
        "period_s": 0.7,
        "lost_after_s": 5,
        "size": 3,
        "bins": 8,
        "auto_tune": True,
        "horizon": 2,
        "use": "local",
        "mixture": True,
        "privacy": "sums",
        "updates": "immediate",
        "wait_for_absent": 1,
        "rounds": "robust",
        "absent": "forgotten",
        "clusters": 2,
        "epsilon": 5,
    },
    "model": {
        "build": "code.py:build_ones",
        "train": "code.py:train_back",
        "score": "code.py:score_last",
        "features": "raw",
        "task": "regression",
    },
    "algorithm": {
        "peer": "code.py:Lonely",
        "partners": "code.py:last",
        "merge": "code.py:keep",
        "rounds": 1,
        "train_s": 0.3,
        "deadline_s": 0.1,
    },
    "stop": {"seconds": 1, "exchanges": 500, "sample_every_s": 0.25},
}

PLAIN = {
    "data": {"source": "iris"},
    "peers": {"count": 4},
    "stop": {"seconds": 1.5, "sample_every_s": 0.5},
}

MODEL = {"build": "code.py:build", "train": "code.py:train", "score": "code.py:score"}

# The time at which the last round ends shows even a small effect on the links.
SHORT_RUN = {"train_s": 0.2, "rounds": 5}

D_PSGD = BUILTIN_DIRECTORY / "algorithms" / "d_psgd.py"

CONTEXTS = {
    "plain": {},
    "secure": {"protocol": {"privacy": "sums"}},
    "trained": {"protocol": {"model": "logistic"}, "data": {"source": "synthetic", "rows": 120}},
    "companions": {
        "data": {"partition": "dirichlet", "grows_every_s": 0.5},
        "peers": {"count": 6, "topology": "regular", "late": 0.2, "late_at_s": 0.2, "slow": 0.2},
        "churn": {"kind": "phones", "session_s": 1},
        "attack": {"kind": "sign_flip", "share": 0.2},
    },
    "model": {"model": MODEL, "algorithm": {"train_s": 0.2}},
    "rule": {"model": MODEL, "algorithm": {"partners": "code.py:first", **SHORT_RUN}},
    "class": {"model": MODEL, "algorithm": {"peer": f"{D_PSGD}:DPSGD", **SHORT_RUN}},
}


def observe(folder, name, *layers):
    """Run the scenario that the layers of settings define. Return its measurements, or None if it
    is refused, and all that it reported.
    """
    tables = {}
    for layer in layers:
        for table, settings in layer.items():
            tables[table] = tables.get(table, {}) | settings
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always", UserWarning)
        try:
            [cell] = Scenario(seeds=[1], folder=folder, **tables).run(folder / name).results.cells
        except ScenarioError as error:
            return None, str(error)
    return (cell.peers, cell.samples, cell.spread), " ".join(
        str(warning.message) for warning in caught
    )


def test_every_setting_has_a_change():
    declared = {name: set(table.__struct_fields__) for name, table in TABLES.items()}
    assert {name: set(changes) for name, changes in CHANGES.items()} == declared


@pytest.mark.slow
@pytest.mark.parametrize("context", CONTEXTS)
def test_each_setting_changes_the_run_or_is_reported(context, tmp_path):
    (tmp_path / "code.py").write_text(CODE)
    (tmp_path / "trace.csv").write_text("peer,on_s,off_s\n0,0,\n1,0,\n")
    base = CONTEXTS[context]
    original, report = observe(tmp_path, "original", PLAIN, base)
    assert report == ""
    ignored = []
    wrongly_reported = []
    for table, changes in CHANGES.items():
        for key, value in changes.items():
            if base.get(table, {}).get(key) == value:
                continue
            changed, report = observe(
                tmp_path, f"{table}.{key}", PLAIN, base, {table: {key: value}}
            )
            is_reported = f"[{table}] {key} ha" in report
            if changed == original and not is_reported:
                ignored.append(f"{table}.{key}")
            # A setting without effect can still change the length of the task's card, so only the
            # scores are compared.
            if (
                is_reported
                and changed
                and [peer.score for peer in changed[0]] != [peer.score for peer in original[0]]
            ):
                wrongly_reported.append(f"{table}.{key}")
    assert (ignored, wrongly_reported) == ([], [])
