// The page of one decision.

import { DecisionDetail } from "../../components/decision-detail.js";
import { Async, Button, CopyButton, PageHeader } from "../../components/index.js";
import { headline, readDecision } from "../../lib/decisions.js";
import { useQuery } from "../../lib/hooks.js";
import { apiPath, get, nullIfMissing, withQuery } from "../../lib/http.js";
import { caseUrl, decisionsUrl, isMasked } from "../../lib/links.js";
import { useParams } from "../../lib/router.js";
import { hasPermission } from "../../lib/session.js";
import { html } from "../../vendor/preact.js";

export function DecisionPage({ id }) {
  const [{ number, at }] = useParams();
  const query = useQuery(() => readDecision(id, { number, at }).catch(nullIfMissing), [id, number, at]);
  const decision = query.data;
  const title = decision ? headline(decision) : `Decision ${id}${decision === null ? " not found" : ""}`;
  const content = decision
    ? html`<${DecisionDetail} decision=${decision} />`
    : html`<p class="muted">
        It may be older than the retention period. If this is a card or account ID, see${" "}
        <a href=${decisionsUrl({ entity: id, from: "all" })}>decisions for ${id}</a>.
      </p>`;
  return html`<${PageHeader} title=${title} breadcrumbs=${[{ label: "Decisions", href: decisionsUrl() }]}>
      ${decision && html`<${Actions} decision=${decision} />`}
    <//>
    <${Async} query=${query}>${() => content}<//>`;
}

function Actions({ decision: { id, requestedId, at, outcome, same_id } }) {
  const mayHaveCase = outcome === "review" && !isMasked(id) && hasPermission("REVIEW");
  const cases = useQuery(mayHaveCase ? () => get("/api/v1/cases", { decision: id }) : null, [id]);
  const [found] = cases.data?.cases ?? [];
  const number = same_id && same_id.findIndex((other) => other.at === at) + 1;
  return html`${found && html`<${Button} variant="primary" href=${caseUrl(found.id)}>Open case<//>`}
    <${CopyButton} small=${false} icon="link" shortcut="c" text=${location.href}>Copy link<//>
    <${Button} href=${withQuery(apiPath("decisions", requestedId), { number })}>JSON<//>`;
}
