// How good the rules of a pack are, by the labels that its events got; and the upload of such labels.

import { address, fromNow, job, packPath, policyPath, postPatiently } from "./casework.js";
import { h } from "./dom.js";
import { count, percent, plural, span } from "./format.js";
import { Failure } from "./http.js";
import * as links from "./links.js";
import { section } from "./parts.js";
import { frame, readPack, short } from "./rules_pack.js";
import { PERIODS, comparison, examples, extent, overload, share, sinceOption } from "./rules_trial.js";
import { may } from "./session.js";
import { upload } from "./upload.js";
import { dialog, field } from "./work_dialog.js";
import {
  WorkPage,
  button,
  choice,
  command,
  commandLine,
  joined,
  money,
  progress,
  wideTable,
} from "./work_page.js";

/** Unknown ids that are named after an upload. */
const NAMED_MAX = 5;

const ENDS = [
  ["", "now"],
  ["7d", "a week ago"],
  ["30d", "30 days ago"],
];

/** The last report, since choosing another version of it needs no new count: `{ key, pack, answer, at }`. */
let last = null;

export function figures(element, url, name) {
  const given = Object.fromEntries(url.searchParams);
  const known = (all, value, otherwise) => (all.some(([one]) => one === value) ? value : otherwise);
  const wanted = {
    since: known(PERIODS, given.since, "all"),
    until: known(ENDS, given.until, ""),
    ruleset: given.ruleset ?? "",
  };
  const key = JSON.stringify([name, wanted.since, wanted.until]);
  let state = last?.key === key ? last : null;
  const tell = (more) => {
    state = { ...state, ...more };
    page.hasRead(null);
  };
  const read = async () => {
    tell({ key, pack: await readPack(name), answer: null, news: undefined, refusal: null });
    const period = { since: fromNow(`-${wanted.since}`), until: fromNow(`-${wanted.until}`) };
    try {
      return {
        answer:
          state.pack && (await job(packPath(name, "report"), period, page.signal, (news) => tell({ news }))),
      };
    } catch (failure) {
      if (failure.code !== "job_failed") throw failure;
      return { refusal: failure.message };
    }
  };
  const refresh = () => page.read(read, (result) => (last = state = { ...state, ...result, at: Date.now() }));
  const labelled = (text) => {
    page.say(text);
    refresh();
  };
  const page = new WorkPage(element, `How good the rules of ${name} are`, () => view(page, state, wanted), {
    upload: () =>
      dialog(
        page,
        labels(
          name,
          state.answer.policies.map(({ policy }) => policy),
          labelled,
        ),
      ),
  });
  if (state) page.hasRead(null, state.at);
  else refresh();
  return () => {
    page.stop();
    if (location.pathname !== url.pathname) last = null;
  };
}

function sentence(pack, answer, scorecards) {
  if (!answer) return `How good the rules of ${pack} are`;
  const sum = (of) => scorecards.reduce((total, { scorecard }) => total + of(scorecard), 0);
  const [decisions, frauds] = [sum((one) => one.decisions), sum((one) => one.frauds)];
  const [declined, stopped] = [sum((one) => one.declined.hits), sum((one) => one.declined.frauds)];
  if (decisions === 0) return `${pack} has decided nothing in this time.`;
  const rest = `did not accept ${percent(declined / decisions)} of ${plural(decisions, "event")}`;
  if (frauds === 0) return `${pack} ${rest}; none is known to be fraud.`;
  return `${pack} stopped ${count(stopped)} of ${plural(frauds, "known fraud")}, and ${rest}.`;
}

function view(page, { pack, answer, news, refusal }, { since, until, ruleset }) {
  if (!pack) return frame(page, null);
  const policies = answer?.policies ?? [];
  const chosen = (policy) => (ruleset ? policy.versions.find((one) => one.ruleset === ruleset) : policy.all);
  const scorecards = policies
    .map((policy) => ({ policy, scorecard: chosen(policy) }))
    .filter(({ scorecard }) => scorecard?.decisions > 0);
  const versions = new Set(
    [...policies.flatMap((policy) => policy.versions.map((one) => one.ruleset)), ruleset].filter(Boolean),
  );
  const version = (one) => [one, `${short(one)}${one === pack.ruleset ? ", in force" : ""}`];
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
      `${policy.policy} by ${short(shadow.ruleset)}${shadow.ruleset === pack.shadow ? "" : " (ended)"}`,
      policy.review_capacity,
    );
  return [
    frame(
      page,
      pack,
      "figures",
      sentence(pack.pack, answer, scorecards),
      refusal && h("p.notice", `There are no figures: ${refusal}.`),
    ),
    h(
      "div.buttons",
      { "data-key": "filters" },
      h(
        "form.filters",
        { action: address(["rules", pack.pack, "figures"]), "data-filters": true },
        choice("Events of", "since", PERIODS, since),
        choice("until", "until", ENDS, until),
        choice("judged by", "ruleset", [["", "any ruleset"], ...[...versions].map(version)], ruleset),
      ),
      may("REVIEW") && policies.length > 0 && button("Upload chargebacks…", "upload", label),
      commandLine(command(["report", pack.pack], { ...sinceOption(since), until: until && `${until} ago` })),
    ),
    !answer && !refusal && !page.failure && progress(news),
    scorecards.map(({ policy, scorecard }) => scorecardOf(pack.pack, policy, scorecard)),
    shadows.length > 0 &&
      section("shadows", "What the shadow would have done", h("div.results", shadows.map(shadowOf))),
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
  const inFile = (rule) => h("a.rule", { href: address(["rules", pack], { rule }), "data-row": true }, rule);
  const rules = scorecard.rules.toSorted((a, b) => b.frauds - a.frauds || b.hits - a.hits);
  const columns = [
    "Rule",
    ">Hits",
    ">Money",
    ">Frauds",
    ">Their money",
    ">Only by it",
    ">Precision",
    ">Recall",
  ];
  const { frauds_missed: missed } = scorecard.declined;
  const terms =
    "Precision is a rule's frauds among its hits, recall among all frauds. An event without a label counts as honest.";
  return section(
    `policy-${policy.policy}`,
    `${policy.policy}: ${plural(scorecard.decisions, "decision")}, ${count(scorecard.frauds)} known to be fraud`,
    h(
      "p.quiet",
      "Events ",
      extent(scorecard),
      ". ",
      scorecard.frauds > 0 ? terms : "Precision and recall need labels: upload the bank's chargebacks.",
    ),
    overload(scorecard, policy.review_capacity),
    wideTable(`Rules of ${policy.policy}`, columns, [
      ...rules.map((rule) => line(inFile(rule.rule), rule)),
      line(h("b", "All that was not accepted"), scorecard.declined),
    ]),
    missed > 0 &&
      h(
        "p",
        `${plural(missed, "fraud was", "frauds were")} accepted${missed > scorecard.missed.length ? ", such as" : ":"} `,
        examples(scorecard.missed),
        ".",
      ),
    policy.idle_rules.length > 0 &&
      h(
        "p",
        "These caught no fraud in the last 90 days: ",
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
      median_seconds === null ? "–" : span(median_seconds * 1000),
    ];
    return h(
      "tr",
      h("th", { scope: "row" }, reviewer),
      cells.map((text) => h("td.number", text)),
    );
  };
  const columns = ["Reviewer", ">Decided", ">As fraud", ">Overturned by a label", ">Median time"];
  const title = `Reviews of ${policy}: ${count(reviews.closed)} decided, ${count(reviews.open + reviews.claimed)} waiting`;
  return section(
    `reviewers-${policy}`,
    title,
    wideTable(`Reviewers of ${policy}`, columns, reviews.reviewers.map(line)),
  );
}

function labels(pack, policies, labelled) {
  return {
    title: "Upload chargebacks",
    text: "Each line of the CSV file has an event's id. Rules and figures see its label from then on.",
    fields: [
      field("File", "file", { type: "file", required: true }),
      choice(
        "Events of",
        "policy",
        policies.map((policy) => [policy, policy]),
      ),
      field("Label for all; if empty, each line has its own", "label", { value: "chargeback" }),
      field("Heading of the ids, if the first line names the columns", "ids"),
      field("Heading of the labels, if each line has its own", "labels"),
    ],
    submit: "Upload",
    isSigned: false,
    command: ({ file, policy, label, ids, labels }) =>
      command(["label", `${pack}.${policy}`, file.name || "FILE"], { as: label, ids, labels }),
    async act({ file, policy, label, ids, labels }, work) {
      if (labels && (label || !ids))
        throw new Failure("refused", "A heading of the labels needs one of the ids, and no label for all");
      const [answers, path] = [[], policyPath({ pack, policy }, "labels")];
      const remark = await upload(file, [ids, labels].filter(Boolean), work, async (lines) => {
        if (!label && lines.some((cells) => cells.length !== 2))
          throw new Failure("refused", "Say one label for all, or the headings of the ids and of the labels");
        answers.push(
          await postPatiently(
            path,
            { labels: lines.map(([id, own]) => [id, label ?? (own || null)]) },
            work.signal,
          ),
        );
      });
      const unknown = answers.flatMap((answer) => answer.unknown);
      const named = `${unknown.length > NAMED_MAX ? ", such as" : ":"} ${unknown.slice(0, NAMED_MAX).join(", ")}`;
      const rest =
        unknown.length > 0 ? ` ${plural(unknown.length, "id is", "ids are")} not known${named}.` : "";
      labelled(
        `${plural(
          answers.reduce((sum, answer) => sum + answer.labelled, 0),
          "event",
        )} labelled.${rest}${remark}`,
      );
    },
  };
}
