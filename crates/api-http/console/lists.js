// The lists page: browses and edits the lists that rules use. The ledger tab is in ledgers.js.

import { casework, consoleUrl, fromNow, fullName, listPath, postWithRetry } from "./casework.js";
import { section } from "./components.js";
import { DURATIONS, authorOptions, checkbox, dialog, field } from "./dialog.js";
import { h } from "./dom.js";
import { clock, count, plural, time } from "./format.js";
import { get, post } from "./http.js";
import { ledgers, listTabs } from "./ledgers.js";
import * as links from "./links.js";
import { PageController, button, command, dropdown, tabs, wideTable } from "./page_controller.js";
import { upload } from "./upload.js";

const ENTRIES_SHOWN = 50;
const MATCHES = { exact: "exact match", prefix: "prefix match", network: "network match" };

export function lists(element, url) {
  if (links.idOf(url) === "ledgers") return ledgers(element, url);
  const params = Object.fromEntries(url.searchParams);
  let state;
  const refresh = () =>
    page.read(
      () => read(params),
      (response) => (state = response),
    );
  const onChanged = (text) => {
    page.notify(text);
    refresh();
  };
  const page = new PageController(element, "Lists and tags", () => view(page, state, params), {
    add: () => dialog(page, addDialog(state.list, onChanged)),
    remove: (entry) => dialog(page, removeDialog(state.list, entry, onChanged)),
    upload: () => dialog(page, uploadDialog(state.list, onChanged)),
  });
  refresh();
  return page.stop;
}

/** Returns a string that sorts just before `text`, because the server's `after` cursor is exclusive. */
function predecessor(text) {
  const characters = [...text];
  const last = characters.pop().codePointAt(0);
  return characters.join("") + (last > 0 ? `${String.fromCodePoint(last - 1)}\u{10ffff}` : "");
}

async function read({ list: requested, after, from }) {
  // Use the names that packs declare. Enumerating all lists would make the server scan every entry.
  const declared = await casework();
  const names = [...new Set(declared.lists.map(({ list }) => list))].sort();
  const list = requested || names[0];
  if (!list) return { names, list, entries: null };
  const range = { after: from ? predecessor(from) : after, limit: ENTRIES_SHOWN + 1 };
  const { entries } = await get(listPath(list), range).catch((failure) =>
    failure.kind === "missing" ? { entries: null } : Promise.reject(failure),
  );
  return { names, list, entries, uses: declared.lists.filter((use) => use.list === list) };
}

function view(page, state, params) {
  const { names, list, entries } = state;
  const all = names.map((name) => [name, consoleUrl(["lists"], { list: name }), name === list]);
  const none = ["Declare a list in a policy with ", h("code", '[lists] blocked_users = "user_id"'), "."];
  return [
    h("div.title", h("h1", headline(state, params)), h("p.as-of", `as of ${clock(page.readAt)}`)),
    listTabs("lists"),
    page.messages(),
    !list
      ? h("p.empty", none)
      : h("div.split", { "data-key": "lists" }, tabs("Lists", all), entries && listOf(state, params)),
  ];
}

const isExpired = ({ until }) => until !== null && Date.parse(until) <= Date.now();

function headline({ list, entries }, { from, after }) {
  if (!list) return "No lists defined";
  if (!entries) return `List ${list} not found`;
  if (from && entries[0]?.entry !== from) return `${from} is not on ${list}`;
  if (from) return `${from} ${isExpired(entries[0]) ? "was" : "is"} on ${list}`;
  if (after) return `${list}: entries after ${after}`;
  if (entries.length > ENTRIES_SHOWN) return `${list} has more than ${ENTRIES_SHOWN} entries`;
  return entries.length === 0
    ? `${list} is empty`
    : `${list} has ${plural(entries.length, "entry", "entries")}`;
}

function listOf({ list, entries, uses }, { from, after }) {
  const visible = entries.slice(0, ENTRIES_SHOWN);
  const use = (item) => [
    `${fullName(item)} checks `,
    h("code", item.of),
    ` against this list (${MATCHES[item.match]}). `,
  ];
  const next = {
    href: consoleUrl(["lists"], { list, after: visible.at(-1)?.entry }),
    "aria-keyshortcuts": "n",
  };
  const search = h(
    "form",
    { action: consoleUrl(["lists"]), "data-key": `find ${list}` },
    h("input", { type: "hidden", name: "list", value: list }),
    field("Search entries", "from", { type: "search", value: from, spellcheck: "false" }),
  );
  return section(
    "entries",
    "Entries",
    h("p.quiet", uses.length > 0 ? uses.map(use) : "No rules use this list."),
    h(
      "div.buttons",
      search,
      button("Add…", "add", { key: "a", isPrimary: true, command: command(["edit-list", list, "ENTRY"]) }),
      button("Upload CSV…", "upload", { key: "u", command: command(["edit-list", list], { file: "FILE" }) }),
    ),
    visible.length > 0
      ? wideTable(
          list,
          ["Entry", "Expires", "Reason", "Added by", "Added", ">Actions"],
          visible.map((item) => line(list, item)),
        )
      : h("p.empty", from || after ? "No more entries." : "No entries."),
    h(
      "p.buttons",
      (from || after) && h("a", { href: consoleUrl(["lists"], { list }) }, "First page"),
      entries.length > ENTRIES_SHOWN && h("a", next, `Next ${ENTRIES_SHOWN} entries`),
    ),
  );
}

function line(list, item) {
  const { entry, until, reason, author, at } = item;
  const [, decision] = /^decision ([\da-f-]+)$/.exec(author ?? "") ?? [];
  const about = { href: links.live({ show: "all", about: entry }), "data-row": true };
  const removal = {
    value: entry,
    name: `Remove ${entry}`,
    command: command(["edit-list", list, entry], { remove: true }),
  };
  return h(
    "tr",
    { "data-key": entry },
    h("th", { scope: "row" }, h("a", about, entry)),
    h("td", until ? [isExpired(item) && "expired ", time(until)] : "Never"),
    h("td", reason ?? "–"),
    h("td", decision ? h("a", { href: links.why(decision) }, "a rule") : (author ?? "–")),
    h("td", time(at)),
    h("td.number", button("Remove…", "remove", removal)),
  );
}

export const listingFields = () => [
  dropdown("Duration", "lasts", [["", "Permanent"], ...DURATIONS]),
  field("Reason", "reason", { maxlength: 500 }),
];

/** Builds the request body that adds `entries` to a list, using the dialog's values. */
export function listing(entries, { lasts, reason, author }) {
  return { put: entries.map((entry) => ({ entry, until: fromNow(lasts), reason, author })) };
}

function addDialog(list, onChanged) {
  const entriesOf = ({ entries }) =>
    (entries ?? "")
      .split("\n")
      .map((line) => line.trim())
      .filter(Boolean);
  const entries = h("textarea", { name: "entries", rows: 3, required: true, spellcheck: "false" });
  return {
    title: `Add to ${list}`,
    text: "Takes effect with the next event. Existing entries are updated with the new expiry and reason.",
    fields: [h("label", h("span", "Entries (one per line)"), entries), listingFields()],
    submit: "Add",
    command: (values) =>
      command(["edit-list", list, ...entriesOf(values)], { for: values.lasts, ...authorOptions(values) }),
    async onSubmit(values) {
      const { put } = await post(listPath(list), listing(entriesOf(values), values));
      onChanged(`Added ${put === 1 ? entriesOf(values)[0] : `${count(put)} entries`} to ${list}.`);
    },
  };
}

function removeDialog(list, entry, onChanged) {
  return {
    title: `Remove ${entry} from ${list}`,
    text: "Takes effect with the next event. Backtests still apply the entry to earlier events.",
    submit: "Remove",
    needsAuthor: false,
    command: () => command(["edit-list", list, entry], { remove: true }),
    async onSubmit() {
      await post(listPath(list), { remove: [entry] });
      onChanged(`Removed ${entry} from ${list}.`);
    },
  };
}

function uploadDialog(list, onChanged) {
  const options = ({ file, lasts, remove, ...rest }) => ({
    file: file.name || "FILE",
    ...(remove ? { remove: true } : { for: lasts, ...authorOptions(rest) }),
  });
  return {
    title: `Upload CSV to ${list}`,
    text: "Entries are read from the first column. The file can be any size and must not have a header row.",
    fields: [
      field("File", "file", { type: "file", required: true }),
      listingFields(),
      checkbox("Remove these entries instead of adding them", "remove"),
    ],
    submit: "Upload",
    command: (values) => command(["edit-list", list], options(values)),
    async onSubmit(values, work) {
      let total = 0;
      const remark = await upload(values.file, [], work, async (lines) => {
        const entries = lines.map(([entry]) => entry);
        const body = values.remove ? { remove: entries } : listing(entries, values);
        const { put, removed } = await postWithRetry(listPath(list), body, work.signal);
        total += put + removed;
      });
      onChanged(
        `${plural(total, "entry", "entries")} ${values.remove ? "removed from" : "added to"} ${list}.${remark}`,
      );
    },
  };
}
