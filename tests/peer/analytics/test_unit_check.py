"""A study refuses questions on a column that one site has in another unit."""

from dataclasses import replace

import numpy as np
import pandas as pd
import pytest

from chinwag import Study, StudyError
from peer.analytics.queries import unit_check
from peer.analytics.queries.unit_check import sum_blurred_powers
from peer.core.studies.stored_state import Enrolment
from peer.learning.encoded_dataset import Rows
from scenarios.upkeep.secagg_test_network import Consortium
from tests.soak.studies import SimulatedStudy


def make_sites(convert=lambda weights: weights):
    random = np.random.default_rng(0)
    sites = [
        pd.DataFrame({"weight": random.normal(75, 13, 200), "age": random.uniform(30, 80, 200)})
        for _ in range(3)
    ]
    sites[2]["weight"] = convert(sites[2].weight)
    return sites


POUNDS = make_sites(lambda weights: 2.20462 * weights)


@pytest.mark.parametrize(
    "convert", [lambda x: 2.20462 * x, lambda x: x / 10, lambda x: 88.4 * x, lambda x: x + 273.15]
)
def test_every_question_that_reads_the_column_is_refused(convert):
    study = Study.local(make_sites(convert))
    study.define(half="weight / 2")
    for ask in (
        lambda: study.mean("weight", where="age < 40"),
        lambda: study.count(where="weight > 70"),
        lambda: study.glm("age ~ half"),
        lambda: study.population("heavy", "weight > 90"),
    ):
        with pytest.raises(StudyError, match="Site 3: weight"):
            ask()
    assert study.mean("age").answer.rows == 600


@pytest.mark.parametrize(
    "convert", [lambda x: x + 20, lambda x: np.linspace(3, 50, 200), lambda x: x * np.nan]
)
def test_site_with_other_patients_needs_no_confirmation(convert):
    assert Study.local(make_sites(convert)).mean("weight").answer.rows == 600


@pytest.mark.parametrize(
    ("entries", "factor"), [({"weight: scale": "same"}, 1), ({"weight: unit": "lb*0.5"}, 0.5)]
)
def test_owner_confirms_or_converts(entries, factor):
    mean = Study.local(POUNDS, mappings={3: entries}).mean("weight").to_frame()["mean"].iloc[0]
    assert mean == pytest.approx(
        np.mean([POUNDS[0].weight, POUNDS[1].weight, factor * POUNDS[2].weight])
    )


@pytest.mark.parametrize("factor", [1.0, 38.67])
def test_two_sites_in_another_unit_do_not_hide_each_other(factor):
    random = np.random.default_rng(0)
    sites = [
        pd.DataFrame(
            {"chol": each * random.normal(5.2, 1, 300), "age": random.uniform(30, 80, 300)}
        )
        for each in (1, 1, 1, factor, factor)
    ]
    study = Study.local(sites)
    if factor == 1.0:
        assert study.mean("chol").answer.rows == 1500
    else:
        with pytest.raises(StudyError, match="Site 4: chol"):
            study.mean("chol")


def test_mapping_of_an_unknown_site_is_refused():
    with pytest.raises(StudyError, match="no site 4"):
        Study.local(POUNDS, mappings={4: {}})


def test_private_and_stored_studies_compare_nothing(monkeypatch):
    monkeypatch.setattr(
        unit_check, "sum_blurred_powers", lambda *_: pytest.fail("totals were sent")
    )
    Study.local(POUNDS, epsilon=10, ranges={"weight": (0, 300)}).mean("weight")
    stored = Study.local(POUNDS)
    stored._backend.card = replace(stored._backend.card, checks_units=None)
    assert stored.mean("weight").answer.rows == 600


def test_totals_repeat_and_do_not_reveal_the_row_that_a_population_excludes():
    random = np.random.default_rng(1)
    estimates = []
    excluded = []
    for _ in range(200):
        values = random.normal(75, 13, 200)
        count, total, _ = sum_blurred_powers(values, 5)
        assert sum_blurred_powers(values[::-1], 5)[1] == total
        estimates.append(200 * total / count - values[1:].sum())
        excluded.append(values[0])
    assert np.std(np.subtract(estimates, excluded)) > 3 * 13


def test_totals_omit_outliers_and_sites_with_few_values():
    values = np.linspace(60, 90, 100)
    assert sum_blurred_powers(np.append(values, 1e6), 5)[1] < 2 * values.sum()
    assert not sum_blurred_powers(values[:9], 5).any()
    assert not sum_blurred_powers(np.append(np.zeros(96), values[:4]), 5).any()


def test_only_the_owner_learns_of_the_doubt_and_confirms_it_without_a_refresh():
    world = Consortium(3)
    for device, factor in zip(world.devices, (1, 1, 10), strict=True):
        X = device.rows.X.copy()
        X[:, 0] = factor * np.linspace(5, 6, len(X))
        world.set_rows(device, Rows(X, device.rows.y))
    study = SimulatedStudy(world)
    study.accept(world.devices)
    study.wait(study.start())
    error = study.wait(study.ask(kind="mean", columns=["u"]))
    assert error.startswith("A site seems to have u in another unit.")
    world.run(1.0)
    doubts = [study.get_member(device).log.list_unit_doubts({}) for device in world.devices]
    assert list(map(len, doubts)) == [0, 0, 1]

    owner = world.devices[2]
    enrolment = Enrolment("", doubts[2][0].if_yes, "rows", "rows")
    study.command(owner, "accept", enrolment=enrolment, is_optional=False, disclosure=[])
    assert study.wait(study.ask(kind="mean", columns=["u"])).devices == 3
    assert study.get_member(owner).log.list_unit_doubts(enrolment.mapping) == []
