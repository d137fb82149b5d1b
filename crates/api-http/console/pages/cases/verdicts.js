// Delays each verdict for a few seconds so that it can be undone. The server cannot reopen a closed review,
// because its label may already have revoked rewards or reached the application.

import { plural } from "../../lib/format.js";
import { apiPath, parseJson, postKeepalive } from "../../lib/http.js";
import { author } from "../../lib/session.js";
import { useLayoutEffect, useState } from "../../vendor/preact.js";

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
export const fraudLabel = (queue) => queue.fraud[0] ?? "fraud";

/** For a BOOLEAN label column, the server maps the verdict `fraud` to the declared value. */
export const isFraud = (queue, verdict) =>
  queue.fraud.some(
    (label) =>
      label.toLowerCase() === verdict.toLowerCase() || (verdict === "fraud" && /^(true|false)$/.test(label)),
  );

/** Returns the name of a case. */
export const nameOf = (item) => item.customer || item.id.slice(0, 8);

class Verdicts {
  #timer;
  #all = Promise.resolve();

  /** The verdict of each target that is waiting, in flight or saved. Loaded data may not reflect it yet. */
  #entered = new Map();

  /** The verdict that can still be undone. */
  waiting = null;

  /** Failures and warnings that the user has not dismissed, as `{ id, tone, text }`. */
  messages = [];

  /** The number of completed requests. */
  completed = 0;

  onChange = () => {};

  /**
   * Queues `{ name, targets, verdict, note, listing }` and sends the previous verdict immediately. Each
   * target is a case as the user saw it, optionally with the ID of one `review`.
   */
  add(entry) {
    this.send();
    this.waiting = { ...entry, author: author(), sendsAt: Date.now() + UNDO_MS };
    for (const target of entry.targets) this.#entered.set(target, entry.verdict);
    this.messages = this.messages.filter(({ id }) => !entry.targets.some((target) => target.id === id));
    this.#timer = setTimeout(() => this.send(), UNDO_MS);
    this.onChange();
  }

  #take() {
    const { waiting } = this;
    clearTimeout(this.#timer);
    this.waiting = null;
    this.onChange();
    return waiting;
  }

  /** Cancels the waiting verdict and returns it. */
  undo() {
    this.waiting?.targets.forEach((target) => this.#entered.delete(target));
    return this.#take();
  }

  /** Returns the verdict that was entered for a whole case, or for one of its reviews. */
  find({ id, revision }, review) {
    for (const [target, verdict] of this.#entered) {
      if (target.id === id && (target.review ? target.review === review : target.revision >= revision))
        return verdict;
    }
  }

  dismiss() {
    this.messages = [];
    this.onChange();
  }

  /** Sends the waiting verdict. The returned promise resolves when all verdicts in flight have completed. */
  send() {
    const entry = this.#take();
    // Start both requests together, because the tab may be closing.
    if (entry) this.#all = Promise.all([this.#all, this.#close(entry), entry.listing && this.#list(entry)]);
    return this.#all;
  }

  async #close({ name, targets, verdict, note, author }) {
    const cases = targets.map(({ id, revision, review }) => ({ id, revision, review }));
    const fail = (failed, subject, reason) => {
      failed.forEach((target) => this.#entered.delete(target));
      const text = `Could not save the verdict for ${subject}: ${reason}`;
      this.messages.push({ id: failed.length === 1 && failed[0].id, tone: "danger", text });
    };
    try {
      const response = await postKeepalive(apiPath("cases", "verdicts"), { cases, verdict, note, author });
      const { results } = await parseJson(response);
      for (const [index, { id, error, pending }] of results.entries()) {
        const target = targets[index];
        if (error) fail([target], nameOf(target), error);
        else if (pending > 0 && !target.review) {
          const text = `${nameOf(target)} stays open, because ${plural(pending, "review")} arrived later.`;
          this.messages.push({ id, tone: "warning", text });
        }
      }
    } catch (failure) {
      fail(targets, name, failure.message);
    }
    this.completed += 1;
    this.onChange();
  }

  async #list({ listing: { list, ...entry }, author }) {
    await postKeepalive(apiPath("lists", list), { put: [{ ...entry, author }] }).catch(({ message }) => {
      this.messages.push({ tone: "danger", text: `Could not add ${entry.entry} to ${list}: ${message}` });
      this.onChange();
    });
  }
}

export const verdicts = new Verdicts();

/** Renders the calling page whenever the verdicts change. Messages that arrive later go to `onOrphaned`. */
export function useVerdicts(onOrphaned) {
  const [, render] = useState();
  useLayoutEffect(() => {
    verdicts.onChange = () => render({});
    return () => {
      let shown = verdicts.messages.length;
      verdicts.onChange = () => {
        if (verdicts.messages.length > shown) onOrphaned(verdicts.messages[shown]);
        shown = verdicts.messages.length;
      };
    };
  }, []);
}

addEventListener("pagehide", () => verdicts.send());
