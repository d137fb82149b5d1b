// What other rules would have decided: a back-test while it runs, and how it or a shadow compares with what was.

import { fromNow, job, packPath } from "./casework.js";
import { h } from "./dom.js";
import { count, number, percent, plural, time } from "./format.js";
import { Failure } from "./http.js";
import * as links from "./links.js";
import { badge } from "./outcomes.js";
import { section } from "./parts.js";
import {
  button,
  choice,
  command,
  commandLine,
  joined,
  money,
  progress,
  refusal,
  wideTable,
} from "./work_page.js";

export const PERIODS = [
  ["1d", "the last day"],
  ["7d", "the last week"],
  ["30d", "the last 30 days"],
  ["all", "all that is kept"],
];

export const sinceOption = (length) => ({ since: length !== "all" && `${length} ago` });

/** The back-test of one view. It ends when the view is left, but not when another file is opened. */
export class Backtest {
  #end = null;
  #news;
  #failure = null;
  #length = "7d";

  /** The last one that came to its end: `{ ruleset, length, answer }`. */
  result = null;

  /** Shows the page that it is on. */
  show = () => {};

  /** Gives it to a page, which has the actions `backtest` and `stopBacktest`. */
  attach(page) {
    const path = location.pathname;
    this.show = () => page.show();
    page.signal.addEventListener("abort", () => location.pathname === path || this.stop());
    page.on("change", ({ target }) => {
      if (target.name === "period") this.#length = target.value;
      page.show();
    });
  }

  stop() {
    this.#end?.abort();
    this.#end = null;
  }

  async run(pack, { ruleset, files }) {
    this.stop();
    const [end, length] = [(this.#end = new AbortController()), this.#length];
    const tell = (news) => {
      this.#news = news;
      this.show();
    };
    this.#failure = null;
    tell(undefined);
    document.querySelector(".backtest")?.scrollIntoView({ block: "nearest" });
    try {
      const answer = await job(
        packPath(pack, "backtest"),
        { files, since: fromNow(`-${length}`) },
        end.signal,
        tell,
      );
      this.result = { ruleset, length, answer };
    } catch (failure) {
      if (!(failure instanceof Failure)) throw failure;
      if (!end.signal.aborted) this.#failure = failure;
    }
    if (this.#end === end) this.#end = null;
    this.show();
  }

  /** `ruleset` is that of the files on the page, or null while they can't be tried. */
  view(pack, ruleset) {
    const { result } = this;
    const words = result && PERIODS.find(([length]) => length === result.length)[1];
    const policies = result?.answer.policies.filter((policy) => policy.after.decisions > 0);
    const explanation = "It judges the past again by these rules, beside the decisions, and changes nothing.";
    return section(
      "backtest",
      "What would have changed",
      h(
        "div.buttons",
        choice("Over", "period", PERIODS, this.#length),
        this.#end
          ? button("Stop", "stopBacktest")
          : button("Back-test", "backtest", { key: "b", isDisabled: !ruleset }),
        commandLine(command(["backtest", pack], sinceOption(this.#length))),
      ),
      this.#end && progress(this.#news),
      refusal(this.#failure && { message: this.#failure.message }),
      !result && !this.#end && h("p.quiet", explanation),
      result && result.ruleset !== ruleset && h("p.notice", "The files have changed since this back-test."),
      h(
        "div.results",
        { "aria-live": "polite" },
        policies?.length === 0 && h("p.empty", `There is no decision in ${words} to judge again.`),
        policies?.map((policy) => comparison(policy, `${policy.policy}, ${words}`, policy.review_capacity)),
      ),
    );
  }
}

export const share = (part) => (part === null ? "–" : percent(part));
export const examples = (all) =>
  joined(all.map(({ id, about }) => h("a", { href: links.why(id), title: `About ${about}` }, id)));
export const extent = ({ from, to }) => ["from ", time(from), " to ", time(to)];

export function overload({ reviews_a_day }, capacity) {
  const text = `${number(reviews_a_day)} reviews a day are more than the ${count(capacity)} that there are people for.`;
  return capacity !== null && reviews_a_day > capacity && h("p.notice", text);
}

/** What was decided, beside what other rules say of the same events. */
export function comparison({ before, after, changes }, title, capacity) {
  const changed = changes.reduce((sum, change) => sum + change.decisions, 0);
  const label = ({ label, decisions }) => `${count(decisions)} ${label ?? "without a label"}`;
  const change = (one) =>
    h(
      "tr",
      h("th", { scope: "row" }, badge(one.from), " → ", badge(one.to)),
      [count(one.decisions), count(one.entities), money(one.money)].map((text) => h("td.number", text)),
      h("td", one.labels.map(label).join(", ")),
      h("td", examples(one.examples)),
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
    ">Frauds stopped",
    ">Frauds missed",
    ">Precision",
    ">Recall",
    ">Reviews a day",
  ];
  return h(
    "div.comparison",
    h(
      "h3",
      title,
      `: ${changed > 0 ? count(changed) : "none"} of ${plural(after.decisions, "decision")} would have changed.`,
    ),
    overload(after, capacity),
    changes.length > 0 &&
      wideTable(
        "Changes",
        ["Change", ">Decisions", ">Customers", ">Money", "What became of them", "For example"],
        changes.map(change),
      ),
    wideTable("Before and after", sides, [side("As it was", before), side("With these", after)]),
  );
}
