// The rules that the server learns from the labeled events that the draft accepts.

import { Estimate, intervalText } from "../../components/accuracy.js";
import {
  ActionBadge,
  ActionError,
  Button,
  Card,
  DateRangePicker,
  Empty,
  Notice,
  Progress,
  Stat,
  Stats,
  Table,
  TextField,
  toast,
} from "../../components/index.js";
import { count, date, number, percent, plural } from "../../lib/format.js";
import { packPath } from "../../lib/packs.js";
import { navigate, urlWith } from "../../lib/router.js";
import { resolveRange } from "../../lib/time-range.js";
import { html, useState } from "../../vendor/preact.js";
import { runWhenIdle, useAnalysis } from "../release/job.js";
import { Reason } from "./reason.js";
import { withCode } from "./validation.js";

const RECENT = { from: "-90d", to: null };
const ALL = { from: null, to: null };

const listUrl = () => urlWith({ policy: null, suggest: null });

/** Runs the job for the draft's files. A result is discarded if they change, so it cannot undo an edit. */
export function Suggestions({ pack, draft, policy: { policy } }) {
  const [options, setOptions] = useState({});
  const [chosenRange, setRange] = useState(null);
  const request = { policy, files: draft.files, options };
  const work = async (signal, onProgress) => {
    const run = async (range) => {
      const { from: since, to: until } = resolveRange(range);
      const body = { ...request, since, until };
      return { ...(await runWhenIdle(packPath(pack.pack, "suggest"), body, signal, onProgress)), range };
    };
    if (chosenRange) return run(chosenRange);

    // Imported events are often old, so the full history is used if the recent one is too small.
    const recent = await run(RECENT).catch((failure) => {
      if (failure.code !== "no_events") throw failure;
    });
    return recent?.learning ? recent : run(ALL);
  };
  const job = useAnalysis(work, [request, chosenRange], true);
  const { result } = job;

  const search = (limits) => {
    setOptions(limits);
    job.run();
  };
  const add = () => {
    draft.save({ ...draft.files, ...result.files }, { immediately: true });
    toast(`${plural(result.rules.length, "rule")} added to the draft.`);
    navigate(listUrl());
  };

  const hasRules = result?.rules.length > 0;
  const actions = html`<${Button} href=${listUrl()}>Cancel<//>
    ${hasRules && html`<${Button} variant="primary" icon="plus" onClick=${add}>Add to draft<//>`}`;
  const warning = (text) =>
    html`<${Notice} tone="warning">${withCode(text[0].toUpperCase() + text.slice(1))}<//>`;
  return html`<${Card} title="Suggest rules for ${policy}" actions=${actions}
      subtitle="Learns from the labeled fraud that your draft accepts. Nothing changes until you release it.">
      <div class="stack">
        <div class="toolbar">
          <${DateRangePicker} ...${chosenRange ?? result?.range ?? RECENT} presets=${["7d", "30d", "90d"]} allowAll
            onChange=${setRange} />
        </div>
        <${Limits} onSubmit=${search} />
        ${job.isRunning && html`<${Progress} ...${job.progress} />`}
        <${ActionError} error=${job.error} />
        ${result?.warnings.map(warning)}
        ${result && !hasRules && html`<${Empty} title="No rules to suggest" />`}
      </div>
    <//>
    ${hasRules && html`<${Totals} ...${result} /><${SuggestedRules} ...${result} />`}`;
}

function Limits({ onSubmit }) {
  const [typed, setTyped] = useState({});
  const field = (name) => ({
    type: "number",
    value: typed[name] ?? "",
    onChange: (text) => setTyped({ ...typed, [name]: text }),
  });
  const submit = (event) => {
    event.preventDefault();
    const given = Object.entries(typed).filter(([, text]) => (text ?? "") !== "");
    onSubmit(Object.fromEntries(given.map(([name, text]) => [name, Number(text)])));
  };

  return html`<form class="toolbar rules-limits" onSubmit=${submit}>
    <${TextField} label="Maximum rules" min="1" max="50" placeholder="10" ...${field("max_rules")} />
    <${TextField} label="Total reviews per day" min="0" max="1000000000" placeholder="Policy's capacity"
      ...${field("reviews_per_day")} />
    <${Button} type="submit" icon="refresh">Search again<//>
  </form>`;
}

function Totals({ accuracy, reviews_per_day: reviews }) {
  const estimate = (label, name) =>
    accuracy &&
    html`<${Stat} label=${label} value=${percent(accuracy[name])}
      hint=${intervalText(accuracy[`${name}_interval`])} />`;

  return html`<${Stats} label="All suggested rules together">
    ${estimate("Missed fraud caught", "recall")}
    ${estimate("Precision", "precision")}
    <${Stat} label="Additional reviews per day" value=${number(reviews)} />
  <//>`;
}

function SuggestedRules({ rules, features, learning, validation }) {
  const title = ({ rule }) => html`<div><${Reason} rule=${rule} /></div>
    <div class="rules-condition complete">${rule.when}</div>`;
  const effect = ({ rule, declines }) => html`<div class="rules-badges">
    <${ActionBadge} action=${rule.action ?? (declines ? "Decline" : "Review")}
      outcome=${declines ? "reject" : "review"} />
    ${rule.points > 0 && html`<span class="nowrap">+${plural(rule.points, "point")}</span>`}
  </div>`;
  const precision = (row) => html`<${Estimate} metrics=${row.validation} name="precision" />`;
  const columns = [
    { header: "Rule", rowHeader: true, class: "rules-name", cell: title },
    { header: "Action", hideOnPhone: true, cell: effect },
    { header: "Hits per day", numeric: true, cell: (row) => number(row.hits_per_day) },
    {
      header: "Fraud caught",
      numeric: true,
      hideOnPhone: true,
      cell: (row) => count(row.validation?.frauds),
    },
    { header: "Precision", numeric: true, cell: precision },
  ];

  const period = ({ from, to, events, frauds }) =>
    `${plural(events, "event")} (${count(frauds)} fraudulent) from ${date(from)} to ${date(to)}`;
  const feature = ([name, expression]) =>
    html`<li class="rules-condition complete">${name} = ${expression}</li>`;
  const definitions = Object.entries(features).map(feature);
  const footer = html`<div class="stack tight">
    ${definitions.length > 0 && html`<h3>New features</h3><ul>${definitions}</ul>`}
    <p class="muted small">
      ${learning && validation && `Learned from ${period(learning)}. Validated on ${period(validation)}. `}
      Fraud caught and precision are measured on the validation events that no earlier suggestion matches.
      Ranges are 95% confidence intervals.
    </p>
  </div>`;

  return html`<${Card} title=${plural(rules.length, "suggested rule")} flush footer=${footer}>
    <${Table} label="Suggested rules" rows=${rules} columns=${columns} />
  <//>`;
}
