// Rule templates. Each one turns a few settings into a rule and the declarations that the rule needs.

import { plural } from "../../lib/format.js";

const isNumeric = ({ type }) => ["integer", "decimal", "float"].includes(type);
const isKey = ({ type }) => ["integer", "string"].includes(type);
const UNITS = { s: "second", m: "minute", h: "hour", d: "day" };
const OPERATORS = { ">": "above", ">=": "at least", "<": "below", "<=": "at most", "==": "equal to" };

/** Returns `name`, with a number appended if it is taken. */
export function uniqueName(name, taken) {
  let unique = name;
  for (let number = 2; taken.includes(unique); number += 1) unique = `${name}_${number}`;
  return unique;
}

const entityOf = (scope, field) => scope.entities.find((entity) => entity.field === field);
const subjectOf = (scope, field) => entityOf(scope, field)?.name ?? field.replace(/_id$/, "");

/** Returns the fields that can identify someone, starting with the keys of the entities. */
function keyFields(scope) {
  const keys = [
    ...scope.entities.map(({ field }) => field),
    ...scope.fields.filter(isKey).map(({ name }) => name),
  ];
  return [...new Set(keys)].filter((name) => ![scope.id_field, scope.amount_field].includes(name));
}

function numericFields(scope) {
  const names = scope.fields.filter(isNumeric).map(({ name }) => name);
  return [...new Set([scope.amount_field, ...names])].filter((name) => name && !entityOf(scope, name));
}

// A setting has `options`, which can depend on earlier settings, or else is a number.
const PER = { name: "key", label: "Per", options: keyFields };
const AMOUNT = { name: "amount", label: "Field", options: numericFields };
const VALUE = {
  name: "value",
  label: "Field",
  options: (scope, { key }) => keyFields(scope).filter((name) => name !== key),
};
const countLimit = (initial) => ({ name: "limit", label: "More than", initial, min: 1, step: 1 });
const amountLimit = (label) => ({ name: "limit", label, initial: "100000", step: "any" });
const timeWindow = (length, unit) => [
  { name: "length", label: "Within", initial: length, min: 1, step: 1 },
  {
    name: "unit",
    label: "Unit",
    initial: unit,
    options: () => Object.keys(UNITS),
    text: (unit) => `${UNITS[unit]}s`,
  },
];

/** Wraps a template that reads a window of an entity's history. Declares the entity if necessary. */
const overHistory = (build) => (scope, settings) => {
  const { key, length, unit } = settings;
  const [declared, subject] = [entityOf(scope, key), subjectOf(scope, key)];
  const taken = [...scope.fields, ...scope.entities]
    .map(({ name }) => name)
    .concat(Object.keys(scope.definitions));
  const entity = declared?.name ?? uniqueName(taken.includes(subject) ? `by_${subject}` : subject, taken);
  const { name, when, reason } = build(
    `${entity}.${scope.history}.within("${length}${unit}")`,
    settings,
    scope,
  );
  return {
    name: `${subject}_${name}`,
    // An event without the key has no history, and must not match for that reason.
    when: declared && declared === scope.entities[0] ? when : `given(${key}) && ${when}`,
    reason: `${reason} for this ${subject} in ${plural(Number(length), UNITS[unit])}`,
    edits: declared ? [] : [{ type: "add_entity", name: entity, field: key }],
  };
};

function listTemplate(prefix, pattern) {
  const lists = (scope, { key }) => {
    const all = Object.keys(scope.lists);
    const existing = all.filter((name) => scope.lists[name] === key);
    const subjects = `${subjectOf(scope, key ?? "")}s`
      .replace(/([^aeiou])ys$/, "$1ies")
      .replace(/ss$/, "ses");
    const created = uniqueName(`${prefix}_${subjects}`, all);
    return [...new Set([...existing.filter((name) => pattern.test(name)), created, ...existing])];
  };
  const text = (name, scope) => (Object.hasOwn(scope.lists, name) ? name : `${name} (new)`);
  return {
    settings: [
      { ...PER, label: "Field" },
      { name: "list", label: "List", options: lists, text },
    ],
    build: (scope, { key, list }) => ({
      name: `${prefix}_${subjectOf(scope, key)}`,
      when: `${key} in lists.${list}`,
      reason: `The ${subjectOf(scope, key)} is on the list ${list}`,
      edits: Object.hasOwn(scope.lists, list) ? [] : [{ type: "add_list", name: list, field: key }],
    }),
  };
}

/** Returns a filter that drops declined events, which moved no money. It needs a column with their action. */
function withoutDeclined({ action_column, actions }) {
  if (!action_column) return "";

  const counted = Object.keys(actions).filter((action) => ["accept", "review"].includes(actions[action]));
  const names = counted.map((action) => JSON.stringify(action)).join(", ");
  // An imported event may have no action.
  return `.filter(e, !given(e.${action_column}) || e.${action_column} in [${names}])`;
}

/** The templates by ID. Counts and sums include the event that is being decided. */
export const TEMPLATES = {
  velocity: {
    title: "Velocity",
    description: "Too many events in a short time",
    settings: [countLimit("5"), PER, ...timeWindow("1", "h")],
    build: overHistory((events, { limit }, { history }) => ({
      name: "velocity",
      when: `${events}.size() >= ${limit}`,
      reason: `More than ${limit} ${history.replaceAll("_", " ")}`,
    })),
  },
  amount_sum: {
    title: "Amount sum",
    description: "A total above a limit",
    settings: [AMOUNT, amountLimit("More than"), PER, ...timeWindow("1", "d")],
    build: overHistory((events, { amount, limit }, scope) => ({
      name: `${amount}_sum`,
      when: `${events}${withoutDeclined(scope)}.sum(e, e.${amount}) + ${amount} > ${limit}`,
      reason: `Total ${amount} above ${limit}`,
    })),
  },
  distinct_count: {
    title: "Distinct count",
    description: "Many cards on one device, for example",
    settings: [PER, countLimit("3"), VALUE, ...timeWindow("1", "d")],
    build: overHistory((events, { value, limit }, scope) => ({
      name: `${subjectOf(scope, value)}_count`,
      when:
        `${events}.map(e, e.${value}).distinct().size()` +
        ` + int(!${events}.exists(e, e.${value} == ${value})) > ${limit}`,
      reason: `More than ${limit} different ${value} values`,
    })),
  },
  first_seen: {
    title: "First-seen value",
    description: "A known customer on a new device, for example",
    settings: [PER, VALUE, ...timeWindow("30", "d")],
    build: overHistory((events, { value }, scope) => ({
      name: `new_${subjectOf(scope, value)}`,
      when: `given(${value}) && ${events}.size() > 0 && !${events}.exists(e, e.${value} == ${value})`,
      reason: `First use of this ${subjectOf(scope, value)}`,
    })),
  },
  threshold: {
    title: "Threshold",
    description: "One field compared with a number",
    settings: [
      AMOUNT,
      {
        name: "operator",
        label: "Is",
        options: () => Object.keys(OPERATORS),
        text: (sign) => OPERATORS[sign],
      },
      amountLimit("Value"),
    ],
    build: (_, { amount, operator, limit }) => ({
      name: `${amount}_threshold`,
      when: `${amount} ${operator} ${limit}`,
      reason: `The ${amount} value is ${OPERATORS[operator]} ${limit}`,
    }),
  },
  block_list: {
    title: "Block list",
    description: "Always decline listed values",
    outcomes: ["block", "reject"],
    precedence: "final",
    ...listTemplate("blocked", /^(block|den|ban)/),
  },
  allow_list: {
    title: "Allow list",
    description: "Accept listed values despite other rules",
    outcomes: ["accept"],
    precedence: "allow",
    ...listTemplate("allowed", /^(allow|trust)/),
  },
  custom: {
    title: "Custom",
    description: "Write your own condition",
    settings: [],
    build: () => ({ name: "new_rule", when: "", reason: null }),
  },
};

/** Completes the chosen settings with defaults. Returns null if the policy lacks a suitable field. */
export function settingsOf(template, { scope, scheduled }, chosen) {
  if (template.settings.length > 0 && (!scope || scheduled)) return null;
  const settings = {};
  for (const { name, initial, options } of template.settings) {
    const [wanted, all] = [chosen[name] ?? initial, options?.(scope, settings)];
    if (all?.length === 0) return null;
    settings[name] = !all || all.includes(wanted) ? wanted : all[0];
  }
  return settings;
}
