"""Small Keras and Flax models, as subjects for `plain_fedavg.py`. Keras runs on PyTorch here."""

import os
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial

os.environ["KERAS_BACKEND"] = "torch"

import jax
import keras
import numpy as np
from flax import linen, nnx
from keras import layers

from tests.examples.plain_fedavg import N_FEATURES

STEPS = 5


def draw_batches(x, y, seed):
    for rows in np.random.default_rng(seed).integers(len(y), size=(STEPS, 32)):
        yield x[rows].astype("float32"), y[rows, None].astype("float32")


@dataclass(frozen=True)
class KerasSubject:
    """`make()` returns the layers before the last one."""

    make: Callable
    has_labels: bool = False
    normalizes_inputs: bool = False
    local: tuple = ()
    only_units: tuple = ()

    def build(self, data, site):
        keras.utils.set_random_seed(site)
        head = layers.Dense(1, name="head")
        model = keras.Sequential([keras.Input((N_FEATURES,)), *self.make(), head])
        loss = keras.losses.BinaryCrossentropy(from_logits=True) if self.has_labels else "mse"
        model.compile(keras.optimizers.Adam(0.01), loss)
        return model

    def options(self, data):
        return {"local": self.local}

    def train(self, model, x, y, seed):
        for batch in draw_batches(x, y, seed):
            model.train_on_batch(*batch)

    def predict(self, model, x):
        outputs = model.predict_on_batch(x).ravel()
        return outputs > 0 if self.has_labels else outputs

    def get_state(self, model):
        weights = model.get_weights()
        return dict(enumerate(weights[:-2] if self.local else weights))

    def set_state(self, model, state):
        for position, array in state.items():
            model.weights[position].assign(array)


class NnxNetwork(nnx.Module):
    def __init__(self, seed=0):
        rngs = nnx.Rngs(seed)
        self.norm = nnx.BatchNorm(N_FEATURES, momentum=0.8, rngs=rngs)
        self.body = nnx.Linear(N_FEATURES, 16, rngs=rngs)
        self.dropout = nnx.Dropout(0.1, rngs=rngs)
        self.head = nnx.Linear(16, 1, rngs=rngs)

    def __call__(self, x):
        return self.head(self.dropout(nnx.relu(self.body(self.norm(x)))))


class LinenNetwork(linen.Module):
    @linen.compact
    def __call__(self, x, is_training=False):
        x = linen.BatchNorm(use_running_average=not is_training, momentum=0.8)(x)
        return linen.Dense(1)(linen.relu(linen.Dense(16)(x)))


def descend(params, gradients):
    """Take a step of SGD, in which each component of the gradient is clipped."""
    return jax.tree.map(lambda value, slope: value - 0.05 * slope.clip(-1, 1), params, gradients)


@nnx.jit
def step_nnx(model, x, y):
    gradients = nnx.grad(lambda model: ((model(x) - y) ** 2).mean())(model)
    nnx.update(model, descend(nnx.state(model, nnx.Param), gradients))


@jax.jit
def step_linen(variables, x, y):
    @partial(jax.grad, has_aux=True)
    def differentiate(params):
        current = variables | {"params": params}
        outputs, changed = LinenNetwork().apply(current, x, True, mutable=["batch_stats"])
        return ((outputs - y) ** 2).mean(), changed

    gradients, changed = differentiate(variables["params"])
    return changed | {"params": descend(variables["params"], gradients)}


class LinenSubject:
    has_labels = False
    normalizes_inputs = True

    def build(self, data, site):
        return LinenNetwork().init(jax.random.key(site), np.zeros((1, N_FEATURES), "float32"))

    def options(self, data):
        return {}

    def train(self, model, x, y, seed):
        for batch in draw_batches(x, y, seed):
            model.update(step_linen(model, *batch))

    def predict(self, model, x):
        return LinenNetwork().apply(model, x)

    def get_state(self, model):
        return dict(enumerate(map(np.array, jax.tree.leaves(model))))

    def set_state(self, model, state):
        model.update(self._rebuild(model, state))

    def _rebuild(self, tree, state):
        leaves = [jax.numpy.asarray(array, "float32") for array in state.values()]
        return jax.tree.unflatten(jax.tree.structure(tree), leaves)


class NnxSubject(LinenSubject):
    def build(self, data, site):
        return NnxNetwork(site)

    def train(self, model, x, y, seed):
        for batch in draw_batches(x, y, seed):
            step_nnx(model, *batch)

    def predict(self, model, x):
        model.eval()
        return model(x)

    def get_state(self, model):
        return super().get_state(nnx.state(model, (nnx.Param, nnx.BatchStat)))

    def set_state(self, model, state):
        nnx.update(model, self._rebuild(nnx.state(model, (nnx.Param, nnx.BatchStat)), state))


SUBJECTS = {
    "flax-linen": LinenSubject(),
    "keras-batch-norm": KerasSubject(
        lambda: [
            layers.BatchNormalization(momentum=0.8),
            layers.Dense(16, "relu"),
            # Without a seed, the threads of all devices would draw from one generator.
            layers.Dropout(0.1, seed=0),
        ],
        has_labels=True,
        normalizes_inputs=True,
    ),
    "flax-nnx": NnxSubject(),
    "keras-private-head": KerasSubject(
        lambda: [layers.Dense(16, "relu"), layers.LayerNormalization()], local=("head",)
    ),
    "keras-convolution": KerasSubject(
        lambda: [layers.Reshape((4, 2)), layers.Conv1D(8, 2, activation="relu"), layers.Flatten()],
        has_labels=True,
    ),
}
