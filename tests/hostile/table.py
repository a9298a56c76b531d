"""Catalogue of attacks on a peer, with the tests that cover each one.

`kit CLAUSE` refers to all conformance cases for a clause, `protocol/wire::PREFIX` to the test in
tests/protocol/test_wire.py whose name starts with PREFIX, `fuzz TARGET` to a fuzz target and its
corpus, `flood KIND` to a flood over real sockets, and `outside` to .ci/outside.py. An attack that
does not apply gives the reason instead. test_table.py verifies the references.
"""

from __future__ import annotations

from typing import NamedTuple


class Attack(NamedTuple):
    number: int
    description: str
    covered_by: tuple[str, ...]
    exemption: str = ""


ORACLE_TESTS = ("fuzz connection", "fuzz/stateful::TestTwoEnds")

NO_AUTH = (
    "there is no AUTH message: TLS authenticates peers with certificates under the network's root"
)
NO_STREAMS = "a connection has one stream"
NO_CREDIT = (
    "there is no credit-based flow control: TCP provides backpressure, and slow transfers time out"
)
NO_ZIP = "nothing on the wire is compressed"
NO_FAILURES = "there is no shared failure detector: no peer can declare another one lost"
NO_SPAKE = "an invite holds a token of 128 bits, not a short code"
NO_RELAY = "there is no relay: it is not part of this version"

TABLE: tuple[Attack, ...] = (
    # A. before authentication, and TLS
    Attack(
        1,
        "plaintext on the TLS port",
        (
            "peer/links/transport::listener_survives_garbage_without_events",
            "peer/links/transport::wrong_tls_version_or_alpn_is_rejected",
        ),
    ),
    Attack(2, "TLS 1.2 and older", ("kit 3.1.1", "outside")),
    Attack(3, "wrong or missing ALPN", ("kit 3.1.2",)),
    Attack(4, "slowloris", ("flood slowloris", "peer/links/transport::slow_handshake_times_out")),
    Attack(
        5,
        "idle connections",
        ("flood silent", "peer/links/transport::idle_connection_flood_does_not_block_members"),
    ),
    Attack(
        6,
        "the 33rd unauthenticated connection",
        ("peer/links/handshake_limits::oldest_slot_is_evicted_when_full",),
    ),
    Attack(
        7,
        "a 5th connection from one host",
        ("peer/links/handshake_limits::per_host_slots_are_limited_and_reusable",),
    ),
    Attack(
        8,
        "too many bytes before HELLO",
        ("kit 3.6.1", "protocol/connection::early_limit_is_enforced_on_header", *ORACLE_TESTS),
    ),
    Attack(9, "AUTH before HELLO", (), NO_AUTH),
    Attack(10, "chunks before HELLO", ("kit 3.4.1", *ORACLE_TESTS)),
    Attack(11, "HELLO twice", ("kit 3.4.1", *ORACLE_TESTS)),
    Attack(
        12,
        "early data, renegotiation, resumption",
        ("kit 3.1.1", "outside", "peer/links/transport::session_resumption_is_disabled"),
    ),
    Attack(
        13,
        "a different key at a known address",
        ("kit 3.1.6", "peer/links/transport::dial_fails_when_unexpected_peer_answers"),
    ),
    Attack(
        14,
        "disconnect during handshake",
        ("flood open_and_close", "peer/links/transport::dial_times_out_without_handshake"),
    ),
    Attack(
        15,
        "a storm of resets",
        ("flood open_and_close", "peer/links/transport::listener_survives_reset_flood"),
    ),
    Attack(
        16,
        "a flood of handshakes",
        (
            "flood handshakes",
            "peer/links/handshake_limits::failing_host_is_rejected_until_bucket_refills",
        ),
    ),
    # B. identity
    Attack(
        17,
        "a wrong signature",
        (
            "kit 6.4.2",
            "kit 6.3.6",
            "protocol/membership/identity::any_corrupted_byte_raises_bad_certificate",
            "fuzz cards",
        ),
    ),
    Attack(18, "a signature from another context", ("kit 6.3.6", "kit 6.4.2")),
    Attack(
        19,
        "a JOIN passed on by a man in the middle",
        ("kit 6.3.6", "protocol/membership/joining::joiner_withholds_token_when_checks_fail"),
    ),
    Attack(20, "a signature meant for another listener", ("kit 6.3.6",)),
    Attack(21, "reflected AUTH", (), NO_AUTH),
    Attack(22, "reflected nonce", (), NO_AUTH),
    Attack(
        23,
        "a peer id that does not match its key",
        ("kit 6.2.2", "protocol/membership/identity::leaf_outside_profile_is_rejected"),
    ),
    Attack(
        24,
        "low-order or noncanonical keys",
        ("protocol/membership/identity::small_order_and_noncanonical_keys_are_rejected",),
    ),
    Attack(
        25,
        "a member of another network",
        ("kit 3.1.4", "lan/membership::daemon_of_another_network_is_rejected"),
    ),
    Attack(26, "a connection from the local identity", ("kit 3.7.1",)),
    Attack(27, "simultaneous dials", ("hostile/views::duplicate_connection_is_closed",)),
    Attack(
        28,
        "an expired leaf",
        (
            "kit 3.1.4",
            "kit 6.2.7",
            "peer/core/forwarding/routes::expired_member_is_refused_if_it_cannot_be_renewed",
        ),
    ),
    Attack(
        29,
        "a leaf that is not yet valid",
        (
            "kit 3.1.4",
            "peer/links/transport::listener_refuses_a_future_leaf_and_an_authority_that_is_not_in_force",
        ),
    ),
    Attack(
        30,
        "a chain too long",
        ("kit 3.1.4", "protocol/membership/identity::broken_chain_is_rejected"),
    ),
    Attack(
        31,
        "unlimited invitations",
        (),
        "there is no quota; revoking an inviter also revokes the members it admitted",
    ),
    Attack(
        32,
        "an inviter revoked after it has invited",
        (
            "kit 6.6.2",
            "protocol/membership/revocations::root_revocation_of_inviter_covers_its_invitees",
        ),
    ),
    Attack(
        33, "a certificate with an unknown critical extension", ("kit 6.2.1", "fuzz certificates")
    ),
    Attack(34, "an unexpected member responds", ("kit 3.1.6",)),
    # C. revocation and invites
    Attack(
        35,
        "a revoked peer reconnects",
        ("kit 6.6.9", "lan/membership::revoked_member_receives_only_the_close_code"),
    ),
    Attack(36, "a revoked peer uses a relay", (), NO_RELAY),
    Attack(
        37,
        "an unauthorized revocation",
        ("kit 6.6.3", "protocol/membership/revocations::forged_revocations_are_rejected"),
    ),
    Attack(
        38, "a quorum of one", (), "revocations need no quorum: the root or the inviter signs alone"
    ),
    Attack(39, "gossip about a revoked peer", ("kit 6.6.9", "kit 6.5.7")),
    Attack(40, "an old record after the revocation", ("kit 6.5.7",)),
    Attack(41, "a second guess at one code", (), NO_SPAKE),
    Attack(
        42,
        "guessed or expired invites",
        ("kit 6.3.6", "flood guessing", "hostile/members::invite_guesses_are_limited"),
    ),
    Attack(43, "an invite used twice", ("kit 6.3.5", "lan/membership::invite_is_single_use")),
    # D. versions
    Attack(
        44,
        "no version in common",
        ("kit 3.3.4", "golden/versions::no_common_version_closes_with_version_code"),
    ),
    Attack(45, "an invalid version range", (), "versions are a list, not a range"),
    Attack(
        46,
        "capability downgrade in transit",
        (),
        "TLS protects HELLO; a capability is an offer, never a right",
    ),
    Attack(47, "unknown types below 0x80", ("kit 3.2.3", *ORACLE_TESTS)),
    Attack(
        48,
        "unknown types from 0x80 on",
        ("kit 3.2.6", "golden/versions::unknown_optional_frame_is_skipped"),
    ),
    Attack(
        49, "unknown keys", ("kit 2.1.5", "protocol/wire::invalid_encoding_raises_specific_error")
    ),
    # E. frames
    Attack(50, "a wrong magic number", (), "frames have none; ALPN names the protocol"),
    Attack(51, "reserved flags", (), "frames have none"),
    Attack(
        52,
        "a length of all ones",
        ("kit 3.2.2", "protocol/frames::length_limit_is_enforced_on_header", "flood oversized"),
    ),
    Attack(53, "one byte over the size limit", ("kit 3.2.2", *ORACLE_TESTS)),
    Attack(54, "missing required content", ("kit 4.21.1", "kit 2.1.4")),
    Attack(55, "a header split at every byte", ("kit 3.2.4", "fuzz frames")),
    Attack(56, "many frames in one segment", ("kit 3.2.4", "fuzz frames")),
    Attack(57, "stream ids of the other side", (), NO_STREAMS),
    Attack(58, "reused stream ids", (), NO_STREAMS),
    Attack(59, "too many streams", (), NO_STREAMS),
    Attack(60, "state for a finished exchange", ("kit 5.6.4", "fuzz exchange")),
    Attack(61, "a repeated final chunk", ("kit 5.3.9", "fuzz exchange")),
    Attack(
        62,
        "a flood of abandoned exchanges",
        ("hostile/members::proposals_for_unknown_tasks_do_not_leak_memory", "flood deaf"),
    ),
    Attack(
        63,
        "PING flood, unsolicited PONG",
        ("hostile/members::message_flood_causes_temporary_ban", "flood deaf", "kit 3.5.2"),
    ),
    # F. msgpack
    Attack(
        64,
        "truncated",
        ("kit 2.1.4", "protocol/wire::invalid_encoding_raises_specific_error", "fuzz wire"),
    ),
    Attack(
        65,
        "trailing bytes",
        ("kit 2.1.4", "protocol/wire::invalid_encoding_raises_specific_error", "fuzz wire"),
    ),
    Attack(
        66,
        "declared lengths of 4 GiB",
        ("kit 2.4.2", "protocol/wire::invalid_encoding_raises_specific_error"),
    ),
    Attack(
        67,
        "object bombs",
        ("kit 2.4.1", "fuzz/corpus::object_bomb_uses_bounded_memory", "flood bombs"),
    ),
    Attack(68, "nested 9, 1,024, 1,025, 60,000 deep", ("kit 2.4.1",)),
    Attack(
        69, "duplicate keys", ("kit 2.1.4", "protocol/wire::invalid_encoding_raises_specific_error")
    ),
    Attack(
        70,
        "non-string keys",
        ("kit 2.1.1", "protocol/wire::invalid_encoding_raises_specific_error"),
    ),
    Attack(
        71,
        "invalid or deceptive text",
        ("kit 2.2.1", "protocol/wire::invalid_encoding_raises_specific_error"),
    ),
    Attack(
        72, "the byte 0xc1", ("kit 2.4.2", "protocol/wire::invalid_encoding_raises_specific_error")
    ),
    Attack(
        73,
        "extension types, timestamps",
        ("kit 2.2.2", "protocol/wire::invalid_encoding_raises_specific_error"),
    ),
    Attack(74, "NaN, infinity", ("protocol/wire::invalid_encoding_raises_specific_error",)),
    Attack(
        75,
        "wrong numeric type or range",
        ("kit 2.1.6", "protocol/wire::invalid_encoding_raises_specific_error"),
    ),
    Attack(76, "non-minimal encodings", ("kit 2.1.3", "fuzz wire")),
    Attack(77, "two decoders that disagree", ("protocol/wire::pure_python_and_c_decoders_agree",)),
    # G. tensors
    Attack(78, "NaN and infinity in a state", ("kit 5.3.5", "fuzz tensors")),
    Attack(79, "overflow during averaging", ("hostile/states::extreme_values_abort_exchange",)),
    Attack(80, "f16 that overflows", ("protocol/tensors::out_of_range_value_cannot_be_encoded",)),
    Attack(
        81,
        "shapes whose product overflows",
        ("protocol/tensors::manifest_outside_limits_is_rejected", "fuzz tensors"),
    ),
    Attack(
        82,
        "negative, empty and very many dimensions",
        ("protocol/tensors::manifest_outside_limits_is_rejected", "fuzz tensors"),
    ),
    Attack(
        83,
        "more or fewer bytes than announced",
        ("kit 5.3.9", "protocol/tensors::wrong_payload_size_is_rejected"),
    ),
    Attack(84, "NumPy-specific dtypes", (), "encodings are a closed list of four names: kit 2.1.6"),
    Attack(
        85,
        "duplicate or path-like names",
        ("protocol/tensors::manifest_outside_limits_is_rejected",),
    ),
    Attack(86, "too many arrays", ("protocol/tensors::manifest_outside_limits_is_rejected",)),
    Attack(
        87,
        "a digest that is wrong at the last chunk",
        ("kit 5.3.8", "protocol/exchange::digest_mismatch_updates_neither_peer"),
    ),
    Attack(
        88,
        "chunks that overlap, or out of order",
        (),
        "chunks have no offset, and the digest covers the entire payload",
    ),
    Attack(89, "a zip bomb with a declared size", (), NO_ZIP),
    Attack(90, "a zip bomb without a declared size", (), NO_ZIP),
    Attack(91, "windows, dictionaries, frames of zstd", (), NO_ZIP),
    Attack(
        92,
        "the same schema, other shapes",
        (),
        "shapes are never sent: both ends derive them (kit 5.2.2)",
    ),
    Attack(
        93,
        "bytes that change while they are hashed",
        ("hostile/states::assembly_copies_received_buffer",),
    ),
    Attack(
        94,
        "invalid int8 scales",
        ("protocol/tensors::negative_or_nonfinite_scale_is_rejected", "fuzz tensors"),
    ),
    # H. exchanges
    Attack(95, "COMMIT without PROPOSE", ("kit 5.4.3", "fuzz exchange")),
    Attack(96, "COMMIT a hundred times", ("protocol/exchange::replayed_commit_is_applied_once",)),
    Attack(97, "one xid, two proposals", ("kit 5.2.7", "fuzz exchange")),
    Attack(
        98,
        "COMMIT lost, restart, RESOLVE",
        ("kit 5.5.1", "protocol/exchange::lost_done_is_resolved_on_reconnect"),
    ),
    Attack(
        99,
        "both propose at once",
        ("kit 5.6.1", "protocol/exchange::lower_peer_id_wins_simultaneous_proposals"),
    ),
    Attack(
        100,
        "a crash between write and send",
        (
            "peer/home/store_crashes::commit_is_atomic_under_kill_at_any_operation",
            "lan/faults::crashes_during_exchanges_lose_and_duplicate_nothing",
        ),
    ),
    Attack(
        101,
        "a partner that lies in answer to RESOLVE",
        ("protocol/exchange::only_partner_can_resolve_in_doubt_exchange",),
    ),
    Attack(
        102,
        "zero, negative or huge weights",
        ("kit 2.1.6", "hostile/states::excessive_weight_aborts_exchange"),
    ),
    Attack(103, "stale or impossible epochs", ("kit 5.1.4", "fuzz node")),
    Attack(
        104, "proposes and never sends", ("kit 5.6.2", "hostile/states::stalled_transfer_times_out")
    ),
    Attack(105, "grants no credit, or too much", (), NO_CREDIT),
    # I. views, discovery, relay
    Attack(106, "a forged record", ("kit 6.5.1", "fuzz cards")),
    Attack(
        107,
        "record sequence rollback",
        ("kit 6.5.2", "peer/core/overlay/partial_view::newest_record_wins"),
    ),
    Attack(
        108,
        "a record with a victim's address",
        ("hostile/views::dials_to_third_party_addresses_are_rate_limited",),
    ),
    Attack(
        109,
        "invalid neighbour addresses",
        (
            "kit 6.5.4",
            "protocol/membership/peer_records::record_rejects_undialable_or_noncanonical_address",
        ),
    ),
    Attack(
        110,
        "too many records",
        (
            "peer/core/overlay/partial_view::neighbours_are_bounded_and_linked_ones_are_kept",
            "flood cards",
        ),
    ),
    Attack(111, "the local peer's own record", ("kit 6.5.7",)),
    Attack(
        112,
        "a flood of newcomers against the view",
        ("hostile/views::fake_peers_neither_evict_nor_block_real_peers",),
    ),
    Attack(113, "a false failure report", (), NO_FAILURES),
    Attack(114, "withheld failure reports", (), NO_FAILURES),
    Attack(
        115,
        "mDNS: spoofed instance",
        (
            "lan/discovery::invalid_announcements_are_ignored_and_floods_are_bounded",
            "peer/links/transport::dial_fails_when_unexpected_peer_answers",
        ),
    ),
    Attack(
        116,
        "mDNS: spoofed goodbye",
        ("lan/discovery::invalid_announcements_are_ignored_and_floods_are_bounded",),
    ),
    Attack(
        117,
        "mDNS: cache poisoning",
        ("lan/discovery::invalid_announcements_are_ignored_and_floods_are_bounded",),
    ),
    Attack(
        118,
        "mDNS: TXT too long",
        ("peer/discovery/discovered_peers::malformed_and_foreign_txt_records_are_rejected",),
    ),
    Attack(
        119,
        "mDNS: duplicate keys in any case",
        ("peer/discovery/discovered_peers::first_duplicate_txt_key_wins",),
    ),
    Attack(
        120,
        "mDNS: a label too long",
        ("peer/discovery/discovered_peers::txt_parser_tolerates_arbitrary_bytes",),
    ),
    Attack(
        121,
        "mDNS: ten thousand instances",
        ("peer/discovery/discovered_peers::flood_from_many_hosts_is_rate_limited",),
    ),
    Attack(
        122,
        "mDNS: off-link source",
        ("lan/discovery::invalid_announcements_are_ignored_and_floods_are_bounded",),
    ),
    Attack(
        123,
        "mDNS: interfaces that flap",
        ("peer/discovery/mdns::address_change_is_announced_once_stable",),
    ),
    Attack(
        124,
        "mDNS: name conflict",
        ("peer/discovery/discovered_peers::instance_names_are_unique_and_parseable",),
    ),
    Attack(125, "MQTT: eleven cases", (), NO_RELAY),
)
