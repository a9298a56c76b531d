"""Tests that deeply nested scenarios are refused with the limit, and shallower ones are read."""

import pytest

from chinwag import Scenario
from scenarios.scenario import ScenarioError, parse
from scenarios.settings_validation import MAX_NESTING

OWN_GOSSIP = 'protocol = { model = "logistic" }\nalgorithm = { peer = "chinwag" }\n[parameters]\n'

NOTATIONS = {
    "lists": lambda depth: "value = " + "[" * depth + "1" + "]" * depth,
    "tables": lambda depth: "value = " + "{a = " * depth + "1" + "}" * depth,
    "dotted keys": lambda depth: "value" + ".a" * depth + " = 1",
}


@pytest.mark.parametrize("notation", NOTATIONS)
@pytest.mark.parametrize("depth", [MAX_NESTING, 900])
def test_deep_file_is_refused_with_the_limit(notation, depth):
    with pytest.raises(ScenarioError, match=f"at most {MAX_NESTING} deep"):
        parse(OWN_GOSSIP + NOTATIONS[notation](depth), "deep")


def test_two_thousand_lists_are_refused_with_the_limit():
    with pytest.raises(ScenarioError, match=f"at most {MAX_NESTING} deep"):
        parse(NOTATIONS["lists"](2000), "deep")


@pytest.mark.parametrize("notation", NOTATIONS)
def test_file_at_the_limit_is_read(notation):
    # The table [parameters] is the first level.
    scenario = parse(OWN_GOSSIP + NOTATIONS[notation](MAX_NESTING - 1), "deep")
    assert "value" in scenario.tables["parameters"]


def test_list_from_python_that_contains_itself_is_refused():
    endless = []
    endless += [endless, endless]
    with pytest.raises(ScenarioError, match=f"at most {MAX_NESTING} deep"):
        Scenario(parameters={"value": endless})


@pytest.mark.parametrize("part", ["p", '"p"', " 'p=' "])
@pytest.mark.parametrize("line", ["KEY = 1", "[KEY]", "value = { KEY = 1 }"])
def test_deep_key_is_refused_before_the_file_is_parsed(monkeypatch, part, line):
    monkeypatch.delattr("tomllib.loads")
    with pytest.raises(ScenarioError, match=f"at most {MAX_NESTING} deep"):
        parse(OWN_GOSSIP + line.replace("KEY", ".".join([part] * 10_000)), "deep")


@pytest.mark.parametrize(
    "value",
    ['"\\"DOTS"', "'DOTS'", '"""\nDOTS\n"DOTS""""', "'''\nDOTS'''", "1 # DOTS", "{ a = [FLOATS] }"],
)
def test_dots_outside_keys_are_no_nesting(value):
    value = value.replace("DOTS", "a." * 200).replace("FLOATS", "0.5, " * 200)
    assert "value" in parse(f"{OWN_GOSSIP}value = {value}", "dots").tables["parameters"]


def test_sweep_is_refused_only_above_the_limit_and_before_any_cell_is_built(monkeypatch):
    monkeypatch.setattr("scenarios.settings_validation.MAX_CELLS", 6)
    assert parse(f"{OWN_GOSSIP}a = [1, 2]\nb = [1, 2, 3]", "sweep").tables["parameters"]
    monkeypatch.delattr("scenarios.scenario._build_cell")
    with pytest.raises(ScenarioError, match=r"line 5: .* 8 cells; 6 is the maximum"):
        parse(f"{OWN_GOSSIP}a = [1, 2]\nb = [1, 2, 3, 4]", "sweep")
