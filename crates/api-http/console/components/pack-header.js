// The title, tabs, draft controls and notices that all pages of a rule pack share.

import { ownDraftName } from "../lib/draft.js";
import { dateTime, number, plural } from "../lib/format.js";
import { useQuery } from "../lib/hooks.js";
import { get, remove } from "../lib/http.js";
import { consoleUrl } from "../lib/links.js";
import { packPath, shortId, versionLabel } from "../lib/packs.js";
import { urlWith } from "../lib/router.js";
import { hasPermission } from "../lib/session.js";
import { html, useEffect } from "../vendor/preact.js";
import {
  ActionError,
  Badge,
  Button,
  Notice,
  PageHeader,
  Progress,
  Select,
  Tabs,
  openDialog,
} from "./index.js";

const byAuthor = (entry) => (entry?.author ? ` by ${entry.author}` : "");

/**
 * @param {object} props
 * @param {object} props.pack The result of `readPack`.
 * @param {object} props.draft The result of `useDraft`.
 * @param {"rules" | "files" | "performance" | "release" | "history"} props.tab
 * @param {() => void} props.onChanged Reloads the pack.
 */
export function PackHeader({ pack, draft, tab, onChanged, children }) {
  const link = (label, [page, ...rest]) => ({
    id: label.toLowerCase(),
    label,
    href: consoleUrl([page, pack.pack, ...rest], draft.query),
  });
  const tabs = [
    link("Rules", ["rules"]),
    link("Files", ["rules", "files"]),
    link("Performance", ["rules", "performance"]),
    link("Release", ["release"]),
    link("History", ["release", "history"]),
  ];
  const { deployment, ruleset, version } = pack;
  const deployed = deployment ? `, deployed ${dateTime(deployment.at)}${byAuthor(deployment)}` : "";
  return html`
    <${PageHeader} title=${pack.pack} breadcrumbs=${[{ label: "All packs", href: consoleUrl(["rules"]) }]}
      badge=${version && html`<${Badge} tone="success">Version ${version}<//>`}
      subtitle="Ruleset ${shortId(ruleset)}${deployed}">${children}<//>
    <${Tabs} label="Pack" current=${tab} tabs=${tabs} />
    ${
      ["rules", "files", "release"].includes(tab) &&
      html`<${DraftBar} pack=${pack} draft=${draft} tab=${tab} onChanged=${onChanged} />
      <${DraftProblem} pack=${pack} draft=${draft} onChanged=${onChanged} />`
    }
    ${pack.pending && html`<${PendingDeployment} pack=${pack} onChanged=${onChanged} />`}
    <${PackNotices} pack=${pack} />`;
}

function draftSummary({ isLoaded, isEmpty, status, stored, changedFiles, name }) {
  if (!isLoaded) return "Reading the draft…";
  if (status === "saving") return "Saving…";
  if (status !== "saved") return "Not saved.";
  if (isEmpty) return "No undeployed changes. Edits are saved as a draft until you release them.";
  const title = name === ownDraftName() ? "Draft" : `Draft “${name}”`;
  const changes = `${plural(changedFiles.length, "file")} changed`;
  return `${title} saved ${dateTime(stored.updated_at)}${byAuthor(stored)}, ${changes}.`;
}

/** The bar is always present, so that the first edit does not move the editor. */
function DraftBar({ pack, draft, tab, onChanged }) {
  const own = ownDraftName();
  const names = new Set([own, ...pack.drafts.map(({ name }) => name)]);
  const others = [...names].filter((name) => name !== draft.name);
  const link = (name) => html`<${Button} small href=${urlWith({ draft: name === own ? null : name })}>
    ${name === own ? "Your draft" : name}<//>`;
  const discard = () =>
    openDialog({
      title: draft.name === own ? "Discard this draft" : `Discard the draft “${draft.name}”`,
      description: "Its changes are deleted for everyone. The active rules are not affected.",
      submit: "Discard",
      danger: true,
      onSubmit: () => draft.discard().then(() => onChanged?.()),
    });
  const hasChanges = draft.isLoaded && !draft.isEmpty;
  return html`<div class="draft-bar row ${hasChanges ? "changed" : ""}">
    <span role="status">${draftSummary(draft)}</span>
    ${others.length > 0 && html`<span class="row">Switch to: ${others.map(link)}</span>`}
    <span class="row push">
      ${(hasChanges || draft.stored) && html`<${Button} small onClick=${discard}>Discard…<//>`}
      ${
        hasChanges &&
        tab !== "release" &&
        html`<${Button} small variant="primary" shortcut="b"
        href=${consoleUrl(["release", pack.pack], draft.query)}>Review and release<//>`
      }
    </span>
  </div>`;
}

function DraftProblem({ pack, draft, onChanged }) {
  if (draft.status === "conflict") {
    const resolve = (overwrite) => () => draft.resolve({ overwrite }).then(() => onChanged?.());
    const actions = html`<${Button} small onClick=${resolve(false)}>Load their changes<//>
      <${Button} small onClick=${resolve(true)}>Overwrite with mine<//>`;
    return html`<${Notice} tone="danger" title="This draft was changed elsewhere" actions=${actions}>
      Another tab or user saved, released or discarded it. Your latest edits are not saved.<//>`;
  }
  if (draft.error) return html`<${ActionError} error=${draft.error} />`;
  if (!draft.isLoaded || !draft.isStale) return null;
  const [base, active] = [draft.base, pack.ruleset].map((ruleset) => versionLabel(pack, ruleset));
  const actions = html`<${Button} small onClick=${() => update(draft, active, onChanged)}>Update draft<//>`;
  return html`<${Notice} tone="warning" title="This draft is out of date" actions=${actions}>
    It is based on ${base}, but ${active} is now active. Update it to combine both sets of changes.<//>`;
}

async function update(draft, active, onChanged) {
  const rebase = ({ prefer }) => draft.rebase(prefer).then(() => onChanged?.());
  try {
    await rebase({});
  } catch (error) {
    if (error.code !== "merge_conflict") throw error;
    const options = [
      ["active", `Keep the lines of ${active}`],
      ["draft", "Keep the lines of the draft"],
    ];
    openDialog({
      title: "Resolve conflicting changes",
      description: `The draft and ${active} change the same lines. All other changes are combined.`,
      fields: html`<${Select} label="Where they conflict" name="prefer" options=${options} />`,
      submit: "Update draft",
      onSubmit: rebase,
    });
  }
}

/** The progress of a deployment that waits for indexes or entity copies. Reloads the pack when it ends. */
function PendingDeployment({ pack, onChanged }) {
  const path = packPath(pack.pack, "pending");
  const { data } = useQuery(() => get(path), [path, pack.pending.requested_at], { pollMs: 1000 });
  const { pending } = data ?? pack;
  useEffect(() => {
    if (!pending) onChanged?.();
  }, [!pending]);
  if (!pending) return null;

  const { kind, ruleset, phase, rows_done, rows_total, error } = pending;
  const subject = `${kind} of ${versionLabel(pack, ruleset)}`;
  const discard = () =>
    openDialog({
      title: `Discard the ${subject}`,
      description: "The active rules are not affected.",
      submit: "Discard",
      danger: true,
      onSubmit: () => remove(path).then(() => onChanged?.()),
    });
  const actions = hasPermission("RULES") && html`<${Button} small onClick=${discard}>Discard…<//>`;
  if (error) {
    return html`<${Notice} tone="danger" title="The ${subject} failed" actions=${actions}>${error}<//>`;
  }
  return html`<${Notice} tone="info" title="The ${subject} is pending" actions=${actions}>
    The active rules decide until its indexes and entity copies are built.
    <${Progress} progress=${phase} done=${rows_done} of=${rows_total} /><//>`;
}

function PackNotices({ pack }) {
  const open = (ruleset, text) => html`<a href=${consoleUrl(["release", pack.pack, ruleset])}>${text}</a>`;
  const proposals = new Map(pack.proposals.map((entry) => [entry.ruleset, entry]));
  const proposal = ({ ruleset, author, note, at }) =>
    html`<${Notice} tone="warning" title="${author} requested approval"
      actions=${open(ruleset, `Review ${versionLabel(pack, ruleset)}`)}>
      ${dateTime(at)}${note && `: ${note}`}<//>`;
  const demotion = ({ rule, expected_percent }) =>
    html`<${Notice} tone="danger" title="Rule ${rule} was demoted">
      It declined far more than the ${number(expected_percent)}% that its backtest predicted.
      ${" Edit the rule, or deploy again and reinstate it."}<//>`;
  return html`${[...proposals.values()].map(proposal)}
    ${pack.guards.filter(({ demoted }) => demoted).map(demotion)}
    ${
      pack.shadow &&
      html`<${Notice} tone="info" actions=${open(pack.shadow, "View results")}>
      Ruleset ${shortId(pack.shadow)} is running in shadow mode.<//>`
    }`;
}
