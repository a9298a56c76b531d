"""The training script of one peer in a scenario on real daemons (`scenarios/testbed/`).

It takes the peer's folder and index as arguments. Each line on standard input names a task that the
daemon has accepted, and the script exits when that input closes.
"""

from __future__ import annotations

import os
import sys
import threading
import time
from functools import partial
from pathlib import Path
from queue import SimpleQueue

import numpy as np

from peer.text.errors import ControlError, Exit
from scenarios.cells import ScenarioError
from scenarios.experiments.local_training import LocalTraining, build_training, train_peer
from scenarios.experiments.user_code import load_functions
from scenarios.sim.trainer import SimulatedTrainer
from scenarios.testbed import script_jobs
from scenarios.testbed.script_jobs import TENSOR_NAME, ScriptJob, read_input

from .training_loop import participate


class PeerScript:
    """Trains a scenario's model on one peer's rows, with the simulator's calls of its functions."""

    def __init__(self, job: ScriptJob, folder: Path, peer: int, training: LocalTraining) -> None:
        self._folder = folder
        self._peer = peer
        self._turn_s = job.turns_s[peer]
        self._training = training
        self._trainer = SimulatedTrainer(job.dataset.task, None, job.dataset.test, 0.0)
        self._rows_version: tuple[int, int] | None = None

    def take_part(self, task_id: str) -> None:
        """Train until the task ends or the owner leaves it."""
        model = {TENSOR_NAME: self._training.initial.astype(np.float32)}
        home = self._folder / "home"
        try:
            with participate(task_id, model, home=home, create=False, verbose=False) as run:
                for turn in run.rounds():
                    ends_at = time.monotonic() + self._turn_s
                    n_rows = self._refresh_rows()
                    model[TENSOR_NAME][:] = train_peer(
                        self._training, self._trainer, self._peer, model[TENSOR_NAME], turn.number
                    )
                    time.sleep(max(ends_at - time.monotonic(), 0.0))
                    turn.submit(examples=n_rows)
        except ControlError as error:
            if error.exit != Exit.REFUSED:
                raise

    def _refresh_rows(self) -> int:
        """Read the peer's rows if a fault has replaced them, and return their number."""
        path = self._folder / script_jobs.ROWS_FILE
        status = path.stat()
        if (status.st_ino, status.st_mtime_ns) != self._rows_version:
            self._rows_version = (status.st_ino, status.st_mtime_ns)
            self._trainer.rows = read_input(path)
        return len(self._trainer.rows or ())


def _relay_tasks(tasks: SimpleQueue[str]) -> None:
    # Python aborts at its exit if a thread is reading from `sys.stdin` itself.
    with open(sys.stdin.fileno(), encoding="ascii", closefd=False) as lines:
        for line in lines:
            tasks.put(line.strip())
    os._exit(0)


def _run_script(folder: Path, peer: int) -> None:
    job: ScriptJob = read_input(folder.parent / script_jobs.JOB_FILE)
    try:
        with load_functions(job.cell, job.seed) as functions:
            n_peers = len(job.turns_s)
            create = partial(build_training, job.cell, job.dataset, job.seed, n_peers, functions)
            # PyTorch imports for seconds in its first training step, which no round should include.
            spare = create()
            spare.train(spare.initial, {peer: read_input(folder / script_jobs.ROWS_FILE)}, 1)
            del spare
            script = PeerScript(job, folder, peer, create())
            tasks: SimpleQueue[str] = SimpleQueue()
            threading.Thread(target=_relay_tasks, args=(tasks,), daemon=True).start()
            (folder / script_jobs.READY_FILE).touch()
            while True:
                script.take_part(tasks.get())
    except (FloatingPointError, ScenarioError) as error:
        (folder / script_jobs.FAILURE_FILE).write_text(str(error), "utf-8")
        sys.exit(script_jobs.DIVERGED_EXIT if isinstance(error, FloatingPointError) else 1)


if __name__ == "__main__":
    _run_script(Path(sys.argv[1]), int(sys.argv[2]))
