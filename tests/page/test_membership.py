"""Browser test of the membership controls: a shared invitation, a second inviter and a recovery."""

from contextlib import ExitStack

from peer.api_client import Control
from tests.peer.daemon.test_process_lifecycle import ONE, OTHER, PATIENCE_S, make_home, start

from .browsers import audit_page


def open_devices_view(windows, stack, home):
    daemon = start(home)
    stack.callback(daemon.wait, PATIENCE_S)
    stack.callback(daemon.terminate)
    window = windows()
    stack.callback(window.page.goto, "about:blank")  # The page would report the stopped daemon as an error.
    window.page.goto(Control.of(home.path).post("/links")["url"])
    window.page.get_by_role("link", name="Devices").first.click()
    return window


def paste_link(page, link):
    page.get_by_role("link", name="This device was invited").click()
    page.get_by_label("Paste the link").fill(link)
    page.get_by_role("button", name="Join", exact=True).click()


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
