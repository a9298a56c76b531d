"""The recipe for R in the guide to analysis plans, run on a rehearsal."""

import os
import re
import shutil
import subprocess
import sys

import pandas as pd
import pytest

from tests.chinwag.test_study_plans import GUIDE, PATIENTS, PLAN, start

REHEARSAL = 'chinwag$Study$local(list("x.csv", "y.csv", "z.csv"), exact_times = TRUE)'
EXPORT = """
write.csv(hazard_ratios, "hazard_ratios.csv", row.names = FALSE)
stopifnot(all(sapply(tables, is.data.frame)), is.numeric(tables[["Table 1. Baseline characteristics"]]$mean))
cat(length(tables), events)
"""


@pytest.mark.slow
@pytest.mark.skipif(
    shutil.which("Rscript") is None, reason="R is missing: install conda-forge's r-reticulate"
)
def test_recipe_returns_answers_as_data_frames(tmp_path):
    for index, name in enumerate("xyz"):
        PATIENTS[index::3].to_csv(tmp_path / f"{name}.csv", index=False)
    (tmp_path / "plan.toml").write_text(PLAN, encoding="utf-8")
    recipe = re.search(r"```r\n(.*?)```", GUIDE.read_text(encoding="utf-8"), re.DOTALL)[1]
    (tmp_path / "recipe.R").write_text(
        recipe.replace('chinwag$Study("lung")', REHEARSAL) + EXPORT, encoding="utf-8"
    )
    # Some releases of reticulate do not find a package that is installed in editable mode.
    environment = os.environ | {
        "RETICULATE_PYTHON": sys.executable,
        "PYTHONPATH": str(GUIDE.parents[2]),
    }
    ran = subprocess.run(
        ["Rscript", "recipe.R"],
        cwd=tmp_path,
        env=environment,
        capture_output=True,
        text=True,
        check=False,
    )
    expected = start().where("ecog is not missing").cox("days", "status", "age + sex")
    assert ran.stdout == f"6 {expected.statistics['events']}", ran.stderr
    assert pd.read_csv(tmp_path / "hazard_ratios.csv").coef.tolist() == pytest.approx(
        expected.params.tolist()
    )
