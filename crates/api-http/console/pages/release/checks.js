// The differences from the active version, compiler findings and test results.

import { Async, Badge, Notice } from "../../components/index.js";
import { count, plural } from "../../lib/format.js";
import { consoleUrl } from "../../lib/links.js";
import { html } from "../../vendor/preact.js";

/** Renders `text` in bold from the first to the last word that differs from `other`. */
function highlight(text, other) {
  if (other === null) return text;
  const [words, others] = [text, other].map((item) => item.split(/\b/));
  const limit = Math.min(words.length, others.length);
  let [start, end] = [0, 0];
  while (start < limit && words[start] === others[start]) start += 1;
  while (start + end < limit && words.at(-1 - end) === others.at(-1 - end)) end += 1;
  const part = (from, to) => words.slice(from, to).join("");
  return [part(0, start), html`<b>${part(start, words.length - end)}</b>`, part(words.length - end)];
}

const difference = ({ file, key, before, after }) => html`<li>
  <p><b>${key}</b> <span class="muted">${file}</span></p>
  <div>
    ${before !== null && html`<del>${highlight(before, after)}</del>`}
    ${after !== null && html`<ins>${highlight(after, before)}</ins>`}
  </div>
</li>`;

export function Differences({ pack, draft, ruleset, checks, tests }) {
  const finding = ({ file, line, column, is_error, message }) => {
    const href = consoleUrl(["rules", pack.pack, "files"], { ...draft?.query, file, line, column });
    const location = `${file}, line ${line}`;
    return html`<${Notice} tone=${is_error ? "danger" : "warning"}>
      ${ruleset ? location : html`<a href=${href}>${location}</a>`}: ${message}
    <//>`;
  };
  // The server does not compare tests, but a reviewer must know if they were changed or removed.
  const { active, files } = tests.data ?? {};
  const changedTests = Object.keys({ ...active, ...files }).filter((name) => files[name] !== active[name]);
  const testFile = (file) => html`<details>
    <summary>${`The test cases in ${file} changed`}</summary>
    <ul class="release-diff">
      ${difference({ file, before: active[file] ?? null, after: files[file] ?? null })}
    </ul>
  </details>`;
  const content = ({ findings, differences }) => [
    findings.map(finding),
    differences.length > 0
      ? html`<ul class="release-diff" aria-label="Differences">${differences.map(difference)}</ul>`
      : html`<p class="muted">No differences in the rules, ignoring comments and formatting.</p>`,
    changedTests.map(testFile),
  ];
  return html`<${Async} query=${checks}>${content}<//>`;
}

/** `tests` is the query for the results of the pack's test cases. */
export function Tests({ tests: { data, error: failure } }) {
  const error = failure ?? data?.error;
  if (error) return html`<${Notice} tone="danger" title="The tests could not run">${error.message}<//>`;
  if (!data) return html`<p class="muted">Running the tests…</p>`;
  if (data.cases.length === 0) return html`<p class="muted">This pack has no test cases.</p>`;
  const [failed, total] = [data.cases.filter((test) => test.failure), plural(data.cases.length, "test")];
  const item = ({ file, name, failure }) => html`<li>
    ${name} <span class="muted">(${file})</span>${failure && html`<p class="mono small">${failure}</p>`}
  </li>`;
  return failed.length > 0
    ? html`<${Notice} tone="danger" title=${`${count(failed.length)} of ${total} failed`}>
        <ul class="bullets release-tests">${failed.map(item)}</ul>
      <//>`
    : html`<details>
        <summary><${Badge} tone="success">${`${total} passed`}<//></summary>
        <ul class="bullets release-tests">${data.cases.map(item)}</ul>
      </details>`;
}
