"""Real daemons on the loopback interface that train tasks through the command line and the REST
API.
"""

from __future__ import annotations

import io
import subprocess
import tempfile
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, redirect_stderr, redirect_stdout
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

from peer import cli
from peer.client.models import load_stored_model
from peer.client.proposals import ProposalQuery, find_proposal, select_proposed
from peer.client.task_lookup import fetch_task
from peer.learning.fitted_models import Model
from peer.local_api.api_client import READ_TIMEOUT_S, Control
from peer.schemas.responses.tasks import ProposedValues
from scenarios.testbed.devices import Device, provision_network, until

from .processes import list_children, read_cpu_seconds


class TrainingRun(NamedTuple):
    """The models that the devices obtained in one benchmark run, and the time, traffic and CPU that
    training took.

    Timing starts when the last device joins. Traffic and CPU are maxima over the devices, and
    `sums` counts secure aggregations.
    """

    models: list[Model]
    seconds: float
    sums: int
    megabytes: float
    trainer_cpu_s: float


@dataclass(slots=True)
class _LocalHost:
    name: str

    def popen(self, argv: Sequence[str], **kw: Any) -> subprocess.Popen[Any]:
        return subprocess.Popen(argv, **kw)

    def run(
        self, argv: Sequence[str], *, timeout: float = 60.0, check: bool = False, **kw: Any
    ) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            argv, capture_output=True, text=True, timeout=timeout, check=check, **kw
        )


@contextmanager
def start_daemons(count: int) -> Iterator[list[Device]]:
    """Start connected daemons in a temporary folder, and stop them on exit."""
    with tempfile.TemporaryDirectory() as folder:
        devices = [Device(_LocalHost(f"site{k}"), Path(folder) / f"site{k}") for k in range(count)]
        provision_network(devices, port=0, discovery=("static",), interfaces=("127.0.0.1",))
        try:
            addresses: list[str] = []
            for device in devices:
                device.set(static=tuple(addresses))
                device.start()
                device.wait_until_up()
                addresses += device.read_events("peer.started")[-1]["addresses"]
            until(
                lambda: all(
                    Control.of(each.home).get("/status")["live_peers"] == count - 1
                    for each in devices
                ),
                devices[0].read_log_tail,
            )
            yield devices
        finally:
            for device in devices:
                if device.is_up:
                    device.kill()


def run_command(device: Device, *arguments: str) -> str:
    """Run a `chinwag` command for `device` and return its output. It runs in this process to avoid
    Python's startup time.
    """
    with redirect_stdout(output := io.StringIO()), redirect_stderr(output):
        code = cli.main(["--home", str(device.home), *arguments])
    assert code == 0, output.getvalue()
    return output.getvalue()


def get_task_status(device: Device, name: str) -> dict[str, Any]:
    """Return the status of the named task on `device`, or {} if the device has not received the
    task yet.
    """
    return next(
        (task for task in Control.of(device.home).get("/status")["tasks"] if task["name"] == name),
        {},
    )


def write_table(device: Device, name: str, frame: Any) -> str:
    """Write a data frame to a CSV file next to the device's home folder, and return the file's
    path.
    """
    path = str(device.home.with_name(f"{device.home.name}-{name}.csv"))
    frame.to_csv(path, index=False)
    return path


def start_task(devices: Sequence[Device], name: str, files: Sequence[str], *options: str) -> None:
    """Create a task on the first device and accept it on the others, holding no rows out.

    The classes and categories of all devices are proposed first and together, because each revision
    makes participants reload their rows.
    """
    run_command(
        devices[0], "task", "new", name, "--data", files[0], "--holdout", "0", "--yes", *options
    )
    for device in devices[1:]:
        until(partial(get_task_status, device, name), device.read_log_tail)
    controls = [Control.of(device.home) for device in devices[1:]]
    card = fetch_task(controls[0], name)

    def accept(control: Control, file: str) -> None:
        control.post(
            f"/tasks/{card.id}/accept", {"source": file, "holdout": 0.0}, timeout_s=READ_TIMEOUT_S
        )

    with ThreadPoolExecutor(len(controls)) as pool:
        proposals = list(
            pool.map(
                lambda control, file: find_proposal(control, card, ProposalQuery(file, {})),
                controls,
                files[1:],
            )
        )
        if proposed := select_proposed(_merge_proposals(proposals)):
            controls[0].post(f"/tasks/{card.id}/propose", proposed)
        until(
            lambda: len({get_task_status(device, name).get("id") for device in devices}) == 1,
            devices[0].read_log_tail,
        )
        list(pool.map(accept, controls, files[1:]))


def _merge_proposals(proposals: Sequence[ProposedValues]) -> ProposedValues:
    """Return the union of the classes and categories that several devices would add to a task."""
    sources = sorted({source for each in proposals for source in each.categories})
    categories = {
        source: sorted({text for each in proposals for text in each.categories.get(source, ())})
        for source in sources
    }
    classes = sorted({label for each in proposals for label in each.classes})
    return ProposedValues(classes=classes, categories=categories, doubtful=[])


def train_task(
    devices: Sequence[Device], name: str, files: Sequence[str], *options: str
) -> TrainingRun:
    """Create and train a federated task with one data file per device, and return the models and
    the measured costs.
    """
    start_task(devices, name, files, *options)
    trainers = [pid for device in devices for pid in list_children(device.pid)]
    accepted, cpu_before = time.time(), [read_cpu_seconds(pid) for pid in trainers]

    def list_end_times() -> list[float]:
        events = [event for device in devices for event in device.read_events("sum.added")]
        return [
            event["at"]
            for event in events
            if event["task"] == name and event["devices"] == len(devices)
        ]

    until(
        lambda: len(list_end_times()) >= len(devices),
        lambda: [get_task_status(each, name)["why"] for each in devices],
        120.0,
        0.2,
    )
    cpu_s = max(
        (read_cpu_seconds(pid) - before for pid, before in zip(trainers, cpu_before, strict=True)),
        default=0.0,
    )
    statuses = [get_task_status(each, name) for each in devices]
    models = [load_stored_model(each.home, name).model for each in devices]
    run_command(devices[0], "task", "close", name, "--yes")
    sums, sent = (max(status[key] for status in statuses) for key in ("exchanges", "bytes_sent"))
    return TrainingRun(models, max(list_end_times()) - accepted, sums, sent / 1e6, cpu_s)
