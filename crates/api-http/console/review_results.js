// Completed reviews, with verdicts grouped by matched rule to show which rules cause false positives.

import { casework, consoleUrl, fromNow, fullName, policyPath } from "./casework.js";
import { section } from "./components.js";
import { h } from "./dom.js";
import { clock, count, percent, plural, time } from "./format.js";
import { get } from "./http.js";
import * as links from "./links.js";
import { PageController, dropdown, joined, money, wideTable } from "./page_controller.js";
import { nameOf } from "./review_case.js";
import { REASONS, reasonOf, verdicts } from "./review_verdict.js";

/** The server's page size for reviews. */
export const PAGE_SIZE = 100;
const READ_MAX = 2000;
const LATEST_SHOWN = 50;
const PERIODS = [
  ["1d", "last 24 hours"],
  ["1h", "last hour"],
  ["7d", "last 7 days"],
];

/** Returns the named queue, or the first queue if no name is given. */
export function queueOf({ queues }, name) {
  return name ? queues.find((queue) => fullName(queue) === name) : queues[0];
}

export const queueChoice = ({ queues }, queue) =>
  queues.length > 1 &&
  dropdown(
    "Queue",
    "queue",
    queues.map(fullName).map((name) => [name, name]),
    fullName(queue),
  );

export function noQueue({ queues }, name, ...header) {
  const hint = [
    "To create one, add ",
    h("code", "[review]"),
    " to a policy and set its daily capacity, such as ",
    h("code", "a_day = 200"),
  ];
  const first = h("a", { href: consoleUrl(["review"]) }, "Show available queues");
  return queues.length > 0
    ? [h("h1", `Queue ${name} not found`), header, h("p", first, ".")]
    : [h("h1", "No review queues defined"), header, h("p.empty", hint, ".")];
}

export function results(element, url, views) {
  const { queue: name, since } = Object.fromEntries(url.searchParams);
  const period = PERIODS.find(([duration]) => duration === since) ?? PERIODS[0];
  let state;
  const page = new PageController(element, "Review", () =>
    state.queue ? view(page, state, period, views) : noQueue(state.declared, name, views()),
  );
  page.read(
    () => read(name, period[0]),
    (response) => (state = response),
  );
  return page.stop;
}

async function read(name, duration) {
  const [declared] = await Promise.all([casework(), verdicts.send()]);
  const [queue, reviews] = [queueOf(declared, name), []];
  while (queue && reviews.length < READ_MAX) {
    const after = reviews.at(-1)?.at ?? fromNow(`-${duration}`);
    const more = await get(policyPath(queue, "reviews"), { state: "closed", after });
    reviews.push(...more.reviews);
    if (more.reviews.length < PAGE_SIZE) break;
  }
  return { declared, queue, reviews };
}

function view(page, { declared, queue, reviews }, [duration, periodLabel], views) {
  const isFraud = ({ verdict }) => queue.fraud.some((label) => label.toLowerCase() === verdict.toLowerCase());
  const frauds = reviews.filter(isFraud).length;
  const headline = `${plural(reviews.length, "completed review")}: ${count(frauds)} fraud, ${count(reviews.length - frauds)} genuine`;
  const filters = [queueChoice(declared, queue), dropdown("Period", "since", PERIODS, duration)];
  const columns = ["Rule", ">Reviews", ">Fraud", ">Genuine", ...REASONS.map((reason) => `>${reason}`)];
  return [
    h(
      "div.title",
      h("h1", reviews.length > 0 ? headline : `No completed reviews from the ${periodLabel}`),
      h("p.as-of", `as of ${clock(page.readAt)}`),
    ),
    views(),
    page.messages(
      reviews.length >= READ_MAX &&
        h("p.notice", `Showing only the first ${count(reviews.length)} reviews from the ${periodLabel}.`),
    ),
    h(
      "div.buttons",
      { "data-key": "filters" },
      h("form.filters", { action: consoleUrl(["review", "decided"]), "data-filters": true }, filters),
    ),
    reviews.length > 0 && [
      section(
        "by-rule",
        "Verdicts by rule",
        wideTable("Verdicts by rule", columns, byRule(reviews, isFraud)),
      ),
      section("latest", "Recent verdicts", latest(queue, reviews.slice(-LATEST_SHOWN).reverse(), isFraud)),
    ],
  ];
}

/** Renders one row per rule, with the most false positives first. */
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
    "Created",
    `>Amount${queue.money ? ` (${queue.money})` : ""}`,
    "Rules",
    "Verdict",
    "Reviewer",
    "Note",
  ];
  return wideTable("Recent verdicts", columns, reviews.map(line));
}
