// Lists and tags. The lists that rules ask are here, a page of entries at a time; ledgers are in ledgers.js.

import { address, casework, fromNow, fullName, listPath, postPatiently } from "./casework.js";
import { h } from "./dom.js";
import { clock, count, plural, time } from "./format.js";
import { get, post } from "./http.js";
import { ledgers, listTabs } from "./ledgers.js";
import * as links from "./links.js";
import { section } from "./parts.js";
import { upload } from "./upload.js";
import { LENGTHS, checkbox, dialog, field, signature } from "./work_dialog.js";
import { WorkPage, button, choice, command, tabs, wideTable } from "./work_page.js";

const ENTRIES_SHOWN = 50;
const MATCHES = { exact: "is an entry", prefix: "begins with an entry", network: "lies in a network of it" };

export function lists(element, url) {
  if (links.idOf(url) === "ledgers") return ledgers(element, url);
  const wanted = Object.fromEntries(url.searchParams);
  let state;
  const refresh = () =>
    page.read(
      () => read(wanted),
      (answer) => (state = answer),
    );
  const changed = (text) => {
    page.say(text);
    refresh();
  };
  const page = new WorkPage(element, "Lists and tags", () => view(page, state, wanted), {
    add: () => dialog(page, addition(state.list, changed)),
    remove: (entry) => dialog(page, removal(state.list, entry, changed)),
    upload: () => dialog(page, fileUpload(state.list, changed)),
  });
  refresh();
  return page.stop;
}

/** The last text before this one in the order of entries, since the server goes on after an entry. */
function before(text) {
  const characters = [...text];
  const last = characters.pop().codePointAt(0);
  return characters.join("") + (last > 0 ? `${String.fromCodePoint(last - 1)}\u{10ffff}` : "");
}

async function read({ list: wanted, after, from }) {
  // The names are those that packs declare: to tell all that there are, the server reads every entry.
  const declared = await casework();
  const names = [...new Set(declared.lists.map(({ list }) => list))].sort();
  const list = wanted || names[0];
  if (!list) return { names, list, entries: null };
  const place = { after: from ? before(from) : after, limit: ENTRIES_SHOWN + 1 };
  const { entries } = await get(listPath(list), place).catch((failure) =>
    failure.kind === "missing" ? { entries: null } : Promise.reject(failure),
  );
  return { names, list, entries, uses: declared.lists.filter((use) => use.list === list) };
}

function view(page, state, wanted) {
  const { names, list, entries } = state;
  const all = names.map((name) => [name, address(["lists"], { list: name }), name === list]);
  const none = ["A policy makes one with ", h("code", '[lists] blocked_users = "user_id"'), "."];
  return [
    h("div.title", h("h1", sentence(state, wanted)), h("p.as-of", `as of ${clock(page.readAt)}`)),
    listTabs("lists"),
    page.messages(),
    !list
      ? h("p.empty", none)
      : h("div.beside", { "data-key": "lists" }, tabs("Lists", all), entries && listOf(state, wanted)),
  ];
}

const hasEnded = ({ until }) => until !== null && Date.parse(until) <= Date.now();

function sentence({ list, entries }, { from, after }) {
  if (!list) return "No rule asks a list yet.";
  if (!entries) return `There is no list ${list}.`;
  if (from && entries[0]?.entry !== from) return `${from} is no entry of ${list}.`;
  if (from) return `${from} ${hasEnded(entries[0]) ? "was" : "is"} on ${list}.`;
  if (after) return `${list}, after ${after}`;
  if (entries.length > ENTRIES_SHOWN) return `${list} has more than ${ENTRIES_SHOWN} entries.`;
  return entries.length === 0
    ? `${list} is empty.`
    : `${list} has ${plural(entries.length, "entry", "entries")}.`;
}

function listOf({ list, entries, uses }, { from, after }) {
  const shown = entries.slice(0, ENTRIES_SHOWN);
  const use = (one) => [`${fullName(one)} asks whether `, h("code", one.of), ` ${MATCHES[one.match]}. `];
  const next = { href: address(["lists"], { list, after: shown.at(-1)?.entry }), "aria-keyshortcuts": "n" };
  const search = h(
    "form",
    { action: address(["lists"]), "data-key": `find ${list}` },
    h("input", { type: "hidden", name: "list", value: list }),
    field("Find an entry", "from", { type: "search", value: from, spellcheck: "false" }),
  );
  return section(
    "entries",
    "Entries",
    h("p.quiet", uses.length > 0 ? uses.map(use) : "No rule asks this list any more."),
    h(
      "div.buttons",
      search,
      button("Add…", "add", { key: "a", isPrimary: true, command: command(["list", list, "ENTRY"]) }),
      button("Upload a file…", "upload", { key: "u", command: command(["list", list], { file: "FILE" }) }),
    ),
    shown.length > 0
      ? wideTable(
          list,
          ["Entry", "Until", "Reason", "By", "Since", ">Change"],
          shown.map((one) => line(list, one)),
        )
      : h("p.empty", from || after ? "No entry comes after this." : "Nothing is on this list."),
    h(
      "p.buttons",
      (from || after) && h("a", { href: address(["lists"], { list }) }, "First entries"),
      entries.length > ENTRIES_SHOWN && h("a", next, `Next ${ENTRIES_SHOWN} entries`),
    ),
  );
}

function line(list, one) {
  const { entry, until, reason, author, at } = one;
  const [, decision] = /^decision ([\da-f-]+)$/.exec(author ?? "") ?? [];
  const about = { href: links.live({ show: "all", about: entry }), "data-row": true };
  const removal = {
    value: entry,
    name: `Remove ${entry}`,
    command: command(["list", list, entry], { remove: true }),
  };
  return h(
    "tr",
    { "data-key": entry },
    h("th", { scope: "row" }, h("a", about, entry)),
    h("td", until ? [hasEnded(one) && "ended ", time(until)] : "for good"),
    h("td", reason ?? "–"),
    h("td", decision ? h("a", { href: links.why(decision) }, "a rule") : (author ?? "–")),
    h("td", time(at)),
    h("td.number", button("Remove…", "remove", removal)),
  );
}

export const listingFields = () => [
  choice("For how long", "lasts", [["", "for good"], ...LENGTHS]),
  field("Reason", "reason", { maxlength: 500 }),
];

/** The body that puts entries on a list, by the values of a dialog. */
export function listing(entries, { lasts, reason, author }) {
  return { put: entries.map((entry) => ({ entry, until: fromNow(lasts), reason, author })) };
}

function addition(list, changed) {
  const entriesOf = ({ entries }) =>
    (entries ?? "")
      .split("\n")
      .map((line) => line.trim())
      .filter(Boolean);
  const entries = h("textarea", { name: "entries", rows: 3, required: true, spellcheck: "false" });
  return {
    title: `Add to ${list}`,
    text: "Rules see it with the next event. An entry that is there already gets the new time and reason.",
    fields: [h("label", h("span", "Entries, one a line"), entries), listingFields()],
    submit: "Add",
    command: (values) =>
      command(["list", list, ...entriesOf(values)], { for: values.lasts, ...signature(values) }),
    async act(values) {
      const { put } = await post(listPath(list), listing(entriesOf(values), values));
      changed(`${put === 1 ? `${entriesOf(values)[0]} is` : `${count(put)} entries are`} on ${list}.`);
    },
  };
}

function removal(list, entry, changed) {
  return {
    title: `Remove ${entry} from ${list}`,
    text: "Rules no longer see it from the next event on. Back-tests remember that it was there.",
    submit: "Remove",
    isSigned: false,
    command: () => command(["list", list, entry], { remove: true }),
    async act() {
      await post(listPath(list), { remove: [entry] });
      changed(`${entry} is no longer on ${list}.`);
    },
  };
}

function fileUpload(list, changed) {
  const options = ({ file, lasts, remove, ...rest }) => ({
    file: file.name || "FILE",
    ...(remove ? { remove: true } : { for: lasts, ...signature(rest) }),
  });
  return {
    title: `Upload a file to ${list}`,
    text: "The entries are the first column of a CSV file without a heading, of any length.",
    fields: [
      field("File", "file", { type: "file", required: true }),
      listingFields(),
      checkbox("Take these entries off the list instead", "remove"),
    ],
    submit: "Upload",
    command: (values) => command(["list", list], options(values)),
    async act(values, work) {
      let total = 0;
      const remark = await upload(values.file, [], work, async (lines) => {
        const entries = lines.map(([entry]) => entry);
        const body = values.remove ? { remove: entries } : listing(entries, values);
        const { put, removed } = await postPatiently(listPath(list), body, work.signal);
        total += put + removed;
      });
      changed(
        `${plural(total, "entry", "entries")} ${values.remove ? "taken off" : "put on"} ${list}.${remark}`,
      );
    },
  };
}
