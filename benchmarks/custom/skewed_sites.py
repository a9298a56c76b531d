"""The outer optimizers on three sites with disjoint classes of digits. The rounds are computed in
one process, without daemons.
"""

from __future__ import annotations

import os

import numpy as np
import torch
from sklearn.datasets import load_digits
from torch import nn
from torch.nn.utils import parameters_to_vector, vector_to_parameters

from peer.learning.custom_models.optimizers import apply_precise_step
from peer.learning.custom_models.weight_updates import Layout, encode_delta
from protocol.custom_models.messages import Progress
from protocol.custom_models.task_builder import draft_custom_task
from protocol.custom_models.task_definition import SharedTensor

from ..table import Row

SEEDS = range(int(os.environ.get("SEEDS", "10")))
TRAIN_ROWS = 480
FIRST_TEST_ROW = 1200


def measure() -> list[Row]:
    digits = load_digits()
    X = torch.tensor(digits.data / 16, dtype=torch.float32)
    y = torch.tensor(digits.target)
    rows = []
    for epochs, rounds, goal in (
        (5, 12, "within 0.03 of FedAvg"),
        (1, 40, "most of momentum's gain"),
    ):
        accuracies = {}
        for optimizer in ("damped-momentum", "fedavg", "momentum"):
            accuracies[optimizer] = np.array(
                [train(X, y, optimizer, epochs, rounds, seed) for seed in SEEDS]
            )
        means = ", ".join(f"{values.mean():.3f}" for values in accuracies.values())
        margins = accuracies["damped-momentum"] - accuracies["fedavg"]
        rows.append(
            Row(
                f"skewed sites, {rounds} rounds of {epochs} local epochs: default, FedAvg, momentum",
                means,
                goal,
            )
        )
        rows.append(
            Row(
                f"the default's smallest lead over FedAvg in {len(SEEDS)} seeds",
                f"{margins.min():+.3f}",
            )
        )
    return rows


def train(X, y, optimizer: str, epochs: int, rounds: int, seed: int) -> float:
    """Return the test accuracy after federated training."""
    torch.manual_seed(seed)
    model = nn.Sequential(
        nn.Linear(64, 32), nn.ReLU(), nn.Linear(32, 32), nn.ReLU(), nn.Linear(32, 10)
    )
    initial = parameters_to_vector(model.parameters()).detach().numpy()
    layout = Layout([SharedTensor("weights", "F32", initial.shape)])
    settings = draft_custom_task("skewed", layout.tensors, {"optimizer": optimizer}).training
    state = np.stack([initial, np.zeros_like(initial)])
    sites = [torch.arange(TRAIN_ROWS)[y[:TRAIN_ROWS] % 3 == site] for site in range(3)]
    for completed in range(rounds):
        mean = np.zeros_like(initial)
        for site in sites:
            vector_to_parameters(torch.tensor(state[0]), model.parameters())
            train_locally(model, X[site], y[site], epochs)
            trained = parameters_to_vector(model.parameters()).detach().numpy()
            mean += len(site) / TRAIN_ROWS * (trained - state[0])
        stopped = "rounds" if completed + 1 == rounds else None
        progress = Progress(completed + 1, bytes(32), (), stopped=stopped)
        delta = encode_delta(layout, mean, settings.bits)
        apply_precise_step(layout, settings, state, delta, progress)
    vector_to_parameters(torch.tensor(state[0]), model.parameters())
    predictions = model(X[FIRST_TEST_ROW:]).argmax(1)
    return (predictions == y[FIRST_TEST_ROW:]).float().mean().item()


def train_locally(model, X, y, epochs: int) -> None:
    optimizer = torch.optim.SGD(model.parameters(), 0.05, momentum=0.9)
    for _ in range(epochs):
        for batch in torch.randperm(len(y)).chunk(4):
            optimizer.zero_grad()
            nn.functional.cross_entropy(model(X[batch]), y[batch]).backward()
            optimizer.step()
