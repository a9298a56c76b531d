"""Browser tests of the membership controls: a shared invitation, a second inviter and a
recovery.
"""

from contextlib import ExitStack, closing

from peer.core.persisted_records import KeepCertificate, KeepName, KeepRevocation
from peer.home.store import Store
from peer.local_api.api_client import Control
from protocol.membership.revocations import revoke
from tests.peer.daemon.local_daemons import (
    ONE,
    OTHER,
    PATIENCE_S,
    make_home,
    make_member,
    make_rows,
    start,
)

from .browsers import audit_page


def open_devices_view(windows, stack, home):
    daemon = start(home)
    stack.callback(daemon.wait, PATIENCE_S)
    stack.callback(daemon.terminate)
    window = windows()
    # The page would report the stopped daemon as an error.
    stack.callback(window.page.goto, "about:blank")
    window.page.goto(Control.of(home.path).post("/links")["url"])
    window.page.get_by_role("link", name="Devices").first.click()
    return window


def paste_link(page, link):
    page.get_by_role("link", name="This device was invited").click()
    page.get_by_label("Paste the link").fill(link)
    page.get_by_role("button", name="Join", exact=True).click()


def test_joining_survives_a_reload(windows, tmp_path):
    with ExitStack() as stack:
        first = open_devices_view(windows, stack, make_home(tmp_path / "pi", ONE)).page
        second = open_devices_view(windows, stack, make_home(tmp_path / "nas", OTHER)).page
        first.get_by_role("button", name="Add a device").click()
        paste_link(second, first.locator(".invite").get_by_text("chinwag:").text_content())
        words = second.locator(".words").inner_text()
        second.reload()
        assert second.locator(".words").inner_text() == words
        first.get_by_role("button", name="Yes, the same words").click()
        second.get_by_role("heading", name="is online").wait_for()


def test_owner_invites_promotes_and_recovers(windows, tmp_path):
    with ExitStack() as stack:
        founder = open_devices_view(windows, stack, make_home(tmp_path / "pi", ONE))
        first = founder.page
        second = open_devices_view(windows, stack, make_home(tmp_path / "nas", OTHER)).page

        first.get_by_text("Invite several devices").click()
        first.get_by_role("button", name="Create the link").click()
        paste_link(second, first.get_by_text("chinwag setup chinwag:").text_content().split()[-1])
        second.get_by_role("link", name="Done").click()
        first.get_by_text("Only this device can invite").wait_for()
        first.get_by_text("Open for 9 more devices").wait_for()
        first.get_by_text("Change nas").click()
        assert audit_page(first, "single-inviter", schemes=("light",)) == []
        first.get_by_role("button", name="Let it invite").click()
        first.get_by_text("Only this device can invite").wait_for(state="detached")
        first.get_by_role("button", name="Withdraw").click()
        first.get_by_text("Open for 9 more devices").wait_for(state="detached")

        second.locator("summary", has_text="Recover the network").click()
        second.get_by_role("button", name="Make this device the founder").click()
        link = second.get_by_text("chinwag:").text_content()
        assert audit_page(second, "recovery", schemes=("light",)) == []
        founder.expect("400")
        paste_link(first, link)
        first.get_by_role("button", name="Follow the recovery").click()
        first.get_by_text("Only nas can invite").wait_for()


def test_owners_decide_a_late_revocation_and_move_consent(windows, tmp_path):
    shed = make_member(ONE, b"s")
    known = [
        KeepCertificate(ONE.peer, ONE.leaf),
        KeepName(ONE.peer, "attic"),
        KeepCertificate(shed.peer, shed.leaf),
    ]
    barn = make_home(tmp_path / "barn", make_member(ONE, b"b"))
    cellar = make_home(tmp_path / "cellar", make_member(ONE, b"c"))
    for home, record in (
        (barn, KeepName(shed.peer, "shed")),
        (cellar, KeepRevocation(revoke(ONE, shed.peer, 0))),
    ):
        with closing(Store(home.path)) as store:
            store.commit([*known, record])

    with ExitStack() as stack:
        leader = open_devices_view(windows, stack, barn).page
        follower = open_devices_view(windows, stack, cellar).page
        control = Control.of(cellar.path)
        terms = {
            "device": "attic",
            "source": str(make_rows(tmp_path / "pumps.csv", 0)),
            "columns": ["temp"],
            "trees": True,
        }
        control.post("/standing-grants", terms, PATIENCE_S)
        link = Control.of(barn.path).post("/recovery", {"replace_root": True}, PATIENCE_S)["link"]
        control.post("/recovery/join", {"link": link}, PATIENCE_S)

        leader.get_by_role("heading", name="Remove shed?").wait_for()
        assert audit_page(leader, "late-revocation", schemes=("light",)) == []
        leader.get_by_role("button", name="Keep shed").click()
        leader.get_by_role("heading", name="Remove shed?").wait_for(state="detached")

        offer = follower.get_by_text("from attic to barn")
        offer.click()
        follower.get_by_role("button", name="Move the consent").click()
        offer.wait_for(state="detached")
        old, new = control.get("/standing-grants")["grants"]
        assert (old["state"], new["state"]) == ("revoked", "active")
        assert new["terms"] == old["terms"] | {
            "device": make_member(ONE, b"b").peer.hex(),
            "device_name": "barn",
        }
