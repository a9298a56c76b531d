"""Train a Keras model. Each device may choose its own backend with KERAS_BACKEND.

chinwag rehearse --peers 3 examples/frameworks/with_keras.py
"""

import keras
import numpy as np
from digit_data import load_data
from keras import layers

import chinwag

BATCH_SIZE = 32
STEPS = 10

(images, labels), test = load_data()
model = keras.Sequential(
    [
        keras.Input((64,)),
        layers.Dense(32),
        layers.BatchNormalization(momentum=0.8),
        layers.ReLU(),
        layers.Dropout(0.1),
        layers.Dense(10),
    ]
)
loss = keras.losses.SparseCategoricalCrossentropy(from_logits=True)
model.compile(keras.optimizers.SGD(0.1), loss, metrics=["accuracy"])
order = np.random.default_rng().permutation(len(labels))

with chinwag.participate("digits-keras", model) as run:
    for round in run.rounds(30):
        # Each round continues with the rows that follow those of the last.
        rows = list(round.batches(order, STEPS * BATCH_SIZE))
        fitted = model.fit(images[rows], labels[rows], BATCH_SIZE, verbose=0)
        round.submit(examples=len(labels), metrics={"loss": fitted.history["loss"][0]})

print(f"final accuracy: {model.evaluate(*test, verbose=0)[1]:.3f}")
