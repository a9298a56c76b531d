"""Vertical federated learning experiments, which partition a dataset's columns among the peers
instead of its rows.

The first peer also holds the labels. It predicts the test rows with the other peers, and then alone
as a baseline.
"""

from __future__ import annotations

import csv
import tempfile
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final

import numpy as np
from numpy.typing import NDArray

from peer.core.vertical.stored_state import TableSettings, VerticalTerms
from peer.learning.errors import DataError
from protocol.vertical import MAX_PARTIES, MAX_ROWS, MODELS

from ..baselines.built_in import score_constant_answer, score_pooled_baseline
from ..datasets import Dataset, concatenate_rows
from ..reporting.results import HOLDS, CellResult, PeerScore
from ..scenario import Cell, ScenarioError, Split, derive_rng, partition_dataset
from ..sim.host import START
from ..sim.vertical import VerticalSimulation

MISSING_FRACTION: Final = 0.05
"""The fraction of the training rows that each peer lacks, so that the tables have to be aligned."""


def run_vertical_cell(cell: Cell, seed: int, on: str) -> CellResult:
    """Simulate one vertical federated learning experiment, and return its result, which has no
    event trace.

    Raises ScenarioError if the configuration is unsupported or training fails.
    """
    _check_settings(cell, on)
    dataset = partition_dataset(cell, seed).dataset
    names = ["lead", *(f"partner-{number}" for number in range(1, cell.peers.count or 0))]
    with tempfile.TemporaryDirectory() as folder:
        tables, test = _write_tables(Path(folder), dataset, names, seed)
        simulation = VerticalSimulation(Path(folder), names, seed)
        try:
            simulation.propose(tables, model=cell.protocol.model, alpha=cell.protocol.alpha)
        except DataError as error:
            raise ScenarioError(error.sentence) from None
        status = simulation.train(VerticalTerms(f"{MAX_ROWS}/day", disclose_values=True))
        if status["state"] != "ready":
            raise ScenarioError(status["why"], status["next"])
        seconds = round(simulation.now - START, 3)
        sent = [party.bytes_sent for party in simulation.parties]
        joint = _score(simulation, dataset, test)
        for partner in simulation.partners:
            simulation.command(partner, "leave", erase=False)
        alone = _score(simulation, dataset, test)
    rows = status["report"]["matched_rows"]
    partners = [
        PeerScore(name, rows, 0, size, None, None)
        for name, size in zip(names[1:], sent[1:], strict=True)
    ]
    metric = "accuracy" if dataset.task.is_classification else "r2"
    return CellResult(
        cell=cell.name,
        axes=dict(cell.axes),
        seed=seed,
        on=on,
        metric=metric,
        peers=(PeerScore(names[0], rows, 0, sent[0], joint, alone), *partners),
        baselines={
            "alone": alone,
            "pooled": score_pooled_baseline(Split(dataset, (dataset.train,))),
        },
        courses={},
        verdicts={"total": HOLDS},
        findings={},
        samples=((0.0, 0, 0, 0, alone), (seconds, 0, 0, sent[0], joint)),
        constant_score=score_constant_answer(metric, [dataset.test]),
    )


def _check_settings(cell: Cell, on: str) -> None:
    """Raise ScenarioError if a vertical learning experiment has an unsupported model, peer count or
    setting, such as churn or faults.
    """
    if not 2 <= (cell.peers.count or 0) <= MAX_PARTIES or cell.protocol.model not in set(MODELS) - {
        "pca"
    }:
        raise ScenarioError(
            f"A vertical partition needs 2 to {MAX_PARTIES} peers and the model lda, ridge or ridge-classifier."
        )
    is_plain = (
        all(table == type(table)() for table in (cell.network, cell.churn, cell.attack))
        and cell.peers == type(cell.peers)(count=cell.peers.count)
        and cell.protocol
        == type(cell.protocol)(model=cell.protocol.model, alpha=cell.protocol.alpha)
    )
    if on != "sim" or cell.faults or not is_plain:
        raise ScenarioError(
            "A vertical partition runs only in the simulator, and takes only [data], the peer count, the model and alpha."
        )


def _write_tables(
    folder: Path, dataset: Dataset, names: Sequence[str], seed: int
) -> tuple[list[TableSettings], str]:
    """Split a dataset's columns among the peers and write one shuffled CSV file for each.

    Return the settings for reading these files, and the path of the label holder's test file. The
    other peers' files also include their columns of the test rows.
    """
    rows, random = concatenate_rows([dataset.train, dataset.test]), derive_rng(seed, "deal")
    train, test = np.split(np.arange(len(rows)), [len(dataset.train)])
    shares = np.array_split(np.arange(rows.X.shape[1]), len(names))

    def write(name: str, indices: NDArray[Any], party: int) -> str:
        with (folder / f"{name}.csv").open("w", newline="", encoding="utf-8") as file:
            writer = csv.writer(file)
            writer.writerow(
                ["id", *(f"x{column}" for column in shares[party]), *([] if party else ["y"])]
            )
            writer.writerows(
                [
                    f"r{row}",
                    *rows.X[row, shares[party]].tolist(),
                    *([] if party else [rows.y[row].item()]),
                ]
                for row in indices
            )
        return str(file.name)

    tables = []
    for party, name in enumerate(names):
        held = random.permutation(train)[round(MISSING_FRACTION * len(train)) :]
        tables.append(
            TableSettings(
                write(name, np.append(held, test) if party else held, party),
                "id",
                target=None if party else "y",
            )
        )
    return tables, write("test", test, 0)


def _score(simulation: VerticalSimulation, dataset: Dataset, source: str) -> float:
    outputs, expected = simulation.predict(source).arrays["outputs"], dataset.test.y
    if classes := simulation.lead.task.table.classes:
        return float((np.array(classes, float)[outputs.argmax(axis=1)] == expected).mean())
    return float(1 - np.square(outputs[:, 0] - expected).mean() / expected.var())
