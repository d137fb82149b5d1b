// The Performance tab of a pack: precision and recall based on labeled events, and the label upload dialog.

import { consoleUrl, fromNow, packPath, policyPath, postWithRetry, runJob } from "./casework.js";
import { section } from "./components.js";
import { dialog, field } from "./dialog.js";
import { h } from "./dom.js";
import { count, formatDuration, percent, plural } from "./format.js";
import { Failure } from "./http.js";
import * as links from "./links.js";
import {
  PageController,
  button,
  command,
  commandLine,
  dropdown,
  joined,
  money,
  progress,
  wideTable,
} from "./page_controller.js";
import {
  PERIODS,
  capacityWarning,
  comparison,
  examples,
  share,
  sinceOption,
  timeRange,
} from "./rules_backtest.js";
import { packHeader, readPack, shortId } from "./rules_pack.js";
import { hasPermission } from "./session.js";
import { upload } from "./upload.js";

/** Maximum number of unknown IDs listed after an upload. */
const NAMED_MAX = 5;

const ENDS = [
  ["", "now"],
  ["7d", "7 days ago"],
  ["30d", "30 days ago"],
];

/** The cached report, `{ key, pack, response, at }`. Changing the ruleset filter reuses it. */
let cached = null;

export function performanceTab(element, url, name) {
  const provided = Object.fromEntries(url.searchParams);
  const validOption = (all, value, fallback) => (all.some(([item]) => item === value) ? value : fallback);
  const params = {
    since: validOption(PERIODS, provided.since, "all"),
    until: validOption(ENDS, provided.until, ""),
    ruleset: provided.ruleset ?? "",
  };
  const key = JSON.stringify([name, params.since, params.until]);
  let state = cached?.key === key ? cached : null;
  const setProgress = (more) => {
    state = { ...state, ...more };
    page.onLoaded(null);
  };
  const read = async () => {
    setProgress({ key, pack: await readPack(name), response: null, update: undefined, reportError: null });
    const period = { since: fromNow(`-${params.since}`), until: fromNow(`-${params.until}`) };
    try {
      return {
        response:
          state.pack &&
          (await runJob(packPath(name, "report"), period, page.signal, (update) => setProgress({ update }))),
      };
    } catch (failure) {
      if (failure.code !== "job_failed") throw failure;
      return { reportError: failure.message };
    }
  };
  const refresh = () =>
    page.read(read, (result) => (cached = state = { ...state, ...result, at: Date.now() }));
  const onLabeled = (text) => {
    page.notify(text);
    refresh();
  };
  const page = new PageController(element, `Rule performance for ${name}`, () => view(page, state, params), {
    upload: () =>
      dialog(
        page,
        labels(
          name,
          state.response.policies.map(({ policy }) => policy),
          onLabeled,
        ),
      ),
  });
  if (state) page.onLoaded(null, state.at);
  else refresh();
  return () => {
    page.stop();
    if (location.pathname !== url.pathname) cached = null;
  };
}

function headline(pack, response, scorecards) {
  if (!response) return `Rule performance for ${pack}`;
  const sum = (select) => scorecards.reduce((total, { scorecard }) => total + select(scorecard), 0);
  const [decisions, frauds] = [sum((item) => item.decisions), sum((item) => item.frauds)];
  const [declined, stopped] = [sum((item) => item.declined.hits), sum((item) => item.declined.frauds)];
  if (decisions === 0) return `${pack}: no decisions in this period`;
  const rest = `${percent(declined / decisions)} of ${plural(decisions, "event")} not accepted`;
  if (frauds === 0) return `${pack}: ${rest}, no known fraud`;
  return `${pack}: ${count(stopped)} of ${plural(frauds, "known fraud case")} caught, ${rest}`;
}

function view(page, { pack, response, update, reportError }, { since, until, ruleset }) {
  if (!pack) return packHeader(page, null);
  const policies = response?.policies ?? [];
  const chosen = (policy) =>
    ruleset ? policy.versions.find((item) => item.ruleset === ruleset) : policy.all;
  const scorecards = policies
    .map((policy) => ({ policy, scorecard: chosen(policy) }))
    .filter(({ scorecard }) => scorecard?.decisions > 0);
  const versions = new Set(
    [...policies.flatMap((policy) => policy.versions.map((item) => item.ruleset)), ruleset].filter(Boolean),
  );
  const version = (item) => [item, `${shortId(item)}${item === pack.ruleset ? " (active)" : ""}`];
  const label = {
    key: "u",
    command: command(["label", `${pack.pack}.${policies[0]?.policy}`, "FILE"], { as: "chargeback" }),
  };
  const shadows = policies.flatMap((policy) =>
    policy.shadows.toReversed().map((shadow) => ({ policy, shadow })),
  );
  const shadowOf = ({ policy, shadow }) =>
    comparison(
      shadow,
      `${policy.policy}, ruleset ${shortId(shadow.ruleset)}${shadow.ruleset === pack.shadow ? "" : " (ended)"}`,
      policy.review_capacity,
    );
  return [
    packHeader(
      page,
      pack,
      "figures",
      headline(pack.pack, response, scorecards),
      reportError && h("p.notice", `Report unavailable: ${reportError}.`),
    ),
    h(
      "div.buttons",
      { "data-key": "filters" },
      h(
        "form.filters",
        { action: consoleUrl(["rules", pack.pack, "figures"]), "data-filters": true },
        dropdown("Period", "since", PERIODS, since),
        dropdown("Until", "until", ENDS, until),
        dropdown("Ruleset", "ruleset", [["", "any"], ...[...versions].map(version)], ruleset),
      ),
      hasPermission("REVIEW") && policies.length > 0 && button("Upload chargebacks…", "upload", label),
      commandLine(command(["report", pack.pack], { ...sinceOption(since), until: until && `${until} ago` })),
    ),
    !response && !reportError && !page.failure && progress(update),
    scorecards.map(({ policy, scorecard }) => scorecardOf(pack.pack, policy, scorecard)),
    shadows.length > 0 && section("shadows", "Shadow results", h("div.results", shadows.map(shadowOf))),
    policies.filter(({ reviews }) => reviews?.closed > 0).map(reviewers),
  ];
}

function scorecardOf(pack, policy, scorecard) {
  const gauge = (part, name) =>
    h(
      "td.number",
      share(part),
      part === null ? h("span.gauge") : h("meter.gauge", { value: part, "aria-label": name }),
    );
  const line = (name, { hits, money: amount, frauds, fraud_money, frauds_alone, precision, recall }) =>
    h(
      "tr",
      h("th", { scope: "row" }, name),
      [count(hits), money(amount), count(frauds), money(fraud_money), frauds_alone ?? "–"].map((text) =>
        h("td.number", text),
      ),
      gauge(scorecard.frauds > 0 ? precision : null, "precision"),
      gauge(recall, "recall"),
    );
  const ruleLink = (rule) =>
    h("a.rule", { href: consoleUrl(["rules", pack], { rule }), "data-row": true }, rule);
  const rules = scorecard.rules.toSorted((a, b) => b.frauds - a.frauds || b.hits - a.hits);
  const columns = [
    "Rule",
    ">Hits",
    ">Amount",
    ">Fraud caught",
    ">Fraud amount",
    ">Unique catches",
    ">Precision",
    ">Recall",
  ];
  const { frauds_missed: missed } = scorecard.declined;
  const terms =
    "Precision is the share of a rule's hits that were fraud. Recall is the share of all fraud that " +
    "the rule caught. Unlabeled events count as genuine.";
  return section(
    `policy-${policy.policy}`,
    `${policy.policy}: ${plural(scorecard.decisions, "decision")}, ${count(scorecard.frauds)} labeled as fraud`,
    h(
      "p.quiet",
      "Events ",
      timeRange(scorecard),
      ". ",
      scorecard.frauds > 0 ? terms : "Upload chargebacks to see precision and recall.",
    ),
    capacityWarning(scorecard, policy.review_capacity),
    wideTable(`Rules of ${policy.policy}`, columns, [
      ...rules.map((rule) => line(ruleLink(rule.rule), rule)),
      line(h("b", "Total not accepted"), scorecard.declined),
    ]),
    missed > 0 &&
      h(
        "p",
        `${plural(missed, "fraud case")} missed${missed > scorecard.missed.length ? ", such as" : ":"} `,
        examples(scorecard.missed),
        ".",
      ),
    policy.idle_rules.length > 0 &&
      h(
        "p",
        "Rules that caught no fraud in the last 90 days: ",
        joined(policy.idle_rules.map((rule) => links.rule(rule, { show: "all" }))),
        ".",
      ),
  );
}

function reviewers({ policy, reviews }) {
  const line = ({ reviewer, closed, frauds, overturned, median_seconds }) => {
    const cells = [
      count(closed),
      count(frauds),
      count(overturned),
      median_seconds === null ? "–" : formatDuration(median_seconds * 1000),
    ];
    return h(
      "tr",
      h("th", { scope: "row" }, reviewer),
      cells.map((text) => h("td.number", text)),
    );
  };
  const columns = ["Reviewer", ">Completed", ">Marked as fraud", ">Overturned", ">Median time"];
  const title = `Reviews for ${policy}: ${count(reviews.closed)} completed, ${count(reviews.open + reviews.claimed)} pending`;
  return section(
    `reviewers-${policy}`,
    title,
    wideTable(`Reviewers of ${policy}`, columns, reviews.reviewers.map(line)),
  );
}

function labels(pack, policies, onLabeled) {
  return {
    title: "Upload chargebacks",
    text: "Upload a CSV file with one event ID per row. Rules and reports use the labels immediately.",
    fields: [
      field("File", "file", { type: "file", required: true }),
      dropdown(
        "Policy",
        "policy",
        policies.map((policy) => [policy, policy]),
      ),
      field("Label for all rows (leave empty to read labels from the file)", "label", {
        value: "chargeback",
      }),
      field("ID column (if the file has a header row)", "ids"),
      field("Label column (if each row has its own label)", "labels"),
    ],
    submit: "Upload",
    needsAuthor: false,
    command: ({ file, policy, label, ids, labels }) =>
      command(["label", `${pack}.${policy}`, file.name || "FILE"], {
        as: label,
        "id-column": ids,
        "label-column": labels,
      }),
    async onSubmit({ file, policy, label, ids, labels }, work) {
      if (labels && (label || !ids))
        throw new Failure(
          "rejected",
          "To use a label column, enter an ID column and clear the label for all rows",
        );
      const [responses, path] = [[], policyPath({ pack, policy }, "labels")];
      const remark = await upload(file, [ids, labels].filter(Boolean), work, async (lines) => {
        if (!label && lines.some((cells) => cells.length !== 2))
          throw new Failure("rejected", "Enter a label for all rows, or enter the ID and label columns");
        responses.push(
          await postWithRetry(
            path,
            { labels: lines.map(([id, own]) => [id, label ?? (own || null)]) },
            work.signal,
          ),
        );
      });
      const unknown = responses.flatMap((response) => response.unknown);
      const named = `${unknown.length > NAMED_MAX ? ", such as" : ":"} ${unknown.slice(0, NAMED_MAX).join(", ")}`;
      const rest = unknown.length > 0 ? ` ${plural(unknown.length, "ID")} not found${named}.` : "";
      onLabeled(
        `${plural(
          responses.reduce((sum, response) => sum + response.labelled, 0),
          "event",
        )} labeled.${rest}${remark}`,
      );
    },
  };
}
