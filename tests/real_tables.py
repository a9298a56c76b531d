"""A dozen public tables that the test tools include, each with its target."""

from pathlib import Path

import pandas as pd
from sklearn import datasets
from statsmodels import datasets as statsmodels_datasets

TESTS = Path(__file__).parent
MAX_ROWS = 600


def _read(path):
    return lambda: pd.read_csv(TESTS / path)


def _from_sklearn(load):
    return lambda: load(as_frame=True).frame.sample(frac=1, random_state=0)


def _from_statsmodels(name):
    return lambda: getattr(statsmodels_datasets, name).load_pandas().data


TABLES = {
    "penguins": (_read("lan/tables/penguins.csv"), "species"),
    "periodontal": (_read("lan/tables/periodontal_trial.csv"), "preterm"),
    "indomethacin": (_read("chinwag/study_references/indo_rct.csv"), "outcome"),
    "birthweight": (_read("chinwag/study_references/opt.csv"), "weight"),
    "iris": (_from_sklearn(datasets.load_iris), "target"),
    "wine": (_from_sklearn(datasets.load_wine), "target"),
    "cancer": (_from_sklearn(datasets.load_breast_cancer), "target"),
    "diabetes": (_from_sklearn(datasets.load_diabetes), "target"),
    "digits": (_from_sklearn(datasets.load_digits), "target"),
    "election": (_from_statsmodels("anes96"), "vote"),
    "engel": (_from_statsmodels("engel"), "foodexp"),
    "macroeconomy": (_from_statsmodels("macrodata"), "unemp"),
}


def write_table(name, paths):
    """Deal the first rows of a table to some CSV files, and return the name of its target."""
    load, target = TABLES[name]
    rows = load().head(MAX_ROWS)
    for k, path in enumerate(paths):
        rows[k :: len(paths)].to_csv(path, index=False)
    return target
