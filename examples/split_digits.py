"""Divide scikit-learn's handwritten digits between two peers, for the README's first example.

    python examples/split_digits.py FOLDER

`ada.csv` gets the digits 0 to 4, and `ben.csv` the digits 5 to 9. `test.csv` holds other examples
of all ten.
"""

import argparse
from pathlib import Path

import numpy as np
from sklearn.datasets import load_digits
from sklearn.model_selection import train_test_split

parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
parser.add_argument("folder", type=Path, help="folder for the three CSV files")
folder = parser.parse_args().folder
folder.mkdir(parents=True, exist_ok=True)

digits = load_digits()
header = ",".join([*digits.feature_names, "digit"])
rows = np.column_stack([digits.data, digits.target])
train, test = train_test_split(rows, test_size=0.25, stratify=digits.target, random_state=0)
is_low = train[:, -1] < 5
tables = {"ada": train[is_low], "ben": train[~is_low], "test": test}
for name, table in tables.items():
    np.savetxt(folder / f"{name}.csv", table, fmt="%d", delimiter=",", header=header, comments="")
