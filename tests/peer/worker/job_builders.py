"""Trainer jobs with the settings that most tests share."""

from peer.core.release_rule.jobs import CompareRows
from peer.learning.trees.privacy_limits import TreeLimits
from peer.worker.requests import OpenRows

DEFAULT_TREE_LIMITS = TreeLimits(min_leaf=1, max_bins=255, max_depth=16)


def build_open_job(card, *, is_trial=False, **settings):
    return OpenRows(
        card=card, settings=settings, tree_limits=DEFAULT_TREE_LIMITS, is_trial=is_trial
    )


def build_comparison(view, scopes, releases, *, min_rows=20, is_per_site=False):
    """Return the job that compares a view while no other one is in use."""
    return CompareRows(
        view=view,
        min_rows=min_rows,
        is_per_site=is_per_site,
        scopes=scopes,
        releases=releases,
        in_use=[],
        idle={},
        retired=[],
    )
