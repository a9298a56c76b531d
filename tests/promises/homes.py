"""Helpers that unpack the home folders written by a past release and record what Chinwag reports
about them.

`make.py` records the release's own reports, and the tests compare the current code's with them.
"""

from __future__ import annotations

import csv
import math
import tarfile
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, Final

from scenarios.lan import Host
from scenarios.testbed.devices import Device, until

from .release import ARCHIVES

DEVICES: Final = ("north", "south")
"""The archived devices.

The first founded the network and stopped cleanly. The second may invite, and was killed before a
WAL checkpoint.
"""

FORMATS: Final = ("safetensors", "npz", "onnx", "skops")
"""Formats of the archived model files."""

FOLDER_PLACEHOLDER: Final = "/where-the-home-was"
"""Placeholder in config.toml for the folder that holds the home and its data."""

VOLATILE_KEYS: Final = frozenset(
    {"pid", "version", "since", "addresses", "refused"}  # Specific to the process.
    # Specific to this run.
    | {
        "last_heard",
        "last_exchange",
        "live_peers",
        "alone_since",
        "exchanges",
        "bytes_sent",
        "bytes_received",
    }
    | {"why", "next", "leaves"}  # Messages, whose wording may change.
    | {"history"}  # Grows on every start; see `inspect_home`.
)
"""Keys in the status, peers and tasks output that do not reflect persistent state."""


def write_rows(path: Path, number: int) -> Path:
    """Write a synthetic dataset of temperature, humidity, light and mould that differs for each
    device number.
    """
    lines = [
        f"{12 + (i * 7 + number) % 9},{40 + (i * 11 + number) % 31 + 9 * (i % 2)},{i * 5 % 7},{'yes' if i % 2 else 'no'}"
        for i in range(30)
    ]
    path.write_text("\n".join(["warm,damp,light,mould", *lines]) + "\n")
    return path


def unpack(release: str, folder: Path) -> Path:
    """Extract a release's archive into a folder and point its configuration files at that
    folder.
    """
    with tarfile.open(ARCHIVES / f"{release}.tar.xz") as archive:
        archive.extractall(folder)
    for name in DEVICES:
        settings = folder / name / "config.toml"
        settings.write_text(settings.read_text().replace(FOLDER_PLACEHOLDER, str(folder)))
    return folder


class HostAt(Host):
    """A host that runs Python modules with the wall clock set to a given time."""

    def __init__(self, host: Host, moment: float) -> None:
        super().__init__(host._lan, host.number)
        self.moment = moment

    def popen(self, argv: Sequence[str], **kw: Any) -> Any:
        if list(argv[1:3]) == ["-P", "-m"]:
            argv = [argv[0], str(Path(__file__).with_name("then.py")), str(self.moment), *argv[3:]]
        return super().popen(argv, **kw)


def inspect_home(device: Device, folder: Path, made_at: float) -> dict[str, Any]:
    """Collect a home's offline predictions, then start its daemon and collect its status, peers,
    tasks and scores.
    """
    trials = {
        task: folder / f"{file}.csv"
        for task, file in (("mould", "trial"), ("mould-steps", "trial"), ("tall", "tall"))
    }
    found: dict[str, Any] = {
        "predict": {
            task: run_predict(device, file, "--task", task) for task, file in trials.items()
        }
    }
    device.start()
    device.wait_until_up()
    status = until(lambda: prepared(device.status()), device.read_log_tail, every_s=0.3)
    found["status"] = drop_volatile(status)
    found["courses"] = {
        task["name"]: [point for point in task["history"] if point[0] < made_at]
        for task in status["tasks"]
    }
    found["peers"] = drop_volatile(device.chinwag("peers", "--json").json)
    found["tasks"] = drop_volatile(device.chinwag("task", "list", "--json").json)
    found["scores"] = device.chinwag("scores", "mould", "--json", code=None).json
    device.stop()
    return found


def prepared(status: dict[str, Any]) -> dict[str, Any] | None:
    """Return the status once every task has loaded its data, or None before that."""
    return status if all(task["state"] != "preparing" for task in status["tasks"]) else None


def model_file(folder: Path, form: str) -> Path:
    return folder / "models" / f"mould.{form}"


def run_predict(device: Device, file: Path, *which: str) -> list[tuple[str, float]]:
    """Run `chinwag predict` on a device and parse its output."""
    return parse_predictions(device.chinwag("predict", str(file), *which).out)


def parse_predictions(table: str) -> list[tuple[str, float]]:
    """Parse the prediction and probability columns of CSV output."""
    rows = csv.DictReader(table.splitlines())
    return [(row["prediction"], float(row["probability"])) for row in rows]


def find_regressions(was: Any, now: Any, where: str = "", *, apart: float = 1e-5) -> Iterator[str]:
    """Yield a message for each old value that is missing or changed. `apart` is the relative
    tolerance; new keys are allowed.
    """
    if isinstance(was, Mapping) and isinstance(now, Mapping):
        for key, value in was.items():
            yield from find_regressions(value, now.get(key, "gone"), f"{where} {key}", apart=apart)
    elif isinstance(was, list | tuple) and isinstance(now, list | tuple) and len(was) == len(now):
        for number, pair in enumerate(zip(was, now, strict=True)):
            yield from find_regressions(*pair, f"{where} {number}", apart=apart)
    elif isinstance(was, float) and isinstance(now, int | float):
        if not math.isclose(was, now, rel_tol=apart, abs_tol=1e-9):
            yield f"{where} was {was}, is {now}"
    elif was != now:
        yield f"{where} was {was!r}, is {now!r}"


def drop_volatile(answer: Any) -> Any:
    """Drop volatile keys from a response, and key the task and peer lists by name because their
    order is not guaranteed.
    """
    if isinstance(answer, Mapping):
        return {
            key: drop_volatile(value) for key, value in answer.items() if key not in VOLATILE_KEYS
        }
    if isinstance(answer, list):
        if answer and all(isinstance(one, Mapping) and one.get("id") for one in answer):
            return {one["name"]: drop_volatile(one) for one in answer}
        return [drop_volatile(one) for one in answer]
    return answer
