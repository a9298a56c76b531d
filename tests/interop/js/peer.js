// The network node. It manages connections, disseminates cards, dispatches messages and schedules exchanges.

import { isIPv4 } from "node:net";

import { EncodingError } from "./encoding.js";
import { RevocationSet, isNewer, decodeCheckpoint, decodeRecord, parseAddress, signCard } from "./signed_cards.js";
import { Connection, CloseError } from "./connection.js";
import { issueLeaf, readChain, sha256 } from "./identity.js";
import { InviteRegistry } from "./joining.js";
import { Ledger } from "./ledger.js";
import { Discovery } from "./mdns.js";
import { NoticeBoard, amendTask } from "./notices.js";
import { TaskParticipation } from "./participation.js";
import { PartnerPauses } from "./pauses.js";
import { Relay } from "./relay.js";
import { dial, listen, updateCredentials } from "./sockets.js";
import { StatementBoard } from "./statements.js";
import { readCsv } from "./statistics.js";
import { StoredStatistics, openStatistics, storesStatistics } from "./stored_statistics.js";
import { PeerRecord } from "./structures.js";
import { decodeTask, findObstacle } from "./tasks.js";
import { TRAINING_RUNS } from "./training_runs.js";

const TICK_MS = 50;
const MAX_LINKS = 64;
const REDIAL_S = [0.5, 60];
/** The number of addresses beyond which announcements add none, because anyone on the link can forge them. */
const MAX_ADDRESSES = 1024;
const CROSSING_S = 10;
/** A duplicate connection stays open this long so that its buffered messages are still answered. */
const DUPLICATE_LINGER_S = 1;
/** The allowance for chunk bytes beyond the agreed transfers (5.6.6). */
const MAX_STRAY_BYTES = 262_144;
const RECORD_S = 7 * 86_400;
const RECORD_REFRESH_S = 6 * 3600;
const INVITE_S = 600;
const AGENT = "second-peer/1";
const CAPABILITIES = ["later-cards", "witness", "task-notices", "stored-statistics", "sums", "ledger", "absent-devices"];
/** The capability `training-runs` is advertised as this bit of an entry `flags-…` (3.3.10). */
const TRAINING_RUNS_FLAG = 2n;

/** A relay address is this prefix followed by the peer id. */
const RELAY_PREFIX = "relay://";

const hex = (bytes) => bytes.toString("hex");
const nowSeconds = () => Date.now() / 1000;

export class Peer {
  connections = new Set();
  joiners = new Set();
  records = new Map();
  /** The tasks by id. An author's card names the task that is run as `current`. An amended one has an `original`, and no `card`. */
  tasks = new Map();
  lastSeenAt = new Map();
  addresses = new Map();
  pauses = new PartnerPauses();
  /** The latest audit checkpoint of each neighbour, by peer id (6.8). */
  checkpoints = new Map();
  own = null;
  isLoading = false;

  /**
   * Restore a peer from `store`. `rows` is the local dataset, `accepts(task)` returns true for tasks that the owner has accepted, and
   * `report` receives events.
   */
  constructor({ identity, store, rows, accepts, name, period, report }) {
    Object.assign(this, { identity, store, rows, accepts, name, period, report });
    this.chain = readChain(identity.root, identity.authority, identity.leaf, null);
    this.me = hex(this.chain.peer);
    this.network = this.chain.root.holder;
    this.revocations = new RevocationSet(this.chain.root, identity.root);
    this.saved = store.readJson("state.json") ?? { sequence: 0, tasks: [], learned: {}, invites: [], accepted: {} };
    this.inviteRegistry = new InviteRegistry(identity, this.chain.peer, this.saved.invites);
    for (const card of store.loadRevocations()) this.revocations.add(card);
    store.replaceRevocations(this.revocations.entries.map((r) => r.card));
    for (const card of store.readJson("checkpoints.json") ?? []) {
      const checkpoint = decodeCheckpoint(Buffer.from(card, "hex"));
      this.checkpoints.set(hex(checkpoint.signer), checkpoint);
    }
    this.notices = new NoticeBoard(this);
    this.statements = new StatementBoard(this);
    this.ledger = new Ledger(this);
    this.isLoading = true;
    for (const card of this.saved.tasks) this.addTask(Buffer.from(card, "hex"));
    this.isLoading = false;
  }

  /** Start listening and dialing, and resolve to the listening port. */
  async start(host, port, addresses) {
    const hasOpenInvite = () => this.inviteRegistry.isOpen(nowSeconds());
    const onAccept = (chain, attach) => (chain ? this.#addConnection("listener", chain, attach) : this.#acceptJoiner(attach));
    this.server = await listen(this.identity, host, port, hasOpenInvite, onAccept);
    this.port = this.server.address().port;
    this.listenAddress = `${host.includes(":") ? `[${host}]` : host}:${this.port}`;
    for (const address of addresses) this.#addAddress(address);
    const onDiscovered = (address) => this.addresses.size < MAX_ADDRESSES && this.#addAddress(address);
    if (isIPv4(host)) this.discovery = new Discovery(this.network, host, this.port, onDiscovered, this.report);
    this.#publishRecord(nowSeconds());
    setInterval(() => this.#tick(nowSeconds()), TICK_MS);
    return this.port;
  }

  /** Discover and dial members through an MQTT broker (3.10). */
  connectRelay(url) {
    this.relay = new Relay(url, this.network, this.chain.peer, (card) => {
      const peer = hex(decodeRecord(card).signer);
      if (peer !== this.me) this.#addAddress(RELAY_PREFIX + peer);
    });
  }

  /** Resolve an address to a host and port, or to a relay stream, for `dial`. */
  async #resolveAddress(address) {
    if (!address.startsWith(RELAY_PREFIX)) return parseAddress(address);
    return { socket: await this.relay.open(Buffer.from(address.slice(RELAY_PREFIX.length), "hex")) };
  }

  /** Persist the peer's state. */
  save() {
    if (this.isLoading) return;
    const active = [...this.tasks].filter(([, task]) => task.participation);
    const learned = Object.fromEntries(active.map(([id, task]) => [id, task.participation.serialize()]));
    this.saved = {
      sequence: this.saved.sequence,
      tasks: this.#signedTasks.map((t) => hex(t.card)),
      learned: { ...this.saved.learned, ...learned },
      invites: [...this.inviteRegistry.invites],
      accepted: this.saved.accepted,
    };
    this.store.writeJson("state.json", this.saved);
  }

  /** Create a single-use invite link (6.3.1). */
  invite(mayInvite) {
    const link = this.inviteRegistry.invite([this.listenAddress], mayInvite, Math.floor(nowSeconds()) + INVITE_S);
    this.save();
    return link;
  }

  knownPartners(task) {
    const now = nowSeconds();
    return [...this.records].filter(([, r]) => r.value.expires > now && r.value.tasks.some((t) => t.equals(task))).map(([peer]) => peer);
  }

  /** Return the ids of the task's participants that have an open connection. */
  connectedPartners(task) {
    const connected = new Set([...this.connections].filter((c) => c.isOpen).map((c) => c.peer));
    return this.knownPartners(task).filter((peer) => connected.has(peer));
  }

  /** Return the open connection to a peer if it supports secure aggregation (4.23.1). */
  findSecaggConnection(peer) {
    return [...this.connections].find((c) => c.peer === peer && c.isOpen && !c.isDuplicate && c.capabilities.has("sums"));
  }

  isConnected(peer) {
    return [...this.connections].some((c) => c.peer === peer && c.isOpen);
  }

  /** Return the open connections whose other side advertises a capability. */
  listCapable(capability) {
    return [...this.connections].filter((c) => c.isOpen && c.capabilities.has(capability));
  }

  get #signedTasks() {
    return [...this.tasks.values()].filter(({ card }) => card);
  }

  lastSeen(peer) {
    return [...this.connections].some((c) => c.peer === peer) ? nowSeconds() : (this.lastSeenAt.get(peer) ?? 0);
  }

  // Handler callbacks for connection.js.

  hello() {
    const tasks = this.#signedTasks.map(({ id }) => id).sort(Buffer.compare);
    const capabilities = [...CAPABILITIES, `flags-${TRAINING_RUNS_FLAG.toString(16)}`, ...(this.identity.own ? ["inviter"] : [])];
    return { versions: [1], agent: AGENT, capabilities, revocations: this.revocations.digest(), tasks: sha256(...tasks) };
  }

  /** Resolve duplicate connections (3.7.2), then send the initial messages (3.3.9). */
  onOpen(connection, hello) {
    if (!hello.capabilities.includes("later-cards")) throw new CloseError("VERSION", "the other side lacks later-cards");
    const now = nowSeconds();
    this.lastSeenAt.set(connection.peer, now);
    for (const other of [...this.connections]) {
      if (other !== connection && other.peer === connection.peer && other.isOpen) this.#resolveDuplicate(other, connection);
    }
    if (!connection.isOpen) return;
    const own = this.hello();
    connection.capabilities = new Set(hello.capabilities);
    const flags = hello.capabilities.flatMap((entry) => /^flags-([0-9a-f]{1,26})$/.exec(entry)?.[1] ?? []);
    if (flags.some((digits) => BigInt(`0x${digits}`) & TRAINING_RUNS_FLAG)) connection.capabilities.add(TRAINING_RUNS);
    if (!hello.revocations.equals(own.revocations)) this.#sendCards(connection, "Revocation", this.revocations.entries);
    if (!hello.tasks.equals(own.tasks)) this.#sendCards(connection, "TaskCard", this.#signedTasks);
    this.#sendCards(connection, "Records", [this.own, ...[...this.records.values()].filter((r) => r.value.expires > now)]);
    for (const { participation } of this.tasks.values()) participation?.resolve(connection);
    this.notices.greet(connection);
    this.statements.greet(connection);
    const checkpoint = this.checkpoints.get(connection.peer);
    if (checkpoint && hello.capabilities.includes("witness")) connection.send("Witness", { card: checkpoint.card });
  }

  onMessage(connection, name, m) {
    const now = nowSeconds();
    this.lastSeenAt.set(connection.peer, now);
    const { exchange } = connection;
    const isActive = exchange && m.xid?.equals(exchange.xid);
    const { participation, stored } = (m.task && this.tasks.get(hex(m.task))) ?? {};
    const request = this.#findRequest(connection, m.xid);
    switch (name) {
      case "Revocation":
        return this.#handleRevocation(connection, m.card);
      case "TaskCard":
        return this.#rejectInvalid(() => this.addTask(m.card, connection));
      case "Records":
        return this.#rejectInvalid(() => this.#handleRecords(m.cards, connection, now));
      case "Notices":
        return m.cards.forEach((card) => this.#handleNotice(connection, card));
      case "Statements":
        return this.#rejectInvalid(() => m.cards.forEach((card) => this.statements.receive(card, connection)));
      case "StatisticsIndex":
        return stored?.onIndex(connection, m);
      case "StatisticsRequest":
        return stored?.onRequest(connection, m);
      case "StatisticsCard": {
        const content = openStatistics(m.card);
        return content && this.tasks.get(hex(content.task))?.stored?.onCard(connection, content, now);
      }
      case "TrainingState":
        return connection.capabilities.has(TRAINING_RUNS) ? participation?.run?.onState(m, now) : undefined;
      case "Renew":
        return this.#handleRenew(connection, now);
      case "Renewed":
        return this.#handleRenewed(m, now);
      case "Witness":
        return this.#handleWitness(connection, m.card);
      case "Propose":
        return this.#handlePropose(connection, m, participation, now);
      case "Fetch":
        return this.#handleFetch(connection, m, participation);
      case "Accept":
        return isActive ? exchange.part.onAccept(exchange, m, now) : undefined;
      case "Refuse":
        return request ? request.endRequest(now, m.retry_ms) : isActive ? exchange.part.onRefuse(exchange, m, now) : undefined;
      case "Result":
        return request?.onResult?.(m, now);
      case "Entry":
        return participation?.secagg?.onEntry(connection, m, now);
      case "Collect":
        return this.#handleCollect(connection, m, participation);
      case "Share":
        return request?.onShare?.(m);
      case "Commit":
        return connection.send(isActive && exchange.part.commit(exchange, m) ? "Done" : "Aborted", { xid: m.xid });
      case "Resolve":
        return connection.send(participation?.isApplied(connection.peer, hex(m.xid)) ? "Done" : "Aborted", { xid: m.xid });
      case "Done":
      case "Aborted":
        for (const task of this.tasks.values()) task.participation?.onOutcome(connection, hex(m.xid), name === "Done");
    }
  }

  onChunk(connection, xid, data) {
    const { exchange } = connection;
    connection.chunkAllowance -= data.length;
    if (connection.chunkAllowance < 0) throw new CloseError("LIMIT");
    if (exchange && xid.equals(exchange.xid)) exchange.part.onChunk(exchange, data, nowSeconds());
    else this.#findRequest(connection, xid)?.onChunk(data, nowSeconds());
  }

  /** Store a neighbour's audit checkpoint if it is valid and covers more entries than the stored one (6.8.3). */
  #handleWitness(connection, card) {
    let checkpoint;
    try {
      checkpoint = decodeCheckpoint(card);
    } catch {
      return;
    }
    const known = this.checkpoints.get(connection.peer);
    if (hex(checkpoint.signer) !== connection.peer || (known && known.value.number >= checkpoint.value.number)) return;
    this.checkpoints.set(connection.peer, checkpoint);
    this.store.writeJson("checkpoints.json", [...this.checkpoints.values()].map((each) => hex(each.card)));
  }

  /** Return the pending FETCH or COLLECT request with this xid, if any. */
  #findRequest(connection, xid) {
    return (
      xid &&
      [...this.tasks.values()]
        .flatMap(({ participation }) => participation?.pendingRequests ?? [])
        .find((request) => request.matches(connection, xid))
    );
  }

  onClose(connection, reason) {
    this.connections.delete(connection);
    this.lastSeenAt.set(connection.peer, nowSeconds());
    connection.exchange?.part.onDisconnect();
    if (!this.isConnected(connection.peer)) this.statements.onPeerLost(connection.peer);
    this.report({ event: "closed", peer: connection.peer, says: reason });
  }

  // Connections.

  /** Register a connection to an authenticated member, and close it if it must not be admitted. */
  #addConnection(role, chain, attach, address = null) {
    const peer = hex(chain.peer);
    let connection = null;
    const link = attach(
      (bytes) => {
        this.pauses.hear(peer, nowSeconds());
        connection.receive(bytes, nowSeconds());
      },
      (reason) => connection.onDisconnect(reason),
    );
    connection = new Connection(role, link, this, nowSeconds());
    Object.assign(connection, { peer, chain, exchange: null, address, capabilities: new Set(), chunkAllowance: MAX_STRAY_BYTES });
    this.connections.add(connection);
    const isSelf = peer === this.me;
    const revokedBy = this.revocations.findForChain(chain);
    if (role === "listener") {
      if (isSelf) connection.close("SELF_CONNECT");
      else if (revokedBy) connection.close("REVOKED");
      else if (this.connections.size > MAX_LINKS) connection.close("LIMIT");
      else connection.start();
    } else if (isSelf || revokedBy) {
      this.addresses.delete(address);
      connection.onDisconnect("dialed this peer itself or a revoked peer");
    }
    this.report({ event: "connected", peer, role });
  }

  /** Accept one JOIN from an unauthenticated client (3.4.2). The token's use is persisted before the reply is sent. */
  #acceptJoiner(attach) {
    let connection = null;
    const handler = {
      hello: () => this.hello(),
      onMessage: (_, __, join) => {
        const joined = this.inviteRegistry.admit(join, nowSeconds());
        if (!joined) throw new CloseError("INVITE_REFUSED");
        this.save();
        connection.send("Joined", joined);
        connection.close("NORMAL");
      },
      onClose: (_, reason) => this.joiners.delete(connection) && this.report({ event: "a stranger left", says: reason }),
    };
    const link = attach(
      (bytes) => connection.receive(bytes, nowSeconds()),
      (reason) => connection.onDisconnect(reason),
    );
    connection = new Connection("doorkeeper", link, handler, nowSeconds());
    this.joiners.add(connection);
    connection.start();
  }

  /**
   * Mark one of two connections to the same peer for closing (3.7.2).
   *
   * The newer one normally survives, because a peer that redials has lost the old one. After simultaneous dials, the one dialed by the
   * lower id survives, and the other stays open until its exchange finishes.
   */
  #resolveDuplicate(older, newer) {
    const isCrossing = older.role !== newer.role && newer.beganAt - older.beganAt < CROSSING_S;
    const lower = this.me < newer.peer ? "dialer" : "listener";
    const worse = isCrossing && newer.role !== lower ? newer : older;
    Object.assign(worse, { isDuplicate: true, isAwaited: isCrossing, duplicateSince: nowSeconds() });
  }

  #addAddress(address) {
    if (!this.addresses.has(address) && address !== this.listenAddress) this.addresses.set(address, { at: 0, wait: REDIAL_S[0] });
  }

  /** Dial an address, with exponential backoff after failures (3.9.3). */
  async #dial(address, entry, now) {
    entry.at = Infinity;
    try {
      const { chain, attach } = await dial(this.identity, await this.#resolveAddress(address));
      entry.wait = REDIAL_S[0];
      this.#addConnection("dialer", chain, attach, address);
    } catch (error) {
      entry.wait = Math.min(REDIAL_S[1], 2 * entry.wait);
      this.report({ event: "dialled in vain", address, says: error.message });
    }
    entry.at = now + entry.wait * (0.75 + Math.random() / 2);
  }

  #tick(now) {
    for (const connection of [...this.connections]) {
      connection.tick(now);
      if (now > connection.chain.leaf.notAfter) connection.close("NOT_MEMBER");
      if (connection.exchange && connection.isAwaited) connection.duplicateSince = now;
      if (connection.isDuplicate && now > connection.duplicateSince + DUPLICATE_LINGER_S) connection.close("DUPLICATE_CONNECTION");
    }
    for (const joiner of [...this.joiners]) joiner.tick(now);
    const dialled = new Set([...this.connections].flatMap((c) => [c.address, ...(this.records.get(c.peer)?.value.addresses ?? [])]));
    for (const [address, entry] of this.addresses) if (now >= entry.at && !dialled.has(address)) this.#dial(address, entry, now);
    for (const { participation, stored } of this.tasks.values()) {
      participation?.tick(now);
      stored?.tick(now);
    }
    if (now > this.signedAt + RECORD_REFRESH_S) this.#publishRecord(now);
    this.#propose(now);
  }

  /** Propose an exchange of each part that is due to a random participating neighbour (5.1.9). */
  #propose(now) {
    for (const { participation } of this.tasks.values()) {
      if (!participation || participation.findRefusalReason(now)) continue;
      const partners = new Set(this.knownPartners(participation.id).filter((peer) => !this.pauses.isPaused(peer, now)));
      for (const part of participation.parts.filter((p) => now >= p.nextAt && !p.findRefusalReason(now))) {
        const isFree = (c) => c.isOpen && !c.isDuplicate && !c.exchange && partners.has(c.peer) && part.acceptsPartner(c);
        const free = [...this.connections].filter(isFree);
        const partner = free[Math.floor(Math.random() * free.length)];
        if (!partner) continue;
        part.nextAt = now + this.period * (0.75 + Math.random() / 2);
        participation.propose(part, partner, now);
      }
    }
  }

  #handlePropose(connection, m, participation, now) {
    const refuse = (reason) => connection.send("Refuse", { xid: m.xid, reason, retry_ms: 0 });
    if (!this.tasks.has(hex(m.task))) refuse("unknown-task");
    else if (!participation) refuse("not-taking-part");
    else if (!participation.part(m.part)) refuse("schema");
    else participation.part(m.part).onPropose(connection, m, now);
  }

  #handleFetch(connection, m, participation) {
    if (participation && m.group === undefined) participation.results.serve(m.part, connection, m.xid);
    else connection.send("Refuse", { xid: m.xid, reason: this.tasks.has(hex(m.task)) ? "nothing-yet" : "unknown-task", retry_ms: 0 });
  }

  #handleCollect(connection, m, participation) {
    if (participation?.secagg && connection.capabilities.has("sums")) participation.secagg.onCollect(connection, m);
    else connection.send("Refuse", { xid: m.xid, reason: this.tasks.has(hex(m.task)) ? "not-taking-part" : "unknown-task", retry_ms: 0 });
  }

  // Card dissemination.

  /** Run `action` so that any card or certificate error closes the connection with PROTOCOL. */
  #rejectInvalid(action) {
    try {
      return action();
    } catch (error) {
      throw error instanceof EncodingError ? error : new CloseError("PROTOCOL", error.message);
    }
  }

  #sendCards(connection, name, opened) {
    const cards = opened.map((o) => o.card);
    if (name === "Records") while (cards.length) connection.send(name, { cards: cards.splice(0, 16) });
    else for (const card of cards) connection.send(name, { card });
  }

  #broadcastCards(name, opened, except) {
    for (const connection of this.connections) if (connection !== except) this.#sendCards(connection, name, opened);
  }

  #publishRecord(now) {
    const sequence = Math.max(Number(this.saved.sequence) + 1, Math.floor(now));
    this.saved.sequence = sequence;
    this.save();
    this.signedAt = now;
    const isParticipating = ({ participation }) => participation && !participation.hasLeft && participation.hasRows;
    const tasks = [...this.tasks.values()].filter(isParticipating);
    const ids = tasks
      .filter((t) => !t.participation.hasEnded(now))
      .map((t) => t.id)
      .sort(Buffer.compare)
      .slice(0, 32);
    const record = { sequence, name: this.name, addresses: [this.listenAddress], tasks: ids, expires: Math.floor(now) + RECORD_S };
    this.own = decodeRecord(signCard("record", PeerRecord, record, this.identity.key));
    this.#broadcastCards("Records", [this.own]);
  }

  /** Store and forward a task card. Participate if the owner has accepted the task and has data for it. */
  addTask(card, from = null) {
    const opened = decodeTask(card);
    if (!opened || opened.value.amends) return;
    const id = hex(opened.id);
    if (this.tasks.has(id) || !opened.value.network.equals(this.network) || !opened.value.author.equals(opened.signer)) return;
    this.tasks.set(id, opened);
    this.#broadcastCards("TaskCard", [opened], from);
    // The others would otherwise wait a day for a peer that can never contribute.
    if (findObstacle(opened) && opened.value.expected?.includes(this.me)) this.notices.setExcused(opened, true);
    this.#followAmendments(opened);
  }

  #handleNotice(connection, card) {
    const original = this.#rejectInvalid(() => this.notices.receive(card, connection));
    if (original) this.#followAmendments(original);
  }

  /** Move to the task that a card's notices define. The owner's decision carries over (12.3.2). */
  #followAmendments(original) {
    const before = original.current;
    const amended = findObstacle(original) ? original : amendTask(original, this.notices.list(hex(original.id)));
    if (!before?.id.equals(amended.id)) {
      original.current = amended;
      this.tasks.set(hex(amended.id), amended);
      const path = this.saved.accepted[hex(original.id)];
      const rows = path ? readCsv(this.store.read(path).toString()) : this.accepts(original) && this.rows;
      // A peer that has erased the task still forwards its withdrawn card (19.1.3).
      if (storesStatistics(amended.value) && this.saved.learned[hex(amended.id)]) amended.stored ??= new StoredStatistics(amended, this);
      if (rows && !findObstacle(original)) this.#participate(amended, rows);
      if (before?.participation?.hasLeft) amended.participation?.leave();
    }
    if (this.listenAddress) this.#publishRecord(nowSeconds());
    else this.save();
  }

  #participate(opened, rows) {
    if (storesStatistics(opened.value)) opened.stored ??= new StoredStatistics(opened, this);
    const participation = new TaskParticipation(opened, rows, this, this.saved.learned[hex(opened.id)]);
    if (participation.rows) opened.participation = participation;
  }

  // Owner commands.

  /** Return the newest author's card with this name. */
  #findTask(name) {
    const named = this.#signedTasks.filter(({ value }) => value.name === name);
    if (!named.length) throw new Error(`there is no task ${name}`);
    return named.sort((a, b) => a.value.created - b.value.created).at(-1);
  }

  /** Participate in a task with the rows of a CSV file, replacing any previous dataset. */
  accept(name, path, holdout) {
    const original = this.#findTask(name);
    const obstacle = findObstacle(original);
    if (obstacle) throw new Error(obstacle);
    if (+holdout) throw new Error("this peer does not support held-out evaluation");
    const opened = original.current;
    const before = opened.participation;
    before?.onDisconnect();
    this.save();
    this.#participate(opened, readCsv(this.store.read(path).toString()));
    if (opened.participation === before) throw new Error(`${path} has no usable row`);
    this.saved.accepted[hex(original.id)] = path;
    if (before?.secagg) opened.participation.secagg.inheritSessions(before.secagg);
    opened.participation.rejoin(nowSeconds());
    this.notices.setExcused(original, false);
    this.#publishRecord(nowSeconds());
  }

  /** Leave or decline a task. */
  leave(name) {
    const original = this.#findTask(name);
    original.current.participation?.leave();
    if (original.value.expected) this.notices.setExcused(original, true);
    this.#publishRecord(nowSeconds());
  }

  /** Erase a task's state and exchange history (5.5.5). Only the last epoch or the history of secure contributions remains. */
  erase(name) {
    const original = this.#findTask(name);
    const opened = original.current;
    this.leave(name);
    const { secagg, statistics } = opened.participation;
    if (secagg) this.saved.learned[hex(opened.id)] = { statistics: secagg.erase(nowSeconds()) };
    else this.saved.learned[hex(opened.id)] = { hasLeft: true, erasedEpoch: statistics.epoch.number };
    const revisions = [...this.tasks.values()].filter((task) => (task.original ?? task) === original);
    for (const revision of revisions) delete revision.participation;
    delete this.saved.accepted[hex(original.id)];
    this.save();
  }

  #handleRecords(cards, from, now) {
    const opened = cards.map(decodeRecord);
    const fresh = opened.filter((record) => {
      const peer = hex(record.signer);
      const known = this.records.get(peer);
      const isUsable = peer !== this.me && record.value.expires > now && !this.revocations.hasSubject(peer);
      if (!isUsable || (known && !isNewer(record, known))) return false;
      this.records.set(peer, record);
      for (const address of record.value.addresses) this.#addAddress(address);
      return true;
    });
    this.#broadcastCards("Records", fresh, from);
  }

  /** Store a revocation and forward it before any other message, then disconnect the revoked peers (6.6.9). */
  #handleRevocation(from, card) {
    if (!this.#rejectInvalid(() => this.revocations.add(card))) return;
    this.store.appendRevocation(card);
    this.#broadcastCards(
      "Revocation",
      this.revocations.entries.filter((r) => r.card === card),
      from,
    );
    for (const connection of [...this.connections]) if (this.revocations.findForChain(connection.chain)) connection.close("REVOKED");
    for (const peer of this.records.keys()) if (this.revocations.hasSubject(peer)) this.records.delete(peer);
  }

  /** Answer RENEW with a new leaf certificate for the connection's key, unless it is revoked (6.7.2). */
  #handleRenew(connection, now) {
    const { own } = this.identity;
    if (!own || this.revocations.findForChain(connection.chain)) return;
    connection.send("Renewed", { inviter: own.der, leaf: issueLeaf(own, connection.chain.leaf.raw, now) });
  }

  /** Use a renewed certificate for future connections if it is valid, certifies our key and expires later (6.7.3). */
  #handleRenewed({ inviter, leaf }, now) {
    let chain;
    try {
      chain = readChain(this.identity.root, inviter, leaf, now);
    } catch {
      return;
    }
    if (!chain.leaf.raw.equals(this.chain.leaf.raw) || chain.leaf.notAfter <= this.chain.leaf.notAfter) return;
    // This peer never asks for a renewal, and another issuer would gain the right to revoke it (6.9.2).
    if (Buffer.compare(inviter, this.identity.authority) !== 0) return;
    this.chain = chain;
    Object.assign(this.identity, { authority: inviter, leaf });
    this.store.saveIdentity(this.identity);
    if (this.server) updateCredentials(this.server, this.identity);
  }
}
