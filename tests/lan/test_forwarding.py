"""Real daemons learn together although some pairs of them cannot connect."""

from __future__ import annotations

import json
import subprocess
import sys

import pytest

from peer.client import subprocesses
from scenarios.testbed.devices import Device, provision_network, until
from tests.promises.release import ReleasedHost, install_previous
from tests.scenarios.sim.connected_graphs import draw_graph, make_chain, make_star

from .exact import TASK, Group, Rows, card, wait_until_offered
from .sparse_networks import (
    apply_graph,
    assert_pooled_model,
    begin_secure_task,
    start_all,
    start_network,
    wait_for_peers,
)

pytestmark = pytest.mark.timeout(300)

SCRIPT = """
import json, sys, time
import numpy as np
import chinwag
from peer.home.config import Home
from peer.local_api.api_client import Control

number = int(sys.argv[1])
control = Control.of(Home.find().path)
if number > 0:
    while "own" not in [task["name"] for task in control.get("/tasks")["tasks"]]:
        time.sleep(0.3)
    control.post("/tasks/own/accept")
model = {"weights": np.zeros(200_000, np.float32)}
with chinwag.participate("own", model, min_devices=3, timeout=100) as run:
    for round in run.rounds(2):
        model["weights"] += 0.1 * number
        round.submit(examples=10)
print(json.dumps(float(model["weights"].mean())))
"""


def assert_no_offences(devices):
    for device in devices:
        assert "raceback" not in device.log.read_text(), device.read_log_tail()
        assert not device.read_events("frame.refused")


@pytest.mark.parametrize("seed", range(10))
def test_default_task_ends_with_pooled_model(lan, tmp_path, seed):
    """The first two graphs are a chain of five and a star of eight."""
    graph = draw_graph(seed)
    group = start_network(lan(graph.size), tmp_path, graph)
    devices = group.devices
    wait_for_peers(devices[0], graph.size - 1)
    begin_secure_task(group, devices)
    busiest = max(range(graph.size), key=lambda number: len(graph.list_neighbours(number)))
    forwarder = devices[busiest]
    until(lambda: forwarder.read_events("sum.entered"), forwarder.read_log_tail, every_s=0.005)
    forwarder.kill()
    forwarder.start()
    assert_pooled_model(group, devices)
    assert card(devices[0]).has_private_sums
    assert_no_offences(devices)


def test_device_joins_learns_and_is_revoked_through_a_member(lan, tmp_path):
    network = lan(3)
    apply_graph(network.hosts, make_chain(3))
    devices = [Device(host, tmp_path / host.name) for host in network.hosts]
    founder, hub, newcomer = devices
    provision_network([founder, hub])
    newcomer.chinwag("init", "--name", newcomer.host.name)
    start_all(devices)
    wait_for_peers(founder, 1)

    newcomer.chinwag("join", founder.chinwag("invite", "--json").json["link"])
    wait_for_peers(founder, 2)
    group = Group(network, devices, tmp_path)
    begin_secure_task(group, devices)
    assert_pooled_model(group, devices)
    assert "forwards 1 encrypted connection" in hub.chinwag("status").out

    founder.chinwag("revoke", newcomer.host.name, "--yes")
    until(lambda: newcomer.read_events("identity.revoked"), newcomer.read_log_tail)
    hub.set(forward=False)
    hub.chinwag("reload")
    assert hub.status()["forwarding"]["state"] == "off"
    assert_no_offences(devices)


def test_study_and_custom_model_cross_a_hub_that_takes_no_part(lan, tmp_path):
    _, *sites = start_network(lan(4), tmp_path, make_star(4)).devices
    analyst = sites[0]
    wait_for_peers(analyst, 3)
    tables = [Rows(tmp_path, seed) for seed in range(3)]
    analyst.chinwag("study", "new", "all", "--data", str(tables[0].path), "--columns", "a", "--yes")
    for site, table in zip(sites[1:], tables[1:], strict=True):
        until(lambda site=site: site.read_events("study.offered"), site.read_log_tail)
        site.chinwag("study", "accept", "all", "--data", str(table.path), "--yes")
    analyst.chinwag("study", "start", "all", "--yes")
    answer = analyst.chinwag("ask", "describe", "--json").json["answer"]
    assert answer["rows"] == sum(len(table.y) for table in tables)

    scripts = [
        site.host.popen(
            [sys.executable, "-c", SCRIPT, str(number)],
            env=subprocesses.environment(CHINWAG_HOME=str(site.home)),
            stdout=subprocess.PIPE,
        )
        for number, site in enumerate(sites)
    ]
    outputs = [script.communicate(timeout=120)[0] for script in scripts]
    means = [json.loads(output.splitlines()[-1]) for output in outputs]
    assert means == pytest.approx([0.2] * 3, abs=1e-3)
    assert_no_offences(sites)


def test_released_leaf_keeps_learning_beside_forwarded_members(lan, tmp_path):
    network = lan(4)
    apply_graph(network.hosts, make_star(4))
    hosts = [*network.hosts[:3], ReleasedHost(network.hosts[3], install_previous(tmp_path / "old"))]
    devices = [Device(host, tmp_path / host.name) for host in hosts]
    released = devices[-1]
    provision_network(devices[:3])
    released.chinwag("init", "--name", released.host.name)
    start_all(devices)
    released.chinwag("join", devices[0].chinwag("invite", "--json").json["link"])
    wait_for_peers(devices[1], 2)
    group = Group(network, devices, tmp_path)
    options = ("--holdout", "0", "--yes", "--data")
    terms = ("--model", "lda", "--target", "leak", "--no-gaps", "--privacy", "open")
    released.chinwag("task", "new", TASK, *terms, *options, str(group.new_rows(released).path))
    for device in devices[:3]:
        wait_until_offered(device)
        device.chinwag("task", "accept", TASK, *options, str(group.new_rows(device).path))
    assert_pooled_model(group, devices[:3])
    until(lambda: released.status()["tasks"][0]["peers"] == 4, released.status, every_s=0.5)
    assert_no_offences(devices)
