"""Check the numbering of SPEC.md and compare its tables with the code's declarations.

test_spec_examples.py checks the examples, and test_spec_exchange.py the exchange state tables.
"""

from __future__ import annotations

import ast
import importlib
import inspect
import re
from collections.abc import Iterator
from itertools import pairwise
from pathlib import Path
from typing import Any

import pytest

from peer.learning.local_statistics import layout
from peer.learning.models import LEARNERS
from protocol import (
    audit_checkpoints,
    device_counts,
    messages,
    model_registry,
    record_offers,
    signed_envelopes,
    software_releases,
    stored_statistics,
    training_runs,
    vertical,
    wire,
)
from protocol.cards import task_notices, tasks
from protocol.cards.forecasts import Forecast
from protocol.cards.task_definitions import TaskDefinitions
from protocol.cards.task_record import TaskRecord
from protocol.cards.task_requirements import ABILITIES
from protocol.conformance.specification_text import read_specification
from protocol.connection import MAY_SEND, MEMBER_MESSAGES, TRANSITIONS, ConnectionState
from protocol.custom_models import app_steps, gossip_messages
from protocol.custom_models import messages as custom_messages
from protocol.custom_models import task_definition as custom_cards
from protocol.forwarding.messages import STREAM_MESSAGES, Neighbours
from protocol.membership import joining, membership_messages, peer_records, revocations
from protocol.messages import MESSAGES, OPTIONAL, CloseCode, Message
from protocol.release_rule import statements
from protocol.secagg import attendance, group_run_messages
from protocol.secagg.fixed_cohort_sessions import SumInput, SumKey
from protocol.studies import circuits, credentials, queries, star_sum
from protocol.studies import messages as study_messages
from protocol.studies import study_definition as study_cards
from protocol.wire import (
    U64,
    Bool,
    Bytes,
    Choice,
    FieldType,
    Float,
    Many,
    Nested,
    Structure,
    Text,
    UInt,
    WireError,
    get_declared_fields,
)

ROOT = Path(__file__).parents[2]
SPEC = read_specification()

HEADING = re.compile(r"^#{2,3} (\d+(?:\.\d+)?) (.+)$", re.M)
CLAUSE = re.compile(r"^\*\*(\d+\.\d+\.\d+)\*\* ", re.M)
REFERENCE = re.compile(r"(?:§|chapter) ?(\d+(?:\.\d+)*)")

STRUCTURES: dict[str, type[Structure]] = {
    **{m.__name__: m for m in (*MESSAGES.values(), *OPTIONAL.values())},
    "Signed": signed_envelopes.Signed,
    **{m.__name__: m for m in (Neighbours, *STREAM_MESSAGES)},
    "SumKey": SumKey,
    "SumInput": SumInput,
    **{
        name: getattr(group_run_messages, name)
        for name in ("RunCall", "RunOutcome", "GroupReport", "GroupTotal", "RunStep")
    },
    **{
        name: getattr(attendance, name)
        for name in ("Attendance", "StandingSnapshot", "VersionOrigins", "Wait")
    },
    **{name: getattr(stored_statistics, name) for name in ("DeviceStatistics", "IndexEntry")},
    **{
        name: getattr(stored_statistics, name)
        for name in ("StatisticsIndex", "StatisticsRequest", "StatisticsCard")
    },
    **{
        name: getattr(software_releases, name)
        for name in ("ReleaseKeys", "Release", "ReleaseTarget", "Wheel")
    },
    **{
        name: getattr(software_releases, name)
        for name in ("SoftwareStatus", "ReleaseCards", "WheelRequest", "WheelPart")
    },
    **{
        name: getattr(study_cards, name)
        for name in ("StudyCard", "Question", "Filter", "Site", "EarlierAnswer")
    },
    **{
        name: getattr(queries, name)
        for name in (
            "StudyColumn",
            "Query",
            "Term",
            "Variable",
            "Comparison",
            "Definition",
            "Node",
            "JointTest",
        )
    },
    **{
        name: getattr(study_messages, name)
        for name in ("StudyOffer", "StudyState", "StudyReport", "StudyAsk", "StudyAnswer")
    },
    **{name: getattr(study_messages, name) for name in ("StudySpellings", "ColumnSpellings")},
    **{name: getattr(study_messages, name) for name in ("Attempt", "Readiness")},
    **{
        s.__name__: s
        for s in (circuits.Cells, circuits.Cell, circuits.StudyPiece, credentials.Credential)
    },
    **{s.__name__: s for s in (star_sum.StudyKeys, star_sum.StudySum)},
    **{
        name: getattr(statements, name)
        for name in ("Statements", "Statement", "Account", "Version", "Offer", "Request")
    },
    **{
        name: getattr(custom_cards, name)
        for name in ("CustomTask", "SharedTensor", "RoundSettings", "AppSettings")
    },
    **{
        s.__name__: s
        for s in (custom_messages.StepOffer, app_steps.StepRequest, app_steps.StepRecord)
    },
    **{
        name: getattr(custom_messages, name)
        for name in ("RunStatus", "RunWithdrawal", "ModelRequest", "ModelRefusal")
    },
    **{name: getattr(custom_messages, name) for name in ("Roster", "Progress", "RoundSummary")},
    **{s.__name__: s for s in (custom_messages.GossipState, custom_messages.AveragingPass)},
    **{
        name: getattr(gossip_messages, name)
        for name in ("PayloadRequest", "MetricAverage", "GossipContributor")
    },
    **{
        name: getattr(gossip_messages, name)
        for name in ("ExchangeHeader", "AverageHeader", "CommonHeader")
    },
    **{
        s.__name__: s
        for s in (
            vertical.JoinRule,
            vertical.TableOffer,
            vertical.VerticalParty,
            vertical.VerticalCard,
        )
    },
    **{
        s.__name__: s
        for s in (vertical.VerticalConsent, vertical.VerticalRequest, vertical.VerticalReply)
    },
    **{
        s.__name__: s
        for s in (task_notices.Notices, task_notices.TaskNotice, task_notices.ProposedCategories)
    },
    **{
        name: getattr(training_runs, name)
        for name in ("TrainingState", "SharedScaling", "Contributor")
    },
    "DeviceHashes": device_counts.DeviceHashes,
    "RecordOffer": record_offers.RecordOffer,
    "RecordRequest": record_offers.RecordRequest,
    "PeerRecord": peer_records.PeerRecord,
    "RevocationBody": revocations.RevocationBody,
    "LogHead": audit_checkpoints.LogHead,
    "Invite": joining.Invite,
    "CertificateChain": messages.CertificateChain,
    **{
        name: getattr(membership_messages, name)
        for name in ("InviterOffer", "InviterKey", "InviterGrant", "FormerRevocation")
    },
    "SettledRevocations": membership_messages.SettledRevocations,
    "InviterBroker": joining.InviterBroker,
    **{
        s.__name__: s
        for s in (
            tasks.Task,
            tasks.Column,
            tasks.Target,
            tasks.Settings,
            tasks.Thresholds,
            Forecast,
            TaskDefinitions,
        )
    },
}


# Parsing


def section(number: str) -> str:
    """Return the text of a numbered section, up to the next heading of any level."""
    start = re.search(rf"^#+ {re.escape(number)} .+$", SPEC, re.M)
    assert start, f"no section {number}"
    following = HEADING.search(SPEC, start.end())
    return SPEC[start.end() : following.start() if following else len(SPEC)]


def find_section(name: str) -> str:
    """Return the text of the section with this title, ignoring a trailing message type code."""
    return section(
        next(
            number
            for number, title in HEADING.findall(SPEC)
            if re.sub(r" \(.*\)$", "", title) == name
        )
    )


def rows(text: str) -> list[list[str]]:
    """Return the body cells of the first Markdown table in `text`."""
    table = re.search(r"(?:^\|.*\|\n)+", text, re.M)
    assert table, "no table"
    return [
        [cell.strip().strip("`") for cell in line.strip("|").split("|")]
        for line in table[0].splitlines()
    ][2:]


def declaration(name: str) -> str:
    """Return the text that declares a structure: its message section, or the text after its italic
    caption.
    """
    caption = f"\n*{name}:*\n"
    return SPEC.partition(caption)[2] if caption in SPEC else find_section(name)


def format_field_type(kind: FieldType) -> str:
    """Format a field type in the notation of the specification's tables."""
    match kind:
        case UInt(low, high):
            return f"uint {low}..{_power(high)}"
        case Bool():
            return "bool"
        case Float(low, _):
            return "float >= 0" if low == 0.0 else "float"
        case Bytes(low, high):
            return f"bytes {low}" if low == high else f"bytes {low}..{high}"
        case Text(high, low):
            return f"text {low}..{high}"
        case Choice(words):
            elsewhere = {messages.REASONS: "§ 5.2", ABILITIES: "§ 7.1.7"}
            return "one of " + elsewhere.get(words, ", ".join(words))
        case Many(item, high, low):
            return f"list {low}..{high} of {format_field_type(item)}"
        case Nested(structure):
            return f"map {structure.__name__}"
    raise AssertionError(kind)


def _power(value: int) -> str:
    exponent = value.bit_length() - 1
    return (
        "2^64-1"
        if value == U64
        else f"2^{exponent}"
        if value == 2**exponent and exponent >= 20
        else str(value)
    )


# Numbering and clauses


def test_chapters_and_sections_are_numbered_in_order() -> None:
    numbers = [tuple(map(int, number.split("."))) for number, _ in HEADING.findall(SPEC)]
    assert numbers[0] == (1,)
    for before, after in pairwise(numbers):
        depth = len(after)
        assert depth <= len(before) + 1
        assert after == (
            (*before, 1) if depth > len(before) else (*before[: depth - 1], before[depth - 1] + 1)
        )


def test_clauses_are_numbered_consecutively() -> None:
    for number, _ in HEADING.findall(SPEC):
        found = CLAUSE.findall(section(number))
        assert found == [f"{number}.{k}" for k in range(1, len(found) + 1)]


def test_requirement_keywords_appear_only_in_clauses() -> None:
    text = re.sub(r"^```.*?^```$", "", SPEC[SPEC.index("\n## 2 ") :], flags=re.M | re.S)
    loose = [
        p
        for p in re.split(r"\n\s*\n", text)
        if re.search(r"\b(MUST|SHOULD|MAY)\b", p) and not CLAUSE.match(p.strip())
    ]
    assert loose == []


def test_spec_has_expected_number_of_clauses() -> None:
    assert len(CLAUSE.findall(SPEC)) >= 150
    assert len(re.findall(r"\bMUST\b", SPEC)) >= 120


def test_clause_references_resolve() -> None:
    known = {number for number, _ in HEADING.findall(SPEC)} | set(CLAUSE.findall(SPEC))
    assert {r for r in REFERENCE.findall(SPEC) if r not in known} == set()
    sources = [p for folder in ("protocol", "peer", "tests") for p in (ROOT / folder).rglob("*.py")]
    inside = {
        (p.name, r)
        for p in sources
        for r in re.findall(r"SPEC (\d+(?:\.\d+)*)", p.read_text(encoding="utf-8"))
    }
    assert {(name, r) for name, r in inside if r not in known} == set()


def test_prose_lines_fit_line_length() -> None:
    assert [
        k
        for k, line in enumerate(SPEC.splitlines(), 1)
        if len(line) > 140 and not line.startswith("|")
    ] == []


# Tables


@pytest.mark.parametrize("name", STRUCTURES)
def test_structure_table_matches_declaration(name: str) -> None:
    fields = get_declared_fields(STRUCTURES[name])
    text = declaration(name)
    if not fields:
        assert "No fields." in text
        return
    expected = [
        [field, format_field_type(kind), "optional" if is_optional else "required"]
        for field, kind, is_optional in fields
    ]
    assert [row[:3] for row in rows(text)] == expected


def test_every_structure_is_specified() -> None:
    def list_subclasses(structure: type[Structure]) -> set[str]:
        # Compare by name: slots=True recreates a dataclass, and the original class may not be
        # collected yet.
        return {f"{structure.__module__}.{structure.__name__}"}.union(
            *(list_subclasses(s) for s in structure.__subclasses__())
        )

    found = {name for name in list_subclasses(Structure) if name.startswith("protocol.")}
    assert found == {
        f"{s.__module__}.{s.__name__}"
        for s in (*STRUCTURES.values(), Structure, Message, TaskRecord)
    }


def test_chapter_4_lists_every_message_type() -> None:
    found = re.findall(r"^### 4\.\d+ (\w+) \((0x[0-9a-f]{2})\)$", SPEC, re.M)
    needed, optional = (
        [(m.__name__, f"0x{m.TYPE:02x}") for m in some.values()] for some in (MESSAGES, OPTIONAL)
    )
    assert found == [*needed, ("Chunk", f"0x{messages.CHUNK_TYPE:02x}"), *optional]


def test_field_type_table_is_complete() -> None:
    assert {row[0].split("` ")[0] for row in rows(find_section("Field types"))} == {
        "uint",
        "bool",
        "float",
        "bytes",
        "text",
        "one of",
        "list",
        "map",
    }


def test_error_table_lists_every_wire_error() -> None:
    names = {
        c.__name__ for _, c in inspect.getmembers(wire, inspect.isclass) if issubclass(c, WireError)
    } - {"WireError"}
    assert {row[0] for row in rows(find_section("Decoding errors"))} == names


def test_close_code_table_matches_enum() -> None:
    assert [(int(row[0]), row[1]) for row in rows(find_section("Closing"))] == [
        (int(c), c.name) for c in CloseCode
    ]


def test_state_table_matches_transitions() -> None:
    members = {m.__name__ for m in MEMBER_MESSAGES} - {"Close"}
    table = rows(find_section("States"))
    assert [row[0] for row in table] == [s.name for s in ConnectionState]
    for state, _, received, sent in table:
        transitions = {}
        for name, after in re.findall(r"([\w ]+) → (\w+)", received):
            transitions |= dict.fromkeys(
                members if name.strip() == "any other" else {name.strip()}, after
            )
        # TRANSITIONS has a CLOSED entry only for completeness; a closed connection ignores all
        # input.
        expected = {
            m.__name__: after.name
            for (before, m), after in TRANSITIONS.items()
            if before.name == state != "CLOSED"
        }
        assert transitions == expected
        allowed = {m.__name__ for m in MAY_SEND.get(ConnectionState[state], ())} - {"Close"}
        assert {"any other": members, "nothing": set()}.get(sent, {sent}) == allowed


def test_refusal_reason_table_matches_code() -> None:
    assert tuple(row[0] for row in rows(section("5.2"))) == messages.REASONS


def test_encoding_table_matches_code() -> None:
    assert tuple(row[0] for row in rows(section("5.3"))) == messages.ENCODINGS


def make_columns(model: str) -> tuple[tasks.Column, ...]:
    """Return three columns that are valid for `model`, two of them nullable if it allows missing
    values.
    """
    if model == "categories":
        return tuple(tasks.Column(name, name != "b", is_category=True) for name in "abc")
    return tuple(
        tasks.Column(name, name != "b" and model_registry.KINDS[model].has_gaps, None, 0.0, 1.0)
        for name in "abc"
    )


def test_model_table_matches_registry() -> None:
    target = {"classifies": "two classes or more", "estimates": "a number"}
    assert rows(section("7.1").partition("**7.1.2**")[2]) == [
        [name, kind.does, target.get(kind.does, "none"), ", ".join(kind.settings) or "–"]
        for name, kind in model_registry.KINDS.items()
    ]


def test_array_table_matches_statistics_layouts() -> None:
    size = {
        "K": 4,
        "d": 3,
        "e": 5,
        "e+1": 6,
        "e(e+1)/2": 15,
        "(e+1)(e+2)/2": 21,
        "B": 7,
        "S": 5,
        "2": 2,
        "11": 11,
    }
    size |= {"D": 8, "D+1": 9, "D(D+1)/2": 36, "(D+1)(D+2)/2": 45}
    table = rows(section("7.3"))
    rules = set(re.findall(r"`(\w+)` (?:is|it is) `(min|max|union)`", section("7.3")))
    assert len(rules) == 3
    table = [(label.replace("`", "").partition(" by the "), arrays) for label, arrays in table]
    assert [*dict.fromkeys(label[0] for label, _ in table)] == [
        name for name, kind in model_registry.TABLE_KINDS.items() if not kind.is_boosted
    ]
    for (model, _, strategy), arrays in table:
        kind = model_registry.KINDS[model]
        target = tasks.Target(
            "y" if kind.has_target else "",
            ("p", "q", "r", "s") if model in model_registry.CLASSIFIERS else (),
        )
        sizes = {
            "k-means": size["S"],
            "categories": size["S"],
            "imputation": size["B"],
        } | dict.fromkeys(("rff-ridge", "rff-ridge-classifier"), size["D"])
        given = {"size": sizes.get(model), "strategy": strategy.replace(" ", "-") or None}
        task = tasks.Task(
            *("t", "", make_columns(model), target, model, 0.0, "gossip", "int8", "open"),
            *(tasks.Thresholds(1, 1), bytes(32), bytes(32), 0),
            settings=tasks.Settings(
                **{name: value for name, value in given.items() if name in kind.settings}
            ),
        )
        written = [
            (name, tuple(size[s] for s in shape.split(", ") if s))
            for name, shape in re.findall(r"(\w+)(?: \((\S+(?:, \S+)*)\))?", arrays)
        ]
        assert written == [(t.name, t.shape) for t in layout(task, "statistics").tensors]
        assert {
            (t.name, t.rule) for t in layout(task, "statistics").tensors if t.rule != "mean"
        } == {r for r in rules if r[0] in dict(written)}
        assert ("weights" in task.parts) == kind.is_trained


def test_trained_model_table_matches_learners() -> None:
    table = rows(section("7.5"))
    assert [row[0].strip("`") for row in table] == [*LEARNERS]
    for model, layers, outputs, _, rate, steps in table:
        learner = LEARNERS[model.strip("`")]
        assert learner.has_hidden == (layers == "1 or 2")
        assert (str(learner.rate), str(learner.steps)) == (rate, steps)
        target = tasks.Target(
            "y", ("p", "q", "r", "s") if model.strip("`") in model_registry.CLASSIFIERS else ()
        )
        task = tasks.Task(
            *(
                "t",
                "",
                make_columns("logistic"),
                target,
                model.strip("`"),
                0.0,
                "gossip",
                "int8",
                "open",
            ),
            *(tasks.Thresholds(1, 1), bytes(32), bytes(32), 0),
            settings=tasks.Settings(hidden=(6, 5)) if learner.has_hidden else None,
        )
        units = [3, *((6, 5) if learner.has_hidden else ()), 4 if outputs == "K" else 1]
        named = [(f"coef{k or ''}", f"intercept{k or ''}") for k in (0, 2, 3)]
        expected = [
            pair
            for (c, i), m, n in zip(named, units, units[1:], strict=False)
            for pair in ((c, (m, n)), (i, (n,)))
        ]
        assert [(t.name, t.shape) for t in layout(task, "weights").tensors] == expected


LIMITS = {row[3]: row[1] for number in ("8.1", "8.2") for row in rows(section(number))}


@pytest.mark.parametrize("where", LIMITS)
def test_limit_matches_constant(where: str) -> None:
    module, _, name = where.rpartition(".")
    assert ast.literal_eval(LIMITS[where].replace(",", "")) == getattr(
        importlib.import_module(module), name
    )


def constants() -> Iterator[str]:
    """Yield the qualified name of every public numeric constant in the protocol package."""
    for path in sorted(
        path for path in (ROOT / "protocol").rglob("*.py") if "conformance" not in path.parts
    ):
        module = ".".join(path.relative_to(ROOT).with_suffix("").parts)
        for node in ast.parse(path.read_text(encoding="utf-8")).body:
            target = (
                node.target
                if isinstance(node, ast.AnnAssign)
                else node.targets[0]
                if isinstance(node, ast.Assign)
                else None
            )
            if isinstance(target, ast.Name) and re.fullmatch("[A-Z][A-Z0-9_]+", target.id):
                value: Any = getattr(importlib.import_module(module), target.id)
                if type(value) in (int, float):
                    yield f"{module}.{target.id}"


def test_every_protocol_constant_is_specified() -> None:
    assert set(constants()) - set(LIMITS) == {"protocol.membership.keys.PRIME", "protocol.wire.U64"}
