"""Mutants of the study protocol (SPEC 13)."""

from .mutant import Mutant

COORDINATOR = "peer/core/studies/coordinator.py"
ROUTER = "peer/core/studies/circuit_router.py"
RELAY = "peer/core/studies/circuit_relay.py"
CREDENTIALS = "protocol/studies/credentials.py"

STUDY_MUTANTS = (
    Mutant(
        "forwarded-study-is-stored",
        COORDINATOR,
        "author == sender == card.analyst",
        "author == card.analyst",
        ("13.1.2",),
    ),
    Mutant(
        "study-is-not-reported",
        COORDINATOR,
        "actions += self._post(link, report)",
        "pass",
        ("13.3.2",),
    ),
    Mutant(
        "question-without-consent-is-stored",
        COORDINATOR,
        " or not member.has_data:",
        ":",
        ("13.3.3", "13.11.1"),
    ),
    Mutant(
        "spellings-are-forwarded",
        COORDINATOR,
        "member.log.record.spellings = spellings\n                    return member.log.persist()",
        "return [self.send(other, message) for other in self.links.values()]",
        ("13.3.4",),
    ),
    Mutant(
        "revision-is-stated-anywhere",
        COORDINATOR,
        "isinstance(link, Circuit) and link.id.startswith(CIRCUIT_ID_PREFIX)",
        "True",
        ("13.10.2",),
    ),
    Mutant(
        "unreadable-files-are-forwarded",
        COORDINATOR,
        "return member.follow(message, now)",
        "return [self.send(other, message) for other in self.links.values() if message.unreadable and other is not link]",
        ("13.10.4",),
    ),
    Mutant(
        "private-study-compares-units",
        "protocol/studies/study_definition.py",
        "if self.epsilon and self.checks_units:",
        "if False:",
        ("13.12.1",),
    ),
    Mutant(
        "study-uses-any-channel",
        COORDINATOR,
        "isinstance(channel, Circuit) == card.is_large",
        "True",
        ("13.7.1",),
    ),
    Mutant(
        "key-serves-any-purpose",
        CREDENTIALS,
        "if body[KEY_BYTES:] != purpose:",
        "if False:",
        ("13.7.2",),
    ),
    Mutant(
        "key-borrows-a-certificate",
        CREDENTIALS,
        "if certificate.peer != signer:",
        "if False:",
        ("13.7.2",),
    ),
    Mutant(
        "circuit-survives-a-bad-cell",
        ROUTER,
        "if message is None:\n            self._close(circuit, now)",
        "if message is None:",
        ("13.7.3",),
    ),
    Mutant(
        "relay-keeps-the-destination",
        RELAY,
        "replace(cell, destination=None)",
        "replace(cell)",
        ("13.7.4",),
    ),
)
