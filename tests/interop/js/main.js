// Command-line entry point of the JavaScript peer.
//
// Usage: node --openssl-config=tickets.cnf main.js FOLDER [OPTIONS]
//
// FOLDER holds the identity, as written by `chinwag conformance prepare FOLDER`. The peer accepts FOLDER/task.card and trains on
// FOLDER/rows.csv. Events are written to standard output as JSON lines.
//
//   --listen HOST:PORT        Listen on this address. If it is IPv4, also use mDNS on its interface.
//   --dial HOST:PORT          Connect to this peer (repeatable).
//   --relay mqtt://HOST:PORT  Also connect to peers through this broker.
//   --join LINK               Join by invitation and save the identity in FOLDER.
//   --once                    Exit after joining.
//   --accept TASK             Also accept the task with this name (repeatable).
//   --name NAME               Set the device name.
//   --period SECONDS          Set the interval between proposals.
//
// Owner commands are read from standard input, one per line: "invite" and "inviter" (which create a link), "accept TASK FILE.csv HOLDOUT",
// "leave TASK" and "erase TASK". This is the interface that `chinwag conformance check --peer` expects.

import { mkdirSync } from "node:fs";
import { createInterface } from "node:readline";
import { parseArgs } from "node:util";

import { parseAddress } from "./signed_cards.js";
import { join } from "./joining.js";
import { Peer } from "./peer.js";
import { readCsv } from "./statistics.js";
import { Store } from "./store.js";

const { values, positionals } = parseArgs({
  allowPositionals: true,
  options: {
    listen: { type: "string", default: "127.0.0.1:0" },
    dial: { type: "string", multiple: true, default: [] },
    join: { type: "string" },
    relay: { type: "string" },
    once: { type: "boolean" },
    accept: { type: "string", multiple: true, default: [] },
    name: { type: "string", default: "second" },
    period: { type: "string", default: "0.2" },
  },
});
const report = (event) => process.stdout.write(`${JSON.stringify(event)}\n`);
const [folder] = positionals;
mkdirSync(folder, { recursive: true });
const store = new Store(folder);
if (values.join) {
  store.saveIdentity(await join(values.join, values.name));
  report({ event: "joined" });
  if (values.once) process.exit(0);
}
const rows = store.read("rows.csv");
const card = store.read("task.card");
const peer = new Peer({
  identity: store.identity(), store, rows: rows && readCsv(rows.toString()), name: values.name, period: +values.period, report,
  accepts: (task) => card?.equals(task.card) || values.accept.includes(task.value.name),
});
if (card) peer.addTask(card);
const [, host, port] = /^\[?(.*?)\]?:(\d+)$/.exec(values.listen);
const addresses = values.dial.filter((address) => parseAddress(address) || report({ event: "no address", address }));
report({ event: "listening", port: await peer.start(host, +port, addresses), peer: peer.me });
if (values.relay) peer.connectRelay(values.relay);

const owner = {
  invite: () => ({ link: peer.invite(false) }),
  inviter: () => ({ link: peer.invite(true) }),
  accept: (...args) => peer.accept(...args),
  leave: (task) => peer.leave(task),
  erase: (task) => peer.erase(task),
};
createInterface({ input: process.stdin }).on("line", (line) => {
  const [command, ...args] = line.split(" ");
  try {
    report({ event: "done", ...owner[command](...args) });
  } catch (error) {
    report({ event: "done", but: error.message });
  }
});
