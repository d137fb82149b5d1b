// The SQL editor, with autocompletion, downloads and query history. A URL can prefill a statement but never
// runs it, because links are untrusted.

import { consoleUrl } from "./casework.js";
import { section } from "./components.js";
import { h } from "./dom.js";
import { cell, clock, count, number, plural } from "./format.js";
import { Failure } from "./http.js";
import { PageController, button, commandLine, quote, wideTable } from "./page_controller.js";
import { hasPermission, userName } from "./session.js";
import { csv, parquet, run, tables } from "./sql_calls.js";

/** Maximum number of rows displayed. Downloads contain all rows. */
const ROWS_SHOWN = 500;
const NAMES_SHOWN = 8;
const HISTORY_MAX = 10;

/** Returns the history's key. Statements can contain personal data, so it is stored per tab and per user. */
const storageKey = () => `tollgate.sql.${userName()}`;
const recentStatements = () => JSON.parse(sessionStorage.getItem(storageKey()) ?? "[]");

const KEYWORDS =
  "SELECT DISTINCT FROM WHERE GROUP ORDER HAVING LIMIT OFFSET BETWEEN COUNT INSERT VALUES UPDATE DELETE";

export function sql(element, url) {
  const state = {
    first: url.searchParams.get("query") ?? "",
    names: [],
    chosen: 0,
    running: null,
    response: null,
  };
  const editor = () => element.querySelector("textarea");
  const take = (text) => {
    editor().value = text;
    editor().focus();
  };
  const page = new PageController(element, "SQL", () => view(page, state), {
    run: () => execute(page, state, editor().value.trim()),
    cancel: () => state.running?.abort(),
    take,
    complete: (name) => complete(editor(), state, name),
    csv: (index) => download(new Blob([csv(state.response.results[index])], { type: "text/csv" }), "csv"),
    parquet: async () => download(await parquet(state.response.text, page.signal), "parquet"),
  });
  page.on("input", () => {
    Object.assign(state, { names: completions(editor(), state.tables), chosen: 0 });
    page.show();
  });
  page.on("keydown", (event) => event.target === editor() && onKeyDown(event, page, state));
  page.read(tables, (found) => {
    state.tables = found;
    queueMicrotask(() => editor().focus());
  });
  page.signal.addEventListener("abort", () => state.running?.abort());
  return page.stop;
}

function onKeyDown(event, page, state) {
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
    // Suggestions apply only to the previous cursor position.
    if (["ArrowLeft", "ArrowRight", "Home", "End"].includes(key)) state.names = [];
    return page.show();
  }
  event.preventDefault();
  page.show();
}

const beforeCursor = (editor) => editor.value.slice(0, editor.selectionStart);
const wordOf = (editor) => /\w*$/.exec(beforeCursor(editor).slice(-200))[0];

/**
 * Returns completions: tables where a table name is expected, otherwise keywords and columns. Columns are
 * limited to the tables in the statement, if it names any.
 */
function completions(editor, schema) {
  const word = wordOf(editor).toUpperCase();
  const wantsTable = /\b(from|into|update|table)\s+\w*$/i.test(beforeCursor(editor).slice(-200));
  const named = (editor.value.toUpperCase().match(/\w+/g) ?? []).filter((name) => schema.has(name));
  const columns = (named.length > 0 ? named : [...schema.keys()]).flatMap((table) => schema.get(table));
  const lower = (name) => name.toLowerCase();
  const all = wantsTable
    ? [...schema.keys()].map(lower)
    : [...columns.map(({ name }) => lower(name)), ...KEYWORDS.split(" ")];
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
  Object.assign(state, { running, response: null, names: [] });
  sessionStorage.setItem(
    storageKey(),
    JSON.stringify([...new Set([text, ...recentStatements()])].slice(0, HISTORY_MAX)),
  );
  page.show();
  try {
    const results = await run(text, running.signal);
    state.response = { text, results, ms: performance.now() - start, at: Date.now() };
    if (results.some((result) => result.changed_schema)) page.read(tables, (found) => (state.tables = found));
  } catch (failure) {
    throw running.signal.aborted ? new Failure("unreachable", "Stopped waiting for the statement") : failure;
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
  const { first, names, chosen, running, response } = state;
  const editor = {
    rows: 6,
    spellcheck: "false",
    autocapitalize: "none",
    "aria-label": "Statement",
    "aria-describedby": "names-for",
  };
  const name = (text, index) =>
    h(
      "button",
      {
        type: "button",
        tabindex: -1,
        "data-action": "complete",
        "data-value": text,
        "aria-current": index === chosen && "true",
      },
      text,
    );
  const limits = hasPermission("SQL") ? "Changes are committed immediately." : "You have read-only access.";
  return [
    h("h1", headline(state)),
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
            names.length > 0 ? ["Press Tab to complete: ", names.map(name)] : limits,
          ),
          h(
            "div.buttons",
            button(running ? "Stop waiting" : "Run", running ? "cancel" : "run", { isPrimary: !running }),
            h("span.quiet", h("kbd", "Ctrl"), " ", h("kbd", "Enter")),
            response && commandLine(`tollgate sql ${quote(response.text)}`),
          ),
        ),
        page.messages(),
        response?.results.map((result, index) => resultOf(result, index, response)),
      ),
      h("div.stack", history(), catalog(state.tables)),
    ),
  ];
}

function headline({ running, response, tables }) {
  if (running) return "Running…";
  if (!response) return `SQL editor (${plural(tables.size, "table")})`;
  const describe = ({ rows, changed_rows, changed_schema }) =>
    changed_schema ? "Done" : rows ? plural(rows.length, "row") : `${plural(changed_rows, "row")} changed`;
  return `${response.results.map(describe).join(", ") || "Done"} in ${number(response.ms)} ms`;
}

function resultOf(result, index, { at, results, text }) {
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
  const title = results.length > 1 ? `Result ${index + 1}` : "Result";
  const link = h("a", { href: consoleUrl(["sql"], { query: text }) }, "Link to this statement");
  return h(
    "section.result",
    { "aria-label": title },
    h(
      "div.buttons",
      h("h2", title),
      h("span.quiet", `as of ${clock(at)}`),
      link,
      button("Download CSV", "csv", { value: index }),
      results.length === 1 && button("Download Parquet", "parquet"),
    ),
    rows.length > 0
      ? wideTable(`Rows of ${title.toLowerCase()}`, names, rows.slice(0, ROWS_SHOWN).map(line))
      : h("p.empty", "No rows returned."),
    rows.length > ROWS_SHOWN &&
      h(
        "p.hint",
        `Showing ${ROWS_SHOWN} of ${count(rows.length)} rows. Download the result to see them all.`,
      ),
  );
}

function history() {
  const line = (text) => h("li", button(text, "take", { value: text }));
  return (
    recentStatements().length > 0 &&
    section("earlier", "Query history", h("ul.picks", recentStatements().map(line)))
  );
}

function catalog(tables) {
  const line = ([table, columns]) => {
    const name = table.toLowerCase();
    const all = columns.map((column) => column.name.toLowerCase()).join(", ");
    return h("li", button(name, "take", { value: `SELECT * FROM ${name} LIMIT 100` }), h("p.quiet", all));
  };
  return section(
    "catalog",
    "Tables",
    tables.size > 0 ? h("ul.picks", [...tables].map(line)) : h("p.empty", "No tables yet."),
  );
}
