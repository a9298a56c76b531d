"""A differentially private task on three real daemons."""

import shlex

import numpy as np
import pytest

from scenarios.testbed.devices import provision_network, until


def write_table(path, seed):
    random = np.random.default_rng(seed)
    rows = zip(
        random.normal(60, 12, 400), random.choice(["F", "M", "undeclared"], 400), strict=True
    )
    path.write_text(
        "age,sex,ill\n"
        + "".join(f"{age:.1f},{sex},{'yes' if age > 60 else 'no'}\n" for age, sex in rows)
    )
    return str(path)


def test_task_waits_for_the_cap_and_spends_its_epsilon_once(group, tmp_path):
    _, devices = group(3)
    provision_network(devices)
    files = [write_table(tmp_path / f"site{k}.csv", k) for k in range(3)]
    author, _, careful = devices
    for device in devices:
        device.start()
    for device in devices:
        device.wait_until_up()
    until(lambda: author.status()["summing_peers"] == 2, author.read_log_tail, every_s=0.5)
    careful.chinwag("budget", files[2], "--cap", "1")

    new = [
        "task",
        "new",
        "risk",
        "--data",
        files[0],
        "--target",
        "ill",
        "--model",
        "logistic",
        "--epsilon",
        "3",
        "--yes",
    ]
    assert "--class no,yes" in author.chinwag(*new, code=2).err
    author.chinwag(*new, "--class", "no,yes", "--category", "sex=F,M")
    for device, file in zip(devices[1:], files[1:], strict=True):
        until(lambda device=device: device.status()["tasks"], device.read_log_tail, every_s=0.5)
        card = device.chinwag("task", "show", "risk", "--json").out
        assert "epsilon 3" in card
        assert "undeclared" not in card
        accepted = device.chinwag("task", "accept", "risk", "--data", file, "--yes")
        assert ("--cap 3" in accepted.out) == (device is careful)

    until(
        lambda: "--cap 3" in (careful.status()["tasks"][0]["next"] or ""),
        careful.status,
        every_s=0.5,
    )
    assert not any(entry["spent"] for entry in author.chinwag("budget", "--json").json["budgets"])
    careful.chinwag(*shlex.split(careful.status()["tasks"][0]["next"])[1:])
    until(
        lambda: all(device.status()["tasks"][0]["peers"] == 3 for device in devices),
        author.status,
        every_s=0.5,
    )
    until(lambda: (author.status()["tasks"][0]["now"] or 0) > 0.9, author.status, every_s=0.5)

    write_table(tmp_path / "site0.csv", 9)
    author.restart()
    author.wait_until_up()
    for device in devices:
        [budget] = device.chinwag("budget", "--json").json["budgets"]
        assert (budget["spent"], budget["has_exact_release"]) == (pytest.approx(3.0), False)
    new[2] = "costly"
    created = author.chinwag(*new, "--class", "no,yes", "--category", "sex=F,M", "--epsilon", "10")
    assert "exceeds the remaining privacy budget" in created.out
