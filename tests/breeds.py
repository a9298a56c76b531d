"""A table whose target is decided by a text column that has too many values for a card."""

import numpy as np
import pandas as pd

NAMES = [
    f"{first}{second}" for first in "bcdfghjklm" for second in ("arrier", "ound", "astiff", "etter")
]


def draw_dogs(n_rows=400, seed=0):
    """Return dogs whose `weight` follows their `breed` and `age`, but not their `town`."""
    random = np.random.default_rng(seed)
    breeds = random.integers(len(NAMES), size=n_rows)
    dogs = pd.DataFrame({"age": random.uniform(1, 13, n_rows).round(1)})
    dogs["breed"] = np.array(NAMES)[breeds]
    dogs["town"] = [f"{name}ton" for name in random.choice(NAMES, n_rows)]
    weights = 10.0 + breeds * 7 % 40 + 0.5 * dogs.age + random.normal(0, 0.5, n_rows)
    return dogs.assign(weight=weights.round(1))
