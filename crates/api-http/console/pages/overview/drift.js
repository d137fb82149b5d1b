// The warnings of the server's periodic drift check.

import { Button, Notice } from "../../components/index.js";
import { useQuery } from "../../lib/hooks.js";
import { get } from "../../lib/http.js";
import { consoleUrl } from "../../lib/links.js";
import { fullName } from "../../lib/policies.js";
import { html } from "../../vendor/preact.js";

const POLL_MS = 60_000;
const NAMES_MAX = 5;

/** Shows a warning for each policy with drifted variables, whichever policy the page shows. */
export function DriftWarnings({ isLive }) {
  const { data } = useQuery(() => get("/api/v1/decisions/drift"), [], { pollMs: isLive ? POLL_MS : 0 });
  const warning = (item) => {
    const href = consoleUrl(["drift"], { policy: fullName(item) });
    const more = item.drifted.length - NAMES_MAX;
    const names = item.drifted.slice(0, NAMES_MAX).join(", ") + (more > 0 ? ` and ${more} more` : "");
    return html`<${Notice} tone="warning" title=${`Drift in ${fullName(item)}:`}
      actions=${html`<${Button} small href=${href}>Compare<//>`}>
      The last 24 hours differ from earlier weeks in ${names}.
    <//>`;
  };
  return (data?.policies ?? []).filter(({ drifted }) => drifted.length > 0).map(warning);
}
