// A table of search results. A result is `{ kind, name, href, detail }`.

import { Card, Table } from "../../components/index.js";
import { relativeTime } from "../../lib/format.js";
import { entityUrl } from "../../lib/links.js";
import { html } from "../../vendor/preact.js";
import { sentenceCase, total } from "../entities/common.js";

export function entityResult({ type, key, totals, status }) {
  const seen = totals.last_seen && `last seen ${relativeTime(totals.last_seen)}`;
  const detail = [`Events: ${total(totals, "events")}`, seen, status].filter(Boolean).join(" · ");
  return { kind: type, name: key, href: entityUrl(key, type), detail };
}

const COLUMNS = [
  {
    header: "Result",
    rowHeader: true,
    cell: (it) => html`<a href=${it.href}>${sentenceCase(it.kind)} ${it.name}</a>`,
  },
  { header: "Details", cell: ({ detail }) => detail },
];

export const Results = ({ title, results }) => html`<${Card} title=${title} flush>
  <${Table} label="Results" rows=${results} columns=${COLUMNS} rowKey=${(_, index) => index}
    rowHref=${({ href }) => href} />
<//>`;
