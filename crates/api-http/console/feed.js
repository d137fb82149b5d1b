// The newest decisions that pass a filter.

import { decisions } from "./http.js";
import { remember } from "./outcomes.js";

export const ROWS_MAX = 100;
const LIMIT = 50;

/** What `show` may be besides an action: some outcomes, or all. */
export const GROUPS = {
  __proto__: null,
  refused: { label: "Refused", outcome: "reject,block" },
  review: { label: "In review", outcome: "review" },
  all: { label: "All decisions", outcome: "" },
};

/** Events of several customers may have one id, and ids may be masked. */
export const keyOf = ({ id, at }) => `${id} ${at}`;

export class Feed {
  #filter;
  #cursor = null;

  /** Newest first; null until the first answer. */
  rows = null;

  /** Whether the server keeps any decision, whatever the filter. */
  isAnyKept = false;

  constructor(filter) {
    this.#filter = filter;
  }

  async read() {
    const { show, policy, about, rule } = this.#filter;
    const group = GROUPS[show || "refused"];
    const wanted = group ? { outcome: group.outcome } : { action: show };
    const [answer, others] = await Promise.all([
      decisions({ limit: LIMIT, after: this.#cursor, ...wanted, policy, rule, about }),
      // Once, to learn what actions there are besides.
      this.rows ? null : decisions({ limit: LIMIT }),
    ]);
    this.#cursor = answer.cursor;
    const all = [...(others?.decisions ?? []), ...answer.decisions];
    remember(all);
    this.isAnyKept ||= all.length > 0;
    const rows = new Map([...answer.decisions, ...(this.rows ?? [])].map((row) => [keyOf(row), row]));
    this.rows = [...rows.values()]
      .sort((a, b) => (a.at < b.at ? 1 : a.at > b.at ? -1 : 0))
      .slice(0, ROWS_MAX);
  }
}
