"""A sample of the generated histories of consent, and proof that they notice lost mends."""

import asyncio
from dataclasses import replace

import pytest

from peer.consent import consent_changes
from peer.core.overlay.membership import Membership
from peer.core.owner_commands import OwnerCommands
from peer.core.secagg.session_terms import SessionTerms
from peer.core.studies.member import Member
from peer.daemon import data_sources
from peer.daemon.work_history import WorkHistory
from peer.home import datasets
from peer.home.work_records import WorkRecord
from peer.operations.acceptance import data_choice, planning
from peer.operations.acceptance.vertical import VerticalOperations
from peer.operations.standing.requests import StudyRequest, TaskRequest
from peer.schemas import grant_schemas
from peer.worker import studies

from .histories import play_history

pytestmark = pytest.mark.slow


def test_daemons_do_what_the_model_of_consent_says(tmp_path):
    play_history(tmp_path, 0)


def forget_withheld_columns(monkeypatch):
    monkeypatch.setattr(data_choice, "find_withheld_reads", lambda *arguments, **keywords: {})


def forget_namesakes(monkeypatch):
    find_record = WorkHistory.find_record

    def find_own_record(history, work):
        record = find_record(history, work)
        return record if record.id in work.ids else WorkRecord()

    monkeypatch.setattr(WorkHistory, "find_record", find_own_record)


def let_fit_accept(monkeypatch):
    monkeypatch.setattr(planning, "_check_library_call", lambda *arguments, may_accept: None)


def let_standing_consent_return(monkeypatch):
    monkeypatch.setattr(planning, "_check_standing_call", lambda *arguments: None)


def rejoin_after_restore(monkeypatch):
    monkeypatch.setattr(OwnerCommands, "leave_omitted", lambda *arguments: [])


def drop_link_with_any_term(monkeypatch):
    def change_consent(record, change, now):
        grant = replace(record.grant, standing="", standing_until=None)
        return consent_changes.change_consent(type(record)(grant=grant), change, now)

    monkeypatch.setattr(grant_schemas, "change_consent", change_consent)


def keep_old_end_after_renewal(monkeypatch):
    async def stay(request, standing):
        pass

    monkeypatch.setattr(TaskRequest, "move", stay)
    monkeypatch.setattr(StudyRequest, "move", stay)


def ignore_terms_of_sessions(monkeypatch):
    monkeypatch.setattr(SessionTerms, "_check", lambda *arguments: None)


def answer_from_withdrawn_values(monkeypatch):
    monkeypatch.setattr(Member, "list_withdrawn", lambda member: [])
    monkeypatch.setattr(studies, "_require_unread", lambda *arguments: None)


def match_withheld_names_exactly(monkeypatch):
    monkeypatch.setattr(datasets, "fold_name", str)


def write_back_stale_settings(monkeypatch):
    monkeypatch.setattr(WorkHistory, "get_lock", lambda *arguments: asyncio.Lock())
    monkeypatch.setattr(data_sources, "merge_changes", lambda before, after, latest: after)


def let_vertical_tasks_read_withheld_columns(monkeypatch):
    monkeypatch.setattr(VerticalOperations, "_require_shared", lambda *arguments: None)


def trust_restored_consent(monkeypatch):
    monkeypatch.setattr(Membership, "note_restore", lambda *arguments: [])


FAULTS = (
    (forget_withheld_columns, 3),
    (forget_namesakes, 1),
    (let_fit_accept, 5),
    (let_standing_consent_return, 3),
    (rejoin_after_restore, 2),
    (drop_link_with_any_term, 1),
    (keep_old_end_after_renewal, 3),
    (ignore_terms_of_sessions, 1),
    (answer_from_withdrawn_values, 95),
    (match_withheld_names_exactly, 0),
    (write_back_stale_settings, 3),
    (let_vertical_tasks_read_withheld_columns, 0),
    (trust_restored_consent, 2),
)
"""Each fault, with a seed whose history reaches the faulty code."""


@pytest.mark.parametrize(("plant", "seed"), FAULTS)
def test_history_notices_a_planted_fault(tmp_path, monkeypatch, plant, seed):
    plant(monkeypatch)
    with pytest.raises((AssertionError, pytest.fail.Exception)):
        play_history(tmp_path, seed)
