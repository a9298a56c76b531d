"""Mistakes in the JavaScript peer that show only with several items, in one order, with large
values or after many updates, and the history that must catch each.
"""

from .mutant import Edit, Mutant

PEER = "tests/interop/js/peer.js"

HISTORY_MISTAKES = (
    (
        Mutant(
            "first-notice-only",
            PEER,
            "m.cards.forEach((card) => this.#handleNotice(connection, card))",
            "this.#handleNotice(connection, m.cards[0])",
            ("12.1.2", "12.3.1", "5.4.6"),
        ),
        "12.1.2",
    ),
    (
        Mutant(
            "notices-before-tasks",
            PEER,
            "    this.notices.greet(connection);\n",
            "",
            ("12.1.2",),
            further=(
                Edit(
                    PEER,
                    "    if (!hello.tasks.equals(own.tasks))",
                    "    this.notices.greet(connection);\n    if (!hello.tasks.equals(own.tasks))",
                ),
            ),
        ),
        "12.1.2",
    ),
    (
        Mutant(
            "softmax-overflows",
            "tests/interop/js/training.js",
            "Math.exp(f - max)",
            "Math.exp(f)",
            ("7.5.4",),
        ),
        "7.5.4",
    ),
    (
        Mutant(
            "stores-its-input-as-snapshot",
            "tests/interop/js/carried_total.js",
            "keep([...first, ...limbs]);",
            "keep([...addOffset(first, 0), ...addOffset(limbs, first.length)]);",
            ("20.1.3",),
        ),
        "20.1.3",
    ),
    (
        Mutant(
            "remembers-only-its-last-release",
            "tests/interop/js/ledger.js",
            "for (const mark of snapshot.marks) this.released.add(mark);",
            "this.released = new Set(snapshot.marks);",
            ("10.6.1",),
        ),
        "20.1.3",
    ),
    (
        Mutant(
            "zero-is-missing",
            "tests/interop/js/statistics.js",
            "const isPresent = values[k] !== null;",
            "const isPresent = is_gappy ? Boolean(values[k]) : values[k] !== null;",
            ("7.3.3",),
        ),
        "7.3.3",
    ),
    (
        Mutant(
            "zero-low-excludes-nothing",
            "tests/interop/js/statistics.js",
            "(value < low || value > high)",
            "((low && value < low) || value > high)",
            ("7.3.5",),
        ),
        "7.3.3",
    ),
    (
        Mutant(
            "epoch-is-no-date",
            "tests/interop/js/encoders.js",
            "if (Number.isNaN(midnight)) return null;",
            "if (!midnight) return null;",
            ("7.3.3",),
        ),
        "7.3.3",
    ),
    (
        Mutant(
            "card-follows-row-count",
            "tests/interop/js/stored_statistics.js",
            "if (!own?.values?.equals(values))",
            "if (!own?.values?.subarray(0, 8).equals(values.subarray(0, 8)))",
            ("5.1.6", "7.3.5"),
        ),
        "7.3.3",
    ),
    (
        Mutant(
            "emptied-sum-is-not-subtracted",
            "tests/interop/js/gossip_statistics.js",
            "value + moments[k] - before[k]",
            "(moments[k] ? value + moments[k] - before[k] : value)",
            ("5.1.6",),
        ),
        "7.3.3",
    ),
)
