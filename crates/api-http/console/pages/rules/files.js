// The Files tab: an editor for each file of the draft.

import { CodeEditor } from "../../components/code-editor.js";
import { Button, Card, ErrorNotice, Notice, Tabs, TextField, openDialog } from "../../components/index.js";
import { download } from "../../lib/browser.js";
import { Failure } from "../../lib/http.js";
import { shortId } from "../../lib/packs.js";
import { navigate, useParams } from "../../lib/router.js";
import { html, useEffect, useState } from "../../vendor/preact.js";
import { completePolicy } from "./completion.js";
import { Findings, TYPING_DELAY_MS, errorsOf, fileUrl, summarize, useOutline } from "./validation.js";

export function FilesTab({ pack, draft }) {
  const { files } = draft;
  const [{ file: wanted, line, column }] = useParams();
  const names = Object.keys(files).sort();
  const [firstPolicy] = useState(() => names.find((name) => /^\[event\]/m.test(files[name])));
  const file = [wanted, firstPolicy].find((name) => names.includes(name)) ?? names[0] ?? "policy.toml";
  const text = files[file] ?? "";
  const [cursor, setCursor] = useState(null);
  useEffect(() => setCursor(line ? { line, column } : null), [file, line, column]);
  const check = useOutline(pack, { files }, TYPING_DELAY_MS);
  const { findings = [], policies = [], functions } = check.data ?? {};
  // A file is often invalid TOML while an expression is being typed, so keep its last known scope.
  const [scopes] = useState(new Map());
  for (const policy of policies) scopes.set(policy.file, policy.scope);
  const findingsIn = (name) => findings.filter((finding) => finding.file === name);
  const tab = (name) => {
    const change = draft.changedFiles.includes(name) ? " (changed)" : "";
    const label = name + (errorsOf(findingsIn(name)).length > 0 ? " (error)" : change);
    return { id: name, label, href: fileUrl(pack, draft, { file: name }) };
  };
  const isModel = text.startsWith("sha256:");
  return html`<div class="split">
    <section class="stack tight" aria-label="Editor">
      <${Tabs} label="Files" current=${file} tabs=${names.map(tab)} />
      ${
        isModel &&
        html`<${Notice} title="This file refers to a stored model">
        To replace it, paste the output of <code>tollgate rules models --upload FILE</code>.<//>`
      }
      <${CodeEditor} label=${file} language=${file.split(".").at(-1)} value=${text} cursor=${cursor}
        onChange=${(text) => draft.save({ ...files, [file]: text })}
        diagnostics=${check.isCurrent ? findingsIn(file) : undefined}
        complete=${(before) => completePolicy(scopes.get(file), functions, before)} />
      <div class="row">
        <${Button} small icon="edit" shortcut="e" onClick=${() => setCursor({})}>Edit<//>
        <${Button} small icon="plus" onClick=${() => addFile(pack, draft)}>New file…<//>
        ${
          names.length > 1 &&
          html`<${Button} small icon="trash" onClick=${() => removeFile(draft, file)}>Remove file…<//>`
        }
        ${
          !isModel &&
          html`<${Button} small icon="download" onClick=${() => download(file, text)}>Download<//>`
        }
        <span class="muted small push hide-on-phone"><kbd>Esc</kbd> leaves the editor</span>
      </div>
    </section>
    <${Validation} ...${{ pack, draft, check }} onOpen=${(finding) => setCursor({ ...finding })} />
  </div>`;
}

function Validation({ pack, draft, check, onOpen }) {
  const { findings = [], costs = [], ruleset } = check.data ?? {};
  const result = () =>
    summarize(findings) + (errorsOf(findings).length > 0 ? "" : ` Ruleset ${shortId(ruleset)}.`);
  const waiting = check.error ? "Validation could not be run." : "Validating…";
  const cost = ({ rules, reads }) => html`<li><p class="mono">${rules.join(", ")}</p>
    <p class="muted">${reads}</p></li>`;
  return html`<div class="stack">
    <${Card} title="Validation"><div class="stack">
      <p role="status">${check.isCurrent ? result() : waiting}</p>
      ${check.error && html`<${ErrorNotice} error=${check.error} />`}
      <${Findings} ...${{ pack, draft, findings, onOpen }} />
    </div><//>
    ${
      costs.length > 0 &&
      html`<${Card} title="Data read by rules">
      <ul class="rules-costs stack tight small" tabindex="0" aria-label="Reads">${costs.map(cost)}</ul><//>`
    }
  </div>`;
}

function addFile(pack, draft) {
  openDialog({
    title: "New file",
    description: "Use .toml for a policy, .test.toml for its test cases, or .csv for a decision table.",
    fields: html`<${TextField} label="Name" name="file" required pattern="\\w[\\w.\\-]*\\.\\w+" />`,
    submit: "Add",
    onSubmit({ file }) {
      if (Object.hasOwn(draft.files, file)) throw new Failure("rejected", `File ${file} already exists`);
      draft.save({ ...draft.files, [file]: "" });
      navigate(fileUrl(pack, draft, { file }));
    },
  });
}

function removeFile(draft, file) {
  const { [file]: _, ...others } = draft.files;
  openDialog({
    title: `Remove ${file}`,
    description: "The file is removed from the draft. The active pack is unchanged until you release it.",
    submit: "Remove",
    danger: true,
    onSubmit: () => draft.save(others),
  });
}
