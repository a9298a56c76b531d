"""Owners act at random in their pages. After each act, every screen must agree with its daemon's
record of what is shared, and that record with the owners' decisions and with the audit log. The log
must name the columns that the forms have shown.
"""

import random
import re
import time
from dataclasses import dataclass, field

import pytest

from .owners import make_houses, share_task, start_owners

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]

NAMES = ("ada", "bob", "cleo")
OPTIONS = {"rent": ("--privacy", "open"), "sale": ("--privacy", "sums", "--updates", "immediate")}
SCREENS = ("/", "/sharing", "/devices")

SENSITIVE = "age"
KEEP = "Keep on this device"
PRIVATE_PARTS = {"statistics", "weights", "evaluation"}
"""The parts of the audit log that are computed from a device's rows for one recipient."""


@dataclass
class Decisions:
    """What one owner has decided, as the test remembers it. `accepted` maps each task to the names
    of its permitted recipients, and `columns` to the columns that its form has shown.
    """

    accepted: dict[str, set[str]] = field(default_factory=dict)
    columns: dict[str, set[str]] = field(default_factory=dict)
    is_withholding: bool = False
    is_paused: bool = False
    is_removed: bool = False

    def allows(self, task, recipient):
        is_active = not self.is_paused and not self.is_removed
        return is_active and recipient in self.accepted.get(task, ())


class Story:
    """Three owners with an open and a secure task, and the acts that they can take."""

    def __init__(self, owners, seed):
        self.owners = owners
        self.random = random.Random(seed)
        self.decisions = {owner.name: Decisions() for owner in owners}
        self.acts = []
        self.paths = []
        self.revisable = list(OPTIONS)
        for index, (task, options) in enumerate(OPTIONS.items()):
            self.paths += share_task(owners[:2], task, *options, seed=10 * index)
            for owner in owners[:2]:
                self.decisions[owner.name].accepted[task] = set(NAMES)
                self.decisions[owner.name].columns[task] = set(make_houses(0))
        self.paths.append(owners[2].write("houses.csv", make_houses(30)))
        added = owners[2].post("/datasets", source=str(self.paths[-1]))
        owners[2].post(f"/datasets/{added['dataset']['id']}/select")
        owners[2].until(lambda: len(owners[2].get("/tasks")["tasks"]) == 2)
        self.offered = list(OPTIONS)

    def list_acts(self):
        """Return the possible acts by kind, each as a method with its arguments."""
        founder, *others = self.owners
        acts = {}
        for owner in self.owners:
            decisions = self.decisions[owner.name]
            if decisions.is_removed:
                continue
            possible = [(self.withhold, owner)] if owner is others[-1] else []
            if decisions.is_paused:
                possible.append((self.resume, owner))
            elif decisions.accepted:
                possible.append((self.pause, owner))
            for task in OPTIONS:
                if task in decisions.accepted:
                    possible += [(self.limit, owner, task), (self.leave, owner, task)]
                elif owner is others[-1] and task in self.offered:
                    possible.append((self.accept, owner, task))
            for act in possible:
                acts.setdefault(act[0].__name__, []).append(act)
        own = self.decisions[founder.name]
        for task in self.revisable:
            if task in own.accepted and not own.is_paused:
                acts.setdefault("revise", []).append((self.revise, founder, task))
        if len(self.acts) >= 5 and not any(each.is_removed for each in self.decisions.values()):
            acts["revoke"] = [(self.revoke, founder, other) for other in others]
        return acts

    def act(self):
        """Take one act. A kind that has not been taken yet comes first."""
        acts = self.list_acts()
        untried = sorted(acts.keys() - {kind for kind, *_ in self.acts})
        method, owner, *arguments = self.random.choice(
            acts[self.random.choice(untried or sorted(acts))]
        )
        self.acts.append((method.__name__, owner.name, *(getattr(a, "name", a) for a in arguments)))
        for other in self.owners:
            other.go_to(self.random.choice(SCREENS))
        owner.go_to("/sharing")
        method(owner, *arguments)

    def choose_recipients(self, owner, form):
        """Tick one other member, or every device."""
        members = [name for name in NAMES if not self.decisions[name].is_removed]
        chosen = self.random.choice([None, *(name for name in members if name != owner.name)])
        everyone = form.get_by_label(re.compile("Every device|No further limit"))
        everyone.check()
        if chosen is None:
            return set(NAMES)
        everyone.uncheck()
        for box in form.locator("fieldset input[value]").all():
            box.uncheck()
        form.get_by_label(chosen, exact=True).check()
        return {chosen}

    def submit(self, owner, button, route, within=None):
        with owner.page.expect_response(lambda response: response.url.endswith(route)) as answer:
            owner.click(button, within)
        assert answer.value.ok, answer.value.text()

    def accept(self, owner, task):
        request = owner.page.locator(".request", has_text=f"join the task {task}")
        request.get_by_text("Your newest three rows").wait_for()
        decisions = self.decisions[owner.name]
        choice = request.get_by_label(SENSITIVE, exact=True)
        assert (choice.input_value() == "NA") == decisions.is_withholding
        is_kept = self.random.random() < 0.5
        choice.select_option("NA" if is_kept else SENSITIVE)
        request.get_by_text("Your newest three rows").wait_for()
        reads = request.locator(".short-form > div", has_text="From your dataset").inner_text()
        decisions.columns[task] = set(re.findall(r"\w+", reads)) & set(make_houses(0))
        assert (SENSITIVE in decisions.columns[task]) != is_kept
        decisions.is_withholding |= is_kept
        request.get_by_text("Limit the recipients").click()
        recipients = self.choose_recipients(owner, request)
        self.submit(owner, "Accept", "/accept", request)
        self.decisions[owner.name].accepted[task] = recipients
        self.offered.remove(task)

    def withhold(self, owner):
        """Keep a column under My data, or share it again. Running work goes on reading it."""
        decisions = self.decisions[owner.name]
        decisions.is_withholding = not decisions.is_withholding
        owner.go_to("/data")
        choice = owner.page.get_by_label(SENSITIVE, exact=True)
        choice.select_option(label=KEEP if decisions.is_withholding else "Share")
        withheld = [SENSITIVE] if decisions.is_withholding else []
        owner.until(lambda: owner.get("/withheld-columns")["columns"] == withheld)
        for task in decisions.accepted if withheld else ():
            if SENSITIVE in decisions.columns[task]:
                owner.sees(f"{task} still reads {SENSITIVE}.")
        owner.go_to("/sharing")

    def limit(self, owner, task):
        owner.unfold(f"Set limits {task}")
        form = owner.page.locator("details[open] form.terms")
        recipients = self.choose_recipients(owner, form)
        self.submit(owner, "Save limits", "/grant")
        self.decisions[owner.name].accepted[task] = recipients

    def pause(self, owner):
        self.submit(owner, "Pause everything", "/pause")
        self.decisions[owner.name].is_paused = True

    def resume(self, owner):
        self.submit(owner, "Resume sharing", "/resume")
        self.decisions[owner.name].is_paused = False

    def leave(self, owner, task):
        owner.unfold(f"Stop {task}")
        self.submit(owner, "Stop, keep the model", "/leave")
        del self.decisions[owner.name].accepted[task]

    def revise(self, owner, task):
        """Drop a column, which carries every consent over."""
        owner.page.get_by_role("link", name=f"Revise {task}").click()
        owner.page.get_by_label("rooms").uncheck()
        owner.click("Review the changes")
        owner.sees("consent carries over")
        self.submit(owner, "Replace the task", "/accept")
        owner.page.locator(".home").wait_for()
        self.revisable.remove(task)
        revision = owner.find_task(task)["id"]
        for other in self.owners:
            if not self.decisions[other.name].is_removed:
                other.until(lambda each=other: each.find_task(task)["id"] == revision)

    def revoke(self, owner, removed):
        owner.go_to("/devices")
        owner.unfold(f"Change {removed.name}")
        owner.click(f"Remove {removed.name}")
        self.submit(owner, "Remove for good", "/revocations")
        removed.until(lambda: removed.get("/status")["is_revoked"])
        self.decisions[removed.name].is_removed = True

    def find_record_faults(self, owner):
        """Compare a record with the decisions. An open task must share wherever both sides can."""
        own = self.decisions[owner.name]
        shared = list_shared(owner)
        peers = owner.get("/peers")["peers"]
        listed = {(task, peer["name"]) for peer in peers for task in peer["shares"]}
        faults = [] if listed == shared else [f"the list of peers has {listed}"]
        for task in OPTIONS:
            for name in set(NAMES) - {owner.name}:
                other = self.decisions[name]
                is_allowed = own.allows(task, name) and not other.is_removed
                is_awaited = task in other.accepted and not other.is_paused
                if (task, name) in shared and not is_allowed:
                    faults.append(f"{task} is shared with {name} against a decision")
                if task == "rent" and (task, name) in shared and task not in other.accepted:
                    faults.append(f"{name} takes no part in {task}")
                if task == "rent" and is_allowed and is_awaited and (task, name) not in shared:
                    faults.append(f"{task} is not shared with {name}")
        return faults

    def check(self):
        for owner in self.owners:
            owner.until(
                lambda each=owner: not self.find_record_faults(each),
                lambda each=owner: (self.acts, self.find_record_faults(each), each.get("/sharing")),
            )
        before = [(list_shared(owner), count_entries(owner)) for owner in self.owners]
        for path in self.paths:  # New rows give every device something to send.
            rows = make_houses(self.random.randrange(10**6), 25)
            rows.to_csv(path, mode="a", header=False, index=False)
        for owner in self.owners:
            # The screen that was open during the act comes first, and no screen is reloaded.
            first = owner.page.evaluate("location.hash")[1:] or "/"
            for screen in dict.fromkeys([first, *SCREENS]):
                owner.go_to(screen)
                owner.until(
                    lambda each=owner, shown=screen: not find_screen_faults(each, shown),
                    lambda each=owner, shown=screen: (self.acts, find_screen_faults(each, shown)),
                )
        for owner, (shared, n_entries) in zip(self.owners, before, strict=True):
            self.check_audit_log(owner, shared | list_shared(owner), n_entries)

    def check_audit_log(self, owner, shared, n_earlier):
        own = self.decisions[owner.name]
        for line in owner.get("/sent?last=1000")["lines"]:
            if line["columns"]:
                # A revision drops the rooms.
                shown = own.columns[line["name"]]
                assert set(line["columns"]) in (shown, shown - {"rooms"}), (self.acts, line)
            if line["n"] <= n_earlier or line["to"] is None or line["part"] not in PRIVATE_PARTS:
                continue
            # A device that has left a secure task may still subtract its rows from the total.
            is_subtraction = line.get("is_masked") and line["name"] not in own.accepted
            assert is_subtraction or (line["name"], line["who"]) in shared, (self.acts, line)


def count_entries(owner):
    return max((line["n"] for line in owner.get("/sent?last=1")["lines"]), default=0)


def list_shared(owner):
    """Return the (task, recipient) pairs that the daemon's record calls shared."""
    return {
        (record["name"], device["name"])
        for record in owner.get("/sharing")["activities"]
        for device in record["devices"]
        if device["obstacle"] is None
    }


READ_ENTRIES = """([entry, heading]) => [...document.querySelectorAll(entry)]
    .filter((each) => each.querySelector(".now-shared"))
    .map((each) => [heading, ".now-shared", ".sent-today"].map((part) => each.querySelector(part)?.textContent))"""


def read_names(pattern, text):
    match = re.search(pattern, text)
    return set(re.split(", | and ", match[1])) if match else set()


def find_screen_faults(owner, screen):
    """Compare the statements on the open screen with the daemon's record and audit log."""
    records = {record["name"]: record for record in owner.get("/sharing")["activities"]}
    shared = list_shared(owner)
    is_removed = owner.get("/status")["is_revoked"]
    heading = owner.read("h1")
    if screen == "/devices":
        entries = owner.page.evaluate(READ_ENTRIES, [".device", "h2"])
        members = {
            peer["name"] for peer in owner.get("/peers")["peers"] if peer["state"] != "revoked"
        }
        comparisons = [({name for name, _, _ in entries}, set() if is_removed else members)]
        for name, text, _ in entries:
            tasks = {task for task, recipient in shared if recipient == name}
            comparisons.append((read_names(r"You share (?!nothing)(.*?) with it", text), tasks))
        return [pair for pair in comparisons if pair[0] != pair[1]]

    selectors = [".tasks article", "h2"] if screen == "/" else [".rows > li", "h3"]
    entries = owner.page.evaluate(READ_ENTRIES, selectors)
    accepted = {
        task["name"] for task in owner.get("/tasks")["tasks"] if task["decision"] == "accepted"
    }
    comparisons = [({name for name, _, _ in entries}, accepted)]
    for name, text, today in entries:
        record = records[name]
        recipients = {recipient for task, recipient in shared if task == name}
        comparisons.append((read_names(r"Shares with (.*?)\.", text), recipients))
        obstacles = [record["obstacle"], *(device["obstacle"] for device in record["devices"])]
        comparisons += [(each["why"] in text, True) for each in obstacles if each]
        if today is not None:
            comparisons.append(
                (sum(map(int, re.findall(r"Today (\d+)", today))), count_today(owner, name))
            )
    if screen == "/":
        named = read_names(r"(?:shares|has learned) with (.*?)\.", heading)
        comparisons.append((named <= {recipient for _, recipient in shared}, True))
    if is_removed:
        comparisons.append((re.findall("You allow|Next step|asks you", owner.read()), []))
    return [pair for pair in comparisons if pair[0] != pair[1]]


def count_today(owner, task):
    midnight = time.mktime((*time.localtime()[:3], 0, 0, 0, 0, 0, -1))
    lines = owner.get("/sent?last=10000")["lines"]
    return sum(
        line["name"] == task and bool(line["to"]) and line["at"] >= midnight for line in lines
    )


@pytest.mark.parametrize(("seed", "n_acts"), [(0, 4), (1, 12), (2, 12)])
def test_screens_agree_with_the_record_and_the_audit_log(windows, seed, n_acts):
    window = windows()
    # The page's status can be older than a revision, and then asks for a report that is gone.
    window.expect("/api/v1/models/")
    with start_owners(window, NAMES) as owners:
        story = Story(owners, seed)
        for _ in range(n_acts):
            story.act()
            story.check()
