// Imports a file into a policy. The server recognizes events that it already has, so this can be repeated.

import { ActionError, Button, Card, Notice, Stat, Stats, Table } from "../../components/index.js";
import { download } from "../../lib/browser.js";
import { toCsv } from "../../lib/csv.js";
import { count } from "../../lib/format.js";
import { post } from "../../lib/http.js";
import { packPath } from "../../lib/packs.js";
import { findPolicy } from "../../lib/policies.js";
import { html } from "../../vendor/preact.js";
import { readRows } from "./file.js";

const BATCH_ROWS = 1000;
const BATCH_BYTES = 400_000;
const REASONS_MAX = 10;
const REJECTS_CHARS_MAX = 20_000_000;

/** The number of seconds for which a request is retried, which covers a failover. */
const RETRIES_MAX = 60;

const encoder = new TextEncoder();
const jsonBytes = (fields) => encoder.encode(JSON.stringify(fields)).length;

async function send(path, body, signal) {
  for (let retries = 0; ; retries += 1) {
    signal.throwIfAborted();
    try {
      return await post(path, body);
    } catch (failure) {
      if (!["busy", "unreachable"].includes(failure.kind) || retries === RETRIES_MAX) throw failure;
      await new Promise((resolve) => setTimeout(resolve, 1000));
    }
  }
}

function* batches(rows) {
  for (let start = 0, end = 0; start < rows.length; start = end) {
    for (let size = 0; end < rows.length && end - start < BATCH_ROWS && size < BATCH_BYTES; end += 1) {
      size += rows[end].error ? 0 : jsonBytes(rows[end].fields);
    }
    yield rows.slice(start, end);
  }
}

/** Counts a rejected row. Errors are grouped by column, and those without a column only if they are equal. */
function reject(totals, { line, fields }, error, column) {
  const kind = column ?? error;
  const isListed = totals.reasons.has(kind) || totals.reasons.size < REASONS_MAX;
  const [key, example] = isListed ? [kind, error] : ["", "other problems"];
  if (!totals.reasons.has(key)) totals.reasons.set(key, { example, line, rows: 0 });
  totals.reasons.get(key).rows += 1;
  totals.rejected += 1;
  totals.rejectsChars += jsonBytes(fields) + error.length;
  if (totals.rejectsChars <= REJECTS_CHARS_MAX) totals.rejects.push([line, error, ...fields]);
}

/** Imports `file`, and passes the totals to `onProgress` after each request. Returns the final totals. */
export async function importFile({ pack, policy, file, format }, signal, onProgress) {
  const path = packPath(pack, "policies", policy, "import");
  const totals = { rows: 0, imported: 0, duplicates: 0, labeled: 0, rejected: 0, rejectsChars: 0 };
  Object.assign(totals, { reasons: new Map(), rejects: [], warnings: new Set() });
  // An empty row takes the place of a malformed one, because generated IDs depend on row numbers.
  const cells = ({ fields, error }) => (error ? [] : fields);

  // Identical rows without an ID are separate events, even if they are in different batches.
  const hasIds = Boolean(findPolicy(policy, pack)?.id_field);
  const copies = new Map();
  let eventColumns = null;
  const occurrence = (row) => {
    const event = JSON.stringify(eventColumns.map((column) => cells(row)[column]));
    copies.set(event, (copies.get(event) ?? -1) + 1);
    return copies.get(event);
  };

  for await (const { columns, rows, bytes } of readRows(file, format, (...request) =>
    send(...request, signal),
  )) {
    for (const batch of batches(rows)) {
      eventColumns ??= (await send(path, { columns, rows: [] }, signal)).event_columns;
      const occurrences = hasIds ? [] : batch.map(occurrence);
      const result = await send(
        path,
        { columns, rows: batch.map(cells), first_row: totals.rows + 1, occurrences },
        signal,
      );
      totals.rows += batch.length;
      totals.imported += result.imported + result.adopted;
      totals.duplicates += result.duplicates;
      totals.labeled += result.labeled;
      for (const { row, column, error } of result.rejected)
        reject(totals, batch[row], batch[row].error || error, column);
      for (const text of result.warnings) if (totals.warnings.size < REASONS_MAX) totals.warnings.add(text);
      onProgress({ ...totals });
    }
    totals.bytes = bytes;
  }
  return totals;
}

function Rejects({ file, totals: { reasons, rejects, rejected } }) {
  const columns = [
    { header: "Reason for rejection", rowHeader: true, cell: ({ example }) => example },
    { header: "First line", numeric: true, cell: ({ line }) => count(line) },
    { header: "Rows", numeric: true, cell: ({ rows }) => count(rows) },
  ];
  const save = () => download(`${file.name}.rejects.csv`, toCsv(rejects));
  const extent = rejects.length < rejected ? `the first ${count(rejects.length)} ` : "";
  return html`<${Table} label="Rejected rows" rows=${[...reasons.values()]} columns=${columns} />
    <div class="row">
      <${Button} icon="download" onClick=${save}>${`Download ${extent}rejected rows`}<//>
      <span class="muted">Correct them in your file, and import it again.</span>
    </div>`;
}

/** `job` is the state of `importFile`. */
export function ImportStatus({ file, job }) {
  const totals = job.result ?? job.progress;
  const action = job.isRunning
    ? html`<${Button} onClick=${job.stop}>Stop import<//>`
    : !job.result && html`<${Button} variant="primary" onClick=${job.run}>Resume import<//>`;
  const state = job.isRunning ? "Importing" : job.result ? "Imported" : "Incomplete import of";
  return html`<${Card} title=${`${state} ${file.name}`} actions=${action}
    subtitle=${!job.result && "Keep this page open. If you start again, no event is imported twice."}>
    <div class="stack">
      ${
        job.isRunning &&
        html`<progress class="setup-progress" aria-label="Import" max=${file.size}
        value=${totals?.bytes ?? 0} />`
      }
      <${ActionError} error=${job.error} />
      ${
        totals &&
        html`<${Stats}>
        <${Stat} label="New events" value=${count(totals.imported)} />
        <${Stat} label="Labels" value=${count(totals.labeled)} />
        <${Stat} label="Already stored" value=${count(totals.duplicates)} />
        <${Stat} label="Rejected" value=${count(totals.rejected)} tone=${totals.rejected > 0 && "danger"} />
      <//>`
      }
      ${[...(totals?.warnings ?? [])].map((text) => html`<${Notice} tone="warning">${text}<//>`)}
      ${totals?.rejected > 0 && html`<${Rejects} file=${file} totals=${totals} />`}
    </div>
  <//>`;
}
