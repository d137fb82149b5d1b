// Tests the review, rules and lists pages by keyboard against a real server with the `wallet` pack. Changes
// made in the console are verified through the API. See support.js for usage.
"use strict";

const assert = require("node:assert/strict");
const fs = require("node:fs");
const os = require("node:os");
const path = require("node:path");
const support = require("./support");

const { BUSY, FORBIDDEN, atEnd, checkAccessibility, checkAppearance, checkTree, heading } = support;
const { choose, open, press, run, tollgate, until, write } = support;

const PACK = "/api/v1/packs/wallet";
const REVIEWS = `${PACK}/policies/spends/reviews`;

/** Events held for review, oldest first. Each is its wallet's fourth spend within a minute. */
const HELD = [
  ["ada", 12_400],
  ["ben", 9900],
  ["cem", 48_100],
  ["dora", 2150],
  ["emil", 31_000],
  ["finn", 760],
];

/** `server` deploys changes immediately. `fourEyesServer` requires a second user's approval. */
let server, fourEyesServer;

function packConfig() {
  const directory = fs.mkdtempSync(path.join(os.tmpdir(), "tollgate-pack-"));
  atEnd(() => fs.rmSync(directory, { recursive: true }));
  const packDirectory = path.join(directory, "wallet");
  fs.cpSync(path.join(__dirname, "../../procedures/packs/wallet"), packDirectory, { recursive: true });
  // The checks deploy thresholds that the test cases do not expect.
  fs.rmSync(path.join(packDirectory, "spends.test.toml"));
  const policy = path.join(packDirectory, "spends.toml");
  fs.writeFileSync(
    policy,
    fs.readFileSync(policy, "utf8").replace("a_day = 200", 'a_day = 200\nwithin = "4h"'),
  );
  return `packs = [${JSON.stringify(packDirectory)}]`;
}

function spend(to, wallet, number, cents, id = `${wallet}-${number}`) {
  const event = { wallet_id: wallet, spend_id: id, cents, payee_id: `shop-${number}` };
  // Explicit timestamps keep four events within one minute, even on a slow machine.
  const at = new Date(spend.start + 5000 * number).toISOString();
  return to.post("/api/v1/wallet/spends", { ...event, device_id: `phone-of-${wallet}`, at });
}
spend.start = Date.now() - 60_000;

async function prepare() {
  const starts = ["", "four_eyes = true"].map((keys) => tollgate({ keys: `${packConfig()}\n${keys}` }));
  [server, fourEyesServer] = await Promise.all(starts);
  for (const [wallet, cents] of HELD) {
    for (const [index, amount] of [450, 1200, 800, cents].entries())
      await spend(server, wallet, index + 1, amount);
  }
  for (const number of [1, 2, 3]) await spend(server, "gus", number, 90_000);
  for (const [wallet, cents] of Object.entries({ hal: 42_000, ida: 45_500, jon: 300 })) {
    await Promise.all([server, fourEyesServer].map((to) => spend(to, wallet, 1, cents)));
  }
}

const buttonOf = (page, name) => page.getByRole("button", { name, exact: typeof name === "string" });
const linkOf = (page, name) => page.getByRole("link", { name, exact: typeof name === "string" });
const waitForText = (page, text) => page.locator("main").getByText(text).first().waitFor();
const reviews = async (state) => (await server.get(`${REVIEWS}?state=${state}`)).reviews;
const activePack = async (node) =>
  (await node.get("/api/v1/packs")).packs.find(({ pack }) => pack === "wallet");
const entriesOf = async (list) => (await server.get(`/api/v1/lists/${list}?limit=10000`)).entries;
const csv = (text) => ({ name: "lines.csv", mimeType: "text/csv", buffer: Buffer.from(text) });

/** Returns `open` options that preset the author's name. */
const asAuthor = (name) => ({
  prepare: (page) => page.addInitScript((author) => localStorage.setItem("tollgate.author", author), name),
});

/** Waits for the button with this shortcut to be enabled, then presses the key. */
async function key(page, name) {
  await page.locator(`[aria-keyshortcuts="${name}"]:enabled`).waitFor();
  await page.keyboard.press(name);
}

/** Fills in the dialog, checks the CLI command that it shows, and submits it. */
async function submitDialog(page, fields, expectedCommand) {
  const dialog = page.getByRole("dialog");
  for (const [label, value] of Object.entries(fields)) {
    const field = dialog.getByLabel(label).first();
    if (value.buffer) await field.setInputFiles(value);
    else if (value.option) await choose(page, field, value.option);
    else await write(page, field, value);
  }
  if (expectedCommand)
    assert.equal(await dialog.locator(".shell").textContent(), `tollgate rules ${expectedCommand}`);
  await press(page, dialog.locator(".primary"));
}

/** Replaces `before` with `after` in the editor. */
async function edit(page, before, after) {
  await key(page, "e");
  await page.locator("textarea").evaluate((text, needle) => {
    const at = text.value.indexOf(needle);
    text.setSelectionRange(at, at + needle.length);
  }, before);
  await page.keyboard.insertText(after);
  await page.keyboard.press("Escape");
}

/** Runs in the page. Holds the undo period open until the test calls `endUndo`. */
function holdUndo() {
  const { setTimeout: wait } = globalThis;
  globalThis.setTimeout = (then, ms) => (ms === 10_000 ? void (globalThis.endUndo = then) : wait(then, ms));
}

const normalize = (tree) =>
  tree
    .replaceAll(/(\d+ \w{3,4}(?: \d{4})?, )?\d\d:\d\d:\d\d/g, "TIME")
    .replaceAll(/\b[\da-f]{8}(-?[\da-f]{4}){0,3}(-?[\da-f]{12})?\b/g, "ID")
    .replaceAll(/waiting \d+ (second|minute)s?/g, "waiting DURATION");

const checks = {
  async "a reviewer works through the queue with shortcuts"() {
    const { page, close } = await open(`${server.base}/console/review`, {
      prepare: (page) => page.addInitScript(holdUndo),
    });
    const isOpen = (event) => page.locator(".verdict", { hasText: event }).getByText("Genuine").waitFor();
    const closed = (event) =>
      until(async () => (await reviews("closed")).find(({ decision }) => decision.event === event));
    await heading(page, /^6 pending reviews, oldest waiting/);
    assert.deepEqual(await reviews("claimed"), [], "viewing the queue claims nothing");
    const [first] = await reviews("open");
    assert.deepEqual([Date.parse(first.due) - Date.parse(first.at), first.money], [4 * 3_600_000, 12_400]);
    await server.post(REVIEWS, { id: "ben-4", state: "claimed", reviewer: "eve" });
    await waitForText(page, "claimed by eve");
    await key(page, "t");
    await submitDialog(page, { "Your name": "ann" });
    await isOpen("ada-4");
    assert.deepEqual(
      (await reviews("claimed")).map(({ reviewer }) => reviewer),
      ["ann", "eve"],
    );
    // The rest of the tree is shared with the decision page, which has its own tests.
    await checkTree(page, "review", (tree) => normalize(tree).split('\n  - region "Matched rules"')[0]);

    await key(page, "f");
    await isOpen("cem-4");
    await checkAppearance(page, "review");
    await key(page, "u");
    await isOpen("ada-4");
    assert.deepEqual(await reviews("closed"), [], "an undone verdict is never sent");

    await key(page, "n");
    await submitDialog(page, { Note: "called her" });
    await key(page, "g");
    await key(page, "1");
    await isOpen("cem-4");
    await page.evaluate(() => globalThis.endUndo());
    const { verdict, note, reviewer } = await closed("ada-4");
    assert.deepEqual([verdict, note, reviewer], ["genuine", "Customer confirmed it: called her", "ann"]);

    await key(page, "s");
    await isOpen("dora-4");
    await key(page, "b");
    const listing = "edit-list crowded_devices phone-of-dora --for 7d";
    await submitDialog(page, { Add: { option: "phone" }, Duration: { option: "1 week" } }, listing);
    await isOpen("emil-4");

    await press(page, linkOf(page, /^ben-4/));
    await waitForText(page, "eve has claimed this review.");
    assert.equal(await buttonOf(page, "Fraud").count(), 0);
    await until(async () => (await reviews("open")).length >= 3);
    const free = (await reviews("open")).map(({ decision }) => decision.event);
    assert.deepEqual(free, ["cem-4", "emil-4", "finn-4"], "skipped and abandoned reviews are released");

    // Leaving the queue sends the pending verdict.
    await press(page, linkOf(page, "Appeals"));
    assert.equal((await closed("dora-4")).verdict, "fraud");
    await until(async () =>
      (await entriesOf("crowded_devices")).some(({ entry }) => entry === "phone-of-dora"),
    );
    await press(page, linkOf(page, "Completed"));
    await heading(page, "2 completed reviews: 1 fraud, 1 genuine");
    await page.getByRole("row", { name: "burst 2 1 1 (50%) 1 – – –" }).waitFor();
    await checkAccessibility(page);
    await close(["409"]);
  },

  async "a failed verdict is reported and its review stays pending"() {
    const late = { now: Date.now() + 5 * 3_600_000, ...asAuthor("ann") };
    const { page, close } = await open(`${server.base}/console/review?by=money`, late);
    await heading(page, /^4 pending reviews, oldest waiting 5 hours, 4 overdue/);
    await page.route(`**${REVIEWS}`, (route) =>
      route.request().postDataJSON()?.verdict ? route.fulfill(BUSY) : route.fallback(),
    );
    await key(page, "t");
    await key(page, "f");
    await page.locator(".verdict", { hasText: "emil-4" }).waitFor();
    await page.evaluate(() => dispatchEvent(new Event("pagehide")));
    await waitForText(page, "Could not save the verdict for cem-4");
    await linkOf(page, /^cem-4.*yours/).waitFor();
    await close(["503"]);
  },

  async "the claimed review is shown when reviews share an ID"() {
    const two = await tollgate({ keys: packConfig() });
    const inState = async (state) => (await two.get(`${REVIEWS}?state=${state}`)).reviews;
    // Event IDs are unique within a partition, so try several customers to reach both partitions.
    for (const [wallet] of HELD) {
      for (const number of [1, 2, 3]) await spend(two, wallet, number, 450);
      await spend(two, wallet, 4, 900, "shared").catch(() => {});
    }
    const [oldest, ...others] = await inState("open");
    assert.ok(others.length > 0 && others.every(({ id }) => id === oldest.id));
    const { page, close } = await open(`${two.base}/console/review?id=shared`, asAuthor("ann"));
    await page.locator(".verdict .metadata", { hasText: `wallet ${oldest.decision.about.wallet}` }).waitFor();
    assert.deepEqual(
      (await inState("claimed")).map(({ at }) => at),
      [oldest.at],
    );
    await close();
  },

  async "a penalty is given, appealed, upheld and revoked"() {
    const { page, close } = await open(`${server.base}/console/lists/ledgers`, asAuthor("ann"));
    const heat = () => server.get(`${PACK}/ledgers/heat/gus`);
    await write(page, page.getByLabel("Look up wallet"), "gus");
    await page.keyboard.press("Enter");
    await heading(page, /^gus has heat 70$/);
    await press(page, buttonOf(page, "Add entry: watched"));
    const giveCommand = "ledger give wallet.watched gus --reason 'reported by the bank' --author ann";
    await submitDialog(page, { Reason: "reported by the bank" }, giveCommand);
    await heading(page, "gus has heat 70 and the tag watched");
    await press(page, buttonOf(page, "Appeal: heat for gus"));
    await submitDialog(page, { "Reason for appeal": "I was on holiday" });
    await buttonOf(page, "Reject appeal: heat for gus").waitFor();
    await checkAccessibility(page);

    await page.goto(`${server.base}/console/review/appeals`);
    await heading(page, "1 pending appeal");
    await checkAccessibility(page);
    await press(page, buttonOf(page, "Reject appeal: heat for gus"));
    await submitDialog(page, { Reason: "three blocks are three" });
    await heading(page, "No pending appeals");
    const [{ state, ruled_by, appeal }] = (await heat()).entries;
    assert.deepEqual([state, ruled_by, appeal], ["upheld", "ann", "I was on holiday"]);

    await page.goBack();
    await press(page, buttonOf(page, "Revoke: heat for gus"));
    await submitDialog(page, {});
    await heading(page, "gus has the tag watched");
    assert.equal((await heat()).balance, 0);
    await close();
  },

  async "list entries can be added, uploaded, paged, searched and removed"() {
    const { page, close } = await open(`${server.base}/console/lists?list=offices`, asAuthor("ann"));
    await heading(page, "offices is empty");
    await key(page, "a");
    await submitDialog(page, { Entries: "the hall" });
    await page.getByRole("alert").getByText("invalid network").waitFor();
    await checkAccessibility(page);
    const addition = "edit-list offices 10.0.0.0/8 --for 1d --reason 'head office' --author ann";
    await submitDialog(
      page,
      { Entries: "10.0.0.0/8", Duration: { option: "1 day" }, Reason: "head office" },
      addition,
    );
    await heading(page, "offices has 1 entry");
    await checkTree(page, "lists", normalize);
    const [{ until: end, at, author }] = await entriesOf("offices");
    assert.deepEqual([Math.round((Date.parse(end) - Date.parse(at)) / 86_400_000), author], [1, "ann"]);

    await press(page, linkOf(page, "sanctioned_payees"));
    await heading(page, "sanctioned_payees is empty");
    await key(page, "u");
    const payees = Array.from({ length: 450 }, (_, number) => `payee-${1000 + number},ignored\r\n`);
    const sent = [];
    page.on("request", (request) => sent.push(...(request.postDataJSON()?.put ?? [])));
    await submitDialog(page, {
      File: csv(`\ufeff${payees.join("")}\n"the ""Sun"", Ltd"`),
      Reason: "sanctions of March",
    });
    await waitForText(page, "451 entries added to sanctioned_payees.");
    const uploaded = (await entriesOf("sanctioned_payees")).map(({ entry }) => entry);
    assert.deepEqual([sent[0].entry, sent.at(-1).entry], ["payee-1000", 'the "Sun", Ltd']);
    // The server normalizes entries like the pack's `payee_id`.
    assert.deepEqual([uploaded[0], uploaded.at(-1)], ["payee-1000", 'the"sun",ltd']);
    await heading(page, "sanctioned_payees has more than 50 entries");
    await page.keyboard.press("n");
    await heading(page, "sanctioned_payees: entries after payee-1049");
    assert.equal(await page.getByRole("rowheader").count(), 50);
    await write(page, page.getByLabel("Search entries"), "payee-1440");
    await page.keyboard.press("Enter");
    await heading(page, "payee-1440 is on sanctioned_payees");
    await checkAppearance(page, "lists");
    await press(page, buttonOf(page, "Remove payee-1440"));
    await submitDialog(page, {}, "edit-list sanctioned_payees payee-1440 --remove");
    await heading(page, "payee-1440 is not on sanctioned_payees");
    await close(["422"]);
  },

  async "uploaded chargebacks update rule performance"() {
    const { page, close } = await open(`${server.base}/console/rules/wallet/figures`);
    await key(page, "u");
    const file = csv('sum;payment\n"1,5;gus-1\n1;gus-2\n2";hal-1\n2;nobody-1\n');
    const expectedCommand = "label wallet.spends lines.csv --as chargeback --id-column payment";
    await submitDialog(page, { File: file, "ID column": "payment" }, expectedCommand);
    await waitForText(page, "3 events labeled. 1 ID not found: nobody-1.");
    await page.getByRole("row", { name: /^over_limit 3 270,000 2 180,000 .*66\.7%/ }).waitFor();
    await linkOf(page, "hal-1").waitFor();
    await checkAccessibility(page);
    await press(page, linkOf(page, "burst"));
    await page.locator("textarea:focus").waitFor();
    const atCursor = await page.locator("textarea").evaluate((text) => text.value.slice(text.selectionStart));
    assert(atCursor.startsWith('name = "burst"'), atCursor);
    await close();
  },

  async "a rule is edited, validated, backtested, deployed with a guard and rolled back"() {
    const before = await activePack(server);
    const { page, close } = await open(`${server.base}/console/rules`, asAuthor("ann"));
    await press(page, linkOf(page, "wallet"));
    await waitForText(page, `No errors. Ruleset ${before.ruleset.slice(0, 8)}.`);
    await edit(page, "50000 + 10000 * wallet.trust", "40000 + 10000 * wallet.trst");
    await waitForText(page, /did you mean trust/);
    assert(await buttonOf(page, "Deploy…").isDisabled());
    await press(page, linkOf(page, /^spends.toml, line/).first());
    await page.locator("textarea:focus").waitFor();
    const atCursor = await page.locator("textarea").evaluate((text) => text.value.slice(text.selectionStart));
    assert(atCursor.startsWith("trst"), atCursor);
    assert.equal(await page.locator(".editor u").first().textContent(), "trst");
    await checkAccessibility(page);

    await page.reload();
    await page.locator("textarea:focus").waitFor();
    await page.keyboard.press("Escape");
    await edit(page, "trst", "trust");
    await page.getByRole("insertion").getByText("40000 + 10000 * wallet.trust").waitFor();
    await key(page, "b");
    await waitForText(page, "spends, last 7 days: 2 of 30 decisions would have changed.");
    await page.getByRole("row", { name: /PASS → BLOCK 2 2 87,500 1 unlabeled, 1 chargeback/ }).waitFor();
    await checkAppearance(page, "rules");

    await key(page, "s");
    await submitDialog(page, {}, "shadow wallet --author ann");
    await buttonOf(page, "Stop shadow…").waitFor();
    assert.equal((await spend(server, "kim", 1, 41_000)).action, "PASS");
    assert.equal((await server.get("/api/v1/decisions/kim-1")).shadow.action, "BLOCK");

    await key(page, "d");
    const deployment = "deploy wallet --guard 1d --reason 'fraud below 500' --author ann";
    await submitDialog(page, { Reason: "fraud below 500", Guard: { option: "1 day" } }, deployment);
    await heading(page, /is active \(deployed at .* by ann\)/);
    await waitForText(page, "No changes from the active ruleset.");
    assert.equal((await spend(server, "lea", 1, 41_000)).action, "BLOCK");

    await press(page, linkOf(page, "History"));
    await page.getByRole("group", { name: "Guards" }).getByText("over_limit").waitFor();
    await checkAccessibility(page);
    await press(page, buttonOf(page, /^Roll back to/));
    await submitDialog(page, {}, `rollback wallet --to ${before.ruleset} --author ann`);
    await heading(page, `ruleset ${before.ruleset.slice(0, 8)} is active`);
    assert.equal((await spend(server, "max", 1, 41_000)).action, "PASS");
    await close();
  },

  async "a stale draft cannot overwrite another deployment"() {
    const { page, close } = await open(`${server.base}/console/rules/wallet`, asAuthor("ann"));
    await edit(page, "cents >= 1000", "cents >= 2000");
    const { files } = await activePack(server);
    const theirs = { ...files, "spends.toml": files["spends.toml"].replace("heat = 70", "heat = 60") };
    const { ruleset } = await server.post(PACK, { files: theirs, author: "bob" });
    await key(page, "d");
    await submitDialog(page, {});
    await page.getByRole("alert").getByText("Another ruleset was deployed").waitFor();
    await page.reload();
    await waitForText(page, "Your draft is based on ruleset");
    await page.getByRole("deletion").getByText("60").waitFor();
    assert(await buttonOf(page, "Deploy…").isDisabled());
    await press(page, buttonOf(page, "Discard…"));
    await submitDialog(page, {});
    await waitForText(page, `No errors. Ruleset ${ruleset.slice(0, 8)}.`);
    assert.equal(await page.locator("textarea").inputValue(), theirs["spends.toml"]);
    await close(["412"]);
  },

  async "four-eyes mode requires a second user's approval"() {
    const { page, close } = await open(`${fourEyesServer.base}/console/rules/wallet`, asAuthor("ann"));
    await edit(page, "50000", "40000");
    await key(page, "d");
    await submitDialog(page, { Reason: "fraud below 500", Guard: { option: "1 day" } });
    await waitForText(page, "ann requested approval");
    assert.equal((await spend(fourEyesServer, "kim", 1, 41_000)).action, "PASS");

    // The approver does not have the author's draft.
    await page.evaluate(() => sessionStorage.clear());
    await page.goto(`${fourEyesServer.base}/console/rules`);
    await heading(page, /approval pending for wallet/);
    await checkAccessibility(page);
    await press(page, linkOf(page, "pending approval"));
    await page.getByRole("insertion").getByText("40000").waitFor();
    await key(page, "b");
    await waitForText(page, "3 of 4 decisions would have changed");
    await checkAccessibility(page);
    await key(page, "a");
    await submitDialog(page, { "Your name": "bob" }, "deploy wallet --guard 1d --author bob");
    await heading(page, /is active$/);
    assert.equal((await spend(fourEyesServer, "lea", 1, 41_000)).action, "BLOCK");
    await close();
  },

  async "a backtest reports progress and a dropped connection"() {
    // Playwright's request interception cannot stream a response, so stub `fetch` inside the page.
    const streamBacktest = () => {
      const { fetch: real } = globalThis;
      const body = () => new ReadableStream({ start: (lines) => (globalThis.lines = lines) });
      globalThis.fetch = (to, options) =>
        to.endsWith("/backtest") ? new Response(body()) : real(to, options);
    };
    const prepare = (page) => page.addInitScript(streamBacktest);
    const { page, close } = await open(`${server.base}/console/rules/wallet`, { prepare });
    await key(page, "b");
    await buttonOf(page, "Stop").waitFor();
    for (const piece of ['\n{"progress": "judging", "do', 'ne": 250000, "of": 1000000}\n']) {
      await page.evaluate((text) => globalThis.lines.enqueue(new TextEncoder().encode(text)), piece);
    }
    await waitForText(page, "evaluating: 250,000 of 1,000,000");
    await page.evaluate(() => globalThis.lines.close());
    await page.getByRole("alert").getByText("Cannot reach this node").waitFor();
    await close();
  },

  async "a logged-in user is not asked for a name"() {
    const json = {
      user: "uma",
      roles: ["reviewer"],
      permissions: ["REVIEW", "DECISIONS"],
      login_required: true,
    };
    const { page, close } = await open(
      `${server.base}/console/review?show=free`,
      support.intercepting("**/api/v1/session", (route) => route.fulfill({ json })),
    );
    await key(page, "t");
    await buttonOf(page, "Genuine").waitFor();
    assert((await reviews("claimed")).some(({ reviewer }) => reviewer === "uma"));
    await key(page, "s");
    await until(async () => (await reviews("claimed")).every(({ reviewer }) => reviewer !== "uma"));
    await page.goto(`${server.base}/console/rules`);
    await waitForText(page, "Permission denied");
    await close();
  },

  async "pages show empty, loading and error states"() {
    const emptyResponse = { json: { queues: [], ledgers: [], lists: [], packs: [], policies: [] } };
    const empty = {
      Review: "No review queues defined",
      Rules: "No rule packs deployed",
      Lists: "No lists defined",
    };
    const states = [
      [(route) => route.fulfill(emptyResponse)],
      [() => {}, "Loading…"],
      [(route) => route.fulfill(BUSY), "Server busy"],
      [(route) => route.fulfill(FORBIDDEN), "Permission denied"],
      [(route) => route.abort(), "Cannot reach this node"],
    ];
    let [[intercepting]] = states;
    const prepare = (page) => page.route(/\/api\/v1\/(casework|packs)/, (route) => intercepting(route));
    const { page, close } = await open(`${server.base}/console/lists`, { prepare });
    for (const [handler, text] of states) {
      intercepting = handler;
      for (const name of Object.keys(empty)) {
        await page.locator("header").getByRole("link", { name, exact: true }).dispatchEvent("click");
        await waitForText(page, text ?? empty[name]);
      }
    }
    await close(["503", "403", "ERR_FAILED"]);
  },

  async "a long queue is shown 100 reviews at a time"() {
    const [template] = await reviews("open");
    const hundred = (route) => {
      const { state, after } = Object.fromEntries(new URL(route.request().url()).searchParams);
      const start = after ? Date.parse(after) : Date.parse(template.at);
      const makeReview = (_, index) => ({
        ...template,
        id: `${start + index}`,
        at: new Date(start + index + 1).toISOString(),
      });
      return route.fulfill({
        json: { reviews: state === "open" ? Array.from({ length: 100 }, makeReview) : [] },
      });
    };
    const { page, close } = await open(
      `${server.base}/console/review`,
      support.intercepting(`**${REVIEWS}?*`, hundred),
    );
    await heading(page, /^At least 100 pending reviews, oldest/);
    await linkOf(page, "Next 100").click();
    await heading(page, /^At least 100 pending reviews$/);
    assert.equal(Date.parse(new URL(page.url()).searchParams.get("after")), Date.parse(template.at) + 100);
    assert.equal(await page.locator(".waiting li").count(), 100);
    await close();
  },
};

run(checks, prepare);
