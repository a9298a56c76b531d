"""A repeated `setup` recognizes a consent that the owner has narrowed since."""

from types import SimpleNamespace

import pytest

from peer.cli.membership.inviter_consent import _find_later_change
from peer.consent.standing_consent import StandingTerms


def make_grant(name, state, topics):
    names = {"device": "d", "device_name": "pi", "dataset": "s", "dataset_name": "air"}
    terms = StandingTerms(columns=["temp"], until=None, topics=topics, **names)
    return SimpleNamespace(id=name, state=state, terms=terms)


@pytest.mark.parametrize(("topics", "is_changed"), [([], True), (["home/#"], False)])
def test_consent_without_the_topics_counts_as_a_change(topics, is_changed):
    first = make_grant("first", "revoked", ["home/#"])
    latest = make_grant("latest", "active", topics)
    draft = make_grant("draft", "active", ["home/#"])
    assert _find_later_change([first, latest], draft) is (latest if is_changed else None)
