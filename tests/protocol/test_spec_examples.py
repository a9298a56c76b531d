"""Check the examples in chapter 9 of SPEC.md against the implementation.

An example is a fenced block `example KIND NAME` with `field = value` lines, `---`, and hexadecimal
bytes with comments after `;`. Values are Python literals, except that byte strings are written
h'00ff' or h'00' * 16. A `facts NAME` block has no bytes: a dedicated test recomputes its values,
and later blocks can refer to them as {NAME.field}.
"""

from __future__ import annotations

import ast
import hashlib
import re
from dataclasses import dataclass, replace
from typing import Any

import numpy as np
import pytest
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey

from peer.learning.encoded_dataset import Rows
from peer.learning.learners.layers import standardize
from peer.learning.local_statistics import compute_statistics, layout
from peer.learning.models import KINDS, random_fourier
from peer.learning.models.onehot import encode_category
from peer.learning.stats.pooled_moments import compute_scaling
from peer.learning.training import gossip_sgd
from peer.tabular.dates.date_formats import DateFormatDetector
from peer.tabular.encoding.encoders import CategoryEncoder, DateEncoder
from protocol import exchange, merge_rules, messages, signed_envelopes, tensors, wire
from protocol.cards import tasks
from protocol.conformance.specification_text import read_specification
from protocol.connection import Closed, Connection
from protocol.frames import FrameReader, encode_frame, message_frame
from protocol.membership import identity, joining, peer_records, revocations
from protocol.messages import MESSAGES, CloseCode, Message
from protocol.secagg import cohort, masking
from protocol.wire import Structure, WireError

SPEC = read_specification()

STRUCTURES: dict[str, type[Structure]] = {
    **{m.__name__: m for m in MESSAGES.values()},
    "PeerRecord": peer_records.PeerRecord,
    "RevocationBody": revocations.RevocationBody,
    "Invite": joining.Invite,
    "InviterBroker": joining.InviterBroker,
    "Task": tasks.Task,
    "Column": tasks.Column,
}


@dataclass(frozen=True)
class Example:
    kind: str
    name: str
    fields: dict[str, Any]
    data: bytes


# Parsing

FACTS: dict[str, Any] = {}
"""Values of the `facts` blocks parsed so far, under keys such as "keys.root"."""

NAMED = re.compile(r"\{(\w+\.\w+)\}")


def literal(text: str) -> Any:
    """Parse a value in the examples' notation."""
    text = NAMED.sub(lambda m: repr(FACTS[m[1]]), text)
    text = re.sub(
        r"h'([0-9a-f\s]*)'(?: \* (\d+))?",
        lambda m: repr(bytes.fromhex(m[1]) * int(m[2] or 1)),
        text,
    )
    return ast.literal_eval(text.strip())


def parse(kind: str, name: str, body: str) -> Example:
    head, _, code = body.partition("---\n")
    # Indented lines continue the previous value.
    lines = re.sub(r"\n\s+", " ", head.strip("\n")).splitlines()
    fields = {
        key.strip(): literal(value) for key, _, value in (line.partition("=") for line in lines)
    }
    FACTS.update(
        {f"{name}.{key}": value for key, value in fields.items()} if kind == "facts" else {}
    )
    data = NAMED.sub(
        lambda m: FACTS[m[1]].hex(), "".join(line.partition(";")[0] for line in code.splitlines())
    )
    return Example(kind, name, fields, bytes.fromhex(data))


EXAMPLES = [
    parse(*found) for found in re.findall(r"^```example (\w+) (\w+)\n(.*?)^```$", SPEC, re.M | re.S)
]


def select_examples(kind: str) -> list[Any]:
    return [pytest.param(e, id=f"{e.name}-{k}") for k, e in enumerate(EXAMPLES) if e.kind == kind]


def facts(name: str) -> dict[str, Any]:
    return next(e.fields for e in EXAMPLES if (e.kind, e.name) == ("facts", name))


def example(name: str) -> Example:
    return next(e for e in EXAMPLES if e.kind in ("frame", "map") and e.name == name)


# frames and structures


def test_every_message_has_a_checked_example() -> None:
    assert {e.name for e in EXAMPLES if e.kind == "frame"} == {
        m.__name__ for m in MESSAGES.values()
    }
    assert {e.kind for e in EXAMPLES} == {
        "frame",
        "map",
        "refused",
        "closed",
        "chunk",
        "payload",
        "facts",
    }
    assert {e.name for e in EXAMPLES if e.kind == "facts"} == {
        "keys",
        "schema",
        "exchange",
        "record",
        "revocation",
        "withdrawal",
        "task",
        "moments",
        "made",
        "invite",
        "join",
        "rules",
        "drawn",
        "training",
        "sum",
    }
    assert len(re.findall(r"^```example", SPEC, re.M)) == len(EXAMPLES)


@pytest.mark.parametrize("found", select_examples("frame"))
def test_message_example_round_trips(found: Example) -> None:
    kind = STRUCTURES[found.name]
    assert issubclass(kind, Message)
    message = kind(**found.fields)
    assert message_frame(message) == found.data
    (read,) = FrameReader().receive(found.data)
    assert read.type == kind.TYPE
    assert messages.decode_message(read.type, read.payload) == message


@pytest.mark.parametrize("found", select_examples("map"))
def test_structure_example_round_trips(found: Example) -> None:
    structure = STRUCTURES[found.name]
    value = structure(**found.fields)
    assert value.encode() == found.data
    assert wire.decode(structure, found.data) == value


@pytest.mark.parametrize("found", select_examples("refused"))
def test_invalid_bytes_raise_named_error(found: Example) -> None:
    with pytest.raises(WireError) as caught:
        wire.decode(STRUCTURES[found.fields["structure"]], found.data)
    assert type(caught.value).__name__ == found.name


@pytest.mark.parametrize("found", select_examples("closed"))
def test_invalid_frame_closes_with_named_code(found: Example) -> None:
    hello = messages.Hello((1,), "example", (), bytes(32), bytes(32))
    connection = Connection(True, hello)
    connection.start(0.0)
    connection.receive(message_frame(hello), 0.0)
    events, answer = connection.receive(found.data, 0.0)
    assert [e.code for e in events if isinstance(e, Closed)] == [CloseCode[found.name]]
    assert answer == message_frame(messages.Close(int(CloseCode[found.name])))


# states


@pytest.mark.parametrize("found", select_examples("chunk"))
def test_chunk_example_matches_encoding(found: Example) -> None:
    (chunk,) = tensors.chunks(found.fields["xid"], found.fields["state"])
    assert encode_frame(messages.CHUNK_TYPE, chunk) == found.data


@pytest.mark.parametrize("found", select_examples("payload"))
def test_payload_example_round_trips(found: Example) -> None:
    arrays = {name: np.array(value, dtype=np.float64) for name, value in found.fields.items()}
    manifest = tensors.Manifest(
        tuple(tensors.TensorSpec(name, a.shape) for name, a in arrays.items())
    )
    read = tensors.decode(manifest, found.data, found.name)
    assert list(read) == list(arrays)
    assert all(np.array_equal(read[n], arrays[n]) for n in arrays)
    # Stochastic int8 rounding leaves these values unchanged, because they are multiples of the
    # scale.
    assert tensors.encode(manifest, arrays, found.name, 1) == found.data


def test_schema_digest_matches_example() -> None:
    f = facts("schema")
    manifest = tensors.Manifest(
        tuple(tensors.TensorSpec(name, tuple(shape)) for name, shape in f["arrays"])
    )
    assert (
        hashlib.sha256(f["hashed"]).digest() == f["schema"] == manifest.digest(f["task"], f["part"])
    )
    assert {e: manifest.size(e) for e in messages.ENCODINGS} == f["sizes"]


def test_merge_rules_match_example() -> None:
    f = facts("rules")
    manifest = tensors.Manifest(
        tuple(tensors.TensorSpec(name, tuple(shape), *rule) for name, shape, *rule in f["arrays"])
    )
    assert (
        hashlib.sha256(f["hashed"]).digest() == f["schema"] == manifest.digest(f["task"], f["part"])
    )
    x_i, x_j, delta_i, delta_j, both = (
        {name: np.array(value) for name, value in f[key].items()}
        for key in ("x_i", "x_j", "delta_i", "delta_j", "both")
    )
    for own, theirs, delta in ((x_i, x_j, delta_i), (x_j, x_i, delta_j)):
        found = merge_rules.compute_increments(manifest, own, theirs, 0.5)
        after = merge_rules.apply_increments(manifest, own, found)
        assert all(
            np.array_equal(found[n], delta[n]) and np.array_equal(after[n], both[n]) for n in both
        )


def test_exchange_example_conserves_weighted_sum() -> None:
    f = facts("exchange")
    x_i, x_j, n_i, n_j = np.array(f["x_i"]), np.array(f["x_j"]), f["n_i"], f["n_j"]
    assert (
        hashlib.sha256(x_i.astype("<f8").tobytes()).digest()
        == f["digest_i"]
        == example("Propose").fields["digest"]
    )
    assert (
        hashlib.sha256(x_j.astype("<f8").tobytes()).digest()
        == f["digest_j"]
        == example("Accept").fields["digest"]
    )
    assert (
        exchange.combine_digests(f["digest_i"], f["digest_j"])
        == f["both"]
        == example("Commit").fields["digest"]
    )
    assert (n_j / (n_i + n_j) * (x_j - x_i)).tolist() == f["delta_i"]
    assert (n_i / (n_i + n_j) * (x_i - x_j)).tolist() == f["delta_j"]
    assert (n_i * np.array(f["delta_i"]) + n_j * np.array(f["delta_j"])).tolist() == [0.0, 0.0, 0.0]


# identity


def network() -> identity.Identity:
    return identity.found_network(
        *(facts("keys")[k] for k in ("root_seed", "authority_seed", "peer_seed", "now"))
    )


def test_keys_and_certificates_match_example() -> None:
    f, founder = facts("keys"), network()
    assert identity.raw_public_key(founder.key) == f["peer_key"]
    assert f["spki"] == bytes.fromhex("302a300506032b6570032100") + f["peer_key"]
    assert founder.peer == f["peer_id"] == hashlib.sha256(f["spki"]).digest()
    assert identity.key_id(founder.peer) == f["key_id"] == f["peer_id"][:20]
    assert identity.format_short_id(founder.peer) == f["short"]
    assert founder.network == f["network"]
    assert founder.tag == f["tag"] == hashlib.sha256(b"chinwag tag" + f["network"]).hexdigest()[:16]
    assert (founder.root, founder.inviter, founder.leaf) == (f["root"], f["authority"], f["leaf"])


def test_invite_link_matches_example() -> None:
    f, invite = facts("invite"), example("Invite")
    value = joining.Invite(**invite.fields)
    assert f["check"] == hashlib.sha256(b"chinwag link" + invite.data).digest()[:4]
    assert joining.invite_link(value) == f["link"]
    assert joining.read_link(f["link"].upper()) == value


def test_join_proof_and_reply_match_example() -> None:
    f, join = facts("join"), example("Join").fields
    key = identity.key_from_seed(f["joiner_seed"])
    assert f["signed"] == b"chinwag/1 join\0" + join["token"] + facts("keys")["peer_id"]
    assert identity.raw_public_key(key) == join["key"]
    assert key.sign(f["signed"]) == join["proof"]
    joined = joining.admit(network(), messages.Join(**join), False, facts("keys")["now"])
    assert message_frame(joined) == example("Joined").data
    assert joined.leaf == f["leaf"]


def test_signed_record_matches_example() -> None:
    f, body = facts("record"), example("PeerRecord").data
    key = identity.key_from_seed(facts("keys")["peer_seed"])
    assert f["signed"] == b"chinwag/1 record\0" + body
    assert key.sign(f["signed"]) == f["signature"]
    assert signed_envelopes.sign_card("record", body, key) == f["card"]
    assert peer_records.open_record(f["card"]) == (
        facts("keys")["peer_id"],
        wire.decode(peer_records.PeerRecord, body),
    )
    assert signed_envelopes.card_id(f["card"]) == f["id"] == hashlib.sha256(body).digest()


def test_root_revocation_matches_example() -> None:
    f, body = facts("revocation"), example("RevocationBody").data
    assert (
        signed_envelopes.sign_card(
            "revocation", body, identity.key_from_seed(facts("keys")["root_seed"])
        )
        == f["card"]
    )
    known = revocations.Revocations(facts("keys")["root"])
    assert known.digest() == hashlib.sha256(b"").digest() == example("Hello").fields["revocations"]
    assert known.add(f["card"])
    assert (
        known.digest()
        == f["digest"]
        == hashlib.sha256(signed_envelopes.card_id(f["card"])).digest()
    )


def test_authority_revocation_matches_example() -> None:
    f, body = (
        facts("withdrawal"),
        next(e for e in EXAMPLES if e.name == "RevocationBody" and "certificate" in e.fields),
    )
    card = signed_envelopes.Signed(body.data, f["key"], f["signature"]).encode()
    assert card == signed_envelopes.sign_card(
        "revocation", body.data, identity.key_from_seed(facts("keys")["authority_seed"])
    )
    assert revocations.Revocations(facts("keys")["root"]).add(card)


# tasks


def test_task_id_matches_example() -> None:
    f, body = facts("task"), example("Task").data
    assert (
        signed_envelopes.sign_card("task", body, identity.key_from_seed(facts("keys")["peer_seed"]))
        == f["card"]
    )
    assert signed_envelopes.card_id(f["card"]) == f["id"] == hashlib.sha256(body).digest()
    assert hashlib.sha256(f["id"]).digest() == f["tasks"]


def get_example_rows(task: tasks.Task) -> Rows:
    """Return the training rows of the `moments` example."""
    f = facts("moments")
    X = np.array([[np.nan if v is None else v for v in row] for row in f["rows"]])
    return Rows(X, np.array([task.target.classes.index(c) for c in f["classes"]]))


def test_local_statistics_match_example() -> None:
    f, task = facts("moments"), wire.decode(tasks.Task, example("Task").data)
    found = compute_statistics(task, get_example_rows(task))
    assert layout(task, "statistics") == tensors.Manifest(
        tuple(tensors.TensorSpec(n, np.shape(v)) for n, v in f["statistics"].items())
    )
    assert {n: a.tolist() for n, a in found.items()} == f["statistics"]


def test_encoded_features_match_example() -> None:
    f, other = facts("made"), wire.decode(tasks.Column, example("Column").data)
    assert CategoryEncoder([other], {}).encode(f["ward"])[:, 0].tolist() == f["other"]
    assert [*f["parts"]] == [*tasks.DATE_PARTS]
    columns = [tasks.Column(part, True, source="booked", part=part) for part in f["parts"]]
    judge = DateFormatDetector()
    judge.add([f["booked"]])
    assert DateEncoder(columns, {}, judge.form).encode([f["booked"]])[0] == pytest.approx(
        [*f["parts"].values()], abs=1e-10
    )


def test_seeded_random_values_match_example() -> None:
    f, frost = facts("drawn"), wire.decode(tasks.Task, example("Task").data)

    def task(model: str, **settings: Any) -> tasks.Task:
        target = frost.target if model != "k-means" else tasks.Target("", ())
        columns = (tasks.Column("a", False), tasks.Column("b", False))
        return replace(
            frost,
            model=model,
            columns=columns,
            target=target,
            settings=tasks.Settings(seed=f["seed"], **settings),
        )

    waves = random_fourier.fourier_features(task("rff-ridge-classifier", size=3))
    moments = {
        "rows": 1.0,
        "step": 0.0,
        "counts": np.zeros(2),
        "sums": np.zeros((2, 2)),
        "squares": np.ones(2),
        "centres": np.zeros((2, 2)),
    }
    begun = KINDS["k-means"].next_step(
        task("k-means", size=2), {name: np.array(value) for name, value in moments.items()}
    )
    assert begun is not None
    found = {
        **gossip_sgd.initial_weights(task("mlp-classifier", hidden=(3,))),
        "F": waves.frequency,
        "b": waves.phase,
        "centres": begun["centres"],
    }
    for name in ("coef", "coef2", "F", "b", "centres"):
        np.testing.assert_allclose(found[name], f[name], rtol=0, atol=1e-12)
    assert encode_category(f["text"]).tolist() == f["numbers"]


def test_training_and_rescaling_match_example(monkeypatch: pytest.MonkeyPatch) -> None:
    f, task = facts("training"), wire.decode(tasks.Task, example("Task").data)
    rows = get_example_rows(task)
    monkeypatch.setattr(
        gossip_sgd,
        "sample_batches",
        lambda rows, steps, seed, size: np.tile(np.arange(len(rows)), (steps, 1)),
    )
    own, other, delta = (
        compute_statistics(task, rows),
        *({n: np.array(v) for n, v in f[name].items()} for name in ("statistics", "delta")),
    )

    first = gossip_sgd.train(
        task,
        rows,
        own,
        gossip_sgd.initial_weights(task),
        gossip_sgd.zero_control_variate(task),
        seed=0,
        round=0,
    )
    moved = {name: first[name] + delta[name] for name in first}
    control = {name: gain * delta[name] for name, gain in gossip_sgd.gains(task).items()}
    second = gossip_sgd.train(task, rows, own, moved, control, seed=0, round=1)
    found = {"first": first, "moved": moved, "control": control, "second": second}
    found["restated"] = gossip_sgd.rescale_weights(task, second, own, other)
    found["control_restated"] = gossip_sgd.rescale_control(task, control, own, other)

    np.testing.assert_allclose(
        standardize(compute_scaling(task, own), rows.X), f["x"], rtol=0, atol=1e-11
    )
    for step, arrays in found.items():
        for name, value in arrays.items():
            np.testing.assert_allclose(
                value, f[step][name], rtol=0, atol=1e-11, err_msg=f"{step}, {name}"
            )


# secure aggregation


def test_masked_inputs_and_aggregate_match_example() -> None:
    f = facts("sum")
    members, keys = (
        tuple(map(identity.PeerId, f["members"])),
        [X25519PrivateKey.from_private_bytes(seed) for seed in f["keys"]],
    )
    roster = cohort.Cohort(f["number"], identity.PeerId(f["starter"]), members)
    assert (
        roster.digest(f["task"]),
        cohort.member_set_digest(members),
        masking.hash_arrays({}),
    ) == (
        f["cohort"],
        f["member_set"],
        f["point"],
    )
    assert cohort.derive_round_id(f["cohort"], "statistics", 0, f["point"]) == f["id"]
    assert masking.fractional_bits("statistics", len(members), 1000) == f["fractional_bits"]
    arrays = tensors.Manifest(
        tuple(
            tensors.TensorSpec(name, shape)
            for name, shape in (("rows", ()), ("sums", (1,)), ("squares", (1,)))
        )
    )
    for me, key, values, numbers, masked_input in zip(
        members, keys, f["inputs"], f["numbers"], f["masked"], strict=True
    ):
        quantized = masking.quantize(
            arrays,
            dict(zip(("rows", "sums", "squares"), map(np.array, values), strict=True)),
            f["fractional_bits"],
        )
        assert quantized.tolist() == numbers
        shared = {
            m: masking.derive_shared_secret(key, k.public_key().public_bytes_raw())
            for m, k in zip(members, keys, strict=True)
            if m != me
        }
        assert (
            masking.mask_input(
                quantized,
                f["id"],
                me,
                {m: secret for m, secret in shared.items() if secret is not None},
            )
            == masked_input
        )
    total = masking.unmask_aggregate(f["masked"])
    assert total is not None
    assert (
        total.tolist() == f["aggregate"] == [sum(each) for each in zip(*f["numbers"], strict=True)]
    )
