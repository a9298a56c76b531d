"""Browser test of password login for remote access."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

import msgspec

from peer.home.config import load_config, save_config
from tests.peer.daemon.local_daemons import ONE, PATIENCE_S, make_home, start
from tests.peer.web.test_remote_access import PASSWORD, prepare

from .browsers import audit_page

if TYPE_CHECKING:
    from .conftest import Windows


def test_remote_page_opens_with_password(windows: Windows, tmp_path: Path) -> None:
    home = make_home(tmp_path / "pi", ONE)
    settings = prepare(home.path)
    save_config(home, msgspec.structs.replace(load_config(home), control=settings))
    daemon = start(home)
    try:
        browser = windows(ignore_https_errors=True)  # The certificate is self-signed.
        browser.expect("401")
        page = browser.page
        page.goto(f"https://{settings.address}/")
        password = page.get_by_label("The password set")
        password.fill("correct house")
        password.press("Enter")
        page.get_by_text("Incorrect password.").wait_for()
        assert audit_page(page, "password") == []
        password.fill(PASSWORD)
        page.get_by_role("button", name="Open the page").click()
        page.get_by_role("link", name="Sharing").wait_for()
        assert page.locator("#me").text_content() == "pi"
        page.reload()
        page.get_by_role("link", name="Sharing").wait_for()
    finally:
        daemon.terminate()
        daemon.wait(PATIENCE_S)
