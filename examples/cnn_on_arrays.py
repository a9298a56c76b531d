"""Train a small CNN with D-PSGD on pictures that are held as arrays."""

import torch
from sklearn.datasets import load_digits
from torch import nn

from chinwag import Peer, Scenario


def build(n_classes):
    return nn.Sequential(nn.Conv2d(1, 8, 3), nn.ReLU(), nn.Flatten(), nn.Linear(288, n_classes))


def train(model, X, y):
    optimizer = torch.optim.SGD(model.parameters(), 0.2)
    for batch in torch.randperm(len(y)).split(16):
        optimizer.zero_grad()
        nn.functional.cross_entropy(model(X[batch]), y[batch]).backward()
        optimizer.step()


class DPSGD(Peer):
    is_averaging = True

    def step(self):
        self.weights = self.train(self.weights)
        self.send(self.neighbours, weights=self.weights)

    def merge(self, messages):
        received = [message["weights"] for message in messages]
        self.weights = sum(received, self.weights) / (1 + len(received))


if __name__ == "__main__":
    X, y = load_digits(return_X_y=True)
    X = X.reshape(-1, 1, 8, 8).astype("float32") / 16
    run = Scenario(
        baselines=["alone"],
        data={"source": (X[:1500], y[:1500]), "test": (X[1500:], y[1500:])},
        peers={"count": 16, "topology": "ring"},
        model={"build": build, "train": train},
        algorithm={"peer": DPSGD, "rounds": 20},
    ).run("runs/cnn")
    print(run)
