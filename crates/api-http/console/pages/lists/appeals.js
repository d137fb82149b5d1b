// The pending appeals of all ledgers, oldest entry first.

import { Async, Card, Empty, Table } from "../../components/index.js";
import { dateTime, plural } from "../../lib/format.js";
import { useQuery } from "../../lib/hooks.js";
import { get } from "../../lib/http.js";
import { consoleUrl } from "../../lib/links.js";
import { html } from "../../vendor/preact.js";
import { Disputes, ENTRIES_MAX, Origin, balanceText, ledgerPath } from "./ledger-entries.js";

const holderUrl = (holder) => consoleUrl(["lists", "ledgers"], { holder });

async function loadAppeals() {
  const load = async (ledger) => (await get(ledgerPath(ledger))).entries.map((entry) => ({ ledger, entry }));
  const byLedger = await Promise.all((await get("/api/v1/casework")).ledgers.map(load));
  return {
    rows: byLedger.flat().sort((a, b) => Date.parse(a.entry.at) - Date.parse(b.entry.at)),
    isTruncated: byLedger.some((rows) => rows.length >= ENTRIES_MAX),
  };
}

export function Appeals() {
  const query = useQuery(loadAppeals, []);
  const columns = [
    {
      header: "Holder",
      rowHeader: true,
      cell: ({ ledger, entry }) => html`<a href=${holderUrl(entry.holder)}>${ledger.of} ${entry.holder}</a>`,
    },
    { header: "Entry", cell: ({ ledger, entry }) => balanceText(ledger, entry.worth) },
    { header: "Added", nowrap: true, cell: ({ entry }) => dateTime(entry.at) },
    { header: "Reason", cell: (row) => html`<${Origin} ...${row} />` },
    { header: "Reason for appeal", cell: ({ entry }) => entry.appeal ?? "–" },
    {
      header: "Actions",
      hideHeader: true,
      numeric: true,
      cell: (row) => html`<${Disputes} ...${row} onChange=${query.reload} />`,
    },
  ];
  const content = ({ rows, isTruncated }) => {
    const title = rows.length > 0 ? plural(rows.length, "pending appeal") : "No pending appeals";
    return html`<${Card} flush title=${isTruncated ? `At least ${title}` : title}>
      <${Table} label="Appeals" rows=${rows} columns=${columns} rowKey=${({ entry }) => entry.entry}
        empty=${html`<${Empty}>To record an appeal, <a href=${holderUrl()}>look up the holder</a>.<//>`} />
    <//>`;
  };
  return html`<${Async} query=${query}>${content}<//>`;
}
