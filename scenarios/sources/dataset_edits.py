"""Simulation of rows that are appended or corrected during a run.

Edits are derived backwards from each peer's full partition, so the final data matches that of the
baselines.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import replace
from typing import Final

import numpy as np

from peer.learning.encoded_dataset import Rows

from ..datasets import concatenate_rows
from ..sim.inputs_and_results import Fault, PeerPlan

EDIT_KINDS: Final = ("append", "correct")


def apply_script(
    plans: Sequence[PeerPlan], faults: Sequence[Fault]
) -> tuple[tuple[PeerPlan, ...], tuple[Fault, ...]]:
    """Convert a scenario's scheduled joins and data edits to simulator inputs, and return the
    updated peers and faults.

    Joins become peer start times, and edits become `rows_change` faults that carry the new rows.
    `faults` must be ordered by time.
    """
    peers, script = list(plans), []
    for fault in reversed(faults):
        if fault.kind not in ("join", *EDIT_KINDS):
            script.append(fault)
            continue
        for k in reversed(fault.peers):
            if fault.kind == "join":
                peers[k] = replace(peers[k], joins_at=fault.at)
            elif (rows := peers[k].rows) is not None:
                script.append(Fault(fault.at, "rows_change", (k,), rows=rows))
                peers[k] = replace(peers[k], rows=_undo_edit(fault, rows))
    return tuple(peers), tuple(reversed(script))


def schedule_growth(
    plans: Sequence[PeerPlan], initial: float, every_s: float, seconds: float
) -> tuple[tuple[PeerPlan, ...], tuple[Fault, ...]]:
    """Let each peer start with the fraction `initial` of its rows and append the rest evenly, every
    `every_s` seconds of the run.
    """
    steps = math.ceil(seconds / every_s) - 1
    peers = []
    faults = []
    for k, plan in enumerate(plans):
        rows = plan.rows
        if rows is None or steps == 0:
            peers.append(plan)
            continue
        first = max(round(initial * len(rows)), 1)
        peers.append(replace(plan, rows=rows.take(np.arange(first))))
        count = first
        for step in range(1, steps + 1):
            grown = first + (len(rows) - first) * step // steps
            if grown > count:
                count = grown
                faults.append(
                    Fault(step * every_s, "rows_change", (k,), rows=rows.take(np.arange(count)))
                )
    return tuple(peers), tuple(faults)


def append_bad_rows(
    plans: Sequence[PeerPlan], faults: Sequence[Fault], n_classes: int
) -> tuple[Fault, ...]:
    """Convert each `bad_rows` fault to a `rows_change` that appends copies of the peer's rows with
    wrong targets. They stay behind the rows of later edits.
    """
    own = {k: plan.rows for k, plan in enumerate(plans) if plan.rows is not None}
    bad: dict[int, list[Rows]] = {}
    script = []
    for fault in faults:
        if fault.kind != "bad_rows" and fault.rows is None:
            script.append(fault)
            continue
        for k in filter(own.__contains__, fault.peers):
            if fault.rows is None:
                bad.setdefault(k, []).append(_mislabel(own[k], fault.value or 0.0, n_classes))
            else:
                own[k] = fault.rows
            rows = concatenate_rows([own[k], *bad[k]]) if k in bad else own[k]
            script.append(Fault(fault.at, "rows_change", (k,), rows=rows))
    return tuple(script)


def _mislabel(rows: Rows, factor: float, n_classes: int) -> Rows:
    """Return `factor` times as many rows, each with the next class or a mirrored number."""
    copies = rows.take(np.arange(max(round(factor * len(rows)), 1)) % len(rows))
    if n_classes and rows.y.ndim == 1:
        return replace(copies, y=(copies.y + 1) % n_classes)
    return replace(copies, y=rows.y.min(axis=0) + rows.y.max(axis=0) - copies.y)


def _undo_edit(fault: Fault, rows: Rows) -> Rows:
    """Build the data that a simulated peer holds before a scheduled edit, given its `rows` after
    the edit.

    For an append, this drops the last rows. For a correction, it zeroes the features of the first
    rows to imitate wrong values.
    """
    assert fault.value is not None
    count = min(max(round(fault.value * len(rows)), 1), len(rows) - 1)
    if fault.kind == "append":
        return rows.take(np.arange(len(rows) - count))
    X = rows.X.copy()
    X[:count] = 0.0
    return replace(rows, X=X)
