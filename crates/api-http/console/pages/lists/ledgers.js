// The declared ledgers, and a holder's penalties, rewards and tags.

import {
  Async,
  Badge,
  Button,
  Card,
  Empty,
  EntityLink,
  Select,
  Table,
  TextField,
  openDialog,
  toast,
} from "../../components/index.js";
import { authorOptions, command } from "../../lib/cli.js";
import { count, dateTime, duration, plural } from "../../lib/format.js";
import { useQuery } from "../../lib/hooks.js";
import { get, post } from "../../lib/http.js";
import { useParams } from "../../lib/router.js";
import { DURATIONS } from "../../lib/time-range.js";
import { html } from "../../vendor/preact.js";
import { Disputes, ENTRIES_MAX, Origin, balanceText, ledgerName, ledgerPath } from "./ledger-entries.js";
import { Lookup } from "./lookup.js";

function terms({ kind, lasts_s, decays, most }) {
  const lifetime = `${decays ? "decays over" : "expires after"} ${duration(lasts_s * 1000)}`;
  return kind === "tag" ? lifetime : `${lifetime}, capped at ${plural(most, "point")}`;
}

const COLUMNS = [
  { header: "Name", rowHeader: true, cell: ledgerName },
  { header: "Type", cell: ({ kind }) => kind },
  { header: "Entity", cell: ({ of }) => of },
  { header: "Limits", cell: terms },
];

/** Loads a holder's balance and entries. Sets `keyError` if the key is invalid for the ledger's entity. */
async function loadStatement(ledger, holder) {
  try {
    return { ...(await get(ledgerPath(ledger, holder))), ledger };
  } catch (failure) {
    if (failure.code !== "aborted") throw failure;
    return { ledger, holder, balance: 0, entries: [], keyError: failure.message };
  }
}

export function Ledgers({ ledgers }) {
  const [{ holder }, setParams] = useParams();
  const load = () => Promise.all(ledgers.map((ledger) => loadStatement(ledger, holder)));
  const query = useQuery(holder ? load : null, [holder]);
  if (ledgers.length === 0) {
    return html`<${Card}><${Empty} title="No penalties, rewards or tags defined">
      Declare them in a policy under <code>[penalties]</code>, <code>[rewards]</code> or <code>[tags]</code>.
    <//><//>`;
  }
  const content = (statements) => {
    const held = statements.filter((it) => it.balance > 0).map((it) => balanceText(it.ledger, it.balance));
    const summary = new Intl.ListFormat("en").format(held) || "no penalties, rewards or tags";
    return html`<h2><${EntityLink} id=${holder} /> has ${summary}</h2>
      ${statements.map((statement) => html`<${Statement} ...${statement} onChange=${query.reload} />`)}`;
  };
  return html`
    <${Lookup} label=${`Look up ${[...new Set(ledgers.map(({ of }) => of))].join(" or ")}`} value=${holder}
      onSubmit=${(text) => setParams({ holder: text })} />
    ${
      holder
        ? html`<${Async} query=${query}>${content}<//>`
        : html`<${Card} title=${plural(ledgers.length, "ledger")} flush>
          <${Table} label="Ledgers" rows=${ledgers} columns=${COLUMNS} rowKey=${ledgerName} /><//>`
    }`;
}

function status({ state, until, appeal, ruling, ruled_by }) {
  const text = state === "given" && Date.parse(until) <= Date.now() ? "expired" : state;
  const outcome = [ruled_by && `by ${ruled_by}`, ruling].filter(Boolean).join(": ");
  return html`<${Badge} tone=${state === "appealed" ? "warning" : "neutral"}>${text}<//> ${outcome}
    ${appeal && html`<div class="muted small">Appeal: ${appeal}</div>`}`;
}

function Statement({ ledger, holder, balance, entries, keyError, onChange }) {
  const name = ledgerName(ledger);
  const tagged = balance > 0 ? "tagged" : "not tagged";
  const columns = [
    { header: "Added", rowHeader: true, nowrap: true, cell: ({ at }) => dateTime(at) },
    { header: "Expires", nowrap: true, cell: ({ until }) => dateTime(until) },
    {
      header: "Points",
      numeric: true,
      cell: ({ worth, points }) => (worth === points ? count(points) : `${worth} of ${points}`),
    },
    { header: "Reason", cell: (entry) => html`<${Origin} entry=${entry} />` },
    { header: "Status", cell: status },
    {
      header: "Actions",
      hideHeader: true,
      numeric: true,
      cell: (entry) => html`<${Disputes} ledger=${ledger} entry=${entry} onChange=${onChange} />`,
    },
  ];
  const add = html`<${Button} small icon="plus" label=${`Add entry: ${ledger.ledger}`}
    command=${command(["ledger", "give", name, holder])}
    onClick=${() => openDialog(addDialog(ledger, holder, onChange))}>Add entry…<//>`;
  const limit = `Showing the latest ${ENTRIES_MAX} entries. The balance includes all entries.`;
  return html`<${Card} flush title=${`${name}: ${ledger.kind === "tag" ? tagged : plural(balance, "point")}`}
    subtitle=${`Per-${ledger.of} ${ledger.kind}; ${terms(ledger)}.`} actions=${!keyError && add}
    footer=${entries.length >= ENTRIES_MAX && limit}>
    <${Table} label=${name} rows=${entries} columns=${columns} rowKey=${({ entry }) => entry}
      empty=${keyError ?? "No entries."} />
  <//>`;
}

function addDialog(ledger, holder, onChange) {
  const words = ({ points }) => ["ledger", "give", ledgerName(ledger), holder, ...(points ? [points] : [])];
  const durations = [["", `Default (${duration(ledger.lasts_s * 1000)})`], ...DURATIONS];
  return {
    title: `Add ${ledger.ledger} entry for ${holder}`,
    description: "Takes effect with the next event.",
    fields: html`
      ${
        ledger.kind !== "tag" &&
        html`<${TextField} label="Points" name="points" type="number" min="1"
        max=${ledger.most} defaultValue="1" required />`
      }
      <${Select} label="Duration" name="lasts" options=${durations} />
      <${TextField} label="Reason" name="reason" maxlength="500" />`,
    submit: "Add",
    needsAuthor: true,
    command: (values) => command(words(values), { for: values.lasts, ...authorOptions(values) }),
    async onSubmit({ points, lasts, reason, author }) {
      const body = { points: Number(points ?? 1), lasts, reason, author };
      const { balance } = await post(ledgerPath(ledger, holder, "give"), body);
      toast(`${holder} now has ${balanceText(ledger, balance)}.`);
      onChange();
    },
  };
}
