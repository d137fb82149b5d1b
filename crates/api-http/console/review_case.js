// One review, with all that it takes to decide it: the reason, the keys, the rules and what came before.

import { fullName } from "./casework.js";
import { h } from "./dom.js";
import { span, time } from "./format.js";
import { history } from "./history.js";
import { decisionThat, decisions } from "./http.js";
import { holderAddress, holding, statement } from "./ledgers.js";
import * as links from "./links.js";
import { isScore, remember } from "./outcomes.js";
import { section } from "./parts.js";
import { REASONS } from "./review_verdict.js";
import { known, reason, sentence } from "./why.js";
import { button, command, joined, money } from "./work_page.js";

export const nameOf = (review) => links.nameOf(review.decision ?? review);
export const fraudLabel = (queue) => queue.fraud[0] ?? "fraud";

export function dueIn({ due }) {
  const ms = Date.parse(due) - Date.now();
  return ms > 0 ? `due in ${span(ms)}` : `${span(-ms)} overdue`;
}

/** Whether a decision is that of a review. Events of several customers may wait under one id. */
export const isOf = ({ decision: own }, { at, about }) =>
  !own || (own.at === at && JSON.stringify(own.about) === JSON.stringify(about));

/**
 * The decision of a review, what those it is about have in ledgers, and the lists that its values fit.
 * `review`: the one that is meant by the id, if that is known.
 */
export async function readCase(queue, id, declared, review = {}) {
  const isMeant = (one) => one.outcome === "review" && one.policy === queue.policy && isOf(review, one);
  const decision = await decisionThat(id, isMeant);
  const [entity] = Object.values(decision.about);
  const holderOf = (ledger) => ledger.pack === queue.pack && String(decision.about[ledger.of] ?? "");
  const ledgers = declared.ledgers.filter(holderOf).map((ledger) => statement(ledger, holderOf(ledger)));
  const [others, ...statements] = await Promise.all([decisions({ about: entity }), ...ledgers]);
  remember([...others.decisions, decision]);
  const lists = declared.lists
    .filter((list) => fullName(list) === fullName(queue))
    .map(({ list, of }) => ({ list, entry: String(decision.values[of.toLowerCase()] ?? "") }))
    .filter(({ entry }) => entry !== "" && !links.isMasked(entry));
  return { decision, statements, lists };
}

export function caseOf(queue, opened, me) {
  const { review, decision, statements } = opened;
  const rules = decision.unexplained ? [] : decision.rules;
  const hits = rules.filter((rule) => rule.hit).sort((a, b) => (b.points ?? 0) - (a.points ?? 0));
  // A rule that only writes something, such as a reward, has hit without being a reason.
  const causes = hits.filter((rule) => rule.action || rule.points);
  const whom = links.keysOf(decision.about);
  const held = statements.filter(({ balance }) => balance > 0);
  const ledger = (one) => h("a", { href: holderAddress(one.holder) }, holding(one));
  const facts = [
    [h("a", { href: links.why(decision.id) }, links.nameOf(decision)), " at ", time(decision.at)],
    queue.money && [`${queue.money} `, h("b", money(decision.values[queue.money]))],
    isScore(decision.score) && ["score ", h("b", decision.score)],
    ...whom.map(([kind, key]) => [`${kind} `, links.about({ [kind]: key })]),
    statements.length > 0 &&
      (held.length > 0 ? ["has ", joined(held.map(ledger))] : "no penalty, reward or tag"),
    review && dueIn(review),
  ];
  return h(
    "div.case",
    { "data-key": decision.id },
    h(
      "section.verdict",
      { "aria-labelledby": "case-title" },
      h("h2", { id: "case-title", tabindex: -1 }, sentence(decision, causes.length > 0 ? causes : hits)),
      h(
        "div.facts",
        facts.filter(Boolean).map((fact) => h("p", fact)),
      ),
      opened.note && h("p", "Your note: ", opened.note),
      keys(queue, opened, me),
    ),
    hits.length > 0 &&
      section(
        "reasons",
        "The rules that hit",
        h(
          "ol",
          hits.map((rule) => reason({ ...rule, points: rule.points || null }, decision)),
        ),
      ),
    history(decision, hits),
    known(decision.values),
  );
}

function keys(queue, { decision, lists, refusal, other, asksReason }, me) {
  const step = (what, options) =>
    command(["review", what, fullName(queue), decision.event ?? decision.id], options);
  const row = (name, ...content) => h("div.buttons", { "data-key": name }, content);
  if (!me) return row("name", button("Say who you are, and take it…", "name", { key: "t", isPrimary: true }));
  if (refusal) {
    return row(
      "refused",
      h("p.notice", other ? `${other} has taken this review.` : `${refusal}.`),
      other &&
        button(`Take it from ${other}`, "seize", { command: `${step("release")} && ${step("claim")}` }),
      button("Next", "next", {
        key: "t",
        isPrimary: true,
        command: command(["review", "claim", fullName(queue)]),
      }),
    );
  }
  if (asksReason) {
    const genuine = (label, key, reason) =>
      button(label, "genuine", {
        key,
        value: reason,
        command: step("close", { verdict: "genuine", reason }),
      });
    return row(
      "reasons",
      h("p", { role: "status" }, h("b", "Genuine. Which reason?")),
      REASONS.map((reason, place) => genuine(reason, String(place + 1), reason)),
      genuine("None", "0", ""),
      button("Back", "back", { key: "Escape" }),
    );
  }
  const fraud = step("close", { verdict: fraudLabel(queue) });
  return row(
    "verdicts",
    button("Genuine", "ask", { key: "g", command: step("close", { verdict: "genuine" }) }),
    button("Fraud", "fraud", { key: "f", command: fraud }),
    lists.length > 0 && button("Fraud, and block…", "block", { key: "b", command: fraud }),
    button("Later", "later", { key: "s", command: step("release") }),
    button("Note…", "note", { key: "n" }),
  );
}
