"""Browser test of a device that learns a fault which it has never had."""

import numpy as np

from peer.home.config import Home, load_config
from scenarios.testbed.devices import provision_network, until

from .browsers import audit_page


def write_rows(path, seed, n_faults):
    values = np.random.default_rng(seed).normal(50, 2, (600, 2))
    values[:n_faults, 1] += 2.4
    states = ["fault"] * n_faults + ["fine"] * (len(values) - n_faults)
    rows = (f"{a:.3f},{b:.3f},{state}\n" for (a, b), state in zip(values, states, strict=True))
    path.write_text("flow,heat,state\n" + "".join(rows))
    return str(path)


def test_untested_fault_is_named_and_a_threshold_is_chosen(windows, devices):
    author, learner, third = members = devices(3)
    provision_network(members)
    for device in members:
        device.start()
    for device in members:
        device.wait_until_up()
    until(lambda: author.chinwag("status", "--json").json["live_peers"] == 2, author.read_log_tail)
    file = write_rows(author.home / "pumps.csv", 0, 40)
    author.chinwag("task", "new", "pumps", "--target", "state", "--data", file, "--yes")
    for seed, (device, n_faults) in enumerate(((learner, 0), (third, 40)), 1):
        until(lambda d=device: "pumps" in d.chinwag("task", "list").out, device.read_log_tail)
        file = write_rows(device.home / "pumps.csv", seed, n_faults)
        device.chinwag("task", "accept", "pumps", "--data", file, "--yes")
    page = windows(learner.host, unfolds=True).page
    page.goto(learner.chinwag("open", "--json").json["url"])

    page.get_by_text("hardly ever answers “fault”").wait_for(timeout=60_000)
    page.get_by_text("fault; no test row of them here").wait_for()
    assert audit_page(page, "untested-class", schemes=("light",), widths=(320, 390)) == []
    page.get_by_role("button", name="Weight the classes").click()
    page.get_by_text("hardly ever answers").wait_for(state="detached")

    page.get_by_role("link", name="Learning").click()
    page.get_by_role("button", name="Use 0.05").click()
    page.get_by_role("button", name="Use 0.05").wait_for(state="detached")
    assert audit_page(page, "thresholds", schemes=("light",), widths=(320, 390)) == []
    [saved] = load_config(Home(learner.home)).tasks.values()
    assert (saved.class_weight, saved.threshold, saved.positive) == ("none", 0.05, "fault")
    page.goto("about:blank")
