"""Test vectors from rows to statistics, and of one whole session of a default secure task
(SPEC 7.3, 10, 11.3 and 20.1).
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Final

import numpy as np
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey

from protocol.frames import message_frame
from protocol.membership.identity import PeerId
from protocol.messages import Collect, Entry
from protocol.release_rule.plans import Plan, Role
from protocol.release_rule.statements import Account, Offer, Stage, Status, Version
from protocol.secagg import masking
from protocol.secagg.attendance import Attendance
from protocol.secagg.cohort import Cohort, derive_round_id
from protocol.secagg.masking import FixedPointVector
from protocol.signed_envelopes import card_id
from protocol.tensors import Arrays

from .cases.secagg.cohort_fixtures import sign_statement
from .fixtures import Kit
from .reference_session import decode_power_sums, encode_first_input, encode_second_input
from .reference_statistics import (
    ARRAYS,
    build_manifest,
    compute_result,
    compute_statistics,
    derive_moments,
)
from .sample_tables import describe_open_task, describe_secure_task, format_table, make_table
from .vector_records import (
    SessionMember,
    SessionStep,
    SessionVector,
    StatisticsVector,
)

DIGITS: Final = 12
"""Significant digits of the statistics. The further ones depend on the order of additions, and so
on the computer.
"""


def iter_statistics_vectors(kit: Kit) -> Iterator[StatisticsVector]:
    """Yield a card, a table and its statistics for each model that is computed in one pass over
    numeric features.
    """
    for model in ARRAYS:
        task, card = kit.make_task(**describe_open_task(model))
        table = make_table(model, 13, task.target.classes)
        statistics = compute_statistics(task, table)
        schema = build_manifest(statistics).digest(card_id(card), "statistics")
        yield StatisticsVector(
            model=model,
            card=card,
            csv=format_table(table),
            schema=schema,
            statistics=round_arrays(statistics),
        )


def iter_session_vectors(kit: Kit) -> Iterator[SessionVector]:
    for model in ("ridge", "lda"):
        for has_single_words in (True, False):
            yield _build_session(kit, model, has_single_words)


def _build_session(kit: Kit, model: str, has_single_words: bool) -> SessionVector:
    identities = sorted(
        [kit.founder, kit.target, kit.peer("guest")], key=lambda identity: identity.peer
    )
    peers = tuple(identity.peer for identity in identities)
    task, card = kit.make_task(**describe_secure_task(model), expected=peers)
    scope = card_id(card)
    tables = [
        make_table(f"{model} {index}", 11 + index, task.target.classes)
        for index in range(len(peers))
    ]
    keys = {
        peer: X25519PrivateKey.from_private_bytes(bytes([index]) * 32)
        for index, peer in enumerate(peers, 1)
    }

    first_inputs = [
        encode_first_input(task, table, has_single_words=has_single_words) for table in tables
    ]
    moments = derive_moments(task, decode_power_sums(task, np.sum(first_inputs, axis=0)))
    fractional_bits = None
    if has_single_words:
        fractional_bits = masking.fractional_bits("statistics", 1, sum(map(len, tables)))

    account = Account((scope,), Stage.PROTECTED, 0, ())
    offer = Offer(scope, Status.READY, 0, (), is_fresh=True, attendance=Attendance((), (), ()))
    version = Version(scope, 1, task.quorum, peers, bytes(range(len(peers))))
    permit = Plan(version, dict.fromkeys(peers, Role.NEW)).digest(scope, 0)
    cohort = Cohort(1, peers[0], peers)
    members = []
    for identity, table in zip(identities, tables, strict=True):
        key = keys[identity.peer]
        entry = Entry(
            scope,
            cohort.number,
            cohort.starter,
            peers,
            key.public_key().public_bytes_raw(),
            permit=permit,
        )
        member = SessionMember(
            peer=identity.peer,
            csv=format_table(table),
            statements=[
                sign_statement(identity, account, 1),
                sign_statement(identity, offer, 2),
            ],
            seed=key.private_bytes_raw(),
            entry=message_frame(entry),
            statistics=round_arrays(compute_statistics(task, table, moments)),
        )
        members.append(member)

    second_inputs = [encode_second_input(member.statistics, fractional_bits) for member in members]

    roster = cohort.digest(scope)
    first = Collect(b"x" * 16, scope, roster, "statistics", 0, masking.NO_POINT)
    second = Collect(
        b"y" * 16, scope, roster, "statistics", 1, masking.hash_arrays({"moments": moments})
    )
    return SessionVector(
        model=model,
        card=card,
        members=members,
        version=version.encode(),
        version_id=version.id,
        permit=permit,
        roster=roster,
        moments=moments,
        fractional_bits=fractional_bits,
        steps=[_build_step(first, first_inputs, keys), _build_step(second, second_inputs, keys)],
        result=round_arrays(compute_result(task, tables)),
    )


def _build_step(
    request: Collect, inputs: list[FixedPointVector], keys: Mapping[PeerId, X25519PrivateKey]
) -> SessionStep:
    aggregation_id = derive_round_id(request.roster, request.part, request.step, request.point)
    masked = []
    for peer, words in zip(keys, inputs, strict=True):
        secrets = {
            other: keys[peer].exchange(key.public_key())
            for other, key in keys.items()
            if other != peer
        }
        masked.append(masking.mask_input(words, aggregation_id, peer, secrets))
    return SessionStep(
        point=request.point,
        id=aggregation_id,
        collect=message_frame(request),
        inputs=[words.astype("<i8").tobytes() for words in inputs],
        masked=masked,
        total=np.sum(inputs, axis=0).astype("<i8").tobytes(),
    )


def round_arrays(statistics: Arrays, digits: int = DIGITS) -> Arrays:
    """Round arrays to the digits that do not depend on the computer."""

    def round_value(value: float) -> float:
        return round(float(f"{value:.{digits}g}"), digits) + 0.0

    return {name: np.vectorize(round_value)(array) for name, array in statistics.items()}
