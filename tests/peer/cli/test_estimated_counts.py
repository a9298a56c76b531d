"""Estimated numbers of devices and rows are reported as such."""

from peer.client.responses import view_response
from peer.reports.card_html import _describe_training


def test_status_says_about_for_an_estimate(chinwag, daemon, sample):
    task = sample.task() | {"is_rows_estimated": True}
    daemon.respond("GET /status", sample.status(tasks=[task]))
    assert "made of 3 peers, about 1,236 rows" in chinwag("status").out


def test_model_card_says_about_for_an_estimate():
    card = {"model": "lda", "variant": "shared", "peers": 300.0, "rows": 9000.4}
    assert "on 9,000 rows on 300 devices" in _describe_training(view_response(card))
    card |= {"is_peers_estimated": True, "is_rows_estimated": True}
    assert "on about 9,000 rows on about 300 devices" in _describe_training(view_response(card))
