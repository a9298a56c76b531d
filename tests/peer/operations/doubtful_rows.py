"""Rows of patients, in which a cholesterol of 0 can stand for a missing value."""

import numpy as np
import pandas as pd


def make_rows(seed, *, has_zeros=False):
    random = np.random.default_rng(seed)
    chol = random.normal(230, 25, 200).round()
    if has_zeros:
        chol[::5] = 0
    days = pd.Timestamp("2021-01-01") + pd.to_timedelta(random.integers(0, 700, 200), "D")
    columns = {"age": random.integers(30, 80, 200), "chol": chol, "seen": days.strftime("%Y-%m-%d")}
    return pd.DataFrame(columns | {"died": random.choice(["no", "yes"], 200)})
