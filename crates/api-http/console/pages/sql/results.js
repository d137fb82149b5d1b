// The results of the statements that were run.

import { Button, Card, Command, Notice, Table } from "../../components/index.js";
import { sqlColumn } from "../../components/sql-column.js";
import { download } from "../../lib/browser.js";
import { tollgate } from "../../lib/cli.js";
import { clock, count, number, plural } from "../../lib/format.js";
import { useUnmountSignal } from "../../lib/hooks.js";
import { consoleUrl } from "../../lib/links.js";
import { queryToParquet, resultToCsv } from "../../lib/sql.js";
import { html } from "../../vendor/preact.js";

/** Maximum number of rows displayed. Downloads contain all rows. */
const ROWS_SHOWN = 500;

function describe({ rows, changed_rows, changed_schema }) {
  if (changed_schema) return "Done";
  return rows ? plural(rows.length, "row") : `${plural(changed_rows, "row")} changed`;
}

function ResultTable({ result, index, response: { text, results, at } }) {
  const signal = useUnmountSignal();
  const { rows } = result;
  const title = results.length > 1 ? `Result ${index + 1}` : "Result";
  const columns = result.columns.map((column, position) => sqlColumn(column, (row) => row[position]));
  const saveCsv = () => download("result.csv", resultToCsv(result));
  const saveParquet = async () => download("result.parquet", await queryToParquet(text, signal));
  const parquet = html`<${Button} small icon="download" onClick=${saveParquet}>Download Parquet<//>`;
  const actions = html`
    <${Button} small icon="link" href=${consoleUrl(["sql"], { query: text })}>Link to this statement<//>
    <${Button} small icon="download" onClick=${saveCsv}>Download CSV<//>
    ${results.length === 1 && parquet}`;
  const footer =
    rows.length > ROWS_SHOWN &&
    `Showing ${ROWS_SHOWN} of ${count(rows.length)} rows. Download the result to see them all.`;
  return html`<${Card} class="sql-result" title=${title} subtitle="As of ${clock(at)}" actions=${actions}
    footer=${footer} flush>
    <${Table} label=${title} columns=${columns} rows=${rows.slice(0, ROWS_SHOWN)} empty="No rows returned." />
  <//>`;
}

export function Results({ response }) {
  const { text, results, ms } = response;
  const warnings = results.flatMap((result) => result.warnings ?? []);
  const table = (result, index) =>
    result.rows && html`<${ResultTable} result=${result} index=${index} response=${response} />`;
  return html`
    <${Notice} tone="success" role="status">
      ${results.map(describe).join(", ") || "Done"} in ${number(ms)} ms
    <//>
    ${warnings.map((warning) => html`<${Notice} tone="warning">${warning}<//>`)}
    ${results.map(table)}
    <${Command} text=${tollgate(["sql", text])} />`;
}
