"""A small Keras model, and the card that a script would create for a model."""

from protocol.custom_models.task_builder import draft_custom_task
from tests.examples.framework_models import keras, layers


def build(*middle, seed=0):
    keras.utils.set_random_seed(seed)
    first = layers.Dense(3, kernel_initializer=keras.initializers.RandomNormal(seed=seed))
    return keras.Sequential([keras.Input((3,)), first, *middle, layers.Dense(1, name="head")])


def draft(adapter):
    adapter.prepare_new_task()
    fields = {
        "frozen": adapter.hash_frozen(),
        "frozen_checksums": tuple(adapter.encode_checksums()),
    }
    return draft_custom_task("t", adapter.shared, {}, **fields)
