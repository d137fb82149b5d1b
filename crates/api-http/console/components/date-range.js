// A picker for the time ranges of lib/time-range.js.

import { date as fullDate, day, minute, weekday } from "../lib/format.js";
import { Failure } from "../lib/http.js";
import { UNITS_MS, resolveRange } from "../lib/time-range.js";
import { html, useState } from "../vendor/preact.js";
import { openDialog } from "./dialog.js";
import { Segmented, TextField } from "./fields.js";

const PRESETS = ["1h", "24h", "7d", "30d", "90d"];

/** The age from which a bound is shown with its year. */
const YEAR_SHOWN_FROM_MS = 300 * UNITS_MS.d;

/** Converts a timestamp to the value of a `datetime-local` input. */
function toLocal(timestamp) {
  const at = new Date(timestamp ?? NaN);
  return new Date(at - at.getTimezoneOffset() * 60_000).toJSON()?.slice(0, 16) ?? "";
}

/** Returns the local bounds of a calendar day, which is not always 24 hours long. */
function dayRange(date) {
  const end = new Date(`${date}T00:00`);
  end.setDate(end.getDate() + 1);
  return { from: `${date}T00:00`, to: toLocal(end) };
}

/** Returns the date if local bounds span exactly one calendar day, and an empty string otherwise. */
function singleDay({ from, to }) {
  const date = from.slice(0, 10);
  return from.endsWith("T00:00") && to === dayRange(date).to ? date : "";
}

function describe(range) {
  const dayOf = (at) => (Date.now() - new Date(at) > YEAR_SHOWN_FROM_MS ? fullDate(at) : day(at));
  const [from, to] = [range.from, range.to].map((at) => at && `${dayOf(at)}, ${minute(at)}`);
  if (singleDay(range)) return weekday(range.from);
  if (from && to) return `${from} – ${to}`;
  return from ? `since ${from}` : to && `before ${to}`;
}

function RangeFields({ initial, allowAll }) {
  const [range, setRange] = useState(initial);
  // The date has its own state, because it is incomplete while the user types it.
  const [date, setDate] = useState(singleDay(initial));
  const chooseDay = (value) => {
    setDate(value);
    if (value) setRange(dayRange(value));
  };
  const bound = (name) => ({
    name,
    type: "datetime-local",
    max: "9999-12-31T00:00",
    value: range[name],
    onChange(value) {
      setRange({ ...range, [name]: value });
      setDate("");
    },
  });
  return html`
    <${TextField} label="Single day" type="date" max="9999-12-30" value=${date} onChange=${chooseDay} />
    <div class="grid-2">
      <${TextField} label="From" required=${!allowAll} ...${bound("from")} />
      <${TextField} label="To" hint="Exclusive. Leave empty for now." ...${bound("to")} />
    </div>`;
}

/** Calls `onChange({ from, to })`. `allowAll` adds an option without bounds, named `allLabel`. */
export function DateRangePicker({ from, to, onChange, presets = PRESETS, allowAll, ...labels }) {
  const { label = "Time range", allLabel = "All" } = labels;
  const resolved = resolveRange({ from, to });
  const local = { from: toLocal(resolved.from), to: toLocal(resolved.to) };
  const options = [...presets.map((preset) => [`-${preset}`, preset]), ...(allowAll ? [["", allLabel]] : [])];
  const value = !to && options.some(([offset]) => offset === (from ?? "")) ? (from ?? "") : "custom";
  const apply = (values) => {
    const [from, to] = [values.from, values.to].map((text) => text && new Date(text).toISOString());
    if (from && to && from >= to) throw new Failure("rejected", "The end must be after the start");
    onChange({ from, to });
  };
  const select = (chosen) => {
    if (chosen !== "custom") return onChange({ from: chosen || null, to: null });
    const fields = html`<${RangeFields} initial=${local} allowAll=${allowAll} />`;
    openDialog({ title: "Date range", submit: "Apply", fields, onSubmit: apply });
  };
  const custom = ["custom", value === "custom" && describe(local) ? `Custom: ${describe(local)}` : "Custom"];
  return html`<${Segmented} label=${label} value=${value} options=${[...options, custom]}
    onChange=${select} />`;
}
