"""Tests of generated tasks, the target's time zone, the cases of slots and the JUnit report."""

import json
import os
import shlex
import sys
from dataclasses import replace
from datetime import datetime, timedelta
from itertools import count
from random import Random
from unittest.mock import Mock
from xml.etree import ElementTree
from zoneinfo import ZoneInfo

import numpy as np
import pytest

from chinwag import main
from protocol.cards.tasks import DATE_PARTS
from protocol.conformance.awkward_values import LISTED
from protocol.conformance.case import PROFILES, Role
from protocol.conformance.cases import cases, connection_slots
from protocol.conformance.cases.histories import changing_files
from protocol.conformance.cases.histories.history import History
from protocol.conformance.fixtures import Kit
from protocol.conformance.generated_tasks import (
    CLASSES,
    GeneratedFile,
    draw_categories,
    draw_numbers,
)
from protocol.conformance.managed_runs import split_into_batches
from protocol.conformance.reference_statistics import compute_statistics
from protocol.conformance.report import dump_run, format_junit, load_run
from protocol.conformance.runner import CaseOutcome, select_cases
from protocol.conformance.targets import TIME_ZONES, choose_time_zone
from protocol.conformance.verdicts import Behaviour, Ending, Failed, Hung, Unclean, WrongCode

REPORTS_ENVIRONMENT = """
import json, os, sys
json.dump(dict(os.environ), open(sys.argv[1], "w"))
print('{"event": "listening"}', flush=True)
input()
"""


def draw_tasks(seed, monkeypatch):
    """Return the files, models and kinds of statistics of one history."""
    create = Mock()
    monkeypatch.setattr(changing_files, "ChangingTask", create)
    changing_files.GeneratedTaskModel(History(Mock(seed=seed)))
    return [call.args[1:] for call in create.call_args_list]


@pytest.mark.parametrize("seed", range(5))
def test_every_seed_covers_both_models_and_statistics_and_every_column(seed, monkeypatch):
    tasks = draw_tasks(seed, monkeypatch)
    assert {task[1:] for task in tasks} == {
        (model, is_stored) for model in ("ridge", "lda") for is_stored in (False, True)
    }
    columns = [column for file, _, _ in tasks for column in file.columns]
    numeric = {(each.low, each.high, each.is_gappy) for each in columns if not each.source}
    assert len(numeric) == 2 * len(changing_files.RANGES)
    assert {column.is_gappy for column in columns if column.part} == {False, True}
    assert any("" in column.texts for column in columns if column.texts)
    assert {column.part for column in columns} == {*DATE_PARTS, None}
    assert {column.texts for column in columns} >= {(label,) for label in LISTED}
    assert {file.target.classes for file, _, _ in tasks} == {*CLASSES, ()}
    for file, _, _ in tasks:
        assert not file.has_rare_category(file.table)
        assert len({tuple(row.values()) for row in file.table}) < len(file.table)


def test_seed_fixes_the_tasks_and_their_rows(monkeypatch):
    def describe(seed):
        return [(file.columns, file.table) for file, _, _ in draw_tasks(seed, monkeypatch)]

    assert describe(1) == describe(1) != describe(2)


@pytest.mark.parametrize("seed", range(5))
def test_every_change_alters_the_statistics_of_valid_rows(seed):
    random = Random(seed)
    file = GeneratedFile(random, [draw_numbers(0.0, 100.0, random, "a")], ())
    task, _ = Kit(1.8e9, b"").make_task(columns=file.columns, target=file.target)
    before = compute_statistics(task, file.table)["second"]
    unchanged = []
    for change, [table, *_] in file.draw_changes().items():
        assert all(0 <= row["a"] <= 100 for row in table)
        if np.allclose(compute_statistics(task, table)["second"], before, rtol=1e-12):
            unchanged.append(change.split()[0])
    assert unchanged == ["saves", "empties"]  # This file has no nullable column.
    assert {row["a"] for row in file.draw_invalid_rows() if row["y"] is not None} == {-0.25, 100.25}


def test_only_a_file_with_a_rare_category_is_judged_leniently():
    random = Random(1)
    file = GeneratedFile(random, [draw_categories(True, random, "a")], ())
    assert file.has_rare_category(file.table[:1] * 4)
    assert not file.has_rare_category(file.table[:1] * 5)


def test_time_zones_are_always_an_hour_or_more_from_utc():
    assert {choose_time_zone(seed) for seed in range(10)} == set(TIME_ZONES)
    for name in TIME_ZONES:
        for month in range(1, 13):
            assert abs(ZoneInfo(name).utcoffset(datetime(2026, month, 15))) >= timedelta(hours=1)


@pytest.mark.slow
def test_target_differs_only_in_its_time_zone_which_every_report_names(tmp_path, capsys):
    peer = shlex.join([sys.executable, "-c", REPORTS_ENVIRONMENT, str(tmp_path / "environment")])
    reports = [f"--{kind}={tmp_path / kind}" for kind in ("out", "junit", "html")]
    main(["conformance", "check", "--peer", peer, "--only=3.3.1/1", "--seed=2", *reports])
    zone = choose_time_zone(2)
    assert json.loads((tmp_path / "environment").read_text()) == os.environ | {"TZ": zone}
    assert zone in "".join(capsys.readouterr())
    assert all(zone in (tmp_path / kind).read_text() for kind in ("out", "junit", "html"))


def test_saved_run_keeps_the_time_zone_and_an_older_one_has_none():
    outcome = CaseOutcome(cases()[0], Behaviour.OK, Ending.NONE, "", 0.0, time_zone="Asia/Kolkata")
    saved = json.loads(dump_run([outcome], "peer"))
    assert load_run(json.dumps(saved))[1][0].time_zone == "Asia/Kolkata"
    del saved["outcomes"][0]["time_zone"]
    assert load_run(json.dumps(saved))[1][0].time_zone is None


@pytest.mark.parametrize("behaviour", [Behaviour.FAILED, Behaviour.ERROR, Behaviour.UNIMPLEMENTED])
def test_junit_is_well_formed_and_keeps_the_text(behaviour):
    forbidden = "".join(map(chr, [*range(9), 11, 12, *range(14, 32), 0xD800, 0xFFFE, 0xFFFF]))
    says = f'\x1b[1;31m<弁>\x1b[0m{forbidden} & "😀"\n\t]]>'
    outcome = CaseOutcome(cases()[0], behaviour, Ending.NONE, says, 0.0)
    outcomes = [outcome, replace(outcome, time_zone="Asia/Kolkata")]
    report = ElementTree.fromstring(format_junit(outcomes, f"peer{forbidden}").encode())
    assert report.find(".//testcase/*").get("message").startswith('<弁> & "😀"\n\t]]>')


def test_cases_that_fill_the_slots_run_alone_and_only_on_a_target_of_the_kit():
    filling = [case for case in cases() if case.needs_own_target]
    assert [case.level.value for case in filling] == ["SHOULD", "SHOULD"]
    assert all([case] in split_into_batches(cases()) for case in filling)
    assert not set(filling) & set(select_cases(cases(), PROFILES, Role.LISTENER))
    assert set(filling) < set(select_cases(cases(), PROFILES, Role.LISTENER, is_managed=True))


@pytest.mark.parametrize("refusal", [WrongCode, Unclean, Hung])
def test_target_may_refuse_members_for_a_minute_but_no_longer(monkeypatch, refusal):
    monkeypatch.setattr(connection_slots, "time", Mock())

    def admit(n_refusals):
        handshake = Mock(side_effect=[*[refusal("refused")] * n_refusals, Mock()])
        connection_slots.expect_admission(Mock(clock=count().__next__, handshake=handshake), "")

    admit(60)
    with pytest.raises(Failed, match="refused"):
        admit(61)
