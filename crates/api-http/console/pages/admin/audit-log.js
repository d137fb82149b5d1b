// The paginated audit log, newest entry first.

import { Async, Badge, Card, Command, Pagination, Table, Time } from "../../components/index.js";
import { count, plural } from "../../lib/format.js";
import { useQuery } from "../../lib/hooks.js";
import { get } from "../../lib/http.js";
import { useParams } from "../../lib/router.js";
import { html } from "../../vendor/preact.js";

const PAGE_SIZE = 50;

const eventBadge = ({ kind }) =>
  html`<${Badge} tone=${kind.includes("refus") ? "danger" : "neutral"}>${kind.replaceAll("_", " ")}<//>`;

const COLUMNS = [
  { header: "Entry", numeric: true, cell: (row) => count(row.serial) },
  { header: "Time", cell: (row) => html`<${Time} micros=${row.at_us} />` },
  { header: "User", cell: (row) => row.user_name || "–" },
  { header: "Event", cell: eventBadge },
  { header: "Subject", class: "break", cell: (row) => row.subject },
  { header: "Source", class: "muted", cell: (row) => row.origin },
];

async function readPage(before) {
  const from = before && Math.max(before - PAGE_SIZE, 0);
  const { rows } = await get("/api/v1/audit", { from, limit: PAGE_SIZE });
  return rows.filter((row) => !before || row.serial < before).reverse();
}

export function AuditLog() {
  const [params, setParams] = useParams();
  const before = /^[1-9]\d{0,14}$/.test(params.before) ? Number(params.before) : null;
  const query = useQuery(() => readPage(before), [before], { keepPrevious: true });
  const content = (rows) => {
    const oldest = rows.length === PAGE_SIZE ? rows.at(-1).serial : 0;
    return html`<${Card} title="Audit log" flush actions=${html`<${Command} text="tollgate audit verify" />`}
      subtitle="Entries form a hash chain. Verify it to detect modified or deleted entries.">
      <${Table} label="Audit log" columns=${COLUMNS} rows=${rows} empty="No entries." />
      <${Pagination} previous="Newest entries" onPrevious=${before && (() => setParams({ before: null }))}
        next="Older entries" onNext=${oldest > 0 && (() => setParams({ before: oldest }))}>
        ${plural(rows.length, "entry", "entries")}, newest first
      <//>
    <//>`;
  };
  return html`<${Async} query=${query}>${content}<//>`;
}
