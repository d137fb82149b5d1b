// The pack editor. The server validates the files as the user types. Errors and warnings are highlighted in a
// layer behind the text area that wraps its lines identically.

import { consoleUrl, packPath } from "./casework.js";
import { notice, section } from "./components.js";
import { dialog, field } from "./dialog.js";
import { h } from "./dom.js";
import { plural } from "./format.js";
import { Failure, loadWithRetry, post } from "./http.js";
import { PageController, button, command, tabs } from "./page_controller.js";
import { Backtest } from "./rules_backtest.js";
import { deployment, shadow } from "./rules_deploy.js";
import { Draft } from "./rules_draft.js";
import {
  activeHeadline,
  differences,
  packHeader,
  pending,
  readPack,
  shortId,
  stopShadowDialog,
} from "./rules_pack.js";
import { userName } from "./session.js";

/** Debounce delay for validation, which compiles the whole pack. */
const DEBOUNCE_MS = 300;

/** Editor state that survives switching files: `{ path, user, pack, draft, check, backtest }`. */
let editorState = null;

export class Editor {
  #page;
  #name;
  #params;
  #open;
  #timer;
  #stopChecking = () => {};
  #checkFailure = null;

  constructor(element, url, open, name) {
    [this.#name, this.#open, this.#params] = [name, open, Object.fromEntries(url.searchParams)];
    const [path, user] = [url.pathname, userName()];
    if (editorState?.path !== path || editorState.user !== user)
      editorState = { path, user, pack: null, check: null, backtest: new Backtest() };
    this.#page = new PageController(element, `Rules for ${name}`, () => this.#view(), this.#actions());
    editorState.backtest.attach(this.#page);
    this.#page.on(
      "input",
      ({ target }) => target.matches("textarea") && this.#set(target.name, target.value),
    );
    this.#page.on(
      "keydown",
      ({ key, target }) =>
        key === "Escape" && target.matches("textarea") && target.closest(".editor").focus(),
    );
    if (!editorState.pack) {
      this.#refresh();
      return;
    }
    this.#page.onLoaded(null, editorState.readAt);
    this.#moveCursor();
    if (!editorState.check?.isCurrent) this.#check();
  }

  stop = () => {
    clearTimeout(this.#timer);
    this.#stopChecking();
    this.#page.stop();
    if (location.pathname !== editorState.path) editorState = null;
  };

  #refresh() {
    this.#page.read(
      () => readPack(this.#name),
      (pack) => {
        Object.assign(editorState, { pack, draft: pack && new Draft(pack), readAt: Date.now() });
        if (!pack) return;
        this.#check();
        queueMicrotask(() => this.#moveCursor());
      },
    );
  }

  #set(file, text) {
    editorState.draft.set(file, text);
    this.#check(DEBOUNCE_MS);
    this.#page.show();
  }

  #check(pauseMs = 0) {
    clearTimeout(this.#timer);
    this.#stopChecking();
    if (editorState.check) editorState.check.isCurrent = false;
    const read = async () => {
      const { files } = editorState.draft;
      const [check, diff] = await Promise.all(
        ["check", "diff"].map((endpoint) => post(packPath(this.#name, endpoint), { files })),
      );
      return { ...check, ...diff, files, isCurrent: true };
    };
    const show = (check, failure) => {
      [editorState.check, this.#checkFailure] = [check, failure];
      this.#page.show();
    };
    this.#timer = setTimeout(() => {
      this.#stopChecking = loadWithRetry(
        read,
        (check) => show(check, null),
        (failure) => show(editorState.check, failure),
      );
    }, pauseMs);
  }

  /** The draft's files and ruleset, or null unless the current contents have passed validation. */
  get #candidate() {
    const { check } = editorState;
    return check?.isCurrent && !check.findings.some((finding) => finding.is_error) ? check : null;
  }

  /** The file selected by the `file` or `rule` URL parameter. Defaults to the first policy file. */
  get #file() {
    const { files } = editorState.draft;
    const names = Object.keys(files).sort();
    const hasRule = (name) => this.#params.rule && lineOfRule(files[name], this.#params.rule) > 0;
    const isPolicy = (name) => /^\[event\]/m.test(files[name]);
    return (
      names.find((name) => name === this.#params.file) ??
      names.find(hasRule) ??
      names.find(isPolicy) ??
      names[0]
    );
  }

  #moveCursor() {
    const text = document.querySelector(".editor textarea");
    const { rule, column = 1, line = text && rule && lineOfRule(text.value, rule) } = this.#params;
    if (!text || !(line > 0) || this.#page.signal.aborted) return;
    const lines = text.value.split("\n").slice(0, line);
    const start = lines.slice(0, -1).reduce((sum, item) => sum + item.length + 1, 0);
    const at = start + [...lines.at(-1)].slice(0, column - 1).join("").length;
    text.setSelectionRange(at, at);
    text.focus({ preventScroll: true });
    document.querySelector(".editor .lines").children[lines.length - 1]?.scrollIntoView({ block: "center" });
    this.#params = { file: this.#file };
  }

  #address(params) {
    return consoleUrl(["rules", this.#name], params);
  }

  #actions() {
    const onChanged = (text) => {
      this.#page.notify(text);
      this.#refresh();
    };
    const onEdited = (file) => {
      if (editorState.check) editorState.check.isCurrent = false;
      this.#open(this.#address({ file }));
    };
    return {
      edit: () => document.querySelector(".editor textarea")?.focus(),
      backtest: () => editorState.backtest.run(this.#name, this.#candidate),
      stopBacktest: () => editorState.backtest.stop(),
      shadow: () => dialog(this.#page, shadow(editorState.pack, this.#candidate, onChanged)),
      endShadow: () => dialog(this.#page, stopShadowDialog(editorState.pack, onChanged)),
      deploy: () => dialog(this.#page, deployment(editorState.pack, this.#candidate, onChanged)),
      catchUp: () => editorState.draft.catchUp(),
      discard: () =>
        dialog(
          this.#page,
          discardDialog(editorState.draft, () => onEdited(this.#file)),
        ),
      add: () => dialog(this.#page, newFile(editorState.draft, onEdited)),
      remove: () => dialog(this.#page, removeDialog(editorState.draft, this.#file, onEdited)),
      download: () => download(this.#file, editorState.draft.files[this.#file]),
    };
  }

  #view() {
    const { pack, draft, backtest } = editorState;
    if (!pack) return packHeader(this.#page, null);
    const staleNotice = h(
      "p.notice",
      h("strong", `Your draft is based on ruleset ${shortId(draft.base)}, which is no longer active.`),
      " Review the changes: deploying it could overwrite someone else's edits.",
      button("Keep my draft", "catchUp"),
    );
    return [
      packHeader(this.#page, pack, "", activeHeadline(pack), pending(pack), draft.isStale && staleNotice),
      h(
        "div.workbench",
        { "data-key": "files" },
        this.#files(),
        h("div.side", this.#findings(), this.#changes()),
      ),
      h("div", { "data-key": "backtest" }, backtest.view(pack.pack, this.#candidate?.ruleset)),
    ];
  }

  #files() {
    const [{ draft, check }, file] = [editorState, this.#file];
    const findings = (name) => check?.findings.filter((finding) => finding.file === name) ?? [];
    const mark = (name) =>
      findings(name).some((item) => item.is_error) ? " (error)" : draft.hasChanged(name) && " (changed)";
    const names = Object.keys(draft.files).sort();
    const text = draft.files[file];
    const isModel = text.startsWith("sha256:");
    const attributes = {
      name: file,
      "aria-label": file,
      "aria-describedby": "check-state",
      spellcheck: "false",
      autocapitalize: "off",
    };
    const visible = document.querySelector(".editor textarea");
    // After user input, a text area's value no longer follows its child text.
    if (visible?.name === file && visible.value !== text.replaceAll("\r\n", "\n")) visible.value = text;
    return h(
      "section.files",
      { "aria-label": "Files" },
      tabs(
        "Files",
        names.map((name) => [[name, mark(name)], this.#address({ file: name }), name === file]),
      ),
      h(
        "div.editor",
        { "data-key": `file ${file}`, tabindex: -1 },
        h("div", lines(text, findings(file)), h("textarea", attributes, text)),
      ),
      h(
        "div.buttons",
        button("Edit", "edit", { key: "e" }),
        button("New file…", "add"),
        names.length > 1 && button("Remove file…", "remove"),
        !isModel && button("Download", "download"),
        isModel &&
          h(
            "p.quiet",
            "This is a reference to a stored model. To replace it, paste the output of ",
            h("code", "tollgate rules models --upload FILE"),
            ".",
          ),
        h("p.quiet", h("kbd", "Esc"), " leaves the editor. Your draft is saved in this browser tab."),
      ),
    );
  }

  #findings() {
    const { check } = editorState;
    const finding = ({ file, line, column, is_error, message }) =>
      h(
        "li",
        h("span.badge", { class: is_error ? "block" : "review" }, is_error ? "error" : "warning"),
        " ",
        h("a", { href: this.#address({ file, line, column }), "data-row": true }, `${file}, line ${line}`),
        h(
          "p",
          message.split("`").map((part, index) => (index % 2 ? h("code", part) : part)),
        ),
      );
    return section(
      "check",
      "Validation",
      h("p", { id: "check-state", role: "status" }, stateOf(check, this.#checkFailure)),
      notice(this.#checkFailure, null),
      check?.findings.length > 0 && h("ul.findings", check.findings.map(finding)),
    );
  }

  #changes() {
    const { pack, draft, check } = editorState;
    const isDisabled = !this.#candidate || draft.isStale;
    const deploy = { key: "d", isPrimary: true, isDisabled, command: command(["deploy", pack.pack]) };
    const mayDeploy = !draft.isEmpty || pack.guards.some(({ demoted }) => demoted);
    const costs = (check?.costs ?? []).map(({ rules, reads }) =>
      h("li", h("code", rules.join(", ")), h("p.quiet", reads)),
    );
    return [
      section(
        "changes",
        draft.isEmpty ? "Changes" : "Undeployed changes",
        draft.isEmpty
          ? h("p.empty", "No changes from the active ruleset.")
          : check && differences(check.differences),
        mayDeploy &&
          h(
            "div.buttons",
            button(pack.four_eyes ? "Request approval…" : "Deploy…", "deploy", deploy),
            !draft.isEmpty &&
              button("Shadow…", "shadow", { key: "s", isDisabled, command: command(["shadow", pack.pack]) }),
            !draft.isEmpty && button("Discard…", "discard"),
          ),
      ),
      costs.length > 0 &&
        section("costs", "Data read by rules", h("ul", { tabindex: 0, "aria-label": "Costs" }, costs)),
    ];
  }
}

function stateOf(check, failure) {
  if (failure) return "Validation could not be run.";
  if (!check?.isCurrent) return "Validating…";
  const errors = check.findings.filter((finding) => finding.is_error).length;
  const warnings = check.findings.length - errors;
  const rest = warnings > 0 ? `, ${plural(warnings, "warning")}` : "";
  return errors > 0
    ? `${plural(errors, "error")}${rest}.`
    : `No errors${rest}. Ruleset ${shortId(check.ruleset)}.`;
}

function lineOfRule(text, rule) {
  return text.split("\n").findIndex((line) => /^\s*name\s*=\s*["'](\w+)["']/.exec(line)?.[1] === rule) + 1;
}

/** Renders the layer behind the text area: line numbers, and underlines for errors and warnings. */
function lines(text, findings) {
  const byLine = new Map(
    findings.toSorted((a, b) => a.is_error - b.is_error).map((finding) => [finding.line, finding]),
  );
  const line = (content, index) => {
    const finding = byLine.get(index + 1);
    if (!finding) return h("div", content);
    const start = [...content].slice(0, finding.column - 1).join("");
    const [word] = /^(\w+|.|)/u.exec(content.slice(start.length));
    const rest = content.slice(start.length + word.length);
    return h("div", { class: finding.is_error ? "error" : "warning" }, start, h("u", word), rest);
  };
  return h("div.lines", { "aria-hidden": "true" }, text.split(/\r?\n/).map(line));
}

function download(name, text) {
  const href = URL.createObjectURL(new Blob([text]));
  h("a", { href, download: name }).click();
  URL.revokeObjectURL(href);
}

function discardDialog(draft, onEdited) {
  const onSubmit = () => {
    draft.discard();
    onEdited();
  };
  return {
    title: "Discard your changes",
    text: "All files revert to the active ruleset.",
    submit: "Discard",
    needsAuthor: false,
    onSubmit,
  };
}

function newFile(draft, onEdited) {
  return {
    title: "New file",
    text: "Use .toml for a policy or .csv for a decision table.",
    fields: field("Name", "name", { required: true, pattern: "[\\w\\-]+\\.(toml|csv|sql)" }),
    submit: "Add",
    needsAuthor: false,
    onSubmit({ name }) {
      if (Object.hasOwn(draft.files, name)) throw new Failure("rejected", `File ${name} already exists`);
      draft.set(name, "");
      onEdited(name);
    },
  };
}

function removeDialog(draft, name, onEdited) {
  const onSubmit = () => {
    draft.set(name, null);
    onEdited();
  };
  return {
    title: `Remove ${name}`,
    text: "The file is removed from your draft. The active pack is unchanged until you deploy.",
    submit: "Remove",
    needsAuthor: false,
    onSubmit,
  };
}
