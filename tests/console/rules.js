// Review, rules, lists and tags, by keyboard, against a real server with the pack `wallet`. What a page says it
// did is checked at the server. support.js says how to run it.
"use strict";

const assert = require("node:assert/strict");
const fs = require("node:fs");
const os = require("node:os");
const path = require("node:path");
const support = require("./support");

const { BUSY, FORBIDDEN, atEnd, checkAccessibility, checkLooks, checkTree, heading } = support;
const { choose, open, press, run, tollgate, until, write } = support;

const PACK = "/api/v1/packs/wallet";
const REVIEWS = `${PACK}/policies/spends/reviews`;

/** The events that wait for a review, the oldest first: each is the fourth of its wallet within a minute. */
const HELD = [
  ["ada", 12_400],
  ["ben", 9900],
  ["cem", 48_100],
  ["dora", 2150],
  ["emil", 31_000],
  ["finn", 760],
];

/** `server` takes a change from one person, `careful` wants two. */
let server, careful;

function packFolder() {
  const directory = fs.mkdtempSync(path.join(os.tmpdir(), "tollgate-pack-"));
  atEnd(() => fs.rmSync(directory, { recursive: true }));
  const folder = path.join(directory, "wallet");
  fs.cpSync(path.join(__dirname, "../../procedures/packs/wallet"), folder, { recursive: true });
  const policy = path.join(folder, "spends.toml");
  fs.writeFileSync(
    policy,
    fs.readFileSync(policy, "utf8").replace("a_day = 200", 'a_day = 200\nwithin = "4h"'),
  );
  return `packs = [${JSON.stringify(folder)}]`;
}

function spend(to, wallet, number, cents, id = `${wallet}-${number}`) {
  const event = { wallet_id: wallet, spend_id: id, cents, payee_id: `shop-${number}` };
  // The times are given, so that a slow machine has four events in a minute too.
  const at = new Date(spend.start + 5000 * number).toISOString();
  return to.post("/api/v1/wallet/spends", { ...event, device_id: `phone-of-${wallet}`, at });
}
spend.start = Date.now() - 60_000;

async function prepare() {
  const starts = ["", "four_eyes = true"].map((keys) => tollgate({ keys: `${packFolder()}\n${keys}` }));
  [server, careful] = await Promise.all(starts);
  for (const [wallet, cents] of HELD) {
    for (const [place, amount] of [450, 1200, 800, cents].entries())
      await spend(server, wallet, place + 1, amount);
  }
  for (const number of [1, 2, 3]) await spend(server, "gus", number, 90_000);
  for (const [wallet, cents] of Object.entries({ hal: 42_000, ida: 45_500, jon: 300 })) {
    await Promise.all([server, careful].map((to) => spend(to, wallet, 1, cents)));
  }
}

const buttonOf = (page, name) => page.getByRole("button", { name, exact: typeof name === "string" });
const linkOf = (page, name) => page.getByRole("link", { name, exact: typeof name === "string" });
const told = (page, text) => page.locator("main").getByText(text).first().waitFor();
const reviews = async (state) => (await server.get(`${REVIEWS}?state=${state}`)).reviews;
const inForce = async (of) => (await of.get("/api/v1/packs")).packs.find(({ pack }) => pack === "wallet");
const entriesOf = async (list) => (await server.get(`/api/v1/lists/${list}?limit=10000`)).entries;
const csv = (text) => ({ name: "lines.csv", mimeType: "text/csv", buffer: Buffer.from(text) });

/** Options of `open` for somebody who has said who they are. */
const named = (name) => ({
  prepare: (page) => page.addInitScript((is) => localStorage.setItem("tollgate.author", is), name),
});

/** Presses the key of a button, once that is there. */
async function key(page, name) {
  await page.locator(`[aria-keyshortcuts="${name}"]:enabled`).waitFor();
  await page.keyboard.press(name);
}

/** Fills in the dialog, checks that it shows its command, and sends it. */
async function answer(page, fields, shown) {
  const dialog = page.getByRole("dialog");
  for (const [label, value] of Object.entries(fields)) {
    const field = dialog.getByLabel(label).first();
    if (value.buffer) await field.setInputFiles(value);
    else if (value.option) await choose(page, field, value.option);
    else await write(page, field, value);
  }
  if (shown) assert.equal(await dialog.locator(".shell").textContent(), `tollgate rules ${shown}`);
  await press(page, dialog.locator(".primary"));
}

/** Types a text in the place of another in the editor. */
async function edit(page, before, after) {
  await key(page, "e");
  await page.locator("textarea").evaluate((text, wanted) => {
    const at = text.value.indexOf(wanted);
    text.setSelectionRange(at, at + wanted.length);
  }, before);
  await page.keyboard.insertText(after);
  await page.keyboard.press("Escape");
}

/** The time to undo a verdict ends when the test says so, however slow the machine is. */
function holdUndo() {
  const { setTimeout: wait } = globalThis;
  globalThis.setTimeout = (then, ms) => (ms === 10_000 ? void (globalThis.endUndo = then) : wait(then, ms));
}

const steady = (tree) =>
  tree
    .replaceAll(/(\d+ \w{3,4}(?: \d{4})?, )?\d\d:\d\d:\d\d/g, "TIME")
    .replaceAll(/\b[\da-f]{8}(-?[\da-f]{4}){0,3}(-?[\da-f]{12})?\b/g, "ID")
    .replaceAll(/for \d+ (second|minute)s?/g, "for A WHILE");

const checks = {
  async "a reviewer works through the queue with one hand"() {
    const { page, close } = await open(`${server.base}/console/review`, {
      prepare: (page) => page.addInitScript(holdUndo),
    });
    const isOpen = (event) => page.locator(".verdict", { hasText: event }).getByText("Genuine").waitFor();
    const closed = (event) =>
      until(async () => (await reviews("closed")).find(({ decision }) => decision.event === event));
    await heading(page, /^6 reviews wait, the oldest for/);
    assert.deepEqual(await reviews("claimed"), [], "looking at the queue takes nothing");
    const [first] = await reviews("open");
    assert.deepEqual([Date.parse(first.due) - Date.parse(first.at), first.money], [4 * 3_600_000, 12_400]);
    await server.post(REVIEWS, { id: "ben-4", state: "claimed", reviewer: "eve" });
    await told(page, "taken by eve");
    await key(page, "t");
    await answer(page, { "Your name": "ann" });
    await isOpen("ada-4");
    assert.deepEqual(
      (await reviews("claimed")).map(({ reviewer }) => reviewer),
      ["ann", "eve"],
    );
    // What follows is the page of a decision, which has its own tests.
    await checkTree(page, "review", (tree) => steady(tree).split('\n  - region "The rules that hit"')[0]);

    await key(page, "f");
    await isOpen("cem-4");
    await checkLooks(page, "review");
    await key(page, "u");
    await isOpen("ada-4");
    assert.deepEqual(await reviews("closed"), [], "what was undone never came to the server");

    await key(page, "n");
    await answer(page, { Note: "called her" });
    await key(page, "g");
    await key(page, "1");
    await isOpen("cem-4");
    await page.evaluate(() => globalThis.endUndo());
    const { verdict, note, reviewer } = await closed("ada-4");
    assert.deepEqual([verdict, note, reviewer], ["genuine", "Customer confirmed it: called her", "ann"]);

    await key(page, "s");
    await isOpen("dora-4");
    await key(page, "b");
    const listing = "list crowded_devices phone-of-dora --for 7d";
    await answer(page, { Put: { option: "phone" }, "For how long": { option: "a w" } }, listing);
    await isOpen("emil-4");

    await press(page, linkOf(page, /^ben-4/));
    await told(page, "eve has taken this review.");
    assert.equal(await buttonOf(page, "Fraud").count(), 0);
    await until(async () => (await reviews("open")).length >= 3);
    const free = (await reviews("open")).map(({ decision }) => decision.event);
    assert.deepEqual(free, ["cem-4", "emil-4", "finn-4"], "what was put off or left is free again");

    // Leaving the queue sends the verdict that waits.
    await press(page, linkOf(page, "Appeals"));
    assert.equal((await closed("dora-4")).verdict, "fraud");
    await until(async () =>
      (await entriesOf("crowded_devices")).some(({ entry }) => entry === "phone-of-dora"),
    );
    await press(page, linkOf(page, "Decided"));
    await heading(page, "2 reviews decided: 1 fraud, 1 genuine.");
    await page.getByRole("row", { name: "burst 2 1 1 (50%) 1 – – –" }).waitFor();
    await checkAccessibility(page);
    await close(["409"]);
  },

  async "a verdict that the server does not take is told, and its review still waits"() {
    const late = { now: Date.now() + 5 * 3_600_000, ...named("ann") };
    const { page, close } = await open(`${server.base}/console/review?by=money`, late);
    await heading(page, /^4 reviews wait, the oldest for 5 hours; 4 are overdue/);
    await page.route(`**${REVIEWS}`, (route) =>
      route.request().postDataJSON()?.verdict ? route.fulfill(BUSY) : route.fallback(),
    );
    await key(page, "t");
    await key(page, "f");
    await page.locator(".verdict", { hasText: "emil-4" }).waitFor();
    await page.evaluate(() => dispatchEvent(new Event("pagehide")));
    await told(page, "The verdict on cem-4 was not taken");
    await linkOf(page, /^cem-4.*yours/).waitFor();
    await close(["503"]);
  },

  async "of two reviews under one id, the one that is taken is shown"() {
    const two = await tollgate({ keys: packFolder() });
    const inState = async (state) => (await two.get(`${REVIEWS}?state=${state}`)).reviews;
    // Customers of one partition can't share an id, so some are tried.
    for (const [wallet] of HELD) {
      for (const number of [1, 2, 3]) await spend(two, wallet, number, 450);
      await spend(two, wallet, 4, 900, "shared").catch(() => {});
    }
    const [oldest, ...others] = await inState("open");
    assert.ok(others.length > 0 && others.every(({ id }) => id === oldest.id));
    const { page, close } = await open(`${two.base}/console/review?id=shared`, named("ann"));
    await page.locator(".verdict .facts", { hasText: `wallet ${oldest.decision.about.wallet}` }).waitFor();
    assert.deepEqual(
      (await inState("claimed")).map(({ at }) => at),
      [oldest.at],
    );
    await close();
  },

  async "a penalty is given, appealed, upheld and revoked"() {
    const { page, close } = await open(`${server.base}/console/lists/ledgers`, named("ann"));
    const heat = () => server.get(`${PACK}/ledgers/heat/gus`);
    await write(page, page.getByLabel("Show one wallet"), "gus");
    await page.keyboard.press("Enter");
    await heading(page, "gus has heat 70.");
    await press(page, buttonOf(page, "Give watched"));
    const gift = "ledger give wallet.watched gus --reason 'reported by the bank' --author ann";
    await answer(page, { Reason: "reported by the bank" }, gift);
    await heading(page, "gus has heat 70 and the tag watched.");
    await press(page, buttonOf(page, "Appeal heat of gus"));
    await answer(page, { "What the holder says": "I was on holiday" });
    await buttonOf(page, "Uphold heat of gus").waitFor();
    await checkAccessibility(page);

    await page.goto(`${server.base}/console/review/appeals`);
    await heading(page, "1 appeal waits for a ruling.");
    await checkAccessibility(page);
    await press(page, buttonOf(page, "Uphold heat of gus"));
    await answer(page, { Reason: "three blocks are three" });
    await heading(page, "No appeal waits for a ruling.");
    const [{ state, ruled_by, appeal }] = (await heat()).entries;
    assert.deepEqual([state, ruled_by, appeal], ["upheld", "ann", "I was on holiday"]);

    await page.goBack();
    await press(page, buttonOf(page, "Revoke heat of gus"));
    await answer(page, {});
    await heading(page, "gus has the tag watched.");
    assert.equal((await heat()).balance, 0);
    await close();
  },

  async "entries are added, uploaded, found and removed, a page at a time"() {
    const { page, close } = await open(`${server.base}/console/lists?list=offices`, named("ann"));
    await heading(page, "offices is empty.");
    await key(page, "a");
    await answer(page, { Entries: "the hall" });
    await page.getByRole("alert").getByText("is no network").waitFor();
    await checkAccessibility(page);
    const addition = "list offices 10.0.0.0/8 --for 1d --reason 'head office' --author ann";
    await answer(
      page,
      { Entries: "10.0.0.0/8", "For how long": { option: "a d" }, Reason: "head office" },
      addition,
    );
    await heading(page, "offices has 1 entry.");
    await checkTree(page, "lists", steady);
    const [{ until: end, at, author }] = await entriesOf("offices");
    assert.deepEqual([Math.round((Date.parse(end) - Date.parse(at)) / 86_400_000), author], [1, "ann"]);

    await press(page, linkOf(page, "sanctioned_payees"));
    await heading(page, "sanctioned_payees is empty.");
    await key(page, "u");
    const payees = Array.from({ length: 450 }, (_, number) => `payee-${1000 + number},ignored\r\n`);
    await answer(page, {
      File: csv(`\ufeff${payees.join("")}\n"the ""Sun"", Ltd"`),
      Reason: "sanctions of March",
    });
    await told(page, "451 entries put on sanctioned_payees.");
    const uploaded = (await entriesOf("sanctioned_payees")).map(({ entry }) => entry);
    assert.deepEqual([uploaded[0], uploaded.at(-1)], ["payee-1000", 'the "Sun", Ltd']);
    await heading(page, "sanctioned_payees has more than 50 entries.");
    await page.keyboard.press("n");
    await heading(page, "sanctioned_payees, after payee-1049");
    assert.equal(await page.getByRole("rowheader").count(), 50);
    await write(page, page.getByLabel("Find an entry"), "payee-1440");
    await page.keyboard.press("Enter");
    await heading(page, "payee-1440 is on sanctioned_payees.");
    await checkLooks(page, "lists");
    await press(page, buttonOf(page, "Remove payee-1440"));
    await answer(page, {}, "list sanctioned_payees payee-1440 --remove");
    await heading(page, "payee-1440 is no entry of sanctioned_payees.");
    await close(["422"]);
  },

  async "chargebacks are uploaded, and each rule is counted against them"() {
    const { page, close } = await open(`${server.base}/console/rules/wallet/figures`);
    await key(page, "u");
    const file = csv('sum;payment\n"1,5;gus-1\n1;gus-2\n2";hal-1\n2;nobody-1\n');
    const shown = "label wallet.spends lines.csv --as chargeback --ids payment";
    await answer(page, { File: file, "Heading of the ids": "payment" }, shown);
    await told(page, "3 events labelled. 1 id is not known: nobody-1.");
    await page.getByRole("row", { name: /^over_limit 3 270,000 2 180,000 .*66\.7%/ }).waitFor();
    await linkOf(page, "hal-1").waitFor();
    await checkAccessibility(page);
    await press(page, linkOf(page, "burst"));
    await page.locator("textarea:focus").waitFor();
    const atCursor = await page.locator("textarea").evaluate((text) => text.value.slice(text.selectionStart));
    assert(atCursor.startsWith('name = "burst"'), atCursor);
    await close();
  },

  async "a rule is changed, checked, tried, deployed under a guard and taken back"() {
    const before = await inForce(server);
    const { page, close } = await open(`${server.base}/console/rules`, named("ann"));
    await press(page, linkOf(page, "wallet"));
    await told(page, `No error. This is ruleset ${before.ruleset.slice(0, 8)}.`);
    await edit(page, "50000 + 10000 * wallet.trust", "40000 + 10000 * wallet.trst");
    await told(page, /did you mean trust/);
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
    await told(page, "spends, the last week: 2 of 30 decisions would have changed.");
    await page
      .getByRole("row", { name: /PASS → BLOCK 2 2 87,500 1 without a label, 1 chargeback/ })
      .waitFor();
    await checkLooks(page, "rules");

    await key(page, "s");
    await answer(page, {}, "shadow wallet --author ann");
    await buttonOf(page, "End the shadow…").waitFor();
    assert.equal((await spend(server, "kim", 1, 41_000)).action, "PASS");
    assert.equal((await server.get("/api/v1/decisions/kim-1")).shadow.action, "BLOCK");

    await key(page, "d");
    const deployment = "deploy wallet --guard 1d --reason 'fraud below 500' --author ann";
    await answer(page, { Why: "fraud below 500", Guard: { option: "for a d" } }, deployment);
    await heading(page, /is in force since .*, by ann/);
    await told(page, "None: these are the files in force.");
    assert.equal((await spend(server, "lea", 1, 41_000)).action, "BLOCK");

    await press(page, linkOf(page, "History"));
    await page.getByRole("group", { name: "Guards" }).getByText("over_limit").waitFor();
    await checkAccessibility(page);
    await press(page, buttonOf(page, /^Go back to it/));
    await answer(page, {}, `rollback wallet --to ${before.ruleset} --author ann`);
    await heading(page, `ruleset ${before.ruleset.slice(0, 8)} is in force`);
    assert.equal((await spend(server, "max", 1, 41_000)).action, "PASS");
    await close();
  },

  async "nobody undoes unseen what somebody else has deployed"() {
    const { page, close } = await open(`${server.base}/console/rules/wallet`, named("ann"));
    await edit(page, "cents >= 1000", "cents >= 2000");
    const { files } = await inForce(server);
    const theirs = { ...files, "spends.toml": files["spends.toml"].replace("heat = 70", "heat = 60") };
    const { ruleset } = await server.post(PACK, { files: theirs, author: "bob" });
    await key(page, "d");
    await answer(page, {});
    await page.getByRole("alert").getByText("Somebody has deployed other rules meanwhile").waitFor();
    await page.reload();
    await told(page, "Your draft began with ruleset");
    await page.getByRole("deletion").getByText("60").waitFor();
    assert(await buttonOf(page, "Deploy…").isDisabled());
    await press(page, buttonOf(page, "Discard…"));
    await answer(page, {});
    await told(page, `No error. This is ruleset ${ruleset.slice(0, 8)}.`);
    assert.equal(await page.locator("textarea").inputValue(), theirs["spends.toml"]);
    await close(["412"]);
  },

  async "under four eyes a second person reads the change and approves it"() {
    const { page, close } = await open(`${careful.base}/console/rules/wallet`, named("ann"));
    await edit(page, "50000", "40000");
    await key(page, "d");
    await answer(page, { Why: "fraud below 500", Guard: { option: "for a d" } });
    await told(page, "ann asks for approval");
    assert.equal((await spend(careful, "kim", 1, 41_000)).action, "PASS");

    // The second person has nothing of the draft.
    await page.evaluate(() => sessionStorage.clear());
    await page.goto(`${careful.base}/console/rules`);
    await heading(page, /a change of wallet waits for approval/);
    await checkAccessibility(page);
    await press(page, linkOf(page, "waits for approval"));
    await page.getByRole("insertion").getByText("40000").waitFor();
    await key(page, "b");
    await told(page, "3 of 4 decisions would have changed");
    await checkAccessibility(page);
    await key(page, "a");
    await answer(page, { "Your name": "bob" }, "deploy wallet --guard 1d --author bob");
    await heading(page, /is in force\.$/);
    assert.equal((await spend(careful, "lea", 1, 41_000)).action, "BLOCK");
    await close();
  },

  async "a back-test tells how far it is, and that it was cut off"() {
    // Interception answers all at once, so the lines come from within the page.
    const dripping = () => {
      const { fetch: real } = globalThis;
      const body = () => new ReadableStream({ start: (lines) => (globalThis.lines = lines) });
      globalThis.fetch = (to, options) =>
        to.endsWith("/backtest") ? new Response(body()) : real(to, options);
    };
    const prepare = (page) => page.addInitScript(dripping);
    const { page, close } = await open(`${server.base}/console/rules/wallet`, { prepare });
    await key(page, "b");
    await buttonOf(page, "Stop").waitFor();
    for (const piece of ['\n{"progress": "judging", "do', 'ne": 250000, "of": 1000000}\n']) {
      await page.evaluate((text) => globalThis.lines.enqueue(new TextEncoder().encode(text)), piece);
    }
    await told(page, "judging: 250,000 of 1,000,000");
    await page.evaluate(() => globalThis.lines.close());
    await page.getByRole("alert").getByText("This node does not answer").waitFor();
    await close();
  },

  async "who is logged in is not asked for a name"() {
    const json = {
      user: "uma",
      roles: ["reviewer"],
      permissions: ["REVIEW", "DECISIONS"],
      login_required: true,
    };
    const { page, close } = await open(
      `${server.base}/console/review?show=free`,
      support.answering("**/api/v1/session", (route) => route.fulfill({ json })),
    );
    await key(page, "t");
    await buttonOf(page, "Genuine").waitFor();
    assert((await reviews("claimed")).some(({ reviewer }) => reviewer === "uma"));
    await key(page, "s");
    await until(async () => (await reviews("claimed")).every(({ reviewer }) => reviewer !== "uma"));
    await page.goto(`${server.base}/console/rules`);
    await told(page, "You have no permission");
    await close();
  },

  async "each page says when it is empty, waits, or gets no answer"() {
    const nothing = { json: { queues: [], ledgers: [], lists: [], packs: [], policies: [] } };
    const empty = {
      Review: "No policy has a review queue.",
      Rules: "No rules are in force yet.",
      Lists: "No rule asks a list yet.",
    };
    const states = [
      [(route) => route.fulfill(nothing)],
      [() => {}, "Asking the server"],
      [(route) => route.fulfill(BUSY), "The server is busy"],
      [(route) => route.fulfill(FORBIDDEN), "You have no permission"],
      [(route) => route.abort(), "This node does not answer"],
    ];
    let [[answering]] = states;
    const prepare = (page) => page.route(/\/api\/v1\/(casework|packs)/, (route) => answering(route));
    const { page, close } = await open(`${server.base}/console/lists`, { prepare });
    for (const [answer, text] of states) {
      answering = answer;
      for (const name of Object.keys(empty)) {
        await page.locator("header").getByRole("link", { name, exact: true }).dispatchEvent("click");
        await told(page, text ?? empty[name]);
      }
    }
    await close(["503", "403", "ERR_FAILED"]);
  },

  async "a queue without end is shown a hundred at a time"() {
    const [model] = await reviews("open");
    const hundred = (route) => {
      const { state, after } = Object.fromEntries(new URL(route.request().url()).searchParams);
      const start = after ? Date.parse(after) : Date.parse(model.at);
      const one = (_, place) => ({
        ...model,
        id: `${start + place}`,
        at: new Date(start + place + 1).toISOString(),
      });
      return route.fulfill({ json: { reviews: state === "open" ? Array.from({ length: 100 }, one) : [] } });
    };
    const { page, close } = await open(
      `${server.base}/console/review`,
      support.answering(`**${REVIEWS}?*`, hundred),
    );
    await heading(page, /^At least 100 reviews wait, the oldest/);
    await linkOf(page, "The next 100").click();
    await heading(page, "At least 100 reviews wait.");
    assert.equal(Date.parse(new URL(page.url()).searchParams.get("after")), Date.parse(model.at) + 100);
    assert.equal(await page.locator(".waiting li").count(), 100);
    await close();
  },
};

run(checks, prepare);
