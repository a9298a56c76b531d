"""Tests of request body parsing and its error messages."""

from __future__ import annotations

import json
from typing import Any

import msgspec
import pytest

from peer.cli.datasets.row_preview import draft_from_card
from peer.client.responses import view_response
from peer.core.tasks.reporting.summary import describe
from peer.schemas.requests import Acceptance, Departure, NewTask, parse_body
from peer.schemas.responses import Task as TaskResponse
from peer.schemas.responses import Thresholds
from peer.text.errors import ControlError, Exit
from protocol.wire import WireError

TASK = {
    "name": "pumps",
    "columns": [{"name": "temp", "unit": "°C"}, {"name": "rpm"}],
    "target": {"name": "fault", "classes": ["no", "yes"]},
    "model": "lda",
    "privacy": "open",
}


def read_task(**changes: Any) -> NewTask:
    return parse_body(NewTask, json.dumps(TASK | changes).encode())


def test_task_request_builds_card() -> None:
    card = read_task(alpha=1).build_card(b"n" * 32, b"a" * 32, 1000)
    assert card.name == "pumps"
    assert card.columns[0].unit == "°C"
    assert card.columns[1].unit is None
    assert card.target.classes == ("no", "yes")
    assert card.alpha == 1.0
    assert card.thresholds.min_rows == 20
    assert (card.network, card.author, card.created) == (b"n" * 32, b"a" * 32, 1000)


def test_derived_columns_add_required_capability() -> None:
    ward = {"name": "ward: ICU", "source": "ward", "texts": ["ICU"]}
    other = {"name": "ward: other", "source": "ward", "texts": ["ICU", ""], "is_other": True}
    card = read_task(
        columns=[ward, other, {"name": "day", "source": "booked", "part": "monday"}]
    ).build_card(b"n" * 32, b"a" * 32, 1000)
    assert card.needs == ("made-columns",)
    assert card.columns[1].texts == ("ICU", "")
    assert read_task().build_card(b"n" * 32, b"a" * 32, 1000).needs is None


def test_secagg_card_includes_ranges_and_thresholds() -> None:
    ranged = [{"name": "temp", "low": 0, "high": 50}, {"name": "rpm", "low": 0, "high": 2000}]
    limits = {"min_peers": 4, "colluders": 2}
    private = read_task(
        columns=ranged,
        target={"name": "load", "low": 0, "high": 5},
        model="ridge",
        privacy="sums",
        thresholds=limits,
    )
    card = private.build_card(b"n" * 32, b"a" * 32, 1000)
    summary = describe(b"t" * 32, card) | {
        "author_name": "pi",
        "decision": "offered",
        "declined": None,
        "grant": None,
    }
    summary |= {"former_ids": [], "is_closed": False}
    found = msgspec.convert(summary, TaskResponse)
    assert found.target_range == (0.0, 5.0)
    assert found.thresholds == Thresholds(min_rows=20, min_peers=4, max_rows=2**40, colluders=2)
    assert json.loads(msgspec.json.encode(found)) == summary
    assert draft_from_card(view_response(summary)).target == card.target, (
        "so that its rows can be read as the task wants them"
    )
    assert "target_range" not in describe(
        b"t" * 32, read_task().build_card(b"n" * 32, b"a" * 32, 1000)
    )
    with pytest.raises(WireError, match="only to secure aggregation"):
        read_task(thresholds=limits).build_card(b"n" * 32, b"a" * 32, 1000)


def test_text_is_normalized_to_nfc() -> None:
    assert read_task(name="Ku\u0308che").build_card(b"n" * 32, b"a" * 32, 0).name == "K\u00fcche"


def test_misspelled_field_gets_suggestion() -> None:
    with pytest.raises(ControlError) as caught:
        read_task(thresholds={"min_row": 3})
    assert caught.value.exit == Exit.USAGE
    assert "'min_row'" in caught.value.sentence
    assert "did you mean 'min_rows'?" in caught.value.sentence
    with pytest.raises(ControlError, match="there are: at_once, erase"):
        parse_body(Departure, b'{"zzz": true}')


@pytest.mark.parametrize(
    "body", [b"{", b"[]", b'{"erase": 1}', b"\xff", b"null", b'{"erase": true} x']
)
def test_malformed_body_gives_one_line_error(body: bytes) -> None:
    with pytest.raises(ControlError) as caught:
        parse_body(Departure, body)
    assert caught.value.exit == Exit.USAGE
    assert "\n" not in caught.value.sentence


def test_empty_body_uses_defaults() -> None:
    assert parse_body(Acceptance, b"") == Acceptance()


@pytest.mark.parametrize(
    ("changes", "word"),
    [
        ({"model": "gpt"}, "model"),
        ({"columns": []}, "columns"),
        ({"name": ""}, "name"),
        ({"name": "a\u202eb"}, "name"),
        ({"target": {"name": "temp", "classes": ["a", "b"]}}, "twice"),
        ({"model": "ridge"}, "classes"),
        ({"alpha": -1}, "alpha"),
        ({"ends": 1000}, "ends"),
        ({"columns": [{"name": "x", "low": 2, "high": 1}]}, "range"),
    ],
)
def test_invalid_card_names_bad_field(changes: dict[str, Any], word: str) -> None:
    with pytest.raises(WireError, match=word):
        read_task(**changes).build_card(b"n" * 32, b"a" * 32, 1000)


def test_task_without_a_privacy_mode_is_refused() -> None:
    with pytest.raises(WireError, match="privacy"):
        read_task(privacy=None).build_card(b"n" * 32, b"a" * 32, 1000)
