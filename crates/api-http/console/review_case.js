// The detail pane of a review: the decision, verdict buttons, matched rules and entity history.

import { fullName } from "./casework.js";
import { section } from "./components.js";
import { h } from "./dom.js";
import { formatDuration, time } from "./format.js";
import { history } from "./history.js";
import { decisions, findDecision } from "./http.js";
import { balanceText, holderUrl, statement } from "./ledgers.js";
import * as links from "./links.js";
import { cacheOutcomes, isScore } from "./outcomes.js";
import { button, command, joined, money } from "./page_controller.js";
import { REASONS } from "./review_verdict.js";
import { eventData, headline, matchedRule } from "./why.js";

export const nameOf = (review) => links.nameOf(review.decision ?? review);
export const fraudLabel = (queue) => queue.fraud[0] ?? "fraud";

export function dueIn({ due }) {
  const ms = Date.parse(due) - Date.now();
  return ms > 0 ? `due in ${formatDuration(ms)}` : `${formatDuration(-ms)} overdue`;
}

/** Returns whether a decision belongs to a review. Events of different customers can share an ID. */
export const belongsTo = ({ decision: own }, { at, about }) =>
  !own || (own.at === at && JSON.stringify(own.about) === JSON.stringify(about));

/**
 * Fetches a review's decision, the ledger statements of its entities, and the lists that its values can be
 * added to. The optional `review` selects among decisions that share the ID.
 */
export async function readCase(queue, id, declared, review = {}) {
  const predicate = (item) =>
    item.outcome === "review" && item.policy === queue.policy && belongsTo(review, item);
  const decision = await findDecision(id, predicate);
  const [entity] = Object.values(decision.about);
  const holderOf = (ledger) => ledger.pack === queue.pack && String(decision.about[ledger.of] ?? "");
  const ledgers = declared.ledgers.filter(holderOf).map((ledger) => statement(ledger, holderOf(ledger)));
  const [others, ...statements] = await Promise.all([decisions({ about: entity }), ...ledgers]);
  cacheOutcomes([...others.decisions, decision]);
  const lists = declared.lists
    .filter((list) => fullName(list) === fullName(queue))
    .map(({ list, of }) => ({ list, entry: String(decision.values[of.toLowerCase()] ?? "") }))
    .filter(({ entry }) => entry !== "" && !links.isMasked(entry));
  return { decision, statements, lists };
}

export function reviewPane(queue, opened, reviewer) {
  const { review, decision, statements } = opened;
  const rules = decision.unexplained ? [] : decision.rules;
  const hits = rules.filter((rule) => rule.hit).sort((a, b) => (b.points ?? 0) - (a.points ?? 0));
  // A rule that only has side effects, such as a reward, is not a reason for the review.
  const causes = hits.filter((rule) => rule.action || rule.points);
  const entities = links.keysOf(decision.about);
  const held = statements.filter(({ balance }) => balance > 0);
  const ledger = (item) => h("a", { href: holderUrl(item.holder) }, balanceText(item));
  const details = [
    [h("a", { href: links.why(decision.id) }, links.nameOf(decision)), " at ", time(decision.at)],
    queue.money && [`${queue.money} `, h("b", money(decision.values[queue.money]))],
    isScore(decision.score) && ["score ", h("b", decision.score)],
    ...entities.map(([kind, key]) => [`${kind} `, links.about({ [kind]: key })]),
    statements.length > 0 &&
      (held.length > 0 ? ["has ", joined(held.map(ledger))] : "no penalties, rewards or tags"),
    review && dueIn(review),
  ];
  return h(
    "div.case",
    { "data-key": decision.id },
    h(
      "section.verdict",
      { "aria-labelledby": "case-title" },
      h("h2", { id: "case-title", tabindex: -1 }, headline(decision, causes.length > 0 ? causes : hits)),
      h(
        "div.metadata",
        details.filter(Boolean).map((detail) => h("p", detail)),
      ),
      opened.note && h("p", "Your note: ", opened.note),
      actionButtons(queue, opened, reviewer),
    ),
    hits.length > 0 &&
      section(
        "reasons",
        "Matched rules",
        h(
          "ol",
          hits.map((rule) => matchedRule({ ...rule, points: rule.points || null }, decision)),
        ),
      ),
    history(decision, hits),
    eventData(decision.values),
  );
}

function actionButtons(queue, { decision, lists, claimError, claimedBy, asksReason }, reviewer) {
  const reviewCommand = (subcommand, options) =>
    command(["review", subcommand, fullName(queue), decision.event ?? decision.id], options);
  const row = (name, ...content) => h("div.buttons", { "data-key": name }, content);
  if (!reviewer) return row("name", button("Claim review…", "name", { key: "t", isPrimary: true }));
  if (claimError) {
    return row(
      "refused",
      h("p.notice", claimedBy ? `${claimedBy} has claimed this review.` : `${claimError}.`),
      claimedBy &&
        button(`Take over from ${claimedBy}`, "takeOver", {
          command: `${reviewCommand("release")} && ${reviewCommand("claim")}`,
        }),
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
        command: reviewCommand("close", { verdict: "genuine", reason }),
      });
    return row(
      "reasons",
      h("p", { role: "status" }, h("b", "Why is this event genuine?")),
      REASONS.map((reason, index) => genuine(reason, String(index + 1), reason)),
      genuine("No reason", "0", ""),
      button("Back", "back", { key: "Escape" }),
    );
  }
  const fraud = reviewCommand("close", { verdict: fraudLabel(queue) });
  return row(
    "verdicts",
    button("Genuine", "ask", { key: "g", command: reviewCommand("close", { verdict: "genuine" }) }),
    button("Fraud", "fraud", { key: "f", command: fraud }),
    lists.length > 0 && button("Fraud and block…", "block", { key: "b", command: fraud }),
    button("Skip", "later", { key: "s", command: reviewCommand("release") }),
    button("Note…", "note", { key: "n" }),
  );
}
