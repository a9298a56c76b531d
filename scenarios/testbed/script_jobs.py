"""The files through which the testbed instructs the training script of one peer.

They are pickles, because a scenario's functions may exist only in memory. They stay in the run's
private temporary folder, and no daemon reads them.
"""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

import cloudpickle

from peer.client.file_replacement import replace_files

from ..cells import Cell
from ..datasets import Dataset

SCRIPT_MODULE: Final = "chinwag.custom_models.scenario_script"

JOB_FILE: Final = "job.pickle"
ROWS_FILE: Final = "rows.pickle"
"""The inputs of all scripts, and of one. The latter lies in its peer's folder, as do the next."""

READY_FILE: Final = "script.ready"
FAILURE_FILE: Final = "script.failure"
LOG_FILE: Final = "script.log"

DIVERGED_EXIT: Final = 3
"""The exit code of a script whose weights have diverged. The other peers then carry on."""

TENSOR_NAME: Final = "weights"
"""The task's only tensor, which holds the flat weights as in the simulator."""


@dataclass(frozen=True, slots=True)
class ScriptJob:
    """The experiment that a script trains. `turns_s` has the shortest round of each peer."""

    cell: Cell
    seed: int
    dataset: Dataset
    turns_s: tuple[float, ...]


def write_input(path: Path, value: object) -> None:
    replace_files({path: cloudpickle.dumps(value)})


def read_input(path: Path) -> Any:
    return cloudpickle.loads(path.read_bytes())
