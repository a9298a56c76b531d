"""Mutants of the reference implementation, which test the conformance kit.

Each mutant violates the specification in one place. A case for one of its `clauses` must then fail.
"""

from __future__ import annotations

from .absent_devices import ABSENT_DEVICE_MUTANTS
from .device_counts import DEVICE_COUNT_MUTANTS
from .discovery import DISCOVERY_MUTANTS
from .forwarding import FORWARDING_MUTANTS
from .group_runs import GROUP_RUN_MUTANTS
from .membership import CONFIRMATION_MUTANTS, MEMBERSHIP_MUTANTS
from .mutant import Mutant
from .owner_actions import OWNER_MUTANTS
from .relay import RELAY_MUTANTS
from .releases import RELEASE_MUTANTS
from .secagg import SECAGG_MUTANTS
from .stored_statistics import STORED_STATISTICS_MUTANTS
from .studies import STUDY_MUTANTS
from .submodels import SUBMODEL_MUTANTS
from .training_runs import TRAINING_RUN_MUTANTS
from .vertical import VERTICAL_MUTANTS

WIRE, FRAMES, CONNECTION = "protocol/wire.py", "protocol/frames.py", "protocol/connection.py"
EXCHANGE, TENSORS = "protocol/exchange.py", "protocol/tensors.py"
NODE, EXCHANGING, TLS = (
    "peer/core/node.py",
    "peer/core/exchange_coordinator.py",
    "peer/links/tls.py",
)
STATISTICS, AVERAGED, PARTICIPATION = (
    "peer/core/gossip/state/statistics.py",
    "peer/core/gossip/state/gossip_average.py",
    "peer/core/tasks/participation.py",
)

PACKED = '__import__("msgpack").packb({name: %s for name in message.__slots__})'
"""Source template that packs a message field by field without validation."""

ENCODING = (
    Mutant(
        "sends-nil-fields",
        FRAMES,
        "message.encode()",
        PACKED % "getattr(message, name)",
        ("2.1.2",),
    ),
    Mutant(
        "sends-extensions",
        FRAMES,
        "message.encode()",
        PACKED
        % '__import__("msgpack").ExtType(1, message.xid) if name == "xid" else getattr(message, name)',
        ("2.2.2",),
    ),
    Mutant(
        "accepts-noncanonical-encoding",
        WIRE,
        "if value.encode() != data:",
        "if False:",
        ("2.1.1", "2.1.3", "2.1.4"),
    ),
    Mutant(
        "accepts-unknown-fields",
        WIRE,
        "if unknown := mapping.keys() - _get_field_table(structure).names:",
        "if unknown := set():",
        ("2.1.5",),
    ),
    Mutant(
        "bounds-of-integers-ignored",
        WIRE,
        'raise WrongType(f"{where}: an integer is needed")\n        if not self.low <= value <= self.high:',
        'raise WrongType(f"{where}: an integer is needed")\n        if False:',
        ("2.1.6",),
    ),
    Mutant(
        "accepts-bool-as-integer",
        WIRE,
        "if type(value) is not int:",
        "if not isinstance(value, int):",
        ("2.1.6",),
    ),
    Mutant(
        "ignores-bytes-length",
        WIRE,
        'raise OutOfBounds(f"{where}: {len(value)} bytes, not {self.low}..{self.high}")',
        "pass",
        ("2.1.6",),
    ),
    Mutant(
        "accepts-non-nfc-text",
        WIRE,
        'if not unicodedata.is_normalized("NFC", value):',
        "if False:",
        ("2.2.1",),
    ),
    Mutant(
        "accepts-bidi-controls",
        WIRE,
        '("Cc", "Cf", "Cs", "Zl", "Zp")',
        '("Cc", "Cs", "Zl", "Zp")',
        ("2.2.1",),
    ),
    Mutant("line-breaks-in-text", WIRE, "elif not value.isprintable():", "elif False:", ("2.2.1",)),
    Mutant(
        "ignores-list-length",
        WIRE,
        'raise OutOfBounds(f"{where}: {len(value)} items, not {self.low}..{self.high}")',
        "pass",
        ("2.1.6",),
    ),
    Mutant(
        "accepts-unknown-enum-value", WIRE, "if value not in self.words:", "if False:", ("2.1.6",)
    ),
)

FRAMING = (
    Mutant(
        "ignores-frame-size-limit",
        FRAMES,
        "if length > max_payload_size(type):",
        "if max_payload_size(type) < 0:",
        ("3.2.2",),
    ),
    Mutant(
        "bad-payload-closes-as-internal",
        CONNECTION,
        "    return CloseCode.PROTOCOL\n",
        "    return CloseCode.INTERNAL\n",
        ("3.2.5",),
    ),
    Mutant(
        "chunk-limit-off-by-one",
        FRAMES,
        "CHUNK_TYPE: XID_BYTES + MAX_CHUNK_BYTES",
        "CHUNK_TYPE: XID_BYTES + MAX_CHUNK_BYTES + 1",
        ("3.2.2",),
    ),
    Mutant(
        "checks-frame-size-late",
        FRAMES,
        "            if length > max_payload_size(type):",
        "            if len(self._buffer) < min(length, 70_000):\n                return\n            if length > max_payload_size(type):",
        ("3.2.3", "3.2.2"),
    ),
    Mutant(
        "unknown-types-skipped",
        FRAMES,
        "(*MESSAGES, *range(FIRST_OPTIONAL_TYPE, 0x100))",
        "range(0x100)",
        ("3.2.3",),
    ),
    Mutant(
        "rejects-optional-types",
        FRAMES,
        "(*MESSAGES, *range(FIRST_OPTIONAL_TYPE, 0x100))",
        "MESSAGES",
        ("3.2.6",),
    ),
    Mutant(
        "skipped-only-from-0x81",
        FRAMES,
        "FIRST_OPTIONAL_TYPE: Final = 0x80",
        "FIRST_OPTIONAL_TYPE: Final = 0x81",
        ("3.2.6",),
    ),
    Mutant(
        "lengths-little-endian",
        FRAMES,
        'buffer[0], int.from_bytes(buffer[1:HEADER_BYTES], "big")',
        'buffer[0], int.from_bytes(buffer[1:HEADER_BYTES], "little")',
        ("3.2.4",),
    ),
    Mutant(
        "drops-partial-frames",
        FRAMES,
        "            if len(buffer) < end:\n                return",
        "            if len(buffer) < end:\n                buffer.clear()\n                return",
        ("3.2.4",),
    ),
)

HANDSHAKE = (
    Mutant(
        "skips-version-check",
        CONNECTION,
        "if isinstance(message, Hello) and not set(self._versions) & set(message.versions):",
        "if False:",
        ("3.3.4",),
    ),
    Mutant(
        "checks-only-first-version",
        CONNECTION,
        "not set(self._versions) & set(message.versions):",
        "message.versions[0] not in self._versions:",
        ("3.3.4",),
    ),
    Mutant(
        "accepts-duplicate-hello",
        CONNECTION,
        "    **{(ConnectionState.OPEN, message): ConnectionState.OPEN for message in MEMBER_MESSAGES},",
        "    **{(ConnectionState.OPEN, message): ConnectionState.OPEN for message in (*MEMBER_MESSAGES, Hello)},",
        ("3.4.1",),
    ),
    Mutant(
        "pings-before-hello",
        CONNECTION,
        "    (ConnectionState.WAITING, Hello): ConnectionState.OPEN,",
        "    (ConnectionState.WAITING, Hello): ConnectionState.OPEN,\n    (ConnectionState.WAITING, Ping): ConnectionState.WAITING,",
        ("3.4.1",),
    ),
    Mutant(
        "chunks-before-hello",
        CONNECTION,
        '        if self.state is not ConnectionState.OPEN:\n            raise ProtocolViolation(CloseCode.BAD_STATE, f"a chunk',
        '        if False:\n            raise ProtocolViolation(CloseCode.BAD_STATE, f"a chunk',
        ("3.4.1",),
    ),
    Mutant(
        "no-budget-before-hello",
        CONNECTION,
        "        self._reader.budget = MAX_EARLY_BYTES",
        "        self._reader.budget = None",
        ("3.6.1",),
    ),
    Mutant(
        "early-byte-limit-too-low",
        CONNECTION,
        "MAX_EARLY_BYTES: Final = 16 * 1024",
        "MAX_EARLY_BYTES: Final = 16 * 1024 - 200",
        ("3.6.1",),
    ),
    Mutant(
        "pings-are-not-answered",
        CONNECTION,
        "                return None, message_frame(Pong())",
        '                return None, b""',
        ("3.5.2",),
    ),
    Mutant(
        "hello-timeout-too-long",
        CONNECTION,
        "            return self._state_entered_at + GREETING_S",
        "            return self._state_entered_at + 600.0",
        ("3.5.1",),
    ),
    Mutant(
        "idle-timeout-too-long",
        CONNECTION,
        "DEAD_S: Final = 45.0",
        "DEAD_S: Final = 450.0",
        ("3.5.4",),
    ),
    Mutant(
        "close-is-answered",
        CONNECTION,
        '                return Closed(code, False, describe_close(code)), b""',
        "                return Closed(code, False, describe_close(code)), message_frame(Close(code=0))",
        ("3.8.2", "3.8.3"),
    ),
    Mutant(
        "continues-after-violation",
        CONNECTION,
        "            code = _close_code_for(error)\n",
        "            code = _close_code_for(error)\n            answers.append(message_frame(Close(code=int(code))))\n",
        ("3.8.1", "3.8.3", "3.2.3"),
    ),
    Mutant(
        "wrong-unknown-type-code",
        CONNECTION,
        "            return CloseCode.UNKNOWN_TYPE",
        "            return CloseCode.PROTOCOL",
        ("3.2.3",),
    ),
    Mutant(
        "accepts-empty-chunks",
        CONNECTION,
        "        if len(payload) <= XID_BYTES:",
        "        if len(payload) < XID_BYTES:",
        ("4.21.1",),
    ),
    Mutant(
        "accepts-short-chunks",
        CONNECTION,
        "        if len(payload) <= XID_BYTES:",
        "        if len(payload) == XID_BYTES:",
        ("4.21.1",),
    ),
    Mutant(
        "old-tls",
        TLS,
        "context.minimum_version = context.maximum_version = ssl.TLSVersion.TLSv1_3",
        "context.minimum_version = ssl.TLSVersion.TLSv1_2",
        ("3.1.1",),
    ),
    Mutant(
        "issues-session-tickets",
        TLS,
        "    context.num_tickets = 0",
        "    context.num_tickets = 2",
        ("3.1.1",),
    ),
    Mutant(
        "skips-alpn-check",
        TLS,
        "    if tls.selected_alpn_protocol() != ALPN:",
        "    if False:",
        ("3.1.2",),
    ),
    Mutant(
        "leaf-without-its-authority",
        TLS,
        "        x509.load_der_x509_certificate(der).public_bytes(Encoding.PEM)\n"
        "        for der in (identity.leaf, identity.inviter)\n",
        "        x509.load_der_x509_certificate(der).public_bytes(Encoding.PEM) for der in (identity.leaf,)\n",
        ("3.1.3",),
    ),
    Mutant(
        "accepts-self-connection",
        "peer/core/connections.py",
        "        if certificate is not None and certificate.peer == self._me:",
        "        if False:",
        ("3.7.1",),
    ),
    Mutant(
        "dialer-sends-hello-first",
        CONNECTION,
        '        return message_frame(self._hello) if self._is_listener and self._hello is not None else b""',
        '        return message_frame(self._hello) if self._hello is not None else b""',
        ("3.3.2",),
        "dialer",
    ),
    Mutant(
        "does-not-answer-hello",
        CONNECTION,
        "return HelloReceived(message), message_frame(self._hello)",
        'return HelloReceived(message), b""',
        ("3.3.3",),
        "dialer",
    ),
)

EXCHANGES = (
    Mutant(
        "ignores-epoch-mismatch",
        EXCHANGE,
        "    if (message.epoch, message.starter) != offer.epoch:",
        "    if False:",
        ("5.2.7", "5.1.2"),
    ),
    Mutant(
        "ignores-starter-mismatch",
        EXCHANGE,
        "    if (message.epoch, message.starter) != offer.epoch:",
        "    if message.epoch != offer.epoch.number:",
        ("5.1.2",),
    ),
    Mutant(
        "ignores-schema-mismatch",
        EXCHANGE,
        "    if message.schema != offer.schema or message.size != len(offer.payload):",
        "    if message.size != len(offer.payload):",
        ("5.2.4",),
    ),
    Mutant(
        "ignores-size-mismatch",
        EXCHANGE,
        "    if message.schema != offer.schema or message.size != len(offer.payload):",
        "    if message.schema != offer.schema:",
        ("5.2.4", "5.3.9"),
    ),
    Mutant(
        "ignores-encoding-mismatch",
        EXCHANGE,
        "    if message.encoding != offer.encoding:",
        "    if False:",
        ("5.2.4",),
    ),
    Mutant(
        "refusal-omits-epoch",
        EXCHANGE,
        "                epoch=ours.number if ours else None,\n                starter=ours.starter if ours else None,",
        "                epoch=None,\n                starter=None,",
        ("5.2.7", "5.1.4"),
    ),
    Mutant(
        "allows-concurrent-exchanges",
        EXCHANGE,
        "        if self.is_busy(subject) or self._active_on(link):",
        "        if False:",
        ("5.1.1",),
    ),
    Mutant(
        "accepts-reused-xid",
        EXCHANGE,
        "        return xid in self._applied.values() or xid in self._prepared",
        "        return False",
        ("5.2.4",),
    ),
    Mutant(
        "responder-skips-update",
        EXCHANGE,
        "        return [moved, SendMessage(link, Done(xid=active.xid), active.subject)]",
        "        return [SendMessage(link, Done(xid=active.xid), active.subject)]",
        ("5.4.5",),
    ),
    Mutant(
        "commit-with-any-digest",
        EXCHANGE,
        "        is_valid = active.arrived is not None and message.digest == combine_digests(\n"
        "            active.their_digest, active.mine.digest\n"
        "        )\n",
        "        is_valid = active.arrived is not None\n",
        ("5.4.4",),
    ),
    Mutant(
        "digest-omits-responder",
        EXCHANGE,
        "    return hashlib.sha256(initiator_digest + responder_digest).digest()",
        "    return initiator_digest",
        ("5.4.4", "5.4.3"),
    ),
    Mutant(
        "commit-on-any-connection",
        EXCHANGE,
        "        active = self._active_on(link)\n        if active is None or active.is_initiator or active.xid != message.xid:",
        "        active = next((f for f in self._active.values() if f.xid == message.xid), None)\n        if active is None:",
        ("5.4.4",),
    ),
    Mutant(
        "pending-outlives-its-connection",
        EXCHANGE,
        "        if active is None:\n"
        "            return []\n"
        "        del self._active[active.subject]\n",
        "        if active is None:\n            return []\n        active.link = link + 1\n",
        ("5.4.4",),
    ),
    Mutant(
        "resolve-applies",
        EXCHANGE,
        '                ExchangeDropped(active.subject, partner, "aborted by the partner", 0, None)\n',
        "                UpdateCommitted(\n"
        "                    active.xid, active.subject, partner, self._compute_delta(active), False\n"
        "                )\n",
        ("5.5.4", "5.5.3"),
    ),
    Mutant(
        "resolve-drops-nothing",
        EXCHANGE,
        "        for active in [\n"
        "            f\n"
        "            for f in self._active.values()\n"
        "            if f.xid == message.xid and f.partner == partner and not f.is_initiator\n"
        "        ]:\n",
        "        for active in [f for f in self._active.values() if False]:\n",
        ("5.5.3", "5.5.4"),
    ),
    Mutant(
        "forgets-applied-xids",
        EXCHANGE,
        "        self._applied[partner, active.subject.task, active.subject.part] = active.xid",
        "        self._applied.clear()",
        ("5.5.2", "5.4.7"),
    ),
    Mutant(
        "keeps-only-last-xid",
        EXCHANGE,
        "        self._applied[partner, active.subject.task, active.subject.part] = active.xid",
        "        self._applied = {(partner, active.subject.task, active.subject.part): active.xid}",
        ("5.4.7",),
    ),
    Mutant(
        "resolve-ignores-partner",
        EXCHANGE,
        "        if any(\n"
        "            xid == message.xid and key[0] == partner and key[1] == message.task\n"
        "            for key, xid in self._applied.items()\n"
        "        ):\n",
        "        if any(xid == message.xid for key, xid in self._applied.items()):\n",
        ("5.5.2",),
    ),
    Mutant(
        "aborted-is-ignored",
        EXCHANGE,
        "            case Done() | Aborted():\n                return self._handle_outcome(link, partner, message)",
        "            case Done():\n                return self._handle_outcome(link, partner, message)",
        ("5.6.2", "5.4.9"),
    ),
    Mutant(
        "skips-payload-digest-check",
        EXCHANGE,
        "        if assembly.digest() != active.their_digest:",
        "        if False:",
        ("5.4.1",),
    ),
    Mutant(
        "accepts-oversized-payload",
        TENSORS,
        '        if len(self._buffer) + len(data) > self._size:\n            raise WrongSize("more bytes than were announced")',
        "        data = data[: self._size - len(self._buffer)]",
        ("5.3.9",),
    ),
    Mutant(
        "mixing-weight-is-one",
        EXCHANGE,
        "        share = active.share or active.their_weight / (active.mine.weight + active.their_weight)",
        "        share = 1.0",
        ("5.4.5", "5.4.8"),
    ),
    Mutant(
        "mixing-weight-is-negated",
        EXCHANGE,
        "        share = active.share or active.their_weight / (active.mine.weight + active.their_weight)",
        "        share = -active.their_weight / (active.mine.weight + active.their_weight)",
        ("5.4.5", "5.4.8"),
    ),
    Mutant(
        "skips-weight-check",
        "peer/core/model_state/base.py",
        'return None if weight == 1 else "weight"',
        "return None",
        ("5.2.5",),
    ),
    Mutant(
        "accepts-implausible-epoch",
        PARTICIPATION,
        "        return epoch.number <= max(now - self.task.created, 0) + EPOCH_SLACK_S",
        "        return True",
        ("5.1.4",),
    ),
    Mutant(
        "keeps-state-across-epochs",
        AVERAGED,
        '        self.mixed = {**self.own, "starter": np.array(float(epoch.starter == self._me))}',
        '        self.mixed = self.mixed or {**self.own, "starter": np.array(float(epoch.starter == self._me))}',
        ("5.1.3",),
    ),
    Mutant(
        "ignores-newer-epoch",
        EXCHANGING,
        "        return actions + self._handle_remote_epoch(participation, message.part, theirs, link, now)",
        "        return []",
        ("5.1.3",),
    ),
    Mutant(
        "sends-f32",
        AVERAGED,
        'encoding: ClassVar = "f64"',
        'encoding: ClassVar = "f32"',
        ("5.3.4", "5.2.1"),
    ),
    Mutant(
        "ignores-read-credit",
        "peer/core/message_dispatch.py",
        "link.credit_bytes -= len(piece)",
        "link.credit_bytes -= 0",
        ("5.6.6",),
    ),
    Mutant(
        "accepts-another-size",
        EXCHANGE,
        "        if message.size != len(active.mine.payload):",
        "        if False:",
        ("5.2.6",),
    ),
    Mutant(
        "skips-prepare",
        EXCHANGE,
        "            return self._prepare(active, now)",
        "            return []",
        ("5.4.3", "5.4.8"),
    ),
    Mutant(
        "applies-without-done",
        EXCHANGE,
        "        if isinstance(message, Done) and (\n"
        "            has_terms or self._provider.epoch(prepared.subject) == prepared.epoch\n"
        "        ):\n",
        "        if self._provider.epoch(prepared.subject) == prepared.epoch:\n",
        ("5.4.9",),
    ),
    Mutant(
        "ignores-agreed-share",
        EXCHANGE,
        "        share = active.share or ",
        "        share = ",
        ("5.2.8",),
    ),
    Mutant(
        "allows-share-with-weights",
        EXCHANGE,
        "(message.weight, offer.weight) != (1, 1)",
        "False",
        ("5.2.8",),
    ),
    Mutant(
        "never-sends-resolve",
        EXCHANGE,
        "            if p.partner == partner and p.xid not in deciding",
        "            if False",
        ("5.5.1",),
    ),
    Mutant(
        "ignores-epoch-in-refusal",
        EXCHANGING,
        '        if dropped.theirs is not None and dropped.reason == "epoch":',
        "        if False:",
        ("5.1.4",),
    ),
)

MUTANTS = (
    *ENCODING,
    *FRAMING,
    *HANDSHAKE,
    *EXCHANGES,
    *MEMBERSHIP_MUTANTS,
    *OWNER_MUTANTS,
    *RELAY_MUTANTS,
    *STUDY_MUTANTS,
    *SECAGG_MUTANTS,
    *VERTICAL_MUTANTS,
    *RELEASE_MUTANTS,
    *STORED_STATISTICS_MUTANTS,
    *TRAINING_RUN_MUTANTS,
    *DEVICE_COUNT_MUTANTS,
    *FORWARDING_MUTANTS,
    *GROUP_RUN_MUTANTS,
    *SUBMODEL_MUTANTS,
    *ABSENT_DEVICE_MUTANTS,
    *DISCOVERY_MUTANTS,
    *CONFIRMATION_MUTANTS,
)
