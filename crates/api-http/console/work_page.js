// What the pages share on which people change something: reading with all its states, buttons that show
// their command, and a word on what came of them. It never knows: what a page is about.

import { h, patch } from "./dom.js";
import { count } from "./format.js";
import { Failure, Poll, ask } from "./http.js";
import { LOADING_AFTER_MS, loading, notice } from "./parts.js";

/** What came of the last thing that somebody did. It stays as long as the address does. */
let outcome = null;

export class WorkPage {
  #element;
  #title;
  #view;
  #isReady = false;
  #stopReading = () => {};
  #end = new AbortController();
  #waiting = setTimeout(() => this.show(), LOADING_AFTER_MS);

  /** Why the last reading failed, and when the last good one was. */
  failure = null;
  readAt = null;

  /**
   * `view()` gives the content once there is something to show; until then the page has `title`. A button
   * made by `button` calls the one of `actions` that it names, with its `data-value`.
   */
  constructor(element, title, view, actions = {}) {
    [this.#element, this.#title, this.#view] = [element, title, view];
    if (outcome?.address !== location.href) outcome = null;
    this.on("click", ({ target }) => {
      const { action, value } = target.closest("[data-action]")?.dataset ?? {};
      if (action) this.attempt(() => actions[action](value));
    });
  }

  /** It is aborted when the page is left. */
  get signal() {
    return this.#end.signal;
  }

  on(type, handle) {
    this.#element.addEventListener(type, (event) => this.#isReady && handle(event), { signal: this.signal });
  }

  /** Reads until there is an answer, in the place of whatever was being read. */
  read(read, answered) {
    if (this.signal.aborted) return;
    this.#stopReading();
    const hasRead = (answer) => {
      answered(answer);
      this.hasRead(null);
    };
    this.#stopReading = ask(read, hasRead, (failure) => this.hasRead(failure));
  }

  /** Reads every second, until the page is left. */
  poll(read, answered) {
    const poll = new Poll(
      async () => answered(await read()),
      (failure) => this.hasRead(failure),
    );
    this.signal.addEventListener("abort", () => poll.stop());
  }

  hasRead(failure, at = Date.now()) {
    this.failure = failure;
    if (!failure) [this.#isReady, this.readAt] = [true, at];
    this.show();
  }

  show() {
    if (this.signal.aborted) return;
    clearTimeout(this.#waiting);
    if (this.#isReady) patch(this.#element, this.#view());
    else patch(this.#element, h("h1", this.#title), notice(this.failure, null) ?? loading());
  }

  /** Does what somebody asked for, and tells them if it fails. */
  async attempt(work) {
    outcome = null;
    try {
      await work();
    } catch (failure) {
      if (!(failure instanceof Failure)) throw failure;
      outcome = { address: location.href, failure };
    }
    this.show();
  }

  say(text) {
    outcome = { address: location.href, text };
    this.show();
  }

  /** The place for all that comes and goes. It is always there, so that what follows keeps the keyboard. */
  messages(...more) {
    const said = outcome?.text && h("p.notice.done", outcome.text);
    const news = h("div", { "aria-live": "polite" }, said, refusal(outcome?.failure));
    return h("div.messages", { "data-key": "messages" }, news, notice(this.failure, this.readAt), more);
  }

  stop = () => {
    clearTimeout(this.#waiting);
    this.#stopReading();
    this.#end.abort();
  };
}

/** Why something was not done. Unlike a reading, it is not tried again by itself. */
export function refusal(failure) {
  if (!failure) return null;
  const advice = {
    busy: "The server is busy, and nothing was changed. Try again in a moment.",
    lost: "Whether it was done is not known: look before you try again.",
    forbidden: "An administrator can give you a role that allows it.",
  };
  const next = advice[failure.code === "outcome_unknown" ? "lost" : failure.kind];
  return h("p.notice.lost", { role: "alert" }, h("strong", `${failure.message}.`), next && ` ${next}`);
}

export const quote = (word) => (/^[\w.,:/@=+-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`);

/** `command(["list", name], { for: "7d", remove: true })` is `tollgate rules list NAME --for 7d --remove`. */
export function command(words, options = {}) {
  const given = Object.entries(options).filter(([, value]) => value);
  const flags = given.flatMap(([name, value]) => (value === true ? [`--${name}`] : [`--${name}`, value]));
  return ["tollgate", "rules", ...words, ...flags].map(String).map(quote).join(" ");
}

export const commandLine = (text) => h("p.shell", h("code", text));

/** A button of a `WorkPage`. Its command shows while the pointer or the keyboard is at it. */
export function button(label, action, { value, key, command, isPrimary, name, isDisabled } = {}) {
  const attributes = {
    type: "button",
    class: isPrimary && "primary",
    disabled: isDisabled,
    "data-action": action,
    "data-value": value,
    "data-shell": command,
    "aria-label": name,
    "aria-keyshortcuts": key,
  };
  return h(
    "button",
    attributes,
    label,
    key && h("kbd", { "aria-hidden": "true" }, key.replace("Escape", "Esc")),
  );
}

/** Links between the views of a page; each is `[label, address, isHere]`. */
export function tabs(name, all) {
  const tab = ([label, href, isHere]) => h("a", { href, "aria-current": isHere && "true" }, label);
  return h("nav.views", { "aria-label": name, "data-key": name }, all.map(tab));
}

/** A labelled choice among `[value, label]`. */
export function choice(label, name, options, chosen) {
  const option = ([value, text]) => h("option", { value, selected: value === chosen }, text);
  return h("label", h("span", label), " ", h("select", { name }, options.map(option)));
}

/** How far a job is, by its last line of news. */
export function progress({ progress: what = "beginning", done, of } = {}) {
  const bar = h("progress", { max: of, value: of ? done : null, "aria-label": what });
  return h("p.headway", bar, ` ${what}`, done > 0 && [`: ${count(done)}`, of > 0 && ` of ${count(of)}`]);
}

/** A table that may be wider than its place. Columns whose names begin with `>` hold numbers. */
export function wideTable(name, columns, rows) {
  const head = (column) =>
    h("th", { scope: "col", class: column[0] === ">" && "number" }, column.replace(">", ""));
  const table = h("table", h("thead", h("tr", columns.map(head))), h("tbody", rows));
  return h("div.wide", { role: "group", "aria-label": name, tabindex: 0 }, table);
}

const MONEY = new Intl.NumberFormat("en", { maximumFractionDigits: 2 });
export const money = (amount) => (amount === null || amount === undefined ? "–" : MONEY.format(amount));

/** Elements with a separator between them. */
export const joined = (all, separator = ", ") => all.flatMap((one, place) => [place > 0 && separator, one]);
