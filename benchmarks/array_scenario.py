"""Compare a scenario on arrays with a plain PyTorch loop that does the same steps and scoring.

python -m benchmarks.array_scenario [PAIRS]

Sixteen peers on a ring train a small CNN with D-PSGD on 50,000 random pictures of 3 × 32 × 32
bytes. Each round is one epoch, after which every peer is scored on 10,000 test pictures. Each side
is a whole process with one thread, so its figures include the imports and reading the file.
"""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory

import numpy as np

N_PEERS = 16
N_ROUNDS = 2
BATCH_ROWS = 32
SCORED_ROWS = 256


def build():
    from torch import nn

    first = [nn.Conv2d(3, 6, 5), nn.ReLU(), nn.MaxPool2d(2)]
    second = [nn.Conv2d(6, 16, 5), nn.ReLU(), nn.MaxPool2d(2)]
    head = [nn.Flatten(), nn.Linear(400, 120), nn.ReLU(), nn.Linear(120, 10)]
    return nn.Sequential(*first, *second, *head)


def train(model, X, y):
    import torch

    optimizer = torch.optim.SGD(model.parameters(), 0.05)
    for batch in torch.randperm(len(y)).split(BATCH_ROWS):
        optimizer.zero_grad()
        torch.nn.functional.cross_entropy(model(X[batch] / 255), y[batch]).backward()
        optimizer.step()


def score(model, X, y):
    batches = zip(X.split(SCORED_ROWS), y.split(SCORED_ROWS), strict=True)
    return sum(int((model(x / 255).argmax(1) == labels).sum()) for x, labels in batches) / len(y)


def average(own, received):
    return np.mean([each.weights for each in [own, *received]], axis=0)


def run_scenario(path: Path) -> None:
    from chinwag import Scenario

    with TemporaryDirectory() as folder:
        Scenario(
            seeds=[1],
            baselines=[],
            data={"source": path},
            peers={"count": N_PEERS, "topology": "ring"},
            model={"build": build, "train": train, "score": score},
            algorithm={"merge": average, "rounds": N_ROUNDS},
            stop={"sample_every_s": 1.5},
        ).run(folder)


def run_plain_loop(path: Path) -> None:
    import torch
    from torch.nn.utils import parameters_to_vector, vector_to_parameters

    arrays = {name: torch.from_numpy(array) for name, array in np.load(path).items()}
    shares = zip(arrays["x_train"].chunk(N_PEERS), arrays["y_train"].chunk(N_PEERS), strict=True)
    peers = [(build(), X, y) for X, y in shares]
    for _ in range(N_ROUNDS):
        for model, X, y in peers:
            train(model, X, y)
        with torch.no_grad():
            weights = torch.stack([parameters_to_vector(peer[0].parameters()) for peer in peers])
            mixed = (weights + weights.roll(1, 0) + weights.roll(-1, 0)) / 3
            for (model, _, _), row in zip(peers, mixed, strict=True):
                vector_to_parameters(row, model.parameters())
                score(model, arrays["x_test"], arrays["y_test"])


def measure(side: str, path: Path) -> tuple[float, float]:
    """Return the CPU seconds and the peak memory in MB of one side."""
    command = [sys.executable, "-m", "benchmarks.array_scenario", side, str(path)]
    with subprocess.Popen(command, env=os.environ | {"OMP_NUM_THREADS": "1"}) as process:
        _, status, usage = os.wait4(process.pid, 0)
    if status:
        raise SystemExit(f"{side} failed")
    return usage.ru_utime + usage.ru_stime, usage.ru_maxrss * 1024 / 1e6


def write_pictures(path: Path) -> None:
    rng = np.random.default_rng(1)
    arrays = {}
    for part, count in (("train", 50_000), ("test", 10_000)):
        arrays[f"x_{part}"] = rng.integers(0, 256, (count, 3, 32, 32), np.uint8)
        arrays[f"y_{part}"] = rng.integers(0, 10, count)
    np.savez(path, **arrays)


def compare(n_pairs: int) -> None:
    with TemporaryDirectory() as folder:
        path = Path(folder) / "pictures.npz"
        write_pictures(path)
        runs = [{side: measure(side, path) for side in SIDES} for _ in range(n_pairs)]
    for side in SIDES:
        cpu_s, peak_mb = map(median, zip(*(run[side] for run in runs), strict=True))
        print(f"| {side} | {cpu_s:.1f} | {peak_mb:.0f} |")


SIDES = {"loop": run_plain_loop, "scenario": run_scenario}

if __name__ == "__main__":
    if len(sys.argv) == 3:
        SIDES[sys.argv[1]](Path(sys.argv[2]))
    else:
        compare(int(sys.argv[1]) if len(sys.argv) > 1 else 3)
