// The page of an account, card, device or other entity.

import { Async, Card, Empty, Notice, PageHeader } from "../../components/index.js";
import { plural } from "../../lib/format.js";
import { useQuery } from "../../lib/hooks.js";
import { get } from "../../lib/http.js";
import { consoleUrl } from "../../lib/links.js";
import { findPolicy, fullName } from "../../lib/policies.js";
import { useParams } from "../../lib/router.js";
import { html, useState } from "../../vendor/preact.js";
import { Results, entityResult } from "../search/results.js";
import { EntityActions } from "./actions.js";
import { ENTITIES, Flags, Warnings, idOf, titleOf } from "./common.js";
import { LinkedEntities } from "./linked.js";
import { Profile, Totals } from "./profile.js";
import { LatestDecline, Timeline } from "./timeline.js";

export default function EntityPage({ path }) {
  const [params] = useParams();
  const wanted = { type: params.kind ?? params.type, key: params.key ?? path.join("/") };
  const query = useQuery(
    () => (wanted.key ? get(ENTITIES, wanted) : { entities: [], warnings: [] }),
    [wanted],
  );
  if (query.data?.entities.length === 1) return html`<${Entity} key=${idOf(wanted)} query=${query} />`;
  return html`<${PageHeader} title=${titleOf({ ...wanted, type: wanted.type ?? "entity" })} />
    <${Async} query=${query}>${({ entities, warnings }) => html`
      <${Warnings} warnings=${warnings} />
      ${
        entities.length > 0
          ? html`<${Results} title="Several entities have this key" results=${entities.map(entityResult)} />`
          : html`<${NoEvents} text=${wanted.key} />`
      }`}
    <//>`;
}

const NoEvents = ({ text }) => html`<${Card}><${Empty} icon="search" title="No events found">
  ${"Events older than the retention period are not shown. "}
  <a href=${consoleUrl(["search"], { q: text })}>Search for ${text || "an entity"}</a>
<//><//>`;

function Entity({ query }) {
  const {
    entities: [entity],
    warnings,
  } = query.data;
  const { type, key, totals, records } = entity;
  const [{ hops }] = useParams({ hops: "2" });
  const [revision, setRevision] = useState(0);
  const hasEvents = totals.events > 0;
  const hasLinks = hasEvents && records.some((it) => findPolicy(it.policy, it.pack)?.entities.length > 1);
  const loadLinks = () => get(`${ENTITIES}/links`, { type, key, depth: hops });
  const links = useQuery(hasLinks ? loadLinks : null, [hasLinks, hops, revision], { keepPrevious: true });
  const onChange = () => {
    setRevision((number) => number + 1);
    query.reload();
  };
  const target = { ...entity, hub: links.data?.nodes[0].hub };
  const subtitle = records.flatMap((record) => [record.description, fullName(record)]).filter(Boolean);
  return html`
    <${PageHeader} title=${titleOf(entity)} subtitle=${subtitle.join(" · ")}
      badge=${html`<${Flags} entity=${target} />`}>
      <${EntityActions} entities=${[target]} onDone=${onChange} />
    <//>
    <${Async} query=${query}>${() => html`<${Warnings} warnings=${warnings} />`}<//>
    ${
      hasEvents &&
      !totals.complete &&
      html`<${Notice} tone="info">
      ${`The totals cover only ${plural(totals.events, "recent event")} of this ${type}.`}<//>`
    }
    ${hasEvents && html`<${Totals} totals=${totals} />`}
    <div class="split">
      <div class="stack">
        ${!hasEvents && html`<${NoEvents} text=${key} />`}
        ${
          totals.declined + totals.reviewed > 0 &&
          html`<${LatestDecline}
          entity=${entity} isOpen=${!hasLinks} />`
        }
        ${hasLinks && html`<${LinkedEntities} query=${links} onChange=${onChange} />`}
        ${hasEvents && !hasLinks && html`<${Timeline} entity=${entity} revision=${revision} />`}
      </div>
      <${Profile} entity=${entity} revision=${revision} />
    </div>
    ${hasLinks && html`<${Timeline} entity=${entity} revision=${revision} />`}`;
}
