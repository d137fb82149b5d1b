// The Drift page: the distribution of each field, feature and score, compared with a baseline.

import { Async, Card, DateRangePicker, Empty, PageHeader, Select } from "../../components/index.js";
import { useQuery } from "../../lib/hooks.js";
import { apiPath, get } from "../../lib/http.js";
import { findPolicy, fullName, usePolicies } from "../../lib/policies.js";
import { useParams } from "../../lib/router.js";
import { resolveRange } from "../../lib/time-range.js";
import { h, html } from "../../vendor/preact.js";
import { Report } from "./report.js";

const DEFAULT_FROM = "-24h";

export default function Drift() {
  const [params, setParams] = useParams();
  const policies = usePolicies().filter((item) => item.stores_decisions);
  const busiest = useQuery(readBusiest);
  const policy =
    findPolicy(params.policy) ?? (busiest.data && (findPolicy(busiest.data.name) ?? policies[0]));
  const query = useQuery(policy && (() => measure(policy, params)), [
    policy && fullName(policy),
    [params.from, params.to, params.baseline_from, params.baseline_to],
  ]);
  if (!policy) {
    const empty = html`<${Card} title="Variables">
      <${Empty} title="No policies">Deploy a pack to monitor its events.<//>
    <//>`;
    return html`<${PageHeader} title="Drift" />
      <${Async} query=${busiest}>${() => empty}<//>`;
  }

  const setRecent = ({ from, to }) => setParams({ from: from === DEFAULT_FROM ? null : from, to });
  const setBaseline = ({ from, to }) => setParams({ baseline_from: from, baseline_to: to });
  return html`<${PageHeader} title="Drift" subtitle="Fields, features and scores compared with a baseline">
      <${Select} label="Policy" inline value=${fullName(policy)} options=${policies.map(fullName).sort()}
        onChange=${(name) => setParams({ policy: name, variable: null })} />
    <//>
    <div class="drift-periods">
      <div class="row">
        <span class="muted">Recent</span>
        <${DateRangePicker} label="Recent period" presets=${["1h", "24h", "7d"]}
          from=${params.from ?? DEFAULT_FROM} to=${params.to} onChange=${setRecent} />
      </div>
      <div class="row">
        <span class="muted">Baseline</span>
        <${DateRangePicker} label="Baseline" presets=${["30d", "90d"]} allowAll allLabel="Earlier weeks"
          from=${params.baseline_from} to=${params.baseline_to} onChange=${setBaseline} />
      </div>
    </div>
    <${Async} query=${query}>${(report) => h(Report, { report })}<//>`;
}

/** Finds the policy with the most decisions in the last 24 hours. */
async function readBusiest() {
  const { rows } = await get("/api/v1/decisions/totals", { group_by: "policy" });
  const [first] = rows.sort((a, b) => b.count - a.count);
  return { name: first && fullName(first) };
}

function measure({ pack, policy }, params) {
  const baseline = resolveRange({ from: params.baseline_from, to: params.baseline_to });
  return get(apiPath("packs", pack, "policies", policy, "drift"), {
    ...resolveRange(params),
    baseline_from: baseline.from,
    baseline_to: baseline.to,
  });
}
