// Delays each verdict for a few seconds so that it can be undone. The server cannot reopen a closed review,
// because its label may already have revoked rewards or triggered rules.

import { listPath, policyPath, postKeepalive } from "./casework.js";
import { Failure } from "./http.js";

const UNDO_MS = 10_000;

/** Reasons for a false positive. They are stored as a prefix of the review's note and parsed back. */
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

  /** The verdict that can still be undone: `{ queue, review, reviewer, verdict, note, listing, sendsAt }`. */
  waiting = null;

  /** Verdicts that could not be saved, each with its `failure`. */
  failed = [];

  /** Callback that receives the review ID after a verdict is saved or fails. */
  onResponse = () => {};

  /** Queues a verdict and sends the previous one immediately. */
  add(verdict) {
    this.send();
    this.waiting = { ...verdict, sendsAt: Date.now() + UNDO_MS };
    this.#timer = setTimeout(() => this.send(), UNDO_MS);
  }

  /** Cancels the pending verdict and returns it. */
  undo() {
    const { waiting } = this;
    clearTimeout(this.#timer);
    this.waiting = null;
    return waiting;
  }

  has(id) {
    return this.waiting?.review.id === id || this.#sending.has(id);
  }

  /** Sends the pending verdict. The returned promise resolves when all in-flight verdicts have completed. */
  send() {
    const sent = this.undo();
    if (sent) this.#all = Promise.all([this.#all, this.#deliver(sent)]);
    return this.#all;
  }

  async #deliver(sent) {
    const { queue, review, reviewer, verdict, note, listing } = sent;
    this.#sending.add(review.id);
    this.failed = this.failed.filter((other) => other.review.id !== review.id);
    const closing = { id: review.id, state: "closed", reviewer, verdict, note };
    // Start both requests together, because the tab may be closing.
    const requests = [
      postKeepalive(policyPath(queue, "reviews"), closing),
      listing && postKeepalive(listPath(listing.list), listing.body),
    ];
    for (const [index, { reason: failure }] of (await Promise.allSettled(requests)).entries()) {
      if (failure instanceof Failure) this.failed.push({ ...sent, failure, isListing: index === 1 });
      else if (failure) throw failure;
    }
    this.#sending.delete(review.id);
    this.onResponse(review.id);
  }
}

export const verdicts = new Verdicts();

addEventListener("pagehide", () => verdicts.send());
