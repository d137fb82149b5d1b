// The first minute: have something decided, see why it was decided so, and take the call along.

import { address } from "./casework.js";
import { h } from "./dom.js";
import { count, number, plural, time } from "./format.js";
import { decision, get, summary } from "./http.js";
import * as links from "./links.js";
import { badge } from "./outcomes.js";
import { copy, section } from "./parts.js";
import { may, userName } from "./session.js";
import { PROGRAMS } from "./start_programs.js";
import { trials } from "./start_trials.js";
import { because } from "./why.js";
import { WorkPage, button, joined, tabs } from "./work_page.js";

const RESULTS_SHOWN = 6;

/** For who may not ask the node. */
const USUAL_PORTS = { volt: ":21212", kafka: ":9092" };

export function start(element, url) {
  const state = { results: [], values: {}, program: "curl", isCopied: false };
  const page = new WorkPage(element, "First minute", () => view(page, state), {
    program: (program) => Object.assign(state, { program, isCopied: false }),
    copy: async () => (state.isCopied = await copy(programOf(state))),
  });
  const take = (form) => (state.values = Object.fromEntries(new FormData(form)));
  page.on("input", ({ target }) => {
    take(target.form);
    state.isCopied = false;
    page.show();
  });
  // One after the other, so that the second of two quick taps finds the card that the first has made.
  let turn = Promise.resolve();
  page.on("submit", ({ target }) => {
    const values = take(target);
    turn = turn.then(() => page.attempt(() => send(state, values)));
  });
  page.read(read, (found) => {
    const trial = found.trials.find(({ name }) => name === url.searchParams.get("try")) ?? found.trials[0];
    Object.assign(state, found, { trial });
  });
  return page.stop;
}

async function read() {
  const [all, status, totals] = await Promise.all([
    trials(),
    may("MONITOR") ? get("/api/v1/status") : null,
    may("DECISIONS") ? summary() : null,
  ]);
  return { trials: all, status, decided: totals?.decisions_total ?? 0 };
}

async function send(state, values) {
  const { said, id } = await state.trial.send(values);
  // The call is done, whether it can be explained or not.
  const decided = id && may("DECISIONS") ? await decision(id).catch(() => null) : null;
  state.results = [{ said, decided, place: state.decided }, ...state.results].slice(0, RESULTS_SHOWN);
  state.decided += 1;
}

function programOf({ trial, values, program, status }) {
  const port = (name) => (status?.listen ?? USUAL_PORTS)[name].split(":").at(-1);
  const node = {
    host: location.hostname.replaceAll(/[[\]]/g, ""),
    volt: port("volt"),
    kafka: port("kafka"),
    user: userName(),
  };
  return PROGRAMS[program](trial.call(values), node);
}

function view(page, state) {
  const { trials, trial } = state;
  const tab = (one) => [one.label, address(["start"], { try: one.name }), one === trial];
  const none = [
    "Deploy a rule pack with ",
    h("code", "tollgate rules deploy FOLDER"),
    ", then reload this page to send it an event. To try an example on a separate node, run ",
    h("code", "tollgate demo"),
    ".",
  ];
  return [
    h("h1", sentence(state)),
    trials.length > 1 && tabs("What to try", trials.map(tab)),
    page.messages(),
    trial ? [h("div.halves", form(trial), results(state.results)), programs(state)] : h("p.empty", none),
    next(),
  ];
}

function sentence({ status, decided, trial }) {
  const refused = status?.service.writes_refused;
  if (refused) return `This node refuses writes: ${refused}.`;
  if (!trial && decided === 0) return "This node is running. It has no policies for you to try yet.";
  if (decided === 0) return "This node works. Have it make its first decision.";
  const { calls, sum_us } = status?.calls.latency ?? {};
  const speed = calls > 100 ? `, in ${number(sum_us / calls / 1000)} ms a call` : "";
  return `This node works. It has made ${plural(decided, "decision")}${speed}.`;
}

function form({ name, fields, submit, hint }) {
  const all = h("form.trial", { "data-key": name }, fields(), h("button.primary", submit));
  return section("try", "Try it", all, h("p.hint", hint));
}

function results(all) {
  const line = ({ said, decided, place }, index) => {
    if (!decided) return h("li", { "data-key": place }, h("p", said));
    const { id, at, action, outcome, what, rules, reasons, passed = [] } = decided;
    const clear = rules.filter((rule) => rule.hit === false).length;
    const checks = [...passed, clear > 0 && `${count(clear)} of ${plural(rules.length, "rule")} did not hit`];
    const words = reasons.length > 0 || !what ? because(decided) : said;
    return h(
      "li",
      { "data-key": place },
      h(
        "p",
        time(at),
        " ",
        badge(action, outcome),
        " ",
        what && `${what}: `,
        h("strong", words),
        " ",
        h("a", { href: links.why(id) }, "Why exactly"),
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
  const nothing = h("p.empty", "Nothing yet. The decision will be here, with what was checked.");
  return section(
    "happened",
    "What just happened",
    h("div", { "aria-live": "polite" }, all.length > 0 ? h("ol", all.map(line)) : nothing),
  );
}

function programs(state) {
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
    "Call it from a program",
    h(
      "div.buttons",
      Object.keys(PROGRAMS).map(choice),
      button(state.isCopied ? "Copied" : "Copy", "copy", { key: "c" }),
    ),
    h("pre", h("code", programOf(state))),
  );
}

function next() {
  const all = [
    ["DECISIONS", links.live(), "Watch what is refused", "and open a card to see why"],
    ["RULES", "/console/rules", "Change a rule", "and see first what it would have done"],
    ["SQLREAD", "/console/sql", "Ask in SQL", "or make tables of your own"],
    ["MONITOR", "/console/cluster", "See how the node is", "and what to do if it is not well"],
  ];
  const step = ([, href, what, more]) => h("li", h("a", { href }, h("strong", what), " ", more));
  return h(
    "ul.figures.steps",
    { "aria-label": "What next" },
    all.filter(([permission]) => may(permission)).map(step),
  );
}
