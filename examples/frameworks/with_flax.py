"""Train a Flax Linen model. An NNX module needs neither `run.model` nor `model=`, because it is
updated in place.

chinwag rehearse --peers 3 examples/frameworks/with_flax.py
"""

import jax
import numpy as np
import optax
from digit_data import load_data
from flax import linen as nn

import chinwag

BATCH_SIZE = 32
STEPS = 10


class Network(nn.Module):
    @nn.compact
    def __call__(self, images, is_training=False):
        hidden = nn.Dense(32)(images)
        hidden = nn.BatchNorm(use_running_average=not is_training, momentum=0.8)(hidden)
        return nn.Dense(10)(nn.relu(hidden))


def compute_loss(params, batch_stats, images, labels):
    variables = {"params": params, "batch_stats": batch_stats}
    logits, changed = Network().apply(variables, images, True, mutable=["batch_stats"])
    return optax.softmax_cross_entropy_with_integer_labels(logits, labels).mean(), changed


@jax.jit
def take_step(variables, images, labels):
    params = variables["params"]
    differentiate = jax.grad(compute_loss, has_aux=True)
    gradients, changed = differentiate(params, variables["batch_stats"], images, labels)
    params = jax.tree.map(lambda value, gradient: value - 0.1 * gradient, params, gradients)
    return {"params": params, **changed}


(images, labels), (test_images, test_labels) = load_data()
initial = Network().init(jax.random.key(0), np.zeros((1, 64), "float32"))
order = np.random.default_rng().permutation(len(labels))

with chinwag.participate("digits-flax", initial) as run:
    for round in run.rounds(30):
        variables = run.model  # JAX arrays are immutable, so the shared weights are a new tree.
        for _ in range(STEPS):
            rows = list(round.batches(order, BATCH_SIZE))
            variables = take_step(variables, images[rows], labels[rows])
        round.submit(examples=len(labels), model=variables)

predictions = Network().apply(run.model, test_images).argmax(1)
print(f"final accuracy: {np.mean(predictions == test_labels):.3f}")
