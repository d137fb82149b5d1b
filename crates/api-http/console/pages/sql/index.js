// The SQL editor, with autocompletion, downloads and query history. A URL can prefill a statement but never
// runs it, because links are untrusted.

import { CodeEditor } from "../../components/code-editor.js";
import { ActionError, Async, Button, Card, Empty, PageHeader } from "../../components/index.js";
import { useMutation, useQuery, useStoredState } from "../../lib/hooks.js";
import { Failure } from "../../lib/http.js";
import { useParams } from "../../lib/router.js";
import { hasPermission } from "../../lib/session.js";
import { readSystemViews, readTables, runSql } from "../../lib/sql.js";
import { html, useLayoutEffect, useMemo, useRef, useState } from "../../vendor/preact.js";
import { Results } from "./results.js";

const HISTORY_MAX = 10;
const KEYWORDS =
  "SELECT DISTINCT FROM WHERE GROUP ORDER HAVING LIMIT OFFSET BETWEEN COUNT INSERT VALUES UPDATE DELETE";

/**
 * Returns completions: tables where a table name is expected, otherwise keywords and columns. Columns are
 * limited to the tables in the statement, if it names any.
 */
function completions(tables, statement, before) {
  const [, schema] = /\b(?:FROM|JOIN|INTO|UPDATE|TABLE)\s+(\w+\.|)$/.exec(before.toUpperCase()) ?? [];
  if (schema !== undefined) {
    const names = [...tables.keys()].filter((name) => name.startsWith(schema));
    return names.map((name) => ({ label: name.slice(schema.length).toLowerCase() }));
  }
  const named = (statement.toUpperCase().match(/[\w.]+/g) ?? []).filter((name) => tables.has(name));
  const columns = (named.length > 0 ? named : [...tables.keys()]).flatMap((table) => tables.get(table));
  const labels = new Set([...columns.map(({ name }) => name.toLowerCase()), ...KEYWORDS.split(" ")]);
  return [...labels].map((label) => ({ label }));
}

/** A list of `{ label, statement, detail }` items that can be copied into the editor. */
function Statements({ items, onPick, ...card }) {
  const item = ({ statement, label = statement, detail }) => html`<li key=${statement}>
    <button type="button" class="mono truncate" onClick=${() => onPick(statement)}>${label}</button>
    ${detail && html`<p class="muted small">${detail}</p>`}
  </li>`;
  return html`<${Card} flush ...${card}>
    ${items.length > 0 && html`<ul class="sql-statements">${items.map(item)}</ul>`}
    ${items.length === 0 && html`<${Empty}>None yet.<//>`}
  <//>`;
}

const tableItem = ([table, columns]) => ({
  label: table.toLowerCase(),
  statement: `SELECT * FROM ${table.toLowerCase()} LIMIT 100`,
  detail: columns.map(({ name }) => name.toLowerCase()).join(", "),
});

/** Returns a mutation that runs SQL, extended with `cancel` and the `history` of statements. */
function useExecution(onSchemaChange) {
  const [history, setHistory] = useStoredState("sql", []);
  const controller = useRef();
  const cancel = () => controller.current?.abort();
  useLayoutEffect(() => cancel, []);
  const execution = useMutation(async (text) => {
    if (!text) return;
    setHistory([...new Set([text, ...history])].slice(0, HISTORY_MAX));
    const { signal } = (controller.current = new AbortController());
    const start = performance.now();
    const results = await runSql(text, signal).catch((failure) => {
      throw signal.aborted ? new Failure("unreachable", "Stopped waiting for the statement") : failure;
    });
    if (results.some((result) => result.changed_schema)) onSchemaChange();
    return { text, results, ms: performance.now() - start, at: Date.now() };
  });
  return { ...execution, cancel, history };
}

function Editor({ tables, onSchemaChange }) {
  const [{ query = "" }] = useParams();
  const [text, setText] = useState(query);
  const [cursor, setCursor] = useState();
  useLayoutEffect(() => setText(query), [query]);
  const { run, cancel, history, isPending, data, error } = useExecution(onSchemaChange);
  const submit = (statement) => void run(statement.trim());
  const pick = (statement) => {
    setText(statement);
    setCursor({});
  };
  // Do not render thousands of cells again on every keystroke.
  const results = useMemo(() => data && html`<${Results} response=${data} />`, [data]);
  const recent = history.map((statement) => ({ statement }));
  return html`<div class="split">
    <div class="stack">
      <${Card} title="Statement">
        <${CodeEditor} label="Statement" language="sql" placeholder="SELECT … FROM … WHERE … LIMIT 100"
          value=${text} cursor=${cursor} autoFocus onChange=${setText} onSubmit=${submit}
          complete=${(before) => completions(tables, text, before)} />
        <div class="row">
          <${Button} variant="primary" icon="play" pending=${isPending} onClick=${() => submit(text)}>
            ${isPending ? "Running…" : "Run"}
          <//>
          ${isPending && html`<${Button} onClick=${cancel}>Stop waiting<//>`}
          <span class="muted hide-on-phone"><kbd>Ctrl</kbd> <kbd>Enter</kbd></span>
        </div>
      <//>
      <${ActionError} error=${error} />
      ${results}
    </div>
    <div class="stack">
      ${recent.length > 0 && html`<${Statements} title="Query history" items=${recent} onPick=${pick} />`}
      <${Statements} title="Tables and views" items=${[...tables].map(tableItem)}
        onPick=${pick} />
    </div>
  </div>`;
}

export default function Sql() {
  const catalog = useQuery(readTables);
  // The editor does not wait for the views, which are only suggestions.
  const { data: views = [] } = useQuery(readSystemViews);
  const access = hasPermission("SQL") ? "Changes are committed immediately." : "You have read-only access.";
  return html`<${PageHeader} title="SQL" subtitle=${access} />
    <${Async} query=${catalog}>
      ${(tables) => html`<${Editor} tables=${new Map([...views, ...tables])}
        onSchemaChange=${catalog.reload} />`}
    <//>`;
}
