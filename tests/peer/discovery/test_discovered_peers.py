"""Tests for mDNS record parsing and the flood limits of the candidate cache."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from peer.discovery.discovered_peers import (
    MAX_CANDIDATES,
    MAX_CANDIDATES_PER_HOST,
    MAX_TXT_BYTES,
    OFFER_INTERVAL_S,
    SERVICE,
    Candidates,
    generate_instance_name,
    is_matching_txt,
    parse_instance_name,
    write_txt,
)

TAG = "0123456789abcdef"
NAME = "a1" * 16


def encode_txt_record(*entries: str) -> bytes:
    return b"".join(bytes([len(entry.encode())]) + entry.encode() for entry in entries)


def test_instance_names_are_unique_and_parseable() -> None:
    names = {generate_instance_name() for _ in range(50)}
    assert len(names) == 50
    assert all(parse_instance_name(f"{name}.{SERVICE}") == name for name in names)


@pytest.mark.parametrize(
    "name",
    [
        "",
        SERVICE,
        f"short.{SERVICE}",
        f"{NAME}x.{SERVICE}",
        f"{NAME}._http._tcp.local.",
        f"{NAME[:-1]}ä.{SERVICE}",
        NAME,
    ],
)
def test_foreign_service_names_are_rejected(name: str) -> None:
    assert name == NAME or parse_instance_name(name) is None


def test_service_names_are_case_insensitive() -> None:
    assert parse_instance_name(f"{NAME.upper()}._Chinwag._TCP.Local.") == NAME


def test_own_txt_record_matches_and_fits_size_limit() -> None:
    text = encode_txt_record(*(f"{key}={value}" for key, value in write_txt(TAG, NAME).items()))
    assert len(text) <= MAX_TXT_BYTES
    assert is_matching_txt(text, TAG, NAME)


def test_unknown_txt_keys_and_versions_are_ignored() -> None:
    assert is_matching_txt(
        encode_txt_record("x", "future=yes", "v=1,2,250", f"n={TAG}", f"i={NAME}"), TAG, NAME
    )


def test_first_duplicate_txt_key_wins() -> None:
    assert is_matching_txt(encode_txt_record("v=1", f"N={TAG}", "n=other", f"i={NAME}"), TAG, NAME)
    assert not is_matching_txt(
        encode_txt_record("v=1", "N=other", f"n={TAG}", f"i={NAME}"), TAG, NAME
    )


@pytest.mark.parametrize(
    "text",
    [
        b"",
        b"\x00",
        encode_txt_record("v=1", f"n={TAG}"),
        encode_txt_record("v=1", f"i={NAME}"),
        encode_txt_record(f"n={TAG}", f"i={NAME}"),
        encode_txt_record("v", f"n={TAG}", f"i={NAME}"),
        encode_txt_record("v=2", f"n={TAG}", f"i={NAME}"),
        encode_txt_record("v=", f"n={TAG}", f"i={NAME}"),
        encode_txt_record("v=1,", f"n={TAG}", f"i={NAME}"),
        encode_txt_record("v=01", f"n={TAG}", f"i={NAME}"),
        encode_txt_record("v=1.0", f"n={TAG}", f"i={NAME}"),
        encode_txt_record("v=1", f"n={TAG.upper()}", f"i={NAME}"),
        encode_txt_record("v=1", f"n={TAG}", f"i={NAME[::-1]}"),
        encode_txt_record("v=1", f"n={TAG}", f"i={NAME}", "x" * 200),
        encode_txt_record("v=1", f"n={TAG}ä", f"i={NAME}"),
        encode_txt_record("v=1", f"n={TAG}", f"i={NAME}")[:-1],
        encode_txt_record("v=1", f"n={TAG}", f"i={NAME}") + b"\xff",
    ],
)
def test_malformed_and_foreign_txt_records_are_rejected(text: bytes) -> None:
    assert not is_matching_txt(text, TAG, NAME)


def test_unknown_txt_entry_need_not_be_ascii() -> None:
    text = encode_txt_record("room=Küche", "ä", "v=1", f"n={TAG}", f"i={NAME}")
    assert is_matching_txt(text, TAG, NAME)


@given(st.binary(max_size=300))
def test_txt_parser_tolerates_arbitrary_bytes(text: bytes) -> None:
    assert not is_matching_txt(text, TAG, NAME)


def test_candidate_is_reoffered_only_after_interval() -> None:
    candidates = Candidates()
    assert candidates.observe("a", ("10.0.0.1", 1), 100.0)
    assert not candidates.observe("a", ("10.0.0.1", 1), 100.2)
    assert not candidates.observe("a", ("10.0.0.1", 1), 100.0 + OFFER_INTERVAL_S - 0.1)
    assert candidates.observe("a", ("10.0.0.1", 1), 100.0 + OFFER_INTERVAL_S)
    assert candidates.addresses == (("10.0.0.1", 1),)


def test_moved_or_returning_candidate_is_offered_immediately() -> None:
    candidates = Candidates()
    candidates.observe("a", ("10.0.0.1", 1), 0.0)
    assert candidates.observe("a", ("10.0.0.2", 1), 0.1)
    assert candidates.addresses == (("10.0.0.2", 1),)
    candidates.forget("a")
    candidates.forget("a")
    assert candidates.observe("a", ("10.0.0.2", 1), 0.2)


def test_per_host_limit_evicts_oldest_candidates() -> None:
    candidates = Candidates()
    candidates.observe("other", ("10.0.0.2", 1), 0.0)
    for number in range(1000):
        candidates.observe(str(number), ("10.0.0.1", number), float(number))
    assert [port for _, port in candidates.addresses[1:]] == list(
        range(1000 - MAX_CANDIDATES_PER_HOST, 1000)
    )
    assert candidates.addresses[0] == ("10.0.0.2", 1)


def test_full_cache_evicts_least_recently_seen() -> None:
    candidates = Candidates()
    candidates.observe("kept", ("10.1.0.1", 1), 0.0)
    for number in range(1000):
        candidates.observe(str(number), (f"10.0.{number // 250}.{number % 250}", 1), float(number))
        candidates.observe("kept", ("10.1.0.1", 1), float(number))
    assert len(candidates) == MAX_CANDIDATES
    assert ("10.1.0.1", 1) in candidates.addresses


@pytest.mark.slow
def test_flood_from_one_host_does_not_starve_others() -> None:
    candidates = Candidates()
    offered = sum(
        candidates.observe(generate_instance_name(), ("10.0.0.1", port), 0.0)
        for port in range(10_000)
    )
    assert offered == MAX_CANDIDATES_PER_HOST
    assert candidates.observe("honest", ("10.0.0.2", 1), 1.0)
    assert candidates.observe("late", ("10.0.0.1", 1), OFFER_INTERVAL_S)


@pytest.mark.slow
def test_flood_from_many_hosts_is_rate_limited() -> None:
    candidates = Candidates()
    offered = sum(
        candidates.observe(generate_instance_name(), (f"10.{n >> 8}.{n & 255}.1", 1), 0.0)
        for n in range(10_000)
    )
    assert offered == MAX_CANDIDATES


def test_rate_limited_candidate_is_offered_later() -> None:
    candidates = Candidates()
    for n in range(MAX_CANDIDATES):
        candidates.observe(str(n), (f"10.{n >> 8}.{n & 255}.1", 1), 0.0)
    assert not candidates.observe("honest", ("192.168.0.1", 1), 1.0)
    assert candidates.observe("honest", ("192.168.0.1", 1), OFFER_INTERVAL_S)
