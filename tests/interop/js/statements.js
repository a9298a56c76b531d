// The replication of the signed accounts and offers from which every peer plans an aggregate (SPEC 10.1). Ids are hexadecimal.

import { decode, encode } from "./encoding.js";
import { decodeCard, signCard } from "./signed_cards.js";
import { Statement } from "./structures.js";
import { WaiverGraph } from "./waivers.js";

const nameSubject = (signer, { account, offer }) => `${signer} ${account ? `account ${account.scopes[0]}` : `offer ${offer.scope}`}`;
const encodeContent = ({ account, offer }) => encode(Statement, { sequence: 0, account, offer });

export class StatementBoard {
  /** A counter of changes, by which a planner knows that its decision is outdated. */
  revision = 0;
  #statements = new Map();
  #sequence = 0;
  #graph = null;

  constructor(peer) {
    this.peer = peer;
  }

  get graph() {
    this.#graph ??= new WaiverGraph(this.#select(({ account }) => account).sort((a, b) => a.sequence - b.sequence));
    return this.#graph;
  }

  /** Return the offers for a scope by signer, in ascending order. */
  listOffers(scope) {
    const statements = this.#select(({ offer }) => offer?.scope === scope).sort((a, b) => (a.signer < b.signer ? -1 : 1));
    return new Map(statements.map(({ signer, offer }) => [signer, offer]));
  }

  /** Sign and send {account} or {offer}, unless this peer's last statement says the same. */
  declare(content) {
    const known = this.#statements.get(nameSubject(this.peer.me, content));
    if (known && encodeContent(known).equals(encodeContent(content))) return;
    // The clock keeps the sequence rising across restarts.
    this.#sequence = Math.max(this.#sequence + 1, Date.now());
    const card = signCard("statement", Statement, { sequence: this.#sequence, ...content }, this.peer.identity.key);
    this.#broadcast([this.receive(card)]);
  }

  /** Store a statement if it is its signer's newest on the subject, and return it. Throw if it is invalid. */
  receive(card, from = null) {
    const { signer, body } = decodeCard("statement", Statement, card);
    const statement = { ...decode(Statement, body), signer: signer.toString("hex"), card };
    statement.sequence = Number(statement.sequence);
    if (Boolean(statement.account) === Boolean(statement.offer)) throw new Error("a statement holds either an account or an offer");
    const subject = nameSubject(statement.signer, statement);
    const known = this.#statements.get(subject);
    if (known && known.sequence >= statement.sequence) {
      if (known.sequence > statement.sequence && from?.peer === known.signer) this.#send(from, [known]);
      return known;
    }
    if (statement.signer === this.peer.me) this.#sequence = Math.max(this.#sequence, statement.sequence);
    this.#statements.set(subject, statement);
    if (statement.account) this.#graph = null;
    this.revision += 1;
    return statement;
  }

  /** Return a neighbour's own statements, and send those that it cannot get from their signers (10.1.3, 10.1.4). */
  greet(connection) {
    if (!connection.capabilities.has("ledger")) return;
    this.#send(connection, this.#select(({ signer }) => signer === connection.peer));
    this.#send(connection, this.#select(({ signer }) => signer !== connection.peer && !this.peer.isConnected(signer)));
  }

  onPeerLost(peer) {
    this.revision += 1;
    this.#broadcast(this.#select(({ signer }) => signer === peer));
  }

  #select(predicate) {
    return [...this.#statements.values()].filter(predicate);
  }

  #broadcast(statements) {
    for (const connection of this.peer.listCapable("ledger")) this.#send(connection, statements);
  }

  #send(connection, statements) {
    for (const { offer, card } of statements) {
      if (!offer?.attendance || connection.capabilities.has("absent-devices")) connection.send("Statements", { cards: [card] });
    }
  }
}
