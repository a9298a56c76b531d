"""The page's consent request, summary and metric curves for a custom model."""

import numpy as np

import chinwag
from chinwag.custom_models.local_test_network import start_local_peers
from peer.local_api.api_client import Control
from tests.chinwag.custom_models.harness import train_together

from .browsers import audit_page


def train(index, model, current):
    model["weights"] += 0.3 * (1 - model["weights"])
    current.submit(
        examples=120, metrics={"loss": 1 - model["weights"][0], "<b>accuracy": model["weights"][0]}
    )


def test_owner_accepts_a_custom_task_and_follows_its_rounds(windows):
    window, models = windows(unfolds=True), [{"weights": np.zeros(2000)} for _ in range(2)]
    page = window.page
    with start_local_peers(2) as peers:
        with chinwag.participate(
            "birdsong",
            models[0],
            home=peers[0].home,
            about="Which bird is singing?",
            cluster="north",
        ) as run:
            next(run.rounds(8))
        page.goto(Control.of(peers[1].home).post("/links")["url"])
        page.get_by_role("link", name="See request").click()
        window.wait_for_text("can read them")
        assert audit_page(page, "custom-request") == []
        page.locator("summary", has_text="More options").click()
        page.get_by_label("Cluster").fill("north")
        page.get_by_role("button", name="Accept").click()
        window.wait_for_text("Learns from your script’s data")
        page.evaluate("location.hash = '#/'")
        window.wait_for_text("0 of 8 rounds done")

        train_together(peers, "birdsong", models, train, 8)
        window.wait_for_text("8 of 8 rounds done")
        window.wait_for_text("2 devices in cluster north, 240 examples")
        page.get_by_role("link", name="How it learned").click()
        assert (
            len(
                page.get_by_role("img", name="<b>accuracy")
                .locator("polyline")
                .get_attribute("points")
                .split()
            )
            == 8
        )
        devices = page.get_by_role("region", name="Pace and share of each device")
        assert devices.get_by_role("cell", name="120", exact=True).count() == 2
        assert audit_page(page, "custom-learning") == []
        page.goto("about:blank")
