"""Browser test of a vertical task from the offer to joint predictions, with the files of the
tutorial.
"""

import re
import shutil
import subprocess
import sys
from pathlib import Path

from scenarios.testbed.devices import provision_network, until

from .browsers import audit_page

TUTORIAL = (Path(__file__).parents[2] / "docs/tutorials/vertical.md").read_text(encoding="utf-8")


def review(page):
    button = page.get_by_role("button", name="Review the")
    button.click()
    button.click(trial=True)  # The button is enabled again once the page has been redrawn.


def predict(page, path):
    with page.expect_download() as download:
        page.locator("#file").set_input_files(path)
    return Path(download.value.path()).read_text()


def test_uploads_to_joint_predictions(devices, windows, tmp_path):
    subprocess.run(
        [sys.executable, "-c", re.search(r"```python\n(.*?)```", TUTORIAL, re.S)[1]],
        cwd=tmp_path,
        check=True,
    )
    shop, _ = pair = devices(2)
    provision_network(pair)
    for device, name in zip(pair, ("shop", "telco"), strict=True):
        device.set(name=name)
        device.start()
    until(lambda: all(device.read_events("peer.connected") for device in pair), shop.read_log_tail)
    lead, partner = (windows(device.host, unfolds=True) for device in pair)
    for window, device in zip((lead, partner), pair, strict=True):
        window.page.goto(device.chinwag("open", "--json").json["url"])

    partner.page.get_by_role("link", name="My data").click()
    partner.page.locator("#file").set_input_files(tmp_path / "usage.csv")
    partner.page.get_by_role("link", name="Offer columns").click()
    review(partner.page)
    partner.wait_for_text("learns only the column names")
    partner.page.get_by_role("button", name="Offer these columns").click()
    partner.page.get_by_text("The columns were offered.").wait_for(state="attached")
    partner.page.get_by_role("link", name="Back to my data").click()
    # This deletes the offered upload.
    partner.page.locator("#file").set_input_files(tmp_path / "customers.csv")
    partner.wait_for_text("2,000 rows")
    partner.page.get_by_role("link", name="Home", exact=True).click()
    partner.wait_for_text("has offered columns to shop")

    lead.page.get_by_role("link", name="Create a vertical task").click()
    lead.page.locator("#file").set_input_files(tmp_path / "customers.csv")
    lead.page.get_by_label("Name", exact=True).fill("churn")
    review(lead.page)
    lead.wait_for_text("has had no review")
    assert audit_page(lead.page, "vertical-form", ["light"], [320]) == []
    lead.page.get_by_label("Purpose").fill("<b>Retention</b>")
    assert not lead.page.get_by_role("button", name="Create and take part").count()
    review(lead.page)
    lead.page.get_by_role("button", name="Create and take part").click()

    partner.page.get_by_role("link", name="Sharing 1 waiting for you").wait_for()
    partner.page.get_by_role("link", name="See request").click()
    partner.wait_for_text("<b>Retention</b>")
    partner.wait_for_text("has had no review")
    assert audit_page(partner.page, "vertical-consent") == []
    partner.page.get_by_label("Use another file").set_input_files(
        shutil.copy(tmp_path / "usage.csv", tmp_path / "recent.csv")
    )
    partner.wait_for_text("From your dataset recent")
    partner.page.get_by_role("button", name="Accept").click()
    lead.wait_for_text("1,800 rows matched")
    lead.wait_for_text(re.compile(r"AUC 0\.\d\d\. Alone, this device scores 0\.\d\d"))
    lead.page.get_by_role("link", name="Predict a file").click()
    assert "joint" not in predict(lead.page, tmp_path / "new.csv")
    lead.wait_for_text("has to approve")
    partner.wait_for_text("c2001, c2002")
    assert "recent" in partner.page.locator(".request").inner_text()
    partner.page.get_by_role("button", name="Decline").click()
    partner.wait_for_text("There are no new requests")
    assert "joint" not in predict(lead.page, tmp_path / "new.csv")
    partner.page.get_by_role("button", name="Accept").click()
    partner.wait_for_text("There are no new requests")
    partner.wait_for_text("Scores for single rows were sent to shop.")
    command = ("predict", str(tmp_path / "new.csv"), "--task", "churn")
    assert predict(lead.page, tmp_path / "new.csv") == shop.chinwag(*command, "--probabilities").out
    printed = shop.chinwag(*command).out
    assert f"predict new.csv --task churn\n{printed}```" in TUTORIAL
