"""The class labels and categories of a data frame that a federated task lacks."""

from __future__ import annotations

import csv
import tempfile
from pathlib import Path
from typing import Any

from chinwag.dataframe_encoding import _to_strings
from peer.client.proposals import ProposalQuery, find_proposal, select_proposed
from peer.client.task_lookup import fetch_task, load_saved_task
from peer.core.tasks.owner_decision import OwnerDecision
from peer.local_api.api_client import Control
from protocol.cards.task_revisions import accepts_proposals


def find_frame_proposal(home: Path, name: str, X: Any, y: Any) -> dict[str, Any] | None:
    """Return the labels of y and the frequent categories of X that a task lacks, as the `proposal`
    of an acceptance, or None if there are none. This sends nothing to other devices.

    A rare label is never added, because it could identify a person. Nothing is added if the owner
    has already accepted the task, because they may have chosen to keep these values private. Raises
    ControlError if the daemon is unreachable or refuses.
    """
    task_id, task, saved = load_saved_task(home, name)
    if not accepts_proposals(task) or saved.tasks[task_id].decision != OwnerDecision.OFFERED:
        return None
    if set(map(str, getattr(X, "columns", ()))) != {column.origin for column in task.columns}:
        return None  # X is already encoded, or the fit is about to reject it.
    columns = {str(column): _to_strings(X[column]) for column in X.columns}
    if task.has_target:
        columns[task.target.name] = (
            _to_strings(y) if y is not None and getattr(y, "ndim", 1) == 1 else []
        )
    if {len(cells) for cells in columns.values()} != {len(X)}:
        return None  # The estimator's input validation handles this.
    control = Control.of(home)
    card = fetch_task(control, task_id.hex())
    with tempfile.TemporaryDirectory(dir=home) as folder:
        path = Path(folder, "frame.csv").absolute()
        with path.open("w", newline="", encoding="utf-8") as file:
            csv.writer(file).writerows([list(columns), *zip(*columns.values(), strict=True)])
        proposal = find_proposal(control, card, ProposalQuery(str(path), {}, caller="accept"))
    return select_proposed(proposal)
