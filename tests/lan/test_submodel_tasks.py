"""Clusters, several targets and optional columns on six real daemons."""

import sys
from concurrent.futures import ThreadPoolExecutor

import numpy as np
import pandas as pd
import pytest

from chinwag.estimators.daemon_backend import encode_csv
from peer.local_api.api_client import READ_TIMEOUT_S
from scenarios.scenario import expand_cells, load, partition_dataset
from scenarios.testbed.api_proxy import DeviceControl
from scenarios.testbed.devices import provision_network, until

CLIENTS = {}


def connect(device):
    if device.home not in CLIENTS:
        CLIENTS[device.home] = DeviceControl(device.host, device.home)
    return CLIENTS[device.home]


@pytest.fixture(scope="module")
def sites(group):
    _, devices = group(6)
    provision_network(devices)
    for device in devices:
        device.start()
    for device in devices:
        device.wait_until_up()
    until(lambda: devices[0].status()["summing_peers"] == 5, devices[0].read_log_tail, every_s=0.5)
    yield devices
    while CLIENTS:
        CLIENTS.popitem()[1].close()


def write_scenario(folder, name, peers, seed):
    """Write the training rows of some peers of a shipped scenario to one file each."""
    data = partition_dataset(expand_cells(load(name))[0], seed).dataset
    for peer in peers:
        (folder / f"peer{peer}.csv").write_bytes(
            b"".join(encode_csv(data.task, data.batches[peer]))
        )
    return data.task.target.name, [str(folder / f"peer{peer}.csv") for peer in peers]


def write_table(folder, site, columns):
    a, b = np.random.default_rng(site).normal(size=(2, 80))
    table = pd.DataFrame({"a": a, "b": b, "cost": 3 * b, "ill": np.where(a > 0, "yes", "no")})
    table[columns.split()].round(4).to_csv(folder / f"site{site}.csv", index=False)
    return str(folder / f"site{site}.csv")


def get_task(device, name):
    return next(
        (task for task in connect(device).get("/status")["tasks"] if task["name"] == name), {}
    )


def accept(device, name, file, **fields):
    until(lambda: get_task(device, name), device.read_log_tail, every_s=0.5)
    connect(device).post(
        f"/tasks/{get_task(device, name)['id']}/accept", {"source": file, **fields}, READ_TIMEOUT_S
    )


def wait_for_summary(device, name, text):
    until(
        lambda: text in str(get_task(device, name).get("submodels")),
        lambda: get_task(device, name),
        every_s=0.5,
    )
    return get_task(device, name)["submodels"]


@pytest.mark.parametrize(("privacy", "groups"), [("sums", 2), ("open", 3)])
def test_daemons_find_the_groups_of_the_clustered_scenario(sites, tmp_path, privacy, groups):
    target, files = write_scenario(
        tmp_path, "clustered", [k for k in range(9) if k % 3 < groups][:6], seed=groups
    )
    options = [
        "--target",
        target,
        "--model",
        "lda",
        "--clusters",
        "auto",
        "--privacy",
        privacy,
        "--holdout",
        "0",
        "--yes",
    ]
    sites[0].chinwag("task", "new", privacy, "--data", files[0], *options)
    with ThreadPoolExecutor() as pool:
        list(pool.map(lambda k: accept(sites[k], privacy, files[k], holdout=0.0), range(1, 6)))

    def has_found_groups():
        clusters = [
            (get_task(site, privacy).get("submodels") or {}).get("cluster") for site in sites
        ]
        return len(set(clusters) - {None}) == groups and clusters[groups:] == clusters[:-groups]

    until(has_found_groups, lambda: get_task(sites[0], privacy), every_s=0.5)
    if privacy == "sums":
        assert not get_task(sites[0], privacy)["snapshot"]["is_waived"]
        model = str(tmp_path / "model.npz")
        sites[1].chinwag("model", "export", privacy, "--personalized", "-o", model)
        assert (
            sites[1].chinwag("evaluate", files[3], "--model", model, "--json").json["score"] > 0.7
        )


FIT_SCRIPT = """
import sys, pandas, chinwag
table = pandas.read_csv(sys.argv[1])
X, y = table.filter(regex="^(?!target)"), table.reindex(columns=["target 2", "target 1"])
chinwag.accept("multi", X, y, home=sys.argv[2])
model = chinwag.GossipClassifier(network=chinwag.Network.task("multi", sys.argv[2]), timeout_s=200).fit(X, y)
print([round(each.about["peers"]) for each in model.target_models_], model.predict(X).shape == y.shape)
"""


def test_estimator_joins_the_multi_task_scenario(sites, tmp_path):
    _, files = write_scenario(tmp_path, "multi-task", [0, 4, 8, 1, 5, 9], seed=1)
    sites[0].chinwag(
        "task",
        "new",
        "multi",
        "--data",
        files[0],
        "--target",
        "target 1",
        "--target",
        "target 2",
        "--min-rows",
        "5",
        "--yes",
    )
    for k in range(1, 5):
        accept(sites[k], "multi", files[k])
    until(lambda: get_task(sites[5], "multi"), sites[5].read_log_tail, every_s=0.5)
    result = sites[5].host.run(
        [sys.executable, "-c", FIT_SCRIPT, files[5], str(sites[5].home)], timeout=300
    )
    assert result.stdout.strip() == "[6, 3] True", result.stderr


def test_device_serves_every_target_despite_missing_labels_and_columns(sites, tmp_path):
    files = [
        write_table(tmp_path, k, columns)
        for k, columns in enumerate(["a b ill cost", "b ill cost", "b ill", "a b cost"])
    ]
    options = [
        "--target",
        "ill",
        "--target",
        "cost",
        "--optional-columns",
        "--share-rare-columns",
        "--updates",
        "immediate",
    ]
    sites[0].chinwag(
        "task", "new", "both", "--data", files[0], *options, "--min-peers", "4", "--yes"
    )
    for k in (1, 2, 3):
        accept(sites[k], "both", files[k], map={"a": "NA"} if k < 3 else {})
    wait_for_summary(sites[3], "both", "have them: a")
    sites[3].chinwag("task", "accept", "both", "--share-rare-columns", "--yes")
    assert wait_for_summary(sites[1], "both", "refitted without")["targets"][1]["score"] > 0.99
    until(
        lambda: "left out" not in str(wait_for_summary(sites[3], "both", "trained by 3")),
        sites[3].read_log_tail,
        every_s=0.5,
    )
    assert "cost: R² 1.000" in sites[3].chinwag("status").out
    notes = (
        sites[3]
        .chinwag(
            "predict", files[0], "--task", "both", "--personalized", "-o", str(tmp_path / "out.csv")
        )
        .err
    )
    assert [
        line.endswith("; personalized")
        for line in notes.splitlines()
        if line.startswith(("  ill: ", "  cost: "))
    ] == [False, True]
    choices = sites[3].chinwag("model", "use", "both", "best", "--threshold", "0.2").out
    assert "do not apply to ill" in choices
    assert " model for cost." in choices
    table = pd.read_csv(tmp_path / "out.csv")
    assert (table["ill"] == table["ill_prediction"]).mean() > 0.7
    assert (
        sites[3]
        .chinwag("evaluate", files[0], "--task", "both", "--target", "cost", "--json")
        .json["score"]
        > 0.99
    )
    assert [
        each["target"] for each in sites[1].chinwag("compare", "both", "--json").json["tasks"]
    ] == ["ill", "cost"]
    control, task = connect(sites[3]), get_task(sites[3], "both")["id"]
    answers = control.post(f"/predict/{task}", {"values": {"a": 3, "b": 1}}, READ_TIMEOUT_S)[
        "targets"
    ]
    assert [each["now"]["answer"] for each in answers] == ["yes", pytest.approx(3, abs=0.05)]
