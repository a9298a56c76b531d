"""Tests for parsing scenario files, expanding sweeps and building worlds."""

from __future__ import annotations

from pathlib import Path

import numpy as np
import pytest

from scenarios.scenario import (
    Cell,
    ScenarioError,
    assign_peer_roles,
    build_world,
    expand_cells,
    list_builtin_scenarios,
    load,
    parse,
    partition_dataset,
)
from scenarios.sim.simulator import Simulation
from scenarios.upkeep.experiment import build_plan

pytestmark = pytest.mark.slow_file

MAX_HEADLINE = 110
"""The maximum headline length for which an entry of `scenario list` fits on one line of a wide
terminal.
"""


def get_single_cell(text: str) -> Cell:
    [cell] = expand_cells(parse(text, "x"))
    return cell


def get_error_message(text: str) -> str:
    with pytest.raises(ScenarioError) as error:
        parse(text, "x", label="x.toml")
    return error.value.sentence


def test_sweep_varies_last_axis_fastest() -> None:
    swept = expand_cells(
        parse('[data]\npartition = "dirichlet"\nalpha = [0.1, 1.0]\n[peers]\ncount = [8, 16]', "x")
    )
    assert [(c.data.alpha, c.peers.count) for c in swept] == [
        (0.1, 8),
        (0.1, 16),
        (1.0, 8),
        (1.0, 16),
    ]
    assert swept[1].name == "data.alpha=0.1,peers.count=16"
    assert swept[1].axes == {"data.alpha": 0.1, "peers.count": 16}


def test_empty_scenario_is_one_default_cell() -> None:
    cell = get_single_cell("")
    assert (cell.name, cell.data.source, cell.protocol.model, cell.axes) == (
        "all",
        "digits",
        "lda",
        {},
    )


@pytest.mark.parametrize(
    ("text", "says"),
    [
        ("[data]\nalpa = 1", "line 2: [data] has no setting 'alpa'. Did you mean 'alpha'?"),
        ("[datta]", "Did you mean 'data'?"),
        ("[data]\nalpha = [0.1, 'x']", "line 2: [data] alpha: a number is needed"),
        ("[data]\nalpha = []", "line 2: [data] alpha is an empty list."),
        ("[network]\nloss = 1.0", "line 2: [network] loss"),
        ("[[fault]]\nkind = 'crush'\nat_s = 1\nshare = 0.5", "'crush' is not known"),
        ("[[fault]]\nkind = 'crash'\nat_s = 1", "needs either peers or share"),
        ("[[fault]]\nkind = 'crash'\nat_s = 2\nuntil_s = 1\nshare = 0.5", "ends before it starts"),
        ("[[finding]]\nsays = 'so'\nmeasure = 'mean'", "needs at_least or at_most"),
        (
            "[[finding]]\nsays = 'so'\nmeasure = 'mean'\nat_least = 0\nwhen = {'peers.count' = 7}",
            "no cell has peers.count = 7",
        ),
        (
            "[[fault]]\nkind = 'slow_cpu'\nat_s = 1\nshare = 0.5\nvalue = 0",
            "slow_cpu takes a value from 0.001 to 1, not 0",
        ),
        ("[[fault]]\nkind = 'clock_jump'\nat_s = 1\nshare = 0.5", "clock_jump needs a value"),
        ("[[fault]]\nkind = 'clog'\nat_s = 1\nshare = 0.5\nvalue = 3", "clog takes no value"),
        ("[[fault]]\nkind = 'clog'\nat_s = 1\npeers = []", "a list of at least 1 is needed"),
        (
            "[scenario]\nseeds = [1, -1]",
            "line 2: [scenario] seeds: item 2: a whole number >= 0 is needed, not -1",
        ),
        ("[stop]\nseconds = inf", "line 2: [stop] seconds"),
        ("[protocol]\nalpha = inf", "line 2: [protocol] alpha"),
        ("data = 3", "put [data] on a line of its own"),
        ("[data", "is not TOML"),
    ],
)
def test_invalid_setting_reports_line_and_suggestion(text: str, says: str) -> None:
    assert says in get_error_message(text)


@pytest.mark.parametrize(
    ("text", "says"),
    [
        (
            "[data]\nalpha = [0.1, 1.0]",
            'line 2: [data] alpha is swept but has no effect without partition = "dirichlet" or "quantity".',
        ),
        ("[peers]\ncount = [8, 16, 8]", "line 2: [peers] count: 8 and 8 would be the same cell."),
        (
            "[data]\nsource = ['a/x.csv', 'a-x.csv']",
            "line 2: [data] source: 'a/x.csv' and 'a-x.csv' would be the same cell.",
        ),
        ("[scenario]\nseeds = [1, 2, 1]", "line 2: [scenario] seeds contains a duplicate"),
        (
            "[stop]\nseconds = [5, 9]\n[[fault]]\nkind = 'crash'\nat_s = 9\nshare = 0.5",
            "crash at 9 s: the run is over after 9 s.",
        ),
        ("[stop]\nseconds = 20\n[peers]\nlate = 0.5", "line 4: [peers] late: peers join at 30 s"),
    ],
)
def test_ineffective_settings_are_rejected(text: str, says: str) -> None:
    assert says in get_error_message(text)


def test_axis_may_affect_only_some_cells() -> None:
    assert (
        len(
            expand_cells(parse('[data]\npartition = ["iid", "dirichlet"]\nalpha = [0.1, 1.0]', "x"))
        )
        == 4
    )
    assert (
        len(
            expand_cells(
                parse(
                    "[stop]\nseconds = [5, 20]\n[[fault]]\nkind = 'crash'\nat_s = 9\nshare = 0.5",
                    "x",
                )
            )
        )
        == 2
    )


def test_utf8_bom_is_accepted_and_utf16_rejected(tmp_path: Path) -> None:
    path = tmp_path / "mine.toml"
    path.write_text("[peers]\ncount = 3", "utf-8-sig")
    assert expand_cells(load(path))[0].peers.count == 3
    path.write_text("[peers]\ncount = 3", "utf-16")
    with pytest.raises(ScenarioError, match="is not UTF-8"):
        load(path)


def test_misspelled_dataset_gets_suggestion() -> None:
    with pytest.raises(ScenarioError, match="Did you mean 'iris'"):
        build_world(get_single_cell("[data]\nsource = 'irsi'"), 1)


@pytest.mark.slow
def test_network_without_data_is_rejected() -> None:
    with pytest.raises(ScenarioError, match="leaves no peer with data"):
        build_world(get_single_cell("[peers]\ncount = 3\nrelays = 1.0"), 1)


def test_misspelled_scenario_gets_suggestion() -> None:
    with pytest.raises(ScenarioError) as error:
        load("first-lihgt")
    assert "Did you mean 'first-light'?" in error.value.sentence


def test_world_is_determined_by_seed() -> None:
    cell = get_single_cell(
        '[data]\npartition = "dirichlet"\n[peers]\ncount = 6\ntopology = "ring"\n[churn]\nkind = "phones"'
    )
    first, again, other = build_world(cell, 1), build_world(cell, 1), build_world(cell, 2)
    assert first.faults == again.faults != other.faults
    for a, b in zip(first.peers, again.peers, strict=True):
        assert a.rows is not None
        assert b.rows is not None
        np.testing.assert_array_equal(a.rows.X, b.rows.X)
    assert [len(p.rows) for p in first.peers if p.rows] != [
        len(p.rows) for p in other.peers if p.rows
    ]


def test_training_and_test_sets_are_disjoint() -> None:
    dealt = partition_dataset(get_single_cell("[peers]\ncount = 4"), 1)
    held = {row.tobytes() for row in dealt.dataset.test.X}
    trained = [row.tobytes() for share in dealt.shares if share for row in share.X]
    assert len(trained) + len(dealt.dataset.test) == 1797
    assert not held & set(trained)


def test_peer_roles_are_assigned_by_position() -> None:
    cell = get_single_cell(
        '[peers]\ncount = 10\nlate = 0.2\nrelays = 0.1\nslow = 0.3\n[attack]\nkind = "noise"\nshare = 0.2'
    )
    world = build_world(cell, 1)
    assert [p.liar for p in world.peers] == ["noise"] * 2 + [None] * 8
    assert [p.joins_at for p in world.peers] == [0.0] * 8 + [30.0] * 2
    assert [p.rows is None for p in world.peers] == [False] * 9 + [True]
    assert [p.cpu for p in world.peers] == [1.0] * 7 + [0.1] * 3
    assert assign_peer_roles(cell, 10)["others"] == {2, 3, 4, 5, 6}


def test_files_partition_gives_one_peer_per_file(tmp_path: Path) -> None:
    for name, shift in (("a", 0.0), ("b", 1.0)):
        lines = [f"{k + shift},{k % 3},{'yes' if k % 2 else 'no'}" for k in range(20)]
        (tmp_path / f"{name}.csv").write_text("x,z,ok\n" + "\n".join(lines) + "\n")
    [cell] = expand_cells(
        parse('[data]\nsource = "*.csv"\ntarget = "ok"\npartition = "files"', "x", str(tmp_path))
    )
    world = build_world(cell, 1)
    assert [len(p.rows) for p in world.peers if p.rows] == [15, 15]
    assert world.classes == ("no", "yes")
    assert len(world.test) == 10


@pytest.mark.slow
def test_categorical_and_date_columns_are_encoded(tmp_path: Path) -> None:
    """The label is true on Mondays and for the Surgery ward, so no numeric column predicts it."""
    days = np.datetime64("2026-01-05") + np.arange(420).astype("timedelta64[D]")
    wards = ["Medicine", "Surgery", "ICU"]
    lines = [
        f"{k % 11},{wards[k % 3]},{day},{'yes' if k % 7 == 0 or k % 3 == 1 else 'no'}"
        for k, day in enumerate(days)
    ]
    (tmp_path / "visits.csv").write_text("age,ward,booked,late\n" + "\n".join(lines) + "\n")
    data = '[data]\nsource = "visits.csv"\ntarget = "late"\npartition = "quantity"'
    [cell] = expand_cells(
        parse(f"{data}\n[peers]\ncount = 4\n[stop]\nseconds = 20", "x", str(tmp_path))
    )
    world = build_world(cell, 1)
    assert world.test.X.shape[1] == 12, "age, 3 of the wards, 6 of the weekday, 2 of the season"
    run = Simulation(world, 1).run()
    assert [round(score) for score in (s.score for s in run.samples[-4:])] == [1, 1, 1, 1]


def test_too_many_peers_for_dataset_is_rejected() -> None:
    with pytest.raises(ScenarioError, match="1348 rows are too few for 1000 peers"):
        build_world(get_single_cell("[peers]\ncount = 1000"), 1)


def test_fault_selects_fraction_and_rejects_unknown_peer() -> None:
    [fault] = build_world(
        get_single_cell("[peers]\ncount = 8\n[[fault]]\nkind = 'crash'\nat_s = 1\nshare = 0.5"), 1
    ).faults
    assert len(set(fault.peers)) == 4
    with pytest.raises(ScenarioError, match="there is no peer 8"):
        build_world(
            get_single_cell("[peers]\ncount = 8\n[[fault]]\nkind = 'crash'\nat_s = 1\npeers = [8]"),
            1,
        )


@pytest.mark.parametrize("name", list_builtin_scenarios())
def test_builtin_scenarios_have_description_and_expectations(name: str) -> None:
    scenario = load(name)
    assert scenario.headline.endswith(".")
    assert len(scenario.headline) <= MAX_HEADLINE
    assert scenario.findings
    assert len(scenario.seeds) >= 3
    for cell in expand_cells(scenario):
        if cell.upkeep.days is None:
            build_world(cell, scenario.seeds[0])
        else:
            build_plan(cell)
