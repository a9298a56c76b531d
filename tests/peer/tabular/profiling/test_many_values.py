"""How text columns of many values are described, and what keeping one does to the defaults."""

import pytest

from peer.tabular.loader import read_rows
from peer.tabular.new_task_request import propose_card, warn_of_lost_gaps
from peer.tabular.profiling.dataset_profile import derive_card_fields, profile_source
from protocol.cards.task_drafts import draft_task
from protocol.cards.tasks import Column, Target


@pytest.fixture
def write(tmp_path):
    def write_cells(cells):
        path = tmp_path / "pumps.csv"
        rows = [f"{cell},{k * k % 97}.5,{k * k % 89}.5\n" for k, cell in enumerate(cells)]
        path.write_text("series,flow,y\n" + "".join(rows))
        return str(path)

    return write_cells


@pytest.mark.parametrize(
    ("cells", "reason"),
    [
        ([f"type {k % 45}" for k in range(450)], "too many values"),
        ([f"type {k % 300}" for k in range(900)], "too many values"),
        ([f"type {k % 45}" if k % 45 else "737" for k in range(450)], "too many values"),
        ([f"remark {k}" if k % 2 else "all fine" for k in range(200)], "free text"),
    ],
)
def test_recurring_values_are_not_called_free_text(write, cells, reason):
    assert f"series ({reason})" in " ".join(profile_source(write(cells), "y").problems)


@pytest.mark.parametrize(("n_values", "script_model"), [(45, "ridge"), (140, "linear-sgd")])
def test_prompt_keeps_model_and_blanks_and_a_script_is_told(write, n_values, script_model):
    source = write([f"type {k % n_values}" for k in range(6 * n_values)])
    profile = profile_source(source, "y", {"series": "category"})
    prompted = derive_card_fields(profile, uncounted=profile.list_many_valued())
    assert (prompted.model, propose_card(prompted)["columns"][-1]["is_gappy"]) == ("ridge", True)
    assert not warn_of_lost_gaps(prompted, profile)

    scripted = derive_card_fields(profile)
    assert scripted.model == script_model
    assert not propose_card(scripted)["columns"][-1]["is_gappy"]
    assert warn_of_lost_gaps(scripted, profile)
    assert any("--model ridge" in note for note in scripted.notes) == (script_model != "ridge")


def test_ordinary_category_gets_no_warning(write):
    profile = profile_source(write([f"type {k % 32}" for k in range(320)]), "y")
    assert not warn_of_lost_gaps(derive_card_fields(profile), profile)


@pytest.mark.parametrize(
    ("cells", "holds"),
    [
        (["1.SP", "5.SP", "8.SP"], "category"),
        (["3.NL", "5.NL", "6.NL"], "category"),
        (["1.5SP", "5.SP", "8.SP"], "number"),
        (["1.KG", "5.KG", "8.KG"], "number"),
        (["1 SP", "5 SP", "8 SP"], "number"),
        ([f"{k}.SP" for k in range(1, 8)], "category"),
        ([f"{k}.LJ" for k in range(1, 9)], "number"),
        ([f"{k}.BPM" for k in range(55, 120)], "number"),
        (["5.PCS", "10.PCS", "20.PCS"], "number"),
        (["10.IE", "12.IE", "15.IE", "20.IE", "12.5IE"], "number"),
    ],
)
def test_dotted_codes_are_no_numbers_with_a_unit(write, cells, holds):
    assert profile_source(write(cells * 20), "y").columns[0].holds == holds


def test_task_that_took_dotted_codes_for_numbers_keeps_reading_them(write):
    task = draft_task((Column("series", False, unit="SP"),), Target("y", ()), "ridge")
    assert read_rows(task, write(["1.SP", "5.SP"] * 20), {}).X[:2, 0].tolist() == [1.0, 5.0]
