"""The stored sample of the differential test, which needs no R."""

import json

import pytest

from tests.chinwag.study_differential import comparison
from tests.chinwag.study_differential.generation import generate_trial


@pytest.mark.slow
@pytest.mark.parametrize("seed", comparison.STORED_SEEDS)
def test_answers_on_untidy_tables_equal_those_of_r(seed):
    references = json.loads(comparison.STORED.read_text(encoding="utf-8"))[seed]
    trial = generate_trial(seed)
    assert comparison.list_faults(trial, comparison.ask_questions(trial), references) == []
