// Sends an event, and shows its decision and the equivalent client code.

import {
  ActionBadge,
  ActionError,
  Async,
  Button,
  Card,
  CodeBlock,
  DecisionLink,
  Notice,
  Segmented,
  Select,
  TextField,
} from "../../components/index.js";
import { count, plural } from "../../lib/format.js";
import { useQuery } from "../../lib/hooks.js";
import { apiPath, get } from "../../lib/http.js";
import { usePolicies } from "../../lib/policies.js";
import { useParams } from "../../lib/router.js";
import { hasPermission, userName } from "../../lib/session.js";
import { html, useRef, useState } from "../../vendor/preact.js";
import { readExamples } from "./examples.js";
import { SNIPPETS } from "./snippets.js";

const RESULTS_SHOWN = 6;

/** Fallback ports for users who lack permission to read the node's status. */
const DEFAULT_PORTS = { volt: ":21212", kafka: ":9092" };

/** Offers the policies of `pack`, or of all packs. */
export function TryIt({ pack }) {
  const policies = usePolicies().filter((policy) => !pack || policy.pack === pack);
  const [params, setParams] = useParams();
  const read = () => Promise.all([readExamples(policies), hasPermission("MONITOR") && get("/api/v1/status")]);
  const query = useQuery(read, [policies]);
  const content = ([all, status]) => {
    const examples = all.filter((example) => !pack || example.pack === pack);
    const example = examples.find(({ name }) => name === params.policy) ?? examples[0];
    if (!example) {
      return html`<${Card} title="No policies to try yet">
        Create a pack from a file, or deploy one with <code>tollgate rules deploy DIR</code>.
      <//>`;
    }
    const refused = status.service?.writes_refused;
    return html`${refused && html`<${Notice} tone="danger">This node is rejecting writes: ${refused}.<//>`}
      ${
        examples.length > 1 &&
        html`<div class="toolbar"><${Select} label="Policy" inline value=${example.name}
        options=${examples.map(({ name }) => name)} onChange=${(policy) => setParams({ policy })} /></div>`
      }
      <${Example} key=${example.name} example=${example} listen=${status.listen ?? DEFAULT_PORTS} />`;
  };
  return html`<${Async} query=${query}>${content}<//>`;
}

function result({ message, decision }, index) {
  if (!decision) return html`<li>${message}</li>`;
  const { id, action, outcome, what, rules, reasons, grounds = reasons, passed = [] } = decision;
  const unmatched = rules.filter((rule) => rule.hit === false).length;
  const checks = [...passed, `${count(unmatched)} of ${plural(rules.length, "rule")} did not match`];
  return html`<li>
    <p class="row">
      <${ActionBadge} action=${action} outcome=${outcome} />
      <b>${grounds.join("; ") || (what && message)}</b>
      <${DecisionLink} id=${id}>View details<//>
    </p>
    ${index === 0 && html`<p class="muted small">${checks.join(" · ")}</p>`}
  </li>`;
}

function Example({ example, listen }) {
  const [values, setValues] = useState(example.values);
  const [{ results, error }, setState] = useState({ results: [] });
  const [language, setLanguage] = useState("curl");
  const change = (changes) => setValues((old) => ({ ...old, ...changes }));
  const send = async () => {
    const { message, findId } = await example.send(values);
    // The call has already succeeded, so ignore a failure to fetch its explanation.
    const explain = async () => get(apiPath("decisions", await findId()));
    const decision = hasPermission("DECISIONS") && (await explain().catch(() => null));
    setState((old) => ({ results: [{ message, decision }, ...old.results].slice(0, RESULTS_SHOWN) }));
  };
  // Serialize submissions, so that a quick second tap finds the card created by the first.
  const queue = useRef(Promise.resolve());
  const onSubmit = (event) => {
    event.preventDefault();
    queue.current = queue.current.then(send).catch((error) => setState((old) => ({ ...old, error })));
    change(example.nextValues?.());
  };
  const field = (props) => html`<${props.options ? Select : TextField} ...${props} value=${values[props.name]}
    onChange=${(value) => change({ [props.name]: value })} />`;
  const [volt, kafka] = [listen.volt, listen.kafka].map((address) => address?.split(":").at(-1));
  const node = { host: location.hostname.replaceAll(/[[\]]/g, ""), volt, kafka, user: userName() };
  return html`<div class="grid-2">
    <${Card} title="Try it" subtitle=${example.hint}>
      <form class="stack" onSubmit=${onSubmit}>
        <div class="setup-fields">${example.fields.map(field)}</div>
        <div><${Button} type="submit" variant="primary">${example.submit}<//></div>
        <${ActionError} error=${error} />
        <ol class="stack tight" aria-label="Results" aria-live="polite">${results.map(result)}</ol>
      </form>
    <//>
    <${Card} title="Code samples" class="setup-code"
      subtitle=${node.user ? "Set TOLLGATE_PASSWORD to your password." : "They use the values in the form."}>
      <div class="stack">
        <${Segmented} label="Language" options=${Object.keys(SNIPPETS)} value=${language}
          onChange=${setLanguage} />
        <${CodeBlock} label="Code" text=${SNIPPETS[language](example.call(values), node)} />
      </div>
    <//>
  </div>`;
}
