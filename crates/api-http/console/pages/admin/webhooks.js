// The Webhooks tab: endpoints, their delivery status and their undelivered messages.

import {
  Async,
  Badge,
  Button,
  Card,
  Checkbox,
  CodeBlock,
  DecisionLink,
  Dialog,
  Empty,
  Notice,
  Pagination,
  Properties,
  Select,
  Table,
  TextField,
  Time,
  openDialog,
  toast,
} from "../../components/index.js";
import { count, plural } from "../../lib/format.js";
import { useQuery } from "../../lib/hooks.js";
import { apiPath, get, post, remove } from "../../lib/http.js";
import { html, useState } from "../../vendor/preact.js";

const EVENT_TYPES = {
  "review.closed": "A reviewer gave a verdict.",
  "finding.created": "A delayed or scheduled rule matched, or a late event changed a result.",
};
const STATUSES = {
  active: ["Active", "success"],
  failing: ["Failing", "danger"],
  disabled: ["Disabled", "neutral"],
};
const OVERLAPS = [
  ["24", "In 24 hours"],
  ["168", "In 7 days"],
  ["0", "Now"],
];
const POLL = { pollMs: 2000 };
const PAGE_SIZE = 100;

/** Opens the form that changes `webhook`, or creates one if it is null. */
function edit(webhook, onSaved) {
  const eventType = ([type, hint]) =>
    html`<${Checkbox} name=${type} label=${type} hint=${hint}
      defaultChecked=${webhook?.events.includes(type) ?? true} />`;
  openDialog({
    title: webhook ? `Edit ${webhook.name}` : "Add a webhook",
    description: "Messages include entity keys and reasons without masking.",
    submit: webhook ? "Save" : "Add",
    fields: html`${!webhook && html`<${TextField} label="Name" name="name" required maxlength="64" />`}
      <${TextField} label="Endpoint URL" name="url" type="url" required defaultValue=${webhook?.url}
        placeholder="https://your-app/webhooks/tollgate" />
      <div class="stack tight" role="group" aria-label="Event types">
        ${Object.entries(EVENT_TYPES).map(eventType)}
      </div>`,
    async onSubmit({ name, url, ...checked }) {
      const events = Object.keys(EVENT_TYPES).filter((type) => checked[type]);
      const path = webhook ? apiPath("webhooks", webhook.name) : apiPath("webhooks");
      onSaved(await post(path, { name, url, events }));
    },
  });
}

function Actions({ webhook, onSaved }) {
  const { name, enabled } = webhook;
  const path = apiPath("webhooks", name);
  const test = async () => {
    const result = await post(`${path}/test`, {});
    if (result.delivered)
      toast(`Test message delivered (HTTP ${result.response_status})`, { tone: "success" });
    else toast(`Test message not delivered: ${result.failure}`, { tone: "danger" });
  };
  const rotate = () =>
    openDialog({
      title: `Rotate the secret of ${name}`,
      description: "Messages are signed with both secrets until the current one expires.",
      submit: "Rotate",
      fields: html`<${Select} label="The current secret expires" name="hours" options=${OVERLAPS} />`,
      onSubmit: ({ hours }) => post(`${path}/rotate-secret`, { overlap_hours: Number(hours) }).then(onSaved),
    });
  const undelivered = plural(webhook.pending + webhook.retrying + webhook.failed, "undelivered message");
  const confirmDelete = () =>
    openDialog({
      title: `Delete ${name}?`,
      description: `This discards its secret and ${undelivered}.`,
      submit: "Delete",
      danger: true,
      onSubmit: () => remove(path).then(onSaved),
    });
  const toggle = () => post(path, { enabled: !enabled }).then(onSaved);
  return html`<${Button} small onClick=${test}>Send test<//>
    <${Button} small onClick=${() => edit(webhook, onSaved)}>Edit<//>
    <${Button} small onClick=${rotate}>Rotate secret<//>
    <${Button} small onClick=${toggle}>${enabled ? "Disable" : "Enable"}<//>
    <${Button} small icon="trash" label=${`Delete ${name}`} onClick=${confirmDelete} />`;
}

const time = (value, fallback) => (value ? html`<${Time} value=${value} />` : fallback);

function eventOf({ payload: { data } }) {
  if (!data.decision_id) return data.policy;
  return html`<${DecisionLink} id=${data.decision_id}>${data.event_id ?? data.decision_id}<//>`;
}

const MESSAGE_COLUMNS = [
  { header: "Event", cell: eventOf },
  { header: "Type", cell: (message) => message.payload.type, hideOnPhone: true },
  { header: "Attempts", cell: (message) => count(message.attempts), numeric: true },
  { header: "Last error", cell: (message) => message.last_error },
  {
    header: "Next attempt",
    cell: (message) => time(message.next_attempt_at, "Only on request"),
    nowrap: true,
  },
];

function Messages({ name, onClose }) {
  const [offset, setOffset] = useState(0);
  const query = useQuery(() => get(apiPath("webhooks", name, "messages"), { offset }), [name, offset]);
  const page = ({ messages, has_more: hasMore }) =>
    html`<${Table} label="Messages" rows=${messages} columns=${MESSAGE_COLUMNS} rowKey=${(row) => row.id}
      empty="No messages are waiting for a retry." />
    <${Pagination} onPrevious=${offset > 0 ? () => setOffset(offset - PAGE_SIZE) : null}
      onNext=${hasMore ? () => setOffset(offset + PAGE_SIZE) : null} />`;
  return html`<${Dialog} wide title=${`Undelivered messages of ${name}`} onClose=${onClose}>
    <${Async} query=${query}>${page}<//>
  <//>`;
}

function Webhook({ webhook, onSaved }) {
  const [showsMessages, setShowsMessages] = useState(false);
  const [status, tone] = STATUSES[webhook.status];
  const queued = webhook.retrying + webhook.failed;
  const retry = async () => {
    onSaved(await post(apiPath("webhooks", webhook.name, "retry"), {}));
    toast(`Retrying ${plural(queued, "message")}`);
  };
  const remedies = html`<${Button} small onClick=${() => setShowsMessages(true)}>Show messages<//>
    <${Button} small disabled=${!webhook.enabled} onClick=${retry}>Retry now<//>`;
  const failure = `${plural(queued, "message")} could not be delivered. Last error: ${webhook.last_error}.`;
  const pause = `Messages wait until you enable this webhook, because ${webhook.disabled_reason}.`;
  const overlap = webhook.previous_secret_expires_at;
  const items = [
    ["Status", html`<${Badge} tone=${tone}>${status}<//>`],
    ["Event types", webhook.events.join(", ")],
    ["Last delivery", time(webhook.last_success_at, "Never")],
    ["Delivered", count(webhook.delivered)],
    ["Pending", count(webhook.pending)],
    webhook.retrying > 0 && ["Retrying", count(webhook.retrying)],
    webhook.failed > 0 && ["Failed", count(webhook.failed)],
    webhook.dropped > 0 && ["Dropped", html`<span class="text-danger">${count(webhook.dropped)}</span>`],
    overlap && ["Previous secret expires", time(overlap)],
  ];
  const url = html`<span class="mono" style=${{ overflowWrap: "anywhere" }}>${webhook.url}</span>`;
  return html`<${Card} title=${webhook.name} subtitle=${url}
    actions=${html`<${Actions} webhook=${webhook} onSaved=${onSaved} />`}>
    <div class="stack">
      <${Properties} columns items=${items} />
      ${!webhook.enabled && html`<${Notice} tone="warning">${pause}<//>`}
      ${queued > 0 && html`<${Notice} tone="danger" actions=${remedies}>${failure}<//>`}
    </div>
    ${showsMessages && html`<${Messages} name=${webhook.name} onClose=${() => setShowsMessages(false)} />`}
  <//>`;
}

function Secret({ webhook, onClose }) {
  return html`<${Dialog} wide title=${`Signing secret of ${webhook.name}`} onClose=${onClose}>
    <p>Store the secret now, because it is not shown again. Use it with any Standard Webhooks library.</p>
    <${CodeBlock} label="Signing secret" text=${webhook.secret} />
    <div class="row"><${Button} variant="primary" onClick=${onClose}>Done<//></div>
  <//>`;
}

export default function Webhooks() {
  const query = useQuery(() => get(apiPath("webhooks")), [], POLL);
  const [revealed, setRevealed] = useState(null);
  const onSaved = (webhook) => {
    if (webhook.secret) setRevealed(webhook);
    query.reload();
  };
  const create = () => edit(null, onSaved);
  const add = html`<${Button} variant="primary" icon="plus" onClick=${create}>Add webhook<//>`;
  const purpose = "Webhooks send review verdicts and findings to your application as signed HTTP requests.";
  const list = ({ webhooks }) =>
    webhooks.length === 0
      ? html`<${Card} title="Webhooks">
          <${Empty} title="No webhooks yet" icon="link" actions=${add}>${purpose}<//>
        <//>`
      : html`<div class="row between"><p class="muted">${purpose}</p>${add}</div>
          ${webhooks.map((it) => html`<${Webhook} key=${it.name} webhook=${it} onSaved=${onSaved} />`)}`;
  return html`<${Async} query=${query}>${list}<//>
    ${revealed && html`<${Secret} webhook=${revealed} onClose=${() => setRevealed(null)} />`}`;
}
