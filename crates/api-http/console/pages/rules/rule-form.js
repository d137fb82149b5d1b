// The form that adds or changes a rule. The server applies the edits, so the form never handles TOML.

import { CodeEditor } from "../../components/code-editor.js";
import {
  ActionError,
  Button,
  Card,
  Notice,
  Properties,
  Select,
  TextField,
  openDialog,
} from "../../components/index.js";
import { useMutation } from "../../lib/hooks.js";
import { Failure } from "../../lib/http.js";
import { decisionsUrl } from "../../lib/links.js";
import { policyMoney } from "../../lib/policies.js";
import { navigate, urlWith, useParams } from "../../lib/router.js";
import { hasPermission } from "../../lib/session.js";
import { html, useEffect, useRef, useState } from "../../vendor/preact.js";
import { completeExpression } from "./completion.js";
import { PastMatches } from "./past-matches.js";
import { RuleEffect, defaultEffect, defaultPosition } from "./rule-effect.js";
import { TEMPLATES, settingsOf, uniqueName } from "./templates.js";
import {
  Findings,
  TYPING_DELAY_MS,
  editPack,
  errorsOf,
  fileUrl,
  summarize,
  useOutline,
} from "./validation.js";

const listUrl = () => urlWith({ policy: null, rule: null, template: null, entity: null, field: null });

/** The form for a new rule. The URL selects the template, and optionally its `entity` or `field`. */
export function NewRule(props) {
  const [params, setParams] = useParams();
  const available = Object.entries(TEMPLATES).filter(([, template]) =>
    settingsOf(template, props.policy, {}),
  );
  const [id, template] = available.find(([id]) => id === params.template) ?? available[0];
  const key = props.policy.scope?.entities.find(({ name }) => name === params.entity)?.field ?? params.field;
  const group = useRef();
  useEffect(() => group.current.querySelector(":checked").focus(), []);
  const choice = ([value, { title, description }]) => html`<label>
    <input type="radio" name="template" checked=${value === id}
      onChange=${() => setParams({ template: value }, { replace: true })} />
    <strong>${title}</strong> <span class="muted small">${description}</span>
  </label>`;
  return html`<${Card} title="New rule in ${props.policy.policy}">
      <div class="rules-templates" role="radiogroup" aria-label="Template" ref=${group}>
        ${available.map(choice)}
      </div>
    <//>
    <${RuleForm} key=${id} ...${props} template=${template} initial=${{ key, amount: key }} />`;
}

function TemplateSettings({ pack, policy: { policy, scope }, template, settings, onChange }) {
  const field = ({ name, label, options, text = (value) => value, min, step }) => {
    const common = { label, value: settings[name], onChange: (value) => onChange({ [name]: value }) };
    const choices = options?.(scope, settings).map((value) => [value, text(value, scope)]);
    if (choices) return html`<${Select} ...${common} options=${choices} />`;
    const isMoney = name === "limit" && settings.amount === scope.amount_field;
    const hint = isMoney && policyMoney(Number(settings.limit), `${pack.pack}.${policy}`);
    return html`<${TextField} ...${common} type="number" required min=${min} step=${step} hint=${hint} />`;
  };
  return (
    template.settings.length > 0 && html`<div class="rules-fields">${template.settings.map(field)}</div>`
  );
}

/** Converts form values to the keys of a rule. An empty value removes its key. */
function toRule({ name, when, points, ...optional }) {
  const entries = Object.entries(optional).filter(([, value]) => value !== "");
  return {
    ...Object.fromEntries(entries),
    name,
    when,
    points: (points ?? "") === "" ? null : Math.trunc(points),
  };
}

/** Returns the form's values and the edits that they amount to. */
function useRuleState({ policy, existing, template, initial }) {
  const [chosen, setChosen] = useState(initial);
  const [{ position, ...typed }, setTyped] = useState({});
  const set = (changes) => setTyped((old) => ({ ...old, ...changes }));
  const names = policy.rules.filter(({ line }) => line).map(({ rule }) => rule.name);
  if (existing) {
    const [{ name }, rule] = [existing.rule, { ...existing.rule, ...typed }];
    const next = names[names.indexOf(name) + 1] ?? "";
    const before = position ?? next;
    const edits = [{ type: "update_rule", name, rule: toRule(rule) }];
    if (before !== next) edits.push({ type: "move_rule", name: rule.name, before: before || null });
    return { rule, set, before, edits, others: names.filter((other) => other !== name) };
  }
  const settings = settingsOf(template, policy, chosen);
  const { edits: declarations = [], name, ...generated } = template.build(policy.scope, settings);
  const rule = { name: uniqueName(name, names), ...generated, ...defaultEffect(policy, template), ...typed };
  const before = position ?? defaultPosition(policy, rule);
  return {
    ...{ rule, set, before, settings, others: names },
    edits: [...declarations, { type: "add_rule", rule: toRule(rule), before: before || null }],
    choose: (changes) => setChosen((old) => ({ ...old, ...changes })),
    isCustomized: rule.when !== generated.when && template.settings.length > 0,
    reset: () => setTyped(({ when: _, ...rest }) => rest),
  };
}

/** Returns the rule's own findings, and those that the edit causes elsewhere in the pack. */
function findingsOf(result, { policy, outline }, name) {
  const { rules } = result.policies.find((other) => other.policy === policy.policy);
  const own = rules.find(({ rule, line }) => line && rule.name === name)?.findings ?? [];
  const known = new Set([...outline.findings, ...own].map(({ message }) => message));
  return [...own, ...result.findings.filter(({ message }) => !known.has(message))];
}

/** Edits `existing`, an entry of `policy.rules`, or else creates a rule from `template`. */
export function RuleForm(props) {
  const { pack, draft, outline, policy, existing } = props;
  const state = useRuleState(props);
  const { rule, set, edits } = state;
  const request = { files: draft.files, policy: policy.policy, edits };
  const preview = useOutline(pack, rule.when.trim() && rule.name ? request : null, TYPING_DELAY_MS);
  const findings = preview.isCurrent ? findingsOf(preview.data, props, rule.name) : undefined;
  const form = useRef();
  const save = useMutation(async () => {
    const result = await editPack(pack, request);
    const [error] = errorsOf(findingsOf(result, props, rule.name));
    if (error) throw new Failure("rejected", `The rule was not saved: ${error.message}`);
    commit(draft, result.files);
  });
  useEffect(() => void save.reset(), [JSON.stringify(edits)]);
  const submit = (event) => {
    event.preventDefault();
    save.run();
  };
  const scope = preview.data?.policies.find((other) => other.policy === policy.policy)?.scope ?? policy.scope;
  const positions = [...state.others.map((name) => [name, `Before ${name}`]), ["", "Last"]];
  const text = (name) => ({ value: rule[name] ?? "", onChange: (value) => set({ [name]: value }) });
  const reset = html`<${Button} small onClick=${state.reset}>Reset to template<//>`;
  const decides = !policy.scheduled && !existing?.other_keys.after;
  const isValid = preview.isCurrent && errorsOf(preview.data.findings).length === 0;
  const matches = html`<${PastMatches} pack=${pack} policy=${policy.policy} rule=${rule.name}
    files=${isValid ? preview.data.files : null} />`;

  return html`<div class="split">
    <${Card} title=${existing ? `Rule ${existing.rule.name}` : props.template.title}
      actions=${existing && html`<${RuleActions} ...${props} />`}>
      <form class="stack" ref=${form} onSubmit=${submit}>
        ${
          !existing &&
          html`<fieldset class="rules-settings" disabled=${state.isCustomized}>
          <${TemplateSettings} ...${props} settings=${state.settings} onChange=${state.choose} /></fieldset>`
        }
        <div class="stack tight">
          <h3>Condition</h3>
          <${CodeEditor} label="Condition" language="cel" compact ...${text("when")}
            diagnostics=${findings?.filter(({ key }) => key === "when")}
            complete=${(before) => completeExpression(scope, outline.functions, before)}
            onSubmit=${() => form.current.requestSubmit()} />
          <p class="row between muted small">
            Histories contain earlier events only. Press Ctrl+Space for suggestions.
            ${state.isCustomized && reset}
          </p>
        </div>
        <${RuleEffect} policy=${policy} rule=${rule} onChange=${set} decides=${decides}>
          <${Select} label="Position" options=${positions} value=${state.before}
            onChange=${(position) => set({ position })} />
        <//>
        <${TextField} label="Name" required ...${text("name")} />
        <${TextField} label="Reason" ...${text("reason")}
          hint="Shown to analysts and your application. Expressions in {braces} are replaced by values." />
        <${TextField} label="Customer message (optional)" ...${text("customer")} />
        <${ActionError} error=${save.error} />
        <div class="row">
          <${Button} type="submit" variant="primary" pending=${save.isPending}>Save to draft<//>
          <${Button} href=${listUrl()}>Cancel<//>
        </div>
      </form>
    <//>
    <div class="stack">
      <${Preview} ...${props} ...${{ rule, edits, preview, findings }} />
      ${decides && rule.enabled !== false && matches}
    </div>
  </div>`;
}

/** Saves edited files and returns to the list. The pack header reports a failed save. */
function commit(draft, files) {
  draft.save(files, { immediately: true });
  navigate(listUrl());
}

function RuleActions({ pack, draft, policy: { policy }, existing: { rule } }) {
  const edits = [{ type: "delete_rule", name: rule.name }];
  const remove = () =>
    openDialog({
      title: `Delete rule ${rule.name}`,
      description:
        "The rule and its comments are removed from the draft. Nothing changes until you release it.",
      submit: "Delete",
      danger: true,
      onSubmit: async () =>
        commit(draft, (await editPack(pack, { files: draft.files, policy, edits })).files),
    });
  const href = decisionsUrl({ policy: `${pack.pack}.${policy}`, rule: rule.name, from: "-30d" });
  return html`<${Button} small href=${href}>View decisions<//>
    <${Button} small icon="trash" onClick=${remove}>Delete…<//>`;
}

function Preview({ pack, draft, policy, existing, rule, edits, preview, findings }) {
  const result = findings && preview.data;
  const cost = result?.costs.find((cost) => cost.policy === policy.policy && cost.rules.includes(rule.name));
  const declared = (type) => edits.find((edit) => edit.type === type)?.name;
  const items = [
    ["Reads", cost?.reads],
    ["New list", declared("add_list")],
    ["New entity", declared("add_entity")],
    ...Object.entries(existing?.other_keys ?? {}).map(([key, text]) => [key, html`<code>${text}</code>`]),
    ["Source", existing && html`<a href=${fileUrl(pack, draft, existing)}>${existing.file}</a>`],
  ].filter(([, value]) => value);
  const waiting = rule.when.trim() && rule.name ? "Validating…" : "Enter a condition and a name.";
  const hasOtherErrors = result && errorsOf(findings).length === 0 && errorsOf(result.findings).length > 0;
  return html`<${Card} title="Validation"><div class="stack">
    <p role="status">${findings ? summarize(findings) : !preview.error && waiting}</p>
    <${ActionError} error=${preview.error} />
    <${Findings} findings=${findings ?? []} />
    ${hasOtherErrors && html`<${Notice} tone="warning">Other parts of the draft have errors.<//>`}
    ${rule.enabled === false && html`<${Notice}>The rule is disabled, so its condition is not checked.<//>`}
    ${
      result?.added_indexes.length > 0 &&
      html`<${Notice} tone="info" title="This rule needs a new index">
      It is added to the draft.${!hasPermission("ADMIN") && " An administrator must deploy this change."}<//>`
    }
    ${items.length > 0 && html`<${Properties} items=${items} />`}
  </div><//>`;
}
