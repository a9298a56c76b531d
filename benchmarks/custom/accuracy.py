"""The test accuracy of the example CNN on real daemons, with Dirichlet(0.1) label skew. Each
device's script is a thread here.
"""

from __future__ import annotations

import os
import time
from concurrent.futures import ThreadPoolExecutor

import numpy as np

import chinwag
from chinwag.custom_models.local_test_network import accept_offers, start_local_peers
from peer.local_api.api_client import Control

from ..table import Row

ROUNDS = 40
SEEDS = range(int(os.environ.get("SEEDS", "3")))


def measure_optimizers() -> list[Row]:
    with start_local_peers(8) as peers:
        fedavg = train_together(peers, "fedavg", bits=16, optimizer="fedavg")
        damped = train_together(peers, "damped-momentum", bits=16, optimizer="damped-momentum")
    pooled = np.mean([train_pooled(seed) for seed in SEEDS])
    reached = next(
        (str(number) for number, value in enumerate(damped) if value >= fedavg.max()), "never"
    )
    return [
        Row(
            f"CNN, 8 devices, {ROUNDS} rounds: pooled, damped momentum, FedAvg",
            f"{pooled:.3f}, {damped[-1]:.3f}, {fedavg[-1]:.3f}",
            "within 0.02",
        ),
        Row(
            f"rounds to FedAvg's best accuracy of {fedavg.max():.3f}: damped momentum, FedAvg",
            f"{reached}, {fedavg.argmax()}",
            "half",
        ),
    ]


def measure_attacks() -> list[Row]:
    with start_local_peers(10) as peers:
        rows = [
            Row(
                "CNN, 10 devices, FedAvg, no attack",
                f"{train_together(peers, 'fedavg', optimizer='fedavg')[-1]:.3f}",
            )
        ]
        for attack in ("no attack", "sign flip", "noise", "label flip"):
            goal = "within 0.015 of FedAvg" if attack == "no attack" else "within 0.04 of no attack"
            rows.append(
                Row(
                    f"robust, {attack}",
                    f"{train_together(peers, attack, protocol='robust')[-1]:.3f}",
                    goal,
                )
            )
    return rows


def train_together(peers, variant: str, **settings) -> np.ndarray:
    """Train the example CNN on all `peers`, and return the first device's test accuracy per round,
    averaged over the seeds.

    If `variant` names a poisoning attack, the last device carries it out.
    """
    import torch

    from examples.digits_cnn import build_model

    curves = []
    for seed in SEEDS:
        torch.manual_seed(seed)
        models = [build_model() for _ in peers]
        with ThreadPoolExecutor(len(peers)) as pool:
            scripts = [
                pool.submit(run_script, peers, index, model, seed, variant, settings)
                for index, model in enumerate(models)
            ]
            for peer in peers:
                while not scripts[0].done() and f"{variant} {seed}" not in accept_offers(
                    Control.of(peer.home)
                ):
                    time.sleep(0.1)
            results = [script.result() for script in scripts]
        curves.append(results[0])
    return np.mean(curves, axis=0)


def run_script(peers, index: int, model, seed: int, variant: str, settings) -> list[float]:
    import torch

    from examples.digits_cnn import build_loader, load_images, measure_accuracy, train

    (images, labels), test = load_images(index, len(peers), seed)
    attack, curve = variant if index == len(peers) - 1 else None, []
    options = {
        "home": peers[index].home,
        "create": index == 0,
        "min_devices": len(peers),
        "verbose": False,
        "timeout": 120,
    }
    with chinwag.participate(f"{variant} {seed}", model, **options, **settings) as run:
        for current in run.rounds(ROUNDS):
            curve += [measure_accuracy(model, *test)] if index == 0 else []
            train(model, build_loader(images, 9 - labels if attack == "label flip" else labels))
            for weights in model.state_dict().values() if attack in ("sign flip", "noise") else ():
                if attack == "sign flip":
                    weights.copy_(-3 * weights)
                else:
                    weights.copy_(10 * weights.std() * torch.randn_like(weights))
            current.submit(examples=len(labels))
    return [*curve, measure_accuracy(model, *test)]


def train_pooled(seed: int) -> float:
    import torch

    from examples.digits_cnn import build_loader, build_model, load_images, measure_accuracy, train

    torch.manual_seed(seed)
    model, (training, test) = build_model(), load_images(0, 1, seed)
    for _ in range(ROUNDS):
        train(model, build_loader(*training))
    return measure_accuracy(model, *test)
