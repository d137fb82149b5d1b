// Browses and edits the entries of a list.

import {
  Async,
  Badge,
  Button,
  Card,
  Checkbox,
  DecisionLink,
  Empty,
  EntityLink,
  FileDrop,
  Pagination,
  Select,
  Table,
  TextArea,
  TextField,
  Time,
  openDialog,
  toast,
} from "../../components/index.js";
import { authorOptions, command } from "../../lib/cli.js";
import { uploadCsv } from "../../lib/csv.js";
import { count, dateTime, plural } from "../../lib/format.js";
import { useQuery } from "../../lib/hooks.js";
import { apiPath, get, nullIfMissing, post, postWithRetry } from "../../lib/http.js";
import { listUrl } from "../../lib/links.js";
import { findPolicy, fullName } from "../../lib/policies.js";
import { useParams } from "../../lib/router.js";
import { DURATIONS, fromNow } from "../../lib/time-range.js";
import { html, useState } from "../../vendor/preact.js";
import { Lookup } from "./lookup.js";

const PAGE_SIZE = 50;

const isExpired = ({ until }) => until !== null && Date.parse(until) <= Date.now();

/** Returns a string that sorts just before `text`, because the server's `after` cursor is exclusive. */
function predecessor(text) {
  const characters = [...text];
  const last = characters.pop().codePointAt(0);
  return characters.join("") + (last > 0 ? `${String.fromCodePoint(last - 1)}\u{10ffff}` : "");
}

export function ListEntries({ declarations, requested }) {
  const names = [...new Set(declarations.map(({ list }) => list))].sort();
  const list = requested || names[0];
  if (!list) {
    return html`<${Card}><${Empty} title="No lists defined">
      Declare a list in a policy with <code>[lists] blocked_users = "user_id"</code>.<//><//>`;
  }
  const link = (name) => html`<a href=${listUrl(name)} aria-current=${name === list && "page"}>${name}</a>`;
  return html`<div class="lists-layout">
    <nav class="lists-names" aria-label="All lists">${names.map(link)}</nav>
    <${List} key=${list} list=${list} uses=${declarations.filter((use) => use.list === list)} />
  </div>`;
}

function headline(list, entries, from, after) {
  if (from && entries[0]?.entry !== from) return `${from} is not on ${list}`;
  if (from) return `${from} ${isExpired(entries[0]) ? "was" : "is"} on ${list}`;
  if (after) return `${list}: entries after ${after}`;
  if (entries.length > PAGE_SIZE) return `${list} has more than ${PAGE_SIZE} entries`;
  return entries.length === 0
    ? `${list} is empty`
    : `${list} has ${plural(entries.length, "entry", "entries")}`;
}

function List({ list, uses }) {
  const [{ from, after }, setParams] = useParams();
  const [previous] = useState(() => new Map());
  const range = { after: from ? predecessor(from) : after, limit: PAGE_SIZE + 1 };
  const query = useQuery(
    async () => (await get(apiPath("lists", list), range).catch(nullIfMissing)) ?? {},
    [range],
  );
  const onChange = (text) => {
    toast(text);
    query.reload();
  };
  const usage = uses.map(
    (use) => `${fullName(use)} checks ${use.of} against this list (${use.match} match).`,
  );
  const content = ({ entries }) => {
    if (!entries) return html`<${Card}><${Empty} title=${`List ${list} not found`} /><//>`;
    const visible = entries.slice(0, PAGE_SIZE);
    const onNext = () => {
      previous.set(visible.at(-1).entry, { from, after });
      setParams({ from: null, after: visible.at(-1).entry });
    };
    const onPrevious = () => setParams({ from: null, after: null, ...previous.get(after) });
    return html`<${Card} flush title=${headline(list, entries, from, after)}
      subtitle=${usage.join(" ") || "No rules use this list."}>
      <${Table} label=${list} rows=${visible} columns=${columnsOf(list, uses, onChange)}
        rowKey=${({ entry }) => entry} empty=${range.after ? "No more entries." : "No entries."} />
      ${
        (range.after || entries.length > PAGE_SIZE) &&
        html`<${Pagination}
        onPrevious=${range.after && onPrevious} onNext=${entries.length > PAGE_SIZE ? onNext : null} />`
      }
    <//>`;
  };
  return html`<div class="stack">
    <div class="row between">
      <${Lookup} label="Search entries" value=${from}
        onSubmit=${(text) => setParams({ from: text, after: null })} />
      <div class="row">
        <${Button} icon="upload" shortcut="u" command=${command(["edit-list", list], { file: "FILE" })}
          onClick=${() => openDialog(uploadDialog(list, onChange))}>Upload CSV…<//>
        <${Button} icon="plus" variant="primary" shortcut="a" command=${command(["edit-list", list, "ENTRY"])}
          onClick=${() => openDialog(addDialog(list, onChange))}>Add…<//>
      </div>
    </div>
    <${Async} query=${query}>${content}<//>
  </div>`;
}

function columnsOf(list, uses, onChange) {
  const entityOf = (use) =>
    findPolicy(use.policy, use.pack)?.entities.find(({ column }) => column === use.of);
  const type = uses
    .filter((use) => use.match === "exact")
    .map(entityOf)
    .find(Boolean)?.name;
  const author = ({ author }) => {
    const [, id] = /^decision ([\da-f-]+)$/.exec(author ?? "") ?? [];
    return id ? html`<${DecisionLink} id=${id}>a rule<//>` : (author ?? "–");
  };
  const expiry = (it) => html`${dateTime(it.until)} ${isExpired(it) && html`<${Badge}>Expired<//>`}`;
  const removal = ({ entry }) => {
    const dialog = removeDialog(list, entry, onChange);
    return html`<${Button} small label=${`Remove ${entry}`} command=${dialog.command()}
      onClick=${() => openDialog(dialog)}>Remove…<//>`;
  };
  return [
    {
      header: "Entry",
      rowHeader: true,
      cell: ({ entry }) => (type ? html`<${EntityLink} kind=${type} id=${entry} />` : entry),
    },
    { header: "Expires", cell: (it) => (it.until ? expiry(it) : "Never") },
    { header: "Reason", cell: ({ reason }) => reason ?? "–" },
    { header: "Added by", hideOnPhone: true, cell: author },
    { header: "Added", hideOnPhone: true, nowrap: true, cell: ({ at }) => html`<${Time} value=${at} />` },
    { header: "Actions", hideHeader: true, numeric: true, cell: removal },
  ];
}

const EntryFields = () => html`
  <${Select} label="Duration" name="lasts" options=${[["", "Permanent"], ...DURATIONS]} />
  <${TextField} label="Reason" name="reason" maxlength="500" />`;

/** Returns the request body that adds `entries` with the values of a dialog. */
const addition = (entries, { lasts, reason, author }) => ({
  put: entries.map((entry) => ({ entry, until: fromNow(lasts), reason, author })),
});

/** Describes the entries of an addition that were listed already, given the server's counts. */
function existingText({ put, added, kept }) {
  const updated = put > added ? ` Updated ${plural(put - added, "existing entry", "existing entries")}.` : "";
  return kept > 0 ? `${updated} ${count(kept)} already listed for at least as long.` : updated;
}

function addDialog(list, onChange) {
  const entriesOf = ({ entries }) => (entries ?? "").split(/\s*\n\s*/).filter(Boolean);
  return {
    title: `Add to ${list}`,
    description: "Takes effect with the next event. Existing entries that last longer are unchanged.",
    fields: html`<${TextArea} label="Entries (one per line)" name="entries" rows="3" required
      spellcheck=${false} /><${EntryFields} />`,
    submit: "Add",
    needsAuthor: true,
    command: (values) =>
      command(["edit-list", list, ...entriesOf(values)], { for: values.lasts, ...authorOptions(values) }),
    async onSubmit(values) {
      const entries = entriesOf(values);
      const counts = await post(apiPath("lists", list), addition(entries, values));
      const isSingle = entries.length === 1 && counts.added === 1;
      const added = isSingle ? entries[0] : plural(counts.added, "entry", "entries");
      onChange(`Added ${added} to ${list}.${existingText(counts)}`);
    },
  };
}

const removeDialog = (list, entry, onChange) => ({
  title: `Remove ${entry} from ${list}`,
  description: "Takes effect with the next event. Backtests still apply the entry to earlier events.",
  submit: "Remove",
  danger: true,
  command: () => command(["edit-list", list, entry], { remove: true }),
  async onSubmit() {
    await post(apiPath("lists", list), { remove: [entry] });
    onChange(`Removed ${entry} from ${list}.`);
  },
});

const uploadDialog = (list, onChange) => ({
  title: `Upload CSV to ${list}`,
  description: "Entries are read from the first column. The file can be any size and has no header row.",
  fields: html`<${FileDrop} label="File" name="file" required /><${EntryFields} />
    <${Checkbox} label="Remove these entries instead of adding them" name="remove" />`,
  submit: "Upload",
  needsAuthor: true,
  command: ({ file, lasts, remove, ...rest }) =>
    command(["edit-list", list], {
      file: file?.name || "FILE",
      ...(remove ? { remove: true } : { for: lasts, ...authorOptions(rest) }),
    }),
  async onSubmit(values, work) {
    const totals = { put: 0, added: 0, kept: 0, removed: 0 };
    const remark = await uploadCsv(values.file, [], work, async (rows) => {
      const entries = rows.map(([entry]) => entry);
      const body = values.remove ? { remove: entries } : addition(entries, values);
      const counts = await postWithRetry(apiPath("lists", list), body, work.signal);
      for (const name of Object.keys(totals)) totals[name] += counts[name];
    });
    const verb = values.remove ? "removed from" : "added to";
    const changed = plural(totals.added + totals.removed, "entry", "entries");
    onChange(`${changed} ${verb} ${list}.${existingText(totals)}${remark}`);
  },
});
