// The pauses that follow an exchange in which a partner was too slow (SPEC 5.6.5). This module reads no clock.

const FIRST_PAUSE_S = 15;
const MAX_PAUSE_S = 60;
/** A partner that sent nothing for this long was cut off, and not slow. */
const CUT_S = 20;

export class PartnerPauses {
  /** The latest pause of each partner, as {length_s, until, heardAt}. */
  #pauses = new Map();

  /** Begin a pause, which is twice as long as the previous one in a row. */
  begin(connection, now) {
    const previous = this.#pauses.get(connection.peer);
    const length_s = previous ? Math.min(2 * previous.length_s, MAX_PAUSE_S) : FIRST_PAUSE_S;
    this.#pauses.set(connection.peer, { length_s, until: now + length_s, heardAt: connection.receivedAt });
  }

  /** Forget the pauses of a partner that has completed an exchange. */
  forget(partner) {
    this.#pauses.delete(partner);
  }

  /** Note bytes from a partner, and end its pause if it was cut off. */
  hear(partner, now) {
    const pause = this.#pauses.get(partner);
    if (!pause) return;
    if (now - pause.heardAt >= CUT_S) pause.until = now;
    pause.heardAt = now;
  }

  isPaused(partner, now) {
    return now < (this.#pauses.get(partner)?.until ?? 0);
  }
}
