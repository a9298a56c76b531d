"""Train a small convolutional network on images of digits, where each device sees mostly a few of
the classes.

chinwag rehearse --peers 4 examples/digits_cnn.py

On real devices, replace `load_images` with your own data and run the script on each of them.
"""

import argparse
import os

import numpy as np
import torch
from sklearn.datasets import load_digits
from torch import nn
from torch.utils.data import DataLoader, TensorDataset

import chinwag

TEST_IMAGES = 450
BATCH_SIZE = 16

# Every device trains this many batches per round, which is about one epoch of the largest.
STEPS = 30


def load_images(partition, partitions, seed=0):
    """Return this device's training images and a common test set. The classes are divided by a
    Dirichlet(0.1) distribution.
    """
    digits, random = load_digits(), np.random.default_rng(seed)
    images = torch.tensor(digits.images[:, None] / 16, dtype=torch.float32)
    labels = torch.tensor(digits.target)
    test, training = np.split(random.permutation(len(labels)), [TEST_IMAGES])
    shares = random.dirichlet([0.1] * partitions, 10)
    owners = np.array(
        [random.choice(partitions, p=shares[label]) for label in digits.target[training]]
    )
    owners[:partitions] = range(partitions)  # No device is left without an image.
    own = training[owners == partition]
    return (images[own], labels[own]), (images[test], labels[test])


def build_model():
    return nn.Sequential(nn.Conv2d(1, 16, 3), nn.ReLU(), nn.Flatten(), nn.Linear(16 * 6 * 6, 10))


def build_loader(images, labels):
    return DataLoader(TensorDataset(images, labels), BATCH_SIZE, shuffle=True)


def train(model, batches, rate=0.1):
    """Take one step of SGD for each batch, and return the mean loss."""
    optimizer = torch.optim.SGD(model.parameters(), rate)
    total = 0.0
    count = 0
    for images, labels in batches:
        optimizer.zero_grad()
        loss = nn.functional.cross_entropy(model(images), labels, reduction="sum")
        (loss / BATCH_SIZE).backward()  # A short final batch takes a proportionally short step.
        optimizer.step()
        total += loss.item()
        count += len(labels)
    return total / count


@torch.no_grad()
def measure_accuracy(model, images, labels):
    return (model(images).argmax(1) == labels).float().mean().item()


def main():
    parser = argparse.ArgumentParser(
        description="Train a CNN on digits together with other devices."
    )
    parser.add_argument("--task", default="digits-cnn")
    task = parser.parse_args().task
    (images, labels), test = load_images(
        int(os.getenv("CHINWAG_PARTITION", "0")), int(os.getenv("CHINWAG_PARTITIONS", "1"))
    )
    loader = build_loader(images, labels)
    model = build_model()

    with chinwag.participate(task, model, about="Recognize handwritten digits") as run:
        for round in run.rounds(30):
            # The model holds the shared weights until it is trained.
            accuracy = measure_accuracy(model, *test)
            loss = train(model, round.batches(loader, STEPS))
            round.submit(examples=len(labels), metrics={"loss": loss, "accuracy": accuracy})

    print(f"final accuracy: {measure_accuracy(model, *test):.3f}")


if __name__ == "__main__":
    main()
