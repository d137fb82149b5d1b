// Ledger pages: a holder's penalties, rewards and tags, and the list of pending appeals.

import { casework, consoleUrl, fullName, ledgerPath } from "./casework.js";
import { section } from "./components.js";
import { DURATIONS, authorOptions, dialog, field } from "./dialog.js";
import { h } from "./dom.js";
import { clock, count, formatDuration, plural, time } from "./format.js";
import { get, post } from "./http.js";
import * as links from "./links.js";
import { PageController, button, command, dropdown, joined, tabs, wideTable } from "./page_controller.js";

/** The server's limit on entries returned per holder, and on appeals returned per ledger. */
const ENTRIES_MAX = 200;

/** Actions on an entry, as `[label, allowed states, description, resulting state]`. */
const DISPUTES = {
  appeal: [
    "Appeal",
    ["given"],
    "Records the holder's appeal. The entry stays in effect while the appeal is pending.",
    "appealed",
  ],
  uphold: ["Reject appeal", ["appealed"], "The entry is upheld and stays in effect.", "upheld"],
  revoke: [
    "Revoke",
    ["given", "appealed", "upheld"],
    "The entry will stop counting. This cannot be undone.",
    "revoked",
  ],
};

export const holderUrl = (holder) => consoleUrl(["lists", "ledgers"], { holder });

export function listTabs(current) {
  return tabs("Lists and tags", [
    ["Lists", consoleUrl(["lists"]), current === "lists"],
    ["Penalties, rewards and tags", holderUrl(), current === "ledgers"],
  ]);
}

/** Fetches a holder's balance and entries. Sets `keyError` if the key is invalid for the ledger's entity. */
export async function statement(ledger, holder) {
  try {
    return { ledger, ...(await get(ledgerPath(ledger, holder))) };
  } catch (failure) {
    if (failure.code !== "aborted") throw failure;
    return { ledger, holder, balance: 0, entries: [], keyError: failure.message };
  }
}

/** Formats a balance, such as `heat 70`. For a tag, returns only its name. */
export const balanceText = ({ ledger, balance }) =>
  ledger.kind === "tag" ? ledger.ledger : `${ledger.ledger} ${balance}`;

/**
 * Shows a page of ledger statements, each `{ ledger, entries }`, and handles the actions on their entries.
 */
function statementsPage(element, title, read, view) {
  let state;
  const refresh = () => page.read(read, (response) => (state = response));
  const onChanged = (text) => {
    page.notify(text);
    refresh();
  };
  const dispute = (action) => (id) => {
    const { ledger, entries } = state.statements.find(({ entries }) =>
      entries.some(({ entry }) => entry === id),
    );
    dialog(
      page,
      disputeDialog(
        action,
        ledger,
        entries.find(({ entry }) => entry === id),
        onChanged,
      ),
    );
  };
  const page = new PageController(element, title, () => view(page, state), {
    ...Object.fromEntries(Object.keys(DISPUTES).map((action) => [action, dispute(action)])),
    give: (name) =>
      dialog(
        page,
        addEntryDialog(
          state.statements.find(({ ledger }) => fullName(ledger) === name),
          onChanged,
        ),
      ),
  });
  refresh();
  return page.stop;
}

export function ledgers(element, url) {
  const holder = url.searchParams.get("holder")?.trim();
  const read = async () => {
    const { ledgers: all } = await casework();
    return { all, statements: holder ? await Promise.all(all.map((item) => statement(item, holder))) : [] };
  };
  return statementsPage(element, "Lists and tags", read, (page, { all, statements }) => {
    const kinds = [...new Set(all.map((ledger) => ledger.of))].join(" or ");
    const search = field(`Look up ${kinds}`, "holder", {
      type: "search",
      value: holder,
      spellcheck: "false",
    });
    const waiting = h("a", { href: consoleUrl(["review", "appeals"]) }, "Pending appeals");
    return [
      h("div.title", h("h1", headline(all, holder, statements)), h("p.as-of", `as of ${clock(page.readAt)}`)),
      listTabs("ledgers"),
      page.messages(),
      all.length === 0
        ? h(
            "p.empty",
            "Declare them in a policy under ",
            h("code", "[penalties]"),
            ", ",
            h("code", "[rewards]"),
            " or ",
            h("code", "[tags]"),
            ".",
          )
        : h("div.buttons", h("form", { action: holderUrl() }, search), waiting),
      holder ? statements.map(statementOf) : all.length > 0 && ledgerTable(all),
    ];
  });
}

function headline(all, holder, statements) {
  if (all.length === 0) return "No penalties, rewards or tags defined";
  if (!holder) return `${plural(all.length, "ledger")} of penalties, rewards and tags`;
  const held = statements.filter(({ balance }) => balance > 0);
  const words = held.map((item) =>
    item.ledger.kind === "tag" ? `the tag ${balanceText(item)}` : balanceText(item),
  );
  return `${holder} has ${new Intl.ListFormat("en-GB").format(words) || "no penalties, rewards or tags"}`;
}

function terms({ kind, lasts_s, decays, most }) {
  const lasts = `${decays ? "decays over" : "expires after"} ${formatDuration(lasts_s * 1000)}`;
  return kind === "tag" ? lasts : `${lasts}, capped at ${plural(most, "point")}`;
}

function ledgerTable(all) {
  const line = (item) =>
    h(
      "tr",
      h("th", { scope: "row" }, fullName(item)),
      h("td", item.kind),
      h("td", item.of),
      h("td", terms(item)),
    );
  return section(
    "declared",
    "Ledgers",
    wideTable("Ledgers", ["Name", "Type", "Entity", "Limits"], all.map(line)),
  );
}

function statementOf({ ledger, holder, balance, entries, keyError }) {
  const name = fullName(ledger);
  const amount = ledger.kind === "tag" ? (balance > 0 ? "tagged" : "not tagged") : plural(balance, "point");
  const give = {
    value: name,
    name: `Add entry: ${ledger.ledger}`,
    command: command(["ledger", "give", name, holder]),
  };
  const line = (entry) =>
    h(
      "tr",
      { "data-key": entry.entry },
      h("th", { scope: "row" }, time(entry.at)),
      h("td", time(entry.until)),
      h(
        "td.number",
        entry.worth === entry.points ? count(entry.points) : `${entry.worth} of ${entry.points}`,
      ),
      h("td", origin(entry)),
      h("td", entryStatus(entry)),
      h("td.number", disputes(ledger, entry)),
    );
  return section(
    `ledger-${ledger.pack}-${ledger.ledger}`,
    `${name}: ${amount}`,
    h(
      "div.buttons",
      h("p.quiet", `Per-${ledger.of} ${ledger.kind}; ${terms(ledger)}.`),
      !keyError && button("Add entry…", "give", give),
    ),
    keyError && h("p.empty", `${keyError}.`),
    entries.length > 0 &&
      wideTable(name, ["Added", "Expires", ">Points", "Reason", "Status", ">Actions"], entries.map(line)),
    entries.length >= ENTRIES_MAX &&
      h("p.hint", `Showing the latest ${ENTRIES_MAX} entries. The balance includes all entries.`),
  );
}

function origin({ reason, rule, decision, author }) {
  const byRule = rule && ["rule ", links.rule(rule, { show: "all" })];
  const decisionLink = decision && h("a", { href: links.why(decision), "data-row": true }, "view decision");
  return [
    reason && h("div", reason),
    h("div.quiet", joined([byRule, decisionLink, author && `by ${author}`].filter(Boolean))),
  ];
}

function entryStatus({ state, until, appeal, ruling, ruled_by }) {
  const hasEnded = state === "given" && Date.parse(until) <= Date.now();
  const ruled = [ruled_by && `by ${ruled_by}`, ruling].filter(Boolean).join(": ");
  return [
    h("span.badge", { class: state === "appealed" && "review" }, hasEnded ? "expired" : state),
    ruled && ` ${ruled}`,
    appeal && h("div.quiet", `appeal: ${appeal}`),
  ];
}

const disputeCommand = (action, ledger, { holder, entry }, options) =>
  command(["ledger", action === "uphold" ? "reject-appeal" : action, fullName(ledger), holder], {
    entry,
    ...options,
  });

function disputes(ledger, entry) {
  const allowed = Object.entries(DISPUTES).filter(([, [, states]]) => states.includes(entry.state));
  const item = ([action, [label]]) =>
    button(`${label}…`, action, {
      value: entry.entry,
      name: `${label}: ${ledger.ledger} for ${entry.holder}`,
      command: disputeCommand(action, ledger, entry),
    });
  return joined(allowed.map(item), " ");
}

function disputeDialog(action, ledger, entry, onChanged) {
  const [label, , text, state] = DISPUTES[action];
  return {
    title: `${label}: ${ledger.ledger} for ${entry.holder}`,
    text,
    fields: field(action === "appeal" ? "Reason for appeal" : "Reason", "reason", { maxlength: 500 }),
    submit: label,
    command: (values) => disputeCommand(action, ledger, entry, authorOptions(values)),
    async onSubmit({ reason, author }) {
      await post(ledgerPath(ledger, entry.holder, action), { entry: entry.entry, reason, author });
      onChanged(`The ${fullName(ledger)} entry for ${entry.holder} was ${state}.`);
    },
  };
}

function addEntryDialog({ ledger, holder }, onChanged) {
  const words = ({ points }) => ["ledger", "give", fullName(ledger), holder, ...(points ? [points] : [])];
  return {
    title: `Add ${ledger.ledger} entry for ${holder}`,
    text: "Takes effect with the next event.",
    fields: [
      ledger.kind !== "tag" &&
        field("Points", "points", { type: "number", min: 1, max: ledger.most, value: 1, required: true }),
      dropdown("Duration", "lasts", [
        ["", `Default (${formatDuration(ledger.lasts_s * 1000)})`],
        ...DURATIONS,
      ]),
      field("Reason", "reason", { maxlength: 500 }),
    ],
    submit: "Add",
    command: (values) => command(words(values), { for: values.lasts, ...authorOptions(values) }),
    async onSubmit({ points, lasts, reason, author }) {
      const body = { points: Number(points ?? 1), lasts, reason, author };
      const { balance } = await post(ledgerPath(ledger, holder, "give"), body);
      onChanged(`${holder} now has ${balanceText({ ledger, balance })}.`);
    },
  };
}

/** Shows the pending appeals of all ledgers, oldest entry first. `views()` renders the page's tabs. */
export function appeals(element, views) {
  const read = async () => {
    const waiting = async (ledger) => ({ ledger, ...(await get(ledgerPath(ledger))) });
    return { statements: await Promise.all((await casework()).ledgers.map(waiting)) };
  };
  const line = ({ ledger, entry }) =>
    h(
      "tr",
      { "data-key": entry.entry },
      h(
        "th",
        { scope: "row" },
        h("a", { href: holderUrl(entry.holder), "data-row": true }, `${ledger.of} ${entry.holder}`),
      ),
      h("td", balanceText({ ledger, balance: entry.worth })),
      h("td", time(entry.at)),
      h("td", origin(entry)),
      h("td", entry.appeal ?? "–"),
      h("td.number", disputes(ledger, entry)),
    );
  return statementsPage(element, "Review", read, (page, { statements }) => {
    const all = statements.flatMap(({ ledger, entries }) => entries.map((entry) => ({ ledger, entry })));
    all.sort((a, b) => Date.parse(a.entry.at) - Date.parse(b.entry.at));
    const isTruncated = statements.some(({ entries }) => entries.length >= ENTRIES_MAX);
    const pendingText = all.length === 0 ? "No pending appeals" : plural(all.length, "pending appeal");
    const columns = ["Holder", "Entry", "Added", "Reason", "Reason for appeal", ">Actions"];
    const lookupLink = h("a", { href: holderUrl() }, "look up the holder");
    return [
      h(
        "div.title",
        h("h1", `${isTruncated ? "At least " : ""}${pendingText}`),
        h("p.as-of", `as of ${clock(page.readAt)}`),
      ),
      views(),
      page.messages(),
      all.length > 0
        ? section("appeals", "Oldest first", wideTable("Appeals", columns, all.map(line)))
        : h("p.empty", "To record an appeal against a penalty or tag, ", lookupLink, "."),
    ];
  });
}
