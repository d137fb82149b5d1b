// The controller and widgets for interactive pages. The controller handles loading and error states,
// dispatches button actions and shows their results.

import { LOADING_AFTER_MS, loading, notice } from "./components.js";
import { h, patch } from "./dom.js";
import { count } from "./format.js";
import { Failure, Poll, loadWithRetry } from "./http.js";

/** Result of the user's last action. It is shown until the URL changes. */
let outcome = null;

export class PageController {
  #element;
  #title;
  #view;
  #isReady = false;
  #stopReading = () => {};
  #controller = new AbortController();
  #loadingTimer = setTimeout(() => this.show(), LOADING_AFTER_MS);

  /** The error from the last read, if it failed. */
  failure = null;
  readAt = null;

  /**
   * Creates a page that shows `title` while loading, and `view()` afterwards. Clicking a `button` calls the
   * named function in `actions` with the button's `data-value`.
   */
  constructor(element, title, view, actions = {}) {
    [this.#element, this.#title, this.#view] = [element, title, view];
    if (outcome?.address !== location.href) outcome = null;
    this.on("click", ({ target }) => {
      const { action, value } = target.closest("[data-action]")?.dataset ?? {};
      if (action) this.attempt(() => actions[action](value));
    });
  }

  /** A signal that is aborted when the user leaves the page. */
  get signal() {
    return this.#controller.signal;
  }

  on(type, handle) {
    this.#element.addEventListener(type, (event) => this.#isReady && handle(event), { signal: this.signal });
  }

  /** Loads data with retries, canceling any previous load. */
  read(read, onResponse) {
    if (this.signal.aborted) return;
    this.#stopReading();
    const onLoaded = (response) => {
      onResponse(response);
      this.onLoaded(null);
    };
    this.#stopReading = loadWithRetry(read, onLoaded, (failure) => this.onLoaded(failure));
  }

  /** Reloads data every second until the user leaves the page. */
  poll(read, onResponse) {
    const poll = new Poll(
      async () => onResponse(await read()),
      (failure) => this.onLoaded(failure),
    );
    this.signal.addEventListener("abort", () => poll.stop());
  }

  onLoaded(failure, at = Date.now()) {
    this.failure = failure;
    if (!failure) [this.#isReady, this.readAt] = [true, at];
    this.show();
  }

  show() {
    if (this.signal.aborted) return;
    clearTimeout(this.#loadingTimer);
    if (this.#isReady) patch(this.#element, this.#view());
    else patch(this.#element, h("h1", this.#title), notice(this.failure, null) ?? loading());
  }

  /** Runs a user action and shows the error if it fails. */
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

  notify(text) {
    outcome = { address: location.href, text };
    this.show();
  }

  /** Renders the message area. It is always present, so that new messages do not disturb focus below it. */
  messages(...more) {
    const success = outcome?.text && h("p.notice.done", outcome.text);
    const feedback = h("div", { "aria-live": "polite" }, success, actionError(outcome?.failure));
    return h("div.messages", { "data-key": "messages" }, feedback, notice(this.failure, this.readAt), more);
  }

  stop = () => {
    clearTimeout(this.#loadingTimer);
    this.#stopReading();
    this.#controller.abort();
  };
}

/** Renders a failed action. Unlike reads, actions are not retried automatically. */
export function actionError(failure) {
  if (!failure) return null;
  const advice = {
    busy: "The server is busy, and nothing was changed. Try again in a moment.",
    unreachable: "The change may have been applied. Check before you try again.",
    forbidden: "Ask an administrator for access.",
  };
  const next = advice[failure.code === "outcome_unknown" ? "unreachable" : failure.kind];
  return h("p.notice.error", { role: "alert" }, h("strong", `${failure.message}.`), next && ` ${next}`);
}

export const quote = (word) => (/^[\w.,:/@=+-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`);

/** Builds a command line: `command(["shadow", "a"], { end: true })` is `tollgate rules shadow a --end`. */
export function command(words, options = {}) {
  const provided = Object.entries(options).filter(([, value]) => value);
  const flags = provided.flatMap(([name, value]) => (value === true ? [`--${name}`] : [`--${name}`, value]));
  return ["tollgate", "rules", ...words, ...flags].map(String).map(quote).join(" ");
}

export const commandLine = (text) => h("p.shell", h("code", text));

/** Renders a button for a `PageController` action. Its CLI command is shown on hover or focus. */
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

/** Renders a tab bar from `[label, href, isCurrent]` entries. */
export function tabs(name, all) {
  const tab = ([label, href, isCurrent]) => h("a", { href, "aria-current": isCurrent && "true" }, label);
  return h("nav.views", { "aria-label": name, "data-key": name }, all.map(tab));
}

/** Renders a labeled dropdown from `[value, label]` options. */
export function dropdown(label, name, options, chosen) {
  const option = ([value, text]) => h("option", { value, selected: value === chosen }, text);
  return h("label", h("span", label), " ", h("select", { name }, options.map(option)));
}

/** Renders a progress bar from a job's latest progress update. */
export function progress({ progress: phase = "starting", done, of } = {}) {
  const stage = phase === "judging" ? "evaluating" : phase;
  const bar = h("progress", { max: of, value: of ? done : null, "aria-label": stage });
  return h(
    "p.job-progress",
    bar,
    ` ${stage}`,
    done > 0 && [`: ${count(done)}`, of > 0 && ` of ${count(of)}`],
  );
}

/** Renders a horizontally scrollable table. A `>` before a column name aligns the header to the right. */
export function wideTable(name, columns, rows) {
  const head = (column) =>
    h("th", { scope: "col", class: column[0] === ">" && "number" }, column.replace(">", ""));
  const table = h("table", h("thead", h("tr", columns.map(head))), h("tbody", rows));
  return h("div.wide", { role: "group", "aria-label": name, tabindex: 0 }, table);
}

const MONEY = new Intl.NumberFormat("en", { maximumFractionDigits: 2 });
export const money = (amount) => (amount === null || amount === undefined ? "–" : MONEY.format(amount));

/** Returns the items with a separator between each pair. */
export const joined = (all, separator = ", ") => all.flatMap((item, index) => [index > 0 && separator, item]);
