// Conditions on the fields of events, which the URL and the API hold in `where`, and the field to group by.

import { ActionError, Button, Chip, Select, TextField } from "../../components/index.js";
import { useMutation } from "../../lib/hooks.js";
import { post } from "../../lib/http.js";
import { findPolicy, usePolicies } from "../../lib/policies.js";
import { hasPermission } from "../../lib/session.js";
import { html, useState } from "../../vendor/preact.js";

const OPERATORS = [
  ["=", "is"],
  ["!=", "is not"],
  [">", "is greater than"],
  [">=", "is at least"],
  ["<", "is less than"],
  ["<=", "is at most"],
  ["=null", "is missing"],
  ["!=null", "is present"],
];

/** Splits a list of conditions at the commas outside quotes. */
const split = (where = "") => where.match(/(?:"(?:\\.|[^"\\])*"|[^,])+/g) ?? [];

/** Returns the field, the operator and the literal of a condition. */
const partsOf = (condition) => /^([^=!<>]*)([=!<>]*)(.*)$/s.exec(condition).slice(1);

/** Returns `where` with another condition. A null `value` stands for a missing one. */
export function withCondition(where, field, operator, value) {
  const needsQuotes = value !== null && /^(null)?$|^\s|\s$|[,"=!<>]/.test(value);
  const condition = `${field}${operator}${needsQuotes ? JSON.stringify(value) : value}`;
  return [...new Set([...split(where), condition])].join(",");
}

/** Returns the fields that the user may search, of the policies that can match. */
function useFields(filter) {
  const policies = usePolicies().filter(({ pack }) => !filter.pack || pack === filter.pack);
  const chosen = findPolicy(filter.policy, filter.pack);
  const used = split(filter.where).map((condition) => partsOf(condition)[0].trim().toLowerCase());
  const canMatch = ({ fields }) => used.every((name) => fields.some((it) => it.name.toLowerCase() === name));

  const byName = Map.groupBy(
    (chosen ? [chosen] : policies).filter(canMatch).flatMap((policy) => policy.fields),
    (field) => field.name,
  );
  return [...byName.values()]
    .filter((fields) => hasPermission("PERSONAL") || !fields.some((field) => field.personal))
    .map((fields) => fields.find((field) => field.token) ?? fields[0])
    .sort((a, b) => a.name.localeCompare(b.name));
}

export function FieldControls({ filter, by = "", onChange }) {
  const fields = useFields(filter);
  const names = fields.map(({ name }) => name);
  const conditions = split(filter.where);

  const chip = (condition) => {
    const [field, symbol, value] = partsOf(condition);
    const words = new Map(OPERATORS);
    const remove = () => onChange({ where: conditions.filter((other) => other !== condition).join(",") });
    return html`<${Chip} key=${condition} label=${field} onRemove=${remove}>
      ${words.get(symbol + value) ?? `${words.get(symbol) ?? symbol} ${value}`}
    <//>`;
  };
  const add = (...condition) => onChange({ where: withCondition(filter.where, ...condition) });
  const groupings = [["", "None"], ...new Set([...names, by].filter(Boolean))];

  return html`<div class="decisions-fields" role="group" aria-label="Fields">
    <${NewCondition} fields=${fields} onAdd=${add} />
    <${Select} label="Group by" value=${by} options=${groupings} onChange=${(by) => onChange({ by })} />
    ${conditions.length > 0 && html`<div class="row decisions-conditions">${conditions.map(chip)}</div>`}
  </div>`;
}

function NewCondition({ fields, onAdd }) {
  const [name, setName] = useState("");
  const [operator, setOperator] = useState("=");
  const [text, setText] = useState("");
  const field = fields.find((known) => known.name === name);
  const needsValue = !operator.endsWith("null");

  const add = useMutation(async () => {
    let value = needsValue ? text.trim() : null;

    // A card number must not end up in the URL, and so in the browser's history.
    if (value && field.token && !value.startsWith("tok_")) {
      [value] = (await post("/api/v1/tokens", { numbers: [value] })).tokens;
    }

    onAdd(name, operator.replace("null", ""), value);
    setText("");
  });
  const submit = (event) => {
    event.preventDefault();
    add.run();
  };

  return html`<form class="decisions-condition" onSubmit=${submit}>
      <${Select} label="Field" required value=${field ? name : ""} onChange=${setName}
        options=${[["", "Choose…"], ...fields.map((known) => known.name)]} />
      <${Select} label="Operator" value=${operator} options=${OPERATORS} onChange=${setOperator} />
      <${TextField} label="Value" required disabled=${!needsValue} value=${needsValue ? text : ""}
        placeholder=${field?.token ? "Number or token" : field?.type} onChange=${setText} />
      <${Button} type="submit" pending=${add.isPending}>Add filter<//>
    </form>
    <${ActionError} error=${add.error} />`;
}
