"""The time to 90 % accuracy for a CNN of 5 MB on four devices with links of 20 Mbit/s.

Everything runs in network namespaces. Flower's server has a fifth one, whose link is not limited.
The devices have Dirichlet(0.1) shares of the digits, and build the model from the same seed. The
clock starts when all processes have loaded PyTorch and their data.
"""

from __future__ import annotations

import json
import logging
import os
import subprocess
import sys
import tempfile
import time
from dataclasses import asdict, dataclass
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np

from peer.client import subprocesses
from scenarios.lan import Lan
from scenarios.testbed.devices import Device, provision_network, until

from ..table import Row
from .gossip_learners import (
    BATCH,
    N_CLASSES,
    SIDE,
    Loader,
    load_digits,
    measure_accuracy,
    partition,
    train_batches,
)

DEVICES = 4
LINK_KBIT = 20_000
TARGET = 90.0
MAX_ROUNDS = 60
SEED = int(os.environ.get("SEED", "6"))
FLOWER_PORT = 8080

SERVER_MOMENTUM = float(os.environ.get("MOMENTUM", "0.9"))
"""The best of 0.5, 0.7 and 0.9 for FedAvgM with the seed 1."""

STRATEGIES = ("FedAvg", "FedAvgM")
VARIANTS = {
    "masked rounds with bits=8": {"protocol": "synchronous", "bits": 8},
    "gossip": {"protocol": "gossip"},
}
GOALS = {"masked rounds with bits=8": "≤ 0.4", "gossip": "≤ 0.6"}


@dataclass(frozen=True)
class Timing:
    """`training_s` is the part of `seconds` that the first device spent training and scoring."""

    seconds: float
    rounds: int
    training_s: float = 0.0


def measure() -> list[Row]:
    with tempfile.TemporaryDirectory() as folder, Lan(DEVICES + 1) as lan:
        for host in lan.hosts[:DEVICES]:
            host.slow(LINK_KBIT)
        server = lan.hosts[-1]
        commands = [
            (host, ["client", str(k), server.address], {})
            for k, host in enumerate(lan.hosts[:DEVICES])
        ]
        rows = []
        flower = {}
        for name in STRATEGIES:
            timing = time_processes([(server, ["server", name], {}), *commands])
            flower[name] = timing.seconds
            rows.append(Row(f"Flower's {name}", f"{timing.seconds:.1f} s, {timing.rounds} rounds"))
            print(rows[-1].label, rows[-1].measured, file=sys.stderr)
        devices = [Device(host, Path(folder) / host.name) for host in lan.hosts[:DEVICES]]
        provision_network(devices)
        for device in devices:
            device.start()
        for device in devices:
            until(
                lambda device=device: len(device.read_events("peer.connected")) >= DEVICES - 1,
                device.read_log_tail,
            )
        for name in VARIANTS:
            commands = [
                (device.host, ["script", str(k), name], {"CHINWAG_HOME": str(device.home)})
                for k, device in enumerate(devices)
            ]
            ours = time_processes(commands)
            measured = (
                f"{ours.seconds / flower['FedAvg']:.2f} of FedAvg and "
                f"{ours.seconds / flower['FedAvgM']:.2f} of FedAvgM: {ours.seconds:.1f} s, "
                f"{ours.rounds} rounds, of which {ours.training_s:.1f} s in the script"
            )
            rows.append(Row(name, measured, f"{GOALS[name]} of FedAvg"))
            print(rows[-1].label, rows[-1].measured, file=sys.stderr)
    return rows


def time_processes(commands: list[tuple[Any, list[str], dict[str, str]]]) -> Timing:
    """Run this module on some hosts, start them together, and return the first one's result."""
    processes = []
    for host, arguments, variables in commands:
        environment = subprocesses.environment(
            FLWR_TELEMETRY_ENABLED="0", OMP_NUM_THREADS="1", **variables
        )
        command = [sys.executable, "-m", "benchmarks.custom.slow_links", *arguments]
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
        processes.append(host.popen(command, env=environment, **pipes))
    try:
        for process in processes:
            assert process.stdout.readline() == "ready\n"
        for process in processes:
            process.stdin.close()
        line = processes[0].stdout.readline()
        assert line, f"the accuracy stayed below {TARGET} % for {MAX_ROUNDS} rounds"
        return Timing(**json.loads(line))
    finally:
        # Flower's clients go first, because they report an error if their server does.
        for process in reversed(processes):
            process.kill()
            process.wait()


def build_model() -> Any:
    import torch
    from torch import nn

    torch.manual_seed(SEED)
    first = [nn.Unflatten(1, (1, SIDE, SIDE)), nn.Conv2d(1, 16, 3, 2, 1), nn.ReLU()]
    second = [nn.Conv2d(16, 32, 3, 1, 1), nn.ReLU(), nn.Flatten()]
    return nn.Sequential(
        *first, *second, nn.Linear(1568, 800), nn.ReLU(), nn.Linear(800, N_CLASSES)
    )


class Participant:
    """The model and data of one process. Creating it waits for the common start."""

    def __init__(self, index: int) -> None:
        import torch

        training, self.test = load_digits()
        self.share = partition(training, DEVICES, 0.1, SEED)[index]
        self.loader = Loader(self.share, BATCH, np.random.default_rng(index))
        self.model = build_model()
        self.optimizer = torch.optim.SGD(self.model.parameters(), 0.05)
        # PyTorch initializes itself during its first steps.
        measure_accuracy(self.model, self.test)
        spare = build_model()
        train_batches(
            spare, torch.optim.SGD(spare.parameters(), 0.05), [self.share.take(slice(32))]
        )
        print("ready", flush=True)
        sys.stdin.read()
        self.started_at = time.monotonic()

    def train(self) -> None:
        train_batches(self.model, self.optimizer, self.loader)

    def report_if_done(self, rounds: int, training_s: float = 0.0) -> None:
        seconds = time.monotonic() - self.started_at
        if measure_accuracy(self.model, self.test) >= TARGET:
            print(json.dumps(asdict(Timing(seconds, rounds, training_s))), flush=True)

    def read_arrays(self) -> list[Any]:
        return [tensor.numpy() for tensor in self.model.state_dict().values()]

    def write_arrays(self, arrays: list[Any]) -> None:
        for target, array in zip(self.read_arrays(), arrays, strict=True):
            target[...] = array


def run_script(index: int, name: str) -> None:
    from chinwag import participate
    from chinwag.custom_models.local_test_network import accept_offers
    from peer.home.config import Home
    from peer.local_api.api_client import Control

    participant = Participant(index)
    while index and name not in accept_offers(Control.of(Home.find().path)):
        time.sleep(0.05)
    options = {"min_devices": DEVICES, "verbose": False, "timeout": 120, **VARIANTS[name]}
    training_s = 0.0
    with participate(name, participant.model, **options) as run:
        for current in run.rounds(MAX_ROUNDS):
            turn_started_at = time.monotonic()
            if index == 0:
                participant.report_if_done(current.number - 1, training_s)
            participant.train()
            training_s += time.monotonic() - turn_started_at
            current.submit(examples=len(participant.share.labels))


def run_flower_client(index: int, address: str) -> None:
    from flwr.client import NumPyClient, start_client

    logging.getLogger("flwr").setLevel(logging.ERROR)
    participant = Participant(index)

    class Client(NumPyClient):
        def fit(self, parameters, config):
            participant.write_arrays(parameters)
            participant.train()
            return participant.read_arrays(), len(participant.share.labels), {}

    time.sleep(0.5)  # The server opens its port meanwhile, and does not count this time.
    start_client(
        server_address=f"{address}:{FLOWER_PORT}", client=Client().to_client(), insecure=True
    )


def run_flower_server(name: str) -> None:
    from flwr.common import ndarrays_to_parameters
    from flwr.server import ServerConfig, start_server
    from flwr.server.strategy import FedAvg, FedAvgM

    logging.getLogger("flwr").setLevel(logging.ERROR)
    participant = Participant(0)
    participant.started_at += 0.5

    def evaluate(round, arrays, config) -> None:
        participant.write_arrays(arrays)
        participant.report_if_done(round)

    strategies = {"FedAvg": FedAvg, "FedAvgM": partial(FedAvgM, server_momentum=SERVER_MOMENTUM)}
    strategy = strategies[name](
        initial_parameters=ndarrays_to_parameters(participant.read_arrays()),
        evaluate_fn=evaluate,
        fraction_evaluate=0.0,
        min_fit_clients=DEVICES,
        min_available_clients=DEVICES,
    )
    config = ServerConfig(MAX_ROUNDS)
    start_server(server_address=f"0.0.0.0:{FLOWER_PORT}", config=config, strategy=strategy)


if __name__ == "__main__":
    match sys.argv[1:]:
        case ["script", index, name]:
            run_script(int(index), name)
        case ["client", index, address]:
            run_flower_client(int(index), address)
        case ["server", name]:
            run_flower_server(name)
