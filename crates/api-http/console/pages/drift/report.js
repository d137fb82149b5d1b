// The table of variables, and the histogram of the selected one.

import { Badge, Card, Empty, Meter, Notice, Table } from "../../components/index.js";
import { count, date, minute, percent, plural } from "../../lib/format.js";
import { useParams } from "../../lib/router.js";
import { sum } from "../../lib/totals.js";
import { h, html } from "../../vendor/preact.js";

const KINDS = { score: "Policy score", model: "Model score", feature: "Feature", field: "Field" };

/** The label, tone and explanation of each status. */
const STATUSES = {
  drifted: ["Drifted", "danger"],
  volatile: ["Volatile", "warning", "It also differs between the earlier weeks, so it raises no alert."],
  stable: ["Stable", "success"],
  changed: ["New or redefined", "neutral", "Too few decisions were made with its current definition."],
  too_little_data: ["Too little data", "neutral", "It needs at least 200 values in each period."],
};

const { format: bound } = new Intl.NumberFormat("en", { maximumSignificantDigits: 6 });
const keyOf = ({ kind, name }) => `${kind}:${name}`;
const index = (value) => value?.toFixed(2) ?? "–";
const span = ({ from, to }) => `${date(from)}, ${minute(from)} to ${date(to)}, ${minute(to)}`;

export function Report({ report }) {
  const [params, setParams] = useParams();
  const { variables, warnings } = report;
  const selected = variables.find((variable) => keyOf(variable) === params.variable) ?? variables[0];
  const badge = ({ status }) => html`<${Badge} tone=${STATUSES[status][1]}>${STATUSES[status][0]}<//>`;
  const columns = [
    { header: "Variable", rowHeader: true, cell: ({ name }) => html`<code>${name}</code>` },
    { header: "Kind", nowrap: true, hideOnPhone: true, cell: ({ kind }) => KINDS[kind] },
    { header: "PSI", numeric: true, cell: ({ psi }) => index(psi) },
    { header: "Status", nowrap: true, cell: badge },
  ];

  const notices = warnings.map((text) =>
    h(Notice, { tone: "warning" }, `${text[0].toUpperCase()}${text.slice(1)}.`),
  );
  if (variables.length === 0) return notices;

  return html`${notices}
    ${warnings.length === 0 && h(MissingData, report)}
    <div class="grid-2 drift-report">
      <${Card} title="Variables" subtitle=${summary(report)} flush>
        <${Table} label="Variables" rows=${variables} columns=${columns} rowKey=${keyOf}
          isCurrent=${(variable) => variable === selected}
          onRowClick=${(variable) => setParams({ variable: keyOf(variable) }, { replace: true })} />
      <//>
      ${h(Histogram, { report, variable: selected })}
    </div>`;
}

function summary({ variables, recent }) {
  const drifted = variables.filter(({ status }) => status === "drifted").length;
  const compared = variables.filter(({ psi }) => psi !== null).length;
  return `${drifted} drifted, ${compared} compared, ${plural(recent.decisions, "recent event")}`;
}

/** Explains why a whole period, or all of its features, cannot be compared. */
function MissingData({ recent, baselines }) {
  const notice = (title, text) => html`<${Notice} title=${title}>${text}<//>`;
  if (recent.sampled === 0) return notice("Too few recent events.", "Choose a longer recent period.");
  if (baselines.every(({ sampled }) => sampled === 0)) {
    return notice(
      "Too few events in the baseline.",
      "The default baseline needs events from a week ago. Until then, choose another one.",
    );
  }

  const isImported = ({ sampled, imported }) => sampled === imported;
  return (
    (isImported(recent) || baselines.every(isImported)) &&
    notice("Only fields are compared.", "Imported events have no features or scores.")
  );
}

function binLabel({ above, up_to, category, missing }, bins) {
  if (missing) return html`<i>missing</i>`;
  if (category !== undefined) return category === "" ? html`<i>empty</i>` : category;
  if (above !== undefined && up_to !== undefined) return `> ${bound(above)}, ≤ ${bound(up_to)}`;
  if (above !== undefined) return `> ${bound(above)}`;
  if (up_to !== undefined) return `≤ ${bound(up_to)}`;
  return html`<i>${bins.filter((bin) => !bin.missing).length > 1 ? "other" : "present"}</i>`;
}

function Histogram({ report, variable }) {
  const { name, status, psi, threshold, bins } = variable;
  const [label, , explanation = ""] = STATUSES[status];
  if (psi === null) {
    return html`<${Card} title=${name}><${Empty} icon="chart" title=${label}>${explanation}<//><//>`;
  }

  const subtitle = `PSI ${index(psi)}; the threshold is ${index(threshold)}. ${explanation}`;
  if (bins === null) {
    return html`<${Card} title=${name} subtitle=${subtitle}>
      <${Empty} icon="shield" title="Personal data">The histogram requires the PERSONAL permission.<//>
    <//>`;
  }

  const size = (side) => sum(bins, (bin) => bin[side]);
  const share = (bin, side) => bin[side] / size(side);
  const max = Math.max(...bins.flatMap((bin) => [share(bin, "baseline"), share(bin, "recent")]));
  const column = (header, side, color) => ({
    header,
    nowrap: true,
    cell: (bin) => html`<span class="drift-share">
      <${Meter} value=${share(bin, side)} max=${max} color=${color} />
      <span>${percent(share(bin, side))}</span>
    </span>`,
  });
  const columns = [
    { header: "Values", rowHeader: true, cell: (bin) => binLabel(bin, bins) },
    column("Baseline", "baseline", "var(--neutral)"),
    column("Recent", "recent", "var(--series-0)"),
  ];

  const footer = html`<div class="muted small">
    <p>Baseline: ${span(report.baselines[variable.baseline])} (${count(size("baseline"))} sampled)</p>
    <p>Recent: ${span(report.recent)} (${count(size("recent"))} sampled)</p>
  </div>`;
  return html`<${Card} title=${name} subtitle=${subtitle} footer=${footer} flush>
    <${Table} label=${`Histogram of ${name}`} rows=${bins} columns=${columns} />
  <//>`;
}
