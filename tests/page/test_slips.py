"""Browser test of one device's gross cell, its pause and the loss of its forwarder."""

import numpy as np

from scenarios.testbed.devices import provision_network, until

from .browsers import audit_page


def write_meter(device, *, has_slip):
    flows = np.random.default_rng(device.host.number).normal(50, 10, 200).round(2)
    lines = [f"{flow},{3 * flow + k % 5:.1f}\n" for k, flow in enumerate(flows)]
    if has_slip:
        lines[60] = "5012,150.4\n"
    path = device.home / "meter.csv"
    path.write_text("flow,power\n" + "".join(lines))
    return str(path)


def test_gross_cell_pause_and_lost_forwarder_are_shown(windows, devices):
    hub, laptop, phone = members = devices(3)
    provision_network(members)
    for device in (laptop, phone):
        device.host.hear_only(hub.host, device.host)
    for device in members:
        device.start()
    for device in members:
        device.wait_until_up()
    until(lambda: laptop.chinwag("status", "--json").json["live_peers"] == 2, laptop.read_log_tail)
    source = write_meter(hub, has_slip=False)
    hub.chinwag(
        "task", "new", "load", "--target", "power", "--data", source, "--privacy", "sums", "--yes"
    )
    for device in (laptop, phone):
        until(lambda d=device: "load" in d.chinwag("task", "list").out, device.read_log_tail)
        source = write_meter(device, has_slip=device is laptop)
        device.chinwag("task", "accept", "load", "--data", source, "--yes")

    page = windows(laptop.host, unfolds=True).page
    page.goto(laptop.chinwag("open", "--json").json["url"])
    page.get_by_text("In line 62 of meter.csv, flow is 5012").wait_for()
    assert audit_page(page, "gross-cell", schemes=("light",)) == []
    page.get_by_role("button", name="Such values of flow are right").click()
    page.get_by_text("In line 62 of meter.csv").wait_for(state="detached")

    laptop.chinwag("pause")
    page.get_by_role("link", name="Sharing").first.click()
    page.get_by_text("load: The rows that this device contributed are still in").wait_for()
    assert audit_page(page, "paused-with-rows", schemes=("light",)) == []
    laptop.chinwag("resume")

    hub.chinwag("stop")
    cause = f"only through {hub.host.name}"
    for view in ("Home", "Devices"):
        page.get_by_role("link", name=view).first.click()
        page.get_by_text(cause).first.wait_for()
        assert audit_page(page, f"lost-forwarder-{view.lower()}", schemes=("light",)) == []
    assert cause in laptop.chinwag("status").out
    page.goto("about:blank")
