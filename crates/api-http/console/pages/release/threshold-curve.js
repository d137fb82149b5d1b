// The precision, recall, flagged share and amounts at each score threshold.

import { Estimate } from "../../components/accuracy.js";
import { Chart } from "../../components/chart.js";
import { Card, Properties, Select } from "../../components/index.js";
import { count, number, percent, plural } from "../../lib/format.js";
import { html, useState } from "../../vendor/preact.js";
import { totalFormatter } from "./impact.js";

const formatScore = (score) => String(Number(score.toPrecision(4)));

export function ThresholdCurve({ pack, comparison }) {
  const [name, setName] = useState("decision.score");
  const scores = comparison.scores.filter(
    (it) => it.score !== "decision.outcome" && it.threshold_curve.length > 1,
  );
  const score = scores.find((item) => item.score === name) ?? scores[0];
  if (!score) return null;
  const choice = html`<${Select} label="Score" inline options=${scores.map((item) => item.score)}
    value=${score.score} onChange=${setName} />`;
  const ignored =
    score.unknown > 0
      ? ` Precision and recall ignore ${plural(score.unknown, "event")} of unknown outcome.`
      : "";
  return html`<${Card} title="Threshold curve" actions=${scores.length > 1 && choice}
    subtitle="The effect of flagging every event at or above a score.${ignored}">
    <${Curve} key=${score.score} score=${score} money=${totalFormatter(pack, comparison)}
      flagged=${comparison.after.declined.hits} />
  <//>`;
}

/** Returns the points in ascending order. A threshold between two integer scores acts like the higher one. */
function pointsOf({ score, threshold_curve: points }) {
  if (score !== "decision.score") return points.toReversed();
  const at = (_, threshold) => ({ ...points.findLast((it) => it.threshold >= threshold), threshold });
  return Array.from({ length: points[0].threshold + 1 }, at);
}

/** Starts at the threshold that flags about as many events as the policy does. */
function Curve({ score, money, flagged }) {
  const points = pointsOf(score);
  const distances = points.map((point) => Math.abs(point.flagged - flagged));
  const [index, setIndex] = useState(distances.lastIndexOf(Math.min(...distances)));
  const [point, hasFraud] = [points[index], score.frauds > 0];
  const line = (label, color, value) => ({
    label,
    color: `var(--series-${color})`,
    values: points.map(value),
  });
  const amounts = (label, value) => ({
    ...line(label, 3, value),
    axis: "right",
    dashed: true,
    format: money,
  });
  const series = [
    hasFraud && line("Precision", 0, (it) => it.precision),
    hasFraud && line("Recall", 1, (it) => it.recall),
    line("Flagged share", 2, (it) => it.flagged / score.events),
    money && hasFraud && amounts("Fraud amount caught", (it) => it.fraud_money),
    money && !hasFraud && amounts("Genuine amount", (it) => it.genuine_money),
  ];
  const estimate = (name) => html`<${Estimate} metrics=${point} name=${name} inline />`;
  const items = [
    ["Flagged", `${count(point.flagged)} (${percent(point.flagged / score.events)})`],
    ["Flagged per day", number(point.flagged_per_day)],
    point.unknown > 0 && ["Outcome unknown", count(point.unknown)],
    hasFraud && ["Precision", estimate("precision")],
    hasFraud && ["Recall", estimate("recall")],
    money && hasFraud && ["Fraud amount caught", money(point.fraud_money)],
    money && hasFraud && ["Fraud amount missed", money(point.missed_money)],
    money && ["Genuine amount", money(point.genuine_money)],
  ];
  const threshold = formatScore(point.threshold);
  return html`<div class="split">
    <${Chart} label="Results by score threshold" time=${false} xLabel="Threshold" formatX=${formatScore}
      x=${points.map((it) => it.threshold)} series=${series.filter(Boolean)} height=${260} format=${percent}
      formatRight=${(amount) => money(amount, { compact: true })} onSelect=${setIndex}
      markers=${[{ x: point.threshold, label: threshold }]} />
    <div class="stack">
      <label class="release-threshold">
        <b>Threshold: ${threshold}</b>
        <input type="range" min="0" max=${points.length - 1} value=${index} aria-valuetext=${threshold}
          onInput=${({ target }) => setIndex(Number(target.value))} />
      </label>
      <${Properties} items=${items} />
    </div>
  </div>`;
}
