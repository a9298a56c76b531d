"""Mutants of the JavaScript peer that lose what it must remember, or keep what it must erase.

Each must fail a case of the profile `restart` for one of its clauses.
"""

from .mutant import Mutant

EXCHANGE = "tests/interop/js/exchange.js"
LEDGER = "tests/interop/js/ledger.js"
NOTICES = "tests/interop/js/notices.js"
PARTICIPATION = "tests/interop/js/participation.js"
PEER = "tests/interop/js/peer.js"
PLANNED_SECAGG = "tests/interop/js/planned_secagg.js"
STORE = "tests/interop/js/store.js"
STORED_STATISTICS = "tests/interop/js/stored_statistics.js"

JAVASCRIPT_MUTANTS = (
    Mutant(
        "loses-newest-revocation", STORE, "lines.slice(0, -1)", "lines.slice(0, -2)", ("4.5.1",)
    ),
    Mutant(
        "stores-revocation-late",
        PEER,
        "this.store.appendRevocation(card);",
        "setTimeout(() => this.store.appendRevocation(card), 1000);",
        ("4.5.1",),
    ),
    Mutant(
        "compacts-revocations-away",
        PEER,
        "this.revocations.entries.map((r) => r.card)",
        "[]",
        ("6.6.4",),
    ),
    Mutant(
        "stores-only-root-revocations",
        PEER,
        "this.store.appendRevocation(card);",
        "if (!this.revocations.entries.find((r) => r.card === card).authority) this.store.appendRevocation(card);",
        ("6.6.4",),
    ),
    Mutant(
        "forgets-record-sequence",
        PEER,
        "this.isLoading = true;",
        "this.isLoading = true;\n    this.saved.sequence = 0;",
        ("6.5.3",),
    ),
    Mutant(
        "forgets-offered-tasks",
        PEER,
        "tasks: this.#signedTasks.map(",
        "tasks: this.#signedTasks.filter((t) => t.participation).map(",
        ("4.6.1",),
    ),
    Mutant(
        "accepts-stored-tasks",
        PEER,
        "this.accepts(original) && this.rows",
        "(this.isLoading || this.accepts(original)) && this.rows",
        ("7.2.1",),
    ),
    Mutant(
        "forgets-open-invites",
        PEER,
        "invites: [...this.inviteRegistry.invites],",
        "invites: [],",
        ("6.3.1",),
    ),
    Mutant("forgets-renewed-leaf", PEER, "this.store.saveIdentity(this.identity);", "", ("6.7.3",)),
    Mutant(
        "forgets-departure",
        PARTICIPATION,
        "hasLeft: this.hasLeft }",
        "hasLeft: false }",
        ("5.1.8",),
    ),
    Mutant(
        "forgets-erased-epoch",
        PEER,
        "erasedEpoch: statistics.epoch.number",
        "erasedEpoch: 0",
        ("5.1.8",),
    ),
    Mutant(
        "erases-only-in-memory",
        PEER,
        "delete this.saved.accepted[hex(original.id)];\n    this.save();",
        "delete this.saved.accepted[hex(original.id)];",
        ("5.5.5",),
    ),
    Mutant(
        "remembers-one-initiator",
        EXCHANGE,
        "remembered: [...this.remembered]",
        "remembered: [...this.remembered].slice(-1)",
        ("5.4.7",),
    ),
    Mutant(
        "does-not-store-outcome",
        EXCHANGE,
        "if (isDone) this.#applyUpdate(doubt);\n      this.peer.save();",
        "if (isDone) this.#applyUpdate(doubt);",
        ("5.4.8",),
    ),
    Mutant(
        "keeps-first-file",
        PEER,
        "this.saved.accepted[hex(original.id)] = path;",
        "this.saved.accepted[hex(original.id)] ??= path;",
        ("5.1.6",),
    ),
    Mutant(
        "forgets-notices", NOTICES, 'peer.store.readJson("notices.json") ?? []', "[]", ("12.1.2",)
    ),
    Mutant(
        "forgets-closure",
        NOTICES,
        'this.#keep(openNotice(Buffer.from(card, "hex")));',
        'this.#keep({ ...openNotice(Buffer.from(card, "hex")), is_closed: false });',
        ("12.1.3",),
    ),
    Mutant(
        "forgets-own-notice",
        NOTICES,
        "this.#cards.map((each)",
        "this.#cards.filter((each) => openNotice(each).signer !== this.peer.me).map((each)",
        ("12.1.4",),
    ),
    Mutant(
        "keeps-revoked-statistics",
        STORED_STATISTICS,
        "(this.#isTakingPart && !this.peer.revocations.hasSubject(signer))",
        "this.#isTakingPart",
        ("19.2.2",),
    ),
    Mutant(
        "merges-revoked-statistics",
        STORED_STATISTICS,
        "this.#cards.delete(signer);\n      this.#onChange();",
        "this.#cards.delete(signer);",
        ("19.2.2",),
    ),
    Mutant(
        "serves-outdated-merge",
        STORED_STATISTICS,
        "this.#informed = new WeakSet();\n    this.result = this.#merge();",
        "this.#informed = new WeakSet();\n    this.result = this.#merge() ?? this.result;",
        ("19.1.4",),
    ),
    Mutant(
        "forgets-withdrawals",
        STORED_STATISTICS,
        "[...this.#cards.values()].map(({ card })",
        "[...this.#cards.values()].filter(({ values }) => values).map(({ card })",
        ("19.1.4",),
    ),
    Mutant(
        "keeps-statistics-after-leaving",
        STORED_STATISTICS,
        "(this.#isTakingPart && !this.peer.revocations.hasSubject(signer))",
        "!this.peer.revocations.hasSubject(signer)",
        ("19.1.3",),
    ),
    Mutant("forgets-released-rows", LEDGER, "new Set(saved?.released)", "new Set()", ("10.2.2",)),
    Mutant(
        "records-release-late",
        LEDGER,
        "view: snapshot.view });\n    this.#save();",
        "view: snapshot.view });",
        ("10.2.2",),
    ),
    Mutant("forgets-versions", LEDGER, "saved?.datasets ?? []", "[]", ("10.2.2",)),
    Mutant(
        "erases-released-rows",
        LEDGER,
        "eraseRows({ releases }) {",
        "eraseRows({ releases, marks }) {\n    for (const mark of marks) this.released.delete(mark);\n    this.#save();",
        ("10.6.1",),
    ),
    Mutant(
        "forgets-kept-rows",
        LEDGER,
        "this.peer.store.writeJson(`rows-${snapshot.view}.json`, snapshot.rows);",
        "",
        ("10.6.2",),
    ),
    Mutant(
        "forgets-cohort",
        PLANNED_SECAGG,
        "this.highest = this.record.cohort;",
        "this.record.cohort = 0;",
        ("5.9.9",),
    ),
    Mutant(
        "lists-snapshot-late",
        PLANNED_SECAGG,
        "attendance.kept.splice(MAX_KEPT_SNAPSHOTS);\n    this.peer.save();",
        "attendance.kept.splice(MAX_KEPT_SNAPSHOTS);",
        ("20.1.3",),
    ),
    Mutant(
        "forgets-total",
        PLANNED_SECAGG,
        "this.highest = this.record.cohort;",
        "this.highest = this.record.cohort;\n    this.record.attendance.total = [];",
        ("20.1.3",),
    ),
)
