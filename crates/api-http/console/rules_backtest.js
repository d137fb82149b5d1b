// The backtest panel, and the tables that compare backtest or shadow results with the actual decisions.

import { fromNow, packPath, runJob } from "./casework.js";
import { section } from "./components.js";
import { h } from "./dom.js";
import { count, number, percent, plural, time } from "./format.js";
import { Failure } from "./http.js";
import * as links from "./links.js";
import { badge } from "./outcomes.js";
import {
  actionError,
  button,
  command,
  commandLine,
  dropdown,
  joined,
  money,
  progress,
  wideTable,
} from "./page_controller.js";

export const PERIODS = [
  ["1d", "last 24 hours"],
  ["7d", "last 7 days"],
  ["30d", "last 30 days"],
  ["all", "full history"],
];

export const sinceOption = (duration) => ({ since: duration !== "all" && `${duration} ago` });

/** A view's backtest. It continues when the user switches files and is canceled when they leave the view. */
export class Backtest {
  #controller = null;
  #update;
  #failure = null;
  #duration = "7d";

  /** The last completed run: `{ ruleset, duration, response }`. */
  result = null;

  /** Re-renders the attached page. */
  show = () => {};

  /** Attaches the panel to a page, which must handle the `backtest` and `stopBacktest` actions. */
  attach(page) {
    const path = location.pathname;
    this.show = () => page.show();
    page.signal.addEventListener("abort", () => location.pathname === path || this.stop());
    page.on("change", ({ target }) => {
      if (target.name === "period") this.#duration = target.value;
      page.show();
    });
  }

  stop() {
    this.#controller?.abort();
    this.#controller = null;
  }

  async run(pack, { ruleset, files }) {
    this.stop();
    const [controller, duration] = [(this.#controller = new AbortController()), this.#duration];
    const setProgress = (update) => {
      this.#update = update;
      this.show();
    };
    this.#failure = null;
    setProgress(undefined);
    document.querySelector(".backtest")?.scrollIntoView({ block: "nearest" });
    try {
      const response = await runJob(
        packPath(pack, "backtest"),
        { files, since: fromNow(`-${duration}`) },
        controller.signal,
        setProgress,
      );
      this.result = { ruleset, duration, response };
    } catch (failure) {
      if (!(failure instanceof Failure)) throw failure;
      if (!controller.signal.aborted) this.#failure = failure;
    }
    if (this.#controller === controller) this.#controller = null;
    this.show();
  }

  /**
   * Renders the panel. `ruleset` identifies the files on the page and is unset until they pass validation.
   */
  view(pack, ruleset) {
    const { result } = this;
    const periodLabel = result && PERIODS.find(([duration]) => duration === result.duration)[1];
    const policies = result?.response.policies.filter((policy) => policy.after.decisions > 0);
    const explanation = "Replays past events against these rules. Live decisions are not affected.";
    return section(
      "backtest",
      "Backtest",
      h(
        "div.buttons",
        dropdown("Period", "period", PERIODS, this.#duration),
        this.#controller
          ? button("Stop", "stopBacktest")
          : button("Run backtest", "backtest", { key: "b", isDisabled: !ruleset }),
        commandLine(command(["backtest", pack], sinceOption(this.#duration))),
      ),
      this.#controller && progress(this.#update),
      actionError(this.#failure && { message: this.#failure.message }),
      !result && !this.#controller && h("p.quiet", explanation),
      result && result.ruleset !== ruleset && h("p.notice", "The files have changed since this backtest."),
      h(
        "div.results",
        { "aria-live": "polite" },
        policies?.length === 0 && h("p.empty", `No decisions to replay in the ${periodLabel}.`),
        policies?.map((policy) =>
          comparison(policy, `${policy.policy}, ${periodLabel}`, policy.review_capacity),
        ),
      ),
    );
  }
}

export const share = (part) => (part === null ? "–" : percent(part));
export const examples = (all) =>
  joined(all.map(({ id, about }) => h("a", { href: links.why(id), title: `Entity ${about}` }, id)));
export const timeRange = ({ from, to }) => ["from ", time(from), " to ", time(to)];

export function capacityWarning({ reviews_a_day }, capacity) {
  const text = `${number(reviews_a_day)} reviews per day exceeds the capacity of ${count(capacity)}.`;
  return capacity !== null && reviews_a_day > capacity && h("p.notice", text);
}

/** Compares the actual decisions with those of a candidate ruleset on the same events. */
export function comparison({ before, after, changes }, title, capacity) {
  const changedCount = changes.reduce((sum, change) => sum + change.decisions, 0);
  const label = ({ label, decisions }) => `${count(decisions)} ${label ?? "unlabeled"}`;
  const change = (item) =>
    h(
      "tr",
      h("th", { scope: "row" }, badge(item.from), " → ", badge(item.to)),
      [count(item.decisions), count(item.entities), money(item.money)].map((text) => h("td.number", text)),
      h("td", item.labels.map(label).join(", ")),
      h("td", examples(item.examples)),
    );
  const side = (name, { declined, reviews_a_day }) => {
    const { hits, frauds, frauds_missed, precision, recall } = declined;
    const cells = [
      count(hits),
      count(frauds),
      count(frauds_missed),
      share(after.frauds > 0 ? precision : null),
      share(recall),
      number(reviews_a_day),
    ];
    return h(
      "tr",
      h("th", { scope: "row" }, name),
      cells.map((text) => h("td.number", text)),
    );
  };
  const sides = [
    "Rules",
    ">Not accepted",
    ">Fraud caught",
    ">Fraud missed",
    ">Precision",
    ">Recall",
    ">Reviews per day",
  ];
  return h(
    "div.comparison",
    h(
      "h3",
      title,
      `: ${changedCount > 0 ? count(changedCount) : "none"} of ${plural(after.decisions, "decision")} would have changed.`,
    ),
    capacityWarning(after, capacity),
    changes.length > 0 &&
      wideTable(
        "Changes",
        ["Change", ">Decisions", ">Customers", ">Amount", "Labels", "Examples"],
        changes.map(change),
      ),
    wideTable("Before and after", sides, [side("Actual", before), side("Candidate", after)]),
  );
}
