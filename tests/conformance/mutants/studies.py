"""Mutants of the study protocol (SPEC 13)."""

from .mutant import Mutant

COORDINATOR = "peer/core/studies/coordinator.py"

STUDY_MUTANTS = (
    Mutant("forwarded-study-is-stored", COORDINATOR, "author == sender == card.analyst", "author == card.analyst", ("13.1.2",)),
    Mutant("study-is-not-reported", COORDINATOR, "actions.append(self.send(link, report))", "pass", ("13.3.2",)),
    Mutant("question-without-consent-is-stored", COORDINATOR, " or not member.has_data:", ":", ("13.3.3",)),
    Mutant(
        "spellings-are-forwarded",
        COORDINATOR,
        "member.log.record.spellings = spellings\n                    return member.log.persist()",
        "return [self.send(other, message) for other in self.links.values()]",
        ("13.3.4",),
    ),
)
