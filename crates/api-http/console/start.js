// The quickstart page: send an event, see the decision, and copy the equivalent client code.

import { consoleUrl } from "./casework.js";
import { copy, section } from "./components.js";
import { h } from "./dom.js";
import { count, number, plural, time } from "./format.js";
import { decision, get, summary } from "./http.js";
import * as links from "./links.js";
import { badge } from "./outcomes.js";
import { PageController, button, joined, tabs } from "./page_controller.js";
import { hasPermission, userName } from "./session.js";
import { examples } from "./start_examples.js";
import { SNIPPETS } from "./start_snippets.js";
import { reasonText } from "./why.js";

const RESULTS_SHOWN = 6;

/** Fallback ports for users who lack permission to read the node's status. */
const DEFAULT_PORTS = { volt: ":21212", kafka: ":9092" };

export function start(element, url) {
  const state = { results: [], values: {}, program: "curl", isCopied: false };
  const page = new PageController(element, "Quickstart", () => view(page, state), {
    program: (program) => Object.assign(state, { program, isCopied: false }),
    copy: async () => (state.isCopied = await copy(snippetOf(state))),
  });
  const readForm = (form) => (state.values = Object.fromEntries(new FormData(form)));
  page.on("input", ({ target }) => {
    readForm(target.form);
    state.isCopied = false;
    page.show();
  });
  // Serialize submissions, so that a quick second tap finds the card created by the first.
  let queue = Promise.resolve();
  page.on("submit", ({ target }) => {
    const values = readForm(target);
    queue = queue.then(() => page.attempt(() => send(state, values)));
  });
  page.read(read, (found) => {
    const example =
      found.examples.find(({ name }) => name === url.searchParams.get("try")) ?? found.examples[0];
    Object.assign(state, found, { example });
  });
  return page.stop;
}

async function read() {
  const [all, status, totals] = await Promise.all([
    examples(),
    hasPermission("MONITOR") ? get("/api/v1/status") : null,
    hasPermission("DECISIONS") ? summary() : null,
  ]);
  return { examples: all, status, decided: totals?.decisions_total ?? 0 };
}

async function send(state, values) {
  const { message, id } = await state.example.send(values);
  // The call has already succeeded, so ignore a failure to fetch its explanation.
  const decided = id && hasPermission("DECISIONS") ? await decision(id).catch(() => null) : null;
  state.results = [{ message, decided, position: state.decided }, ...state.results].slice(0, RESULTS_SHOWN);
  state.decided += 1;
}

function snippetOf({ example, values, program, status }) {
  const port = (name) => (status?.listen ?? DEFAULT_PORTS)[name].split(":").at(-1);
  const node = {
    host: location.hostname.replaceAll(/[[\]]/g, ""),
    volt: port("volt"),
    kafka: port("kafka"),
    user: userName(),
  };
  return SNIPPETS[program](example.call(values), node);
}

function view(page, state) {
  const { examples, example } = state;
  const tab = (item) => [item.label, consoleUrl(["start"], { try: item.name }), item === example];
  const none = [
    "Deploy a rule pack with ",
    h("code", "tollgate rules deploy DIR"),
    ", then reload this page to send it an event. To try an example on a separate node, run ",
    h("code", "tollgate demo"),
    ".",
  ];
  return [
    h("h1", headline(state)),
    examples.length > 1 && tabs("Examples", examples.map(tab)),
    page.messages(),
    example ? [h("div.halves", form(example), results(state.results)), snippets(state)] : h("p.empty", none),
    nextSteps(),
  ];
}

function headline({ status, decided, example }) {
  const refused = status?.service.writes_refused;
  if (refused) return `This node is rejecting writes: ${refused}.`;
  if (!example && decided === 0) return "This node is running. It has no policies for you to try yet.";
  if (decided === 0) return "This node is running. Send an event to get your first decision.";
  const { calls, sum_us } = status?.calls.latency ?? {};
  const speed = calls > 100 ? ` (mean latency ${number(sum_us / calls / 1000)} ms)` : "";
  return `This node is running and has made ${plural(decided, "decision")}${speed}.`;
}

function form({ name, fields, submit, hint }) {
  const all = h("form.example", { "data-key": name }, fields(), h("button.primary", submit));
  return section("try", "Try it", all, h("p.hint", hint));
}

function results(all) {
  const line = ({ message, decided, position }, index) => {
    if (!decided) return h("li", { "data-key": position }, h("p", message));
    const { id, at, action, outcome, what, rules, reasons, passed = [] } = decided;
    const unmatched = rules.filter((rule) => rule.hit === false).length;
    const checks = [
      ...passed,
      unmatched > 0 && `${count(unmatched)} of ${plural(rules.length, "rule")} did not match`,
    ];
    const summaryText = reasons.length > 0 || !what ? reasonText(decided) : message;
    return h(
      "li",
      { "data-key": position },
      h(
        "p",
        time(at),
        " ",
        badge(action, outcome),
        " ",
        what && `${what}: `,
        h("strong", summaryText),
        " ",
        h("a", { href: links.why(id) }, "View details"),
      ),
      index === 0 &&
        h(
          "p.quiet",
          joined(
            checks.filter(Boolean).map((check) => `✓ ${check}`),
            "  ",
          ),
        ),
    );
  };
  const nothing = h("p.empty", "Send an event to see its decision here.");
  return section(
    "recent-results",
    "Results",
    h("div", { "aria-live": "polite" }, all.length > 0 ? h("ol", all.map(line)) : nothing),
  );
}

function snippets(state) {
  const choice = (name) =>
    h(
      "button",
      {
        type: "button",
        "data-action": "program",
        "data-value": name,
        "aria-pressed": String(name === state.program),
      },
      name,
    );
  return section(
    "programs",
    "Code samples",
    h(
      "div.buttons",
      Object.keys(SNIPPETS).map(choice),
      button(state.isCopied ? "Copied" : "Copy", "copy", { key: "c" }),
    ),
    h("pre", h("code", snippetOf(state))),
  );
}

function nextSteps() {
  const all = [
    ["DECISIONS", links.live(), "Monitor decisions", "See what is declined and why"],
    ["RULES", "/console/rules", "Edit rules", "Backtest changes before you deploy"],
    ["SQLREAD", "/console/sql", "Run SQL", "Query data or create tables"],
    ["MONITOR", "/console/cluster", "Check node health", "See issues and how to fix them"],
  ];
  const step = ([, href, title, more]) => h("li", h("a", { href }, h("strong", title), " ", more));
  return h(
    "ul.figures.steps",
    { "aria-label": "Next steps" },
    all.filter(([permission]) => hasPermission(permission)).map(step),
  );
}
