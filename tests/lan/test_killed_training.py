"""Daemons that are killed between two checkpoints of a custom model, one and then all at once.

Every script adds one to each weight in every round. A round that counted twice, or weights that
did not go back together with their round number, would therefore show in the final model.
The progress of gossip depends on timing, so tests/peer/core/custom_models/test_crashes.py checks
its rounds exactly, in the simulator.
"""

import json
import subprocess
import sys
from itertools import chain

import pytest

from peer.client import subprocesses
from protocol.custom_models.messages import CUSTOM
from scenarios.testbed.devices import provision_network, until

pytestmark = pytest.mark.timeout(400)

ROUNDS = 30
KILL_ROUNDS = (8, 18)

SCRIPT = """
import hashlib, json, sys
import numpy as np
import chinwag

name, settings, rounds, pauses = json.loads(sys.argv[1])
model = {"weights": np.zeros(100, np.float32)}
with chinwag.participate(name, model, min_devices=3, deadline=10, timeout=200, **settings) as run:
    for round in run.rounds(rounds):
        if pauses and round.number >= pauses[0]:
            print(pauses.pop(0), flush=True)
            sys.stdin.readline()
        if not round.is_retry:
            loss = abs(float(model["weights"].mean()) - 5)
            model["weights"] += 1
        round.submit(examples=10, metrics={"loss": loss} if "monitor" in settings else {})
    digest = hashlib.sha256(model["weights"]).hexdigest()
    mean = float(model["weights"].mean())
    if "monitor" in settings:
        assert run.load_best() == 5
        assert np.allclose(model["weights"], 5, atol=0.05)
    print(json.dumps({"digest": digest, "mean": mean}))
"""

SETTINGS = {
    "masked": {"monitor": "loss"},
    "gossip": {"protocol": "gossip"},
    "noise": {"clip_norm": 20.0, "noise_multiplier": 0.01},
}


def start(devices):
    for device in devices:
        device.start()
    for device in devices:
        device.wait_until_up()


def start_scripts(devices, name):
    scripts = []
    for device in devices:
        if scripts:
            until(
                lambda device=device: (
                    device.chinwag("task", "accept", name, "--yes", code=None).code == 0
                ),
                device.read_log_tail,
            )
        arguments = json.dumps([name, SETTINGS[name], ROUNDS, KILL_ROUNDS])
        script = device.host.popen(
            [sys.executable, "-c", SCRIPT, arguments],
            env=subprocesses.environment(CHINWAG_HOME=str(device.home)),
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            bufsize=0,
        )
        scripts.append(script)
    return scripts


def count_completed_rounds(device, name):
    return sum(event["task"] == name for event in device.read_events("round.completed"))


def read_common_mean(scripts):
    """Wait for a task's scripts, and return the mean weight of the model that all of them hold."""
    results = [json.loads(script.communicate(timeout=240)[0]) for script in scripts]
    assert len({result["digest"] for result in results}) == 1
    return results[0]["mean"]


def test_training_survives_killed_daemons_and_counts_each_round_once(group):
    _, devices = group(3)
    provision_network(devices)
    start(devices)
    # The tasks run side by side, so that they share the restarts.
    scripts = {name: start_scripts(devices, name) for name in SETTINGS}
    all_scripts = list(chain(*scripts.values()))
    for victims in (devices[:1], devices):
        for script in all_scripts:
            assert script.stdout.readline()
        for device in victims:
            device.kill()
        start(victims)
        for script in all_scripts:
            script.stdin.write(b"\n")

    assert read_common_mean(scripts["masked"]) == pytest.approx(ROUNDS, abs=0.05)
    read_common_mean(scripts["gossip"])
    noisy_mean = read_common_mean(scripts["noise"])
    for device in devices:
        [status] = [task for task in device.status()["tasks"] if task["name"] == "noise"]
        assert noisy_mean == pytest.approx(status["custom"]["round"], abs=0.2)
        # The rounds that a crash has undone stay spent, so the task ends that much earlier.
        releases = int(device.saved().values[CUSTOM][f"releases/{status['id']}"])
        assert count_completed_rounds(device, "noise") <= releases <= ROUNDS
