// Schemas of all protocol structures. Fields and their bounds are declared only here.

import { bool, byteList, bytes, float, hexBytes, list, oneOf, optional, structure, text, uint } from "./encoding.js";

const PARTS = ["statistics", "centres", "weights", "drift", "evaluation"];
const MODELS = [
  "lda", "ridge", "gaussian-nb", "logistic", "min-max-scaling", "imputation", "categories", "k-means", "ridge-classifier", "qda",
  "multinomial-nb", "bernoulli-nb", "rff-ridge", "rff-ridge-classifier", "pca", "truncated-svd", "standard-scaling", "linear-sgd", "poisson",
  "svm", "mlp-classifier", "mlp-regressor",
];
const ENCODINGS = ["f64", "f32", "f16", "int8"];
const DATE_PARTS = [
  "monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "day-sin", "day-cos", "half-day-sin", "half-day-cos", "year-sin",
  "year-cos", "years",
];
const REASONS = ["busy", "unknown-task", "not-taking-part", "epoch", "schema", "encoding", "nothing-yet", "ended", "policy"];

const xid = bytes(16);
const id = bytes(32);
const hexId = hexBytes(32);
const shortId = hexBytes(16);
const epoch = uint(0, 2 ** 53);
const size = uint(0, 2 ** 40);
const weight = uint(1, 2 ** 40);
const time = uint(0, 2 ** 40);
const certificate = bytes(1, 4096);
const addresses = (low) => list(low, 8, text(1, 80));

/** The [frame type, schema] of each message, by name. */
const MESSAGES = {
  Hello: [0x01, structure({
    versions: list(1, 16, uint(1, 255)), agent: text(1, 64), capabilities: list(0, 32, text(1, 32)), revocations: id, tasks: id,
  })],
  Close: [0x02, structure({ code: uint(0, 255) })],
  Ping: [0x03, structure({})],
  Pong: [0x04, structure({})],
  Revocation: [0x05, structure({ card: bytes(1, 4096) })],
  TaskCard: [0x06, structure({ card: bytes(1, 63488) })],
  Records: [0x07, structure({ cards: list(1, 16, bytes(1, 2048)) })],
  Propose: [0x10, structure({
    xid, task: id, part: oneOf(...PARTS), epoch, starter: id, schema: id, encoding: oneOf(...ENCODINGS), weight, size, digest: id,
    plan: optional(bytes(16)), share: optional(uint(1, 2 ** 53)),
  })],
  Accept: [0x11, structure({ xid, weight, size, digest: id })],
  Refuse: [0x12, structure(
    { xid, reason: oneOf(...REASONS), retry_ms: uint(0, 3600000), epoch: optional(epoch), starter: optional(id) },
    [["epoch", "starter"]],
  )],
  Commit: [0x13, structure({ xid, digest: id })],
  Done: [0x14, structure({ xid })],
  Aborted: [0x15, structure({ xid })],
  Resolve: [0x16, structure({ xid, task: id })],
  Fetch: [0x18, structure({ xid, task: id, part: oneOf(...PARTS), group: optional(text(0, 16)) })],
  Result: [0x19, structure({ xid, epoch, starter: id, encoding: oneOf(...ENCODINGS), size, digest: id })],
  Join: [0x20, structure({ token: xid, name: text(1, 64), key: id, proof: bytes(64), inviter_key: optional(id) })],
  Joined: [0x21, structure({ root: certificate, inviter: certificate, leaf: certificate, authority: optional(certificate) })],
  Renew: [0x22, structure({})],
  Renewed: [0x23, structure({ inviter: certificate, leaf: certificate })],
  Witness: [0x81, structure({ card: bytes(1, 512) })],
  Entry: [0x82, structure({
    task: id, number: epoch, starter: id, members: list(3, 64, id), key: id, last: optional(bytes(64)), at_once: optional(bool),
    is_again: optional(bool), group: optional(text(1, 16)), permit: optional(hexId),
  })],
  Collect: [0x83, structure({
    xid, task: id, roster: id, part: oneOf("statistics", "slopes", "evaluation"), step: uint(0, 2 ** 32), point: id,
  })],
  Share: [0x84, structure({ xid, size, digest: id })],
  Total: [0x85, structure({ task: id, group: text(0, 16), number: epoch, starter: id })],
  Statements: [0xa4, structure({ cards: list(1, 16, bytes(1, 63488)) })],
  Notices: [0xc0, structure({ cards: list(1, 8, bytes(1, 7168)) })],
  StatisticsIndex: [0xf0, structure({ task: id, entries: list(0, 128, structure({ peer: hexId, number: weight, signed: time })) })],
  StatisticsRequest: [0xf1, structure({ task: id, peer: hexId })],
  StatisticsCard: [0xf2, structure({ card: bytes(1, 63488) })],
  TrainingState: [0xf3, structure({
    task: id, run: size, contributors: list(0, 64, structure({ peer: hexId, sequence: uint(0, 2n ** 64n - 1n), follows_epochs: bool })),
    scaling: optional(structure({ revision: weight, is_converged: bool, values: bytes(8, 57344) })),
  })],
};

export const FRAME_TYPES = Object.fromEntries(Object.entries(MESSAGES).map(([name, [type]]) => [name, type]));
export const MESSAGE_NAMES = Object.fromEntries(Object.entries(MESSAGES).map(([name, [type]]) => [type, name]));
export const MESSAGE_SCHEMAS = Object.fromEntries(Object.entries(MESSAGES).map(([name, [, kind]]) => [name, kind]));

export const Signed = structure({ body: bytes(1, 61440), key: id, signature: bytes(64) });
export const Invite = structure({ addresses: addresses(1), inviter: id, token: xid, expires: time });
export const PeerRecord = structure({
  sequence: uint(0, 2n ** 64n - 1n), name: text(1, 64), addresses: addresses(0), tasks: list(0, 32, id), expires: time,
});
export const LogHead = structure({ number: uint(1, 2 ** 53), hash: id, at: time });
export const RevocationBody = structure(
  { subject: id, at: time, certificate: optional(bytes(1, 1536)), authority: optional(bytes(1, 1536)) },
  [["certificate", "authority"]],
);
const column = {
  name: text(1, 128), is_gappy: bool, unit: optional(text(1, 32)), low: optional(float()), high: optional(float()),
  is_category: optional(bool),
};
const encodedFeature = {
  source: optional(text(1, 128)), texts: optional(list(1, 256, text(0, 64))), is_other: optional(bool), part: optional(oneOf(...DATE_PARTS)),
};
const target = { name: text(0, 128), classes: list(0, 256, text(1, 64)) };
const thresholds = { min_rows: uint(1, 2 ** 40), min_peers: uint(1, 2 ** 20) };
const Settings = structure({
  size: optional(uint(1, 65536)), gamma: optional(float(0)), hidden: optional(list(1, 2, uint(1, 4096))),
  strategy: optional(oneOf("mean", "median", "most-frequent")), solver: optional(oneOf("sgd", "adam")), seed: optional(uint(0, 2n ** 63n)),
});
const task = (columns, needs, privacy, ranges, bounds, later) => structure({
  name: text(1, 64), about: text(0, 512), columns: list(1, 1024, structure(columns)), target: structure({ ...target, ...ranges }),
  model: oneOf(...MODELS), alpha: float(0), protocol: oneOf("gossip"), encoding: oneOf("int8", "f32"),
  privacy: oneOf(...privacy), thresholds: structure({ ...thresholds, ...bounds }), network: id, author: id, created: time, ends: optional(time),
  settings: optional(Settings), is_evaluated: optional(bool), needs: optional(list(1, 16, oneOf(...needs))), ...later,
});
const ranges = { low: optional(float()), high: optional(float()) };
const bounds = { max_rows: optional(uint(1, 2 ** 40)), colluders: optional(uint(1, 1024)) };
/** The fields that follow `needs`. Those of unsupported features are declared too, because unknown fields may only come last (2.5.1). */
const LATER_TASK_FIELDS = {
  updates: optional(oneOf("batched")), expected: optional(list(1, 64, hexId)), is_extensible: optional(bool), amends: optional(id),
  epsilon: optional(float()), min_version: optional(text(1, 32)), clusters: optional(uint(2, 8)), prunes_clusters: optional(bool),
  cluster_names: optional(list(2, 8, text(1, 64))), extra_targets: optional(list(1, 15, structure({ ...target, ...ranges }))),
  optional_columns: optional(bool), cluster: optional(text(1, 64)), stores_statistics: optional(bool),
  wait_for_absent: optional(uint(0, 31536000)),
};
const REQUIREMENTS = ["made-columns", "ledger", "absent-devices", "stored-statistics"];
export const Task = task({ ...column, ...encodedFeature }, REQUIREMENTS, ["open", "sums"], ranges, bounds, LATER_TASK_FIELDS);
/** The task schema of a peer that supports neither encoded features nor secure aggregation (2.5.6). */
export const BaseTask = task(column, [], ["open"], {}, {}, {});

export const TaskNotice = structure({
  task: hexId, sequence: epoch, is_excused: optional(bool), classes: optional(list(1, 256, text(1, 64))),
  categories: optional(list(1, 1024, structure({ source: text(1, 128), texts: list(1, 256, text(0, 64)) }))),
  is_started: optional(bool), is_closed: optional(bool), successor: optional(hexId), cluster: optional(text(1, 64)),
  is_unreadable: optional(bool), is_taken_over: optional(bool),
});
export const DeviceStatistics = structure({
  task: id, number: weight, signed: time, state: oneOf("shared", "withdrawn", "restricted"), values: optional(bytes(8, 57344)),
});

const inputs = list(0, 128, hexBytes(64));
const versionIds = optional(list(0, 128, shortId));
export const Version = structure({
  scope: hexId, number: epoch, quorum: uint(3, 2048), members: list(1, 64, hexId), fresh: byteList(0, 64), cohort: optional(hexId),
});
const Account = structure({
  scopes: list(1, 384, hexId), stage: oneOf("protected", "approved", "waiving", "waived"), highest: epoch, versions: list(0, 128, Version),
  acknowledged: optional(inputs), abandoned: optional(inputs), renounced: versionIds, exposed_through: optional(epoch),
  is_truncated: optional(bool),
});
const Attendance = structure({
  total: list(0, 64, structure({ peer: hexId, session: shortId, origin: epoch, at: epoch })), kept: list(0, 6, shortId),
  versions: list(0, 4, structure({ version: shortId, origins: list(1, 64, epoch) })),
  wait: optional(structure({ after: epoch, since: epoch })), has_started: optional(bool), can_subtract: optional(bool),
});
const Offer = structure({
  scope: hexId, status: oneOf("loading", "ready", "running", "paused", "frozen", "left"), number: epoch, members: list(0, 64, hexId),
  is_current: optional(bool), is_fresh: optional(bool), unchanged: versionIds, copies: versionIds, correctable: versionIds,
  may_correct: optional(bool), permit: optional(hexId),
  request: optional(structure({ waivers: inputs, corrections: inputs, lost: inputs, activate: inputs })), attendance: optional(Attendance),
});
export const Statement = structure({ sequence: epoch, account: optional(Account), offer: optional(Offer) });

/** The manifest encoding hashed in SPEC 5.3.2 lists each array as its name, its shape and, unless it is `mean`, its merge rule. */
const shape = list(0, 8, uint(1, 2 ** 53));
export const ManifestArrays = list(1, 4096, {
  write(array) {
    const parts = [text(1, 128).write(array.name), shape.write(array.shape), ...(array.rule ? [text(1, 8).write(array.rule)] : [])];
    return Buffer.concat([Buffer.of(0x90 + parts.length), ...parts]);
  },
});
