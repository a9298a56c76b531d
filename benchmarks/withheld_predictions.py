"""Count the sound rows that get no prediction, and the planted errors that get none.

    python -m benchmarks.withheld_predictions FOLDER [--tuning] [--unseen-sites]

This needs the extra `bench`, and uses the logs that `data_warnings/public_files.py` lists in
FOLDER. Each device trains the default model on the first part of its file, and predicts the rest:
once with the joint model, and once with its own. A log is predicted in time order, in batches of 24
rows, after each of three lengths of training. In the group "unseen sites", half of a table's sites
train, and the first of them predicts the rows of the others. `--unseen-sites` runs only that group.
"""

from __future__ import annotations

import argparse
import sys
import tempfile
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import Any, Final

import numpy as np

from peer.learning.encoded_dataset import InputConventions, Rows
from peer.learning.errors import DataError
from peer.learning.fitted_models import Model
from peer.learning.input_limits import summarize_own_values
from peer.learning.models import fit
from peer.learning.stats.sufficient_statistics import Floats
from peer.tabular.loader import open_to_predict
from peer.tabular.refused_rows import RefusedRows
from peer.worker.jobs import fit_local_model
from peer.worker.predictor import PredictionRun, Predictor

from .data_warnings.doubts import Devices, aggregate, list_classes
from .data_warnings.public_files import Network, list_held_out_networks, list_tuning_networks
from .default_model.site_tables import list_site_tables

TABLE_SHARES: Final = (0.7,)
LOG_SHARES: Final = (0.25, 0.5, 0.75)
"""The shares of a file on which its device trains."""

BATCH_ROWS: Final = 24
WRONG_FACTORS: Final = (1000.0, 0.001)


def count_network(network: Network, share: float, folder: Path) -> Counter[str]:
    """Return the counts of one network whose devices train on `share` of their rows."""
    cuts = [int(share * len(frame)) for frame in network.frames]
    frames = [frame[:cut] for frame, cut in zip(network.frames, cuts, strict=True)]
    joint, trains = _train(frames, list_classes(network.frames), folder)
    counts: Counter[str] = Counter()
    for frame, cut, train in zip(network.frames, cuts, trains, strict=True):
        counts += _count_rows(network, joint, train, frame[cut:], folder)
    return counts


def count_unseen_sites(network: Network, folder: Path) -> Counter[str]:
    """Return the counts of the sites that a model of the larger half has never seen."""
    n_seen = max(2, len(network.frames) // 2)
    joint, trains = _train(network.frames[:n_seen], list_classes(network.frames), folder)
    counts: Counter[str] = Counter()
    for frame in network.frames[n_seen:]:
        counts += _count_rows(network, joint, trains[0], frame, folder)
    return counts


def _train(frames: Sequence[Any], classes: Sequence[str], folder: Path) -> tuple[Model, list[Rows]]:
    devices = Devices(frames[0], classes, folder)
    for device, frame in enumerate(frames):
        devices.read(device, frame)
    trains = [split.train for split in devices.splits.values()]
    pooled = aggregate(devices.task, trains)
    return fit(devices.task, pooled["statistics"], pooled.get("weights")), trains


def _count_rows(
    network: Network, joint: Model, train: Rows, frame: Any, folder: Path
) -> Counter[str]:
    """Count the verdicts on new rows at the device that has the rows `train`."""
    conventions = train.conventions or InputConventions({}, {})
    conventions = conventions._replace(own_values=summarize_own_values(joint.task, train))
    predictor = Predictor.build([joint], conventions)
    path = folder / "new.csv"
    frame.to_csv(path, index=False)
    run = PredictionRun(predictor, RefusedRows())
    reader = run.open(open_to_predict(joint.task, str(path), predictor.mapping))
    X = np.concatenate([features for _, features in reader.encode_blocks()])
    counts = Counter({"rows": len(X), "refused by the reader": len(run.refused.lines)})
    _report(network.name, run.refused)
    batch_rows = BATCH_ROWS if network.is_growing else len(X)
    alone = Predictor.build([fit_local_model(joint.task, train)], conventions)
    for name, each in (("joint", predictor), ("alone", alone)):
        refused = _judge(each, X, batch_rows)
        counts[name] += len(refused.lines)
        counts[f"{name}, answered beyond the limits"] += len(refused.distant_lines)
        _report(f"{network.name}, {name}", refused)
    return counts + _count_wrong_units(predictor, X)


def _report(subject: str, refused: RefusedRows) -> None:
    if refused.error is not None:
        print(f"{subject}: {len(refused.lines)}; {refused.error.sentence}", file=sys.stderr)


def _judge(predictor: Predictor, X: Floats, batch_rows: int) -> RefusedRows:
    """Return the verdicts on the rows, if each batch is a file."""
    refused = RefusedRows()
    for start in range(0, len(X), batch_rows):
        batch = X[start : start + batch_rows]
        PredictionRun(predictor, refused).judge(range(start, start + len(batch)), batch)
    return refused


def _count_wrong_units(predictor: Predictor, X: Floats) -> Counter[str]:
    """Scale each column with many values in turn, and count the rows that get no prediction."""
    counts: Counter[str] = Counter()
    for index, column in enumerate(predictor.task.columns):
        if column.source is not None or len(np.unique(X[:, index])) < 10:
            continue
        for factor in WRONG_FACTORS:
            scaled = X.copy()
            scaled[:, index] *= factor
            counts[f"× {factor:g}"] += len(_judge(predictor, scaled, len(X)).lines)
        counts["scaled rows"] += int((~np.isnan(X[:, index])).sum())
    return counts


def list_site_networks() -> Iterator[Network]:
    """Yield the tables that name their own sites, with the largest site first."""
    for table in list_site_tables():
        frame, sites = table.load()
        frame = frame.drop(columns="rownames", errors="ignore").dropna(subset=table.target)
        frame = frame.rename(columns={table.target: "y"})
        frames = [frame[frame[table.site] == site].drop(columns=table.site) for site in sites]
        yield Network("unseen sites", table.name, frames)


def list_trials(
    logs: Path, *, is_tuning: bool, only_unseen: bool
) -> Iterator[tuple[str, Callable[[Path], Counter[str]]]]:
    """Yield each trial's group, and the function that runs it in a folder."""
    networks = list_tuning_networks(logs) if is_tuning else list_held_out_networks(logs)
    for network in () if only_unseen else networks:
        for share in LOG_SHARES if network.is_growing else TABLE_SHARES:
            yield network.group, partial(count_network, network, share)
    for network in () if is_tuning else list_site_networks():
        yield network.group, partial(count_unseen_sites, network)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("logs", type=Path, metavar="FOLDER")
    parser.add_argument("--tuning", action="store_true", help="use the tables of the tuning")
    parser.add_argument("--unseen-sites", action="store_true", help="run only that group")
    arguments = parser.parse_args()
    trials = list_trials(
        arguments.logs, is_tuning=arguments.tuning, only_unseen=arguments.unseen_sites
    )
    totals: dict[str, Counter[str]] = defaultdict(Counter)
    with tempfile.TemporaryDirectory() as folder:
        for group, run in trials:
            try:
                totals[group] += run(Path(folder))
                totals[group]["networks"] += 1
            except DataError:  # A device's first rows may not fit the author's task.
                totals[group]["unusable"] += 1
    for group, counts in totals.items():
        print(f"{group}: {dict(counts)}")


if __name__ == "__main__":
    main()
