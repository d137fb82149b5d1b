// Generates a pack from a file, and deploys it.

import {
  ActionError,
  Async,
  Button,
  Card,
  CodeBlock,
  Notice,
  TextField,
  openDialog,
  toast,
} from "../../components/index.js";
import { download } from "../../lib/browser.js";
import { bytes, plural } from "../../lib/format.js";
import { useDebounced, useQuery } from "../../lib/hooks.js";
import { get, postSlow } from "../../lib/http.js";
import { packPath } from "../../lib/packs.js";
import { usePolicies } from "../../lib/policies.js";
import { author, hasPermission } from "../../lib/session.js";
import { html, useState } from "../../vendor/preact.js";
import { FormatForm, Preview, RoleForm, withLabels } from "./roles.js";

const isName = (name) => /^[a-z]\w{0,39}$/i.test(name);

function defaultName(file) {
  const words = file.name
    .toLowerCase()
    .replace(/(\.\w{2,3}){1,2}$/, "")
    .replace(/^[^a-z]+/, "")
    .match(/[a-z\d]+/g);
  return words?.join("_").slice(0, 30) ?? "my_pack";
}

const packFile = ([name, text]) => html`<details key=${name}>
  <summary>${name}</summary>
  <${CodeBlock} label=${name} text=${text} />
  <${Button} small icon="download" onClick=${() => download(name, text)}>Download ${name}<//>
</details>`;

/** The ways to continue if the name is taken. An existing pack is never replaced. */
function NameConflict({ existing: { pack, files }, generated, freeName, onRename, onReady }) {
  const policies = usePolicies().filter((item) => item.pack === pack && item.stores_decisions);
  const isSame = Object.keys(files).every((name) => files[name] === generated[name]);
  const importInto = ({ policy }) => html`<${Button} variant=${isSame ? "primary" : null}
    onClick=${() => onReady({ pack, policy })}>Import into ${pack}.${policy}<//>`;
  return html`<${Notice} tone=${isSame ? "info" : "warning"} title=${`Pack ${pack} already exists`}>
      ${
        isSame
          ? "It matches this file. Events that it already has are skipped."
          : "Choose another name, or import the file into that pack, which ignores the choices above."
      }
    <//>
    <div class="row">
      <${Button} variant=${isSame ? null : "primary"} onClick=${() => onRename(freeName)}>
        Use the name ${freeName}
      <//>
      ${policies.map(importInto)}
    </div>`;
}

/** `files` is unset until they have been generated for the current choices. */
function Create({ name, files, file, onRename, onReady }) {
  const server = useQuery(() => get("/api/v1/packs"), []);
  const deploy = async (values) => {
    const body = { files, author: values.author, note: `Generated from ${file.name}` };
    const { warnings } = await postSlow(packPath(name), body, null, { "If-Match": "none" }).finally(
      server.reload,
    );
    for (const warning of warnings) toast(warning, { tone: "warning" });
    onReady({ pack: name, policy: "events" });
  };
  const propose = () =>
    openDialog({
      title: `Request approval for ${name}`,
      description: "The import starts when another user with the ADMIN permission approves the pack.",
      submit: "Request approval",
      needsAuthor: true,
      onSubmit: deploy,
    });
  const content = ({ packs, four_eyes }) => {
    const find = (wanted) => packs.find(({ pack }) => pack.toLowerCase() === wanted.toLowerCase());
    const [existing, freeName] = [
      find(name),
      packs.map((_, at) => `${name}_${at + 2}`).find((it) => !find(it)),
    ];
    if (existing) {
      return html`<${NameConflict} generated=${files} ...${{ existing, freeName, onRename, onReady }} />`;
    }
    const isAllowed = four_eyes || hasPermission("ADMIN");
    return html`<div class="row">
      <${Button} variant="primary" disabled=${!files || !isAllowed}
        onClick=${four_eyes ? propose : () => deploy({ author: author() })}>
        ${four_eyes ? "Request approval…" : "Create pack and backtest"}
      <//>
      <span class="muted">
        ${
          isAllowed
            ? "Deploys the pack, and stores the file's events as its history."
            : "Creating a table requires the ADMIN permission. Give these files to an administrator."
        }
      </span>
    </div>`;
  };
  return html`<${Async} query=${server}>${content}<//>`;
}

/** Calls `onReady({pack, policy, format})` when the pack has been deployed, proposed or selected. */
export function Columns({ sample: { file, ...sample }, onReady }) {
  const [name, setName] = useState(defaultName(file));
  const [chosen, setChosen] = useState({});
  const [format, setFormat] = useState({});
  const inputs = JSON.stringify([isName(name) ? name : defaultName(file), chosen, format]);
  const requested = useDebounced(inputs, 250);
  const generate = async (signal) => {
    const [pack, options, format] = JSON.parse(requested);
    return {
      ...(await postSlow(packPath(pack, "generate"), { ...sample, format, options }, signal)),
      inputs: requested,
    };
  };
  const query = useQuery(generate, [requested], { keepPrevious: true });
  const { data } = query;
  const changeFormat = (changes) => {
    setFormat({ ...format, ...changes });
    setChosen({});
  };
  const formatForm = html`<${FormatForm} chosen=${format} detected=${data?.format}
    onChange=${changeFormat} />`;
  const learning = html`<p class="muted" role="status">Reading the file and learning rules…</p>`;
  if (!data) {
    const content = query.error ? html`<${ActionError} error=${query.error} />${formatForm}` : learning;
    return html`<${Card} title=${file.name}><div class="stack">${content}</div><//>`;
  }

  // The user's choices take precedence, so that an explicit "none" is not guessed again.
  const explicit = Object.entries(chosen).filter(([, value]) => value !== null);
  const isCurrent = JSON.stringify(JSON.parse(data.inputs)[1]) === JSON.stringify(chosen);
  const options = { ...(isCurrent && data.options), ...Object.fromEntries(explicit) };
  // The server completes a date column with the time of day.
  if (isCurrent && data.options) options.time = data.options.time;
  const problem =
    data.problem ?? (options.label && options.fraud?.length === 0 && "select at least one of the `fraud`");
  const files = data.inputs === inputs && isName(name) && !problem && data.files;
  const rows = plural(data.rows, "row");
  const basis = data.is_partial
    ? `${bytes(file.size)}. Types and rules come from the first ${rows}, and all rows will be imported. ` +
      "To learn from the whole file, use the command tollgate rules new."
    : `${bytes(file.size)}. Types and rules come from all ${rows}.`;
  const warning = (text) => html`<${Notice} tone="warning">${withLabels(text)}<//>`;
  return html`<${Card} title=${file.name} subtitle=${basis} flush>
      <${Preview} columns=${data.columns} options=${options} />
    <//>
    <${Card} title="Columns" subtitle="Check the guesses. Rules can also read the other columns.">
      <div class="stack">
        ${formatForm}
        <${RoleForm} columns=${data.columns} options=${options} onChange=${setChosen} />
        <${ActionError} error=${query.error} />
        ${data.inputs !== inputs && !query.error && learning}
        ${problem && html`<${Notice} tone="danger" title="Check the columns">${withLabels(problem)}<//>`}
        ${data.warnings.map(warning)}
      </div>
    <//>
    <${Card} title="Pack" subtitle="A table, rules learned from the file, a review queue and lists.">
      <div class="stack">
        <div class="setup-fields">
          <${TextField} label="Pack name" value=${name} onChange=${setName}
            error=${!isName(name) && "Use a letter and up to 39 more letters, digits or underscores."} />
        </div>
        <div class="stack tight">${Object.entries(data.files).toReversed().map(packFile)}</div>
        <${Create} ...${{ name, files, file }} onRename=${setName}
          onReady=${(target) => onReady({ ...target, format })} />
      </div>
    <//>`;
}
