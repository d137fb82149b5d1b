// A CodeMirror editor. It lives in a shadow root, where it styles itself with a constructed style sheet. In
// the document it would use a <style> element, which the content security policy forbids.

import { useLatest } from "../lib/hooks.js";
import { HIGHLIGHTING, LANGUAGES } from "../lib/syntax.js";
import * as cm from "../vendor/codemirror.js";
import { html, useLayoutEffect, useRef } from "../vendor/preact.js";

// The default underlines are data: URLs, which the content security policy also forbids.
const underline = (color) => ({
  backgroundImage: "none",
  textDecoration: `underline wavy var(${color})`,
  textDecorationSkipInk: "none",
  textUnderlineOffset: "3px",
});

const THEME = cm.EditorView.theme({
  "&": {
    maxHeight: "70vh",
    border: "1px solid var(--border-strong)",
    borderRadius: "6px",
    backgroundColor: "var(--surface)",
    fontSize: "13px",
  },
  "&.cm-focused": { outline: "2px solid var(--accent)", outlineOffset: "-1px" },
  ".cm-scroller": { fontFamily: "var(--mono)", lineHeight: "1.6", borderRadius: "6px" },
  ".cm-content": { minHeight: "6em", padding: "8px 4px", caretColor: "var(--text)" },
  ".cm-gutters": { border: "none", backgroundColor: "var(--surface-muted)", color: "var(--text-muted)" },
  ".cm-placeholder": { color: "var(--text-muted)" },
  ".cm-lintRange-error": underline("--danger"),
  ".cm-lintRange-warning": underline("--warning"),
  ".cm-tooltip": {
    maxWidth: "min(90vw, 560px)",
    border: "1px solid var(--border-strong)",
    backgroundColor: "var(--surface)",
    boxShadow: "var(--shadow)",
  },
  ".cm-tooltip.cm-tooltip-autocomplete > ul": {
    maxWidth: "100%",
    maxHeight: "16em",
    fontFamily: "var(--mono)",
  },
  ".cm-tooltip.cm-tooltip-autocomplete > ul > li": { padding: "4px 8px" },
  ".cm-tooltip-autocomplete ul li[aria-selected]": { background: "var(--accent-soft)", color: "var(--text)" },
  ".cm-completionDetail": { marginLeft: "1.5em", color: "var(--text-muted)", fontStyle: "normal" },
});

/** Marks the changes that come from the `value` property. */
const FROM_PROPS = cm.Annotation.define();

/** Converts a one-based line and column, counted in code points, to a document offset. */
function offsetOf(doc, { line, column = 1 }) {
  const { from, text } = doc.line(Math.min(Math.max(Math.trunc(line) || 1, 1), doc.lines));
  return from + [...text].slice(0, column - 1).join("").length;
}

function toDiagnostic(doc, finding) {
  let from = offsetOf(doc, finding);
  const line = doc.lineAt(from);
  if (from === line.to) from = Math.max(line.from, from - 1);
  const [word] = /^(?:["']?\w+|.|)/u.exec(line.text.slice(from - line.from));
  const severity = finding.is_error ? "error" : "warning";
  return { from, to: from + word.length, severity, message: finding.message };
}

function completions(context, complete = []) {
  const { from, text } = context.matchBefore(/\w*/);
  const before = context.state.sliceDoc(0, from);
  if (/^\d/.test(text) || !(text || context.explicit || /\D\.$/.test(before.slice(-2)))) return null;
  return { from, options: Array.isArray(complete) ? complete : complete(before), validFor: /^\w*$/ };
}

/** Types over a selection. Chromium would retain its color in an inline style, which violates the policy. */
function replaceSelection({ inputType, data }, view) {
  const { state } = view;
  if (inputType !== "insertText" || !data || state.readOnly || state.selection.main.empty) return false;
  view.dispatch(state.replaceSelection(data), { userEvent: "input.type", scrollIntoView: true });
  return true;
}

function extensions(props, host) {
  const { language, label, readOnly, compact, placeholder } = props.current;
  const submit = (view) => {
    cm.closeCompletion(view);
    props.current.onSubmit?.(view.state.doc.toString());
    return true;
  };
  const onUpdate = ({ docChanged, transactions, state }) => {
    if (!docChanged || transactions.some((change) => change.annotation(FROM_PROPS))) return;
    const { value, onChange } = props.current;
    onChange?.(state.doc.sliceString(0, undefined, value.includes("\r\n") ? "\r\n" : "\n"));
  };
  return [
    [THEME, HIGHLIGHTING, LANGUAGES[language] ?? [], cm.EditorView.lineWrapping],
    [cm.history(), cm.bracketMatching(), compact ? [] : cm.lineNumbers()],
    placeholder ? cm.placeholder(placeholder) : [],
    cm.autocompletion({
      icons: false,
      interactionDelay: 0,
      override: [(context) => completions(context, props.current.complete)],
    }),
    cm.keymap.of([
      { key: "Mod-Enter", run: submit },
      { key: "Tab", run: cm.acceptCompletion },
      { key: "Escape", run: () => host.focus(), preventDefault: true },
      ...cm.defaultKeymap,
      ...cm.historyKeymap,
    ]),
    cm.EditorState.readOnly.of(Boolean(readOnly)),
    cm.EditorView.contentAttributes.of({ "aria-label": label, tabindex: "0" }),
    cm.EditorView.domEventHandlers({ beforeinput: replaceSelection }),
    cm.EditorView.updateListener.of(onUpdate),
  ];
}

/**
 * @param {object} props
 * @param {string} props.value
 * @param {(text: string) => void} [props.onChange]
 * @param {(text: string) => void} [props.onSubmit] Called for Ctrl+Enter.
 * @param {string} props.label The accessible name. Changing it resets the undo history.
 * @param {"cel" | "toml" | "sql"} [props.language]
 * @param {boolean} [props.compact] Hides the line numbers.
 * @param {object[]} [props.diagnostics] `{ line, column, is_error, message }`. Omit them while they are
 *   outdated, so that the previous ones move with the text.
 * @param {object[] | (before: string) => object[]} [props.complete] Suggestions: `{ label, detail }`.
 * @param {{line?: number, column?: number}} [props.cursor] Each new object focuses the editor there.
 */
export function CodeEditor(props) {
  const { value, label, language, readOnly, diagnostics, cursor, autoFocus } = props;
  const [container, view, latest] = [useRef(), useRef(), useLatest(props)];
  useLayoutEffect(() => {
    const host = container.current.firstChild;
    const root = host.shadowRoot ?? host.attachShadow({ mode: "open" });
    const editor = new cm.EditorView({
      doc: value,
      extensions: extensions(latest, container.current),
      parent: root,
      root,
    });
    view.current = editor;
    if (autoFocus) editor.focus();
    return () => editor.destroy();
  }, [label, language, readOnly]);
  useLayoutEffect(() => {
    const { state } = view.current;
    if (state.toText(value).eq(state.doc)) return;
    const changes = { from: 0, to: state.doc.length, insert: value };
    view.current.dispatch({ changes, annotations: FROM_PROPS.of(true) });
  }, [value]);
  useLayoutEffect(() => {
    const { state } = view.current;
    const marks = diagnostics?.map((finding) => toDiagnostic(state.doc, finding));
    if (marks) view.current.dispatch(cm.setDiagnostics(state, marks));
  }, [JSON.stringify(diagnostics), label]);
  useLayoutEffect(() => {
    if (cursor) view.current.focus();
    if (!cursor?.line) return;
    const anchor = offsetOf(view.current.state.doc, cursor);
    const effects = cm.EditorView.scrollIntoView(anchor, { y: "nearest", yMargin: 160 });
    view.current.dispatch({ selection: { anchor }, effects });
  }, [cursor]);
  return html`<div class="code-editor" ref=${container} tabindex="-1"><div /></div>`;
}
