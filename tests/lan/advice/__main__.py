"""Play a seeded history on real daemons, and follow the advice of `status` after each event.

The screens go to standard output, and one JSON line for each event to standard error.
"""

from __future__ import annotations

import argparse
import importlib
import json
import pkgutil
import sys
import tempfile
from collections.abc import Iterator
from dataclasses import asdict
from pathlib import Path

import peer.cli
from scenarios.lan import Lan
from tests.lan.advice.household import DEVICE_EVENTS, FILE_EVENTS, Household
from tests.lan.advice.owner import Owner


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("events", nargs="*", help="EVENT or EVENT@DEVICE (default: random)")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--devices", type=int, default=3)
    parser.add_argument("--count", type=int, default=10, help="the most events to play")
    parser.add_argument("--mine", action="store_true")
    parser.add_argument("--model", default="lda")
    parser.add_argument("--patience", type=float, default=90.0, help="seconds until a dead end")
    return parser.parse_args()


def play_events(household: Household, arguments: argparse.Namespace) -> Iterator[str]:
    """Play the given events, or deal them from a shuffled deck. Yield after each one."""
    household.start(arguments.devices, arguments.model)
    yield "start"
    deck = [*FILE_EVENTS, *DEVICE_EVENTS]
    household.random.shuffle(deck)
    deck = arguments.events or deck
    for _ in range(arguments.count):
        entry = next(filter(household.list_subjects, deck), None)
        if entry is None:
            return
        deck.remove(entry)
        event, _, name = entry.partition("@")
        subjects = [each for each in household.list_subjects(event) if name in ("", each.name)]
        device = household.random.choice(subjects)
        print(f"=== {event}@{device.name}", flush=True)
        household.play(event, device)
        yield f"{event}@{device.name}"


def import_commands() -> None:
    """Import the commands once, so that no fork has to."""
    for module in pkgutil.walk_packages(peer.cli.__path__, "peer.cli."):
        if not module.name.endswith("__main__"):
            importlib.import_module(module.name)


def main() -> int:
    arguments = parse_arguments()
    import_commands()
    is_right = True
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as folder, Lan(4) as lan:
        household = Household(lan, Path(folder), arguments.seed, is_mine=arguments.mine)
        owner = Owner(household, arguments.patience)
        for event in play_events(household, arguments):
            outcome = owner.follow_advice(event)
            print(json.dumps(asdict(outcome)), file=sys.stderr, flush=True)
            is_right &= outcome.verdict == "right"
            if outcome.gaps:
                break  # Every later event would inherit the fault.
    return 0 if is_right else 1


if __name__ == "__main__":
    sys.exit(main())
