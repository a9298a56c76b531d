"""The fixed lists, the forests on raw columns and the table of the README's results."""

import numpy as np
import pandas as pd

from benchmarks.default_model import raw_forests
from benchmarks.default_model.does_joining_help import Result, format_row
from benchmarks.default_model.site_tables import RawFiles, list_site_tables, read_list


def test_lists_are_fixed():
    assert len({table.name for table in list_site_tables()}) == 180
    assert len(dict(read_list("held_out_tables.tsv"))) == 160


def test_pooled_forest_knows_the_site_and_the_categories_of_others():
    def draw(level, colours):
        colour = np.resize(colours, 20)
        return pd.DataFrame({"colour": colour, "y": level + 5.0 * (colour == "red")})

    sites = [draw(0, ["red", "blue"]), draw(100, ["red", "blue"])]
    files = RawFiles(sites, sites)
    assert raw_forests.score_alone(files) > 99.9
    assert raw_forests.score_pooled(files) > 99.9
    unseen = RawFiles([draw(0, ["blue"]), sites[0]], sites[:1])
    assert raw_forests.score_alone(unseen) == 0.0


def test_row_has_the_means_and_counts_gains_and_losses():
    results = [Result(50, 53, 55, 54, 60), Result(50, 49, 47, 54, 60)]
    assert format_row("all", results) == (
        "| all | 2 | 50.0 | 51.0 | 51.0 | 54.0 | 60.0 | 1, 1 | 1, 0 | 0, 1 |"
    )
