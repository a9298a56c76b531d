"""Models in the style of the frameworks' own guides, as subjects for `plain_fedavg.py`. Each holds
more than its weights, such as class weights, an optimizer's state or a fixed array.
"""

from collections.abc import Callable
from dataclasses import dataclass

import equinox
import jax
import lightning
import numpy as np
import optax
import torch
from flax import nnx
from flax.training.train_state import TrainState
from torch import nn

from tests.examples.framework_models import (
    KerasSubject,
    LinenNetwork,
    NnxSubject,
    descend,
    draw_batches,
    keras,
    layers,
)
from tests.examples.ordinary_models import TorchSubject, build_mlp
from tests.examples.plain_fedavg import N_FEATURES, RAW_MEANS, RAW_SCALES

# PyTorch


class WeightedClassifier(lightning.LightningModule):
    def __init__(self, labels):
        super().__init__()
        self.network = build_mlp(2)
        self.example_input_array = torch.randn(1, N_FEATURES)
        weights = torch.tensor(len(labels) / 2 / np.bincount(labels), dtype=torch.float32)
        self.criterion = nn.CrossEntropyLoss(weight=weights)

    def forward(self, x):
        return self.network(x)


class Standardized(nn.Module):
    """Its buffers hold the statistics of the site's own columns."""

    def __init__(self, x):
        super().__init__()
        self.network = build_mlp(1)
        self.register_buffer("center", torch.tensor(x.mean(0), dtype=torch.float32))
        self.register_buffer("spread", torch.tensor(x.std(0), dtype=torch.float32))

    def forward(self, x):
        return self.network((x - self.center) / self.spread)


class RandomFeatures(nn.Module):
    def __init__(self, n_outputs):
        super().__init__()
        self.projection = torch.randn(N_FEATURES, 32) / 3
        self.register_buffer("phases", torch.linspace(-1, 1, 32), persistent=False)
        self.head = nn.Linear(32, n_outputs)

    def forward(self, x):
        return self.head(torch.sin(x @ self.projection + self.phases))


@dataclass(frozen=True)
class SiteSubject(TorchSubject):
    """`make(x, y)` builds the module from the site's rows."""

    def build(self, data, site):
        torch.manual_seed(site)
        return self.make(*data.draw(site, 100))


@dataclass(frozen=True)
class MomentumSubject(TorchSubject):
    """One optimizer serves all rounds, so its momentum carries over."""

    def make_optimizer(self, model):
        if not hasattr(model, "optimizer"):
            model.optimizer = torch.optim.SGD(model.parameters(), self.rate, momentum=0.9)
        return model.optimizer


# Keras


def build_named_branches():
    inputs = keras.Input((N_FEATURES,))
    branches = [layers.Dense(8, "relu", name=name)(inputs) for name in ("wide", "deep")]
    return [keras.Model(inputs, layers.Concatenate()(branches))]


def build_binned():
    bins = layers.Discretization(bin_boundaries=[-1.5, -0.8, -0.3, 0.3, 0.8, 1.5])
    return [bins, layers.Embedding(7, 4), layers.Flatten()]


@dataclass(frozen=True)
class AdaptedSubject(KerasSubject):
    def build(self, data, site):
        model = super().build(data, site)
        model.get_layer("scaling").adapt(data.draw(site, 100)[0])
        return model

    def get_state(self, model):
        return dict(list(enumerate(model.get_weights()))[3:])


# JAX


class State(TrainState):
    batch_stats: dict


def make_train_state(key):
    variables = LinenNetwork().init(key, np.zeros((1, N_FEATURES), "float32"))
    return State.create(apply_fn=None, tx=ADAM, **variables)


def apply_train_state(state, x, **options):
    variables = {"params": state.params, "batch_stats": state.batch_stats}
    return LinenNetwork().apply(variables, x, **options)


@jax.jit
def step_train_state(state, x, y):
    def measure(params):
        options = {"is_training": True, "mutable": ["batch_stats"]}
        outputs, changed = apply_train_state(state.replace(params=params), x, **options)
        return ((outputs - y) ** 2).mean(), changed

    gradients, changed = jax.grad(measure, has_aux=True)(state.params)
    return state.apply_gradients(grads=gradients, **changed)


ADAM = optax.adam(0.03)


def apply_linear(weights, x):
    return x @ weights[1:] + weights[0]


def make_pair(key):
    weights = 0.1 * jax.random.normal(key, (N_FEATURES + 1, 1))
    return {"weights": weights, "opt_state": ADAM.init(weights)}


@jax.jit
def step_pair(pair, x, y):
    gradients = jax.grad(lambda weights: ((apply_linear(weights, x) - y) ** 2).mean())(
        pair["weights"]
    )
    updates, opt_state = ADAM.update(gradients, pair["opt_state"])
    return {"weights": pair["weights"] + updates, "opt_state": opt_state}


class EquinoxNetwork(equinox.Module):
    norm: equinox.nn.BatchNorm
    head: equinox.nn.Linear

    def __init__(self, key, mode):
        self.norm = equinox.nn.BatchNorm(N_FEATURES, "batch", momentum=0.9, mode=mode)
        self.head = equinox.nn.Linear(N_FEATURES, 1, key=key)

    def __call__(self, x, state):
        x, state = self.norm(x, state)
        return self.head(x), state


def apply_equinox(model, state, x):
    return jax.vmap(model, (0, None), (0, None), axis_name="batch")(x, state)


@equinox.filter_jit
def step_equinox(pair, x, y):
    def measure(model):
        outputs, state = apply_equinox(model, pair[1], x)
        return ((outputs - y) ** 2).mean(), state

    gradients, state = equinox.filter_grad(measure, has_aux=True)(pair[0])
    parameters, rest = equinox.partition(pair[0], equinox.is_inexact_array)
    return equinox.combine(descend(parameters, gradients), rest), state


@dataclass(frozen=True)
class TreeSubject:
    """An immutable tree, which the model holds in a list so that training can replace it."""

    make: Callable
    step: Callable
    apply: Callable
    normalizes_inputs: bool = True
    has_labels = False

    def build(self, data, site):
        return [self.make(jax.random.key(site))]

    def options(self, data):
        return {}

    def train(self, model, x, y, seed):
        for batch in draw_batches(x, y, seed):
            model[0] = self.step(model[0], *batch)

    def predict(self, model, x):
        return self.apply(model[0], x.astype("float32"))

    def get_state(self, model):
        leaves = jax.tree.leaves_with_path(model[0])
        return {
            path: np.array(leaf)
            for path, leaf in leaves
            if equinox.is_inexact_array(leaf) and "opt_state" not in jax.tree_util.keystr(path)
        }

    def set_state(self, model, state):
        def replace(path, leaf):
            return jax.numpy.asarray(state[path], "float32") if path in state else leaf

        model[0] = jax.tree.map_with_path(replace, model[0])


def make_equinox_subject(mode):
    return TreeSubject(
        lambda key: equinox.nn.make_with_state(EquinoxNetwork)(key, mode),
        step_equinox,
        lambda pair, x: apply_equinox(equinox.nn.inference_mode(pair[0]), pair[1], x)[0],
    )


class NnxFeatures(nnx.Module):
    def __init__(self, seed=0, head_seed=0):
        self.projection = jax.random.normal(jax.random.key(seed), (N_FEATURES, 32)) / 3
        self.head = nnx.Linear(32, 1, rngs=nnx.Rngs(head_seed))

    def __call__(self, x):
        return self.head(jax.numpy.tanh(x @ self.projection))


class NnxFeaturesSubject(NnxSubject):
    normalizes_inputs = False

    def build(self, data, site):
        return NnxFeatures(head_seed=site)


SUBJECTS = {
    "lightning-class-weights": SiteSubject(
        lambda x, y: WeightedClassifier(y), has_labels=True, rate=0.1
    ),
    "standardized": SiteSubject(lambda x, y: Standardized(x), rate=0.05, normalizes_inputs=True),
    "random-features": TorchSubject(RandomFeatures, needs_common_seed=True),
    "kept-momentum": MomentumSubject(lambda n: build_mlp(n, nn.LayerNorm(16)), rate=0.01),
    "keras-named-branches": KerasSubject(build_named_branches, has_labels=True),
    "keras-given-normalization": KerasSubject(
        lambda: [layers.Normalization(mean=RAW_MEANS, variance=RAW_SCALES**2), layers.Dense(16)],
        has_labels=True,
        only_units=("raw-inputs",),
    ),
    "keras-adapted-normalization": AdaptedSubject(
        lambda: [layers.Normalization(name="scaling"), layers.Dense(16, "relu")],
        has_labels=True,
        normalizes_inputs=True,
        local=("scaling",),
    ),
    "keras-bins": KerasSubject(build_binned, has_labels=True),
    "linen-train-state": TreeSubject(make_train_state, step_train_state, apply_train_state),
    "optax-pair": TreeSubject(
        make_pair, step_pair, lambda pair, x: apply_linear(pair["weights"], x), False
    ),
    "equinox-batch": make_equinox_subject("batch"),
    "equinox-ema": make_equinox_subject("ema"),
    "nnx-random-features": NnxFeaturesSubject(),
}
