// Persistent storage for a peer: its identity as PEM files, its revocations as a log, and other state as atomically replaced files.

import { createPrivateKey, X509Certificate } from "node:crypto";
import {
  appendFileSync, closeSync, existsSync, fsyncSync, openSync, readFileSync, readdirSync, renameSync, rmSync, writeFileSync,
} from "node:fs";
import { resolve } from "node:path";

const PEM = /-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----/g;
const pem = (der) => `${new X509Certificate(der)}`;
const toLine = (card) => `${card.toString("hex")}\n`;

export class Store {
  constructor(folder) {
    this.folder = folder;
  }

  read(name) {
    return existsSync(resolve(this.folder, name)) ? readFileSync(resolve(this.folder, name)) : null;
  }

  /** Replace a file atomically, and sync both the file and its directory before returning. */
  write(name, content, mode = 0o600) {
    const path = resolve(this.folder, name);
    const file = openSync(`${path}.new`, "w", mode);
    writeFileSync(file, content);
    fsyncSync(file);
    closeSync(file);
    renameSync(`${path}.new`, path);
    const folder = openSync(this.folder, "r");
    fsyncSync(folder);
    closeSync(folder);
  }

  readJson(name) {
    const content = this.read(name);
    return content && JSON.parse(content);
  }

  writeJson(name, value) {
    this.write(name, JSON.stringify(value));
  }

  /** Delete the files whose names begin with `prefix`. */
  removeAll(prefix) {
    for (const name of readdirSync(this.folder)) if (name.startsWith(prefix)) rmSync(resolve(this.folder, name));
  }

  /** Return the logged revocation cards, without a last line that a crash cut off. */
  loadRevocations() {
    const lines = `${this.read("revocations.log") ?? ""}`.split("\n");
    return lines.slice(0, -1).map((line) => Buffer.from(line, "hex"));
  }

  replaceRevocations(cards) {
    this.write("revocations.log", cards.map(toLine).join(""));
  }

  /** Durably add one card. Rewriting all of them for each of a thousand would write a gigabyte. */
  appendRevocation(card) {
    appendFileSync(resolve(this.folder, "revocations.log"), toLine(card), { flush: true });
  }

  identity() {
    const [leaf, authority] = this.read("chain.pem")
      .toString()
      .match(PEM)
      .map((block) => new X509Certificate(block).raw);
    const key = (name) => this.read(name) && createPrivateKey(this.read(name));
    const own = this.read("authority.pem") && { der: new X509Certificate(this.read("authority.pem")).raw, key: key("authority-key.pem") };
    return {
      key: key("key.pem"),
      root: new X509Certificate(this.read("root.pem")).raw,
      authority,
      leaf,
      own,
      rootKey: key("root-key.pem"),
    };
  }

  saveIdentity({ key, root, authority, leaf }) {
    this.write("key.pem", key.export({ format: "pem", type: "pkcs8" }));
    this.write("root.pem", pem(root));
    this.write("chain.pem", pem(leaf) + pem(authority));
  }
}
