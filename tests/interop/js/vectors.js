// Check this implementation offline against the output of `chinwag conformance vectors export FOLDER`.
//
// Usage: node vectors.js FOLDER
//
// The program prints each mismatch and the number of vectors per file. It exits with status 1 if there is any mismatch.

import { createPrivateKey } from "node:crypto";
import { readFileSync } from "node:fs";
import { join } from "node:path";

import { RevocationSet, decodeCheckpoint, decodeRecord } from "./signed_cards.js";
import { hashPermit, planAggregate } from "./absence.js";
import { sumStatistics } from "./carried_total.js";
import { Connection } from "./connection.js";
import { decode, encode } from "./encoding.js";
import { encodeMessageFrame } from "./frames.js";
import { peerId, readCertificate, readChain, sha256 } from "./identity.js";
import { readLink, writeLink } from "./joining.js";
import { deriveAggregationId, maskInput, unmaskTotal, unpackWords } from "./masking.js";
import { fromBytes, pack, hashSchema, toBytes, unpack } from "./payload.js";
import { StatementBoard } from "./statements.js";
import { computeMoments, encodeRows, readCsv, statisticsManifest } from "./statistics.js";
import * as declared from "./structures.js";
import { decodeTask, findObstacle } from "./tasks.js";
import { GossipWeights } from "./weights.js";

const { MESSAGE_SCHEMAS } = declared;
/** Look up a vector's schema. The vectors call both the message and RevocationBody (6.6.1) "Revocation"; only messages have a frame. */
const findSchema = (structure, frame) => (frame && MESSAGE_SCHEMAS[structure]) || declared[structure] || declared[`${structure}Body`];

const folder = process.argv[2];
const load = (name) => JSON.parse(readFileSync(join(folder, `${name}.json`)));
const bytes = (hex) => Buffer.from(hex, "hex");
const hex = (value) => Buffer.from(value).toString("hex");
/** Serialize a decoded value in the vectors' JSON format, with bytes in hexadecimal. */
const toJson = (value) => JSON.stringify(value, (_, v) => (v?.type === "Buffer" ? hex(v.data) : typeof v === "bigint" ? Number(v) : v));
let differences = 0;

function checkEqual(actual, expected, label) {
  if (actual === expected) return;
  differences += 1;
  console.log(`${label}: ${String(actual).slice(0, 200)}\n  not ${String(expected).slice(0, 200)}`);
}

/** Run `action` and return the name of the error that it throws, or null. */
function catchErrorName(action) {
  try {
    action();
    return null;
  } catch (error) {
    return error.name;
  }
}

/** Check a state against named arrays, up to rounding. */
function checkClose(state, arrays, label, tolerance = 1e-9) {
  const expected = Object.values(arrays).flat(Infinity);
  checkEqual(state.length, expected.length, `size of ${label}`);
  const index = expected.findIndex((value, k) => !(Math.abs(state[k] - value) <= tolerance * (1 + Math.abs(value))));
  checkEqual(state[index], expected[index], `value ${index} of ${label}`);
}

const X25519_PKCS8 = "302e020100300506032b656e04220420";

const checks = {
  statistics({ model, card, csv, schema, statistics }) {
    const opened = decodeTask(bytes(card));
    if (findObstacle(opened)) return;
    checkEqual(hex(hashSchema(opened.id, "statistics", statisticsManifest(opened.value))), schema, `schema of ${model}`);
    checkClose(computeMoments(opened.value, encodeRows(opened.value, readCsv(csv))), statistics, `the statistics of ${model}`);
  },

  /** Replay local updates, exchanges and a change of scale (7.5). */
  training({ card, csv, statistics, steps }) {
    const { value: task } = decodeTask(bytes(card));
    const flatten = (arrays) => Float64Array.from(Object.values(arrays).flat(Infinity));
    const participation = { task, id: bytes(card), peer: { save() {} } };
    const part = new GossipWeights(participation, encodeRows(task, readCsv(csv)));
    part.adoptScaling(null, flatten(statistics));
    for (const [number, { action, given, weights, control, average }] of steps.entries()) {
      if (action === "train") part.tick(0);
      if (action === "rescale") part.adoptScaling(null, flatten(given));
      if (action === "exchange") {
        const delta = flatten(given);
        part.state = part.state.map((value, k) => value + delta[k]);
        part.onUpdate({ correction: part.computeCorrection(delta) });
      }
      checkClose(part.state, weights, `the weights after step ${number}`, 1e-8);
      checkClose(part.control, control, `the control variate after step ${number}`, 1e-8);
      checkClose(part.average, average, `the average after step ${number}`, 1e-8);
    }
  },

  /** Replay a default secure session as its first member. */
  sessions({ model, card, members, permit, roster, steps, result }) {
    const { id, value: task } = decodeTask(bytes(card));
    const scope = hex(id);
    const board = new StatementBoard({});
    for (const statement of members.flatMap(({ statements }) => statements)) board.receive(bytes(statement));
    const terms = { scope, quorum: 3, floor: 3, expected: task.expected, graph: board.graph, isOnline: () => true, isAwaited: () => false };
    checkEqual(hashPermit(scope, 0, planAggregate(terms, board.listOffers(scope)).plan), permit, `permit of ${model}`);

    const [me, ...rest] = members;
    const own = { id: bytes(me.peer), privateKey: createPrivateKey({ key: bytes(X25519_PKCS8 + me.seed), format: "der", type: "pkcs8" }) };
    const others = rest.map(({ peer, entry }) => ({ id: bytes(peer), key: decode(MESSAGE_SCHEMAS.Entry, bytes(entry).subarray(4)).key }));
    const session = sumStatistics(task, encodeRows(task, readCsv(me.csv)), { devices: members.length, previous: null, keep() {} });
    let output = session.next().value;
    for (const [number, { inputs, masked }] of steps.entries()) {
      const aggregationId = deriveAggregationId(bytes(roster), number, output.point);
      checkEqual(hex(maskInput(aggregationId, unpackWords(bytes(inputs[0])), own, others)), masked[0], `step ${number} of ${model}`);
      output = session.next(unmaskTotal([maskInput(aggregationId, output.words, own, others), ...masked.slice(1).map(bytes)])).value;
    }
    checkClose(output.state, result, `the result of ${model}`);
  },

  structures({ structure, fields, bytes: encoded, frame }) {
    const value = decode(findSchema(structure, frame), bytes(encoded));
    checkEqual(toJson(value), JSON.stringify(fields), `fields of ${structure}`);
    checkEqual(hex(encode(findSchema(structure, frame), value)), encoded, `bytes of ${structure}`);
    if (frame) checkEqual(hex(encodeMessageFrame(structure, value)), frame, `frame of ${structure}`);
  },

  refused({ structure, bytes: refused, wrong, fault: expected }) {
    checkEqual(
      catchErrorName(() => decode(MESSAGE_SCHEMAS[structure] ?? findSchema(structure), bytes(refused))),
      expected,
      `${structure}, ${wrong}`,
    );
  },

  payloads({ name, task, part, arrays, schema, values, encoding, payload, decoded }) {
    const manifest = arrays.map(({ rule, ...array }) => (rule === "mean" ? array : { ...array, rule }));
    checkEqual(hex(hashSchema(bytes(task), part, manifest)), schema, `schema of ${name}`);
    if (encoding === "f16") return;
    const numbers = unpack(manifest, bytes(payload), encoding);
    checkEqual(toJson([...numbers]), JSON.stringify(decoded.flat(Infinity)), `numbers of ${name}`);
    const state = Float64Array.from(values.flat(Infinity));
    if (encoding !== "int8") checkEqual(hex(pack(manifest, state, encoding)), payload, `payload of ${name}`);
  },

  /** Check that invalid payloads are rejected. This peer does not implement f16, which no task uses for weights. */
  "refused-payloads"({ arrays, encoding, payload, wrong }) {
    if (encoding !== "f16") checkEqual(unpack(arrays, bytes(payload), encoding), null, `a payload is refused: ${wrong}`);
  },

  /** Check both sides' updates and the COMMIT digest against their initial states (5.3.8, 5.4.3). Both sides have weight 1. */
  exchanges({ name, held: initial, share, steps }) {
    const payload = { initiator: bytes(initial.initiator), responder: bytes(initial.responder) };
    const [x, y] = [fromBytes(payload.initiator), fromBytes(payload.responder)];
    const updates = { initiator: x.map((v, k) => share * (y[k] - v)), responder: y.map((v, k) => share * (x[k] - v)) };
    for (const { from, says: messageName, frame, delta } of steps) {
      if (delta) checkEqual(delta, hex(toBytes(updates[from])), `update of the ${from}, ${name}`);
      if (messageName !== "Commit") continue;
      const both = sha256(sha256(payload.initiator), sha256(payload.responder));
      checkEqual(hex(decode(MESSAGE_SCHEMAS.Commit, bytes(frame).subarray(4)).digest), hex(both), `COMMIT digest, ${name}`);
    }
  },

  connections({ side, name, says: helloFrame, steps, state }) {
    const [role] = { door: ["doorkeeper"] }[side] ?? [side];
    let [sent, events] = ["", []];
    const handler = {
      hello: () => (helloFrame ? decode(MESSAGE_SCHEMAS.Hello, bytes(helloFrame).subarray(4)) : null),
      onOpen: (_, { versions }) => events.push({ event: "greeted", versions }),
      onMessage: (_, structure, fields) => events.push({ event: "message", structure, fields }),
      onChunk: (_, xid, data) => events.push({ event: "chunk", xid, data }),
      onClose: () => events.push("closed"),
    };
    const link = { write: (data) => (sent += hex(data)), end() {} };
    const connection = new Connection(role, link, handler, 0);
    connection.start();
    for (const { receives, events: expected, sends } of steps) {
      connection.receive(bytes(receives), 0);
      checkEqual(sent, sends, `bytes sent by ${side}, ${name}`);
      // PING, PONG and CLOSE never reach the handler. The close code is checked through the bytes sent.
      const delivered = expected
        .filter((e) => !["Ping", "Pong", "Close"].includes(e.structure))
        .map((e) => (e.event === "closed" ? "closed" : e));
      checkEqual(toJson(events), JSON.stringify(delivered), `events received by ${side}, ${name}`);
      [sent, events] = ["", []];
    }
    checkEqual(connection.state, state, `state of ${side}, ${name}`);
  },

  cards({ kind, card, id, signer, body, wrong, ignored }) {
    const open = {
      record: decodeRecord,
      task: decodeTask,
      head: decodeCheckpoint,
      revocation: (c) => new RevocationSet(root, rootDer).add(c),
    }[kind];
    if (wrong) return checkEqual(catchErrorName(() => open(bytes(card))) !== null, true, `a ${kind} is refused: ${wrong}`);
    const opened = open(bytes(card));
    if (ignored) return checkEqual(opened, null, `a ${kind} is ignored: ${ignored}`);
    if (kind === "revocation") return checkEqual(opened, true, "a revocation is accepted");
    checkEqual(toJson([opened.id, opened.signer, opened.body]), JSON.stringify([id, signer, body]), kind);
  },

  revocations({ name, root: der, cards, digest }) {
    for (const order of [cards, [...cards].reverse()]) {
      const set = new RevocationSet(readCertificate("root", bytes(der)), bytes(der));
      for (const card of order) set.add(bytes(card));
      checkEqual(hex(set.digest()), digest, `digest of ${name}`);
    }
  },
};

const identity = load("identity");
const rootDer = bytes(identity.root);
const root = readCertificate("root", rootDer);
checkEqual(hex(root.holder), identity.network, "network");
checkEqual(hex(sha256("chinwag tag", root.holder)).slice(0, 16), identity.tag, "tag");
for (const member of identity.members) checkEqual(hex(peerId(bytes(member.key))), member.peer, "peer");
for (const { leaf, inviter } of identity.members)
  checkEqual(hex(readChain(rootDer, bytes(inviter), bytes(leaf), null).leaf.bytes), leaf, "leaf");
const invite = readLink(identity.invite.link);
checkEqual(toJson(invite), JSON.stringify(identity.invite.fields), "invite");
checkEqual(writeLink(invite), identity.invite.link, "link");

for (const [name, check] of Object.entries(checks)) {
  const vectors = load(name);
  vectors.forEach(check);
  console.log(`${name}: ${vectors.length}`);
}
console.log(differences ? `${differences} differ` : "all agree");
process.exitCode = differences ? 1 : 0;
