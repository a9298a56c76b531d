"""A change of consent in the page alters only what the owner has edited."""

import pytest

from benchmarks.studies import start_sites
from chinwag import main
from peer.demo.analytics import _wait_until

pytestmark = pytest.mark.slow


class Owner:
    """The page and commands of a device whose standing consent has accepted a task and a study."""

    def __init__(self, home, control, window):
        self.home = home
        self.control = control
        self.window = window
        self.page = window.page

    def type(self, *words):
        assert main(["--home", str(self.home), *words]) == 0

    def get_grant(self):
        [task] = self.control.get("/tasks")["tasks"]
        return task["grant"]

    def open(self, view):
        self.page.goto("about:blank")
        self.page.goto(self.control.post("/links")["url"] + view)

    def open_limits(self):
        self.open("/sharing")
        self.page.locator("summary", has_text="Set limits").click()

    def submit(self, button, route):
        with self.page.expect_response(lambda response: response.url.endswith(route)) as answer:
            self.page.get_by_role("button", name=button, exact=True).click()
        assert answer.value.ok

    def save_limits(self):
        self.submit("Save limits", "/grant")
        return self.get_grant()


@pytest.fixture(scope="module")
def sites(windows):
    with start_sites(3, 200) as (network, controls, sources):
        names = [peer.name for peer in network.peers]
        owner = Owner(network.peers[1].home, controls[1], windows())
        limits = ["--updates=immediate", "--exact-answers", "--yes"]
        for peer, source in zip(network.peers[1:], sources[1:], strict=True):
            words = ["allow", names[0], "--data", str(source), *limits]
            assert main(["--home", str(peer.home), *words]) == 0
        for request in ("task new risk --target age", "study new wards --columns age,sex"):
            words = [*request.split(), "--data", str(sources[0]), "--yes"]
            assert main(["--home", str(network.peers[0].home), *words]) == 0
        _wait_until(lambda: len(controls[1].get("/standing-grants")["grants"][0]["running"]) == 2)
        _wait_until(lambda: all(peer["tasks"] for peer in controls[1].get("/peers")["peers"]))
        yield owner, [names[0], names[2]]


@pytest.fixture
def owner(sites):
    sites[0].type("grant", "risk", "--no-terms")
    return sites[0]


def test_saved_limits_keep_the_standing_end_apart_from_the_owners(owner):
    before = owner.get_grant()
    owner.open_limits()
    owner.page.get_by_label("Daily from").fill("22:00")
    owner.page.get_by_label("Daily until").fill("06:00")
    after = owner.save_limits()
    assert after["hours"] == [22 * 60, 6 * 60]
    assert after["standing"] == before["standing"]
    assert after["ends_apart"] == [None, before["until"]]


def test_list_of_all_present_devices_stays_until_the_owner_lifts_it(owner, sites):
    from .browsers import find_violations

    owner.type("grant", "risk", *(f"--only={name}" for name in sites[1]))
    owner.open_limits()
    assert find_violations(owner.page) == []
    owner.page.get_by_label("How often").select_option("3600")
    after = owner.save_limits()
    assert (len(after["only"]), after["every_s"]) == (2, 3600)
    owner.open_limits()
    owner.page.get_by_label("Every device, also later ones").check()
    assert owner.save_limits()["only"] is None


def test_open_form_does_not_undo_a_command(owner):
    outlet = {"broker": "mqtt://127.0.0.1:1883", "topic": "home/risk"}
    owner.control.post("/tasks/risk/grant", {"publish": outlet})
    owner.open_limits()
    owner.control.post("/tasks/risk/grant", {"hours": ["22:00", "06:00"]})
    owner.page.get_by_label("How often").select_option("3600")
    after = owner.save_limits()
    assert (after["publish"], after["hours"], after["every_s"]) == (None, [1320, 360], 3600)


def test_unticking_one_device_does_not_bring_back_another(owner, sites):
    kept, removed = sites[1]
    owner.type("grant", "risk", f"--only={kept}")
    owner.open_limits()
    owner.page.get_by_label(removed, exact=True).check()
    assert len(owner.save_limits()["only"]) == 2
    owner.open_limits()
    owner.type("grant", "risk", f"--only={kept}")
    before = owner.get_grant()
    owner.page.get_by_label(kept, exact=True).uncheck()
    owner.window.expect("status of 4")
    owner.page.get_by_role("button", name="Save limits").click()
    owner.window.wait_for_text("at least one device must be allowed")
    assert owner.get_grant()["only"] == before["only"]


def test_review_ends_only_if_the_owner_clears_it(owner):
    def open_options():
        owner.open("/studies/wards")
        owner.page.locator("summary", has_text="Change the file or the options").click()
        owner.window.wait_for_text("200 rows would be used")

    owner.type("study", "accept", "wards", "--review", "--yes")
    open_options()
    owner.submit("Accept", "/accept")
    assert owner.control.get("/studies/wards")["is_reviewed"]
    open_options()
    owner.page.get_by_label("Hold each question").uncheck()
    owner.submit("Accept", "/accept")
    assert not owner.control.get("/studies/wards")["is_reviewed"]


def test_narrower_standing_consent_names_the_work_beyond_it(owner, sites):
    owner.open("/sharing")
    owner.page.locator("summary", has_text="requests in advance").click()
    owner.page.get_by_label("Device", exact=True).select_option(label=sites[1][0])
    owner.page.get_by_role("button", name="Review the consent").click()
    owner.window.wait_for_text("The study wards goes on beyond these limits")
