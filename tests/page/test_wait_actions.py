"""Browser test of the controls for a new class, a moved file, a renamed column and a departure."""

import numpy as np

from peer.home.config import Home, load_config
from scenarios.testbed.devices import provision_network, until

from .browsers import audit_page


def format_rows(seed, count, label, centre):
    values = np.random.default_rng(seed).normal(centre, 2, (count, 2))
    return "".join(f"{flow:.3f},{heat:.3f},{label}\n" for flow, heat in values)


def test_waits_are_ended_on_the_page(windows, devices):
    hub, laptop, phone = members = devices(3)
    provision_network(members)
    for seed, device in enumerate(members):
        rows = format_rows(seed, 60, "sound", 50) + format_rows(seed, 60, "worn", 60)
        (device.home / "pumps.csv").write_text("flow,heat,state\n" + rows)
        device.start()
    for device in members:
        device.wait_until_up()
    until(lambda: hub.chinwag("status", "--json").json["live_peers"] == 2, hub.read_log_tail)
    path = hub.home / "pumps.csv"
    hub.chinwag("task", "new", "pumps", "--target", "state", "--data", str(path), "--yes")
    for device in (laptop, phone):
        until(lambda d=device: "pumps" in d.chinwag("task", "list").out, device.read_log_tail)
        device.chinwag("task", "accept", "pumps", "--data", str(device.home / "pumps.csv"), "--yes")
    until(lambda: hub.chinwag("status", "--json").json["tasks"][0]["peers"] == 3, hub.read_log_tail)
    page = windows(hub.host, unfolds=True).page
    page.goto(hub.chinwag("open", "--json").json["url"])

    path = path.rename(hub.home / "moved.csv")
    # The split is random, and at least one of the misspelt rows must become a training row.
    with path.open("a") as file:
        file.write(format_rows(7, 40, "leak", 70) + format_rows(8, 8, "wron", 60))
    page.get_by_label("If the file has moved").fill(str(path), timeout=60_000)
    assert audit_page(page, "moved-file", schemes=("light",)) == []
    page.get_by_role("button", name="Follow this file").click()
    page.get_by_role("button", name="Correct the spelling").click()
    page.get_by_text("Update now", exact=True).click()
    page.get_by_role("button", name="Accept", exact=True).click()
    until(lambda: hub.chinwag("status", "--json").json["tasks"][0]["is_current"], hub.read_log_tail)
    page.get_by_role("button", name="Add the classes").click()
    page.get_by_text("rows are skipped").wait_for(state="detached")

    path.write_text(path.read_text().replace("flow,heat,", "flow,sensor_2,"))
    page.get_by_role("link", name="Match the columns").wait_for(timeout=60_000)
    assert audit_page(page, "renamed-column", schemes=("light",)) == []
    page.get_by_role("link", name="Match the columns").click()
    page.get_by_label("Your column for heat").select_option("sensor_2")
    page.get_by_text("your sensor_2").wait_for()
    assert audit_page(page, "match-columns") == []
    page.get_by_role("button", name="Use these columns").click()
    page.wait_for_url("**/#/")
    page.get_by_role("link", name="Match the columns").wait_for(state="detached")
    with path.open("a") as file:
        file.write(format_rows(9, 8, "suond", 50))
    page.get_by_role("button", name="Correct the spelling").click(timeout=60_000)
    page.get_by_text("rows are skipped").wait_for(state="detached")
    [saved] = load_config(Home(hub.home)).tasks.values()
    assert saved.map == {"heat": "sensor_2", "state:wron": "worn", "state:suond": "sound"}

    phone.chinwag("leave", "pumps")
    page.get_by_role("link", name="Go on with fewer devices").click()
    page.get_by_role("button", name="Replace the task").click()
    page.get_by_text("from an earlier total, so this device shares nothing").wait_for()
    departed = windows(phone.host, unfolds=True).page
    departed.goto(phone.chinwag("open", "--json").json["url"])
    departed.locator('nav a[href="#/sharing"]').click()
    departed.get_by_role("button", name="Let the others go on").click()
    assert audit_page(departed, "staying-out", schemes=("light",)) == []
    departed.get_by_role("button", name="Accept", exact=True).last.click()
    page.get_by_text(f"statistics of {laptop.host.name} from an earlier total").wait_for()
    departed.goto("about:blank")
    [card] = hub.chinwag("task", "list", "--json").json["tasks"]
    assert (card["privacy"], card["classes"]) == ("open", ["leak", "sound", "worn"])
    page.goto("about:blank")
