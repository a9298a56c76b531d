"""Browser test of an author with one class, and a second site with other values and blanks."""

import numpy as np

from scenarios.testbed.devices import provision_network, until
from tests.peer.drafting.test_differing_files import N_ROWS, WIDE, make_frame

from .browsers import audit_page


def test_site_with_other_values_and_blanks_joins(windows, devices):
    hub, laptop = members = devices(2)
    provision_network(members)
    other = make_frame(WIDE, filter=["paper", "carbon"], humidity=[31.5, 47.2, 55.1])
    other.loc[:9, "x5"] = np.nan
    other.loc[20, "state"] = "struck"
    frames = [make_frame(WIDE, ["normal"], filter="paper"), other]
    for device, frame in zip(members, frames, strict=True):
        frame.to_csv(device.home / "pumps.csv", index=False)
        device.chinwag("init", "--data", str(device.home / "pumps.csv"), "--target", "state")
        device.start()
        device.wait_until_up()
    until(lambda: hub.chinwag("status", "--json").json["live_peers"] == 1, hub.read_log_tail)
    author = windows(hub.host, unfolds=True).page
    author.goto(hub.chinwag("open", "--json").json["url"])
    author.get_by_role("link", name="New task").first.click()
    author.locator("#confirm-open").check()
    author.get_by_role("button", name="Create and ask the others").click()
    author.get_by_text(f"Not taking part: {laptop.host.name}").wait_for()
    assert audit_page(author, "not-joined", schemes=("light",)) == []

    owner = windows(laptop.host, unfolds=True).page
    owner.goto(laptop.chinwag("open", "--json").json["url"])
    owner.locator('nav a[href="#/sharing"]').click()
    for text in ("carbon (filter)", "10 rows are", "ignores humidity"):
        owner.get_by_text(text).wait_for()
    assert not owner.get_by_label("Add the class struck. It has only 1 row").is_checked()
    owner.get_by_role("button", name="Accept", exact=True).click()
    owner.get_by_role("button", name="Accept", exact=True).wait_for(state="detached")
    author.get_by_text("Not taking part").wait_for(state="detached")

    author.locator('nav a[href="#/sharing"]').click()
    author.get_by_role("link", name="Revise").click()
    author.get_by_label("Allow missing values").check()
    author.get_by_role("button", name="Review the changes").click()
    author.get_by_role("button", name="Replace the task").click()
    # Only the row of the class that was not added is still left out.
    owner.get_by_text(f"({N_ROWS - 1} rows)").wait_for()
    owner.goto("about:blank")
    author.goto("about:blank")
