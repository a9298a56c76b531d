"""The terminal and the page agree on whether joining has helped a regression."""

import io
import shlex

import numpy as np
import pytest
from rich.console import Console

from peer.cli.training_dashboard import render_dashboard
from peer.client.responses import view_response
from scenarios.testbed.devices import provision_network, until

from .browsers import audit_page

N_COLUMNS = 30


def write_rows(path, n_rows, slope):
    random = np.random.default_rng(n_rows)
    X = random.normal(size=(n_rows, N_COLUMNS))
    y = 50 + X[:, 1:].sum(axis=1) / 3 + slope * X[:, 0] + random.normal(0, 1, n_rows)
    header = ",".join([*(f"x{k}" for k in range(N_COLUMNS)), "price"])
    np.savetxt(path, np.column_stack([X, y]), "%.3f", ",", header=header, comments="")
    return str(path)


def write_files(device, n_rows, n_test_rows, slope):
    """Write a training file and a test file, and return the options that name them."""
    data = write_rows(device.home / "prices.csv", n_rows, slope)
    return ["--data", data, "--test", write_rows(device.home / "test.csv", n_test_rows, slope)]


def get_task(device):
    return device.chinwag("status", "--json").json["tasks"][0]


def is_scored(task):
    """Return True once every device has scored the model of all three."""
    return round((task["evaluation"] or {}).get("devices") or 0) == 3


def read_dashboard(device):
    status = view_response(device.chinwag("status", "--json").json)
    console = Console(file=io.StringIO(), width=200)
    console.print(render_dashboard(status, [], [], status.since, 200))
    return console.file.getvalue()


@pytest.fixture(scope="module")
def sites(devices):
    """Return a device with few test rows, a small one like it, and one that differs."""
    untested, small, different = members = devices(3)
    provision_network(members)
    for device in members:
        device.start()
    for device in members:
        device.wait_until_up()
    until(lambda: small.chinwag("status", "--json").json["live_peers"] == 2, small.read_log_tail)
    options = ["--target", "price", "--privacy", "open", "--evaluate", "--use", "shared", "--yes"]
    small.chinwag("task", "new", "prices", *write_files(small, 40, 60, 1), *options)
    for device, *rows in ((untested, 600, 7, 1), (different, 150, 70, -4)):
        until(lambda d=device: "prices" in d.chinwag("task", "list").out, device.read_log_tail)
        files = write_files(device, *rows)
        device.chinwag("task", "accept", "prices", *files, "--use", "shared", "--yes")
    for device in members:
        device.chinwag("task", "wait", "prices", "--devices", "3", "--timeout", "90s")
        until(lambda d=device: is_scored(get_task(d)), device.read_log_tail)
    return {"untested": untested, "small": small, "different": different}


@pytest.mark.parametrize(
    ("name", "verdict"),
    [
        ("small", "does better than alone"),
        ("untested", "too few test rows to compare"),
        ("different", "does worse than alone"),
    ],
)
def test_five_screens_give_one_verdict_and_one_pair_of_scores(windows, sites, name, verdict):
    device = sites[name]
    scores = get_task(device)["assessment"]["scores"]
    served, alone = (f"{scores[variant]['r2']['value']:.3f}" for variant in ("shared", "local"))
    for screen in (device.chinwag("status"), device.chinwag("compare")):
        assert verdict in screen.out
        assert f"R² {served} (alone {alone})" in screen.out
        assert "joint R²" not in screen.out
    dashboard = read_dashboard(device)
    assert verdict in dashboard
    assert f"R² {served} (alone {alone})" in dashboard
    assert "credits the differences" in device.chinwag("task", "show", "prices").out

    page = windows(device.host, unfolds=True).page
    page.goto(device.chinwag("open", "--json").json["url"])
    page.get_by_text(verdict).wait_for()
    sentence = f"R² {served}. Alone, this device scores {alone}."
    page.get_by_text("On average within").wait_for()
    page.get_by_text(sentence.replace("-", "−")).wait_for()
    assert audit_page(page, f"home-{name}", schemes=("light",), widths=(1280,)) == []
    page.get_by_role("link", name="Learning").click()
    page.get_by_role("heading", name=verdict).wait_for()
    page.get_by_text(f"R² {served} (alone {alone})").wait_for()
    page.get_by_text("credits the differences").wait_for()
    page.get_by_text("Scores in detail").first.wait_for()
    assert page.get_by_text("with 95 % intervals").count() == (name != "untested")
    assert audit_page(page, f"learning-{name}", schemes=("light",), widths=(390,)) == []
    page.goto("about:blank")


def test_commands_that_compare_suggests_work(sites):
    device = sites["different"]
    lines = device.chinwag("compare").out.splitlines()
    [use] = [line for line in lines if "model use" in line]
    [trees] = [line for line in lines if "task new" in line]
    device.chinwag(*shlex.split(use[use.index("model use") :]))
    screens = device.chinwag("status").out, device.chinwag("compare").out
    [own_score] = [line for line in screens[0].splitlines() if "on its own test rows" in line]
    assert own_score.partition(": ")[2] in screens[1]
    assert float(own_score.partition("R² ")[2].split()[0]) > 0.9
    device.chinwag(*shlex.split(trees[trees.index("task new") :]), "--yes")
    assert "gradient-boosted trees" in device.chinwag("task", "show", "prices-trees").out
