"""Tests of the footnotes under a query result."""

from peer.analytics.display import list_footnotes
from peer.analytics.queries.query_results import EVENTS, Answer, Section


def test_withheld_event_counts_are_counted_as_suppressed():
    events = Section(EVENTS, ["level", "n", "events"], 1, [["a", 40, "<5"], ["b", 40, 20]])
    answer = Answer("A regression.", ["term", "b"], 1, [["x", 0.5]], rows=80, sections=[events])
    assert "suppressed cells: 1" in " ".join(list_footnotes(answer, None))
