"""The standing consent that `chinwag allow --mine` asks the daemon for."""

import pytest


@pytest.fixture
def request_consent(chinwag, daemon):
    """Return a function that runs `allow`, and returns the terms that the daemon is to draft."""

    def run(*options):
        chinwag("allow", "laptop", "--dry-run", *options)
        return daemon.body_of("POST /standing-grants")

    return run


def test_mine_covers_open_tasks_and_later_columns_without_an_end(request_consent):
    added = {"open_tasks": True, "later_columns": True, "updates": "immediate", "until": None}
    plain = request_consent()
    assert plain.keys().isdisjoint(added)
    assert request_consent("--mine") == plain | added


def test_mine_keeps_the_limits_that_the_owner_gives(request_consent):
    limits = ("--columns", "temp,rpm", "--updates", "batched", "--until", "2099-01-01")
    assert request_consent("--mine", *limits) == request_consent(*limits) | {"open_tasks": True}


def test_mine_excludes_noisy_only(chinwag, daemon):
    result = chinwag("allow", "laptop", "--mine", "--noisy-only", "--epsilon", "1", "--yes")
    assert result.code == 2
    assert "--mine excludes --noisy-only" in result.err
    assert daemon.asked == []
