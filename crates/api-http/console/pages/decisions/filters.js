// The filters of the Decisions page. They have the same names in the URL and in the API.

import { Button, Chip, Select, TextField } from "../../components/index.js";
import { DECLINED } from "../../lib/decisions.js";
import { findPolicy, fullName, usePolicies } from "../../lib/policies.js";
import { html, useLayoutEffect, useState } from "../../vendor/preact.js";

const FILTERS = "pack policy action outcome rule entity entity_type min_score max_score label where".split(
  " ",
);
const OUTCOMES = [
  ["accept", "Accepted"],
  ["review", "Held for review"],
  [DECLINED, "Declined"],
];
const LABELS = [
  [":fraud", "Any fraud"],
  [":genuine", "Not fraud"],
  [":any", "Labeled"],
  [":none", "Unlabeled"],
];

/** Returns the filters among the URL parameters, without the date range. */
export const filterOf = (params) =>
  Object.fromEntries(FILTERS.filter((name) => params[name]).map((name) => [name, params[name]]));

/** Renders the filters. `seen` are totals, which add the actions of earlier rule versions to the menu. */
export function Filters({ filter, seen, onChange }) {
  const policies = usePolicies().filter((policy) => !policy.scheduled);
  const chosen = findPolicy(filter.policy, filter.pack);
  const scope = chosen ? [chosen] : policies;
  const menu = (names) => [...new Set(names)].sort().map((name) => [name, name]);
  const select = (name, label, options) => {
    const value = filter[name] ?? "";
    const all = [["", "Any"], ...options];
    if (!all.some(([known]) => known === value)) all.push([value, value]);
    return html`<${Select} label=${label} value=${value} options=${all}
      onChange=${(next) => onChange({ [name]: next })} />`;
  };
  const score = (name, label) => html`<${FilterField} label=${label} type="number" min="0" max="100"
    value=${filter[name]} onApply=${(value) => onChange({ [name]: value })} />`;
  const chip = (name, label) =>
    filter[name] &&
    html`<${Chip} label=${label} onRemove=${() => onChange({ [name]: null })}>${filter[name]}<//>`;
  const clear = () => onChange(Object.fromEntries(FILTERS.map((name) => [name, null])));
  const actions = [...scope.flatMap((policy) => policy.actions), ...seen].map(({ action }) => action);
  return html`<div class="decisions-filters" role="group" aria-label="Filters">
    ${select("policy", "Policy", menu(policies.map(fullName)))}
    ${select("outcome", "Outcome", OUTCOMES)}
    ${select("action", "Action", menu(actions.filter(Boolean)))}
    ${select("rule", "Rule", menu(scope.flatMap((policy) => policy.rules)))}
    ${select("label", "Label", [...LABELS, ...menu(scope.flatMap((policy) => policy.fraud_labels))])}
    <${FilterField} label="Entity" placeholder="Card, account…" value=${filter.entity}
      onApply=${(entity) => onChange({ entity, entity_type: null })} />
    <div class="decisions-scores">${score("min_score", "Min score")}${score("max_score", "Max score")}</div>
    <div class="row decisions-clear">
      ${chip("pack", "Pack")}${chip("entity_type", "Entity type")}
      <${Button} variant="ghost" disabled=${Object.keys(filter).length === 0} onClick=${clear}>Clear<//>
    </div>
  </div>`;
}

/** Renders a text field that applies its value on Enter, or when it loses focus. */
function FilterField({ value = "", onApply, ...props }) {
  const [text, setText] = useState(value);
  useLayoutEffect(() => setText(value), [value]);
  const apply = ({ target }) => target.value.trim() !== value && onApply(target.value.trim());
  return html`<${TextField} ...${props} value=${text} onChange=${setText} onBlur=${apply}
    onKeyDown=${(event) => event.key === "Enter" && apply(event)} />`;
}
