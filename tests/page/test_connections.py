"""Browser test of the map of connections, on a network that isolates two devices."""

from peer.text.errors import Exit
from scenarios.testbed.devices import provision_network, until

from .browsers import audit_page


def open_devices_view(windows, device):
    window = windows(device.host, unfolds=True)
    window.page.goto(device.chinwag("open", "--json").json["url"])
    window.page.get_by_role("link", name="Devices").first.click()
    return window.page


def count_lines(page):
    return [page.locator(f"[data-link={kind}]").count() for kind in ("direct", "missing")]


def test_missing_link_and_its_forwarder_are_shown(windows, devices):
    hub, laptop, phone = members = devices(3)
    provision_network(members)
    hub.set(forward=False)
    for device in (laptop, phone):
        device.host.hear_only(hub.host, device.host)
    for device in members:
        device.start()
    laptop.wait_until_up()
    until(lambda: laptop.chinwag("peers", "--json").json["missing_links"], laptop.read_log_tail)
    assert "no connection between" in laptop.chinwag("doctor", code=Exit.UNREACHABLE).out

    page = open_devices_view(windows, laptop)
    page.get_by_text("Running, but unreachable from here.").wait_for()
    page.locator("[data-link]").first.wait_for(state="attached")
    assert count_lines(page) == [2, 1]
    assert audit_page(page, "missing-link", schemes=("light",)) == []

    hub.set(forward=True)
    hub.chinwag("reload")
    page.get_by_text(f"Online through {hub.host.name}.").wait_for()
    until(lambda: count_lines(page) == [2, 0], lambda: count_lines(page))
    assert audit_page(page, "forwarded-link", schemes=("dark",)) == []
    assert f"through {hub.host.name}" in laptop.chinwag("peers").out
    page.goto("about:blank")
