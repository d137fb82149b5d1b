// What reviewers decided, counted against the rules that had held it: which rules waste their time, and why.

import { address, casework, fromNow, fullName, policyPath } from "./casework.js";
import { h } from "./dom.js";
import { clock, count, percent, plural, time } from "./format.js";
import { get } from "./http.js";
import * as links from "./links.js";
import { section } from "./parts.js";
import { nameOf } from "./review_case.js";
import { REASONS, reasonOf, verdicts } from "./review_verdict.js";
import { WorkPage, choice, joined, money, wideTable } from "./work_page.js";

/** The server tells about so many reviews at a time. */
export const PAGE = 100;
const READ_MAX = 2000;
const LATEST_SHOWN = 50;
const PERIODS = [
  ["1d", "the last day"],
  ["1h", "the last hour"],
  ["7d", "the last week"],
];

/** The queue that an address names, or else the first. */
export function queueOf({ queues }, name) {
  return name ? queues.find((queue) => fullName(queue) === name) : queues[0];
}

export const queueChoice = ({ queues }, queue) =>
  queues.length > 1 &&
  choice(
    "Queue",
    "queue",
    queues.map(fullName).map((name) => [name, name]),
    fullName(queue),
  );

export function noQueue({ queues }, name, ...frame) {
  const how = ["A policy gets one with ", h("code", "[review]"), " and ", h("code", "a_day = 200")];
  const first = h("a", { href: address(["review"]) }, "Show those that there are");
  return queues.length > 0
    ? [h("h1", `There is no queue ${name}.`), frame, h("p", first, ".")]
    : [
        h("h1", "No policy has a review queue."),
        frame,
        h("p.empty", how, ", the reviews that there are people for."),
      ];
}

export function results(element, url, views) {
  const { queue: name, since } = Object.fromEntries(url.searchParams);
  const period = PERIODS.find(([length]) => length === since) ?? PERIODS[0];
  let state;
  const page = new WorkPage(element, "Review", () =>
    state.queue ? view(page, state, period, views) : noQueue(state.declared, name, views()),
  );
  page.read(
    () => read(name, period[0]),
    (answer) => (state = answer),
  );
  return page.stop;
}

async function read(name, length) {
  const [declared] = await Promise.all([casework(), verdicts.send()]);
  const [queue, reviews] = [queueOf(declared, name), []];
  while (queue && reviews.length < READ_MAX) {
    const after = reviews.at(-1)?.at ?? fromNow(`-${length}`);
    const more = await get(policyPath(queue, "reviews"), { state: "closed", after });
    reviews.push(...more.reviews);
    if (more.reviews.length < PAGE) break;
  }
  return { declared, queue, reviews };
}

function view(page, { declared, queue, reviews }, [length, words], views) {
  const isFraud = ({ verdict }) => queue.fraud.some((label) => label.toLowerCase() === verdict.toLowerCase());
  const frauds = reviews.filter(isFraud).length;
  const sentence = `${plural(reviews.length, "review")} decided: ${count(frauds)} fraud, ${count(reviews.length - frauds)} genuine.`;
  const filters = [queueChoice(declared, queue), choice("Held in", "since", PERIODS, length)];
  const columns = ["Rule", ">Held", ">Fraud", ">Genuine", ...REASONS.map((reason) => `>${reason}`)];
  return [
    h(
      "div.title",
      h("h1", reviews.length > 0 ? sentence : `No review of ${words} is decided.`),
      h("p.as-of", `as of ${clock(page.readAt)}`),
    ),
    views(),
    page.messages(
      reviews.length >= READ_MAX &&
        h("p.notice", `These are only the first ${count(reviews.length)} of ${words}.`),
    ),
    h(
      "div.buttons",
      { "data-key": "filters" },
      h("form.filters", { action: address(["review", "decided"]), "data-filters": true }, filters),
    ),
    reviews.length > 0 && [
      section(
        "by-rule",
        "By the rules that hit",
        wideTable("Verdicts by rule", columns, byRule(reviews, isFraud)),
      ),
      section("latest", "The latest", latest(queue, reviews.slice(-LATEST_SHOWN).reverse(), isFraud)),
    ],
  ];
}

/** The rule with the most false alarms comes first. */
function byRule(reviews, isFraud) {
  const names = new Set(reviews.flatMap((review) => review.decision?.rules ?? []));
  const rules = [...names].map((name) => {
    const held = reviews.filter((review) => review.decision?.rules.includes(name));
    return { name, held, genuine: held.filter((review) => !isFraud(review)) };
  });
  const line = ({ name, held, genuine }) =>
    h(
      "tr",
      h("th", { scope: "row" }, links.rule(name, { show: "all" })),
      h("td.number", count(held.length)),
      h("td.number", count(held.length - genuine.length)),
      h("td.number", count(genuine.length), h("span.quiet", ` (${percent(genuine.length / held.length)})`)),
      REASONS.map((reason) =>
        h("td.number", genuine.filter(({ note }) => reasonOf(note) === reason).length || "–"),
      ),
    );
  return rules.sort((a, b) => b.genuine.length - a.genuine.length).map(line);
}

function latest(queue, reviews, isFraud) {
  const line = (review) =>
    h(
      "tr",
      h("th", { scope: "row" }, h("a", { href: links.why(review.id), "data-row": true }, nameOf(review))),
      h("td", time(review.at)),
      h("td.number", money(review.money)),
      h("td", joined((review.decision?.rules ?? []).map((name) => links.rule(name, { show: "all" })))),
      h("td", h("span.badge", { class: isFraud(review) ? "block" : "accept" }, review.verdict)),
      h("td", review.reviewer),
      h("td", review.note ?? "–"),
    );
  const columns = [
    "Event",
    "Held",
    `>Money${queue.money ? ` (${queue.money})` : ""}`,
    "Rules",
    "Verdict",
    "By",
    "Note",
  ];
  return wideTable("The latest verdicts", columns, reviews.map(line));
}
