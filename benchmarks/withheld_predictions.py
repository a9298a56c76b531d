"""Count the sound rows that get no prediction, and the planted errors that get none.

    python -m benchmarks.withheld_predictions FOLDER [--tuning]

This needs the extra `bench`, and uses the logs that `data_warnings/public_files.py` lists in
FOLDER. Each device trains the default model on the first part of its file, and predicts the rest:
once with the joint model, and once with its own. A log is predicted in time order, in batches of 24
rows, after each of three lengths of training.
"""

from __future__ import annotations

import argparse
import sys
import tempfile
from collections import Counter, defaultdict
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final

import numpy as np

from peer.learning.errors import DataError
from peer.learning.fitted_models import Model
from peer.learning.input_limits import (
    InputLimits,
    LimitCheck,
    find_input_limits,
    summarize_own_values,
)
from peer.learning.models import fit
from peer.learning.stats.sufficient_statistics import Floats
from peer.tabular.encoding.encoders import add_conventions
from peer.tabular.loader import encode_for_prediction, open_to_predict
from peer.tabular.refused_rows import RefusedRows
from peer.worker.jobs import fit_local_model

from .data_warnings.doubts import Devices, aggregate, list_classes
from .data_warnings.public_files import Network, list_held_out_networks, list_tuning_networks

TABLE_SHARES: Final = (0.7,)
LOG_SHARES: Final = (0.25, 0.5, 0.75)
"""The shares of a file on which its device trains."""

BATCH_ROWS: Final = 24
WRONG_FACTORS: Final = (1000.0, 0.001)


def count_network(network: Network, share: float, folder: Path) -> Counter[str]:
    """Return the counts of one network whose devices train on `share` of their rows."""
    cuts = [int(share * len(frame)) for frame in network.frames]
    devices = Devices(network.frames[0][: cuts[0]], list_classes(network.frames), folder)
    task = devices.task
    for device, frame in enumerate(network.frames):
        devices.read(device, frame[: cuts[device]])
    trains = [split.train for split in devices.splits.values()]
    pooled = aggregate(task, trains)
    joint = fit(task, pooled["statistics"], pooled.get("weights"))
    counts: Counter[str] = Counter()
    for frame, cut, train in zip(network.frames, cuts, trains, strict=True):
        refused = RefusedRows()
        X = _read_new_rows(joint, train.conventions, frame[cut:], folder, refused)
        counts["rows"] += len(X)
        counts["empty or unreadable"] += len(refused.lines)
        if refused.error is not None:
            print(
                f"{network.name}: {len(refused.lines)}; {refused.error.sentence}", file=sys.stderr
            )
        own = summarize_own_values(task, train)
        batch_rows = BATCH_ROWS if network.is_growing else len(X)
        for name, model in (("joint", joint), ("alone", fit_local_model(task, train))):
            limits = find_input_limits(model, own)
            reasons = _find_withheld(model, limits, X, batch_rows)
            counts[name] += len(reasons)
            if reasons:
                print(f"{network.name}, {name}: {len(reasons)}; {reasons[0]}", file=sys.stderr)
        counts += _count_wrong_units(joint, find_input_limits(joint, own), X)
    return counts


def _read_new_rows(
    model: Model, conventions: Any, frame: Any, folder: Path, refused: RefusedRows
) -> Floats:
    path = folder / "new.csv"
    frame.to_csv(path, index=False)
    mapping = add_conventions({}, conventions, model)
    table = open_to_predict(model.task, str(path), mapping)
    return encode_for_prediction(model.task, table, mapping, model.words(), refused)[0]


def _find_withheld(model: Model, limits: InputLimits, X: Floats, batch_rows: int) -> list[str]:
    """Return the reason for each row that gets no prediction, if each batch is a file."""
    reasons = {}
    for start in range(0, len(X), batch_rows):
        for objection in LimitCheck(model.task, limits).inspect(X[start : start + batch_rows]):
            reasons |= dict.fromkeys((start + objection.rows).tolist(), objection.problem)
    return list(reasons.values())


def _count_wrong_units(model: Model, limits: InputLimits, X: Floats) -> Counter[str]:
    """Scale each column with many values in turn, and count the rows that get no prediction."""
    counts: Counter[str] = Counter()
    for index, column in enumerate(model.task.columns):
        if column.source is not None or len(np.unique(X[:, index])) < 10:
            continue
        for factor in WRONG_FACTORS:
            scaled = X.copy()
            scaled[:, index] *= factor
            counts[f"× {factor:g}"] += len(_find_withheld(model, limits, scaled, len(X)))
        counts["scaled rows"] += int((~np.isnan(X[:, index])).sum())
    return counts


def list_trials(logs: Path, is_tuning: bool) -> Iterator[tuple[Network, float]]:
    networks = list_tuning_networks(logs) if is_tuning else list_held_out_networks(logs)
    for network in networks:
        for share in LOG_SHARES if network.is_growing else TABLE_SHARES:
            yield network, share


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("logs", type=Path, metavar="FOLDER")
    parser.add_argument("--tuning", action="store_true", help="use the tables of the tuning")
    arguments = parser.parse_args()
    totals: dict[str, Counter[str]] = defaultdict(Counter)
    with tempfile.TemporaryDirectory() as folder:
        for network, share in list_trials(arguments.logs, arguments.tuning):
            try:
                totals[network.group] += count_network(network, share, Path(folder))
                totals[network.group]["networks"] += 1
            except DataError:  # A device's first rows may not fit the author's task.
                totals[network.group]["unusable"] += 1
    for group, counts in totals.items():
        print(f"{group}: {dict(counts)}")


if __name__ == "__main__":
    main()
