"""Compare D-PSGD on two graphs with Epidemic Learning."""

import numpy as np
import torch
from torch import nn

from chinwag import Peer, Scenario


def build(n_features, n_classes):
    return nn.Sequential(nn.Linear(n_features, 32), nn.ReLU(), nn.Linear(32, n_classes))


def train(model, X, y, learning_rate, local_steps):
    optimizer = torch.optim.SGD(model.parameters(), learning_rate)
    for batch in torch.randint(len(y), (local_steps, 16)):
        optimizer.zero_grad()
        nn.functional.cross_entropy(model(X[batch]), y[batch]).backward()
        optimizer.step()


class DPSGD(Peer):
    def step(self):
        self.weights = self.train(self.weights)
        self.send(self.neighbours, weights=self.weights)

    def merge(self, messages):
        received = [message["weights"] for message in messages]
        self.weights = np.mean([self.weights, *received], axis=0)


class EpidemicLearning(DPSGD):
    def step(self):
        self.weights = self.train(self.weights)
        self.send(self.sample_neighbours(2), weights=self.weights)


CELLS = [
    {"name": "D-PSGD, ring", "peers": {"topology": "ring"}},
    {"name": "D-PSGD, exponential graph", "peers": {"topology": "exponential"}},
    {"name": "Epidemic Learning", "algorithm": {"peer": EpidemicLearning}},
]

if __name__ == "__main__":
    run = Scenario(
        seeds=range(3),
        target=0.8,
        baselines=[],
        data={"source": "digits", "partition": "dirichlet", "alpha": 0.1},
        peers={"count": 16},
        model={"build": build, "train": train},
        algorithm={"peer": DPSGD},
        parameters={"learning_rate": 0.2, "local_steps": 3},
        stop={"seconds": 40, "sample_every_s": 2},
        cell=CELLS,
    ).run("runs/algorithms")
    print(run)
