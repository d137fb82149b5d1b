// Modal dialogs and the side panel. Each is open for as long as it is rendered.

import { classes } from "../lib/classes.js";
import { useShortcut } from "../lib/hooks.js";
import { useLocation } from "../lib/router.js";
import { createStore, useStore } from "../lib/store.js";
import { html, useId, useLayoutEffect, useRef } from "../vendor/preact.js";
import { Button } from "./button.js";
import { Form } from "./form.js";

export function Dialog({ title, wide, onClose, children }) {
  const [id, ref] = [useId(), useRef()];
  useLayoutEffect(() => {
    const dialog = ref.current;
    dialog.showModal();
    // Closing it before removal returns focus to the element that opened it.
    return () => dialog.close();
  }, []);
  // A file input's `cancel` event bubbles, and must not close the dialog.
  const onCancel = (event) => event.target === ref.current && onClose();
  // The close button comes last, so that the content receives the initial focus.
  return html`<dialog ref=${ref} class=${classes("dialog", wide && "wide")} aria-labelledby=${id}
    onCancel=${onCancel}>
    <h2 id=${id}>${title}</h2>
    <div class="stack">${children}</div>
    <${Button} class="dialog-close" variant="ghost" icon="x" label="Close" onClick=${() => onClose()} />
  </dialog>`;
}

/** A dialog with a `Form`, whose properties it accepts. It closes when `onSubmit` succeeds. */
export function FormDialog({ title, description, wide, onClose, onSubmit, ...form }) {
  const submit = async (values, context) => {
    await onSubmit(values, context);
    if (!context.signal.aborted) onClose();
  };
  return html`<${Dialog} title=${title} wide=${wide} onClose=${onClose}>
    ${description && html`<div class="subtitle">${description}</div>`}
    <${Form} ...${form} onSubmit=${submit} onCancel=${() => onClose()} />
  <//>`;
}

const opened = createStore(null);

/** Opens a `FormDialog` from an event handler, with `fields` as its content. Leaving the page closes it. */
export function openDialog({ fields, ...props }) {
  const onClose = () => {
    if (opened.value?.onClose === onClose) opened.set(null);
    props.onClose?.();
  };
  opened.set({ children: fields, ...props, onClose });
}

/** The dialog of `openDialog`. The shell renders it once. */
export function DialogOutlet() {
  const props = useStore(opened);
  useLayoutEffect(() => () => opened.value?.onClose(), [useLocation().pathname]);
  return props && html`<${FormDialog} key=${props.onClose} ...${props} />`;
}

/** Details that are shown beside the page, which remains usable. */
export function SidePanel({ title, actions, onClose, children }) {
  const [id, ref] = [useId(), useRef()];
  useShortcut("Escape", () => onClose(), "Close the panel");
  useLayoutEffect(() => {
    const [opener, panel] = [document.activeElement, ref.current];
    panel.focus({ preventScroll: true });
    return () => panel.contains(document.activeElement) && opener.focus({ preventScroll: true });
  }, []);
  return html`<div ref=${ref} class="side-panel" role="dialog" aria-labelledby=${id} tabindex="-1">
    <div class="side-panel-header">
      <h2 id=${id}>${title}</h2>
      ${actions}
      <${Button} variant="ghost" icon="x" label="Close" onClick=${() => onClose()} />
    </div>
    <div class="side-panel-body stack">${children}</div>
  </div>`;
}
