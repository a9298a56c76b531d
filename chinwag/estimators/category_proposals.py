"""Extension of an existing federated task with the class labels and categories found in a user's
data frame.
"""

from __future__ import annotations

import csv
import sys
import tempfile
import time
from pathlib import Path
from typing import Any, Final

from chinwag.dataframe_encoding import _to_strings
from chinwag.estimators.backend_interface import NetworkUnavailable
from peer.client import routes
from peer.client.proposals import ProposalQuery, find_proposal, select_proposed
from peer.client.task_lookup import fetch_task, load_saved_task
from peer.core.tasks.owner_decision import OwnerDecision
from peer.local_api.api_client import Control
from protocol.cards.task_revisions import accepts_proposals

STORE_TIMEOUT_S: Final = 30.0
"""Seconds to wait for the daemon to save the extended task."""


def propose_frame_values(home: Path, name: str, X: Any, y: Any) -> None:
    """Add the class labels of y and the frequent categories of X to a task's shared definition, and
    print those that were new.

    A rare label is never added, because it could identify a person. Nothing is added if the owner
    has already accepted the task, because they may have chosen to keep these values private. Raises
    ControlError if the daemon is unreachable or refuses.
    """
    task_id, task, saved = load_saved_task(home, name)
    if not accepts_proposals(task) or saved.tasks[task_id].decision != OwnerDecision.OFFERED:
        return
    if set(map(str, getattr(X, "columns", ()))) != {column.origin for column in task.columns}:
        return  # X is already encoded, or the fit is about to reject it.
    columns = {str(column): _to_strings(X[column]) for column in X.columns}
    if task.has_target:
        columns[task.target.name] = (
            _to_strings(y) if y is not None and getattr(y, "ndim", 1) == 1 else []
        )
    if {len(cells) for cells in columns.values()} != {len(X)}:
        return  # The estimator's input validation handles this.
    control = Control.of(home)
    card = fetch_task(control, task_id.hex())
    with tempfile.TemporaryDirectory(dir=home) as folder:
        path = Path(folder, "frame.csv").absolute()
        with path.open("w", newline="", encoding="utf-8") as file:
            csv.writer(file).writerows([list(columns), *zip(*columns.values(), strict=True)])
        proposal = find_proposal(control, card, ProposalQuery(str(path), {}, caller="accept"))
    proposed = select_proposed(proposal)
    if proposed is not None:
        routes.PROPOSE_VALUES.call(control, card.id, body=proposed)
        added = {task.target.name: proposal.classes, **proposal.categories}
        listing = "; ".join(
            f"{column}: {', '.join(text or '(missing)' for text in texts)}"
            for column, texts in added.items()
            if texts
        )
        sys.stderr.write(
            f"Added to the card of {task.name}, where every member sees it: {listing}\n"
        )
        _wait_until_saved(home, control, task_id.hex())


def _wait_until_saved(home: Path, control: Control, task_id: str) -> None:
    """Wait until the daemon has saved the task's newest definition to its database. Raises
    NetworkUnavailable on timeout.
    """
    deadline = time.monotonic() + STORE_TIMEOUT_S
    while load_saved_task(home, task_id)[0].hex() != fetch_task(control, task_id).id:
        if time.monotonic() > deadline:
            raise NetworkUnavailable("The daemon has not saved the extended task.")
        time.sleep(0.05)
