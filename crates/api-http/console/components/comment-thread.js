// The comments on a case or an entity, with a form for adding one.

import { useMutation, useQuery } from "../lib/hooks.js";
import { get, post, remove, withQuery } from "../lib/http.js";
import { author, hasPermission, setAuthor } from "../lib/session.js";
import { html, useState } from "../vendor/preact.js";
import { ActionError, Async, Button, TextArea, TextField, Time, openDialog } from "./index.js";

const PATH = "/api/v1/comments";

const ACTIVITY = {
  assigned: (entry) => (entry.text === entry.author ? "took the case" : `assigned it to ${entry.text}`),
  released: (entry) => (entry.text === entry.author ? "released the case" : `unassigned ${entry.text}`),
  verdict: (entry) => `marked it as ${entry.text}`,
};

/**
 * Loads and shows a thread. `subject` is `{ case }` or `{ type, key }`, and `noun` is the word for a comment.
 * The thread reloads when `version` changes.
 */
export const CommentThread = (props) => html`<${Thread} key=${JSON.stringify(props.subject)} ...${props} />`;

function Thread({ subject, noun = "comment", version }) {
  const thread = useQuery(() => get(PATH, subject), [version], { pollMs: 15_000, keepPrevious: true });
  const confirmDelete = ({ id }) =>
    openDialog({
      title: `Delete this ${noun}?`,
      description: "This cannot be undone.",
      submit: "Delete",
      danger: true,
      onSubmit: () => remove(`${PATH}/${id}`, subject).then(thread.reload),
    });
  const item = (entry) => html`<${Entry} key=${entry.id} ...${{ entry, noun }} onDelete=${confirmDelete} />`;
  return html`<div class="stack">
    <${Async} query=${thread}>
      ${({ comments }) =>
        comments.length > 0
          ? html`<ol class="stack tight">${comments.map(item)}</ol>`
          : html`<p class="muted">No ${noun}s yet.</p>`}
    <//>
    ${hasPermission("REVIEW") && html`<${Composer} ...${{ subject, noun }} onAdded=${thread.reload} />`}
  </div>`;
}

function Entry({ entry, noun, onDelete }) {
  const time = html`<${Time} value=${entry.at} relative />`;
  if (entry.kind !== "comment")
    return html`<li class="muted small">${entry.author} ${ACTIVITY[entry.kind](entry)} · ${time}</li>`;
  const mayDelete = hasPermission("ADMIN") || (hasPermission("REVIEW") && entry.author === author());
  return html`<li class="comment">
    <div class="row between">
      <span class="small"><b>${entry.author}</b> <span class="muted">· ${time}</span></span>
      ${
        mayDelete &&
        html`<${Button} small variant="ghost" icon="trash" label=${`Delete ${noun} by ${entry.author}`}
        onClick=${() => onDelete(entry)} />`
      }
    </div>
    <p>${entry.text}</p>
  </li>`;
}

function Composer({ subject, noun, onAdded }) {
  const [text, setText] = useState("");
  const add = useMutation(async (values) => {
    await post(withQuery(PATH, subject), { author: author(), ...values });
    if (values.author) setAuthor(values.author.trim());
    setText("");
    onAdded();
  });
  const onSubmit = (event) => {
    event.preventDefault();
    add.run(Object.fromEntries(new FormData(event.target)));
  };
  const onKeyDown = (event) => {
    if (event.key === "Enter" && (event.ctrlKey || event.metaKey)) event.currentTarget.requestSubmit();
  };
  return html`<form class="stack tight" ...${{ onSubmit, onKeyDown }}>
    <${TextArea} label=${`New ${noun}`} hideLabel name="text" placeholder=${`Write a ${noun}…`} rows="2"
      required value=${text} onChange=${setText} />
    ${text && !author() && html`<${TextField} label="Your name" name="author" required />`}
    <${ActionError} error=${add.error} />
    <div><${Button} small type="submit" pending=${add.isPending}>Add ${noun}<//></div>
  </form>`;
}
