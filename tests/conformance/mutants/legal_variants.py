"""Changes to the JavaScript peer that the specification permits, and that the kit must accept."""

from .mutant import Edit, Mutant

PEER = "tests/interop/js/peer.js"

LEGAL_VARIANTS = (
    Mutant("slow-backoff", PEER, "2 * entry.wait", "1.2 * entry.wait", ("3.9.3",), "dialer"),
    Mutant(
        "full-jitter",
        PEER,
        "entry.wait * (0.75 + Math.random() / 2)",
        "entry.wait * Math.random()",
        ("3.9.3",),
        "dialer",
    ),
    Mutant(
        "impatient-transfers",
        "tests/interop/js/exchange.js",
        "const TRANSFER_S = 30;",
        "const TRANSFER_S = 5;",
        ("5.6.3", "5.6.5", "5.7.4"),
        further=(Edit("tests/interop/js/results.js", "RESULT_S = 60", "RESULT_S = 10"),),
    ),
    Mutant(
        "one-random-row-per-step",
        "tests/interop/js/training.js",
        "rows.filter((_, i) => i % batches === step % batches)",
        "[rows[Math.floor(Math.random() * rows.length)]]",
        ("7.5.2", "7.5.4"),
    ),
    Mutant(
        "records-singly-and-reversed",
        PEER,
        "cards.splice(0, 16)",
        "cards.splice(0, 1)",
        ("3.3.9", "4.7.2"),
        further=(Edit(PEER, '"Records", fresh, from', '"Records", fresh.reverse(), from'),),
    ),
)
