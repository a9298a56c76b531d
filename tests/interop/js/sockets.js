// The TLS transport (SPEC 3.1): TLS 1.3 only, mutual authentication, ALPN chinwag/1 and no session resumption.
//
// Node cannot configure the number of session tickets, but OpenSSL can, so start main.js with tickets.cnf. Any tickets that are sent are
// unusable, because sessions are not stored.

import { constants } from "node:crypto";
import tls from "node:tls";

import { peerId, readChain } from "./identity.js";

const ALPN = "chinwag/1";
const CONNECT_MS = 5000;
const MAX_UNAUTHENTICATED = 32;
const MAX_UNAUTHENTICATED_PER_HOST = 4;
/** A neighbour that stops reading is disconnected once the write buffer exceeds this size. */
const MAX_WRITE_BUFFER_BYTES = 160 * 1024 * 1024;
/** Return true for loopback addresses, which are exempt from the per-host limit because many peers may share a computer. */
const isLoopback = (host) => /^(::ffff:)?127\.|^::1$/.test(host);
/** The socket stays open this long after CLOSE so that the other side can read it. */
const LINGER_MS = 1000;

const common = {
  minVersion: "TLSv1.3", maxVersion: "TLSv1.3", ALPNProtocols: [ALPN], secureOptions: constants.SSL_OP_NO_TICKET,
};
const pem = (der) => `-----BEGIN CERTIFICATE-----\n${der.toString("base64").replace(/.{64}(?=.)/g, "$&\n")}\n-----END CERTIFICATE-----\n`;
const credentials = ({ key, leaf, authority, root }) => ({
  key: key.export({ format: "pem", type: "pkcs8" }), cert: pem(leaf) + pem(authority), ca: pem(root),
});

/**
 * Verify and return the remote certificate chain, or return null if none was presented.
 *
 * OpenSSL does not enforce the exact encoding of SPEC 6.2, so the chain is verified again here. Node returns the chain only once, and not
 * at all after getPeerX509Certificate().
 */
function verifyPeerChain(socket, root) {
  const leaf = socket.getPeerCertificate(true);
  if (!leaf.raw) return null;
  if (!socket.authorized) throw new Error("certificate chain verification failed");
  return readChain(root, leaf.issuerCertificate.raw, leaf.raw, Date.now() / 1000);
}

/** Close a socket after flushing pending writes, including the end of the handshake. */
function closeGracefully(socket) {
  socket.end();
  setTimeout(() => socket.destroy(), LINGER_MS).unref();
}

/** Wrap a socket as a Connection's link. Pass incoming bytes to `receive`, and call `onDisconnect` when the socket closes. */
function createLink(socket, receive, onDisconnect, onEnd = () => {}) {
  socket.setNoDelay(true);
  socket.on("data", receive);
  socket.on("error", (error) => onDisconnect(error.message));
  socket.on("close", () => onDisconnect("the connection was lost"));
  return {
    address: `${socket.remoteAddress} ${socket.remotePort}`,
    write(bytes) {
      if (socket.writable) socket.write(bytes);
      if (socket.writableLength > MAX_WRITE_BUFFER_BYTES) socket.destroy();
    },
    end() {
      onEnd();
      closeGracefully(socket);
    },
  };
}

/**
 * Start a TLS server and resolve to it.
 *
 * `onAccept(chain, attach)` is called for each member, and with a null chain for an unauthenticated client while hasOpenInvite() is true.
 * attach(receive, onDisconnect) returns the link. A presented certificate is always verified (3.1.5).
 */
export function listen(identity, host, port, hasOpenInvite, onAccept) {
  const unauthenticated = new Map();
  const serverOptions = { requestCert: true, rejectUnauthorized: false, handshakeTimeout: CONNECT_MS };
  const server = tls.createServer({ ...common, ...credentials(identity), ...serverOptions });
  const name = (socket) => `${socket.remoteAddress} ${socket.remotePort}`;
  server.on("connection", (raw) => {
    const hostCount = isLoopback(raw.remoteAddress) ? 0 : [...unauthenticated.values()].filter((h) => h === raw.remoteAddress).length;
    if (unauthenticated.size >= MAX_UNAUTHENTICATED || hostCount >= MAX_UNAUTHENTICATED_PER_HOST) return raw.destroy();
    const key = name(raw);
    unauthenticated.set(key, raw.remoteAddress);
    raw.on("close", () => unauthenticated.delete(key));
  });
  server.on("tlsClientError", (_, socket) => socket.destroy());
  server.on("secureConnection", (socket) => {
    const key = name(socket);
    socket.on("error", () => socket.destroy());
    try {
      if (socket.alpnProtocol !== ALPN) throw new Error("ALPN mismatch");
      const chain = verifyPeerChain(socket, identity.root);
      if (!chain && !hasOpenInvite()) throw new Error("unauthenticated client without an open invite");
      if (chain) unauthenticated.delete(key);
      onAccept(chain, (receive, onDisconnect) => createLink(socket, receive, onDisconnect, () => unauthenticated.delete(key)));
    } catch {
      socket.destroy();
    }
  });
  return new Promise((resolve, reject) => {
    server.once("error", reject);
    server.listen(port, host, () => resolve(server));
  });
}

/** Make a server present the identity's current certificate. */
export function updateCredentials(server, identity) {
  server.setSecureContext({ ...common, ...credentials(identity) });
}

/** Open a TLS connection. `endpoint` holds either a host and port or a connected socket. */
function connect(endpoint, options) {
  return new Promise((resolve, reject) => {
    const socket = tls.connect({ ...common, ...options, ...endpoint, checkServerIdentity: () => undefined });
    const fail = (reason) => {
      socket.destroy();
      reject(new Error(reason));
    };
    const timer = setTimeout(() => fail("connection timed out"), 2 * CONNECT_MS);
    socket.once("error", (error) => (clearTimeout(timer), fail(error.message)));
    socket.once("secureConnect", () => {
      clearTimeout(timer);
      if (socket.alpnProtocol !== ALPN) fail("ALPN mismatch");
      else resolve(socket);
    });
  });
}

/** Dial a member and resolve to {chain, attach}. */
export async function dial(identity, address) {
  const socket = await connect(address, credentials(identity));
  try {
    return { chain: verifyPeerChain(socket, identity.root), attach: (receive, onDisconnect) => createLink(socket, receive, onDisconnect) };
  } catch (error) {
    closeGracefully(socket);
    throw error;
  }
}

/** Dial without a client certificate and resolve to `attach`. The server's key must match the peer id `expected` (6.3.3). */
export async function dialUnauthenticated(address, expected) {
  const socket = await connect(address, { rejectUnauthorized: false });
  const certificate = socket.getPeerX509Certificate();
  if (certificate?.publicKey.asymmetricKeyType === "ed25519") {
    const raw = certificate.publicKey.export({ format: "der", type: "spki" }).subarray(-32);
    if (peerId(raw).equals(expected)) return (receive, onDisconnect) => createLink(socket, receive, onDisconnect);
  }
  // The caller may end the process, and the last message of the handshake may not have been written yet.
  await new Promise((resolve) => closeGracefully(socket.resume().once("close", resolve)));
  throw new Error("the server's key does not match the inviter");
}
