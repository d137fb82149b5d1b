// The review queue: who waits and until when, and beside it the one that is open. Opening one takes it, and
// gives back the one before; a verdict opens the next.

import { address, casework, fullName, policyPath } from "./casework.js";
import { h } from "./dom.js";
import { clock, count, plural, span } from "./format.js";
import { Poll, ask, get, post } from "./http.js";
import { appeals } from "./ledgers.js";
import * as links from "./links.js";
import { listing, listingFields } from "./lists.js";
import { loading, notice, section } from "./parts.js";
import { caseOf, dueIn, fraudLabel, isOf, nameOf, readCase } from "./review_case.js";
import { PAGE, noQueue, queueChoice, queueOf, results } from "./review_results.js";
import { noteOf, verdicts } from "./review_verdict.js";
import { userName } from "./session.js";
import { author, dialog, field } from "./work_dialog.js";
import { WorkPage, button, choice, command, joined, money, refusal, tabs } from "./work_page.js";

/** Reading a queue holds up all partitions for a moment, so it is done less often than once a second. */
const FRESH_MS = 2500;
const SOON_MS = 10 * 60_000;

const SHOWS = [
  ["", "all"],
  ["free", "free"],
  ["mine", "mine"],
];
const ORDERS = [
  ["", "deadline"],
  ["money", "money at risk"],
];

/** What outlasts a change of the address while somebody works through a queue. */
let shift = null;

export function review(element, url, open) {
  const [part, queue] = [links.idOf(url), url.searchParams.get("queue")];
  const views = () =>
    tabs("Review", [
      ["Queue", address(["review"], { queue }), part !== "decided" && part !== "appeals"],
      ["Decided", address(["review", "decided"], { queue }), part === "decided"],
      ["Appeals", address(["review", "appeals"]), part === "appeals"],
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

  /** What the address asks for: `queue`, `show`, `by`, `after`, and the `id` of the review that is open. */
  #wanted;

  /** That review once it is read, or why it is not. */
  #opened = null;
  #failure = null;
  #stopOpening = null;

  constructor(element, url, open, views) {
    [this.#open, this.#views, this.#wanted] = [open, views, Object.fromEntries(url.searchParams)];
    const key = JSON.stringify([userName(), this.#wanted.queue, this.#wanted.after]);
    if (shift?.key !== key)
      shift = { key, reviews: null, readAt: 0, changes: 0, notes: new Map(), skipped: new Set() };
    this.#page = new WorkPage(element, "Review", () => this.#view(), this.#actions());
    // A key that is held down must not decide one review after the other.
    const ignoreRepeat = (event) =>
      event.repeat &&
      /^[gfbst\d]$/.test(event.key) &&
      !event.target.closest("input, textarea") &&
      event.preventDefault();
    document.addEventListener("keydown", ignoreRepeat, { capture: true, signal: this.#page.signal });
    verdicts.answered = (id) => {
      if (shift?.reviews && !verdicts.refused.some(({ review }) => review.id === id)) {
        shift.reviews = shift.reviews.filter((review) => review.id !== id);
      }
      this.#changed();
    };
    if (shift.reviews) this.#hasRead(null);
    this.#poll = new Poll(
      () => this.#read(),
      (failure) => this.#hasRead(failure),
    );
  }

  stop = () => {
    this.#poll.stop();
    this.#stopOpening?.();
    this.#page.stop();
    verdicts.answered = () => {};
    if (location.pathname === this.#path) return;
    // Nobody sees the way to undo it any more.
    verdicts.send();
    shift.reviews = null;
  };

  async #read() {
    const { changes } = shift;
    if (shift.reviews && shift.isFresh && Date.now() - shift.readAt < FRESH_MS) return;
    const declared = await casework();
    const queue = queueOf(declared, this.#wanted.queue);
    const read = async (state, after) =>
      queue ? (await get(policyPath(queue, "reviews"), { state, after })).reviews : [];
    const [free, taken] = await Promise.all([read("open", this.#wanted.after), read("claimed")]);
    // An answer from before one's own change would bring back what is gone.
    if (this.#page.signal.aborted || (shift.reviews && changes !== shift.changes)) return;
    const reviews = [...new Map([...free, ...taken].map((review) => [review.id, review])).values()];
    const next = free.length >= PAGE ? free.at(-1).at : null;
    Object.assign(shift, { declared, queue, reviews, next, readAt: Date.now(), isFresh: true });
  }

  #hasRead(failure) {
    this.#page.hasRead(failure, shift.readAt);
    if (shift.reviews && shift.queue && this.#wanted.id && !this.#stopOpening) this.#openCase();
  }

  #changed() {
    shift.changes += 1;
    shift.isFresh = false;
    this.#page.show();
  }

  /** Claims a review or gives it back, and has the queue say so at once. */
  async #set(id, state) {
    const {
      reviews: [changed],
    } = await post(policyPath(shift.queue, "reviews"), { id, state, reviewer: author() });
    shift.reviews &&= [...shift.reviews.filter((review) => review.id !== changed.id), changed];
    this.#changed();
    return changed;
  }

  /** Takes the review of the address. If it is somebody else's or closed, that is what is said of it. */
  async #take(id) {
    const before = shift.reviews?.find(
      (review) => review.id === shift.openId && review.reviewer === author(),
    );
    if (before && before.id !== id && !verdicts.has(before.id)) await this.#set(before.id, "open");
    if (verdicts.has(id)) return { refusal: "You have just decided this review" };
    try {
      const review = await this.#set(id, "claimed");
      shift.openId = id;
      return { review };
    } catch (failure) {
      if (failure.code !== "aborted") throw failure;
      const { reviews: taken } = await get(policyPath(shift.queue, "reviews"), { state: "claimed" });
      const review = taken.find((one) => one.id === id);
      return { review, other: review?.reviewer, refusal: failure.message };
    }
  }

  #openCase() {
    const read = async () => {
      const found = await readCase(shift.queue, this.#wanted.id, shift.declared);
      const mayTake = author() && !this.#page.signal.aborted;
      const { id } = found.decision;
      const taken = mayTake ? await this.#take(id) : {};
      // The verdict goes to the review that was taken, so that is the one to show.
      const isOther = taken.review && !isOf(taken.review, found.decision);
      const shown = isOther ? await readCase(shift.queue, id, shift.declared, taken.review) : found;
      return { ...shown, ...taken, note: shift.notes.get(id) };
    };
    const show = (opened, failure) => {
      [this.#opened, this.#failure] = [opened, failure];
      this.#page.show();
      if (!document.activeElement.closest("form, dialog"))
        document.getElementById("case-title")?.focus({ preventScroll: true });
    };
    this.#stopOpening?.();
    this.#stopOpening = ask(
      read,
      (opened) => show(opened, null),
      (failure) => show(null, failure),
    );
  }

  #address(more) {
    return address(["review"], { ...this.#wanted, ...more });
  }

  /** The reviews that pass the filter, in the chosen order. */
  #rows() {
    const passes = {
      free: ({ reviewer }) => !reviewer,
      mine: ({ reviewer }) => reviewer && reviewer === author(),
    };
    const byMoney = (a, b) => (this.#wanted.by === "money" ? b.money - a.money : 0);
    const isShown = (review) =>
      !Object.hasOwn(passes, this.#wanted.show) || passes[this.#wanted.show](review);
    return waiting()
      .filter(isShown)
      .sort((a, b) => byMoney(a, b) || a.due.localeCompare(b.due));
  }

  /** Opens the first one that nobody else has. What was put off comes last. */
  #next() {
    const isFree = ({ id, reviewer }) =>
      id !== this.#opened?.decision.id && (!reviewer || reviewer === author());
    const free = this.#rows().filter(isFree);
    this.#open(this.#address({ id: (free.find(({ id }) => !shift.skipped.has(id)) ?? free[0])?.id }));
  }

  #decide(verdict, reason, listing) {
    const { review, note } = this.#opened;
    verdicts.add({
      queue: shift.queue,
      review,
      reviewer: author(),
      verdict,
      note: noteOf(reason, note),
      listing,
    });
    this.#next();
  }

  #askName(then) {
    const text = "This node asks for no login. Others see this name on the reviews that you take.";
    dialog(this.#page, { title: "Who is reviewing?", text, submit: "Go on", act: async () => then() });
  }

  #actions() {
    const asking = (asksReason) => () => (this.#opened.asksReason = asksReason);
    return {
      name: () => this.#askName(() => this.#open(this.#address())),
      next: () => (author() ? this.#next() : this.#askName(() => this.#next())),
      ask: asking(true),
      back: asking(false),
      genuine: (reason) => this.#decide("genuine", reason),
      fraud: () => this.#decide(fraudLabel(shift.queue)),
      block: () =>
        dialog(
          this.#page,
          blocking(this.#opened, (body) => this.#decide(fraudLabel(shift.queue), null, body)),
        ),
      note: () =>
        dialog(
          this.#page,
          noting(this.#opened, () => this.#page.show()),
        ),
      undo: () => this.#open(this.#address({ id: verdicts.undo().review.id })),
      dismiss: () => (verdicts.refused = []),
      later: async () => {
        shift.skipped.add(this.#opened.review.id);
        await this.#set(this.#opened.review.id, "open");
        if (!this.#page.signal.aborted) this.#next();
      },
      seize: async () => {
        await this.#set(this.#opened.review.id, "open");
        this.#openCase();
      },
    };
  }

  #view() {
    const { declared, queue } = shift;
    if (!queue) return noQueue(declared, this.#wanted.queue, this.#views(), this.#page.messages());
    const asOf = h("p.as-of", `${fullName(queue)}, as of ${clock(shift.readAt)}`);
    return [
      h("div.title", h("h1", sentence(waiting(), shift.next, this.#wanted.after)), asOf),
      this.#views(),
      this.#page.messages(unsent()),
      h("div.beside.queue", { "data-key": "queue" }, this.#list(), h("div.pane", undoing(), this.#pane())),
    ];
  }

  #list() {
    const { show = "", by = "", id, after } = this.#wanted;
    const line = (review) => {
      const isOpen = review.id === (this.#opened?.decision.id ?? id);
      const { reviewer, decision } = review;
      const link = {
        href: this.#address({ id: review.id }),
        "data-row": true,
        "aria-current": isOpen && "true",
      };
      const isSoon = Date.parse(review.due) - Date.now() < SOON_MS;
      const who = reviewer && h("span.badge", reviewer === author() ? "yours" : `taken by ${reviewer}`);
      const content = [
        h("b", nameOf(review)),
        h("span.number", shift.queue.money && money(review.money)),
        h("span.quiet", decision?.reasons.join("; ") || decision?.rules.join(", ")),
        h("span.number", { class: isSoon ? "soon" : "quiet" }, dueIn(review)),
        who,
      ];
      return h("li", { "data-key": review.id }, h("a", link, joined(content.filter(Boolean), " ")));
    };
    const rows = this.#rows();
    return section(
      "waiting",
      "Waiting",
      h(
        "form.filters",
        { action: address(["review"]), "data-filters": true },
        queueChoice(shift.declared, shift.queue),
        // Another order keeps the review open, but another queue does not have it.
        shift.declared.queues.length === 1 && h("input", { type: "hidden", name: "id", value: id }),
        choice("Show", "show", SHOWS, show),
        shift.queue.money && choice("By", "by", ORDERS, by),
      ),
      rows.length > 0
        ? h("ol", rows.map(line))
        : h("p.empty", waiting().length > 0 ? `None is ${show}.` : "Nothing."),
      h(
        "p.buttons",
        after && h("a", { href: this.#address({ after: null, id: null }) }, "The oldest"),
        shift.next && h("a", { href: this.#address({ after: shift.next, id: null }) }, `The next ${PAGE}`),
      ),
    );
  }

  #pane() {
    if (this.#opened) return caseOf(shift.queue, this.#opened, author());
    if (this.#wanted.id) return notice(this.#failure, null) ?? loading();
    const take = { key: "t", isPrimary: true, command: command(["review", "claim", fullName(shift.queue)]) };
    const isFree = this.#rows().some(({ reviewer }) => !reviewer || reviewer === author());
    const terms = `What the rules hold for review comes here, and is due in ${span(shift.queue.within_s * 1000)}.`;
    return section(
      "idle",
      isFree ? "No review is open" : "Nothing to take",
      h("p.quiet", terms, isFree && " Opening one takes it, and others see by whom."),
      isFree && h("div.buttons", button("Take the first", "next", take)),
    );
  }
}

const waiting = () => shift.reviews.filter((review) => !verdicts.has(review.id));

function sentence(reviews, hasMore, after) {
  if (reviews.length === 0) return after ? "No later review waits." : "No review waits.";
  const left = reviews.map(({ due }) => Date.parse(due) - Date.now());
  const oldest = Date.now() - Math.min(...reviews.map(({ at }) => Date.parse(at)));
  const [late, soon] = [
    left.filter((ms) => ms <= 0).length,
    left.filter((ms) => ms > 0 && ms < SOON_MS).length,
  ];
  const parts = [
    `${hasMore || after ? "At least " : ""}${plural(reviews.length, "review waits", "reviews wait")}`,
    !after && `, the oldest for ${span(Math.max(oldest, 0))}`,
    late > 0 && `; ${plural(late, "is", "are")} overdue`,
    soon > 0 && `; ${plural(soon, "is", "are")} due within ${span(SOON_MS)}`,
  ];
  return `${parts.filter(Boolean).join("")}.`;
}

function undoing() {
  const { review, verdict, listing, sendsAt } = verdicts.waiting ?? {};
  const seconds = Math.max(Math.ceil((sendsAt - Date.now()) / 1000), 0);
  const content = review && [
    h(
      "span",
      { role: "status" },
      `${nameOf(review)}: ${verdict}`,
      listing && `, and ${listing.entry} goes on ${listing.list}`,
      ".",
    ),
    h("span.quiet", `It is sent in ${count(seconds)} s.`),
    button("Undo", "undo", { key: "u" }),
  ];
  return h("div.undo", { "data-key": "undo" }, content);
}

/** Verdicts that did not arrive are told until somebody has seen them: their reviews still wait. */
function unsent() {
  const one = ({ review, listing, isListing, failure }) => {
    const what = isListing
      ? `${listing.entry} was not put on ${listing.list}`
      : `The verdict on ${nameOf(review)} was not taken`;
    return refusal({ ...failure, message: `${what}: ${failure.message}` });
  };
  return verdicts.refused.length > 0 && [verdicts.refused.map(one), h("p", button("Dismiss", "dismiss"))];
}

function noting(opened, changed) {
  return {
    title: `A note on ${nameOf(opened.review)}`,
    text: "It is kept with your verdict.",
    fields: field("Note", "note", { value: opened.note, maxlength: 500 }),
    submit: "Keep",
    isSigned: false,
    act({ note }) {
      opened.note = note;
      shift.notes.set(opened.review.id, note);
      changed();
    },
  };
}

function blocking({ review, lists }, decide) {
  const options = lists.map(({ list, entry }, place) => [place, `${entry} on ${list}`]);
  return {
    title: `${nameOf(review)} is fraud`,
    text: "Besides the verdict, one of its values goes on a list. Choose a list that the rules refuse by.",
    fields: [choice("Put", "place", options), listingFields()],
    submit: "Fraud, and block",
    isSigned: false,
    command: ({ place, lasts, reason }) =>
      command(["list", lists[place].list, lists[place].entry], { for: lasts, reason }),
    act(values) {
      const { list, entry } = lists[values.place];
      decide({
        list,
        entry,
        body: listing([entry], { ...values, reason: values.reason ?? `fraud in ${nameOf(review)}` }),
      });
    },
  };
}
