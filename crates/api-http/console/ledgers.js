// Penalties, rewards and tags: what one holder has and why, and the appeals that wait for a ruling.

import { address, casework, fullName, ledgerPath } from "./casework.js";
import { h } from "./dom.js";
import { clock, count, plural, span, time } from "./format.js";
import { get, post } from "./http.js";
import * as links from "./links.js";
import { section } from "./parts.js";
import { LENGTHS, dialog, field, signature } from "./work_dialog.js";
import { WorkPage, button, choice, command, joined, tabs, wideTable } from "./work_page.js";

/** The server tells so many entries of a holder, and appeals of a ledger. */
const ENTRIES_MAX = 200;

/** What can be done with an entry: its label, the states that allow it, what it means, and what it is then. */
const DISPUTES = {
  appeal: [
    "Appeal",
    ["given"],
    "The holder objects. The entry counts until somebody rules on it.",
    "appealed",
  ],
  uphold: ["Uphold", ["appealed"], "The appeal is turned down, and the entry goes on counting.", "upheld"],
  revoke: ["Revoke", ["given", "appealed", "upheld"], "The entry no longer counts, for good.", "revoked"],
};

export const holderAddress = (holder) => address(["lists", "ledgers"], { holder });

export function listTabs(here) {
  return tabs("Lists and tags", [
    ["Lists", address(["lists"]), here === "lists"],
    ["Penalties, rewards and tags", holderAddress(), here === "ledgers"],
  ]);
}

/** A holder's balance and entries. If the key is none that the ledger's entity can have, `unfit` says so. */
export async function statement(ledger, holder) {
  try {
    return { ledger, ...(await get(ledgerPath(ledger, holder))) };
  } catch (failure) {
    if (failure.code !== "aborted") throw failure;
    return { ledger, holder, balance: 0, entries: [], unfit: failure.message };
  }
}

/** A balance in a few words: `heat 70`, or a tag's name. */
export const holding = ({ ledger, balance }) =>
  ledger.kind === "tag" ? ledger.ledger : `${ledger.ledger} ${balance}`;

/** A page of statements, each of which has its `ledger` and `entries`, with all that can be done to them. */
function statementsPage(element, title, read, view) {
  let state;
  const refresh = () => page.read(read, (answer) => (state = answer));
  const changed = (text) => {
    page.say(text);
    refresh();
  };
  const dispute = (what) => (id) => {
    const { ledger, entries } = state.statements.find(({ entries }) =>
      entries.some(({ entry }) => entry === id),
    );
    dialog(
      page,
      disputeOf(
        what,
        ledger,
        entries.find(({ entry }) => entry === id),
        changed,
      ),
    );
  };
  const page = new WorkPage(element, title, () => view(page, state), {
    ...Object.fromEntries(Object.keys(DISPUTES).map((what) => [what, dispute(what)])),
    give: (name) =>
      dialog(
        page,
        gift(
          state.statements.find(({ ledger }) => fullName(ledger) === name),
          changed,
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
    return { all, statements: holder ? await Promise.all(all.map((one) => statement(one, holder))) : [] };
  };
  return statementsPage(element, "Lists and tags", read, (page, { all, statements }) => {
    const kinds = [...new Set(all.map((ledger) => ledger.of))].join(" or ");
    const search = field(`Show one ${kinds}`, "holder", {
      type: "search",
      value: holder,
      spellcheck: "false",
    });
    const waiting = h("a", { href: address(["review", "appeals"]) }, "Appeals that wait");
    return [
      h("div.title", h("h1", sentence(all, holder, statements)), h("p.as-of", `as of ${clock(page.readAt)}`)),
      listTabs("ledgers"),
      page.messages(),
      all.length === 0
        ? h(
            "p.empty",
            "A policy declares them under ",
            h("code", "[penalties]"),
            ", ",
            h("code", "[rewards]"),
            " or ",
            h("code", "[tags]"),
            ".",
          )
        : h("div.buttons", h("form", { action: holderAddress() }, search), waiting),
      holder ? statements.map(statementOf) : all.length > 0 && declared(all),
    ];
  });
}

function sentence(all, holder, statements) {
  if (all.length === 0) return "No pack has penalties, rewards or tags yet.";
  if (!holder) return `Rules keep ${plural(all.length, "ledger")} of penalties, rewards and tags.`;
  const held = statements.filter(({ balance }) => balance > 0);
  const words = held.map((one) => (one.ledger.kind === "tag" ? `the tag ${holding(one)}` : holding(one)));
  return `${holder} has ${new Intl.ListFormat("en-GB").format(words) || "no penalty, reward or tag"}.`;
}

function terms({ kind, lasts_s, decays, most }) {
  const lasts = `${decays ? "fades over" : "lasts"} ${span(lasts_s * 1000)}`;
  return kind === "tag" ? lasts : `${lasts}, at most ${plural(most, "point")}`;
}

function declared(all) {
  const line = (one) =>
    h(
      "tr",
      h("th", { scope: "row" }, fullName(one)),
      h("td", one.kind),
      h("td", one.of),
      h("td", terms(one)),
    );
  return section(
    "declared",
    "Ledgers",
    wideTable("Ledgers", ["Name", "Kind", "Held by", "Terms"], all.map(line)),
  );
}

function statementOf({ ledger, holder, balance, entries, unfit }) {
  const name = fullName(ledger);
  const amount = ledger.kind === "tag" ? (balance > 0 ? "tagged" : "not tagged") : plural(balance, "point");
  const give = {
    value: name,
    name: `Give ${ledger.ledger}`,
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
      h("td", standing(entry)),
      h("td.number", disputes(ledger, entry)),
    );
  return section(
    `ledger-${ledger.pack}-${ledger.ledger}`,
    `${name}: ${amount}`,
    h(
      "div.buttons",
      h("p.quiet", `Each ${ledger.of} may have this ${ledger.kind}. It ${terms(ledger)}.`),
      !unfit && button("Give…", "give", give),
    ),
    unfit && h("p.empty", `${unfit}.`),
    entries.length > 0 &&
      wideTable(name, ["Given", "Until", ">Points", "Why", "State", ">Change"], entries.map(line)),
    entries.length >= ENTRIES_MAX &&
      h("p.hint", `These are the latest ${ENTRIES_MAX} entries; all of them count.`),
  );
}

function origin({ reason, rule, decision, author }) {
  const byRule = rule && ["rule ", links.rule(rule, { show: "all" })];
  const of = decision && h("a", { href: links.why(decision), "data-row": true }, "the decision");
  return [
    reason && h("div", reason),
    h("div.quiet", joined([byRule, of, author && `by ${author}`].filter(Boolean))),
  ];
}

function standing({ state, until, appeal, ruling, ruled_by }) {
  const hasEnded = state === "given" && Date.parse(until) <= Date.now();
  const ruled = [ruled_by && `by ${ruled_by}`, ruling].filter(Boolean).join(": ");
  return [
    h("span.badge", { class: state === "appealed" && "review" }, hasEnded ? "ended" : state),
    ruled && ` ${ruled}`,
    appeal && h("div.quiet", `appeal: ${appeal}`),
  ];
}

const disputeCommand = (what, ledger, { holder, entry }, options) =>
  command(["ledger", what, fullName(ledger), holder], { entry, ...options });

function disputes(ledger, entry) {
  const allowed = Object.entries(DISPUTES).filter(([, [, states]]) => states.includes(entry.state));
  const one = ([what, [label]]) =>
    button(`${label}…`, what, {
      value: entry.entry,
      name: `${label} ${ledger.ledger} of ${entry.holder}`,
      command: disputeCommand(what, ledger, entry),
    });
  return joined(allowed.map(one), " ");
}

function disputeOf(what, ledger, entry, changed) {
  const [label, , text, state] = DISPUTES[what];
  return {
    title: `${label} ${ledger.ledger} of ${entry.holder}`,
    text,
    fields: field(what === "appeal" ? "What the holder says" : "Reason", "reason", { maxlength: 500 }),
    submit: label,
    command: (values) => disputeCommand(what, ledger, entry, signature(values)),
    async act({ reason, author }) {
      await post(ledgerPath(ledger, entry.holder, what), { entry: entry.entry, reason, author });
      changed(`The entry of ${entry.holder} in ${fullName(ledger)} is ${state}.`);
    },
  };
}

function gift({ ledger, holder }, changed) {
  const words = ({ points }) => ["ledger", "give", fullName(ledger), holder, ...(points ? [points] : [])];
  return {
    title: `Give ${ledger.ledger} to ${holder}`,
    text: "Rules see it with the next event.",
    fields: [
      ledger.kind !== "tag" &&
        field("Points", "points", { type: "number", min: 1, max: ledger.most, value: 1, required: true }),
      choice("For how long", "lasts", [["", `as usual: ${span(ledger.lasts_s * 1000)}`], ...LENGTHS]),
      field("Reason", "reason", { maxlength: 500 }),
    ],
    submit: "Give",
    command: (values) => command(words(values), { for: values.lasts, ...signature(values) }),
    async act({ points, lasts, reason, author }) {
      const body = { points: Number(points ?? 1), lasts, reason, author };
      const { balance } = await post(ledgerPath(ledger, holder, "give"), body);
      changed(`${holder} has ${holding({ ledger, balance })} now.`);
    },
  };
}

/** The appeals of all ledgers, the oldest entry first. `views()` gives the links to the page's other views. */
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
        h("a", { href: holderAddress(entry.holder), "data-row": true }, `${ledger.of} ${entry.holder}`),
      ),
      h("td", holding({ ledger, balance: entry.worth })),
      h("td", time(entry.at)),
      h("td", origin(entry)),
      h("td", entry.appeal ?? "–"),
      h("td.number", disputes(ledger, entry)),
    );
  return statementsPage(element, "Review", read, (page, { statements }) => {
    const all = statements.flatMap(({ ledger, entries }) => entries.map((entry) => ({ ledger, entry })));
    all.sort((a, b) => Date.parse(a.entry.at) - Date.parse(b.entry.at));
    const isCut = statements.some(({ entries }) => entries.length >= ENTRIES_MAX);
    const waits = all.length === 0 ? "No appeal waits" : plural(all.length, "appeal waits", "appeals wait");
    const columns = ["Holder", "Entry", "Given", "Why", "What the holder says", ">Ruling"];
    const where = h("a", { href: holderAddress() }, "among the holder's entries");
    return [
      h(
        "div.title",
        h("h1", `${isCut ? "At least " : ""}${waits} for a ruling.`),
        h("p.as-of", `as of ${clock(page.readAt)}`),
      ),
      views(),
      page.messages(),
      all.length > 0
        ? section("appeals", "Oldest first", wideTable("Appeals", columns, all.map(line)))
        : h("p.empty", "When somebody objects to a penalty or a tag, note it ", where, "."),
    ];
  });
}
