"""A browser test of a secure aggregation task: its disclosures, a proposal, a blocked start and an
approval.
"""

from contextlib import closing
from pathlib import Path

import pytest

from scenarios.testbed.api_proxy import DeviceControl
from scenarios.testbed.devices import provision_network
from tests.lan.test_task_lifecycle import wait_for, wait_for_task, write_site

from .browsers import audit_page


@pytest.mark.timeout(600)
def test_owner_adds_categories_sees_the_block_and_approves_a_correction(devices, windows, tmp_path):
    owner, author, third = group = devices(3)
    files = [write_site(tmp_path, k) for k in (3, 1, 2)]
    provision_network(group)
    owner.chinwag("init", "--data", files[0], "--target", "outcome")
    for device in group:
        device.start()
    for device in group:
        device.wait_until_up()
    wait_for(author, "/status", lambda status: status["live_peers"] == 2)
    author.chinwag("task", "new", "risk", "--data", files[1], "--target", "outcome", "--yes")
    [card] = wait_for(owner, "/tasks", lambda response: response["tasks"])["tasks"]
    window = windows(owner.host, unfolds=True)
    page = window.page
    page.goto(owner.chinwag("open", "--json").json["url"])

    page.get_by_role("link", name="See request").click()
    window.wait_for_text(
        "Add your values that the task lacks: died (outcome); Burns and Surgery (ward)"
    )
    assert "outcome (the target)" in page.inner_text("main")
    page.locator("summary", has_text="Details").click()
    for sentence in card["disclosure"]:
        assert sentence in page.inner_text("main")
    page.get_by_role("button", name="Accept", exact=True).click()
    window.wait_for_text("Accept similar requests from")
    page.get_by_role("button", name="Keep asking me").click()
    window.wait_for_text("You allow 1 task")
    page.get_by_role("link", name="Home", exact=True).click()
    window.wait_for_text(f"waiting for {third.host.name} to accept")

    with closing(DeviceControl(third.host, third.home)) as client:
        client.post("/tasks/risk/accept", {"source": files[2]}, 120)
    before = wait_for_task(owner, peers=3)["rows_total"]
    Path(files[0]).write_text("".join(Path(files[0]).read_text().splitlines(keepends=True)[:-12]))
    wait_for_task(owner, next="chinwag approve risk")
    page.get_by_role("link", name="See request").click()
    window.wait_for_text("asks you to approve a change to your rows")
    page.locator("summary", has_text="Stop").click()
    window.wait_for_text("If fewer than three devices remain")
    assert "two hours" not in page.inner_text("main")
    assert audit_page(page, "approval") == []
    page.get_by_role("button", name="Accept", exact=True).click()
    window.wait_for_text("There are no new requests")
    wait_for(author, "/status", lambda status: status["tasks"][0]["rows_total"] < before)

    page.get_by_role("button", name="Pause everything").click()
    window.wait_for_text("The others cannot update")
    window.check()
