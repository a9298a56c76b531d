"""Seeded histories of an owner's commands, played on simulated daemons and on `model.py`.

After each step, nothing has left that the model forbids, new rows leave wherever it allows that,
and `grants` and `status` say what it says.
"""

import copy
import math
import warnings
from contextlib import redirect_stderr, suppress
from datetime import datetime, timedelta
from io import StringIO
from pathlib import Path
from random import Random
from unittest.mock import patch

import pandas as pd
import pytest

import chinwag
from chinwag.custom_models.task_lookup import Reporter, create_task
from chinwag.estimators.backend_interface import NoJointModel

from .column_steps import ColumnSteps
from .daemons import simulate_daemons
from .model import FIRST_FILE, Owner, Standing, Work

NAMES = ("author", "owner", "third", "fourth")
COLUMNS = ("age", "lab", "bmi", "death")
N_STEPS = 28

SETTLE_S = 30
"""Seconds within which a command takes effect everywhere, and a secure sum finishes."""

SESSION_S = 3
"""Messages that are at most this many seconds apart belong to one session."""

OWN_LAB = -1000
"""The owner's value of `lab`. No unit leads to it from the positive values of the others."""

NOISE = "--epsilon 3 --class no,yes --range age=18:90 --range bmi=10:50"
REQUESTS = {
    "risk": ("task new risk --target death --model lda --updates immediate", COLUMNS, ()),
    "slim": (
        "task new slim --target death --model logistic --drop lab --updates immediate",
        ("age", "bmi", "death"),
        (),
    ),
    "noisy": (
        f"task new noisy --target death --model lda --drop lab {NOISE}",
        ("age", "bmi", "death"),
        ("noise",),
    ),
    "cohort": (
        "study new cohort --columns age,lab --updates immediate",
        ("age", "lab"),
        ("exact",),
    ),
}
"""The command that creates each request, its columns, and what standing consent must add for it."""


class History:
    """Four daemons and the model of the owner of one of them. The others accept everything."""

    def __init__(self, network, seed):
        self.network = network
        self.random = Random(seed)
        self._column_steps = ColumnSteps(self, Random(f"columns {seed}"))
        self.author, self.owner, *_ = network.devices
        self.model = Owner(set(NAMES) - {"owner"}, network.now)
        self.log = []
        self._violations = []
        self._files = {}
        self.owner.on_disclosure = self._check_disclosure
        for device in network.devices:
            self._files[device] = [self._create_file(device, 0)]
            device.type("init", "--data", self._files[device][0])
        for device in network.devices[2:]:
            limits = "--updates immediate --exact-answers --epsilon 3 --no-end --yes"
            device.type("allow", "author", *limits.split())

    def play(self):
        for _ in range(N_STEPS):
            step = self.random.choice(self._list_steps())
            step()
            self.model.settle(self.network.now)
            self.network.run(SETTLE_S)
            if self._column_steps.play():
                self.model.settle(self.network.now)
                self.network.run(SETTLE_S)
            self._check_frozen_rows()
            self._check_sharing()
            self._check_statements()
            assert not self._violations, self._violations

    def _list_steps(self):
        """Return the steps that are possible now. A step that is listed twice is more likely."""
        steps = [self._allow, self._allow, self._restart, self._wait, self._switch_off]
        steps += [self._pause] * (4 if self.model.is_paused else 1)
        steps += [self._create] * 3 * len(REQUESTS.keys() - self.model.work.keys())
        steps += [self._recreate] * 4 * bool(self._list_renewable())
        steps += [self._fit] * 3 * ("risk" in self.model.work)
        steps += [self._restart_script] * 2 * (not self.model.is_paused)
        steps += [self._disallow] * self.model.may_disallow
        steps += [self._accept] * 5 * bool(self.model.work.keys() & REQUESTS)
        steps += [self._grant] * 4 * bool(self._list_work("accepted", is_study=False))
        steps += [self._leave] * 2 * bool(self._list_work("accepted"))
        steps += [self._restore] * (not self.model.is_paused and bool(self._list_restorable()))
        steps += [self._revise] * 2 * ("risk" in self.model.work)
        return steps

    def _list_work(self, state, *, is_study=None):
        matching = [work for work in self.model.work.values() if work.state == state]
        return [work for work in matching if is_study in (None, work.is_study)]

    def _list_restorable(self):
        """Return the tasks whose departure the others would see, and so return to the owner."""
        running = [
            work for work in self._list_work("accepted", is_study=False) if not work.is_custom
        ]
        return [work for work in running if self.model.must_share(work, self.network.now)]

    def _list_renewable(self):
        """Return the work that its author may close. A new task with noise would exceed the cap."""
        return [
            self.model.work[name] for name in ("risk", "slim", "cohort") if name in self.model.work
        ]

    # Steps

    def _create(self):
        name = self.random.choice([name for name in REQUESTS if name not in self.model.work])
        command, columns, needs = REQUESTS[name]
        work = Work(name, command.startswith("study"), frozenset(columns), frozenset(needs))
        self.model.work[name] = work
        self._offer(work)

    def _recreate(self):
        closed = self.random.choice(self._list_renewable())
        self._type(
            self.author, "study" if closed.is_study else "task", "close", closed.name, "--yes"
        )
        self.network.run(SETTLE_S)
        self._offer(self.model.recreate(closed))

    def _offer(self, work):
        self.model.settle(self.network.now)
        self._type(self.author, *REQUESTS[work.name][0].split(), "--yes")
        if work.is_study:
            self.network.run(SETTLE_S)
            self._ask_study("start", {"partial": True})

    def _accept(self):
        work = self.random.choice([each for each in self.model.work.values() if not each.is_custom])
        words = ["study" if work.is_study else "task", "accept", work.name, "--yes"]
        choices = {}
        if self.random.random() < 0.3:
            files = self._files[self.owner]
            choices["file"] = self.random.choice([FIRST_FILE, len(files)])
            if choices["file"] == len(files):
                files.append(self._create_file(self.owner, len(files)))
            words += ["--data", files[choices["file"]]]
        mapping = self.random.choice([None, None, "age=age", "lab=NA", "lab=NA", "lab=lab"])
        if mapping is not None and "lab" in work.columns:
            words += ["--map", mapping]
            choices["withhold"] = ["lab"] * (mapping == "lab=NA")
            choices["share"] = ["lab"] * (mapping == "lab=lab")
        if work.is_study:
            choices["review"] = self.random.choice([None, None, True, False])
            words += {None: [], True: ["--review"], False: ["--no-review"]}[choices["review"]]
        else:
            # A proposal would revise the task, which the step `_revise` does.
            words.append("--no-propose")
            if self.random.random() < 0.4:
                words += self._choose_terms(work)
        self.model.accept(work, **choices)
        kept = work.withheld.difference(choices.get("withhold", ()))
        output = self._type(self.owner, *words)
        assert ("Still withheld: lab" in output) == bool(kept), output
        is_listed = "lab" in output.partition("Reads")[2].partition("Sends")[0].casefold()
        assert is_listed == ("lab" in work.columns - work.withheld), output

    def _fit(self):
        """Give the task the rows of a data frame, with `chinwag.accept` or with `fit`."""
        work = self.model.work["risk"]
        may_accept = self.random.random() < 0.5
        self.log.append("chinwag.accept" if may_accept else "fit")
        task = self._read_card(self.owner, "risk")
        first_id = [task["id"], *task["former_ids"]][-1]
        path = self.owner.home.path / "rows" / f"{first_id[:16]}.csv"
        files = self._files[self.owner]
        number = files.index(path) if path in files else len(files)
        is_allowed = self.model.fit(work, number, may_accept=may_accept)
        frame = pd.read_csv(self._create_file(self.owner, "frame"))
        if not is_allowed:
            with pytest.raises(ValueError, match="chinwag task accept risk"):
                submit_frame(self.owner, frame, may_accept=may_accept)
            assert path in files or not path.exists(), "refused rows were stored"
            return
        submit_frame(self.owner, frame, may_accept=may_accept)
        if path not in files:
            files.append(path)

    def _restart_script(self):
        """Start the owner's script with `restart=True`, after closing the task of its last run."""
        earlier = self.model.work.get("own")
        if earlier is None:
            work = self.model.work["own"] = Work(
                "own", False, frozenset(), frozenset(), is_custom=True
            )
        else:
            self._type(self.owner, "task", "close", "own", "--yes")
            self.network.run(SETTLE_S)
            work = self.model.recreate(earlier)
        self.log.append("the script creates its task")
        self.model.accept(work)
        tensors = [{"name": "w", "dtype": "F32", "shape": [4]}]
        request = {"name": "own", "tensors": tensors, "initial": "00" * 32, "frozen": "00" * 32}
        create_task(
            self.owner.home.path, request | {"settings": {}}, None, Reporter("own", verbose=False)
        )

    def _grant(self):
        work = self.random.choice(self._list_work("accepted", is_study=False))
        self._type(self.owner, "grant", work.name, *self._choose_terms(work))

    def _choose_terms(self, work):
        """Set one or two random terms in the model, and return the options that set them."""
        words = []
        terms = {}
        names = ["end", "hours", "every_s", "only", "is_reset"]
        for name in self.random.sample(names, self.random.choice([1, 1, 2])):
            options, terms[name] = self._choose_term(name)
            words += options
        self.model.set_terms(work, self.network.now, **terms)
        return words

    def _choose_term(self, name):
        if name == "end":
            day, end = self._choose_last_day()
            return ["--until", day], end
        if name == "hours":
            now = datetime.fromtimestamp(self.network.now)
            first = (now.hour + self.random.choice([-3, 0, 1])) % 24
            last = (first + self.random.choice([1, 8, 20])) % 24
            return ["--hours", f"{first:02}:00-{last:02}:00"], (first, last)
        if name == "every_s":
            seconds = self.random.choice([200, 3600, 86_400])
            return ["--every", f"{seconds}s"], seconds
        if name == "only":
            peers = sorted(self.model.others)[: self.random.choice([2, 3, 3])]
            return [f"--only={peer}" for peer in peers], frozenset(peers)
        return ["--no-terms"], True

    def _choose_last_day(self):
        today = datetime.fromtimestamp(self.network.now).date()
        day = today + timedelta(days=self.random.choice([1, 2, 4, 9]))
        return day, datetime.combine(day + timedelta(days=1), datetime.min.time()).timestamp()

    def _allow(self):
        columns = self.random.choice([COLUMNS, COLUMNS, ("age", "bmi", "death")])
        extras = frozenset(name for name in ("exact", "noise") if self.random.random() < 0.75)
        header = self._files[self.owner][FIRST_FILE].read_text().partition("\n")[0].split(",")
        spellings = [name for name in header if name.casefold() in columns]
        words = ["allow", "author", "--updates", "immediate", "--columns", ",".join(spellings)]
        words += ["--exact-answers"] * ("exact" in extras)
        words += ["--epsilon=3"] * ("noise" in extras)
        day, end = self._choose_last_day()
        if self.random.random() < 0.2:
            end = math.inf
        words.append("--no-end" if end == math.inf else f"--until={day}")
        moved, beyond = self.model.allow(
            Standing(frozenset(columns), extras, end), self.network.now
        )
        self.model.settle(self.network.now)
        self.log.append(" ".join(words))
        result = self.owner.read(*words, "--yes")
        if not result["changed"]:
            moved = set()  # The work runs under the same consent already.
        assert set(result["moved"]) == moved, (result["moved"], moved)
        assert {work["name"] for work in result["uncovered"]} == beyond, (result, beyond)

    def _disallow(self):
        leave = self.random.random() < 0.5
        self.model.disallow(leave=leave)
        self._type(self.owner, "disallow", "author", *["--leave"] * leave)

    def _leave(self):
        work = self.random.choice(self._list_work("accepted"))
        self.model.leave(work)
        self._type(self.owner, "leave", work.name, "--yes")

    def _restore(self):
        """Leave a task, and then restore a backup from just before that."""
        work = self.random.choice(self._list_restorable())
        disk = copy.deepcopy(self.owner.disk)
        files = {path: path.read_bytes() for path in self.owner.home.path.glob("*.json")}
        self.model.leave(work)
        self._type(self.owner, "leave", work.name)
        self.network.run(SETTLE_S)
        self.log.append("the backup is restored")
        # The device also leaves the secure tasks that its terms were keeping it out of.
        running = self._list_restorable()
        for other in self._list_work("accepted", is_study=False):
            if not other.is_custom and other not in running:
                self.model.leave(other)
        self.owner.stop()
        self.owner.disk = disk
        for path, content in files.items():
            path.write_bytes(content)
        self.network.wake(self.owner)
        self.model.notice_restore()
        self.model.started_at = self.network.now
        for other in self.model.work.values():
            other.counts_from = self.network.now

    def _revise(self):
        asks_again = self.random.random() < 0.5
        self.model.revise(self.model.work["risk"], asks_again=asks_again)
        self.model.settle(self.network.now)
        change = f"--about=purpose {len(self.log)}" if asks_again else f"--alpha={len(self.log)}"
        self._type(self.author, "task", "revise", "risk", change, "--yes")

    def _pause(self):
        self.model.is_paused = not self.model.is_paused
        self.model.settle(self.network.now)
        self._type(self.owner, "pause" if self.model.is_paused else "resume")

    def _restart(self):
        self.log.append("the owner restarts")
        self.network.restart([self.owner])
        self.model.started_at = self.network.now

    def _wait(self):
        seconds = self.random.choice([200, 900])
        self.log.append(f"{seconds} s pass")
        self.network.run(seconds)

    def _switch_off(self):
        hours = self.random.choice([1, 7, 14, 26, 50])
        self.log.append(f"all are switched off for {hours} h")
        self.network.restart(self.network.devices, 3600 * hours)
        self.model.started_at = self.network.now

    # Checks

    def _check_disclosure(self, entry):
        """Compare a message of the owner's device with the model at the moment when it leaves."""
        work = self.model.work.get(entry.name)
        if work is None or entry.to is None:
            return
        ban = self.model.find_ban(work, entry.at)
        if entry.is_masked and entry.at > work.sent_at + SESSION_S:
            ban = self.model.find_session_ban(work, entry.at, {entry.who})
        if entry.is_masked:
            work.sent_at = entry.at
        if work.terms.only is not None and entry.who not in work.terms.only:
            ban = "other devices"
        if entry.is_masked and not work.is_study:
            mapping = self.owner.worker.mappings[entry.task]
            if {name for name, local in mapping.items() if local == "NA"} != work.withheld:
                ban = "other columns"
        if ban is not None:
            self._violations.append(f"{entry.part} of {work.name} went to {entry.who}: {ban}")

    def _check_sharing(self):
        """Add rows to the owner's files, and check that they leave wherever they may."""
        began_at = self.network.now
        due = [work for work in self.model.work.values() if self.model.must_share(work, began_at)]
        for path in self._files[self.owner]:
            self.add_rows(self.owner, path, 10)
        for work in self._list_work("accepted", is_study=False):
            if not work.is_custom:
                self.owner.control.post(f"/tasks/{work.name}/read")
        self.network.run(SETTLE_S)
        mean = self.ask_for_mean() if "cohort" in self.model.work else None
        for work in due:
            if self.model.find_ban(work, self.network.now) is not None:
                continue
            if "noise" in work.needs:
                # A model with noise is trained once, perhaps before the owner joined.
                assert self._read_task(self.author, work.name)["peers"], "noisy has no model"
            else:
                assert work.sent_at >= began_at, f"the new rows of {work.name} did not leave"
            if work.is_study:
                assert mean is not None, "the study has no answer"
                assert (mean < 0) == (not work.withheld), f"the mean of lab is {mean}"
            elif work.name == "risk":
                received = self._read_received_lab()
                assert (received < 0) == (not work.withheld), f"the mean of lab is {received}"
        if "noisy" in self.model.work and self.model.work["noisy"].sent_at < 0:
            spent = [budget["spent"] for budget in self.owner.read("budget")["budgets"]]
            assert not any(spent), "the owner has paid for nothing"

    def _read_received_lab(self):
        """Return the mean of `lab` in the latest total of `risk` that its author has received."""
        task = bytes.fromhex(self._read_card(self.author, "risk")["id"])
        _, means, _ = self.author.node.participations[task].statistics.result.arrays["moments"]
        return means[COLUMNS.index("lab")]

    def _check_frozen_rows(self):
        """Check that a study, before its refresh, yields no value that the owner has withheld."""
        work = self.model.work.get("cohort")
        if work is None or not work.withheld:
            return
        if self.author.control.get("/studies/cohort")["state"] == "running":
            # A repeated question would get its stored answer.
            mean = self._ask_for_lab(where=[f"age > {self._column_steps.draw_age()}"])
            assert mean is None or mean > 0, f"the mean of the frozen lab is {mean}"

    def ask_for_mean(self):
        if self._ask_study("start", {"partial": True}) is None:
            return None
        return self._ask_for_lab()

    def _ask_for_lab(self, **fields):
        question = {"kind": "mean", "columns": ["lab"], "partial": True, **fields}
        answer = self._ask_study("questions", {"question": question})
        if answer is None:
            return None
        return answer["table"][0][answer["columns"].index("mean")]

    def _ask_study(self, route, body):
        """Return the answer to a request of the analyst, or cancel it and return None."""
        control = self.author.control
        number = control.post(f"/studies/cohort/{route}", body)["number"]
        path = f"/studies/cohort/questions/{number}"
        self.network.run(SETTLE_S / 2)
        entry = control.get(path)
        if entry["state"] not in ("answered", "failed", "refused"):
            control.post(f"{path}/cancel")
        return entry["answer"]

    def _check_statements(self):
        """Compare `grants` and `status` with the model."""
        now = self.network.now
        self.model.settle(now)
        closed = {task["id"] for task in self.owner.daemon.tasks() if task["is_closed"]}
        listing = self.owner.read("grants")
        grants = _index_open(listing["grants"] + listing.get("studies", []), closed)
        assert set(grants) == {work.name for work in self._list_work("accepted")}, list(grants)
        datasets = self.owner.control.get("/datasets")["datasets"]
        readers = [use | {"source": each["source"]} for each in datasets for use in each["used_by"]]
        uses = _index_open(readers, closed)
        statuses = _index_open(self.owner.read("status")["tasks"], closed)
        withheld = self.owner.read("data", "withhold")
        assert {name.casefold() for name in withheld["columns"]} == self.model.withheld, withheld
        assert {each["name"] for each in withheld["readers"]} == self.model.list_readers(), withheld
        for work in self.model.work.values():
            if work.state != "accepted":
                assert work.is_study or statuses[work.name]["state"] == work.state
                continue
            grant = grants[work.name]
            assert (grant["until"] or math.inf) == work.end, (grant["until"], work)
            if work.is_custom:
                self._check_terms(work, grant)
                continue
            source = Path(uses[work.name]["source"])
            assert source == self._files[self.owner][work.file], (source, work)
            mapping = uses[work.name].get("map") or {}
            assert {name for name in mapping if mapping[name] == "NA"} == work.withheld, work
            if work.is_study:
                assert grant["is_reviewed"] == work.is_reviewed, work
            else:
                self._check_task(work, grant, statuses[work.name])

    def _check_terms(self, work, grant):
        terms = work.terms
        hours = terms.hours and [f"{hour:02}:00" for hour in terms.hours]
        only = grant["only"] and {peer["name"] for peer in grant["only"]}
        assert (grant["hours"], grant["every_s"], only) == (hours, terms.every_s, terms.only), work
        assert bool(grant.get("standing")) == (work.standing is not None), work

    def _check_task(self, work, grant, status):
        self._check_terms(work, grant)
        assert (grant["shut"] is not None) == (status["state"] == "paused"), status
        # A device notices the time every few seconds, and stays for a moment after a session.
        moments = (self.network.now - 20, self.network.now)
        if all(self.model.must_share(work, moment) for moment in moments):
            assert grant["shut"] is None, (grant["shut"], work)
        bans = [self.model.find_session_ban(work, at, self.model.others) for at in moments]
        if all(bans) and work.sent_at < moments[0]:
            assert grant["shut"] is not None, (bans, work)

    # Files and commands

    def _create_file(self, device, number):
        path = self.network.folder / f"{device.name}-{number}.csv"
        path.write_text(",".join(COLUMNS) + "\n")
        if device is self.owner and number not in (FIRST_FILE, "frame"):
            self._column_steps.vary_export(path, self._files[device][FIRST_FILE])
        self.add_rows(device, path, 60)
        return path

    def add_rows(self, device, path, count):
        random = self.random
        with path.open("a") as file:
            for _ in range(count):
                age = random.randint(20, 85)
                lab = random.random() + OWN_LAB * (device is self.owner)
                death = "yes" if random.randint(0, 100) < age else "no"
                file.write(f"{age},{lab:.3f},{random.uniform(17, 40):.1f},{death}\n")

    def _read_task(self, device, name):
        return next(task for task in device.control.get("/status")["tasks"] if task["name"] == name)

    def _read_card(self, device, name):
        cards = device.daemon.tasks()
        return next(card for card in cards if card["name"] == name and not card["is_closed"])

    def _type(self, device, *words):
        self.log.append(" ".join(map(str, words)))
        return device.type(*words)


def _index_open(entries, closed):
    """Return the entries of a listing by name, without those whose id is among the `closed`."""
    return {entry["name"]: entry for entry in entries if entry["id"] not in closed}


def submit_frame(device, frame, *, may_accept):
    """Pass a data frame to the Python API. It may get no joint model in its short wait."""
    X, y = frame.drop(columns="death"), frame["death"]
    home = device.home.path
    network = chinwag.Network.task("risk", home=str(home))
    accept = chinwag.accept  # Its modules must be imported before their store is replaced.
    with (
        patch("peer.home.store.read_saved", lambda home: device.disk.saved()),
        patch("chinwag.estimators.daemon_backend.read_saved", lambda home: device.disk.saved()),
        redirect_stderr(StringIO()),
        warnings.catch_warnings(),
        suppress(NoJointModel),
    ):
        warnings.simplefilter("ignore", chinwag.NetworkWarning)
        if may_accept:
            accept("risk", X, y, home=home)
        else:
            chinwag.GossipClassifier(network=network, timeout_s=1, verbose=False).fit(X, y)


def play_history(folder, seed):
    """Play one history in an empty folder. Raises AssertionError with its steps if it fails."""
    with simulate_daemons(folder, NAMES, seed) as network:
        history = History(network, seed)
        try:
            history.play()
        except Exception as error:
            error.add_note("\n  ".join([f"Seed {seed} played:", *history.log]))
            raise
