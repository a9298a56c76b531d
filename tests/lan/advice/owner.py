"""An owner who types what the screens say.

Beyond the screens, the owner knows only what a person would: where each file is, which devices are
gone for good, which one is the founder, which task was left on purpose, and which file was
emptied to withdraw its rows.
"""

from __future__ import annotations

import re
import time
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import NamedTuple

from tests.lan.advice.household import TASK, Device, Household
from tests.lan.advice.oracle import compare_counts, compare_predictions

POLL_S = 1.5
MAX_REPEATS = 2

STEP = re.compile(r"next: (?:on (?P<place>[^:]*): )?chinwag (?P<command>.*?)(?:  (?P<hint>.*))?$")
ONLY_LOOKS = re.compile(r"watch|status|compare|peers|doctor|grants|invite|task (show|new)")
PROMISE = re.compile(r"new rows on (each of \d+ devices|every device)")
WAIVER = re.compile(r"Approved (a waiver|per-site updates)")
UNREAD_FILE = "being read again"


class Step(NamedTuple):
    device: Device
    command: str


@dataclass
class Outcome:
    """The end of one event. `needed_rows` is true if a screen asked for new rows, and got them."""

    event: str
    verdict: str = "right"
    commands: list[str] = field(default_factory=list)
    most_commands: int = 0
    needed_rows: bool = False
    has_waived: bool = False
    gaps: list[str] = field(default_factory=list)


def _rank(step: Step) -> int:
    """Revoke first, as the screens say. Then prefer a command that answers several requests."""
    preferred = ("revoke", "--privacy open", "allow", "inbox", "")
    return next(rank for rank, word in enumerate(preferred) if word in step.command)


class Owner:
    def __init__(self, household: Household, patience_s: float) -> None:
        self._household = household
        self._patience_s = patience_s
        self._logged: dict[Device, str] = {}

    def follow_advice(self, event: str) -> Outcome:
        """Follow the advice until the models are right, or nothing new is advised for a while."""
        outcome = Outcome(event)
        typed: list[Step] = []
        earlier_steps: list[Step] = []
        n_quiet_polls = 0
        models = self._household.list_models()
        acted_at = time.monotonic()
        while True:
            time.sleep(POLL_S)
            screens = {device: self._read_status(device) for device in self._household.devices}
            text = "".join(screens.values())
            steps = [step for item in screens.items() for step in self._find_steps(*item)]
            steps = [step for step in steps if typed.count(step) < MAX_REPEATS]
            # A person does not react to a line that is gone at the second glance.
            lasting = [step for step in steps if step in earlier_steps]
            earlier_steps = steps
            is_overdue = time.monotonic() > acted_at + self._patience_s
            n_quiet_polls = 0 if steps or UNREAD_FILE in text else n_quiet_polls + 1
            if lasting and (UNREAD_FILE not in text or is_overdue):
                step = min(lasting, key=_rank)
                self._take(step, typed, outcome)
                earlier_steps = []
                acted_at = time.monotonic()
            elif n_quiet_polls >= 2 or is_overdue:
                gaps = compare_counts(self._household) or compare_predictions(self._household)
                if not gaps or is_overdue:
                    break
                if n_quiet_polls >= 5 and PROMISE.search(text) and not outcome.needed_rows:
                    outcome.needed_rows = True
                    self._household.play("all_grow", self._household.devices[0])
                    acted_at = time.monotonic()
        if gaps:
            outcome.verdict = "wrong model" if all(gap.is_silent for gap in gaps) else "dead end"
        # An edit changes no count, but the others' waivers then serve that edit.
        is_unchanged = self._household.list_models() == models and not event.startswith("fix")
        if outcome.has_waived and is_unchanged and not gaps:
            outcome.verdict = "needless waiver"
        outcome.gaps = [gap.description for gap in gaps]
        # A second inviter is a precaution, on which no model depends.
        needed = [step for step in typed if not step.command.startswith("promote")]
        outcome.most_commands = max(Counter(step.device for step in needed).values(), default=0)
        return outcome

    def _take(self, step: Step, typed: list[Step], outcome: Outcome) -> None:
        screen = step.device.type(step.command)
        typed.append(step)
        outcome.commands.append(f"{step.device.name}: {step.command[:60]}")
        outcome.has_waived |= bool(WAIVER.search(screen.text))
        if screen.exit_code:
            outcome.verdict = "failing advice"
        if "This device is the network's founder" in screen.text:
            self._household.founder_id = step.device.fetch_status()["short"]
        for command in re.findall(
            r"each (?:of the other devices|other device) run:\s+chinwag (.*)", screen.text
        ):
            for device in self._household.devices:
                if device != step.device:
                    self._take(Step(device, command), typed, outcome)

    def _read_status(self, device: Device) -> str:
        screen = device.terminal.read("status")
        gist = re.sub(r".*( up |exchange).*|[\d.]+", "", screen.text)
        if self._logged.get(device) != gist:
            self._logged[device] = gist
            device.log("status", screen)
        return screen.text

    def _find_steps(self, reader: Device, text: str) -> Iterator[Step]:
        lines = text.splitlines()
        for reason, line in zip(["", *lines], lines, strict=False):
            found = STEP.search(line)
            if found is None or ONLY_LOOKS.match(found["command"]):
                continue
            if "on the network's founder" in (found["hint"] or ""):
                continue  # The founder's own screen has the same advice.
            if "gone for good" in reason and not self._household.lost_ids:
                continue
            if found["command"].startswith("recover"):
                if found["command"].endswith(self._household.founder_id):
                    yield from self._complete(reader, found["command"])
                continue
            names = re.split(", | and ", found["place"] or "this device")
            for device in self._household.devices:
                if device.name in names or (device == reader and "this device" in names):
                    yield from self._complete(device, found["command"])

    def _complete(self, device: Device, command: str) -> Iterator[Step]:
        """Fill in a command's placeholders, unless the owner knows that it does not apply."""
        if device.has_left and command.startswith((f"task accept {TASK}", "inbox", "allow")):
            return
        if command.endswith("--erase") and not device.rows.empty:
            return  # The file was only moved.
        if "revoke" in command and command.split()[-1] not in self._household.lost_ids:
            return
        if command == "start":
            if device.terminal.read("status").exit_code == 0:
                return
            command = "start --background"
        other = next(each for each in self._household.devices if each != device)
        yield Step(device, command.replace("FILE", device.file_name).replace("DEVICE", other.name))
