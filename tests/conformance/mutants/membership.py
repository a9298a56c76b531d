"""Mutants of certificates, joining, signed cards, revocation, renewal, tasks and results."""

from __future__ import annotations

from typing import Final

from .mutant import Mutant

WIRE, CONNECTION, TENSORS, MERGING = (
    "protocol/wire.py",
    "protocol/connection.py",
    "protocol/tensors.py",
    "protocol/merge_rules.py",
)
OPEN_FORM = "protocol/forward_compat.py"
CERTIFICATES, KEYS, JOINING, CARDS = (
    "protocol/membership/certificates.py",
    "protocol/membership/keys.py",
    "protocol/membership/joining.py",
    "protocol/signed_envelopes.py",
)
RECORDS, REVOCATIONS, TASKS = (
    "protocol/membership/peer_records.py",
    "protocol/membership/revocations.py",
    "protocol/cards/tasks.py",
)
RULES = "protocol/membership/membership_rules.py"
FIELDS = "protocol/cards/task_fields.py"
EXCHANGE, FETCH = "protocol/exchange.py", "protocol/result_download.py"
NODE, VIEW, MEMBERSHIP, TLS, TRANSPORT = (
    "peer/core/node.py",
    "peer/core/overlay/partial_view.py",
    "peer/core/overlay/membership.py",
    "peer/links/tls.py",
    "peer/links/transport.py",
)
EXCHANGING, PARTICIPATION = "peer/core/exchange_coordinator.py", "peer/core/tasks/participation.py"
WITNESSES = "peer/core/audit_witnesses.py"
STATISTICS, AVERAGED = (
    "peer/core/gossip/state/statistics.py",
    "peer/core/gossip/state/gossip_average.py",
)

BYTES = (
    Mutant(
        "crashes-on-deep-nesting",
        WIRE,
        '    except msgpack.StackError:\n        raise TooDeep("nested too deeply") from None\n',
        "    except msgpack.StackError:\n        raise\n",
        ("2.4.1", "2.4.2"),
    ),
)

JOIN_ENDPOINT = (
    Mutant(
        "dialer-skips-verification",
        TLS,
        "    return _create_member_context(ssl.PROTOCOL_TLS_CLIENT, identity)",
        "    context = _create_member_context(ssl.PROTOCOL_TLS_CLIENT, identity)\n"
        "    context.verify_mode = ssl.CERT_NONE\n"
        "    return context",
        ("3.1.4",),
        "dialer",
    ),
    Mutant(
        "invite-disables-verification",
        TLS,
        "ssl.CERT_OPTIONAL if is_allowed else ssl.CERT_REQUIRED",
        "ssl.CERT_NONE if is_allowed else ssl.CERT_REQUIRED",
        ("3.1.5",),
    ),
    Mutant(
        "listener-omits-hello",
        CONNECTION,
        'return message_frame(self._hello) if self._is_listener and self._hello is not None else b""',
        'return b""',
        ("3.3.1",),
    ),
    Mutant(
        "capabilities-must-be-known",
        CONNECTION,
        "        before = self.state\n",
        '        if isinstance(message, Hello) and set(message.capabilities) - {"inviter", "later-cards"}:\n'
        '            raise ProtocolViolation(CloseCode.PROTOCOL, "a capability that is not known")\n'
        "        before = self.state\n",
        ("3.3.7",),
    ),
    Mutant(
        "leaks-invite-refusal-reason",
        "peer/core/message_dispatch.py",
        "close_for_offense(link, CloseCode.INVITE_REFUSED, now),",
        'close_for_offense(link, CloseCode.PROTOCOL if "proof" in str(error) else CloseCode.INVITE_REFUSED, now),',
        ("3.8.4",),
    ),
    Mutant(
        "stays-open-after-joined",
        "peer/core/message_dispatch.py",
        "joined),\n            *self._parts.connections.close(link, CloseCode.NORMAL, now),\n",
        "joined),\n",
        ("3.4.2",),
    ),
    Mutant(
        "accepts-non-member-messages",
        CONNECTION,
        "    (ConnectionState.DOOR, Join): ConnectionState.ADMITTING,",
        "    (ConnectionState.DOOR, Join): ConnectionState.ADMITTING,\n    (ConnectionState.DOOR, Ping): ConnectionState.DOOR,",
        ("3.4.1",),
    ),
)

INVITES = (
    Mutant(
        "accepts-reused-token",
        MEMBERSHIP,
        "        records = [\n"
        "            *self.invites.use(invite.digest),\n"
        "            KeepCertificate(certificate.peer, certificate.der),\n"
        "        ]\n",
        "        records = [KeepCertificate(certificate.peer, certificate.der)]\n",
        ("6.3.1",),
    ),
    Mutant(
        "accepts-unknown-token",
        MEMBERSHIP,
        "guest_invite or self.invites.find(hash_token(join.token), now)\n",
        "guest_invite or next(iter(self.invites.list_open(now)), None)\n",
        ("6.3.6",),
    ),
    Mutant(
        "skips-join-proof-check",
        JOINING,
        "        key.verify(join.proof, _build_proof_message(join.token, identity.peer))\n",
        "",
        ("6.3.6",),
    ),
    Mutant(
        "proof-not-bound-to-inviter",
        JOINING,
        "        key.verify(join.proof, _build_proof_message(join.token, identity.peer))\n",
        "        key.verify(join.proof, _build_proof_message(join.token, identity.peer)) if join.proof[0] % 2 else None\n",
        ("6.3.6",),
    ),
    Mutant("keys-of-small-order", KEYS, " or y in SMALL_ORDER:", ":", ("6.1.1",)),
    Mutant(
        "accepts-noncanonical-key",
        KEYS,
        "if len(raw) != 32 or y >= PRIME or y in SMALL_ORDER:",
        "if len(raw) != 32 or y % PRIME in SMALL_ORDER and y < PRIME:",
        ("6.1.1",),
    ),
    Mutant(
        "always-grants-inviter-role",
        JOINING,
        "if join.inviter_key is None or not may_invite else",
        "if join.inviter_key is None else",
        ("6.3.8",),
    ),
    Mutant(
        "never-grants-inviter-role",
        JOINING,
        "    if authority_key is not None:\n        if identity.root_key",
        "    if False:\n        if identity.root_key",
        ("6.3.8",),
    ),
    Mutant(
        "authority-names-wrong-peer",
        JOINING,
        "            identity.root_key, identity.root, authority_key, peer_id(key), now\n",
        "            identity.root_key, identity.root, authority_key, peer_id(authority_key), now\n",
        ("6.3.8",),
    ),
    Mutant(
        "invite-checksum-is-zero",
        JOINING,
        "base64.b32encode(payload + _checksum(payload))",
        "base64.b32encode(payload + bytes(4))",
        ("6.3.2",),
    ),
    Mutant(
        "invite-names-wrong-inviter",
        "peer/web/routes/invites.py",
        "inviter=identity.peer,",
        "inviter=identity.network,",
        ("3.1.6",),
    ),
)

CERTIFIED = (
    Mutant(
        "reuses-serial-number",
        CERTIFICATES,
        "    unique_fields = (\n"
        '        subject + issuer + begin.to_bytes(8, "big") + until.to_bytes(8, "big") + name.public_bytes()\n'
        "    )\n",
        "    unique_fields = issuer\n",
        ("6.2.6",),
    ),
    Mutant(
        "skips-extension-check",
        CERTIFICATES,
        "    if not matches_profile or not der",
        "    if not der",
        ("6.2.1", "6.2.2"),
    ),
    Mutant(
        "ignores-critical-flag",
        CERTIFICATES,
        "        matches_profile = [(e.value, e.critical) for e in extensions] == _extensions(\n"
        "            key_id(peer), issuer_key, path_length\n"
        "        )\n",
        "        matches_profile = [e.value for e in extensions] == [\n"
        "            e for e, _ in _extensions(key_id(peer), issuer_key, path_length)\n"
        "        ]\n",
        ("6.2.1",),
    ),
    Mutant(
        "skips-subject-name-check",
        CERTIFICATES,
        "    if len(peer) != 32 or name != _build_name(peer, role):",
        "    if len(peer) != 32:",
        ("6.2.2",),
    ),
    Mutant(
        "ignores-name-key-mismatch",
        CERTIFICATES,
        "parsed.path_length is not None or parsed.name != (parsed.key, None)",
        "parsed.path_length is not None or parsed.name[1]",
        ("6.2.3",),
    ),
    Mutant(
        "ignores-validity-limit",
        CERTIFICATES,
        "    if parsed.end - parsed.begin > LEAF_DAYS * DAY_S + CLOCK_SKEW_S:",
        "    if False:",
        ("6.2.4",),
    ),
    Mutant(
        "omits-clock-skew-margin",
        CERTIFICATES,
        "    begin = now - CLOCK_SKEW_S\n",
        "    begin = now\n",
        ("6.2.5",),
    ),
    Mutant(
        "keeps-expired-connections",
        "peer/core/housekeeping.py",
        "and max(k.certificate.not_after, k.opened_at + RENEWAL_GRACE_S) <= now",
        "and False",
        ("6.2.7",),
    ),
    Mutant(
        "renews-the-wrong-key",
        MEMBERSHIP,
        "            identity.authority_key, identity.authority, certificate.public_key, int(now)\n",
        "            identity.authority_key, identity.authority, identity.key.public_key(), int(now)\n",
        ("6.7.2",),
    ),
    Mutant(
        "ignores-renewal-requests",
        "peer/core/message_dispatch.py",
        "[self._context.links.send_message(link, renewed)] if renewed else []",
        "[]",
        ("6.7.2",),
    ),
    Mutant(
        "serves-expired-peers",
        "peer/core/message_dispatch.py",
        "if has_ended and not isinstance(message, Renew):",
        "if False:",
        ("6.7.4",),
    ),
    Mutant(
        "ignores-renewal-validity",
        RULES,
        "chain.inviter, chain.leaf, now)",
        "chain.inviter, chain.leaf, None)",
        ("6.7.3",),
    ),
    Mutant(
        "accepts-shorter-renewal",
        RULES,
        "certificate.not_after <= identity.certificate.not_after",
        "certificate.der == identity.certificate.der",
        ("6.7.3",),
    ),
    Mutant(
        "adopts-unrequested-renewal",
        RULES,
        "if is_founder_authority(identity.root, chain.inviter):",
        "if True:",
        ("6.9.2",),
    ),
)

GUESTS = (
    Mutant(
        "joiner-skips-inviter-check",
        "peer/links/join_client.py",
        # Both the client and the Joiner compare the ids, so this disables both comparisons.
        "        if _is_other_device(link, self._inviter):\n",
        "        Joiner._verify_inviter = lambda *arguments: None\n        if False:\n",
        ("6.3.3", "3.1.6"),
        "joiner",
    ),
    Mutant(
        "joiner-skips-verification",
        JOINING,
        "            identity.verify(now)\n",
        "",
        ("6.3.9",),
        "joiner",
    ),
    Mutant(
        "joiner-accepts-wrong-issuer",
        JOINING,
        "            if identity.certificate.invited_by != self._invite.inviter:",
        "            if False:",
        ("6.3.9",),
        "joiner",
    ),
    Mutant(
        "joiner-accepts-wrong-subject",
        "protocol/membership/identity.py",
        "        if certificate.peer != peer_id(self.key):",
        "        if False:",
        ("6.3.9",),
        "joiner",
    ),
    Mutant(
        "ignores-invite-checksum",
        JOINING,
        "    if check != _checksum(payload) or ",
        "    if ",
        ("6.3.2",),
        "joiner",
    ),
    Mutant(
        "retries-refused-join",
        "peer/links/join_client.py",
        "            raise _build_refusal_error(joiner)",
        "            joiner = await self._join_at_address(connect_unauthenticated(parse_address(endpoint)))\n"
        "            raise _build_refusal_error(joiner)",
        ("3.4.2",),
        "joiner",
    ),
)

DISSEMINATED_CARDS = (
    Mutant(
        "ignores-signature-domain",
        CARDS,
        "        key.verify(signed.signature, _build_signing_input(kind, signed.body))\n",
        '        for any_kind in (kind, "record", "task", "revocation", ""):\n'
        "            try:\n"
        "                key.verify(signed.signature, _build_signing_input(any_kind, signed.body))\n"
        "                break\n"
        "            except InvalidSignature:\n"
        "                if not any_kind:\n"
        "                    raise\n",
        ("6.4.2",),
    ),
    Mutant(
        "unsigned-cards",
        CARDS,
        "        key.verify(signed.signature, _build_signing_input(kind, signed.body))\n",
        "",
        ("6.4.3", "6.4.2"),
    ),
    Mutant(
        "tolerates-invalid-cards",
        "peer/core/message_dispatch.py",
        "*self._parts.connections.close_for_offense(link, CloseCode.PROTOCOL, now),",
        "",
        ("4.5.1", "4.6.1", "4.7.1"),
    ),
    Mutant(
        "records-are-not-forwarded",
        "peer/core/signed_document_sync.py",
        "        self._dissemination.add(card, neighbour.peer, source, now)",
        "        pass",
        ("4.7.1", "6.5.2"),
    ),
    Mutant("accepts-unknown-setting", TASKS, "name not in kind.settings:", "False:", ("7.1.5",)),
    Mutant(
        "ignores-column-type",
        TASKS,
        "        if other := [\n"
        '            c.name for c in self.columns if bool(c.is_category) != (self.model == "categories")\n'
        "        ]:\n",
        '        if other := [c for c in () if (self.model == "categories")]:\n',
        ("7.1.6",),
    ),
    Mutant("accepts-stale-record", VIEW, "not is_newer(card, known.card)", "False", ("4.7.1",)),
    Mutant(
        "skips-record-tie-break",
        RECORDS,
        "return new > old or (new == old and decode(Signed, card).body > decode(Signed, known).body)",
        "return new > old",
        ("6.5.2",),
    ),
    Mutant(
        "accepts-own-record",
        VIEW,
        "        if peer == self._me or record.expires < now:",
        "        if record.expires < now:",
        ("6.5.7",),
    ),
    Mutant(
        "accepts-expired-records",
        VIEW,
        "        if peer == self._me or record.expires < now:",
        "        if peer == self._me:",
        ("6.5.7",),
    ),
    Mutant(
        "keeps-revoked-peer-records",
        "peer/core/signed_document_sync.py",
        "        if self._membership.is_barred(neighbour.peer):\n            self._view.forget(neighbour.peer)\n            return []\n",
        "",
        ("6.5.7",),
    ),
    Mutant(
        "accepts-noncanonical-address",
        RECORDS,
        "            if format_address(parse_address(text)) != text:",
        "            if not parse_address(text):",
        ("6.5.4",),
    ),
    Mutant(
        "dials-multicast",
        RECORDS,
        "    if ip.is_multicast or ip.is_unspecified or",
        "    if ip.is_unspecified or",
        ("6.5.4",),
    ),
    Mutant(
        "accepts-ipv6-zone-ids",
        RECORDS,
        '            if "%" in text:',
        "            if False:",
        ("6.5.4",),
    ),
    Mutant(
        "sequences-from-zero",
        MEMBERSHIP,
        "self._sequence = max(self._sequence + 1, int(now))",
        "self._sequence = self._sequence + 1",
        ("6.5.3",),
    ),
    Mutant(
        "revocations-are-not-forwarded",
        "peer/core/signed_document_sync.py",
        "        actions += self._links.broadcast_card(REVOCATION, card, but=source)\n",
        "",
        ("4.5.1",),
    ),
    Mutant(
        "keeps-revoked-connections",
        "peer/core/signed_document_sync.py",
        "        for link in [\n"
        "            k\n"
        "            for k in self._links\n"
        "            if k.certificate is not None and self._membership.is_revoked(k.certificate)\n"
        "        ]:\n",
        "        for link in ():\n",
        ("6.2.7", "6.6.9"),
    ),
    Mutant(
        "readmits-revoked-peers",
        "peer/core/connections.py",
        "        if certificate is not None and (\n"
        "            self._membership.is_revoked(certificate) or self._membership.is_self_revoked\n"
        "        ):\n",
        "        if certificate is not None and self._membership.is_self_revoked:\n",
        ("6.6.9",),
    ),
    Mutant(
        "any-inviter-revokes",
        REVOCATIONS,
        "        if signer != member.issuer or member.peer != revocation.subject:",
        "        if member.peer != revocation.subject:",
        ("6.6.3",),
    ),
    Mutant(
        "ignores-revocation-subject",
        REVOCATIONS,
        "        if signer != member.issuer or member.peer != revocation.subject:",
        "        if signer != member.issuer:",
        ("6.6.3",),
    ),
    Mutant(
        "an-inviter-revokes-a-key",
        REVOCATIONS,
        "        return self.is_key_revoked(certificate.peer) or certificate.peer in self._ids.get(\n"
        "            authority, {}\n"
        "        )\n",
        "        return self.is_key_revoked(certificate.peer) or certificate.peer in self.subjects\n",
        ("6.6.3",),
    ),
    Mutant(
        "revocation-does-not-cascade",
        REVOCATIONS,
        "return authority is not None and authority[1] in self._ids[None]",
        "return False",
        ("6.6.2", "6.6.6"),
    ),
    Mutant(
        "the-last-card-is-kept",
        REVOCATIONS,
        "(known is not None and known <= envelope_id)",
        "False",
        ("6.6.5",),
    ),
    Mutant(
        "the-first-card-is-kept",
        REVOCATIONS,
        "(known is not None and known <= envelope_id)",
        "known is not None",
        ("6.6.5",),
    ),
    Mutant(
        "covered-cards-are-kept",
        REVOCATIONS,
        "            for envelope_id in [n for a in covered for n in self._ids[a].values()]:\n                self._remove(envelope_id)",
        "            pass",
        ("6.6.6",),
    ),
    Mutant(
        "ignores-revocation-limit",
        REVOCATIONS,
        "        elif len(self._ids[authority]) > MAX_PER_AUTHORITY:",
        "        elif False:",
        ("6.6.7",),
    ),
    Mutant(
        "evicts-lowest-revocation",
        REVOCATIONS,
        "self._remove(max(self._ids[authority].values()))",
        "self._remove(min(self._ids[authority].values()))",
        ("6.6.7",),
    ),
    Mutant(
        "revocation-digest-is-unsorted",
        REVOCATIONS,
        'b"".join(sorted(self._entries))',
        'b"".join(self._entries)',
        ("6.6.4", "6.6.8"),
    ),
)

LATER = (
    Mutant(
        "omits-forward-compat-capability",
        "peer/core/connections.py",
        "        capabilities = (\n"
        "            (LATER_CARDS, INVITER) if self._membership.identity.may_invite else (LATER_CARDS,)\n"
        "        )\n",
        "        capabilities = (INVITER,) if self._membership.identity.may_invite else ()\n",
        ("3.3.7",),
    ),
    Mutant(
        "unknown-fields-of-cards-refused",
        OPEN_FORM,
        "        names, self.has_more = list(raw), True\n",
        '        names = list(raw)\n        raise WrongType(f"{where}: a field that it does not have")\n',
        ("2.5.1",),
    ),
    Mutant(
        "ignores-unknown-field-order",
        OPEN_FORM,
        "        if names[: len(known)] != list(known):",
        "        if False:",
        ("2.5.1",),
    ),
    Mutant(
        "skips-unknown-value-check",
        OPEN_FORM,
        '            _check_unknown_value(raw[name], f"{where}.{UNKNOWN_NAME.check(name, where)}")',
        "            pass",
        ("2.5.2",),
    ),
    Mutant(
        "unknown-enum-disables-bounds",
        OPEN_FORM,
        "        return kind.check(value, where)\n",
        "        return value\n",
        ("2.5.4",),
    ),
    Mutant(
        "admits-members-without-later-cards",
        "peer/core/connections.py",
        "if LATER_CARDS not in hello.capabilities:",
        "if False:",
        ("3.3.7",),
    ),
    Mutant("rejects-unknown-schemes", RECORDS, r'r"[a-z][a-z0-9+.-]*://.+"', '"(?!)"', ("6.5.8",)),
    Mutant(
        "unknown-field-blocks-revocation",
        REVOCATIONS,
        "signer, revocation = open_revocation(card)",
        "signer, revocation = open_revocation(card)\n        if revocation.encode() not in card:\n            return False",
        ("6.6.10",),
    ),
    Mutant(
        "drops-unsupported-tasks",
        "peer/core/signed_document_sync.py",
        "        check_definition(task)\n",
        "        if hasattr(task, 'unknown'):\n            return []\n        check_definition(task)\n",
        ("7.1.8",),
    ),
    Mutant(
        "ignores-required-features",
        TASKS,
        "    unknown = known.unknown\n",
        '    unknown = () if fields.pop("needs", None) else known.unknown\n',
        ("7.1.8",),
    ),
)

TASK_CARDS = (
    Mutant(
        "accepts-duplicate-columns",
        TASKS,
        "        if len(set(names)) < len(names):",
        "        if False:",
        ("7.1.2",),
    ),
    Mutant(
        "accepts-duplicate-classes",
        TASKS,
        "        if len(set(self.target.classes)) < len(self.target.classes):",
        "        if False:",
        ("7.1.2",),
    ),
    Mutant(
        "empty-ranges",
        FIELDS,
        "self.high / 2 - self.low / 2 <= 0.0",
        "self.high / 2 - self.low / 2 < 0.0",
        ("7.1.2",),
    ),
    Mutant(
        "accepts-single-class",
        TASKS,
        "(1 if may_have_one else 2)",
        "1",
        ("7.1.2",),
    ),
    Mutant(
        "derived-columns-count-as-legacy",
        "protocol/backward_compat.py",
        "_decode_body(kind, body, BASE_SCHEMA)",
        "_decode_body(kind, body)",
        ("2.5.6",),
    ),
    Mutant(
        "undeclared-derived-columns",
        TASKS,
        "if derived and DERIVED_COLUMNS not in (self.needs or ()):",
        "if False:",
        ("7.1.9",),
    ),
    Mutant(
        "column-derived-from-target",
        TASKS,
        "if c.source == self.target.name]",
        "if False]",
        ("7.1.9",),
    ),
    Mutant(
        "derived-column-with-range",
        FIELDS,
        "        if self.source is not None and (\n"
        "            self.is_category or self.low is not None or self.high is not None\n"
        "        ):\n",
        "        if self.source is not None and False:\n",
        ("7.1.9",),
    ),
    Mutant("category-limit-too-high", TASKS, ") > MAX_LISTED:", ") > 2 * MAX_LISTED:", ("7.1.10",)),
    Mutant(
        "nullable-category-column",
        FIELDS,
        "if self.texts is not None and self.is_gappy:",
        "if False:",
        ("7.1.10",),
    ),
    Mutant(
        "tasks-of-other-networks",
        "peer/core/signed_document_sync.py",
        "not self._membership.identity.belongs_to(task.network)",
        "False",
        ("7.1.4",),
    ),
    Mutant(
        "accepts-forged-task-author",
        "peer/core/signed_document_sync.py",
        "if task.author != signer or not",
        "if not",
        ("7.1.4",),
    ),
    Mutant(
        "accepts-task-without-consent",
        "peer/core/signed_document_sync.py",
        "self._table.add(record, task, Saved())",
        'self._table.add(KeepTask(task_id, card, "accepted"), task, Saved())\n'
        "        from .jobs import RowsOpened\n"
        "        self._table.supported[task_id].rows.opened = RowsOpened(rows=4, train_rows=4, test_rows=0)",
        ("7.2.1",),
    ),
    Mutant(
        "wrong-array-order",
        "peer/learning/local_statistics.py",
        'return {"rows": (), "starter": (), **',
        'return {"starter": (), "rows": (), **',
        ("7.3.2", "5.3.1"),
    ),
    Mutant(
        "a-schema-without-shapes",
        TENSORS,
        "[spec.name, list(spec.shape)",
        "[spec.name, []",
        ("5.3.1",),
    ),
    Mutant(
        "accepts-unknown-part",
        "peer/core/state_disclosure.py",
        '        if part is None:\n            return Refusal("schema")',
        "        part = part or participation.statistics",
        ("7.6.1",),
    ),
)

RESULTS = (
    Mutant(
        "ignores-in-doubt-exchanges",
        EXCHANGE,
        "        return any(\n"
        "            p.partner == partner and subject in (None, p.subject) for p in self._prepared.values()\n"
        "        )\n",
        "        return False\n",
        ("5.2.3",),
    ),
    Mutant(
        "reverses-proposal-tie-break",
        EXCHANGE,
        "            or self._me < partner\n",
        "            or self._me > partner\n",
        ("5.6.1",),
    ),
    Mutant(
        "serves-local-only-result",
        STATISTICS,
        "        return self._shared\n",
        "        return self.result\n",
        ("5.7.2",),
    ),
    Mutant(
        "skips-convergence-check",
        "peer/core/gossip/rounds/gossip.py",
        "        return self.still >= CONVERGED_AFTER and len(self.agreed) >= min(\n"
        "            CONVERGED_AFTER, self.company\n"
        "        )\n",
        "        return True\n",
        ("5.7.2",),
    ),
    Mutant(
        "skips-result-peer-count",
        STATISTICS,
        "must no longer be served.\n            self._shared = None\n",
        "is replaced.\n            self._shared = self._make_result(arrays, is_settled=True)\n",
        ("5.7.2",),
    ),
    Mutant(
        "omits-fetch-refusal",
        FETCH,
        "            return [\n"
        "                SendMessage(\n"
        "                    link,\n"
        "                    Refuse(xid=fetch.xid, reason=offer.reason, retry_ms=offer.retry_ms),\n"
        "                    subject,\n"
        "                )\n"
        "            ]\n",
        "            return []\n",
        ("5.7.1",),
    ),
    Mutant(
        "results-without-payload",
        FETCH,
        "        return [\n"
        "            SendMessage(link, result, subject),\n"
        "            SendPayload(link, fetch.xid, offer.payload, subject),\n"
        "        ]\n",
        "        return [SendMessage(link, result, subject)]\n",
        ("5.7.1",),
    ),
    Mutant(
        "skips-result-digest-check",
        FETCH,
        "            if pending.assembly.digest() != result.digest:",
        "            if False:",
        ("5.7.3",),
    ),
    Mutant(
        "results-of-any-epoch",
        PARTICIPATION,
        "if objection is not None or not self.is_plausible_epoch(epoch, now):",
        "if objection is not None:",
        ("5.7.3",),
    ),
    Mutant(
        "results-in-any-encoding",
        FETCH,
        "return result.encoding == encoding and ",
        "return ",
        ("5.3.4",),
    ),
    Mutant(
        "computes-in-binary32",
        AVERAGED,
        "        self.mixed = apply_increments(self.manifest, self.mixed, delta)\n",
        "        self.mixed = {n: np.float64(np.float32(a)) for n, a in apply_increments(self.manifest, self.mixed, delta).items()}\n",
        ("5.3.8",),
    ),
    Mutant(
        "sets-instead-of-adding",
        AVERAGED,
        "        self.mixed = apply_increments(self.manifest, self.mixed, delta)\n",
        "        self.mixed = apply_increments(self.manifest, self.own, delta)\n",
        ("5.4.6",),
    ),
    Mutant(
        "exchanges-in-epoch-zero",
        EXCHANGE,
        "    if (message.epoch, message.starter) != offer.epoch:",
        "    if message.epoch and (message.epoch, message.starter) != offer.epoch:",
        ("5.1.5",),
    ),
    Mutant(
        "uses-constant-xid",
        "peer/core/gossip/exchanges.py",
        'return random.getrandbits(128).to_bytes(16, "big")',
        'return b"x" * 16',
        ("5.2.2",),
    ),
    Mutant(
        "commits-half-a-payload",
        TENSORS,
        "        return len(self._buffer) == self._size\n",
        "        return len(self._buffer) >= min(self._size, 40)\n",
        ("5.4.2", "4.21.2"),
    ),
    Mutant(
        "chunks-must-be-large",
        EXCHANGE,
        "            if not active.assembly.add(data):",
        "            if len(data) < 40 or not active.assembly.add(data):",
        ("4.21.2",),
    ),
    Mutant(
        "closes-on-stray-chunk",
        CONNECTION,
        "        return ChunkReceived(payload[:XID_BYTES], payload[XID_BYTES:])",
        "        if payload[:XID_BYTES] == bytes(16):\n"
        '            raise ProtocolViolation(CloseCode.PROTOCOL, "a stray chunk")\n'
        "        return ChunkReceived(payload[:XID_BYTES], payload[XID_BYTES:])",
        ("4.21.3",),
    ),
    Mutant(
        "done-ignores-xid",
        EXCHANGE,
        "        prepared = self._prepared.get(message.xid)\n",
        "        prepared = self._prepared.get(message.xid) or self._active and self._prepared[message.xid]\n",
        ("5.6.4",),
    ),
)

REMEMBERED = (
    Mutant(
        "ignores-witness-capability",
        "peer/core/connections.py",
        "        if (\n"
        "            WITNESS in hello.capabilities\n"
        "            and (head := self._witnesses.get_checkpoint(peer)) is not None\n"
        "        ):\n",
        "        if (head := self._witnesses.get_checkpoint(peer)) is not None:\n",
        ("6.8.1",),
    ),
    Mutant(
        "accepts-stale-checkpoint",
        WITNESSES,
        "head.number <= open_checkpoint(self._checkpoints[source])[1].number",
        "card == self._checkpoints[source]",
        ("6.8.2",),
    ),
    Mutant("ignores-checkpoint-signer", WITNESSES, "if signer != source or (", "if (", ("6.8.3",)),
    Mutant(
        "closes-on-malformed-witness",
        CONNECTION,
        "            if frame.type not in self._skipped_types:\n",
        "            raise\n            if frame.type not in self._skipped_types:\n",
        ("4.22.1", "5.11.1", "7.9.1", "15.1.1", "18.3.1", "19.2.1"),
    ),
)

COMMANDS = "peer/core/overlay/membership_commands.py"

RECOVERY: Final = (
    Mutant(
        "grants-authority-without-offer",
        COMMANDS,
        "case InviterKey(key) if link.id in self._offered:",
        "case InviterKey(key):",
        ("21.1.1",),
    ),
    Mutant(
        "readmits-with-ordinary-token",
        MEMBERSHIP,
        "if join.former is not None:",
        "if False:",
        ("21.2.1",),
    ),
    Mutant(
        "former-revocation-counts-as-present",
        COMMANDS,
        "add_report(card, link.peer)",
        "add_revocation(card)",
        ("21.2.3",),
    ),
    Mutant(
        "accepts-premature-takeover",
        "peer/core/tasks/lifecycle.py",
        "membership.is_known_revoked(PeerId(author)) and not",
        "not",
        ("12.1.5",),
    ),
)

CONFIRMATION_MUTANTS: Final = (
    Mutant(
        "unconfirmed-joiner-changes-its-key",
        "peer/cli/membership/commands.py",
        "        save_pending_join(home.path, identity)\n",
        "        request = prepare_request(home.path, link, addresses, leave_network=True)\n"
        "        asyncio.run(request_membership(home.path, request, 'guest', locator))\n",
        ("6.3.11",),
        "joiner",
    ),
)

MEMBERSHIP_MUTANTS: Final = (
    *BYTES,
    *JOIN_ENDPOINT,
    *INVITES,
    *CERTIFIED,
    *GUESTS,
    *DISSEMINATED_CARDS,
    *LATER,
    *TASK_CARDS,
    *RESULTS,
    *REMEMBERED,
    *RECOVERY,
)
