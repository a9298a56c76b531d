"""The worker job that reads part of a stored step of a replicated app, for a device that is
catching up.
"""

from __future__ import annotations

from pathlib import Path
from typing import Any

import numpy as np
from numpy.typing import NDArray

from ..core.jobs import ReadAppStep
from ..home.app_steps import locate_step


def read_step(job: ReadAppStep, task: bytes, home: str) -> dict[str, NDArray[Any]]:
    """Return the requested bytes as the array `window`, which is empty if the step is no longer
    stored.
    """
    try:
        with locate_step(Path(home), task, job.step).open("rb") as file:
            file.seek(job.offset)
            window = file.read(job.size)
    except OSError:
        window = b""
    return {"window": np.frombuffer(window, np.uint8)}
