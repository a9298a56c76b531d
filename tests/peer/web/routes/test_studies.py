"""Tests of the endpoint that creates a study."""

import pytest

from peer.home.config import RowsTable
from peer.web.routes.studies import StudyApi

from .test_datasets import METER, run_with_daemon


@pytest.mark.slow
def test_old_member_never_changes_the_chosen_policy(tmp_path, monkeypatch):
    monkeypatch.setattr(StudyApi, "_list_outdated_members", lambda api, card: ["old-pi"])
    source = tmp_path / "meter.csv"
    source.write_text(METER)

    def act(control):
        def propose(default=None, **terms):
            body = {
                "terms": {"name": "trial", **terms},
                "default_updates": default,
                "dry_run": True,
            }
            study = control.post("/studies", body, 60)
            return study["updates"], any("old-pi" in note for note in study["notes"])

        assert propose() == ("batched", True)
        assert propose(updates="per-site") == ("per-site", True)
        assert propose(default="immediate") == ("immediate", True)
        control.post("/default-updates", {"updates": "per-site"})
        assert propose() == ("per-site", True)
        assert propose(updates="batched") == ("batched", True)

    run_with_daemon(tmp_path, act, RowsTable(source=str(source)))
