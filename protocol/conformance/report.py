"""JSON and JUnit reports of conformance runs."""

from __future__ import annotations

import json
import re
from collections import Counter
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any, Final
from xml.etree.ElementTree import Element, SubElement, indent, tostring

from .case import PROFILES, Case, Level, Role
from .cases import cases as list_cases
from .levels import judge_levels
from .runner import CaseOutcome
from .verdicts import Behaviour, Ending

if TYPE_CHECKING:
    from .peer_test_harness import Trial

NOT_XML: Final = re.compile("\x1b\\[[0-9;]*m|[\x00-\x08\x0b\x0c\x0e-\x1f\ud800-\udfff\ufffe\uffff]")
"""A terminal's colour codes, and the characters that XML 1.0 forbids even as references."""

JUNIT_TAGS: Final = {
    Behaviour.FAILED: "failure",
    Behaviour.ERROR: "error",
    Behaviour.INCONCLUSIVE: "error",
    Behaviour.UNIMPLEMENTED: "skipped",
}


def list_time_zones(outcomes: Sequence[CaseOutcome]) -> list[str]:
    """Return the time zones in which the kit has started the targets of these outcomes."""
    return list(dict.fromkeys(outcome.time_zone for outcome in outcomes if outcome.time_zone))


def outcome_to_dict(outcome: CaseOutcome) -> dict[str, Any]:
    """Convert a case outcome to a JSON-serializable dict."""
    return {
        **case_to_dict(outcome.case),
        "behaviour": outcome.behaviour.value,
        "ending": outcome.ending.value,
        "says": outcome.says,
        "seconds": round(outcome.seconds, 3),
        "frames": list(outcome.frames),
        "time_zone": outcome.time_zone,
    }


def dump_run(outcomes: Sequence[CaseOutcome], target: str) -> str:
    """Serialize a run's outcomes as JSON that `load_run` can read."""
    levels = [result.to_dict() for result in judge_levels(list_cases(), outcomes)]
    run = {
        "target": target,
        "levels": levels,
        "outcomes": [outcome_to_dict(outcome) for outcome in outcomes],
    }
    return json.dumps(run, indent=1, ensure_ascii=False) + "\n"


def load_run(text: str) -> tuple[str, list[CaseOutcome]]:
    """Parse a saved run into the tested peer's name and the outcomes. Raises ValueError if it is
    malformed.
    """
    try:
        data = json.loads(text)
        return str(data["target"]), [_parse_outcome(fields) for fields in data["outcomes"]]
    except (KeyError, TypeError) as error:
        raise ValueError(f"not a saved conformance run: {error}") from None


def _parse_outcome(fields: Mapping[str, Any]) -> CaseOutcome:
    level, role = Level(fields["level"]), Role(fields["role"])
    if fields["profile"] not in PROFILES:
        raise ValueError(f"no profile is named {fields['profile']!r}")
    if not re.fullmatch(r"\d+(\.\d+)*/\d+", str(fields["id"])):
        raise ValueError(f"no case is numbered {fields['id']!r}")
    case = Case(
        str(fields["id"]), str(fields["name"]), str(fields["profile"]), role, level, _cannot_run
    )
    return CaseOutcome(
        case,
        Behaviour(fields["behaviour"]),
        Ending(fields["ending"]),
        str(fields["says"]),
        float(fields["seconds"]),
        time_zone=str(fields.get("time_zone") or "") or None,
    )


def _cannot_run(trial: Trial) -> None:
    raise AssertionError("a case loaded from a saved run cannot be executed")


def case_to_dict(case: Case) -> dict[str, Any]:
    """Convert a case's metadata to a JSON-serializable dict."""
    return {
        "id": case.id,
        "name": case.name,
        "profile": case.profile,
        "role": case.role.value,
        "level": case.level.value,
        "requirement": case.requirement,
    }


def format_junit(outcomes: Sequence[CaseOutcome], target: str) -> str:
    """Format outcomes as JUnit XML with one test suite per profile."""
    root = Element("testsuites")
    for profile in dict.fromkeys(outcome.case.profile for outcome in outcomes):
        of_profile = [outcome for outcome in outcomes if outcome.case.profile == profile]
        tags = Counter(JUNIT_TAGS.get(outcome.behaviour) for outcome in of_profile)
        suite = SubElement(root, "testsuite", name=profile, tests=str(len(of_profile)))
        suite.set("failures", str(tags["failure"]))
        suite.set("skipped", str(tags["skipped"]))
        suite.set("errors", str(tags["error"]))
        if zones := ", ".join(list_time_zones(of_profile)):
            SubElement(SubElement(suite, "properties"), "property", name="time_zone", value=zones)
        suite.extend(_build_testcase(outcome, target) for outcome in of_profile)
    indent(root)
    document = f'<?xml version="1.0" encoding="UTF-8"?>\n{tostring(root, "unicode")}\n'
    return NOT_XML.sub("", document)


def _build_testcase(outcome: CaseOutcome, target: str) -> Element:
    name = f"{outcome.case.id} {outcome.case.name}"
    testcase = Element("testcase", classname=target, name=name, time=f"{outcome.seconds:.3f}")
    if tag := JUNIT_TAGS.get(outcome.behaviour):
        detail = SubElement(testcase, tag, message=f"{outcome.says} ({outcome.ending.value})")
        if outcome.behaviour is Behaviour.FAILED:
            detail.text = outcome.case.requirement
    return testcase
