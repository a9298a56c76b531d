"""Learning shows which columns matter, and Try it why a row got its answer."""

import pytest

from .owners import make_houses, start_owners

pytestmark = [pytest.mark.slow, pytest.mark.full_run, pytest.mark.timeout(600)]


def test_answer_is_explained_and_never_stands_beside_newer_inputs(windows):
    flats = make_houses(7, 200)
    with start_owners(windows(), ["ada"]) as [ada]:
        data = ["--data", str(ada.write("flats.csv", flats))]
        ada.type("task", "new", "flats", *data, "--target", "price", "--yes")
        ada.until(lambda: ada.find_task("flats").get("importance"))
        ada.log_in()
        ada.go_to("/learning/flats")
        ada.until(lambda: ada.read("section .bars:visible > span").startswith("area"))
        ada.audit("importance")

        held = []
        ada.go_to("/try/flats")
        ada.sees("off by less than")
        ada.page.route("**/predict/*", lambda route: held.append(route))
        ada.page.locator("#f-area").fill("190")
        ada.page.locator(".answer h1").wait_for(state="hidden")
        ada.until(lambda: held)
        held.pop().continue_()
        ada.click("Why this answer?")
        ada.until(lambda: held)
        held.pop().continue_()
        ada.sees("The average answer")
        name, change, *_ = ada.read(".explanation .bars > span").splitlines()
        expected = 2000 * (190 - flats["area"].mean())
        assert (name, float(change.replace(",", ""))) == ("area", pytest.approx(expected, rel=0.1))
        ada.audit("explanation")
