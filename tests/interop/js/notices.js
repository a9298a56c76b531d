// Task notices, and the amended card that their proposals lead to (SPEC 12).

import { encode } from "./encoding.js";
import { sha256 } from "./identity.js";
import { decodeCard, signCard } from "./signed_cards.js";
import { Task, TaskNotice } from "./structures.js";
import { isValidTask } from "./tasks.js";

const MAX_SOURCE_BYTES = 56;
const MAX_BODY_BYTES = 61_440;

/** The newest notice of each signer about each task. */
export class NoticeBoard {
  #byTask = new Map();

  constructor(peer) {
    this.peer = peer;
    for (const card of peer.store.readJson("notices.json") ?? []) this.#keep(openNotice(Buffer.from(card, "hex")));
  }

  /** Return the notices about the author's card with this hexadecimal id. */
  list(task) {
    return [...(this.#byTask.get(task)?.values() ?? [])];
  }

  /** Return true if the author, or a member in place of a revoked author, has set a flag such as `is_closed` (12.1.3). */
  hasAuthorSet({ id, signer }, flag) {
    const isAuthor = (notice) => notice.signer === signer.toString("hex") || notice.is_taken_over;
    return this.list(id.toString("hex")).some((notice) => isAuthor(notice) && notice[flag]);
  }

  /** Say whether the others should start a task without this peer (12.1.4). */
  setExcused({ id }, isExcused) {
    const task = id.toString("hex");
    const previous = this.#byTask.get(task)?.get(this.peer.me);
    if (Boolean(previous?.is_excused) === isExcused) return;
    const sequence = Math.max((previous?.sequence ?? 0) + 1, Math.floor(Date.now() / 1000));
    this.receive(signCard("notice", TaskNotice, { task, sequence, is_excused: isExcused || undefined }, this.peer.identity.key));
  }

  /** Store and forward a notice if it is new, and then return its task. Throw if it is invalid. */
  receive(card, from = null) {
    const notice = openNotice(card);
    const task = this.peer.tasks.get(notice.task);
    const { revocations } = this.peer;
    if (!task?.card || revocations.hasSubject(notice.signer)) return null;
    if (notice.is_taken_over && !revocations.hasSubject(task.signer.toString("hex"))) return null;
    if (!this.#keep(notice)) return null;
    this.peer.store.writeJson("notices.json", this.#cards.map((each) => each.toString("hex")));
    for (const connection of this.peer.listCapable("task-notices")) if (connection !== from) connection.send("Notices", { cards: [card] });
    return task;
  }

  greet(connection) {
    if (!connection.capabilities.has("task-notices")) return;
    for (const card of this.#cards) connection.send("Notices", { cards: [card] });
  }

  get #cards() {
    return [...this.#byTask.keys()].flatMap((task) => this.list(task)).map(({ card }) => card);
  }

  #keep(notice) {
    if (!this.#byTask.has(notice.task)) this.#byTask.set(notice.task, new Map());
    const bySigner = this.#byTask.get(notice.task);
    const known = bySigner.get(notice.signer);
    if (known && (notice.sequence - known.sequence || Buffer.compare(notice.card, known.card)) <= 0) return false;
    bySigner.set(notice.signer, notice);
    return true;
  }
}

function openNotice(card) {
  const { signer, value } = decodeCard("notice", TaskNotice, card);
  return { ...value, sequence: Number(value.sequence), signer: signer.toString("hex"), card };
}

const compareCodePoints = (a, b) => Buffer.compare(Buffer.from(a), Buffer.from(b));
const readNumber = (label) => (/^-?\d+(\.\d+)?$/.test(label) ? Number(label) : Number.MAX_VALUE);
const compareLabels = (a, b) => readNumber(a) - readNumber(b) || compareCodePoints(a, b);
const foldLabel = (label) => label.toUpperCase().toLowerCase().trim().split(/\s+/).join(" ").replace(/\.$/, "");

/** Return the proposed labels that are not yet listed, in order. */
function selectNew(listed, proposed) {
  const seen = new Set(listed.map(foldLabel));
  const added = [];
  for (const label of proposed.toSorted(compareLabels)) {
    if (!seen.has(foldLabel(label))) added.push(label);
    seen.add(foldLabel(label));
  }
  return added;
}

function nameIndicator(source, text, names) {
  const prefix = new TextDecoder().decode(Buffer.from(source).subarray(0, MAX_SOURCE_BYTES), { stream: true });
  const stem = `${prefix}: ${text || "missing"}`;
  let name = stem;
  for (let number = 2; names.has(name); number++) name = `${stem} ${number}`;
  names.add(name);
  return name;
}

function addCategories(task, notices) {
  if (!task.is_extensible) return task.columns;
  const proposals = notices.flatMap(({ categories = [] }) => categories);
  const names = new Set([task.target.name, ...task.columns.flatMap(({ name, source }) => [name, source])]);
  return task.columns.flatMap((column) => {
    if (!column.is_other) return [column];
    const { source } = column;
    const proposed = proposals.filter((proposal) => proposal.source === source).flatMap(({ texts }) => texts);
    const added = selectNew(column.texts, proposed);
    const indicators = added.map((text) => ({ name: nameIndicator(source, text, names), is_gappy: false, source, texts: [text] }));
    return [...indicators, { ...column, texts: [...column.texts, ...added] }];
  });
}

function addClasses({ target, is_extensible, privacy }, notices) {
  const isPermitted = target.classes.length > 0 && (is_extensible ?? privacy === "open");
  const added = selectNew(target.classes, notices.flatMap(({ classes = [] }) => classes));
  if (!isPermitted || !added.length) return target;
  return { ...target, classes: [...target.classes, ...added].sort(compareLabels) };
}

/** Return the task that the members run: the amended card (12.2.2), or the author's if no proposal has an effect. */
export function amendTask(original, notices) {
  const task = original.value;
  let proposing = notices.filter(({ classes, categories }) => classes || categories);
  proposing.sort((a, b) => a.sequence - b.sequence || compareCodePoints(a.signer, b.signer));
  for (; proposing.length; proposing = proposing.slice(0, Math.floor(proposing.length / 2))) {
    const value = { ...task, columns: addCategories(task, proposing), target: addClasses(task, proposing), amends: original.id };
    if (value.columns.length === task.columns.length && value.target === task.target) break;
    try {
      const body = encode(Task, value);
      if (body.length <= MAX_BODY_BYTES && isValidTask(value)) return { id: sha256(body), value, original };
    } catch {
      // A list has become too long, so fewer proposals are tried.
    }
  }
  return original;
}
