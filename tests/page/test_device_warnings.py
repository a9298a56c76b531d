"""Browser test of a problem that leaves the daemon running."""

from scenarios.testbed.devices import until
from tests.lan.remote_page import configure_device

from .browsers import audit_page


def test_warning_shows_its_remedy_until_the_fault_clears(windows, devices):
    [blank] = devices(1)
    host = blank.host
    address = host.address
    device = configure_device(host, blank.home)
    host.move_to("10.77.0.101")
    device.start()
    device.wait_until_up()
    page = windows(host).page
    page.goto(device.chinwag("open", "--json").json["url"])

    warning = page.get_by_text("Next: correct address under [control] in config.toml")
    assert f"{address}:8787" in warning.inner_text()
    assert audit_page(page, "device-warning", schemes=("light",), widths=(320,)) == []

    # A browser aborts its requests when the address changes.
    page.goto("about:blank")
    host.move_to(address)
    until(lambda: not device.status()["device_warnings"], device.read_log_tail, every_s=0.5)
    page.goto(device.chinwag("open", "--json").json["url"])
    page.get_by_role("heading", level=1).wait_for()
    assert not warning.count()
    page.goto("about:blank")
