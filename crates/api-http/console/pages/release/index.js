// The Release page: reviews a draft, proposal or earlier version before it is activated.

import { Async, Empty, PageHeader } from "../../components/index.js";
import { PackHeader } from "../../components/pack-header.js";
import { PackList } from "../../components/pack-list.js";
import { useDraft } from "../../lib/draft.js";
import { useQuery } from "../../lib/hooks.js";
import { get } from "../../lib/http.js";
import { consoleUrl } from "../../lib/links.js";
import { packPath, readPack, shortId } from "../../lib/packs.js";
import { refreshPolicies } from "../../lib/policies.js";
import { html } from "../../vendor/preact.js";
import { Candidate } from "./candidate.js";
import { History } from "./history.js";
import { Shadow } from "./shadow.js";

export default function Release({ path: [name, view] }) {
  return name
    ? html`<${Pack} key=${name} name=${name} view=${view} />`
    : html`<${PackList} route="release" title="Release"
        subtitle="Select a pack to measure a change before it affects decisions." />`;
}

function nullIfUnknown(failure) {
  if (failure.kind !== "missing" && failure.code !== "invalid_parameter") throw failure;
  return null;
}

/** Returns a pack whose first deployment awaits approval, or null. Its `ruleset` is valid in `If-Match`. */
async function readProposedPack(pack) {
  const found = await get(packPath(pack, "history")).catch(nullIfUnknown);
  const proposals = found?.history.filter(({ kind }) => kind === "proposal");
  return found && { ...found, pack, isNew: true, ruleset: "none", files: {}, four_eyes: true, proposals };
}

function Pack({ name, view }) {
  const query = useQuery(async () => (await readPack(name)) ?? readProposedPack(name), [name]);
  const pack = query.data;
  const onChanged = () => {
    query.reload();
    refreshPolicies().catch(() => {});
  };
  if (pack && !pack.isNew) return html`<${DeployedPack} ...${{ pack, view, onChanged }} />`;
  const content = () =>
    pack
      ? html`<${Version} ...${{ pack, onChanged }} id=${view ?? pack.proposals.at(-1).ruleset} />`
      : html`<${Empty} title="Pack not found"><a href=${consoleUrl(["release"])}>Show all packs</a><//>`;
  return html`<${PageHeader} title=${name} subtitle=${pack && "This pack is not deployed yet."} />
    <${Async} query=${query}>${content}<//>`;
}

function DeployedPack({ pack, view, onChanged }) {
  const draft = useDraft(pack);
  const props = { pack, draft, onChanged };
  const content = () => {
    if (view === "history") return html`<${History} ...${props} />`;
    if (view) return html`<${Version} ...${props} id=${view} />`;
    return draft.isLoaded && html`<${Candidate} ...${props} files=${draft.files} /><${Shadow} ...${props} />`;
  };
  return html`<${PackHeader} ...${props} tab=${view === "history" ? view : "release"} />${content()}`;
}

/** A stored ruleset. `id` is its hash or version number. */
function Version({ id, ...props }) {
  const path = packPath(props.pack.pack, "rulesets", id);
  const query = useQuery(() => get(path).catch(nullIfUnknown), [path]);
  const content = (found) =>
    found
      ? html`<${Candidate} key=${id} ...${props} files=${found.files} ruleset=${found.ruleset} />
          <${Shadow} ...${props} ruleset=${found.ruleset} />`
      : html`<${Empty} title=${`Files for ruleset ${shortId(id)} are not available`}>
            The files of a shadow ruleset are retained only while it is running.
          <//>
          <${Shadow} ...${props} ruleset=${id} />`;
  return html`<${Async} query=${query}>${content}<//>`;
}
