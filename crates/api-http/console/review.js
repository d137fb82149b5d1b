// The review page: the queue of pending reviews next to the selected one. Opening a review claims it and
// releases the previous one. Entering a verdict opens the next.

import { casework, consoleUrl, fullName, policyPath } from "./casework.js";
import { loading, notice, section } from "./components.js";
import { author, dialog, field } from "./dialog.js";
import { h } from "./dom.js";
import { clock, count, formatDuration, plural } from "./format.js";
import { Poll, get, loadWithRetry, post } from "./http.js";
import { appeals } from "./ledgers.js";
import * as links from "./links.js";
import { listing, listingFields } from "./lists.js";
import {
  PageController,
  actionError,
  button,
  command,
  dropdown,
  joined,
  money,
  tabs,
} from "./page_controller.js";
import { belongsTo, dueIn, fraudLabel, nameOf, readCase, reviewPane } from "./review_case.js";
import { PAGE_SIZE, noQueue, queueChoice, queueOf, results } from "./review_results.js";
import { noteOf, verdicts } from "./review_verdict.js";
import { userName } from "./session.js";

/** Refresh interval. Reading a queue briefly blocks all partitions, so it is not done on every poll. */
const REFRESH_MS = 2500;
const SOON_MS = 10 * 60_000;

const FILTERS = [
  ["", "all"],
  ["free", "unclaimed"],
  ["mine", "mine"],
];
const ORDERS = [
  ["", "deadline"],
  ["money", "amount at risk"],
];

/** Queue state that survives navigation from one review to the next. */
let queueState = null;

export function review(element, url, open) {
  const [part, queue] = [links.idOf(url), url.searchParams.get("queue")];
  const views = () =>
    tabs("Review", [
      ["Queue", consoleUrl(["review"], { queue }), part !== "decided" && part !== "appeals"],
      ["Completed", consoleUrl(["review", "decided"], { queue }), part === "decided"],
      ["Appeals", consoleUrl(["review", "appeals"]), part === "appeals"],
    ]);
  if (part === "appeals") return appeals(element, views);
  if (part === "decided") return results(element, url, views);
  return new QueuePage(element, url, open, views).stop;
}

class QueuePage {
  #page;
  #poll;
  #open;
  #views;
  #path = location.pathname;

  /** URL parameters: `queue`, `show`, `by`, `after`, and the `id` of the selected review. */
  #params;

  /** The selected review, once loaded. */
  #opened = null;
  #failure = null;
  #stopOpening = null;

  constructor(element, url, open, views) {
    [this.#open, this.#views, this.#params] = [open, views, Object.fromEntries(url.searchParams)];
    const key = JSON.stringify([userName(), this.#params.queue, this.#params.after]);
    if (queueState?.key !== key)
      queueState = { key, reviews: null, readAt: 0, changes: 0, notes: new Map(), skipped: new Set() };
    this.#page = new PageController(element, "Review", () => this.#view(), this.#actions());
    // Ignore auto-repeat, so that holding a key down cannot close several reviews.
    const ignoreRepeat = (event) =>
      event.repeat &&
      /^[gfbst\d]$/.test(event.key) &&
      !event.target.closest("input, textarea") &&
      event.preventDefault();
    document.addEventListener("keydown", ignoreRepeat, { capture: true, signal: this.#page.signal });
    verdicts.onResponse = (id) => {
      if (queueState?.reviews && !verdicts.failed.some(({ review }) => review.id === id)) {
        queueState.reviews = queueState.reviews.filter((review) => review.id !== id);
      }
      this.#changed();
    };
    if (queueState.reviews) this.#onLoaded(null);
    this.#poll = new Poll(
      () => this.#read(),
      (failure) => this.#onLoaded(failure),
    );
  }

  stop = () => {
    this.#poll.stop();
    this.#stopOpening?.();
    this.#page.stop();
    verdicts.onResponse = () => {};
    if (location.pathname === this.#path) return;
    // The undo button is no longer visible, so send the pending verdict now.
    verdicts.send();
    queueState.reviews = null;
  };

  async #read() {
    const { changes } = queueState;
    if (queueState.reviews && queueState.isFresh && Date.now() - queueState.readAt < REFRESH_MS) return;
    const declared = await casework();
    const queue = queueOf(declared, this.#params.queue);
    const read = async (state, after) =>
      queue ? (await get(policyPath(queue, "reviews"), { state, after })).reviews : [];
    const [free, taken] = await Promise.all([read("open", this.#params.after), read("claimed")]);
    // Discard a response that predates a local change, because it would restore stale rows.
    if (this.#page.signal.aborted || (queueState.reviews && changes !== queueState.changes)) return;
    const reviews = [...new Map([...free, ...taken].map((review) => [review.id, review])).values()];
    const next = free.length >= PAGE_SIZE ? free.at(-1).at : null;
    Object.assign(queueState, { declared, queue, reviews, next, readAt: Date.now(), isFresh: true });
  }

  #onLoaded(failure) {
    this.#page.onLoaded(failure, queueState.readAt);
    if (queueState.reviews && queueState.queue && this.#params.id && !this.#stopOpening) this.#openCase();
  }

  #changed() {
    queueState.changes += 1;
    queueState.isFresh = false;
    this.#page.show();
  }

  /** Claims or releases a review and updates the local queue immediately. */
  async #set(id, state) {
    const {
      reviews: [updated],
    } = await post(policyPath(queueState.queue, "reviews"), { id, state, reviewer: author() });
    queueState.reviews &&= [...queueState.reviews.filter((review) => review.id !== updated.id), updated];
    this.#changed();
    return updated;
  }

  /** Releases the previous review and claims this one. Returns `claimError` if it is taken or closed. */
  async #claim(id) {
    const before = queueState.reviews?.find(
      (review) => review.id === queueState.openId && review.reviewer === author(),
    );
    if (before && before.id !== id && !verdicts.has(before.id)) await this.#set(before.id, "open");
    if (verdicts.has(id)) return { claimError: "You have already entered a verdict for this review" };
    try {
      const review = await this.#set(id, "claimed");
      queueState.openId = id;
      return { review };
    } catch (failure) {
      if (failure.code !== "aborted") throw failure;
      const { reviews: taken } = await get(policyPath(queueState.queue, "reviews"), { state: "claimed" });
      const review = taken.find((item) => item.id === id);
      return { review, claimedBy: review?.reviewer, claimError: failure.message };
    }
  }

  #openCase() {
    const read = async () => {
      const found = await readCase(queueState.queue, this.#params.id, queueState.declared);
      const mayTake = author() && !this.#page.signal.aborted;
      const { id } = found.decision;
      const taken = mayTake ? await this.#claim(id) : {};
      // Reviews can share an ID. Show the one that was claimed, because the verdict applies to it.
      const isOther = taken.review && !belongsTo(taken.review, found.decision);
      const visible = isOther
        ? await readCase(queueState.queue, id, queueState.declared, taken.review)
        : found;
      return { ...visible, ...taken, note: queueState.notes.get(id) };
    };
    const show = (opened, failure) => {
      [this.#opened, this.#failure] = [opened, failure];
      this.#page.show();
      if (!document.activeElement.closest("form, dialog"))
        document.getElementById("case-title")?.focus({ preventScroll: true });
    };
    this.#stopOpening?.();
    this.#stopOpening = loadWithRetry(
      read,
      (opened) => show(opened, null),
      (failure) => show(null, failure),
    );
  }

  #address(more) {
    return consoleUrl(["review"], { ...this.#params, ...more });
  }

  /** Returns the reviews that match the filter, in the selected order. */
  #rows() {
    const filters = {
      free: ({ reviewer }) => !reviewer,
      mine: ({ reviewer }) => reviewer && reviewer === author(),
    };
    const byMoney = (a, b) => (this.#params.by === "money" ? b.money - a.money : 0);
    const isShown = (review) =>
      !Object.hasOwn(filters, this.#params.show) || filters[this.#params.show](review);
    return waiting()
      .filter(isShown)
      .sort((a, b) => byMoney(a, b) || a.due.localeCompare(b.due));
  }

  /** Opens the first review that no other reviewer has claimed. Skipped reviews come last. */
  #next() {
    const isFree = ({ id, reviewer }) =>
      id !== this.#opened?.decision.id && (!reviewer || reviewer === author());
    const free = this.#rows().filter(isFree);
    this.#open(this.#address({ id: (free.find(({ id }) => !queueState.skipped.has(id)) ?? free[0])?.id }));
  }

  #decide(verdict, reason, listing) {
    const { review, note } = this.#opened;
    verdicts.add({
      queue: queueState.queue,
      review,
      reviewer: author(),
      verdict,
      note: noteOf(reason, note),
      listing,
    });
    this.#next();
  }

  #askName(then) {
    const text = "Authentication is disabled on this node. This name is shown on the reviews that you claim.";
    dialog(this.#page, { title: "Reviewer name", text, submit: "Continue", onSubmit: async () => then() });
  }

  #actions() {
    const setReasonPrompt = (asksReason) => () => (this.#opened.asksReason = asksReason);
    return {
      name: () => this.#askName(() => this.#open(this.#address())),
      next: () => (author() ? this.#next() : this.#askName(() => this.#next())),
      ask: setReasonPrompt(true),
      back: setReasonPrompt(false),
      genuine: (reason) => this.#decide("genuine", reason),
      fraud: () => this.#decide(fraudLabel(queueState.queue)),
      block: () =>
        dialog(
          this.#page,
          blockDialog(this.#opened, (body) => this.#decide(fraudLabel(queueState.queue), null, body)),
        ),
      note: () =>
        dialog(
          this.#page,
          noteDialog(this.#opened, () => this.#page.show()),
        ),
      undo: () => this.#open(this.#address({ id: verdicts.undo().review.id })),
      dismiss: () => (verdicts.failed = []),
      later: async () => {
        queueState.skipped.add(this.#opened.review.id);
        await this.#set(this.#opened.review.id, "open");
        if (!this.#page.signal.aborted) this.#next();
      },
      takeOver: async () => {
        await this.#set(this.#opened.review.id, "open");
        this.#openCase();
      },
    };
  }

  #view() {
    const { declared, queue } = queueState;
    if (!queue) return noQueue(declared, this.#params.queue, this.#views(), this.#page.messages());
    const asOf = h("p.as-of", `${fullName(queue)}, as of ${clock(queueState.readAt)}`);
    return [
      h("div.title", h("h1", headline(waiting(), queueState.next, this.#params.after)), asOf),
      this.#views(),
      this.#page.messages(failedVerdicts()),
      h("div.split.queue", { "data-key": "queue" }, this.#list(), h("div.pane", undoBar(), this.#pane())),
    ];
  }

  #list() {
    const { show = "", by = "", id, after } = this.#params;
    const line = (review) => {
      const isOpen = review.id === (this.#opened?.decision.id ?? id);
      const { reviewer, decision } = review;
      const link = {
        href: this.#address({ id: review.id }),
        "data-row": true,
        "aria-current": isOpen && "true",
      };
      const isSoon = Date.parse(review.due) - Date.now() < SOON_MS;
      const assignee =
        reviewer && h("span.badge", reviewer === author() ? "yours" : `claimed by ${reviewer}`);
      const content = [
        h("b", nameOf(review)),
        h("span.number", queueState.queue.money && money(review.money)),
        h("span.quiet", decision?.reasons.join("; ") || decision?.rules.join(", ")),
        h("span.number", { class: isSoon ? "soon" : "quiet" }, dueIn(review)),
        assignee,
      ];
      return h("li", { "data-key": review.id }, h("a", link, joined(content.filter(Boolean), " ")));
    };
    const rows = this.#rows();
    return section(
      "waiting",
      "Pending",
      h(
        "form.filters",
        { action: consoleUrl(["review"]), "data-filters": true },
        queueChoice(queueState.declared, queueState.queue),
        // Keep the selected review when a filter changes, unless the form can also switch queues.
        queueState.declared.queues.length === 1 && h("input", { type: "hidden", name: "id", value: id }),
        dropdown("Show", "show", FILTERS, show),
        queueState.queue.money && dropdown("Sort by", "by", ORDERS, by),
      ),
      rows.length > 0
        ? h("ol", rows.map(line))
        : h("p.empty", waiting().length > 0 ? "No reviews match this filter." : "The queue is empty."),
      h(
        "p.buttons",
        after && h("a", { href: this.#address({ after: null, id: null }) }, "First page"),
        queueState.next &&
          h("a", { href: this.#address({ after: queueState.next, id: null }) }, `Next ${PAGE_SIZE}`),
      ),
    );
  }

  #pane() {
    if (this.#opened) return reviewPane(queueState.queue, this.#opened, author());
    if (this.#params.id) return notice(this.#failure, null) ?? loading();
    const claim = {
      key: "t",
      isPrimary: true,
      command: command(["review", "claim", fullName(queueState.queue)]),
    };
    const isFree = this.#rows().some(({ reviewer }) => !reviewer || reviewer === author());
    const terms = `Events held for review appear here and are due within ${formatDuration(queueState.queue.within_s * 1000)}.`;
    return section(
      "idle",
      isFree ? "No review selected" : "No reviews to claim",
      h("p.quiet", terms, isFree && " Opening a review assigns it to you."),
      isFree && h("div.buttons", button("Claim next", "next", claim)),
    );
  }
}

const waiting = () => queueState.reviews.filter((review) => !verdicts.has(review.id));

function headline(reviews, hasMore, after) {
  if (reviews.length === 0) return after ? "No more pending reviews" : "No pending reviews";
  const left = reviews.map(({ due }) => Date.parse(due) - Date.now());
  const oldest = Date.now() - Math.min(...reviews.map(({ at }) => Date.parse(at)));
  const [late, soon] = [
    left.filter((ms) => ms <= 0).length,
    left.filter((ms) => ms > 0 && ms < SOON_MS).length,
  ];
  const parts = [
    `${hasMore || after ? "At least " : ""}${plural(reviews.length, "pending review")}`,
    !after && `, oldest waiting ${formatDuration(Math.max(oldest, 0))}`,
    late > 0 && `, ${count(late)} overdue`,
    soon > 0 && `, ${count(soon)} due within ${formatDuration(SOON_MS)}`,
  ];
  return parts.filter(Boolean).join("");
}

function undoBar() {
  const { review, verdict, listing, sendsAt } = verdicts.waiting ?? {};
  const seconds = Math.max(Math.ceil((sendsAt - Date.now()) / 1000), 0);
  const content = review && [
    h(
      "span",
      { role: "status" },
      `${nameOf(review)}: ${verdict}`,
      listing && `; ${listing.entry} will be added to ${listing.list}`,
      ".",
    ),
    h("span.quiet", `Submitting in ${count(seconds)} s.`),
    button("Undo", "undo", { key: "u" }),
  ];
  return h("div.undo", { "data-key": "undo" }, content);
}

/** Renders failed verdicts until the user dismisses them, because those reviews are still pending. */
function failedVerdicts() {
  const item = ({ review, listing, isListing, failure }) => {
    const message = isListing
      ? `Could not add ${listing.entry} to ${listing.list}`
      : `Could not save the verdict for ${nameOf(review)}`;
    return actionError({ ...failure, message: `${message}: ${failure.message}` });
  };
  return verdicts.failed.length > 0 && [verdicts.failed.map(item), h("p", button("Dismiss", "dismiss"))];
}

function noteDialog(opened, onChanged) {
  return {
    title: `Add a note to ${nameOf(opened.review)}`,
    text: "The note is saved with your verdict.",
    fields: field("Note", "note", { value: opened.note, maxlength: 500 }),
    submit: "Save",
    needsAuthor: false,
    onSubmit({ note }) {
      opened.note = note;
      queueState.notes.set(opened.review.id, note);
      onChanged();
    },
  };
}

function blockDialog({ review, lists }, decide) {
  const options = lists.map(({ list, entry }, index) => [index, `${entry} to ${list}`]);
  return {
    title: `Mark ${nameOf(review)} as fraud`,
    text: "Also adds a value from this event to a list. Choose a list that your rules use as a blocklist.",
    fields: [dropdown("Add", "index", options), listingFields()],
    submit: "Mark as fraud and block",
    needsAuthor: false,
    command: ({ index, lasts, reason }) =>
      command(["edit-list", lists[index].list, lists[index].entry], { for: lasts, reason }),
    onSubmit(values) {
      const { list, entry } = lists[values.index];
      decide({
        list,
        entry,
        body: listing([entry], { ...values, reason: values.reason ?? `fraud in ${nameOf(review)}` }),
      });
    },
  };
}
