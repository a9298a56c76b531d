"""What the page says about sharing after the owners' particular decisions, and about its times."""

import time
from contextlib import closing
from datetime import datetime, timedelta
from zoneinfo import ZoneInfo

import pytest

from peer.consent.audit_log import AuditEntry
from peer.home.store import Store

from .owners import make_houses, share_task, start_owners

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]

DEVICE_ZONE = ZoneInfo("Asia/Tokyo")
SECURE = ("--privacy", "sums", "--updates", "immediate")


@pytest.fixture
def window(windows):
    window = windows()
    window.expect("status of 503")  # A daemon that joins a network restarts its runtime.
    return window


def save_limits(owner, task, **fields):
    owner.go_to("/sharing")
    owner.unfold(f"Set limits {task}")
    for label, text in fields.items():
        owner.page.locator("details[open]").get_by_label(label).fill(text)
    owner.click("Save limits")


def test_hours_and_days_follow_the_clock_of_the_device(windows, monkeypatch):
    monkeypatch.setenv("TZ", DEVICE_ZONE.key)
    with start_owners(windows(timezone_id="America/Los_Angeles"), ("ada", "bob")) as (ada, bob):
        now = datetime.now(DEVICE_ZONE)
        midnight = now.replace(hour=0, minute=0, second=0, microsecond=0)
        # Each of these days has an entry in its first and in its last minute.
        days = [midnight - timedelta(days=ago) for ago in (400, 9, 3, 2, 1)]
        times = [day.timestamp() + offset for day in days for offset in (30, 86_370)]
        recipient = bytes.fromhex(bob.get("/status")["peer"])
        entries = [
            AuditEntry(at, bytes(32), "old", "weights", recipient, "bob", 200, bytes(32))
            for at in times
        ]
        ada.page.goto("about:blank")
        ada.peer.kill()
        with closing(Store(ada.peer.home)) as store:
            store.commit(entries)
        ada.peer.start()
        ada.log_in()
        share_task((ada, bob), "rent", "--privacy", "open")
        ada.go_to("/sharing")
        ada.sees("Today", ".sent-today")
        ada.sees("in 6 days")
        ada.unfold("Three earlier days")
        dates = [f"{day.day} {day:%B %Y}" for day in reversed(days[:-1])]
        assert ada.read(".log h3").splitlines() == ["Today", "Yesterday", *dates]
        assert ada.read(".log").count("old: 400 bytes to bob") == len(days)
        ada.audit("several-days")

        # Of these two ranges, which cover the day, one crosses midnight.
        start, end = (f"{now + timedelta(hours=hours):%H:%M}" for hours in (-1, 1))
        save_limits(ada, "rent", **{"Daily from": end, "Daily until": start})
        ada.sees(f"from {end} to {start} (JST, UTC+09:00)")
        ada.sees("Shares nothing now, because your sharing hours have not begun.")
        save_limits(ada, "rent", **{"Daily from": start, "Daily until": end})
        ada.sees("Shares with bob.")
        # This range crosses midnight, and leaves out only a minute that is not now.
        gap = "11:00" if now.hour > 12 or now.hour < 9 else "17:00"
        save_limits(ada, "rent", **{"Daily from": gap.replace(":00", ":01"), "Daily until": gap})
        ada.sees(f"to {gap} (JST")
        ada.sees("Shares with bob.")

        save_limits(ada, "rent", **{"Last day": f"{now.year - 1}-06-01"})
        ada.sees("“Last day” must be a date that has not passed.")
        save_limits(ada, "rent", **{"Last day": f"{now.year + 1}-06-01"})
        ada.sees(f"until 1 June {now.year + 1}, 23:59 GMT-7")
        ada.post("/tasks/rent/grant", until=time.time() + 2)
        ada.sees("You allow no tasks")
        lapsed = ada.read("section:has(> h2:text('No longer shared'))")
        assert "because your last day has passed" in lapsed


def test_limits_of_a_secure_task_are_explained_on_both_sides(window):
    with start_owners(window, ("ada", "bob", "cleo")) as owners:
        ada, bob, _ = owners
        paths = share_task(owners, "sale", *SECURE)
        ada.wait_for_model("sale", 3)
        bob.go_to("/sharing")
        bob.unfold("Set limits sale")
        bob.sees("this one stays away while you leave out any of them")
        bob.page.get_by_label("cleo", exact=True).uncheck()
        bob.audit("limits")
        bob.click("Save limits")
        bob.sees("this device stays away while you exclude cleo")
        bob.sees("Shares nothing now, because your list of recipients leaves out")
        for limits in (None, {"until": time.time() - 1}):
            if limits:
                bob.post("/tasks/sale/grant", **limits)
            make_houses(7, 30).to_csv(paths[0], mode="a", header=False, index=False)
            ada.until(lambda: "bob" in (ada.find_task("sale")["why"] or ""))
            ada.unfold("waiting for bob")
            ada.sees("Next step on bob: see under Sharing why it shares nothing")
            assert "Resume sharing" not in ada.read()
            assert "offline" not in ada.read()
        ada.audit("home-waiting")


def test_standing_consent_is_not_claimed_after_its_end(window):
    with start_owners(window, ("ada", "bob", "cleo")) as (ada, bob, _):
        terms = {"updates": "immediate", "open_tasks": True}
        for owner, device in ((bob, "ada"), (ada, "cleo")):
            source = str(owner.write("houses.csv", make_houses(len(device))))
            owner.post("/standing-grants", device=device, source=source, **terms)
        share_task([ada], "rent", "--privacy", "open")
        bob.sees("ada has your standing consent")
        bob.go_to("/sharing")
        bob.click("Revoke")
        bob.sees("You have revoked it")
        assert "under your standing consent" not in bob.read()
        bob.go_to("/")
        assert "standing consent" not in bob.read()

        ada.type("grant", "rent", "--only", "bob", "--only", "cleo")
        ada.go_to("/sharing")
        ada.sees("Requests from cleo")
        ada.type("revoke", "cleo", "--yes")
        ada.sees("With bob and cleo (removed) only")
        assert "Requests from cleo" not in ada.read()
        ada.go_to("/")
        assert "cleo" not in ada.read()


def invite(inviter):
    inviter.go_to("/devices")
    inviter.click("Add a device")
    return inviter.page.locator(".invite code").inner_text()


def paste(guest, link, *, is_mine=False):
    guest.go_to("/devices/join")
    guest.page.locator("#link").fill(link)
    guest.page.get_by_label("All these devices are mine").set_checked(is_mine)
    guest.click("Join")
    guest.sees("Compare the words on both devices")


def test_invitation_is_reported_as_it_ends(window):
    with start_owners(window, ["ada"]) as [ada], start_owners(window, ["bob"]) as [bob]:
        invite(ada)
        ada.unfold("withdraw an invitation")
        ada.page.get_by_role("button", name="Withdraw").click()
        ada.page.locator(".invite").wait_for(state="detached")

        paste(bob, invite(ada))
        words = bob.read(".words")
        bob.page.reload()
        bob.sees(words, ".words")
        assert "has joined" not in bob.read()
        ada.click("No, turn it away")
        bob.sees("This device was turned away")
        bob.audit("turned-away")
        bob.click("Done")

        # A file that is uploaded on a request does not become the default dataset.
        bob.post("/datasets", source=str(bob.write("houses.csv", make_houses(0))))
        bob.go_to("/")
        assert "another device – done" not in bob.read()
        paste(bob, invite(ada), is_mine=True)
        ada.click("Yes, the same words")
        bob.until(lambda: bob.get("/standing-grants")["grants"])
        share_task([ada], "rent")
        ada.wait_for_model("rent", 2)
        assert "90 days" not in ada.read(".ask")
        ada.audit("first-join")


def test_removed_device_that_joins_again_goes_on(window):
    with start_owners(window, ("ada", "bob", "cleo")) as owners:
        ada, _, cleo = owners
        source = str(cleo.write("houses.csv", make_houses(2)))
        cleo.post("/standing-grants", device="ada", source=source, updates="immediate")
        share_task(owners[:2], "sale", *SECURE)
        ada.wait_for_model("sale", 3)
        ada.type("revoke", "cleo", "--yes")
        cleo.sees("This device was removed")
        cleo.audit("removed-home")
        cleo.go_to("/sharing")
        cleo.sees("shares nothing", "h1")
        cleo.audit("removed-sharing")
        paste(cleo, invite(ada))
        ada.click("Yes, the same words")
        cleo.go_to("/sharing")
        cleo.sees("It was given before this device joined again")
        n_rows = ada.find_task("sale")["served"]["n_rows"]
        make_houses(7, 30).to_csv(source, mode="a", header=False, index=False)
        ada.until(
            lambda: ada.find_task("sale")["served"]["n_rows"] > n_rows,
            lambda: ada.find_task("sale")["why"],
        )
        assert ada.find_task("sale")["served"]["n_devices"] == 3
