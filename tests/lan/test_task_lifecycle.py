"""A consortium's first task on real daemons: categories from all sites, the start condition,
approvals, revisions and notebooks.
"""

import json
import sys
from contextlib import closing

import numpy as np
import pytest

from protocol.cards.tasks import open_task
from scenarios.testbed.api_proxy import DeviceControl
from scenarios.testbed.devices import provision_network, until

SITES = [
    ("Medicine Surgery", "well"),
    ("Medicine Oncology", "well ill"),
    ("Surgery Oncology", "ill well"),
    ("Surgery Burns", "well died"),
]

NOTEBOOK = """
import json, sys, warnings, pandas as pd
from sklearn.discriminant_analysis import LinearDiscriminantAnalysis
from chinwag import GossipClassifier, Network, NetworkWarning
warnings.simplefilter("error", NetworkWarning)
home, *files = sys.argv[1:]
own, pooled = pd.read_csv(files[0]).sample(frac=1), pd.concat(map(pd.read_csv, files))
model = GossipClassifier(network=Network.task("risk", home), verbose=False).fit(own.drop(columns="outcome"), own.outcome)
y, X = pooled.pop("outcome"), pd.get_dummies(pooled, drop_first=True, dtype=float)
expected = LinearDiscriminantAnalysis(solver="lsqr").fit(X, y).predict_proba(X)
print(json.dumps([model.peers_, abs(model.predict_proba(pooled) - expected).max()]))
"""


def write_site(folder, k):
    rng, (wards, outcomes) = np.random.default_rng(k), map(str.split, SITES[k])
    rows = [
        f"{rng.normal(60, 9):.1f},{rng.uniform(1, 9) * 10**k:.2f},{rng.choice(wards)},{rng.choice(outcomes)}\n"
        for _ in range(80)
    ]
    (folder / f"site{k}.csv").write_text("age,dose,ward,outcome\n" + "".join(rows))
    return str(folder / f"site{k}.csv")


def wait_for(device, path, condition):
    """Poll the daemon's API until the response meets the condition, and return it."""
    with closing(DeviceControl(device.host, device.home)) as client:
        until(
            lambda: condition(client.get(path)),
            lambda: json.dumps(client.get(path)) + device.read_log_tail(),
        )
        return client.get(path)


def wait_for_task(device, **expected):
    return wait_for(
        device,
        "/status",
        lambda status: any(expected.items() <= task.items() for task in status["tasks"]),
    )["tasks"][0]


@pytest.fixture
def sites(group):
    _, devices = group(4)
    provision_network(devices)
    for device in devices:
        device.start()
    for device in devices:
        device.wait_until_up()
    wait_for(devices[0], "/status", lambda status: status["live_peers"] == 3)
    return devices


@pytest.mark.timeout(600)
def test_first_task_of_four_different_sites(sites, tmp_path):
    author, late, files = sites[0], sites[3], [write_site(tmp_path, k) for k in range(4)]

    def run(k, *words):
        return sites[k].chinwag(*words, "--yes", "--json").json

    def accept(k):
        wait_for_task(sites[k], name="risk")
        return run(k, "task", "accept", "risk", "--data", files[k], "--holdout", "0")

    created = run(
        0, "task", "new", "risk", "--data", files[0], "--target", "outcome", "--holdout", "0"
    )
    assert (created["updates"], created["ranges"]) == ("batched", {})
    assert "This is a local model" in until(
        lambda: (ran := author.chinwag("predict", files[0], code=None)).code == 0 and ran.err, str
    )
    assert accept(1)["proposed"] == {"classes": ["ill"], "categories": {"ward": ["Oncology"]}}
    accept(2)
    blocked = wait_for_task(author, state="blocked", next="chinwag task start risk")["blocked"]
    assert (blocked["cause"], blocked["devices"]) == ("start", [late.host.name])
    run(0, "task", "start", created["id"])
    wait_for_task(author, peers=3)

    accept(3)
    wait_for_task(late, next="chinwag approve risk")
    assert run(3, "approve", "risk", "--waive")["kind"] == "waiver"
    wait_for_task(author, peers=4, blocked=None)
    notebook = author.host.run(
        [sys.executable, "-c", NOTEBOOK, str(author.home), *files], timeout=300
    )
    assert notebook.returncode == 0, notebook.stderr
    assert json.loads(notebook.stdout) == [4, pytest.approx(0, abs=1e-6)]

    revised = run(0, "task", "revise", "risk", "--drop", "dose")
    wait_for_task(late, id=revised["id"], peers=4)
    assert {
        c.origin
        for c in open_task(late.saved().tasks[bytes.fromhex(revised["id"])].card)[1].columns
    } == {"age", "ward"}
    assert run(1, "leave", "risk")["is_removed"] is False
    run(1, "task", "delete-copy", "risk")
    until(lambda: not list(sites[1].home.glob("snapshots/*/*.csv")), sites[1].read_log_tail)
    run(0, "task", "close", "risk")
    wait_for_task(late, state="ended", peers=4)
