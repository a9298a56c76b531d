"""Execution of a scenario on real daemons, either on loopback or on a virtual LAN of network
namespaces.

These runs confirm that simulator results carry over to the daemon. They use the same data, task,
faults and metrics, but run in wall-clock time and are not reproducible. Features that only the
simulator supports are rejected before the run starts, and latency settings cause a warning.
"""

from __future__ import annotations

import csv
import dataclasses
import json
import math
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from operator import itemgetter
from pathlib import Path
from typing import Any, Final, Literal

import numpy as np
from msgspec.structs import replace

from peer.client import subprocesses
from peer.client.literal_acceptance import accept_literally
from peer.core.events import TaskId
from peer.drafting.task_request import NewColumn
from peer.home.config import Config, Home, PeerTable, TaskTable, save_config, save_identity
from peer.learning.differential_privacy.feature_scaling import list_declared_ranges
from peer.learning.encoded_dataset import Rows
from peer.local_api.api_client import READ_TIMEOUT_S
from peer.text.errors import ControlError, Exit
from protocol.model_registry import KINDS

from ..algorithms.graph import CommunicationGraph
from ..lan import Host, Lan
from ..reporting.results import HOLDS, is_failure
from ..sim.event_queue import ProgressCallback
from ..sim.inputs_and_results import Fault, Outcome, Sample, Violation, World
from ..sim.invariants import find_components
from ..sim.simulator import build_task, make_member_identity
from ..sim.trace import CONTEXT_EVENTS, TraceEvent
from ..task_builder import list_initial_sleepers, to_request
from .api_proxy import DeviceControl
from .devices import WAIT_TIMEOUT_S, Device, ProcessHost, admitted, founded
from .monitor import RunMonitor
from .served_scores import ServedScores

TASK: Final = "scenario"

TARGET: Final = "target"

MAX_DAEMONS: Final = 32
"""The maximum number of daemons in a run. Each uses 200 MiB with its trainer, and twelve saturate
two cores.
"""

LOOPBACK: Final = "127.0.0.1"

PROCESS_FAULTS: Final = ("crash", "restart", "stop", "leave", "rows_change", "approve")
"""The fault kinds that both testbed backends support."""

LAN_FAULTS: Final = (*PROCESS_FAULTS, "cut", "partition")
"""The fault kinds supported on a virtual LAN, which adds link failures and partitions."""

WITHDRAWALS: Final = ("crash", "restart", "stop", "leave")
"""The fault kinds during which a device takes no part in the task."""

POLL_INTERVAL_S: Final = 0.02
"""The interval at which the run loop checks for scheduled steps."""

Step = tuple[float, Callable[[], None]]


def run_live(
    world: World,
    seed: int,
    on: Literal["processes", "lan"],
    on_progress: ProgressCallback = lambda share, state: None,
    create_run: Callable[[World, Path, Sequence[ProcessHost], Lan | None], DaemonRun] | None = None,
) -> Outcome:
    """Run an experiment on real daemons and return its outcome. Raise `ControlError` if it is
    unsupported or the daemons fail to start. `create_run` replaces the built-in model's run.
    """
    check_support(world, on)
    with (
        tempfile.TemporaryDirectory(prefix="chinwag-scenario-") as folder,
        _open_hosts(world, on) as (hosts, lan),
    ):
        testbed = (create_run or DaemonRun)(world, Path(folder), hosts, lan)
        try:
            testbed.open()
            testbed.run(on_progress)
            return testbed.collect_outcome(seed)
        finally:
            testbed.close()


def check_support(world: World, on: Literal["processes", "lan"]) -> None:
    """Raise `ControlError` if the backend cannot run an experiment, and name one that can."""
    if reason := find_unsupported_reason(world, on):
        backend = "sim" if find_unsupported_reason(world, "lan") else "lan"
        raise ControlError(reason, f"rerun with --on {backend}", Exit.USAGE)


def find_unsupported_reason(world: World, on: Literal["processes", "lan"]) -> str | None:
    """Return the reason why an experiment cannot run on real daemons with the backend `on`, or None
    if it can.
    """
    where = "on a LAN of namespaces" if on == "lan" else "by real daemons on one loopback interface"
    unsupported = {
        f"{len(world.peers)} peers": len(world.peers) > MAX_DAEMONS,
        "a topology": world.weather.topology is not None and on != "lan",
        "a graph whose first peers are not connected": not _are_first_peers_connected(world),
        "a model of text": KINDS[world.model].has_texts,
        "packet loss": world.weather.loss > 0 and on != "lan",
        "a bandwidth limit": world.weather.bytes_per_s is not None and on != "lan",
        "[network] uplink_bytes_per_s": world.weather.uplink_bytes_per_s is not None,
        "[network] uplinks_bytes_per_s": world.weather.uplinks_bytes_per_s is not None,
        # A training script can be slowed down, but not the daemon's own trainer.
        "a slow processor": world.card is not None and any(plan.cpu != 1 for plan in world.peers),
        "a Byzantine peer": any(plan.liar for plan in world.peers),
        "a first peer that is late or has no rows": world.peers[0].joins_at > 0
        or world.peers[0].rows is None,
        "an interrupted write": any(
            fault.kind == "crash" and fault.value == 1 for fault in world.faults
        ),
    }
    unsupported |= {
        f"the fault {f.kind}": True
        for f in world.faults
        if f.kind not in (LAN_FAULTS if on == "lan" else PROCESS_FAULTS)
    }
    for feature, is_required in unsupported.items():
        if is_required:
            return f"The scenario requires {feature}, which is not supported {where}."
    if on == "lan" and (reason := Lan.why_not()):
        return f"Cannot create a virtual LAN: {reason}."
    return None


def _list_neighbours(world: World) -> dict[int, list[int]]:
    graph = CommunicationGraph(len(world.peers), world.weather.topology, is_directed=False)
    return {k: list(graph.list_targets(k)) for k in range(len(world.peers))}


def _are_first_peers_connected(world: World) -> bool:
    """Return True if the task's card can reach all peers that are present from the start."""
    if world.weather.topology is None:
        return True
    first = {k for k, plan in enumerate(world.peers) if plan.joins_at == 0}
    neighbours = _list_neighbours(world)
    return len(find_components({k: sorted(first.intersection(neighbours[k])) for k in first})) <= 1


class _Loopback:
    """A host that runs processes directly on the local machine. They exit when this process
    does.
    """

    def __init__(self, name: str) -> None:
        self.name = name

    def popen(self, argv: Sequence[str], **kw: Any) -> subprocess.Popen[Any]:
        return subprocess.Popen(
            argv, **{**kw, "stdin": subprocess.PIPE}, **subprocesses.new_session_options()
        )

    def run(
        self,
        argv: Sequence[str],
        *,
        timeout: float = WAIT_TIMEOUT_S,
        check: bool = False,
        **kw: Any,
    ) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            argv, timeout=timeout, check=check, capture_output=True, text=True, **kw
        )


@contextmanager
def _open_hosts(
    world: World, on: Literal["processes", "lan"]
) -> Iterator[tuple[Sequence[ProcessHost], Lan | None]]:
    if on == "processes":
        yield [_Loopback(plan.name) for plan in world.peers], None
        return
    with Lan(len(world.peers)) as lan:
        for host in lan.hosts:
            if world.weather.loss:
                # Loss applies on both the sender's and the receiver's link, so split the rate
                # between them.
                host.lossy(100.0 * (1.0 - (1.0 - world.weather.loss) ** 0.5))
            if world.weather.bytes_per_s is not None:
                host.slow(max(round(world.weather.bytes_per_s * 8 / 1000), 1))
        if world.weather.topology is not None:
            for k, neighbours in _list_neighbours(world).items():
                lan.hosts[k].hear_only(*(lan.hosts[n] for n in (k, *neighbours)))
        yield lan.hosts, lan


class DaemonRun:
    """A controller that runs one experiment on real daemons: it starts them, injects the scheduled
    faults and collects metrics.

    Times are measured from the moment when all initial peers have joined the learning task.
    """

    def __init__(
        self, world: World, folder: Path, hosts: Sequence[ProcessHost], lan: Lan | None
    ) -> None:
        self.world, self.folder, self.lan = world, folder, lan
        self.devices = [
            Device(host, folder / plan.name / "home")
            for host, plan in zip(hosts, world.peers, strict=True)
        ]
        self.clients: list[DeviceControl] = []
        self.task = ""
        self.began = 0.0
        self.began_at = 0.0
        """The start of the run as a Unix time, for comparison with log timestamps."""
        self.ended = 0.0
        self._first_skipped_s = math.inf
        self.statuses: list[dict[str, Any]] = [{} for _ in self.devices]
        self._earlier_bytes = [0] * len(self.devices)
        """The bytes that each daemon had sent before its last start, which resets its counter."""
        self.samples: list[Sample] = []
        is_reported = world.scorer.metric is None and world.variant == "shared"
        self._served = None if is_reported else ServedScores(world)
        """The scores of the samples, unless a daemon's status has them."""
        self._expected_up: set[int] = set()
        self._never_woken = list_initial_sleepers(world)
        """The devices that are off from the start. They must not contribute before they first wake,
        so they accept the task then.
        """
        self._joined: set[int] = set()
        self._join_times: dict[int, float] = {}
        self._died: list[str] = []
        self._isolated: list[frozenset[int]] = []
        """The groups of devices that are currently isolated by a partition or a link failure."""

    # Lifecycle

    def open(self) -> None:
        """Create the network and the data files, start the initial daemons and accept the task on
        each of them.

        The faults at 0 s begin once all have the task's card, and before any two can exchange.
        """
        self._provision()
        first = [k for k, plan in enumerate(self.world.peers) if plan.joins_at == 0]
        for k in first:
            self._start(k)
        for k in first:
            self.devices[k].wait_until_up()
        self.clients = [DeviceControl(device.host, device.home) for device in self.devices]
        self.task = self._create_task()
        self.monitor = RunMonitor(
            self.world, self.task, self.devices, self.clients, self._compute_reachability
        )
        for k in first:
            self._await_card(k, self.clients[k])
        withdrawn = self._begin_opening_faults(first)
        staying = [k for k in first if k not in withdrawn]
        with ThreadPoolExecutor(len(first)) as pool:
            list(pool.map(self._accept_at, staying, [self.clients[k] for k in staying]))
        self.began, self.began_at = time.monotonic(), time.time()

    def run(self, on_progress: ProgressCallback = lambda share, state: None) -> None:
        """Execute the scheduled joins and faults and sample the peers until the time or exchange
        limit is reached.
        """
        steps = sorted(self._iter_steps(), key=itemgetter(0))
        next_sample_at = self.world.sample_every_s
        with ThreadPoolExecutor(len(self.devices)) as pool:
            self._pool = pool
            while (now := self._now()) < self.world.seconds:
                while steps and steps[0][0] <= now:
                    steps.pop(0)[1]()
                    self.monitor.record_change(self._now())
                if now >= next_sample_at:
                    self._sample(now)
                    on_progress(now / self.world.seconds, f"{now:.0f} s on real daemons")
                    next_sample_at = max(next_sample_at + self.world.sample_every_s, now)
                    if self._has_enough_exchanges():
                        break
                time.sleep(POLL_INTERVAL_S)
        self.ended = self._now()
        self._first_skipped_s = min((at for at, _ in steps), default=math.inf)
        self._sample(self.ended)
        for k in sorted(self._expected_up):
            if not self.devices[k].is_up:
                self._died.append(
                    f"{self.world.peers[k].name} ended: {self.devices[k].read_log_tail()[-300:]}"
                )
            elif k not in self._joined:
                self._died.append(
                    f"{self.world.peers[k].name} did not join the task in time; the machine may be overloaded"
                )

    def close(self) -> None:
        """Kill the remaining daemons and close their API proxies."""
        for device in self.devices:
            if device.is_up:
                device.kill()
        for client in self.clients:
            client.close()

    def collect_outcome(self, seed: int) -> Outcome:
        """Stop the daemons, check the invariants and return the results of the run."""
        trace = self._build_trace()
        checked = self._finish()
        alone = [status.get("alone") for status in self.statuses]
        if self._served is not None:
            self.samples = [self._served.score(sample) for sample in self.samples]
            alone = [self._served.score_alone(k) for k in range(len(self.devices))]
        last = self.samples[-len(self.devices) :]
        peers = [
            {
                "name": plan.name,
                "exchanges": sample.exchanges,
                "bytes_sent": sample.bytes_sent,
                "score": sample.score,
                "alone": alone_score,
            }
            for plan, sample, alone_score in zip(self.world.peers, last, alone, strict=True)
        ]
        verdicts = {
            "running": self._died[0] if self._died else HOLDS,
            "foreseen": self._find_traceback() or HOLDS,
            **checked,
        }
        last_events = tuple(trace[-CONTEXT_EVENTS:])
        violations = tuple(
            Violation(name, seed, round(self.ended, 3), message, last_events)
            for name, message in verdicts.items()
            if is_failure(message)
        )
        return Outcome(
            self.samples,
            trace,
            verdicts,
            peers,
            self.monitor.spread,
            self.ended,
            violations,
            join_times=self._join_times,
            first_skipped_s=self._first_skipped_s,
            measurements=self.monitor.measurements,
        )

    # Internals

    def _finish(self) -> dict[str, str]:
        """Stop the daemons, and return the verdicts on the task's invariants."""
        return self.monitor.finish(
            self.ended, lambda: [list(self._read_log(k)) for k in range(len(self.devices))]
        )

    @property
    def _is_secure(self) -> bool:
        return self.world.card is not None and self.world.card.has_private_sums

    def _provision(self) -> None:
        now = time.time()
        founder = founded(now)
        for k, (device, plan) in enumerate(zip(self.devices, self.world.peers, strict=True)):
            device.home.mkdir(parents=True)
            tasks = self._provide_rows(k)
            table = PeerTable(
                name=plan.name,
                port=0,
                interfaces=(LOOPBACK,) if self.lan is None else "auto",
                # In an open task, the graph says who gossips with whom, as in the simulator.
                forward=self.world.weather.topology is None or self._is_secure,
                period_s=self.world.period_s,
                lost_after_s=self.world.lost_after_s,
            )
            save_config(Home(device.home), Config(peer=table, tasks=tasks))
            save_identity(Home(device.home), founder if k == 0 else admitted(founder, now))

    def _provide_rows(self, k: int) -> dict[str, TaskTable]:
        """Write the files of device `k`, and return the entries of its settings that name them."""
        plan = self.world.peers[k]
        if plan.rows is None:
            return {}
        _write_csv(self._csv(k), plan.rows, self.world.classes)
        test = self.folder / ("test.csv" if plan.test is None else f"test-{k}.csv")
        if not test.exists():
            _write_csv(test, plan.test or self.world.test, self.world.classes)
        return {TASK: TaskTable(source=str(self._csv(k)), test=str(test), holdout=0.0)}

    def _replace_rows(self, k: int, rows: Rows) -> None:
        _write_csv(self._csv(k), rows, self.world.classes)
        self.monitor.record_rows(k, rows)
        if self._served is not None:
            self._served.record_rows(k, rows)

    def _create_task(self) -> str:
        task_id: str = self.clients[0].post("/tasks", self._build_request())["id"]
        return task_id

    def _build_request(self) -> dict[str, Any]:
        """Return the request for the simulator's task, with the ids of the daemons and the columns
        of their files of encoded rows.
        """
        task = build_task(self.world, make_member_identity(0))
        request = to_request(task)
        columns = [NewColumn(f"c{k}", column.is_gappy) for k, column in enumerate(task.columns)]
        if task.epsilon is not None:
            ranges = list_declared_ranges(task).tolist()
            columns = [
                replace(column, low=low, high=high)
                for column, (low, high) in zip(columns, ranges, strict=False)
            ]
        request = replace(request, name=TASK, columns=tuple(columns))
        if task.has_target:
            request = replace(request, target=replace(request.target, name=TARGET))
        if task.expected is not None:
            expected = [
                device
                for k, device in enumerate(self.devices)
                if make_member_identity(k).peer in task.expected
            ]
            request = replace(
                request, expected=tuple(device.identity().peer.hex() for device in expected)
            )
        return request.to_json()

    def _accept(self, k: int) -> None:
        """Wait until device `k` has received the learning task, then make it join if it has
        training data.

        This opens its own API connection, because a connection serves one request at a time and
        metrics are being polled concurrently.
        """
        with closing(DeviceControl(self.devices[k].host, self.devices[k].home)) as client:
            self._await_card(k, client)
            self._accept_at(k, client)

    def _await_card(self, k: int, client: DeviceControl) -> None:
        deadline = time.monotonic() + WAIT_TIMEOUT_S
        while not any(task["id"] == self.task for task in client.get("/tasks")["tasks"]):
            if time.monotonic() > deadline:
                raise ControlError(
                    f"{self.world.peers[k].name} did not receive the task.",
                    "chinwag doctor",
                    Exit.TIMEOUT,
                )
            time.sleep(0.1)

    def _accept_at(self, k: int, client: DeviceControl) -> None:
        if k in self._never_woken:
            return
        if self.world.peers[k].rows is not None:
            self._contribute(k, client)
        self._joined.add(k)
        if self.world.peers[k].joins_at > 0 or k in list_initial_sleepers(self.world):
            self._join_times.setdefault(k, round(self._now(), 3))

    def _contribute(self, k: int, client: DeviceControl) -> None:
        accept_literally(client.post, self.task, {"use": "shared"}, READ_TIMEOUT_S)

    def _start(self, k: int) -> None:
        self._expected_up.add(k)
        # The `once` invariant needs the publication events, which are logged only with --verbose.
        self.devices[k].start("--verbose", *(("--until-stdin-closes",) if self.lan is None else ()))

    def _end(self, k: int, stop: Callable[[Device], None]) -> None:
        self._expected_up.discard(k)
        if self.devices[k].is_up:
            stop(self.devices[k])
            self._earlier_bytes[k] += self.statuses[k].pop("bytes_sent", 0)

    def _compute_reachability(self) -> dict[int, list[int]]:
        up = [k for k, device in enumerate(self.devices) if device.is_up]
        neighbours = _list_neighbours(self.world)
        return {
            k: [
                n
                for n in neighbours[k]
                if n in up and not any((k in group) != (n in group) for group in self._isolated)
            ]
            for k in up
        }

    def _now(self) -> float:
        return time.monotonic() - self.began

    def _sample(self, now: float) -> None:
        for k, device in enumerate(self.devices):
            if device.is_up:
                try:
                    tasks = self.clients[k].get("/status", 2.0)["tasks"]
                except ControlError:
                    tasks = []  # The daemon is starting or stopping.
                self.statuses[k] = next(
                    (task for task in tasks if task["id"] == self.task), self.statuses[k]
                )
        if self.lan is None:
            counters = zip(self._earlier_bytes, self.statuses, strict=True)
            sent = [earlier + status.get("bytes_sent", 0) for earlier, status in counters]
        else:
            sent = self.lan.bytes_sent()
        self._measure_models(now, sent)

    def _measure_models(self, now: float, sent: Sequence[int]) -> None:
        for k, status in enumerate(self.statuses):
            sample = Sample(
                round(now, 3), k, status.get("exchanges", 0), sent[k], status.get("now")
            )
            self.samples.append(sample)
            if self._served is not None and status:
                task_id = TaskId(bytes.fromhex(self.task))
                self._served.record_model(sample, self.devices[k].saved(), task_id)
        self.monitor.sample(now)

    def _has_enough_exchanges(self) -> bool:
        target = self.world.exchanges
        return target is not None and all(
            status.get("exchanges", 0) >= target for status in self.statuses
        )

    def _csv(self, k: int) -> Path:
        return self.folder / self.world.peers[k].name / "rows.csv"

    # Fault injection

    def _iter_steps(self) -> Iterator[Step]:
        for k, plan in enumerate(self.world.peers):
            if plan.joins_at > 0:
                yield plan.joins_at, lambda k=k: self._join(k)  # type: ignore[misc]
        for fault in self.world.faults:
            if fault.at > 0:
                yield fault.at, lambda fault=fault: self._begin_fault(fault)  # type: ignore[misc]
            until = fault.at if fault.until is None and fault.kind == "restart" else fault.until
            if until is not None:
                yield until, lambda fault=fault: self._end_fault(fault)  # type: ignore[misc]

    def _begin_opening_faults(self, running: Sequence[int]) -> set[int]:
        """Begin the faults at 0 s, and return the devices that they take out of the task.

        Such a device first accepts the task, as in the simulator, while it has no partner.
        """
        withdrawn: set[int] = set()
        opening = [fault for fault in self.world.faults if fault.at == 0]
        # New rows must be in place before a device accepts, and an owner needs a running daemon.
        opening.sort(key=lambda fault: (fault.kind in WITHDRAWALS, fault.kind != "leave"))
        for fault in opening:
            if fault.kind not in WITHDRAWALS:
                self._begin_fault(fault)
                continue
            for k in fault.peers:
                if k in running and k not in withdrawn:
                    self._accept_at(k, self.clients[k])
                withdrawn.add(k)
                self._begin_fault(dataclasses.replace(fault, peers=(k,)))
        return withdrawn

    def _join(self, k: int) -> None:
        self._start(k)

        def accept() -> None:
            self.devices[k].wait_until_up()
            self._accept(k)

        self._pool.submit(accept)

    def _begin_fault(self, fault: Fault) -> None:
        for k in fault.peers:
            match fault.kind:
                case "crash":
                    self._end(k, Device.kill)
                    self.monitor.record_kill(k)
                case "restart" | "stop":
                    self._end(k, Device.stop)
                case "leave":
                    self.clients[k].post(f"/tasks/{self.task}/leave", {"erase": fault.value == 1})
                case "rows_change":
                    rows = self.world.peers[k].rows
                    assert rows is not None
                    row_count = round(len(rows) * (0.5 if fault.value is None else fault.value))
                    self._replace_rows(k, fault.rows or rows.take(np.arange(row_count)))
                case "approve" if (
                    self.devices[k].is_up and self.clients[k].get("/approvals")["approvals"]
                ):
                    self.clients[k].post(f"/approvals/{self.task}", {"waive": True})
                case "cut":
                    self._host(k).link(False)
                    self._isolated.append(frozenset((k,)))
        if fault.kind == "partition":
            self._isolated.append(frozenset(fault.peers))
        if fault.kind in ("cut", "partition"):
            self._apply_partitions()

    def _end_fault(self, fault: Fault) -> None:
        for k in fault.peers:
            match fault.kind:
                case "stop" if k not in self._joined:
                    self._never_woken.discard(k)
                    self._join(k)
                case "crash" | "restart" | "stop":
                    self._start(k)
                case "leave":
                    self._pool.submit(self._accept, k)
                case "cut":
                    self._host(k).link(True)
                    self._isolated.remove(frozenset((k,)))
        if fault.kind == "partition":
            self._isolated.remove(frozenset(fault.peers))
        if fault.kind in ("cut", "partition"):
            self._apply_partitions()

    def _apply_partitions(self) -> None:
        """Partition the virtual LAN according to the currently active faults. Packet loss and
        bandwidth limits are unchanged.
        """
        assert self.lan is not None
        sides: dict[tuple[bool, ...], list[Host]] = {}
        for k, host in enumerate(self.lan.hosts):
            sides.setdefault(tuple(k in group for group in self._isolated), []).append(host)
        self.lan.partition(*(hosts for side, hosts in sides.items() if any(side)))

    def _host(self, k: int) -> Host:
        assert self.lan is not None
        return self.lan.hosts[k]

    # Log parsing

    def _read_log(self, k: int) -> Iterator[dict[str, Any]]:
        log = self.devices[k].log
        text = log.read_text("utf-8", "replace") if log.exists() else ""
        for line in text.splitlines():
            try:
                entry = json.loads(line)
            except ValueError:
                continue  # A crash truncated this line.
            if isinstance(entry, dict) and "event" in entry:
                yield entry

    def _build_trace(self) -> list[TraceEvent]:
        """Merge the daemons' logs into one chronological list in the simulator's trace format."""
        events = []
        for k in range(len(self.devices)):
            for line in self._read_log(k):
                facts = {
                    name: value
                    for name, value in line.items()
                    if name not in ("at", "event", "level")
                }
                events.append(
                    TraceEvent(
                        at=round(line["at"] - self.began_at, 3),
                        peer=k,
                        kind=line["event"],
                        facts=facts,
                    )
                )
        return sorted(events, key=itemgetter("at"))

    def _find_traceback(self) -> str | None:
        """Return the first traceback in any daemon's log, or None."""
        for k, plan in enumerate(self.world.peers):
            log = self.devices[k].log
            if log.exists() and "Traceback" in (text := log.read_text("utf-8", "replace")):
                return f"{plan.name}: {text[text.index('Traceback') :][:500]}"
        return None


def _write_csv(path: Path, rows: Rows, classes: Sequence[str]) -> None:
    """Write the rows to a CSV file, with empty fields for missing values."""
    with path.open("w", newline="", encoding="utf-8") as file:
        writer = csv.writer(file)
        writer.writerow([*(f"c{k}" for k in range(rows.X.shape[1])), TARGET])
        for x, y in zip(rows.X.tolist(), rows.y.tolist(), strict=True):
            writer.writerow(
                [
                    *("" if value != value else repr(value) for value in x),
                    classes[int(y)] if classes else repr(y),
                ]
            )
