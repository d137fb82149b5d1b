// The Rules tab: a table of rules for each policy, or the form or suggestions that the URL selects.

import { ActionError, Async, Card, Loading, Notice, Segmented, TextField } from "../../components/index.js";
import { useMutation, useQuery } from "../../lib/hooks.js";
import { get } from "../../lib/http.js";
import { consoleUrl, decisionsUrl } from "../../lib/links.js";
import { packPath } from "../../lib/packs.js";
import { useParams } from "../../lib/router.js";
import { html, useState } from "../../vendor/preact.js";
import { NewRule, RuleForm } from "./rule-form.js";
import { PERIODS, RuleTable } from "./rule-table.js";
import { Suggestions } from "./suggestions.js";
import { Findings, editPack, errorsOf, summarize, useOutline } from "./validation.js";

/** Fetches the policies of the active and shadow versions, and of the version that the draft is based on. */
async function readVersions(pack, baseRuleset) {
  const read = async (ruleset) => {
    const { files } = ruleset === pack.ruleset ? pack : await get(packPath(pack.pack, "rulesets", ruleset));
    return (await editPack(pack, { files })).policies;
  };
  const rulesets = [pack.ruleset, pack.shadow, baseRuleset === pack.ruleset ? null : baseRuleset];
  const [active, shadow, base] = await Promise.all(rulesets.map((ruleset) => ruleset && read(ruleset)));
  return { active, shadow, base: base ?? active };
}

export function RulesTab({ pack, draft }) {
  const [params] = useParams();
  const query = useOutline(pack, { files: draft.files });
  const versions = useQuery(() => readVersions(pack, draft.base), [pack.ruleset, pack.shadow, draft.base]);
  const content = (outline) => {
    const props = { pack, draft, outline };
    const isNamed = ({ policy }) => [policy, `${pack.pack}.${policy}`].includes(params.policy ?? policy);
    const policies = outline.policies.filter(isNamed).sort((a, b) => a.scheduled - b.scheduled);
    const ruleIn = ({ rules }) => rules.find(({ rule, line }) => line && rule.name === params.rule);
    const matches = params.template || params.suggest ? policies.slice(0, 1) : policies.filter(ruleIn);
    if (matches.length !== 1) {
      return html`<${Async} query=${versions}>${(loaded) => html`<${RuleList} key=${params.rule} ...${props}
        versions=${loaded} isCurrent=${query.isCurrent} />`}<//>`;
    }
    const [policy] = matches;
    const key = `${policy.policy}.${params.rule}`;
    if (!query.isCurrent) return html`<${Loading} />`;
    if (params.suggest) return html`<${Suggestions} key=${key} ...${props} policy=${policy} />`;
    if (params.template) return html`<${NewRule} key=${key} ...${props} policy=${policy} />`;
    return html`<${RuleForm} key=${key} ...${props} policy=${policy} existing=${ruleIn(policy)} />`;
  };
  return html`<${Async} query=${query}>${content}<//>`;
}

function RuleList({ pack, draft, outline, versions, isCurrent }) {
  const [params, setParams] = useParams({ period: "7d" });
  const period = Object.hasOwn(PERIODS, params.period) ? params.period : "7d";
  const [filter, setFilter] = useState(params.rule ?? "");
  const edit = useMutation(async (policy, change) => {
    const { files } = await editPack(pack, { files: draft.files, policy, edits: [change] });
    draft.save(files, { immediately: true });
  });
  // A policy that the draft deletes, or whose file is not valid TOML, still runs.
  const missing = versions.active.filter(({ policy }) =>
    outline.policies.every((it) => it.policy !== policy),
  );
  const policies = [...outline.policies, ...missing].sort((a, b) => a.scheduled - b.scheduled);
  const isUnknown =
    params.rule && !policies.some(({ rules }) => rules.some(({ rule }) => rule.name === params.rule));
  const table = (policy, index) => html`<${RuleTable} key=${policy.policy}
    ...${{ pack, draft, policy, versions, period, filter }} isFirst=${index === 0}
    isReadOnly=${missing.includes(policy)} isBusy=${edit.isPending || !isCurrent}
    onEdit=${(change) => isCurrent && edit.run(policy.policy, change)} />`;
  const findings =
    outline.findings.length > 0 &&
    html`<${Card} title="Validation" subtitle=${summarize(outline.findings)}>
      <${Findings} pack=${pack} draft=${draft} findings=${outline.findings} /><//>`;
  const hasErrors = errorsOf(outline.findings).length > 0;
  return html`
    ${
      isUnknown &&
      html`<${Notice} title="This version has no rule named ${params.rule}">
      <a href=${decisionsUrl({ rule: params.rule, from: "-90d" })}>View its past decisions</a><//>`
    }
    ${hasErrors && findings}
    <${ActionError} error=${edit.error} />
    <div class="row between">
      <${TextField} label="Filter rules" hideLabel type="search" placeholder="Filter rules"
        value=${filter} onChange=${setFilter} />
      <${Segmented} label="Period" value=${period} onChange=${(period) => setParams({ period })}
        options=${Object.entries(PERIODS).map(([id, { label }]) => [id, label])} />
    </div>
    ${policies.map(table)}
    <p class="muted small">
      A declined event rarely gets a label, so few labels do not mean that a rule is wrong. See${" "}
      <a href=${consoleUrl(["rules", pack.pack, "performance"], draft.query)}>precision and recall</a>.
    </p>
    ${!hasErrors && findings}`;
}
