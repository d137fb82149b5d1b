// The files of a pack in an editor. The server checks them while somebody types; what it finds is marked at
// its place, on lines that lie behind the text and break like it.

import { address, packPath } from "./casework.js";
import { h } from "./dom.js";
import { plural } from "./format.js";
import { Failure, ask, post } from "./http.js";
import { notice, section } from "./parts.js";
import { deployment, shadow } from "./rules_change.js";
import { Draft } from "./rules_draft.js";
import { differences, frame, inForce, pending, readPack, shadowEnd, short } from "./rules_pack.js";
import { Backtest } from "./rules_trial.js";
import { userName } from "./session.js";
import { dialog, field } from "./work_dialog.js";
import { WorkPage, button, command, tabs } from "./work_page.js";

/** A check compiles the whole pack, so it waits for a pause in the typing. */
const PAUSE_MS = 300;

/** What outlasts the opening of another file: `{ path, user, pack, draft, check, backtest }`. */
let work = null;

export class Editor {
  #page;
  #name;
  #wanted;
  #open;
  #timer;
  #stopChecking = () => {};
  #checkFailure = null;

  constructor(element, url, open, name) {
    [this.#name, this.#open, this.#wanted] = [name, open, Object.fromEntries(url.searchParams)];
    const [path, user] = [url.pathname, userName()];
    if (work?.path !== path || work.user !== user)
      work = { path, user, pack: null, check: null, backtest: new Backtest() };
    this.#page = new WorkPage(element, `The rules of ${name}`, () => this.#view(), this.#actions());
    work.backtest.attach(this.#page);
    this.#page.on(
      "input",
      ({ target }) => target.matches("textarea") && this.#set(target.name, target.value),
    );
    this.#page.on(
      "keydown",
      ({ key, target }) =>
        key === "Escape" && target.matches("textarea") && target.closest(".editor").focus(),
    );
    if (!work.pack) {
      this.#refresh();
      return;
    }
    this.#page.hasRead(null, work.readAt);
    this.#goToPlace();
    if (!work.check?.isCurrent) this.#check();
  }

  stop = () => {
    clearTimeout(this.#timer);
    this.#stopChecking();
    this.#page.stop();
    if (location.pathname !== work.path) work = null;
  };

  #refresh() {
    this.#page.read(
      () => readPack(this.#name),
      (pack) => {
        Object.assign(work, { pack, draft: pack && new Draft(pack), readAt: Date.now() });
        if (!pack) return;
        this.#check();
        queueMicrotask(() => this.#goToPlace());
      },
    );
  }

  #set(file, text) {
    work.draft.set(file, text);
    this.#check(PAUSE_MS);
    this.#page.show();
  }

  #check(pauseMs = 0) {
    clearTimeout(this.#timer);
    this.#stopChecking();
    if (work.check) work.check.isCurrent = false;
    const read = async () => {
      const { files } = work.draft;
      const [check, diff] = await Promise.all(
        ["check", "diff"].map((what) => post(packPath(this.#name, what), { files })),
      );
      return { ...check, ...diff, files, isCurrent: true };
    };
    const show = (check, failure) => {
      [work.check, this.#checkFailure] = [check, failure];
      this.#page.show();
    };
    this.#timer = setTimeout(() => {
      this.#stopChecking = ask(
        read,
        (check) => show(check, null),
        (failure) => show(work.check, failure),
      );
    }, pauseMs);
  }

  /** The files and their ruleset, if they are checked as they are and have no error. */
  get #candidate() {
    const { check } = work;
    return check?.isCurrent && !check.findings.some((finding) => finding.is_error) ? check : null;
  }

  /** The file that the address names, or that has the rule which it names; else the first with rules. */
  get #file() {
    const { files } = work.draft;
    const names = Object.keys(files).sort();
    const hasRule = (name) => this.#wanted.rule && lineOfRule(files[name], this.#wanted.rule) > 0;
    const decides = (name) => /^\[event\]/m.test(files[name]);
    return (
      names.find((name) => name === this.#wanted.file) ??
      names.find(hasRule) ??
      names.find(decides) ??
      names[0]
    );
  }

  #goToPlace() {
    const text = document.querySelector(".editor textarea");
    const { rule, column = 1, line = text && rule && lineOfRule(text.value, rule) } = this.#wanted;
    if (!text || !(line > 0) || this.#page.signal.aborted) return;
    const lines = text.value.split("\n").slice(0, line);
    const start = lines.slice(0, -1).reduce((sum, one) => sum + one.length + 1, 0);
    const at = start + [...lines.at(-1)].slice(0, column - 1).join("").length;
    text.setSelectionRange(at, at);
    text.focus({ preventScroll: true });
    document.querySelector(".editor .lines").children[lines.length - 1]?.scrollIntoView({ block: "center" });
    this.#wanted = { file: this.#file };
  }

  #address(place) {
    return address(["rules", this.#name], place);
  }

  #actions() {
    const changed = (text) => {
      this.#page.say(text);
      this.#refresh();
    };
    const edited = (file) => {
      if (work.check) work.check.isCurrent = false;
      this.#open(this.#address({ file }));
    };
    return {
      edit: () => document.querySelector(".editor textarea")?.focus(),
      backtest: () => work.backtest.run(this.#name, this.#candidate),
      stopBacktest: () => work.backtest.stop(),
      shadow: () => dialog(this.#page, shadow(work.pack, this.#candidate, changed)),
      endShadow: () => dialog(this.#page, shadowEnd(work.pack, changed)),
      deploy: () => dialog(this.#page, deployment(work.pack, this.#candidate, changed)),
      catchUp: () => work.draft.catchUp(),
      discard: () =>
        dialog(
          this.#page,
          discarding(work.draft, () => edited(this.#file)),
        ),
      add: () => dialog(this.#page, newFile(work.draft, edited)),
      remove: () => dialog(this.#page, removal(work.draft, this.#file, edited)),
      download: () => download(this.#file, work.draft.files[this.#file]),
    };
  }

  #view() {
    const { pack, draft, backtest } = work;
    if (!pack) return frame(this.#page, null);
    const behind = h(
      "p.notice",
      h("strong", `Your draft began with ruleset ${short(draft.base)}, which was replaced since.`),
      " Look at the changes: your files would undo what others did to them.",
      button("Go on with my draft", "catchUp"),
    );
    return [
      frame(this.#page, pack, "", inForce(pack), pending(pack), draft.isBehind && behind),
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
    const [{ draft, check }, file] = [work, this.#file];
    const findings = (name) => check?.findings.filter((finding) => finding.file === name) ?? [];
    const mark = (name) =>
      findings(name).some((one) => one.is_error) ? " (error)" : draft.hasChanged(name) && " (changed)";
    const names = Object.keys(draft.files).sort();
    const text = draft.files[file];
    const attributes = {
      name: file,
      "aria-label": file,
      "aria-describedby": "check-state",
      spellcheck: "false",
      autocapitalize: "off",
    };
    const shown = document.querySelector(".editor textarea");
    // A text that somebody has typed in no longer follows the document.
    if (shown?.name === file && shown.value !== text.replaceAll("\r\n", "\n")) shown.value = text;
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
        names.length > 1 && button("Remove this file…", "remove"),
        button("Download", "download"),
        h("p.quiet", h("kbd", "Esc"), " leaves the text. This window keeps the draft."),
      ),
    );
  }

  #findings() {
    const { check } = work;
    const finding = ({ file, line, column, is_error, message }) =>
      h(
        "li",
        h("span.badge", { class: is_error ? "block" : "review" }, is_error ? "error" : "warning"),
        " ",
        h("a", { href: this.#address({ file, line, column }), "data-row": true }, `${file}, line ${line}`),
        h(
          "p",
          message.split("`").map((part, place) => (place % 2 ? h("code", part) : part)),
        ),
      );
    return section(
      "check",
      "Check",
      h("p", { id: "check-state", role: "status" }, stateOf(check, this.#checkFailure)),
      notice(this.#checkFailure, null),
      check?.findings.length > 0 && h("ul.findings", check.findings.map(finding)),
    );
  }

  #changes() {
    const { pack, draft, check } = work;
    const isDisabled = !this.#candidate || draft.isBehind;
    const deploy = { key: "d", isPrimary: true, isDisabled, command: command(["deploy", pack.pack]) };
    const mayDeploy = !draft.isEmpty || pack.guards.some(({ demoted }) => demoted);
    const costs = (check?.costs ?? []).map(({ rules, reads }) =>
      h("li", h("code", rules.join(", ")), h("p.quiet", reads)),
    );
    return [
      section(
        "changes",
        draft.isEmpty ? "Changes" : "Your changes, not deployed",
        draft.isEmpty
          ? h("p.empty", "None: these are the files in force.")
          : check && differences(check.differences),
        mayDeploy &&
          h(
            "div.buttons",
            button(pack.four_eyes ? "Ask for approval…" : "Deploy…", "deploy", deploy),
            !draft.isEmpty &&
              button("Shadow…", "shadow", { key: "s", isDisabled, command: command(["shadow", pack.pack]) }),
            !draft.isEmpty && button("Discard…", "discard"),
          ),
      ),
      costs.length > 0 &&
        section("costs", "What the rules read", h("ul", { tabindex: 0, "aria-label": "Costs" }, costs)),
    ];
  }
}

function stateOf(check, failure) {
  if (failure) return "These files are not checked.";
  if (!check?.isCurrent) return "Checking …";
  const errors = check.findings.filter((finding) => finding.is_error).length;
  const warnings = check.findings.length - errors;
  const rest = warnings > 0 ? `, ${plural(warnings, "warning")}` : "";
  return errors > 0
    ? `${plural(errors, "error")}${rest}.`
    : `No error${rest}. This is ruleset ${short(check.ruleset)}.`;
}

function lineOfRule(text, rule) {
  return text.split("\n").findIndex((line) => /^\s*name\s*=\s*["'](\w+)["']/.exec(line)?.[1] === rule) + 1;
}

/** What lies behind the text: the numbers of its lines, and a mark under the word at which a finding is. */
function lines(text, findings) {
  const byLine = new Map(
    findings.toSorted((a, b) => a.is_error - b.is_error).map((finding) => [finding.line, finding]),
  );
  const line = (content, place) => {
    const finding = byLine.get(place + 1);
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

function discarding(draft, edited) {
  const act = () => {
    draft.discard();
    edited();
  };
  return {
    title: "Discard your changes",
    text: "The files are then those in force again.",
    submit: "Discard",
    isSigned: false,
    act,
  };
}

function newFile(draft, edited) {
  return {
    title: "A new file",
    text: "A policy ends in .toml, a decision table in .csv.",
    fields: field("Name", "name", { required: true, pattern: "[\\w\\-]+\\.(toml|csv|sql)" }),
    submit: "Add",
    isSigned: false,
    act({ name }) {
      if (Object.hasOwn(draft.files, name))
        throw new Failure("refused", `The pack has a file ${name} already`);
      draft.set(name, "");
      edited(name);
    },
  };
}

function removal(draft, name, edited) {
  const act = () => {
    draft.set(name, null);
    edited();
  };
  return {
    title: `Remove ${name}`,
    text: "It leaves your draft now, and the pack when that is deployed.",
    submit: "Remove",
    isSigned: false,
    act,
  };
}
