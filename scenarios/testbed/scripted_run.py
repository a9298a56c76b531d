"""A run of the user's own model on real daemons, each of which gets a training script.

The task has the simulator's settings and tensor. A sample reads each daemon's checkpoint, and is
scored in this process, in a thread that does not delay the scheduled faults.
"""

from __future__ import annotations

import hashlib
import os
import subprocess
import sys
import time
from collections.abc import Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from dataclasses import asdict, replace
from pathlib import Path

import numpy as np

from peer.client import subprocesses
from peer.client.model_adapters import ModelAdapter
from peer.daemon.trainer import ONE_THREAD
from peer.home.config import TaskTable
from peer.home.model_checkpoints import read_checkpoint
from peer.learning.encoded_dataset import Rows
from peer.text.errors import ControlError
from protocol.custom_models.task_builder import TaskSettings

from ..cells import ScenarioError
from ..experiments.local_training import Array, LocalTraining
from ..experiments.peer_scores import PeerScorer
from ..experiments.user_code import CODE_HINT
from ..lan import Lan
from ..reporting.results import HOLDS
from ..sim.inputs_and_results import Outcome, Sample, World
from ..sim.peer_measurements import measure_spread
from . import script_jobs
from .api_proxy import DeviceControl
from .devices import ProcessHost
from .runner import POLL_INTERVAL_S, TASK, DaemonRun
from .script_jobs import TENSOR_NAME, ScriptJob, write_input


class ScriptedRun(DaemonRun):
    """Runs `job` under one of Chinwag's round protocols. A round counts as one exchange."""

    def __init__(
        self,
        job: ScriptJob,
        settings: TaskSettings,
        training: LocalTraining,
        world: World,
        folder: Path,
        hosts: Sequence[ProcessHost],
        lan: Lan | None,
    ) -> None:
        super().__init__(world, folder, hosts, lan)
        self._job = job
        self._settings = settings
        self._initial = training.initial.astype(np.float32)
        self._scorer = PeerScorer(training)
        self._scoring = ThreadPoolExecutor(1)
        self._pending: list[Future[Sample]] = []
        self._scripts: list[subprocess.Popen[bytes]] = []
        self._divergences: dict[int, str] = {}

    def close(self) -> None:
        self._scoring.shutdown(cancel_futures=True)
        for script in self._scripts:
            script.kill()
            script.communicate()
        super().close()

    def collect_outcome(self, seed: int) -> Outcome:
        self.samples = [sample.result() for sample in self._pending]
        return replace(super().collect_outcome(seed), weights=self._scorer.weights)

    # Hooks of the run

    @property
    def _is_secure(self) -> bool:
        return self._settings["protocol"] == "synchronous"

    def _provision(self) -> None:
        super()._provision()
        write_input(self.folder / script_jobs.JOB_FILE, self._job)
        # The user's functions may come from any module that this process can import.
        search_path = os.pathsep.join(map(os.path.abspath, sys.path))
        environment = subprocesses.environment(PYTHONPATH=search_path, **ONE_THREAD)
        for k, device in enumerate(self.devices):
            folder = device.home.parent
            command = subprocesses.command_line(script_jobs.SCRIPT_MODULE, str(folder), str(k))
            with (folder / script_jobs.LOG_FILE).open("wb") as log:
                script = device.host.popen(
                    command, env=environment, stdin=subprocess.PIPE, stdout=log, stderr=log
                )
            self._scripts.append(script)
        # Importing a framework takes seconds, which must not count as training.
        for device in self.devices:
            while not (device.home.parent / script_jobs.READY_FILE).exists():
                self._check_scripts()
                time.sleep(POLL_INTERVAL_S)

    def _provide_rows(self, k: int) -> dict[str, TaskTable]:
        rows = self.world.peers[k].rows
        assert rows is not None, "experiments have no relays"
        self._replace_rows(k, rows)
        return {}

    def _replace_rows(self, k: int, rows: Rows) -> None:
        write_input(self.devices[k].home.parent / script_jobs.ROWS_FILE, rows)

    def _create_task(self) -> str:
        adapter = ModelAdapter({TENSOR_NAME: self._initial})
        request = {
            "name": TASK,
            "tensors": [asdict(tensor) for tensor in adapter.shared],
            "settings": self._settings,
            "initial": hashlib.sha256(self._initial.data).hexdigest(),
            "frozen": adapter.hash_frozen().hex(),
        }
        task_id: str = self.clients[0].post("/custom-tasks?newest=true&exact=true", request)["id"]
        return task_id

    def _contribute(self, k: int, client: DeviceControl) -> None:
        client.post(f"/tasks/{self.task}/accept")
        stdin = self._scripts[k].stdin
        assert stdin is not None
        # `_check_scripts` reports a script that has ended.
        with suppress(OSError):
            os.write(stdin.fileno(), f"{self.task}\n".encode())

    def _measure_models(self, now: float, sent: Sequence[int]) -> None:
        self._check_scripts()
        at = round(now, 3)
        models = {}
        for k, plan in enumerate(self.world.peers):
            weights = self._read_weights(k)
            n_rounds = len(self.devices[k].read_events("round.completed"))
            self.statuses[k]["exchanges"] = n_rounds
            sample = Sample(at, k, n_rounds, sent[k], None)
            test = plan.test or self.world.test
            self._pending.append(
                self._scoring.submit(self._scorer.add_score, sample, weights, test)
            )
            if weights is not None:
                models[k] = weights.astype(np.float64)
        online = [k for k, device in enumerate(self.devices) if device.is_up]
        self.monitor.measurements.compare_models(at, models, online)
        if running := [models[k] for k in online if k in models]:
            self.monitor.spread.append((at, measure_spread(running)))

    def _has_enough_exchanges(self) -> bool:
        are_finished = all(
            k in self._divergences or device.read_events("run.finished")
            for k, device in enumerate(self.devices)
        )
        return are_finished or super()._has_enough_exchanges()

    def _finish(self) -> dict[str, str]:
        return {"custom finite": next(iter(self._divergences.values()), HOLDS)}

    # Internals

    def _read_weights(self, k: int) -> Array | None:
        """Return the current model of device `k`, or the stored one if it is offline."""
        if k in self._divergences:
            return None
        if self.devices[k].is_up:
            with suppress(ControlError):  # The daemon is starting, or lacks the task.
                self.clients[k].post(f"/tasks/{self.task}/checkpoint")
        checkpoint = read_checkpoint(self.devices[k].home, bytes.fromhex(self.task))
        return None if checkpoint is None else checkpoint.state[0].copy()

    def _check_scripts(self) -> None:
        """Note the scripts that have diverged. Raise `ScenarioError` if another has ended."""
        for k, script in enumerate(self._scripts):
            if script.poll() is None:
                continue
            name = self.world.peers[k].name
            folder = self.devices[k].home.parent
            if not (folder / script_jobs.FAILURE_FILE).exists():
                output = (folder / script_jobs.LOG_FILE).read_text("utf-8", "replace")
                message = (
                    f"The script of {name} exited with code {script.returncode}: {output[-1000:]}"
                )
                raise ScenarioError(message, "rerun with fewer peers, or with --on sim")
            failure = (folder / script_jobs.FAILURE_FILE).read_text("utf-8")
            if script.returncode != script_jobs.DIVERGED_EXIT:
                raise ScenarioError(failure, CODE_HINT)
            self._divergences[k] = f"{name} {failure}"
