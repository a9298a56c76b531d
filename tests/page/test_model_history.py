"""The page shows a hold and the kept models, and pins one."""

import numpy as np

from scenarios.testbed.devices import provision_network, until

from .browsers import audit_page


def append_rows(path, n_rows, *, is_swapped=False):
    random = np.random.default_rng([n_rows, path.stat().st_size, *path.parent.name.encode()])
    is_worn = random.integers(2, size=n_rows)
    values = random.normal(50, 2, (n_rows, 2)) + 10 * is_worn[:, None]
    with path.open("a") as file:
        for (flow, heat), label in zip(values, is_worn ^ is_swapped, strict=True):
            file.write(f"{flow:.2f},{heat:.2f},{('ok', 'worn')[label]}\n")


def test_page_shows_a_hold_and_pins_a_version(windows, devices):
    healthy, faulty = members = devices(2)
    provision_network(members)
    for device in members:
        (device.home / "pumps.csv").write_text("flow,heat,state\n")
        append_rows(device.home / "pumps.csv", 100)
        device.start()
    for device in members:
        device.wait_until_up()
    options = ["--target", "state", "--model", "logistic", "--privacy", "open", "--yes"]
    healthy.chinwag("task", "new", "pumps", "--data", str(healthy.home / "pumps.csv"), *options)
    until(lambda: "pumps" in faulty.chinwag("task", "list").out, faulty.read_log_tail)
    faulty.chinwag("task", "accept", "pumps", "--data", str(faulty.home / "pumps.csv"), "--yes")
    healthy.chinwag("task", "wait", "pumps", timeout_s=300)
    append_rows(faulty.home / "pumps.csv", 800, is_swapped=True)
    for device in (faulty, healthy):
        device.chinwag("task", "wait", "pumps", timeout_s=300)

    page = windows(healthy.host, unfolds=True).page
    page.goto(healthy.chinwag("open", "--json").json["url"])
    page.get_by_text("The newest model is held back, and version 1 is served.").wait_for()
    page.get_by_role("button", name="Use the newest model").wait_for()
    page.get_by_role("link", name="Learning").click()
    page.get_by_role("heading", name="Kept models").wait_for()
    assert audit_page(page, "kept-models", schemes=("light",), widths=(390,)) == []
    page.get_by_role("button", name="Pin\u00a01").click()
    page.get_by_text("Version 1 of the model is pinned.").wait_for()
    assert healthy.chinwag("model", "history", "--json").json["pinned"] == 1
    page.get_by_role("button", name="Use the newest model").click()
    page.get_by_role("button", name="Use the newest model").wait_for(state="detached")
    history = healthy.chinwag("model", "history", "--json").json
    assert (history["pinned"], history["held"]) == (None, None)
    page.goto("about:blank")
