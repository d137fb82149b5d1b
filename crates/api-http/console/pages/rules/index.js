// The Rules page: the list of packs, and the Rules, Files and Performance tabs of a pack.

import { Async, Button, Empty, Loading, PageHeader } from "../../components/index.js";
import { PackHeader } from "../../components/pack-header.js";
import { PackList } from "../../components/pack-list.js";
import { useDraft } from "../../lib/draft.js";
import { useQuery } from "../../lib/hooks.js";
import { consoleUrl } from "../../lib/links.js";
import { readPack } from "../../lib/packs.js";
import { html } from "../../vendor/preact.js";
import { FilesTab } from "./files.js";
import { PerformanceTab } from "./performance.js";
import { RulesTab } from "./rule-list.js";

const TABS = { rules: RulesTab, files: FilesTab, performance: PerformanceTab };

export default function Rules({ path: [name, tab = "rules"] }) {
  return name
    ? html`<${PackPage} key=${name} name=${name} tab=${Object.hasOwn(TABS, tab) ? tab : "rules"} />`
    : html`<${PackList} route="rules" title="Rules"
        subtitle="Select a pack to view and edit its rules." />`;
}

function PackPage({ name, tab }) {
  const query = useQuery(() => readPack(name), [name]);
  if (query.data) return html`<${Pack} pack=${query.data} tab=${tab} reload=${query.reload} />`;
  const actions = html`<${Button} href=${consoleUrl(["rules"])}>Show all packs<//>`;
  return html`<${PageHeader} title=${name} />
    <${Async} query=${query}>${() => html`<${Empty} title="Pack not found" actions=${actions} />`}<//>`;
}

function Pack({ pack, tab, reload }) {
  const draft = useDraft(pack);
  return html`<${PackHeader} pack=${pack} draft=${draft} tab=${tab} onChanged=${reload} />
    ${
      draft.isLoaded
        ? html`<${TABS[tab]} key=${draft.name} pack=${pack} draft=${draft} />`
        : !draft.error && html`<${Loading} />`
    }`;
}
