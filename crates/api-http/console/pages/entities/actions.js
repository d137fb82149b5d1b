// The buttons and dialogs that block, allow, label and annotate entities.

import {
  Async,
  Button,
  Checkbox,
  FormDialog,
  Notice,
  Select,
  TextArea,
  TextField,
  toast,
} from "../../components/index.js";
import { plural } from "../../lib/format.js";
import { useQuery } from "../../lib/hooks.js";
import { apiPath, get, post, postWithRetry, withQuery } from "../../lib/http.js";
import { consoleUrl, isMasked } from "../../lib/links.js";
import { findPolicy, fullName, usePolicies } from "../../lib/policies.js";
import { hasPermission } from "../../lib/session.js";
import { DURATIONS, fromNow } from "../../lib/time-range.js";
import { html, useState } from "../../vendor/preact.js";
import { ENTITIES, Warnings, describe, flagsOf, idOf, unique } from "./common.js";

/** The dialogs that change lists. `removes` marks those that reverse an effect. */
const LIST_ACTIONS = {
  block: { verb: "Block", done: "Blocked", effect: "block" },
  allow: { verb: "Allow", done: "Allowed", effect: "allow" },
  unblock: { verb: "Unblock", done: "Unblocked", effect: "block", removes: true },
  disallow: { verb: "Stop allowing", done: "Stopped allowing", effect: "allow", removes: true },
};

const LABELED_EVENTS_MAX = 2000;
const PERIODS = [
  ["-1d", "Last 24 hours"],
  ["-7d", "Last 7 days"],
  ["-30d", "Last 30 days"],
  ["", "All time"],
];

/** The action buttons for one entity or a selection. `onDone` runs after each change. */
export function EntityActions({ entities, onDone, small }) {
  const [action, setAction] = useState(null);
  const labels = useLabels(entities);
  if (!hasPermission("REVIEW")) return null;
  const having = (status) => entities.filter((entity) => entity.status === status);
  const [blocked, allowed] = [having("blocked"), having("allowed")];
  const button = (name, text, props) =>
    html`<${Button} key=${name} small=${small} onClick=${() => setAction(name)} ...${props}>${text}…<//>`;
  const Dialog = { label: LabelDialog, note: NoteDialog }[action] ?? ListDialog;
  const targets = { unblock: blocked, disallow: allowed }[action] ?? entities;
  return html`
    ${blocked.length < entities.length && button("block", "Block", { variant: "danger", icon: "block" })}
    ${blocked.length > 0 && button("unblock", "Unblock")}
    ${allowed.length < entities.length && button("allow", "Allow", { icon: "check" })}
    ${allowed.length > 0 && button("disallow", "Stop allowing")}
    ${labels.length > 0 && button("label", "Label", { icon: "tag" })}
    ${button("note", "Note", { icon: "note" })}
    ${
      action &&
      html`<${Dialog} action=${action} entities=${targets} onDone=${onDone}
      onClose=${() => setAction(null)} />`
    }`;
}

/** Returns the checked entities and their checkboxes. In a selection, hubs start unchecked. */
function useTargets(entities) {
  const [choices, setChoices] = useState({});
  const isChecked = (entity) => choices[idOf(entity)] ?? !entity.hub;
  const checkbox = (entity) => {
    const flags = flagsOf(entity).map(([text]) => ` · ${text}`);
    return html`<${Checkbox} label=${describe([entity]) + flags.join("")} checked=${isChecked(entity)}
      onChange=${(checked) => setChoices({ ...choices, [idOf(entity)]: checked })} />`;
  };
  const hasHubs = entities.some((entity) => entity.hub);
  const fields = html`
    ${
      hasHubs &&
      html`<${Notice} tone="warning">
      Many customers share a hub, so hubs are excluded unless you check them.<//>`
    }
    <div class="entity-targets" role="group" aria-label="Entities">${entities.map(checkbox)}</div>`;
  return [entities.filter(isChecked), (entities.length > 1 || hasHubs) && fields];
}

/** Blocks or allows entities, or reverses that. `action` is a key of `LIST_ACTIONS`. */
export function ListDialog({ action, entities, onClose, onDone }) {
  const { verb, done, effect, removes } = LIST_ACTIONS[action];
  const query = useQuery(() => get(`${ENTITIES}/types`), []);
  const [checked, checkboxes] = useTargets(entities);
  const [choices, setChoices] = useState({});
  const all = query.data?.types ?? [];
  const rules = all
    .flatMap(({ type, lists }) => lists.map((rule) => ({ ...rule, type })))
    .filter((rule) => rule.effect === effect && rule.writable);
  const isSelected = ({ type }) => checked.some((entity) => entity.type === type);
  const own = rules.filter(isSelected);
  const lists = unique(own.map(({ list }) => list));
  const isDefault = (list) => removes || own.some((rule) => rule.list === list && rule.default);
  const chosen = lists.filter((list) => choices[list] ?? isDefault(list));
  const targets = checked.filter(({ type }) =>
    own.some((it) => it.type === type && chosen.includes(it.list)),
  );
  const clean = targets.filter(
    ({ totals }) => totals && totals.declined + totals.reviewed + totals.fraud === 0,
  );
  const affected = own.filter(({ list }) => chosen.includes(list)).map(fullName);
  const opposite = all
    .filter(isSelected)
    .flatMap((type) => type.lists)
    .filter(
      (it) => it.effect !== effect && (it.default || effect === "block") && affected.includes(fullName(it)),
    );
  const cleared = unique(opposite.map(({ list }) => list)).join(", ");
  const note = cleared && !removes ? `Any entry on ${cleared} is removed.` : "";
  const submit = async ({ reason, expires_in, author }) => {
    const body = { entities: targets.map(({ type, key }) => ({ type, key })), lists: chosen };
    const { policies, warnings } = await (removes
      ? post(`${ENTITIES}/reset`, body)
      : post(`${ENTITIES}/${action}`, { ...body, reason, expires_in, author }));
    if (warnings.length === 0) toast(`${done} ${describe(targets)} in ${policies.join(", ")}.`);
    else toast(`Lists updated. ${warnings.join(" ")}`, { tone: "warning", durationMs: 30_000 });
    onDone?.();
  };
  const listChoice = (list) => html`<div>
    <${Checkbox} label=${`${removes ? "Remove from" : "Add to"} ${list}`} checked=${chosen.includes(list)}
      onChange=${(isChosen) => setChoices({ ...choices, [list]: isChosen })} />
    ${rules.filter((rule) => rule.list === list).map((rule) => html`<${RuleEffect} ...${rule} />`)}
  </div>`;
  return html`<${FormDialog} title=${`${verb} ${describe(entities)}`}
    description=${`Takes effect with the next event. ${note}`} danger=${action === "block"}
    submit=${entities.length > 1 && targets.length > 0 ? `${verb} ${describe(targets)}` : verb}
    disabled=${targets.length === 0} needsAuthor=${!removes} onSubmit=${submit} onClose=${onClose}>
    ${checkboxes}
    ${
      action === "block" &&
      targets.length > 1 &&
      clean.length > 0 &&
      html`<${Notice} tone="warning">
      ${`No declines, reviews or fraud labels were found for ${describe(clean)}.`}<//>`
    }
    <${Async} query=${query}>${() => lists.map(listChoice)}<//>
    ${
      !removes &&
      html`
      <${MissingLists} types=${all.filter(isSelected)} rules=${own} effect=${effect} />
      <${TextField} label="Reason" name="reason" maxlength="300" />
      <${Select} label="Duration" name="expires_in" options=${[["", "Permanent"], ...DURATIONS]} />`
    }
  <//>`;
}

/** Describes what a rule does to the members of a list, and what can override it. */
function RuleEffect({ type, action, rule, overridden_by: overrides, suppressible, ...policy }) {
  const exceptions = [
    overrides.length > 0 && `rule ${overrides.slice(0, 5).join(" or ")} matches`,
    overrides.length > 5 && `one of ${overrides.length - 5} more matches`,
    suppressible && "it is suppressed for the customer",
  ].filter(Boolean);
  const unless = exceptions.length > 0 ? `, unless ${exceptions.join(" or ")}` : "";
  return html`<p class="entity-effect muted small"><b>${fullName(policy)}</b>
    ${` returns ${action} for a listed ${type} (rule ${rule})${unless}.`}</p>`;
}

/** Names the policies that the action cannot affect, with a link to the template that adds a list. */
function MissingLists({ types, rules, effect }) {
  const missing = types
    .flatMap(({ type, policies }) => policies.map((policy) => ({ ...policy, type })))
    .filter((it) => !rules.some((rule) => rule.type === it.type && fullName(rule) === fullName(it)));
  const line = ({ pack, policy, type }) => {
    const href = consoleUrl(["rules", pack], { policy, template: `${effect}_list`, entity: type });
    const remedy = html`<a href=${href}>Add ${effect}list rule</a>`;
    return html`<p>${`${pack}.${policy} has no ${type} ${effect}list, so it is not affected. `}
      ${hasPermission("RULES") ? remedy : "A user with the RULES permission can add one."}</p>`;
  };
  const tone = rules.length > 0 ? "neutral" : "warning";
  return missing.length > 0 && html`<${Notice} tone=${tone}>${missing.map(line)}<//>`;
}

/** Returns the labels that the policies of the entities understand. */
function useLabels(entities) {
  const isSelected = ({ name }) => entities.some(({ type }) => type === name);
  const policies = usePolicies().filter((policy) => policy.has_labels && policy.entities.some(isSelected));
  const fraud = policies.flatMap((it) => it.fraud_labels).map((it) => it.replace(/^(true|false)$/, "fraud"));
  return policies.length > 0 ? unique([...fraud, "genuine"]) : [];
}

/** Loads the events of the entities that can be labeled. Entities can share events. */
async function labelableEvents(entities, from) {
  const [events, warnings] = [new Map(), []];
  for (const { type, key } of entities) {
    let [cursor, read] = [null, 0];
    do {
      const page = await get(`${ENTITIES}/events`, { type, key, from, cursor, limit: 500 });
      for (const event of page.events) {
        const policy = findPolicy(event.policy, event.pack);
        const customer = event.entities[policy?.entities[0].name];
        if (policy?.has_labels && event.event_id) events.set(event.id + customer, { ...event, customer });
      }
      warnings.push(...page.warnings);
      [cursor, read] = [page.next_cursor, read + page.events.length];
      if (Math.max(read, events.size) > LABELED_EVENTS_MAX) {
        const limit = plural(LABELED_EVENTS_MAX, "event");
        return { events: [], warnings: [`This period has more than ${limit}. Choose a shorter one.`] };
      }
    } while (cursor);
  }
  return { events: [...events.values()], warnings: unique(warnings) };
}

function LabelDialog({ entities, onClose, onDone }) {
  const [targets, checkboxes] = useTargets(entities);
  const [period, setPeriod] = useState("-30d");
  const [label, setLabel] = useState(useLabels(entities)[0]);
  const [replaces, setReplaces] = useState(false);
  const query = useQuery(() => labelableEvents(targets, fromNow(period)), [targets.map(idOf), period]);
  const events = (query.data?.events ?? []).filter((event) =>
    label ? replaces || !event.label : event.label,
  );
  const submit = async (_, { signal }) => {
    let changed = 0;
    let kept = 0;
    for (const name of unique(events.map(fullName))) {
      const own = events.filter((event) => fullName(event) === name);
      const labels = own.map((it) => [
        it.event_id,
        label || null,
        null,
        isMasked(it.customer) ? null : it.customer,
      ]);
      const path = apiPath("packs", own[0].pack, "policies", own[0].policy, "labels");
      const body = { labels, keep_existing: Boolean(label) && !replaces };
      const result = await postWithRetry(path, body, signal);
      changed += result.labelled;
      kept += result.kept;
    }
    const text = `${label ? "Labeled" : "Removed the label of"} ${plural(changed, "event")}`;
    const missing = events.length - changed - kept;
    const remarks = [
      kept > 0 && ` ${kept} had been labeled in the meantime.`,
      missing > 0 && ` The other ${missing} could not be identified.`,
    ].filter(Boolean);
    toast(`${text}.${remarks.join("")}`, remarks.length > 0 ? { tone: "warning" } : {});
    onDone();
  };
  return html`<${FormDialog} title=${`Label the events of ${describe(entities)}`}
    description="Labels count toward each rule's precision, and rules can read them."
    submit=${`${label ? "Label" : "Unlabel"} ${plural(events.length, "event")}`}
    disabled=${events.length === 0} onSubmit=${submit} onClose=${onClose}>
    ${checkboxes}
    <${Select} label="Label" value=${label} onChange=${setLabel}
      options=${[...useLabels(entities), ["", "No label"]]} />
    <${Select} label="Period" value=${period} onChange=${setPeriod} options=${PERIODS} />
    ${
      label &&
      html`<${Checkbox} label="Replace existing labels" checked=${replaces}
      onChange=${setReplaces} />`
    }
    <${Async} query=${query}>${({ warnings }) => html`<${Warnings} warnings=${warnings} />`}<//>
  <//>`;
}

function NoteDialog({ entities, onClose, onDone }) {
  const [targets, checkboxes] = useTargets(entities);
  // A retry after a failure must not repeat the notes that were saved.
  const [saved] = useState(() => new Set());
  const submit = async ({ text, author }) => {
    for (const { type, key } of targets.filter((entity) => !saved.has(idOf(entity)))) {
      await post(withQuery("/api/v1/comments", { type, key }), { text, author });
      saved.add(idOf({ type, key }));
    }
    toast(`Added a note to ${describe(targets)}.`);
    onDone();
  };
  return html`<${FormDialog} title=${`Add a note to ${describe(entities)}`} submit="Add note" needsAuthor
    disabled=${targets.length === 0} onSubmit=${submit} onClose=${onClose}>
    <${TextArea} label="Note" name="text" rows="3" required />
    ${checkboxes}
  <//>`;
}
