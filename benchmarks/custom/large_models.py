"""The time of a round of a real PyTorch model on four devices, beside Flower.

    python -m benchmarks.custom.large_models {chinwag,flower} {resnet18,gpt2}

The models have 11 and 124 million random parameters, and lie on the GPU if there is one. Each round
trains one tiny step, so its time is the overhead. Chinwag uses TLS and masks, and Flower neither.
"""

from __future__ import annotations

import itertools
import logging
import os
import socket
import statistics
import subprocess
import sys
import time
from collections.abc import Callable, Sequence
from typing import Any, Final

N_DEVICES: Final = 4
N_ROUNDS: Final = 8
COMMAND: Final = (sys.executable, "-m", "benchmarks.custom.large_models")


def build_model(name: str) -> tuple[Any, Callable[[], None]]:
    """Return a model, and a function that trains it for one step."""
    import torch
    import transformers

    torch.manual_seed(0)
    device = "cuda" if torch.cuda.is_available() else "cpu"
    if name == "resnet18":
        config = transformers.ResNetConfig(
            layer_type="basic", depths=[2, 2, 2, 2], hidden_sizes=[64, 128, 256, 512]
        )
        model = transformers.ResNetForImageClassification(config).to(device)
        inputs = torch.randn(2, 3, 33, 33, device=device)
    else:
        model = transformers.GPT2LMHeadModel(transformers.GPT2Config()).to(device)
        inputs = torch.randint(5000, (1, 8), device=device)
    optimizer = torch.optim.SGD(model.parameters(), 1e-3)

    def train() -> None:
        optimizer.zero_grad()
        model(inputs).logits.square().mean().backward()
        optimizer.step()

    return model, train


def print_median(starts: Sequence[float]) -> None:
    """Print the median time of the rounds after the first."""
    durations = [end - start for start, end in itertools.pairwise(starts[1:])]
    print(f"{statistics.median(durations):.3f} s per round")


def run_script(name: str) -> None:
    import chinwag

    model, train = build_model(name)
    starts = []
    with chinwag.participate("speed", model, verbose=False) as run:
        for round in run.rounds(N_ROUNDS):
            starts.append(time.perf_counter())
            train()
            round.submit(examples=100)
    print_median(starts)


def time_chinwag(name: str) -> None:
    from chinwag.custom_models.local_test_network import run_scripts, start_local_peers

    with start_local_peers(N_DEVICES) as peers:
        run_scripts(peers, [*COMMAND, "script", name], {}, print)


def run_client(name: str, address: str) -> None:
    import torch
    from flwr.client import NumPyClient, start_client

    model, train = build_model(name)

    class Client(NumPyClient):
        def get_parameters(self, config):
            return [tensor.cpu().numpy() for tensor in model.state_dict().values()]

        def fit(self, parameters, config):
            tensors = map(torch.as_tensor, parameters)
            model.load_state_dict(dict(zip(model.state_dict(), tensors, strict=True)))
            train()
            return self.get_parameters({}), 100, {}

    client = Client().to_client()
    start_client(
        server_address=address, client=client, insecure=True, grpc_max_message_length=2**31 - 1
    )


def time_flower(name: str) -> None:
    os.environ["FLWR_TELEMETRY_ENABLED"] = "0"
    from flwr.server import ServerConfig, start_server
    from flwr.server.strategy import FedAvg

    logging.getLogger("flwr").setLevel(logging.ERROR)
    with socket.create_server(("127.0.0.1", 0)) as probe:
        address = f"127.0.0.1:{probe.getsockname()[1]}"
    command = [*COMMAND, "client", name, address]
    clients = [subprocess.Popen(command, stderr=subprocess.DEVNULL) for _ in range(N_DEVICES)]
    starts: list[float] = []
    strategy = FedAvg(
        min_fit_clients=N_DEVICES,
        min_available_clients=N_DEVICES,
        fraction_evaluate=0.0,
        evaluate_fn=lambda *_: starts.append(time.perf_counter()),
    )
    start_server(
        server_address=address,
        config=ServerConfig(4),
        grpc_max_message_length=2**31 - 1,
        strategy=strategy,
    )
    print_median(starts)
    for client in clients:
        client.wait()


ROLES: Final[dict[str, Callable[..., None]]] = {
    "chinwag": time_chinwag,
    "flower": time_flower,
    "script": run_script,
    "client": run_client,
}

if __name__ == "__main__":
    ROLES[sys.argv[1]](*sys.argv[2:])
