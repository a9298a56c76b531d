"""Train a LightningModule.

chinwag rehearse --peers 3 examples/frameworks/with_lightning.py
"""

import logging

import lightning
import torch
from digit_data import load_data
from torch import nn
from torch.utils.data import DataLoader

import chinwag

STEPS = 10


class Classifier(lightning.LightningModule):
    def __init__(self):
        super().__init__()
        self.layers = nn.Sequential(nn.Linear(64, 32), nn.ReLU(), nn.Linear(32, 10))

    def training_step(self, batch):
        images, labels = batch
        return nn.functional.cross_entropy(self.layers(images), labels)

    def configure_optimizers(self):
        return torch.optim.SGD(self.parameters(), 0.2)


logging.getLogger("lightning.pytorch").setLevel(logging.WARNING)
(images, labels), (test_images, test_labels) = load_data()
loader = DataLoader(list(zip(images, labels, strict=True)), 32, shuffle=True)
model = Classifier()

with chinwag.participate("digits-lightning", model) as run:
    for round in run.rounds(30):
        # A Trainer that has reached max_epochs does nothing, so each round needs a new one.
        trainer = lightning.Trainer(max_epochs=1, barebones=True)
        trainer.fit(model, round.batches(loader, STEPS))
        round.submit(examples=len(labels))

predictions = model.layers(torch.tensor(test_images)).argmax(1).numpy()
print(f"final accuracy: {(predictions == test_labels).mean():.3f}")
