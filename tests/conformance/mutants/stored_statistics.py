"""Mutants of stored statistics (SPEC 19)."""

from .mutant import Mutant

FORWARDING = "peer/core/gossip/statistics_forwarding.py"

STORED_STATISTICS_MUTANTS = (
    Mutant(
        "leaves-without-withdrawing",
        FORWARDING,
        "WITHDRAWN, None, now) if state != WITHDRAWN",
        "RESTRICTED, None, now) if state == SHARED",
        ("19.1.3",),
    ),
    Mutant(
        "sums-stored-statistics",
        "peer/core/gossip/state/stored_statistics.py",
        " / len(inputs))",
        ")",
        ("19.1.4",),
    ),
    Mutant(
        "stores-impossible-statistics",
        FORWARDING,
        "participation.check_state(table.part.name, arrays, 1) is None",
        "True",
        ("19.2.2",),
    ),
)
