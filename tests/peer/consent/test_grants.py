"""Tests of grant enforcement, including a comparison with a brute-force reference."""

from __future__ import annotations

import math
from dataclasses import replace
from functools import cache
from random import Random

import pytest

from peer.consent.grants import (
    DAMAGED,
    DAY_MIN,
    MAX_RETRY_DELAY_S,
    DenialReason,
    DeviceConditions,
    DisclosureRequest,
    Grant,
    PublishTarget,
    compute_retry_delay,
    find_denial_reason,
)

NAS, PI, ATTIC = b"n" * 32, b"p" * 32, b"a" * 32
NIGHT = Grant(until=2_000.0, hours=(22 * 60, 6 * 60), every_s=600.0, only=(NAS, PI))
THRIFTY = Grant(not_on_battery=True, not_metered=True)
HOME = Grant(publish=PublishTarget("mqtt://nas:1883", "home/heating", is_asked=True))
FINE = DisclosureRequest(at=1_000.0, minute=23 * 60, to=NAS, last=400.0)


@cache
def minutes(hours: tuple[int, int] | None) -> set[int]:
    """Enumerate the minutes of the day within the allowed hours."""
    if hours is None:
        return set(range(DAY_MIN))
    found, minute = set(), hours[0]
    while minute != hours[1]:
        found.add(minute)
        minute = 0 if minute == DAY_MIN - 1 else minute + 1
    return found


@cache
def list_closing_minutes(hours):
    """Return the last five minutes of the sharing hours that lie in their second half."""
    length = len(minutes(hours))
    ordered = [(hours[0] + step) % DAY_MIN for step in range(length)]
    return ordered[math.ceil(length / 2) :][-5:]


def evaluate_reference_policy(
    grant: Grant | None, request: DisclosureRequest
) -> DenialReason | None:
    """Evaluate a grant independently, by enumerating minutes and allowing only what is explicitly
    permitted.
    """
    if grant is None:
        return DenialReason.NOT_ACCEPTED
    has_time = grant.until is None or request.at + 60 < grant.until
    has_hours = grant.hours is None or request.minute not in list_closing_minutes(grant.hours)
    fine = {
        DenialReason.DAMAGED: grant.is_whole,
        DenialReason.PAUSED: not request.is_paused,
        DenialReason.NOT_COMPARED: not request.is_waiting,
        DenialReason.OVER: grant.until is None or request.at < grant.until,
        DenialReason.OTHER_HOURS: request.minute in minutes(grant.hours),
        DenialReason.EXPOSES_OTHERS: not request.is_held,
        DenialReason.ON_BATTERY: not (grant.not_on_battery and request.around.on_battery is True),
        DenialReason.POWER_UNKNOWN: not (
            grant.not_on_battery and request.around.on_battery is None
        ),
        DenialReason.METERED: not (grant.not_metered and request.around.is_metered is True),
        DenialReason.NETWORK_UNKNOWN: not (grant.not_metered and request.around.is_metered is None),
        DenialReason.OTHER_PEERS: grant.only is None
        or request.to is None
        or any(request.to == peer for peer in grant.only),
        DenialReason.NOT_PUBLISHED: not request.is_public or grant.publish is not None,
        DenialReason.TOO_SOON: grant.every_s == 0.0
        or request.last is None
        or request.at - request.last >= grant.every_s,
        DenialReason.CLOSING: not request.begins_noisy_session or (has_time and has_hours),
    }
    return next((why for why in DenialReason if not fine.get(why, True)), None)


@pytest.mark.slow
def test_random_requests_match_reference_policy() -> None:
    random = Random(15)
    times = [
        0.0,
        1.0,
        599.0,
        600.0,
        601.0,
        939.0,
        940.0,
        1_000.0,
        1_600.0,
        2_000.0,
        -5.0,
        math.inf,
        -math.inf,
        math.nan,
    ]
    edges = [0, 1, 359, 360, 361, 719, 720, 1319, 1320, 1321, 1439]
    peers = [NAS, PI, ATTIC]
    seen = dict.fromkeys((None, *DenialReason), 0)
    for _ in range(120_000):
        start, end = random.sample(edges, 2)
        grant = Grant(
            random.choice([None, None, 1_000.0, 2_000.0, math.inf, math.nan]),
            random.choice([None, (start, end)]),
            random.choice([0.0, 0.0, 1.0, 600.0]),
            random.choice([None, tuple(random.sample(peers, random.randint(1, 3)))]),
            random.random() < 0.3,
            random.random() < 0.3,
            random.choice([None, HOME.publish]),
            random.random() < 0.95,
        )
        last_minutes = [(end - left) % DAY_MIN for left in range(1, 7)]
        asked = DisclosureRequest(
            random.choice(times),
            random.choice([*edges, *last_minutes, random.randrange(DAY_MIN)]),
            random.choice([None, *peers]),
            random.choice([None, *times]),
            random.random() < 0.1,
            random.random() < 0.1,
            DeviceConditions(
                random.choice([None, True, False, False]), random.choice([None, True, False, False])
            ),
            random.random() < 0.3,
            random.random() < 0.05,
            random.random() < 0.7,
        )
        given = None if random.random() < 0.05 else grant
        why = find_denial_reason(given, asked)
        assert why is evaluate_reference_policy(given, asked), (given, asked)
        seen[why] += 1
    assert min(seen.values()) > 2_000


@pytest.mark.parametrize(
    ("grant", "request_", "why"),
    [
        (None, FINE, DenialReason.NOT_ACCEPTED),
        (NIGHT, FINE._replace(is_paused=True), DenialReason.PAUSED),
        (NIGHT, FINE._replace(is_waiting=True), DenialReason.NOT_COMPARED),
        (NIGHT, FINE._replace(at=2_000.0), DenialReason.OVER),
        (NIGHT, FINE._replace(at=math.nan), DenialReason.OVER),
        (NIGHT, FINE._replace(minute=6 * 60), DenialReason.OTHER_HOURS),
        (THRIFTY, FINE._replace(around=DeviceConditions(True, False)), DenialReason.ON_BATTERY),
        (THRIFTY, FINE._replace(around=DeviceConditions(None, False)), DenialReason.POWER_UNKNOWN),
        (THRIFTY, FINE._replace(around=DeviceConditions(False, True)), DenialReason.METERED),
        (
            THRIFTY,
            FINE._replace(around=DeviceConditions(False, None)),
            DenialReason.NETWORK_UNKNOWN,
        ),
        (THRIFTY, FINE._replace(around=DeviceConditions(False, False)), None),
        (NIGHT, FINE._replace(to=ATTIC), DenialReason.OTHER_PEERS),
        (NIGHT, FINE._replace(last=401.0), DenialReason.TOO_SOON),
        (NIGHT, FINE._replace(is_public=True), DenialReason.NOT_PUBLISHED),
        (HOME, FINE._replace(is_public=True), None),
        (DAMAGED, FINE, DenialReason.DAMAGED),
        (NIGHT, FINE, None),
        (NIGHT, FINE._replace(minute=5 * 60 + 59), None),
        (Grant(), DisclosureRequest(0.0, 0), None),
    ],
)
def test_each_term_has_its_own_denial_reason(
    grant: Grant | None, request_: DisclosureRequest, why: DenialReason | None
) -> None:
    assert find_denial_reason(grant, request_) is why


def test_retry_delay_depends_on_denial_reason() -> None:
    waits = {
        DenialReason.OTHER_HOURS: FINE._replace(minute=21 * 60 + 45),
        DenialReason.TOO_SOON: FINE._replace(last=990.0),
        DenialReason.OTHER_PEERS: FINE._replace(to=ATTIC),
        DenialReason.NOT_COMPARED: FINE._replace(is_waiting=True),
    }
    assert [compute_retry_delay(NIGHT, asked, why) for why, asked in waits.items()] == [
        900.0,
        590.0,
        MAX_RETRY_DELAY_S,
        5.0,
    ]


@pytest.mark.parametrize("grant", [Grant(), NIGHT, THRIFTY, HOME, replace(NIGHT, only=None)])
def test_grant_round_trips_through_json(grant: Grant) -> None:
    assert Grant.read(grant.to_json()) == grant


@pytest.mark.parametrize(
    "text",
    ["", "{}", "[]", NIGHT.to_json().replace("1320", "9999"), NIGHT.to_json().replace('"6e', '"6')],
)
def test_malformed_grant_is_read_as_damaged(text: str) -> None:
    assert Grant.read(text) == DAMAGED


@pytest.mark.parametrize(
    "terms",
    [
        {"hours": (5, 5)},
        {"hours": (0, 1440)},
        {"every_s": -1.0},
        {"every_s": math.nan},
        {"only": ()},
    ],
)
def test_invalid_terms_are_rejected(terms: dict[str, object]) -> None:
    with pytest.raises(ValueError, match="must be"):
        Grant(**terms)  # type: ignore[arg-type]


@pytest.mark.parametrize(
    "topic",
    ["", "/", "home/", "/home", "$SYS/x", "home/#", "home/+/x", "home\n", "h" * 201, 5, None],
)
def test_invalid_publish_topic_is_rejected(topic: object) -> None:
    with pytest.raises(ValueError, match="a topic"):
        PublishTarget("mqtt://nas:1883", topic)  # type: ignore[arg-type]
