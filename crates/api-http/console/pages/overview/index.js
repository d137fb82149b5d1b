// The Overview page: volume, rates, amounts and data quality over time.

import {
  Async,
  Button,
  Card,
  DateRangePicker,
  Empty,
  Notice,
  PageHeader,
  Select,
} from "../../components/index.js";
import { date, number } from "../../lib/format.js";
import { useQuery } from "../../lib/hooks.js";
import { get } from "../../lib/http.js";
import { findPolicy, fullName, usePolicies } from "../../lib/policies.js";
import { urlWith, useParams } from "../../lib/router.js";
import { hasPermission } from "../../lib/session.js";
import { h, html, useRef, useState } from "../../vendor/preact.js";
import { Dashboard } from "./dashboard.js";
import { readDefaults } from "./data.js";
import { DriftWarnings } from "./drift.js";

const ALL = "all";
const POLL_MS = 3000;

export default function Overview() {
  const [params, setParams] = useParams();
  const policies = usePolicies();
  const [isPaused, setPaused] = useState(false);
  const counters = useCounters(isPaused);
  const defaults = useDefaults();
  if (!defaults.data || defaults.data.isEmpty) {
    return html`<${PageHeader} title="Overview" />
      <${Async} query=${defaults}>${() => h(GetStarted, { policies: counters?.policies ?? [] })}<//>`;
  }
  const { names, rangeOf, archived } = defaults.data;
  const requested = params.policy ?? names[0] ?? ALL;
  const policy = findPolicy(requested);
  const name = policy ? fullName(policy) : requested;
  const initial = rangeOf(name);
  const range = {
    from: params.from ?? initial.from,
    to: params.to ?? (params.from ? undefined : initial.to),
  };
  const filter = { ...range, policy: name === ALL ? null : name };
  const isLive = !isPaused && !range.to;
  const stored = policies.filter((item) => item.stores_decisions).map(fullName);
  const options = [...new Set([...names, ...stored, name])].filter((item) => item !== ALL).sort();
  if (stored.length > 0 || name === ALL) options.unshift([ALL, "All policies"]);
  const pause = html`<${Button} icon=${isPaused ? "play" : "pause"} shortcut="p"
    onClick=${() => setPaused(!isPaused)}>${isPaused ? "Resume" : "Pause"}<//>`;
  const key = JSON.stringify(filter);
  const content = h(Dashboard, { key, filter, isLive });
  return html`<${PageHeader} title="Overview" subtitle=${status(counters, isPaused)}>
      <${Select} label="Policy" inline value=${name} options=${options}
        onChange=${(next) => setParams({ policy: next })} />
      <${DateRangePicker} ...${range} onChange=${setParams} />
      ${!range.to && pause}
    <//>
    <${DriftWarnings} isLive=${isLive} />
    ${initial.to === undefined && !range.to && archived.has(name) && h(OlderEvents, archived.get(name))}
    ${content}`;
}

function OlderEvents({ from, to }) {
  const show = html`<${Button} small href=${urlWith({ from, to })}>Show imported events<//>`;
  return html`<${Notice} actions=${show}>
    This policy has imported events from ${date(from)} to ${date(to)}.
  <//>`;
}

/** Reads the initial view, and polls until the server has a decision. */
function useDefaults() {
  const [isEmpty, setEmpty] = useState(false);
  const load = async () => {
    const defaults = await readDefaults();
    setEmpty(defaults.isEmpty);
    return defaults;
  };
  return useQuery(load, [], { pollMs: isEmpty ? POLL_MS : 0 });
}

/** Polls the server's counters, and adds the rate since the last poll unless they were reset. */
function useCounters(isPaused) {
  const last = useRef();
  const load = async () => {
    const [before, now] = [last.current, await get("/api/v1/decisions/summary")];
    last.current = now;
    const seconds = (Date.parse(now.as_of) - Date.parse(before?.as_of)) / 1000;
    const added = now.decisions_total - before?.decisions_total;
    return { ...now, perSecond: seconds > 0 && added >= 0 ? added / seconds : null };
  };
  const { data, error } = useQuery(load, [], { pollMs: isPaused ? 0 : POLL_MS });
  return error ? null : data;
}

function status(counters, isPaused) {
  const load = `${number(counters?.perSecond)} decisions/s, p99 ${number(counters?.latency_ms.p99)} ms`;
  return isPaused ? "Paused" : `Server: ${load}`;
}

function GetStarted({ policies }) {
  const canSetUp = hasPermission("RULES") || hasPermission("ALLPROC");
  const actions = html`${canSetUp && h(Button, { variant: "primary", href: "/console/setup" }, "Open Setup")}
    <${Button} href="/openapi.json">OpenAPI specification<//>`;
  const call = ({ policy, procedure }) =>
    html`<li><code>POST /api/v1/procedures/${procedure}</code> evaluates policy ${policy}</li>`;
  return html`<${Card} title="Get started">
    <${Empty} title="No decisions yet" actions=${actions}>
      Create rules from a CSV file of past events, or send an event to a policy.
    <//>
    ${policies.length > 0 && html`<ul class="overview-calls muted small">${policies.map(call)}</ul>`}
  <//>`;
}
