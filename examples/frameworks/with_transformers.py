"""Train a small vision transformer with the Trainer of Transformers.

chinwag rehearse --peers 3 examples/frameworks/with_transformers.py
"""

import tempfile

import numpy as np
from digit_data import load_data
from transformers import Trainer, TrainingArguments, ViTConfig, ViTForImageClassification

import chinwag

BATCH_SIZE = 32
STEPS = 5


def list_examples(images, labels):
    return [
        {"pixel_values": image.reshape(1, 8, 8), "labels": label}
        for image, label in zip(images, labels, strict=True)
    ]


training, test = load_data()
examples = list_examples(*training)
np.random.default_rng().shuffle(examples)
config = ViTConfig(
    image_size=8,
    patch_size=4,
    num_channels=1,
    hidden_size=32,
    intermediate_size=32,
    num_hidden_layers=1,
    num_attention_heads=2,
    initializer_range=0.2,
    num_labels=10,
)
model = ViTForImageClassification(config)
arguments = TrainingArguments(
    tempfile.gettempdir(),
    num_train_epochs=1,
    per_device_train_batch_size=BATCH_SIZE,
    optim="sgd",
    learning_rate=0.2,
    lr_scheduler_type="constant",  # Any other schedule would start again in each round.
    save_strategy="no",
    disable_tqdm=True,
)

with chinwag.participate("digits-transformers", model) as run:
    for round in run.rounds(30):
        # A Trainer shuffles alike in every call, so max_steps would repeat the same batches.
        dataset = list(round.batches(examples, STEPS * BATCH_SIZE))
        result = Trainer(model, arguments, train_dataset=dataset).train()
        round.submit(examples=len(examples), metrics={"loss": result.training_loss})

logits = Trainer(model, arguments).predict(list_examples(*test)).predictions
print(f"final accuracy: {np.mean(logits.argmax(1) == test[1]):.3f}")
