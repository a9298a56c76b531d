// The durable record of the rows that this peer has released, and in which versions (SPEC 10.2.2, 10.6).
//
// A dataset is {scopes, marks, releases}, and a release is {version, scope, view}. A mark is the hash of a row as it stands in the file,
// and a view is the hash of a snapshot's marks. This peer never waives its protection and never corrects a snapshot.

import { listOrigins } from "./absence.js";
import { sha256 } from "./identity.js";
import { listFresh } from "./waivers.js";

const MAX_LISTED = 128;

const markRow = (row) => sha256(JSON.stringify(Object.entries(row).sort())).toString("hex", 0, 12);
export const findHighest = ({ releases }) => Math.max(0, ...releases.map(({ version }) => version.number));
export const findRelease = ({ releases }, { id }) => releases.find(({ version }) => version.id === id);

/** Return rows together with their marks and view. */
export function takeSnapshot(rows) {
  const marks = rows.map(markRow).sort();
  return { rows, marks, view: sha256(marks.join()).toString("hex") };
}

export class Ledger {
  constructor(peer) {
    this.peer = peer;
    const saved = peer.store.readJson("ledger.json");
    this.datasets = saved?.datasets ?? [];
    this.released = new Set(saved?.released);
  }

  /** Return the dataset that a scope reads. Scopes that share a row share their dataset. */
  register(scope, snapshot) {
    const marks = new Set(snapshot.marks);
    let dataset = this.datasets.find(({ scopes }) => scopes.includes(scope));
    dataset ??= this.datasets.find((other) => other.marks.some((mark) => marks.has(mark)));
    if (!dataset) {
      dataset = { scopes: [], marks: [], releases: [] };
      this.datasets.push(dataset);
    }
    dataset.scopes = [...new Set([...dataset.scopes, scope])];
    dataset.marks = [...new Set([...dataset.marks, ...marks])];
    this.#save();
    return dataset;
  }

  countUnreleased({ marks }) {
    return marks.filter((mark) => !this.released.has(mark)).length;
  }

  /** Durably record that a snapshot enters a version, and keep a copy with which to repeat it. */
  release(dataset, scope, version, snapshot) {
    this.peer.store.writeJson(`rows-${snapshot.view}.json`, snapshot.rows);
    for (const mark of snapshot.marks) this.released.add(mark);
    dataset.releases.push({ version, scope, view: snapshot.view });
    this.#save();
  }

  /** Return the rows of a released snapshot, or null if they were erased. */
  loadRows(view) {
    return this.peer.store.readJson(`rows-${view}.json`);
  }

  eraseRows({ releases }) {
    for (const { view } of releases) this.peer.store.writeJson(`rows-${view}.json`, null);
  }

  /** Return the versions that list a dataset and that it has not recorded, but still could. */
  listUnrecorded(dataset) {
    const versions = this.peer.statements.graph.listVersions(this.peer.me + dataset.scopes[0]);
    return versions.filter(({ number }) => number > findHighest(dataset)).sort((a, b) => a.number - b.number);
  }

  /** Return the number of the version whose snapshot of this peer stands in `version`, or undefined if that is unknown (20.2.2). */
  findOrigin(version) {
    const { me, statements } = this.peer;
    const [reported] = listOrigins(statements.listOffers(version.scope), version, me);
    return reported ?? (listFresh(version).includes(me) ? version.number : undefined);
  }

  /** Record the versions that have carried a dataset, and announce its account. */
  updateAccount(dataset) {
    for (const version of this.listUnrecorded(dataset)) {
      const origin = this.findOrigin(version);
      const carried = dataset.releases.find((release) => release.scope === version.scope && release.version.number === origin);
      if (!carried) continue;
      dataset.releases.push({ ...carried, version });
      this.#save();
    }
    const { me, statements } = this.peer;
    const partners = new Set(statements.graph.listVersions(me + dataset.scopes[0]).flatMap(({ inputs }) => inputs));
    const versions = [...new Map(dataset.releases.map(({ version }) => [version.id, version])).values()];
    const account = {
      scopes: dataset.scopes,
      stage: "protected",
      highest: findHighest(dataset),
      versions: versions.slice(-MAX_LISTED),
      acknowledged: [...partners].filter((input) => statements.graph.getStage(input) === "waiving").sort(),
      is_truncated: versions.length > MAX_LISTED || undefined,
    };
    statements.declare({ account });
  }

  #save() {
    this.peer.store.writeJson("ledger.json", { datasets: this.datasets, released: [...this.released] });
  }
}
