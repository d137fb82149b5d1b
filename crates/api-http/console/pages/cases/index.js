// The Cases page: open and closed cases, results by rule, and appeals.

import {
  Async,
  Button,
  Card,
  Empty,
  Notice,
  PageHeader,
  Select,
  Tabs,
  toast,
} from "../../components/index.js";
import { count, duration, plural } from "../../lib/format.js";
import { useQuery } from "../../lib/hooks.js";
import { Failure, apiPath, get, nullIfMissing } from "../../lib/http.js";
import { consoleUrl } from "../../lib/links.js";
import { fullName } from "../../lib/policies.js";
import { navigate, useParams } from "../../lib/router.js";
import { author } from "../../lib/session.js";
import { html, useEffect, useRef } from "../../vendor/preact.js";
import { Appeals } from "../lists/appeals.js";
import { Results } from "./results.js";
import { useVerdicts, verdicts } from "./verdicts.js";
import { Workspace } from "./workspace.js";

/** Reading a queue briefly blocks all partitions, so it is not polled more often. */
const REFRESH_MS = 5000;

/** Loads the queues, ledgers and lists, and the names of the lists that must not be offered for blocking. */
async function loadDeclarations() {
  const [declared, { types }] = await Promise.all([
    get(apiPath("casework")),
    get(apiPath("entities", "types")),
  ]);
  const allowlists = types.flatMap(({ lists }) => lists).filter(({ effect }) => effect === "allow");
  return { ...declared, allowlists: allowlists.map(({ list }) => list) };
}

export default function Cases({ path: [part] }) {
  const [params] = useParams();
  useVerdicts(({ text, tone }) => toast(text, { tone }));
  const declared = useQuery(loadDeclarations, []);
  const isResolved = params.queue && !params.decision;
  const page = (content) => html`<${Frame} current=${part === "appeals" ? part : "open"}>${content}<//>`;
  if (part === "appeals") return page(html`<${Appeals} />`);
  if (!declared.data) return page(html`<${Async} query=${declared}>${() => null}<//>`);
  const { queues } = declared.data;
  if (queues.length === 0) {
    return page(html`<${Card}><${Empty} title="No review queues defined">
      To create one, add <code>[review]</code> with a capacity such as <code>a_day = 200</code> to a policy.
    <//><//>`);
  }
  if (!isResolved) return page(html`<${Resolve} ...${{ part, params }} />`);
  const queue = queues.find((item) => fullName(item) === params.queue);
  if (!queue) {
    return page(html`<${Card}><${Empty} title=${`Queue ${params.queue} not found`}>
      <a href=${consoleUrl(["cases"])}>Show available queues</a>
    <//><//>`);
  }
  if (part === "results")
    return html`<${Frame} current="results" queues=${queues}><${Results} queue=${queue} /><//>`;
  return html`<${Queue} key=${params.queue + params.status} id=${part} declared=${declared.data}
    ...${{ queue, params }} />`;
}

/** Redirects a link that names no queue, or that names a decision, to the full URL. */
function Resolve({ part, params }) {
  const target = useQuery(() => resolve(part, params), [part, params]);
  useEffect(() => void (target.data && navigate(target.data, { replace: true })), [target.data]);
  return html`<${Async} query=${target}>${() => null}<//>`;
}

async function resolve(part, { decision, ...params }) {
  const urlOf = (item) =>
    consoleUrl(["cases", item.id], { ...params, queue: item.queue, status: item.closed_at && "closed" });
  const first = (filter) => get(apiPath("cases"), { queue: params.queue, sort: "age", limit: 1, ...filter });
  if (decision) {
    for (const status of ["open", "closed"]) {
      const { cases } = await first({ decision, status });
      if (cases.length > 0) return urlOf(cases[0]);
    }
    throw new Failure("missing", `decision ${decision} is not part of a case`);
  }
  const found = part && part !== "results" && (await get(apiPath("cases", part)).catch(nullIfMissing));
  if (found) return urlOf(found.case);
  // Default to the queue that has waited longest.
  const { cases, queues } = await first({ customer: params.customer, status: params.status });
  const queue = params.queue ?? (cases[0] ?? queues[0])?.queue;
  return consoleUrl(["cases", part].filter(Boolean), { ...params, queue });
}

function Queue({ id, queue, declared, params }) {
  const { status, sort, customer, cursor, show } = params;
  const filter = {
    ...{ queue: params.queue, status, customer, cursor },
    sort: sort ?? (queue.money || status === "closed" ? null : "due"),
    assignee: show === "mine" ? author() : params.assignee,
    unassigned: show === "free" || null,
  };
  const list = useQuery(() => get(apiPath("cases"), filter), [filter], { pollMs: REFRESH_MS });
  useEffect(() => void (verdicts.completed > 0 && list.reload()), [verdicts.completed]);
  const all = useRef();
  all.current = list.data?.queues ?? all.current;
  const counts = all.current?.find((item) => item.queue === params.queue);
  return html`<${Frame} current=${status ?? "open"} queues=${declared.queues} counts=${all.current}>
    <${Workspace} ...${{ id, queue, declared, filter, list, counts }} />
  <//>`;
}

function summarize({ open, oldest_at, overdue, more_overdue }) {
  if (open === 0) return "No open cases";
  const waiting = duration(Math.max(Date.now() - Date.parse(oldest_at), 0));
  const late = overdue > 0 ? `, ${more_overdue ? "more than " : ""}${count(overdue)} overdue` : "";
  return `${plural(open, "open case")}, oldest waiting ${waiting}${late}`;
}

/** The header, tabs and verdict errors that all views share. */
function Frame({ current, queues = [], counts = [], children }) {
  const [{ queue }] = useParams();
  const countsOf = (name) => counts.find((item) => item.queue === name);
  const urlOf = (tab, queue) =>
    ["open", "closed"].includes(tab)
      ? consoleUrl(["cases"], { queue, status: tab === "closed" ? tab : null })
      : consoleUrl(["cases", tab], { queue });
  const tabs = ["Open", "Closed", "Results", "Appeals"].map((label) => {
    const id = label.toLowerCase();
    return { id, label, href: urlOf(id, queue) };
  });
  const option = (name) => [name, countsOf(name) ? `${name} (${count(countsOf(name).open)} open)` : name];
  const { messages } = verdicts;
  return html`
    <${PageHeader} title="Cases" subtitle=${countsOf(queue) ? summarize(countsOf(queue)) : "Manual review"}>
      ${
        queues.length > 0 &&
        html`<${Select} label="Queue" inline value=${queue} options=${queues.map(fullName).map(option)}
        onChange=${(name) => navigate(urlOf(current, name))} />`
      }
    <//>
    <${Tabs} label="Cases" ...${{ current, tabs }} />
    ${
      messages.length > 0 &&
      html`<${Notice} tone=${messages.some(({ tone }) => tone === "danger") ? "danger" : "warning"}
      actions=${html`<${Button} small onClick=${() => verdicts.dismiss()}>Dismiss<//>`}>
      ${messages.map(({ text }) => html`<p>${text}</p>`)}
    <//>`
    }
    ${children}
  `;
}
