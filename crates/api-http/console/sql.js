// SQL by hand: a field that completes names, the result as a table or a file, and what was asked before. An
// address may bring a statement, but never runs it: anybody can send a link.

import { address } from "./casework.js";
import { h } from "./dom.js";
import { cell, clock, count, number, plural } from "./format.js";
import { Failure } from "./http.js";
import { section } from "./parts.js";
import { may, userName } from "./session.js";
import { csv, parquet, run, tables } from "./sql_calls.js";
import { WorkPage, button, commandLine, quote, wideTable } from "./work_page.js";

/** The file has all of them. */
const ROWS_SHOWN = 500;
const NAMES_SHOWN = 8;
const EARLIER_MAX = 10;

/** Statements may have personal data in them, so they go with the window, and are one user's. */
const storageKey = () => `tollgate.sql.${userName()}`;
const earlier = () => JSON.parse(sessionStorage.getItem(storageKey()) ?? "[]");

const WORDS =
  "SELECT DISTINCT FROM WHERE GROUP ORDER HAVING LIMIT OFFSET BETWEEN COUNT INSERT VALUES UPDATE DELETE";

export function sql(element, url) {
  const state = {
    first: url.searchParams.get("query") ?? "",
    names: [],
    chosen: 0,
    running: null,
    answer: null,
  };
  const editor = () => element.querySelector("textarea");
  const take = (text) => {
    editor().value = text;
    editor().focus();
  };
  const page = new WorkPage(element, "SQL", () => view(page, state), {
    run: () => execute(page, state, editor().value.trim()),
    cancel: () => state.running?.abort(),
    take,
    complete: (name) => complete(editor(), state, name),
    csv: (place) => download(new Blob([csv(state.answer.results[place])], { type: "text/csv" }), "csv"),
    parquet: async () => download(await parquet(state.answer.text, page.signal), "parquet"),
  });
  page.on("input", () => {
    Object.assign(state, { names: namesFor(editor(), state.tables), chosen: 0 });
    page.show();
  });
  page.on("keydown", (event) => event.target === editor() && pressed(event, page, state));
  page.read(tables, (found) => {
    state.tables = found;
    queueMicrotask(() => editor().focus());
  });
  page.signal.addEventListener("abort", () => state.running?.abort());
  return page.stop;
}

function pressed(event, page, state) {
  const { key, target: editor } = event;
  const { names, chosen } = state;
  if (key === "Enter" && (event.ctrlKey || event.metaKey))
    page.attempt(() => execute(page, state, editor.value.trim()));
  else if (names.length === 0 || event.shiftKey) return;
  else if (key === "Tab") complete(editor, state, names[chosen]);
  else if (key === "ArrowDown") state.chosen = (chosen + 1) % names.length;
  else if (key === "ArrowUp") state.chosen = (chosen + names.length - 1) % names.length;
  else if (key === "Escape") state.names = [];
  else {
    // The names were those for the place at which the cursor was.
    if (["ArrowLeft", "ArrowRight", "Home", "End"].includes(key)) state.names = [];
    return page.show();
  }
  event.preventDefault();
  page.show();
}

const beforeCursor = (editor) => editor.value.slice(0, editor.selectionStart);
const wordOf = (editor) => /\w*$/.exec(beforeCursor(editor).slice(-200))[0];

/** Tables where one has to come; elsewhere the columns of the tables that are named, or else of all. */
function namesFor(editor, known) {
  const word = wordOf(editor).toUpperCase();
  const wantsTable = /\b(from|into|update|table)\s+\w*$/i.test(beforeCursor(editor).slice(-200));
  const named = (editor.value.toUpperCase().match(/\w+/g) ?? []).filter((name) => known.has(name));
  const columns = (named.length > 0 ? named : [...known.keys()]).flatMap((table) => known.get(table));
  const lower = (name) => name.toLowerCase();
  const all = wantsTable
    ? [...known.keys()].map(lower)
    : [...columns.map(({ name }) => lower(name)), ...WORDS.split(" ")];
  if ((word === "" && !wantsTable) || all.some((name) => name.toUpperCase() === word)) return [];
  return [...new Set(all)].filter((name) => name.toUpperCase().startsWith(word)).slice(0, NAMES_SHOWN);
}

function complete(editor, state, name) {
  editor.setRangeText(name, editor.selectionStart - wordOf(editor).length, editor.selectionStart, "end");
  editor.focus();
  state.names = [];
}

async function execute(page, state, text) {
  if (state.running || !text) return;
  const [running, start] = [new AbortController(), performance.now()];
  Object.assign(state, { running, answer: null, names: [] });
  sessionStorage.setItem(
    storageKey(),
    JSON.stringify([...new Set([text, ...earlier()])].slice(0, EARLIER_MAX)),
  );
  page.show();
  try {
    const results = await run(text, running.signal);
    state.answer = { text, results, ms: performance.now() - start, at: Date.now() };
    if (results.some((result) => result.changed_schema)) page.read(tables, (found) => (state.tables = found));
  } catch (failure) {
    throw running.signal.aborted ? new Failure("lost", "You have stopped waiting") : failure;
  } finally {
    state.running = null;
  }
}

function download(file, extension) {
  const href = URL.createObjectURL(file);
  h("a", { href, download: `result.${extension}` }).click();
  setTimeout(() => URL.revokeObjectURL(href), 60_000);
}

function view(page, state) {
  const { first, names, chosen, running, answer } = state;
  const editor = {
    rows: 6,
    spellcheck: "false",
    autocapitalize: "none",
    "aria-label": "Statement",
    "aria-describedby": "names-for",
  };
  const name = (text, place) =>
    h(
      "button",
      {
        type: "button",
        tabindex: -1,
        "data-action": "complete",
        "data-value": text,
        "aria-current": place === chosen && "true",
      },
      text,
    );
  const limits = may("SQL")
    ? "Changes are durable at once."
    : "You may only read.";
  return [
    h("h1", sentence(state)),
    h(
      "div.columns",
      h(
        "div.stack",
        section(
          "statement",
          "Statement",
          h("textarea", { ...editor, placeholder: "SELECT … FROM … WHERE … LIMIT 100" }, first),
          h(
            "p.names",
            { id: "names-for", "aria-live": "polite" },
            names.length > 0 ? ["Tab completes: ", names.map(name)] : limits,
          ),
          h(
            "div.buttons",
            button(running ? "Stop waiting" : "Run", running ? "cancel" : "run", { isPrimary: !running }),
            h("span.quiet", h("kbd", "Ctrl"), " ", h("kbd", "Enter")),
            answer && commandLine(`tollgate sql ${quote(answer.text)}`),
          ),
        ),
        page.messages(),
        answer?.results.map((result, place) => resultOf(result, place, answer)),
      ),
      h("div.stack", history(), catalogue(state.tables)),
    ),
  ];
}

function sentence({ running, answer, tables }) {
  if (running) return "The statement runs …";
  if (!answer) return `Ask ${plural(tables.size, "table")} in SQL.`;
  const said = ({ rows, changed_rows, changed_schema }) =>
    changed_schema ? "Done" : rows ? plural(rows.length, "row") : `${plural(changed_rows, "row")} changed`;
  return `${answer.results.map(said).join(", ") || "Done"}, in ${number(answer.ms)} ms.`;
}

function resultOf(result, place, { at, results, text }) {
  const { columns, rows } = result;
  if (!rows) return null;
  const line = (row) =>
    h(
      "tr",
      row.map((value, at) =>
        h("td", { class: columns[at].isNumber && "number" }, cell(value, columns[at].isTime)),
      ),
    );
  const names = columns.map(({ name, isNumber }) => `${isNumber ? ">" : ""}${name.toLowerCase() || "value"}`);
  const title = results.length > 1 ? `Result ${place + 1}` : "Result";
  const link = h("a", { href: address(["sql"], { query: text }) }, "Link to this statement");
  return h(
    "section.result",
    { "aria-label": title },
    h(
      "div.buttons",
      h("h2", title),
      h("span.quiet", `as of ${clock(at)}`),
      link,
      button("Download CSV", "csv", { value: place }),
      results.length === 1 && button("Download Parquet", "parquet"),
    ),
    rows.length > 0
      ? wideTable(`Rows of ${title.toLowerCase()}`, names, rows.slice(0, ROWS_SHOWN).map(line))
      : h("p.empty", "No row is like that."),
    rows.length > ROWS_SHOWN &&
      h("p.hint", `The first ${ROWS_SHOWN} of ${count(rows.length)} rows are shown; the file has all.`),
  );
}

function history() {
  const line = (text) => h("li", button(text, "take", { value: text }));
  return earlier().length > 0 && section("earlier", "Asked before", h("ul.picks", earlier().map(line)));
}

function catalogue(tables) {
  const line = ([table, columns]) => {
    const name = table.toLowerCase();
    const all = columns.map((column) => column.name.toLowerCase()).join(", ");
    return h("li", button(name, "take", { value: `SELECT * FROM ${name} LIMIT 100` }), h("p.quiet", all));
  };
  return section(
    "catalogue",
    "Tables",
    tables.size > 0 ? h("ul.picks", [...tables].map(line)) : h("p.empty", "There is none yet."),
  );
}
