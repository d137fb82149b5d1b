// A verdict on its way to the server. A closed review is never opened again, since its label may have revoked
// rewards and set off rules; so a verdict waits here for some seconds, in which it can be undone.

import { listPath, policyPath, postSurely } from "./casework.js";
import { Failure } from "./http.js";

const UNDO_MS = 10_000;

/** Why rules held what was genuine. A note begins with one of them, and so they can be counted. */
export const REASONS = [
  "Customer confirmed it",
  "Usual for this customer",
  "Data was wrong",
  "Rule is too strict",
];

export const noteOf = (reason, note) => [reason, note].filter(Boolean).join(": ") || null;
export const reasonOf = (note) => REASONS.find((reason) => note?.startsWith(reason));

class Verdicts {
  #timer;
  #sending = new Set();
  #all = Promise.resolve();

  /** The one that can still be undone: `{ queue, review, reviewer, verdict, note, listing, sendsAt }`. */
  waiting = null;

  /** The verdicts that the server did not take, each with its `failure`. */
  refused = [];

  /** It is called when the server has answered one. */
  answered = () => {};

  /** The verdict before can't be undone any more. */
  add(verdict) {
    this.send();
    this.waiting = { ...verdict, sendsAt: Date.now() + UNDO_MS };
    this.#timer = setTimeout(() => this.send(), UNDO_MS);
  }

  /** Gives the waiting one back, which is then not sent. */
  undo() {
    const { waiting } = this;
    clearTimeout(this.#timer);
    this.waiting = null;
    return waiting;
  }

  has(id) {
    return this.waiting?.review.id === id || this.#sending.has(id);
  }

  /** Sends the one that waits, and is done when the server has answered all. */
  send() {
    const sent = this.undo();
    if (sent) this.#all = Promise.all([this.#all, this.#deliver(sent)]);
    return this.#all;
  }

  async #deliver(sent) {
    const { queue, review, reviewer, verdict, note, listing } = sent;
    this.#sending.add(review.id);
    this.refused = this.refused.filter((other) => other.review.id !== review.id);
    const closing = { id: review.id, state: "closed", reviewer, verdict, note };
    // Both leave at once, for the window may be closing.
    const requests = [
      postSurely(policyPath(queue, "reviews"), closing),
      listing && postSurely(listPath(listing.list), listing.body),
    ];
    for (const [place, { reason: failure }] of (await Promise.allSettled(requests)).entries()) {
      if (failure instanceof Failure) this.refused.push({ ...sent, failure, isListing: place === 1 });
      else if (failure) throw failure;
    }
    this.#sending.delete(review.id);
    this.answered(review.id);
  }
}

export const verdicts = new Verdicts();

addEventListener("pagehide", () => verdicts.send());
