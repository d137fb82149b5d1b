// Fetches recent decisions that match a filter, incrementally with a cursor.

import { decisions } from "./http.js";
import { cacheOutcomes } from "./outcomes.js";

export const ROWS_MAX = 100;
const LIMIT = 50;

/** Values of the `show` filter that select by outcome. Any other value is an action name. */
export const GROUPS = {
  __proto__: null,
  refused: { label: "Declined", outcome: "reject,block" },
  review: { label: "In review", outcome: "review" },
  all: { label: "All decisions", outcome: "" },
};

/** Returns a row key. The ID alone is not unique: customers can share event IDs, and IDs can be masked. */
export const keyOf = ({ id, at }) => `${id} ${at}`;

export class Feed {
  #filter;
  #cursor = null;

  /** Matching decisions, newest first. Null until the first response. */
  rows = null;

  /** Whether the server has any decisions, regardless of the filter. */
  hasDecisions = false;

  constructor(filter) {
    this.#filter = filter;
  }

  async read() {
    const { show, policy, about, rule } = this.#filter;
    const group = GROUPS[show || "refused"];
    const params = group ? { outcome: group.outcome } : { action: show };
    const [response, others] = await Promise.all([
      decisions({ limit: LIMIT, after: this.#cursor, ...params, policy, rule, about }),
      // One unfiltered request on the first load discovers the action names for the filter menu.
      this.rows ? null : decisions({ limit: LIMIT }),
    ]);
    this.#cursor = response.cursor;
    const all = [...(others?.decisions ?? []), ...response.decisions];
    cacheOutcomes(all);
    this.hasDecisions ||= all.length > 0;
    const rows = new Map([...response.decisions, ...(this.rows ?? [])].map((row) => [keyOf(row), row]));
    this.rows = [...rows.values()]
      .sort((a, b) => (a.at < b.at ? 1 : a.at > b.at ? -1 : 0))
      .slice(0, ROWS_MAX);
  }
}
