"""Tests that a new task starts from the recodes and units that its dataset has saved."""

import pytest

from peer.tabular.profiling.dataset_profile import profile_source

SEXES = ("kvinna", "man", "K")
CSV = "temp,sex,died\n" + "".join(
    f"{60 + k % 17},{SEXES[k % 3]},{'ja' if k % 2 else 'nej'}\n" for k in range(90)
)
RECODES = {"sex:kvinna": "F", "sex:k": "F", "sex:man": "M", "died:ja": "yes", "died:nej": "no"}


@pytest.fixture
def file(tmp_path):
    path = tmp_path / "trial.csv"
    path.write_text(CSV)
    return str(path)


def test_profile_lists_the_recoded_values(file):
    profile = profile_source(file, "died", overrides=RECODES)
    assert (profile.columns[1].texts, profile.classes) == (("F", "M"), {"no": 45, "yes": 45})


def test_category_that_is_recoded_as_missing_is_not_listed(file):
    assert profile_source(file, "sex", overrides={"sex:K": "NA"}).classes == {
        "kvinna": 30,
        "man": 30,
    }


def test_new_task_uses_the_saved_mapping_unless_an_option_overrides_it(
    chinwag, request, sample, file
):
    assert chinwag("init", "--data", file, "--target", "died").code == 0
    options = [f"--map={cell}={meaning}" for cell, meaning in RECODES.items()]
    assert chinwag("data", "add", file, *options, "--map=temp: unit=°F").code == 0
    daemon = request.getfixturevalue("daemon")
    daemon.respond("GET /status", sample.status())
    daemon.respond("GET /tasks", {"tasks": []})
    daemon.respond("POST /tasks", {"id": "12" * 32})
    daemon.respond(f"POST /tasks/{'12' * 32}/accept", {"id": "12" * 32})

    ran = chinwag("task", "new", "risk", "--privacy", "open", "--map", "sex:man=male", "--yes")
    assert "saved mapping applies" in ran.out
    card = daemon.body_of("POST /tasks")
    assert card["target"]["classes"] == ["no", "yes"]
    assert card["columns"][0]["unit"] == "°F"
    assert {text for column in card["columns"][1:] for text in column["texts"]} == {"F", "male"}
    assert daemon.body_of(f"POST /tasks/{'12' * 32}/accept")["map"] == RECODES | {
        "sex:man": "male",
        "temp: unit": "°F",
    }


@pytest.mark.parametrize(
    ("entry", "is_withheld"),
    [("temp=NA", True), ("lactate=NA", False), ("temp:99=NA", False)],
)
def test_saved_entry_withholds_only_a_column_that_the_file_has(chinwag, file, entry, is_withheld):
    assert chinwag("init", "--data", file).code == 0
    ran = chinwag("data", "add", file, "--map", entry)
    assert ran.code == 0
    assert ("withheld  temp" in ran.out) == is_withheld
