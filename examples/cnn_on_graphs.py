"""The model of cnn_on_graphs.toml: a small CNN for digits of 8 × 8 pixels."""

import torch
from torch import nn


def build(n_classes):
    return nn.Sequential(
        nn.Unflatten(1, (1, 8, 8)),
        nn.Conv2d(1, 16, 3),
        nn.ReLU(),
        nn.Flatten(),
        nn.Linear(576, n_classes),
    )


def train(model, X, y, learning_rate):
    optimizer = torch.optim.SGD(model.parameters(), learning_rate)
    for batch in torch.randint(len(y), (8, 16)):
        optimizer.zero_grad()
        nn.functional.cross_entropy(model(X[batch]), y[batch]).backward()
        optimizer.step()


def score(model, X, y):
    logits = model(X)
    accuracy = (logits.argmax(dim=1) == y).double().mean()
    return {"accuracy": accuracy, "loss": nn.functional.cross_entropy(logits, y)}
