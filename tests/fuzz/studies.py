"""Fuzz targets for the study protocol and for the parser and statistics behind a question."""

from contextlib import suppress
from dataclasses import replace
from functools import cache
from unittest.mock import patch

import msgspec
import numpy as np

from peer.analytics.display import format_csv, format_table
from peer.analytics.labels import Labels
from peer.analytics.local_simulation import LocalStudy
from peer.analytics.queries.query_builder import build_card
from peer.analytics.queries.query_results import is_drawable
from peer.analytics.queries.request_schemas import QuestionRequest, StudyOptions
from peer.core import events as ev
from peer.core.studies import circuit_router
from peer.core.studies.coordinator import Studies
from peer.expressions.errors import StudyError
from peer.expressions.local_table import Frame
from peer.expressions.query_text import format_query
from peer.operations.descriptions.study_reports import StudyReporter
from peer.reports.journal_figures import render_answer_figure
from peer.reports.plots import render_svg, render_text
from protocol.frames import message_frame
from protocol.studies.circuits import CIRCUIT_MESSAGES, Cells
from protocol.studies.queries import DATE_UNIT, FAMILIES, FIRST_KINDS, StudyColumn
from protocol.studies.study_definition import Question
from protocol.wire import decode
from scenarios.upkeep.secagg_test_network import Consortium
from tests.soak.studies import SimulatedStudy

from .input_provider import InputProvider

VARIABLES = [
    "x",
    "e",
    "g",
    "flat",
    "gap",
    "log(x)",
    "x^2",
    "cut(x,1,9)",
    "C(e)",
    "(x>1)",
    "(g==a)",
    "log(g)",
    "log(flat)",
    "(",
]
VARIABLES += [
    "d",
    "year(d)",
    "month(d)",
    "days(d,never)",
    "cut(d,1971-01-01)",
    "(never is missing)",
]
VARIABLES += ["I(x/gap)", "(x>1 or e)", "ns(x,2)", "poly(x,2)", "ifelse(e,g,'z')", "min(x,flat)"]
VARIABLES += [
    "round(x,1)",
    "log10(gap)",
    "is.na(g)",
    "(g %in% c(a,NA))",
    "(e %in% 1)",
    "(g==ifelse(e,g,'z'))",
    "age(d,1999-12-31)",
]
TOKENS = [
    *"xegd01()+-*/^,:~=<>|",
    "'a'",
    "1e24",
    "NA",
    "and",
    "or",
    "not",
    "if",
    "else",
    "in",
    "is missing",
    "1971-01-01",
    "knots=",
]
TOKENS += [
    f"{name}("
    for name in (
        "I",
        "C",
        "log",
        "min",
        "ifelse",
        "recode",
        "cut",
        "ns",
        "poly",
        "year",
        "ipw",
        "strata",
        "offset",
    )
]
FILTERS = [
    "x>1",
    "e==1",
    "g!=a",
    "x>1e9",
    "gap<1",
    "g in (a,b)",
    "e==7",
    "d<1971-01-01",
    "g is missing",
    "x is not missing",
]


def fuzz_studies(data: bytes) -> None:
    """Check that no core raises, and that a device whose owner has not accepted never gets a
    question.
    """
    if len(data) < 64:
        return
    world = Consortium(4)
    study = SimulatedStudy(world, epsilon=1.0 if data[0] % 2 else None)
    study.accept(world.devices[:3])
    study.start()
    log = study.get_member(study.analyst).log
    provider = InputProvider(
        data,
        [study.id] * 4
        + [log.record.card, log.entries[1].signed, *(device.peer for device in world.devices)],
    )
    for _ in range(32):
        device = provider.choose(world.devices)
        studies = device.node.extensions.get(Studies)
        if (message := provider.draw_message(Studies.messages)) and studies.links:
            device.feed(ev.Received(provider.choose(list(studies.links)), message_frame(message)))
        world.run(0.002 * provider.draw_int(3))
        for known, member in studies.members.items():
            StudyReporter(studies, known, device.now()).describe()
            assert device.number < 3 or not member.log.entries


def fuzz_unreadable_files(data: bytes) -> None:
    """Check that a member reports any list of unreadable files from its analyst, and that the list
    does not change its readiness.
    """
    if len(data) < 64:
        return
    world = Consortium(3)
    study = SimulatedStudy(world, updates="per-site")
    study.accept(world.devices)
    number = study.start()
    world.run(0.002 * (data[0] % 16))
    device = world.devices[1]
    member = study.get_member(device)
    studies = device.node.extensions.get(Studies)
    link = studies.link_to(study.analyst.peer)
    provider = InputProvider(data[1:])
    for _ in range(8):
        candidates = [provider.take(32), *(each.peer for each in world.devices)]
        unreadable = tuple(provider.choose(candidates) for _ in range(1 + provider.draw_int(3)))
        readiness = member.get_readiness(number) if number in member.log.entries else None
        device.feed(
            ev.Received(link.id, message_frame(replace(member.state, unreadable=unreadable)))
        )
        status = StudyReporter(studies, study.id, device.now()).describe()
        assert len(status.unreadable) == len(set(unreadable))
        assert readiness is None or member.get_readiness(number) == readiness


def fuzz_circuits(data: bytes) -> None:
    """Check that no core raises on arbitrary cells or on arbitrary messages inside circuits, and
    that consent is still needed.
    """
    if len(data) < 64:
        return
    world = Consortium(4)
    with patch.object(circuit_router, "MAX_FIRST_HOPS", 1):
        study = SimulatedStudy(
            world, max_sites=33, **[{"epsilon": 1.0}, {"updates": "per-site"}, {}][data[0] % 3]
        )
    study.accept(world.devices[:3])
    study.start()
    world.run(0.002 * (data[1] % 16))
    analyst = study.get_member(study.analyst)
    known = [study.id] * 2 + [
        analyst.log.record.card,
        analyst.log.entries[1].signed,
        *(device.peer for device in world.devices),
    ]
    known += [
        circuit.id
        for circuit in study.analyst.node.extensions.get(Studies).router.list_site_circuits()
    ]
    known += [analyst.session.id] * 4 if analyst.session is not None else []
    provider = InputProvider(data, known)
    for _ in range(24):
        device = provider.choose(world.devices)
        studies = device.node.extensions.get(Studies)
        circuits = [
            *studies.router.list_site_circuits(),
            studies.router.get_circuit(study.analyst.peer, is_analyst=False),
        ]
        circuit = provider.choose(circuits)
        message = provider.draw_message((Cells, Cells, *CIRCUIT_MESSAGES))
        if isinstance(message, Cells) and studies.links:
            device.feed(ev.Received(provider.choose(list(studies.links)), message_frame(message)))
        elif message is not None and circuit is not None:
            studies.router.send(circuit, message)
            device.feed(ev.Tick())
        world.run(0.002 * provider.draw_int(3))
        for known_study, member in studies.members.items():
            StudyReporter(studies, known_study, device.now()).describe()
            assert device.number < 3 or not member.log.entries


@cache
def make_study(mode: int) -> LocalStudy:
    rng, columns = (
        np.random.default_rng(0),
        [StudyColumn(name, name != "g") for name in VARIABLES[:5]],
    )
    terms = [
        {},
        {"exact_times": True},
        {"epsilon": 100.0, "categories": {"e": ["0", "1"], "g": ["a", "b"]}},
    ][mode]
    dates = [StudyColumn(name, True, DATE_UNIT) for name in ("d", "never")]
    columns, frames = columns + dates, []
    if "epsilon" in terms:
        terms["ranges"] = {column.name: (1970.0, 1972.0) for column in dates}
    for n in (0, 1, 60):
        values = [
            rng.lognormal(size=n),
            rng.integers(2, size=n) * 1.0,
            rng.integers(3, size=n) * 1.0,
            np.zeros(n),
            np.full(n, np.nan),
        ]
        values += [15.0 * np.arange(n), np.full(n, np.nan)]
        frames.append(
            Frame(
                {},
                dict(zip((column.name for column in columns), values, strict=True)),
                {"g": ["a", "b", "c"]},
            )
        )
    return LocalStudy(
        build_card(StudyOptions(name="fuzz", **terms), columns, bytes(32), bytes(32), bytes(16)),
        frames,
        rng.bytes,
    )


def fuzz_units(data: bytes) -> None:
    """Check that the comparison of units ends in an answer or a StudyError, whatever the sites
    hold.
    """
    provider = InputProvider(data)
    card = build_card(
        StudyOptions(name="fuzz", categories={"x": ["0", "1", "2"]}),
        [StudyColumn("x", True)],
        bytes(32),
        bytes(32),
        bytes(16),
    )
    frames = []
    for _ in range(3):
        scale = provider.choose([1.0, 2.2, -10.0, 0.0, 1e-300, 1e20, np.nan])
        values = provider.choose([0.0, 5.0, 1e4]) + np.sin(np.arange(provider.draw_int(40)))
        frames.append(Frame({}, {"x": scale * values}))
    with suppress(StudyError):
        study = LocalStudy(card, frames, np.random.default_rng(0).bytes)
        assert study.answer(study.plan(QuestionRequest(kind="mean", columns=["x"]))).table


def fuzz_questions(data: bytes) -> None:
    """Check that every question about degenerate rows gets a displayable answer or a StudyError."""
    provider = InputProvider(data)
    study, kind = make_study(provider.draw_int(2)), provider.choose(FIRST_KINDS[1:])
    study.spent, study._answers = 0.0, {}
    first, second, third, group = (provider.choose(VARIABLES) for _ in range(4))
    fields = {"columns": [first, second] if kind in ("crosstab", "corr", "km", "cox") else [first]}
    if kind == "glm":
        fields = {
            "formula": f"{first} ~ {second} {provider.choose('+*:')} {third}",
            "family": provider.choose(FAMILIES),
        }
    elif kind == "cox":
        fields |= {"formula": third, "baseline": provider.choose(["stratified", "common"])}
        fields["cluster"] = provider.choose([None, None, "x", "site:e", "C(g)", "g:e"])
    else:
        fields["by"] = [group] * provider.draw_int(1)
    where = provider.choose([[], [], [provider.choose(FILTERS)], [data[9:].decode("latin-1")]])
    if kind == "km":
        fields["competing"] = provider.choose([[], ["0"], ["b"], ["b", "c"], ["nan"]])
    with suppress(StudyError), np.errstate(all="ignore"):
        answer = study.answer(study.plan(QuestionRequest(kind=kind, where=where, **fields)))
        answer = msgspec.json.decode(msgspec.json.encode(answer), type=type(answer))
        assert len(set(map(len, format_table(answer)))) == 1
        assert format_csv(answer)
        assert not is_drawable(answer.plot) or (
            render_svg(answer.plot) and render_text(answer.plot)
        )
        assert (render_answer_figure(answer, Labels()) is not None) == is_drawable(answer.plot)


def fuzz_expressions(data: bytes) -> None:
    """Check that the parser turns any text into a question that survives encoding and gets an
    answer, or raises StudyError.
    """
    provider = InputProvider(data)
    study = make_study(provider.draw_int(2))
    study.spent = 0.0
    study._answers = {}
    text = provider.choose(VARIABLES)
    for _ in range(provider.draw_int(4)):
        operator = provider.choose(["+", "-", "*", "/", "^", ":", "<", "==", "and", "or", ","])
        opening = provider.choose(["", "(", *TOKENS[-13:]])
        text = (
            f"{opening}{text} {operator} {provider.choose(VARIABLES + TOKENS)}{')' * bool(opening)}"
        )
    text = provider.choose(
        [text, text, text, text + provider.choose(TOKENS), data[9:].decode("latin-1")]
    )
    requests = [
        QuestionRequest(kind="define", name="v", formula=text),
        QuestionRequest(kind="describe", columns=["v"]),
        QuestionRequest(kind="flow", name="p", columns=[text]),
        QuestionRequest(kind="glm", formula=f"x ~ {text}"),
        QuestionRequest(kind="balance", columns=[text], by=["e"]),
    ]
    for request in requests:
        with suppress(StudyError), np.errstate(all="ignore"):
            question = study.plan(request)
            assert decode(Question, question.encode()) == question
            assert format_query(question.query)
            assert format_table(study.answer(question))
