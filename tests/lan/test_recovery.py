"""A fleet that was set up 91 days ago recovers from the loss of its founder, and a replacement
joins the founder's task.
"""

import re
import shlex

import numpy as np
import pytest

from scenarios.testbed.devices import Device, until

pytestmark = pytest.mark.timeout(600)

# OpenSSL reads the real clock, so the processes that live in the past must skip its check of
# validity periods.
CLOCK_IN_THE_PAST = """
import ssl, time
from peer.links.tls import NO_CHECK_TIME

real_time = time.time
time.time = lambda: real_time() - 91 * 86400
load_root = ssl.SSLContext.load_verify_locations

def load_root_without_time_check(context, **arguments):
    context.verify_flags |= NO_CHECK_TIME
    load_root(context, **arguments)

ssl.SSLContext.load_verify_locations = load_root_without_time_check
"""


def append_rows(device, count):
    path = device.home.with_suffix(".csv")
    random = np.random.default_rng([count, *device.home.name.encode()])
    rows = "".join(
        f"{flow:.4f},{3 * flow + noise:.4f}\n" for flow, noise in random.random((count, 2))
    )
    path.write_text((path.read_text() if path.exists() else "flow,power\n") + rows)
    return str(path)


def set_up(device, *words):
    options = [
        "--data",
        append_rows(device, 100),
        "--name",
        device.home.name,
        "--updates",
        "immediate",
        "--allow",
        "--yes",
        "--json",
    ]
    return device.chinwag("setup", *words, *options).json


def get_task(device):
    return next(iter(device.status()["tasks"]), {})


def wait_for_contributors(device, names):
    until(lambda: get_task(device).get("contributors") == names, device.status, every_s=1)


def read_private_state(device):
    saved = device.saved()
    model = {key: result.epoch for key, result in saved.results.items() if key[1] == "statistics"}
    files = {
        name: (device.home / name).read_bytes() for name in ("datasets.json", "identity/key.pem")
    }
    return saved.tasks, saved.grants, saved.values["ledger"], saved.values["budgets"], model, files


def test_fleet_recovers_from_a_lost_founder_after_day_90(lan, tmp_path, monkeypatch):
    hosts = lan(4).hosts
    founder, *survivors = (
        Device(host, tmp_path / name)
        for host, name in zip(hosts, ("attic", "barn", "cellar", "dairy"), strict=True)
    )
    barn, cellar, dairy = survivors
    (tmp_path / "clock").mkdir()
    (tmp_path / "clock" / "sitecustomize.py").write_text(CLOCK_IN_THE_PAST)
    with monkeypatch.context() as past:
        past.setenv("PYTHONPATH", str(tmp_path / "clock"))
        link = shlex.split(set_up(founder, "--devices", "3")["command"])[2]
        for device in survivors:
            assert set_up(device, link)["grant"]["terms"]["until"] is None
        assert not set_up(dairy, link)["has_joined"]
        founder.chinwag("task", "new", "power", "--model", "ridge", "--target", "power", "--yes")
        for device in survivors:
            wait_for_contributors(device, ["attic", "barn", "cellar", "dairy"])
        cellar.chinwag("budget", "--cap", "2")
        for device in (founder, *survivors):
            device.chinwag("stop")

    before = read_private_state(cellar)
    barn.chinwag("start", "--background")
    assert re.search(r"chinwag (--home \S+ )?recover", barn.chinwag("status").out)
    command = shlex.split(barn.chinwag("recover", "--yes", "--json").json["command"])[1:]
    assert "founder is barn" in cellar.chinwag(*command).out
    assert read_private_state(cellar) == before
    dairy.chinwag(*command, "--allow", "--yes")

    # The standing consent has no end, so new rows reach the model without any owner's help, and the
    # founder's rows stay in it.
    rows = get_task(barn)["rows_total"]
    append_rows(cellar, 50)
    until(lambda: get_task(barn)["rows_total"] > rows, barn.status, every_s=1)
    assert get_task(barn)["contributors"] == ["attic", "barn", "cellar", "dairy"]

    refusal = barn.chinwag("task", "take-over", "power", code=4).err
    assert re.search(r"chinwag (--home \S+ )?revoke attic", refusal)
    barn.chinwag("revoke", "attic", "--yes")
    barn.chinwag("task", "take-over", "power")
    replacement = Device(founder.host, tmp_path / "loft")
    set_up(replacement, barn.chinwag("invite", "--json").json["link"])
    wait_for_contributors(dairy, ["barn", "cellar", "dairy", "loft"])

    barn.chinwag("task", "revise", "power", "--alpha", "0.5", "--yes")
    revision = get_task(barn)["id"]
    until(
        lambda: (get_task(dairy)["id"], get_task(dairy)["state"] != "offered") == (revision, True),
        dairy.status,
        every_s=1,
    )
    until(
        lambda: (get_task(cellar)["id"], get_task(cellar)["state"]) == (revision, "offered"),
        cellar.status,
        every_s=1,
    )
