// The queue next to the selected case. Entering a verdict opens the next case.

import { Button, Card, Empty } from "../../components/index.js";
import { command } from "../../lib/cli.js";
import { duration } from "../../lib/format.js";
import { apiPath, get } from "../../lib/http.js";
import { consoleUrl } from "../../lib/links.js";
import { navigate } from "../../lib/router.js";
import { html, useEffect, useLayoutEffect, useState } from "../../vendor/preact.js";
import { CasePane } from "./case-pane.js";
import { claim, isAvailable, withAuthor } from "./claims.js";
import { QueueList } from "./queue-list.js";
import { verdicts } from "./verdicts.js";

/** Returns the URL of a case, or of the queue alone, with the current filters. */
const urlOf = (id) => consoleUrl(["cases", id].filter(Boolean)) + location.search;

export function Workspace({ id, queue, declared, filter, list, counts }) {
  const [state] = useState({ skipped: new Set(), moves: 0 });
  // Without the undo button, there is no reason to wait.
  useLayoutEffect(() => () => void verdicts.send(), []);

  /** Opens the first case that no other analyst has. Skipped cases come last. */
  async function next() {
    const [from, move] = [location.href, (state.moves += 1)];
    const isCurrent = () => location.href === from && move === state.moves;
    const load = async (more) => (await get(apiPath("cases"), { ...filter, ...more })).cases;
    const isCandidate = (item) => item.id !== id && isAvailable(item) && !verdicts.find(item);
    const isSkipped = (item) => state.skipped.has(item.id);
    let candidates = (await load({ status: "open" })).filter(isCandidate);
    if (candidates.every(isSkipped) && !filter.assignee)
      candidates = (await load({ unassigned: true, cursor: null, limit: 200 })).filter(isCandidate);
    for (const item of candidates.sort((a, b) => isSkipped(a) - isSkipped(b))) {
      if (isCurrent() && (await claim(item)) && isCurrent()) return navigate(urlOf(item.id));
    }
    if (isCurrent()) navigate(urlOf());
    list.reload();
  }
  function undo() {
    const ids = new Set(verdicts.undo()?.targets.map((target) => target.id));
    state.moves += 1;
    if (ids.size === 1) navigate(urlOf(...ids));
  }
  const isClosed = filter.status === "closed";
  const onNext = isClosed ? null : () => withAuthor(next);
  return html`<div class=${`cases-workspace ${id ? "has-case" : ""}`}>
    <${QueueList} key=${JSON.stringify(filter.cursor)} ...${{ id, queue, list, counts, urlOf, isClosed }} />
    <div class="stack cases-pane">
      ${id && html`<a class="cases-back" href=${urlOf()}>Back to the queue</a>`}
      ${
        id
          ? html`<${CasePane} key=${id} ...${{ id, declared, onNext }} onChange=${list.reload}
            onSkip=${() => state.skipped.add(id)} />`
          : list.data && html`<${Idle} ...${{ queue, filter, onNext }} total=${list.data.total} />`
      }
    </div>
    ${verdicts.waiting && html`<${UndoBar} ...${verdicts.waiting} onUndo=${undo} />`}
  </div>`;
}

function Idle({ queue, filter, total, onNext }) {
  const button = html`<${Button} variant="primary" shortcut="t" onClick=${onNext}
    command=${command(["review", "claim", filter.queue])}>Take next case<//>`;
  const terms = `Cases are due within ${duration(queue.within_s * 1000)}. Opening a case assigns it to you.`;
  return html`<${Card}>
    <${Empty} icon="user" title="No case selected" actions=${onNext && total > 0 && button}>
      ${onNext ? terms : "Select a case to see its verdicts and comments."}
    <//>
  <//>`;
}

function UndoBar({ name, verdict, listing, sendsAt, onUndo }) {
  const [, render] = useState();
  useEffect(() => {
    const timer = setInterval(() => render({}), 500);
    return () => clearInterval(timer);
  }, []);
  const blocked = listing ? `; ${listing.entry} will be added to ${listing.list}` : "";
  return html`<div class="cases-undo row">
    <span role="status">${`${name}: ${verdict}${blocked}.`}</span>
    <span class="muted">Submitting in ${Math.max(Math.ceil((sendsAt - Date.now()) / 1000), 0)} s</span>
    <${Button} small shortcut="u" onClick=${onUndo}>Undo<//>
  </div>`;
}
