"""Count the clean files that Chinwag doubts, and the planted changes that it finds.

    python -m benchmarks.data_warnings FOLDER [--tuning] [--save FILE]

This needs the extra `bench`, and the logs that `public_files.py` lists in FOLDER. A log grows in
six steps, and counts as doubted if any step draws a doubt. A change is planted in the second
device's file. It is found if a new doubt names a changed column, or a line near its start.
"""

from __future__ import annotations

import argparse
import re
import sys
import tempfile
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import msgspec

from peer.learning.errors import DataError

from .doubts import KINDS, Devices, Doubt, list_classes
from .planted_changes import PlantedChange, plant_changes
from .public_files import Network, list_held_out_networks, list_tuning_networks

GROWTH: Final = (0.25, 0.4, 0.55, 0.7, 0.85, 1.0)
"""The shares of a log that its device holds at each update."""

CHANGED_DEVICE: Final = 1

MAX_LINE_ERROR: Final = 0.1
"""The share of a file's rows by which a named line may miss the start of a change."""


@dataclass(frozen=True, slots=True)
class Outcome:
    """The doubts about a network's clean files, and whether each kind of change was found."""

    group: str
    name: str
    n_files: int
    doubts: list[Doubt]
    found: dict[str, bool]


def run_network(network: Network, folder: Path) -> Outcome:
    classes = list_classes(network.frames)
    shares = GROWTH if network.is_growing else GROWTH[-1:]
    first = network.frames[0]
    devices = Devices(first[: int(shares[0] * len(first))], classes, folder)
    doubts = list(devices.author_doubts)
    latest = []
    for share in shares:
        for device, frame in enumerate(network.frames):
            devices.read(device, frame[: int(share * len(frame))])
        latest = devices.update()
        doubts += latest
    found = {}
    clean = network.frames[CHANGED_DEVICE]
    for change in plant_changes(clean, network.name, has_classes=bool(classes)):
        devices.read(CHANGED_DEVICE, change.frame)
        new = [doubt for doubt in devices.update() if doubt not in latest]
        found[change.kind] = any(_points_to(doubt, change) for doubt in new)
    unique = list(dict.fromkeys(doubts))
    return Outcome(network.group, network.name, len(network.frames), unique, found)


def _points_to(doubt: Doubt, change: PlantedChange) -> bool:
    if doubt.device != CHANGED_DEVICE:
        return False
    if doubt.kind == "contradiction":
        [line] = re.findall(r"line ([\d,]+)", doubt.text)
        return abs(int(line.replace(",", "")) - change.start) < MAX_LINE_ERROR * len(change.frame)
    columns = "|".join(map(re.escape, change.columns))
    return re.search(rf"(^|, )({columns})(:| is | averages )", doubt.text) is not None


def print_false_alarms(outcomes: Sequence[Outcome]) -> None:
    kinds = [*KINDS, "reading"]
    titles = ["group", "tasks", "doubted", "files", "doubted", *kinds]
    print(f"| {' | '.join(titles)} |\n{'|---' * len(titles)}|")
    for group in dict.fromkeys(each.group for each in outcomes):
        members = [each for each in outcomes if each.group == group]
        doubts = {(each.name, d.device, d.kind) for each in members for d in each.doubts}
        cells = [
            group,
            len(members),
            len({name for name, _, _ in doubts}),
            sum(each.n_files for each in members),
            len({(name, device) for name, device, _ in doubts}),
            *(sum(kind == wanted for _, _, kind in doubts) for wanted in kinds),
        ]
        print(f"| {' | '.join(map(str, cells))} |")


def print_detections(outcomes: Sequence[Outcome]) -> None:
    groups = list(dict.fromkeys(each.group for each in outcomes))
    print(f"\n| change | {' | '.join(groups)} |\n{'|---' * (len(groups) + 1)}|")
    for kind in sorted({kind for each in outcomes for kind in each.found}):
        cells = []
        for group in groups:
            members = [each for each in outcomes if each.group == group]
            found = [each.found[kind] for each in members if kind in each.found]
            cells.append(f"{sum(found)} of {len(found)}")
        print(f"| {kind} | {' | '.join(cells)} |")


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("folder", type=Path)
    parser.add_argument("--tuning", action="store_true", help="use the files that were tuned on")
    parser.add_argument("--save", type=Path, help="write every doubt to this JSON file")
    options = parser.parse_args()
    list_networks = list_tuning_networks if options.tuning else list_held_out_networks
    outcomes = []
    for network in list_networks(options.folder):
        print(network.name, file=sys.stderr)
        with tempfile.TemporaryDirectory() as folder:
            try:
                outcomes.append(run_network(network, Path(folder)))
            except DataError as error:
                print(f"{network.name} is refused: {error.sentence}", file=sys.stderr)
    if options.save:
        options.save.write_bytes(msgspec.json.encode(outcomes))
    print_false_alarms(outcomes)
    print_detections(outcomes)


if __name__ == "__main__":
    main()
