// The review of one set of files: their status and actions, differences, tests and backtest.

import { Button, Card, openDialog } from "../../components/index.js";
import { dateTime } from "../../lib/format.js";
import { useQuery } from "../../lib/hooks.js";
import { get, post, postSlow } from "../../lib/http.js";
import { consoleUrl } from "../../lib/links.js";
import { isActivation, packPath, versionLabel } from "../../lib/packs.js";
import { navigate, useParams } from "../../lib/router.js";
import { userName } from "../../lib/session.js";
import { html, useState } from "../../vendor/preact.js";
import { Backtest, useBacktest } from "./backtest.js";
import { Differences, Tests } from "./checks.js";
import { DIALOGS } from "./dialogs.js";

/** Returns the files that a rollback activates: the earlier rules, with the current tables. */
function rolledBack(pack, files) {
  const select = (all, isSql) => Object.entries(all).filter(([name]) => name.endsWith(".sql") === isSql);
  return Object.fromEntries([...select(files, false), ...select(pack.files, true)]);
}

/** Returns the title and subtitle that state what the files are. */
function describe({ pack, draft, ruleset }, proposal) {
  if (!ruleset) {
    return draft.isEmpty
      ? ["No changes to release", "Edit the rules to start a draft, then measure its impact here."]
      : [`Draft changes to ${versionLabel(pack, draft.base)}`, "Check the impact, then shadow or deploy."];
  }
  const name = versionLabel(pack, ruleset).replace(/^./, (letter) => letter.toUpperCase());
  const deployed = pack.history.findLast((entry) => entry.ruleset === ruleset && isActivation(entry));
  const origin = (verb, { at, author, note }) =>
    `${verb} ${dateTime(at)}${author ? ` by ${author}` : ""}${note ? `: ${note}` : ""}`;
  if (proposal) return [`${name} is pending approval`, origin("Requested", proposal)];
  if (ruleset === pack.ruleset) return [`${name} is active`, deployed && origin("Deployed", deployed)];
  if (ruleset === pack.shadow) return [`${name} is running in shadow mode`];
  if (deployed) return [`${name} is no longer active`, origin("Deployed", deployed)];
  return [`${name} was never deployed`];
}

function editAsDraft({ pack, draft, files }) {
  const onSubmit = async () => {
    draft.save(files);
    await draft.flush();
    navigate(consoleUrl(["rules", pack.pack], draft.query));
  };
  if (draft.isEmpty) return onSubmit();
  const description = "Your current changes will be lost.";
  openDialog({ title: "Replace your draft", description, submit: "Replace", danger: true, onSubmit });
}

async function readChecks({ pack, isNew }, files) {
  const [{ findings }, { differences }] = await Promise.all([
    isNew ? { findings: [] } : post(packPath(pack, "check"), { files }),
    post(packPath(pack, "diff"), { files }),
  ]);
  return { findings, differences, isValid: !findings.some((finding) => finding.is_error) };
}

/**
 * Runs the tests, and returns their `cases`, the test `files` and the `active` test files. The server
 * stores tests apart from rules. Each policy keeps its active tests unless the candidate has its own.
 */
async function runTests({ pack, ruleset }, candidate, signal) {
  const read = async (id) => (id ? (await get(packPath(pack.pack, "rulesets", id, "tests"))).files : {});
  const [active, own] = await Promise.all([!pack.isNew && pack.ruleset, ruleset].map(read));
  const isUsed = ([name]) => name.endsWith(".test.toml") && name.replace(/test\.toml$/, "toml") in candidate;
  const files = Object.fromEntries(Object.entries({ ...active, ...own, ...candidate }).filter(isUsed));
  const run = postSlow(packPath(pack.pack, "test"), { files: { ...candidate, ...files } }, signal);
  // Tests that cannot run must remain available for editing and deployment.
  const result = await run.catch((error) =>
    error.code === "tests_failed" ? { error } : Promise.reject(error),
  );
  return { ...result, files, active };
}

async function editTests({ pack, draft }, files) {
  draft.save({ ...draft.files, ...files });
  await draft.flush();
  navigate(consoleUrl(["rules", pack.pack, "files"], { ...draft.query, file: Object.keys(files)[0] }));
}

/** `files` belong to the stored `ruleset` if that is set, or else to the draft. */
export function Candidate(props) {
  const { pack, draft, ruleset } = props;
  const [{ dialog }, setParams] = useParams();
  const [wantsReinstate, setReinstate] = useState(false);
  const proposals = pack.proposals.filter((entry) => entry.ruleset === ruleset);
  const proposal = proposals.findLast(({ author }) => author.toLowerCase() !== userName()?.toLowerCase());
  const pending = proposal ?? proposals.at(-1);
  const isActive = ruleset ? ruleset === pack.ruleset : draft.isEmpty;
  const wasActive = pack.history.some((entry) => entry.ruleset === ruleset && isActivation(entry));
  const isRollback = pending ? pending.terms.rollback : wasActive && !isActive;
  const reinstate = pending?.terms.reinstate ?? wantsReinstate;
  const files = isRollback ? rolledBack(pack, props.files) : props.files;
  const inputs = [pack.ruleset, files];
  const checks = useQuery(() => readChecks(pack, files), inputs);
  const isValid = Boolean(checks.data?.isValid);
  const tests = useQuery(isValid ? (signal) => runTests(props, files, signal) : null, [isValid, ...inputs]);
  const isChange = !isActive || reinstate || Boolean(dialog);
  const backtest = useBacktest(pack, isValid && !pack.isNew ? files : null, { reinstate, isChange });

  const isDeployable = !pending && !isRollback && (!isActive || pack.guards.some((guard) => guard.demoted));
  const isReady = isValid && Boolean(ruleset || !draft.isStale);
  const actions = [
    ["shadow", "Run in shadow…", "s", !isActive && !pack.isNew && ruleset !== pack.shadow, isReady],
    ["deploy", pack.four_eyes ? "Request approval…" : "Deploy…", "d", isDeployable, isReady],
    ["approve", "Approve…", "a", proposal, Boolean(checks.data)],
    ["rollback", "Roll back…", null, isRollback && !pending, true],
  ].filter(([, , , isOffered]) => isOffered);
  const open = (name) => setParams({ dialog: name }, { replace: true });
  const button = ([name, label, shortcut, , isEnabled]) => html`<${Button} key=${name} shortcut=${shortcut}
    variant=${name === "shadow" ? null : "primary"} disabled=${!isEnabled} onClick=${() => open(name)}
  >${label}<//>`;
  const edit = ruleset
    ? draft?.isLoaded &&
      html`<${Button} onClick=${() => editAsDraft({ pack, draft, files })}>Edit as draft<//>`
    : html`<${Button} href=${consoleUrl(["rules", pack.pack], draft.query)}>Edit rules<//>`;
  const Dialog = actions.some(([name, , , , isEnabled]) => name === dialog && isEnabled) && DIALOGS[dialog];
  const [title, subtitle] = describe(props, pending);
  return html`<${Card} title=${title} subtitle=${subtitle} actions=${[edit, actions.map(button)]}>
      <div class="stack">
        ${pending && !proposal && html`<p>Another user must approve this change. Send them this page.</p>`}
        ${!isActive && html`<${Differences} ...${{ ...props, checks, tests }} />`}
        ${isValid && html`<${Tests} tests=${tests} />`}
        ${
          !ruleset &&
          Object.keys(tests.data?.files ?? {}).length > 0 &&
          html`<div>
          <${Button} small onClick=${() => editTests(props, tests.data.files)}>Edit tests<//>
        </div>`
        }
      </div>
    <//>
    ${backtest.isAvailable && html`<${Backtest} pack=${pack.pack} backtest=${backtest} />`}
    ${
      Dialog &&
      html`<${Dialog} ...${{ ...props, files, proposal, backtest, tests, reinstate, setReinstate }}
      onClose=${() => open(null)} />`
    }`;
}
