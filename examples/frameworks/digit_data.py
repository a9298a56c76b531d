"""The images of digits on which the examples in this folder train. No two devices have a digit in
common. On real devices, replace this module with your own data.
"""

import os

import numpy as np
from sklearn.datasets import load_digits

TEST_IMAGES = 450


def load_data():
    """Return this device's images and labels, and a common test set. An image has 64 pixels."""
    device = int(os.getenv("CHINWAG_PARTITION", "0"))
    n_devices = int(os.getenv("CHINWAG_PARTITIONS", "1"))
    pixels, labels = load_digits(return_X_y=True)
    images = (pixels / 16).astype("float32")
    test, training = np.split(np.random.default_rng(0).permutation(len(labels)), [TEST_IMAGES])
    own = training[labels[training] % n_devices == device]
    return (images[own], labels[own]), (images[test], labels[test])
