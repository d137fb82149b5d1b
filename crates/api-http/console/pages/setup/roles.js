// The form that assigns a file's columns to roles, and a preview of the file.

import { Badge, Checkbox, Select, Table, TextField } from "../../components/index.js";
import { html } from "../../vendor/preact.js";

const ROLES = {
  id: "Event ID",
  time: "Event time",
  amount: "Amount",
  currency_column: "Currency column",
  label: "Label",
  label_time: "Label time",
};

/** The options that are guessed again when the column that they describe changes. */
const DEPENDENTS = {
  time: ["time_format", "time_unit"],
  amount: ["minor_units"],
  currency_column: ["currency"],
  label: ["fraud", "label_time", "label_delay"],
  label_time: ["label_delay"],
};

/** The separator and the maximum number of the headers in the `time` option, as in `Date + Time`. */
const TIME_JOINER = " + ";
const TIME_PARTS_MAX = 4;

const ENCODINGS = [
  ..."UTF-8 UTF-16LE windows-1250 windows-1251 windows-1252".split(" "),
  ..."Shift_JIS GBK Big5 EUC-KR".split(" "),
];
const SEPARATORS = ["Comma", "Semicolon", "Pipe", "Tab", "Space"];
const FIRST_ROWS = [
  ["true", "Column names"],
  ["false", "An event"],
];

const NUMBER_FORMATS = [["", "Automatic"], "1234.5", "1,234.5", "1.234,5"];
const TIME_UNITS = [
  ["1ms", "Milliseconds"],
  ["1s", "Seconds"],
  ["10s", "10 seconds"],
  ["1m", "Minutes"],
  ["1h", "Hours"],
  ["1d", "Days"],
];
const DELAYS = [
  ["0s", "None"],
  ["1d", "1 day"],
  ...[3, 7, 14, 30, 60, 90].map((it) => [`${it}d`, `${it} days`]),
];

/** Replaces the API's field names in a message with the labels of the form. */
export function withLabels(message) {
  const labels = {
    ...ROLES,
    entities: "Entities",
    fraud: "Fraud values",
    separator: "Separator",
    skip: "Lines to skip",
    time_format: "Time format",
    time_unit: "Time unit",
    label_delay: "Label delay",
    number_format: "Number format",
    reviews_per_day: "Reviews per day",
  };
  return message.replaceAll(/`(\w+)`/g, (text, name) => (labels[name] ? `“${labels[name]}”` : text));
}

/** Returns the headers in the value of a role. Only the event time can have several. */
function headersOf(role, value, columns) {
  if (!value) return [];
  const isJoined = role === "time" && !columns.some(({ header }) => header === value);
  return isJoined ? value.split(TIME_JOINER) : [value].flat();
}

const roleOf = (header, options, columns) =>
  Object.keys(ROLES).find((role) => headersOf(role, options[role], columns).includes(header));

/** Sets an option. A column has only one role, so it loses any other. */
function assign(options, name, value, columns) {
  const next = { ...options };
  const set = (option, to) => {
    next[option] = to;
    for (const dependent of DEPENDENTS[option] ?? []) delete next[dependent];
  };

  const taken = name in ROLES || name === "entities" ? headersOf(name, value, columns) : [];
  for (const role of taken.map((header) => roleOf(header, options, columns))) if (role) set(role, null);
  next.entities &&= next.entities.filter((header) => !taken.includes(header));

  // Without times, the label delay was set to zero.
  if (name === "time" && options.time === "") delete next.label_delay;

  set(name, value);
  return next;
}

function Choices({ legend, hint, values, selected, onChange }) {
  const toggle = (value) => (isOn) =>
    onChange(isOn ? [...selected, value] : selected.filter((it) => it !== value));
  const choice = (value) => html`<${Checkbox} key=${value} label=${value} checked=${selected.includes(value)}
    onChange=${toggle(value)} />`;
  return html`<fieldset class="setup-choices">
    <legend>${legend}</legend>
    <div class="row">${[...new Set([...values, ...selected])].map(choice)}</div>
    <p class="muted small">${hint}</p>
  </fieldset>`;
}

/** The options for splitting the file into rows. Each shows the `detected` value until one is `chosen`. */
export function FormatForm({ chosen, detected = {}, onChange }) {
  const select = (name, label, choices, parse = String) => {
    const value = String(chosen[name] ?? detected[name] ?? "");
    const all = choices.some(([known]) => known === value)
      ? choices
      : [[value, value || "Automatic"], ...choices];
    return html`<${Select} label=${label} options=${all} value=${value}
      onChange=${(text) => onChange({ [name]: text ? parse(text) : null })} />`;
  };
  const setSkip = (text) => onChange({ skip: /^\d{1,6}$/.test(text) ? Number(text) : null });

  return html`<div class="setup-fields">
    ${select(
      "encoding",
      "Encoding",
      ENCODINGS.map((name) => [name, name]),
    )}
    ${select(
      "separator",
      "Separator",
      SEPARATORS.map((name) => [name.toLowerCase(), name]),
    )}
    <${TextField} label="Lines to skip" type="number" min="0" placeholder=${String(detected.skip ?? "")}
      onChange=${setSkip} />
    ${select("header", "First row", FIRST_ROWS, JSON.parse)}
  </div>`;
}

/** Renders a menu for each column of the event time, and one that adds a column. */
function TimeColumns({ headers, parts, none, onChange }) {
  const change = (index) => (header) => {
    const next = index === 0 ? [header] : [...parts.slice(0, index), header, ...parts.slice(index + 1)];
    onChange([...new Set(next)].filter(Boolean).join(TIME_JOINER));
  };
  const menu = (part, index) =>
    index === 0
      ? html`<${Select} label=${ROLES.time} options=${[["", none], ...headers]} value=${part}
        onChange=${change(index)} hint="The default time zone is UTC." />`
      : html`<${Select} label="Time part ${index + 1}" options=${[["", "None"], ...headers]} value=${part}
        onChange=${change(index)} hint=${!part && "If the time is split across columns."} />`;

  return [...parts, ""].slice(0, TIME_PARTS_MAX).map(menu);
}

/** `columns` and `options` have the form that the server returns. An unset option is guessed. */
export function RoleForm({ columns, options, onChange }) {
  const set = (name) => (value) => onChange(assign(options, name, value, columns));
  const headers = columns.map(({ header }) => header).filter(Boolean);
  const columnOf = (name) => columns.find(({ header }) => header === name);
  const timeParts = headersOf("time", options.time, columns);
  const select = (name, label, choices, hint) => html`<${Select} key=${name} label=${label} hint=${hint}
    options=${choices} value=${options[name] ?? ""} onChange=${set(name)} />`;
  const role = (name, none, hint) =>
    select(
      name,
      ROLES[name],
      [["", options.entities || options[name] === "" ? none : "Automatic"], ...headers],
      hint,
    );
  const formats = (options.time ? [columnOf(timeParts[0])] : columns).flatMap(
    (column) => column.time_formats,
  );
  const [entities, fraud] = [options.entities ?? [], options.fraud ?? []];
  const isFree = (header) => !roleOf(header, options, columns);
  const setCustomer = (header) => set("entities")([...new Set([header, ...entities])]);
  const setReviews = (text) => set("reviews_per_day")(/^\d{1,9}$/.test(text) ? Number(text) : null);
  const labels = options.label && columnOf(options.label).values;
  const currencies = [["", "Unspecified"], ...Intl.supportedValuesOf("currency")];

  const optional = (name, label, choices, hint) => html`<${Select} key=${name} label=${label} hint=${hint}
    options=${choices} value=${options[name] ?? ""} onChange=${(value) => set(name)(value || null)} />`;
  const delay = options.label_time
    ? optional("label_delay", "Label delay", [["", "Not set"], ...DELAYS], "For labels without a time.")
    : select("label_delay", "Label delay", DELAYS, "Until fraud is known.");

  return html`<div class="setup-fields">
      ${role("id", "None: generate IDs")}
      <${TimeColumns} headers=${headers} parts=${timeParts} onChange=${set("time")}
        none=${typeof options.time === "string" ? "None: use the row order" : "Automatic"} />
      ${
        options.time_unit
          ? select("time_unit", "Time unit", TIME_UNITS, "Counted from January 1, 2000.")
          : html`<${TextField} label="Time format" list="time-formats" placeholder="Automatic"
            hint="For example, %d/%m/%Y %H:%M" value=${options.time_format ?? ""}
            onChange=${(text) => set("time_format")(text || null)} />`
      }
      <datalist id="time-formats">
        ${[...new Set(formats)].map((it) => html`<option value=${it} />`)}
      </datalist>
    </div>
    <div class="setup-fields">
      ${role("amount", "None")}
      ${
        options.amount &&
        html`<${Select} label="Amount unit" value=${options.minor_units ? "minor" : "major"}
          options=${[
            ["major", "Major, such as dollars"],
            ["minor", "Minor, such as cents"],
          ]}
          onChange=${(unit) => set("minor_units")(unit === "minor")} />
        ${role("currency_column", "None")}
        ${!options.currency_column && select("currency", "Currency", currencies)}`
      }
      ${optional("number_format", "Number format", NUMBER_FORMATS, "Applies to all columns.")}
    </div>
    <div class="setup-fields">
      ${
        entities.length > 0 &&
        html`<${Select} label="Customer" options=${headers.filter(isFree)}
        value=${entities[0]} onChange=${setCustomer} hint="The entity by which cases are grouped." />`
      }
      <${Choices} legend="Entities" values=${headers.filter(isFree)} selected=${entities}
        hint="Accounts, cards, devices and other keys. Each gets a history, links and a blocklist."
        onChange=${set("entities")} />
    </div>
    <div class="setup-fields">
      ${role("label", "None", "Needed to measure the fraud that rules catch.")}
      ${
        options.label && [
          role("label_time", "None"),
          delay,
          labels
            ? html`<${Choices} legend="Fraud values" values=${labels} selected=${fraud}
              hint="Other labels count as genuine." onChange=${set("fraud")} />`
            : html`<${TextField} key=${options.label} label="Fraud values" hint="Separate values with commas."
              onChange=${(text) =>
                set("fraud")(
                  text
                    .split(",")
                    .map((it) => it.trim())
                    .filter(Boolean),
                )} />`,
        ]
      }
    </div>
    <div class="setup-fields">
      <${TextField} label="Reviews per day" type="number" min="0" placeholder="100"
        hint="The most that the rules may cause." onChange=${setReviews} />
    </div>`;
}

const shortened = (text) => (text.length > 40 ? `${text.slice(0, 40)}…` : text);

export function Preview({ columns, options }) {
  const column = ({ header, sql_type, examples }) => {
    const role = ROLES[roleOf(header, options, columns)];
    const badge = options.entities?.includes(header) ? "Entity" : role;
    return {
      header: html`<div>${header || "(unnamed)"}</div>
        <${Badge} tone=${badge ? "info" : "neutral"}>${badge ?? sql_type.toLowerCase()}<//>`,
      nowrap: true,
      cell: ({ row }) => shortened(examples[row] ?? "(hidden)"),
    };
  };
  const length = Math.max(0, ...columns.map(({ examples }) => examples.length));
  const rows = Array.from({ length }, (_, row) => ({ row }));
  return html`<${Table} label="First rows" rows=${rows} columns=${columns.map(column)} />`;
}
