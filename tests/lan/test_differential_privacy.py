"""A differentially private task on three real daemons."""

import shlex
from contextlib import closing

import numpy as np
import pytest

from peer.core.privacy_budgets import PrivacyBudgets
from peer.home.store import Store
from peer.privacy.accounting import epsilon_to_rho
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
        unconfirmed = device.chinwag("task", "accept", "risk", "--data", file, code=2)
        assert ("--cap 3" in unconfirmed.err) == (device is careful)
        device.chinwag("task", "accept", "risk", "--data", file, "--yes")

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
    assert "nothing would change" in author.chinwag("task", "revise", "risk", "--yes", code=2).err
    costly = ["task", "new", "costly", *new[3:-1], "--epsilon", "10"]
    costly += ["--class", "no,yes", "--category", "sex=F,M"]
    assert "exceeds the remaining privacy budget" in author.chinwag(*costly, code=2).out
    careful.chinwag("budget", files[2], "--cap", "10")
    check_advice_after_crash(devices, files)


def check_advice_after_crash(devices, files):
    """Check that the command in `status` trains a model that a crash in its last sum has lost."""
    author = devices[0]
    new = "task new lost --target ill --model lda --epsilon 3 --class no,yes --drop sex"
    created = author.chinwag(*new.split(), "--data", files[0], "--yes", "--json")
    task = bytes.fromhex(created.json["id"])

    def get_status(device):
        return next((each for each in device.status()["tasks"] if each["name"] == "lost"), {})

    # Such a crash leaves the whole charge on disk, and no total.
    author.kill()
    with closing(Store(author.home)) as store:
        budgets = PrivacyBudgets(store.load())
        store.commit([budgets.charge("0" * 16, task, "lost", epsilon_to_rho(3.0))])
    author.start()
    author.wait_until_up()
    until(lambda: "revise" in (get_status(author)["next"] or ""), author.status)
    command = shlex.split(get_status(author)["next"])
    revision = author.chinwag(*command[1:], "--yes", "--json").json
    assert not revision["keeps_consent"]
    for device, file in zip(devices[1:], files[1:], strict=True):
        until(lambda each=device: get_status(each).get("id") == revision["id"], device.status)
        device.chinwag("task", "accept", "lost", "--data", file, "--yes")
    until(lambda: get_status(author)["peers"] == 3, author.status, every_s=0.5)
