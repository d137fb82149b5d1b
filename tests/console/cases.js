// Tests the Cases page against real servers. Changes made in the console are verified through the API. See
// support.js for usage.
"use strict";

const assert = require("node:assert/strict");
const { once } = require("node:events");
const fs = require("node:fs");
const http = require("node:http");
const path = require("node:path");
const { json } = require("node:stream/consumers");
const support = require("./support");

const { BUSY, checkAccessibility, choose, open, press, tollgate, until, write } = support;

const REVIEWS = "/api/v1/packs/wallet/policies/spends/reviews";
const START = Date.now() - 60_000;

/** The amounts held for review, oldest first. Each is its wallet's fourth spend within a minute. */
const HELD = { ada: 12_400, ben: 9900, cem: 48_100, dora: 2150, emil: 31_000, finn: 760 };

let server;

function spend(wallet, number, cents, more) {
  const event = { wallet_id: wallet, spend_id: `${wallet}-${number}`, cents, payee_id: `shop-${number}` };
  // Explicit timestamps keep the events within one minute, even on a slow machine.
  const at = new Date(START + 5000 * number).toISOString();
  return server.post("/api/v1/wallet/spends", { ...event, device_id: `phone-of-${wallet}`, at, ...more });
}

async function hold(wallet, cents, more) {
  for (const number of [1, 2, 3]) await spend(wallet, number, 450);
  await spend(wallet, 4, cents, more);
}

async function prepare() {
  server = await tollgate();
  const directory = path.join(__dirname, "../../procedures/packs/wallet");
  const read = (name) =>
    fs
      .readFileSync(path.join(directory, name), "utf8")
      .replace("a_day = 200", 'a_day = 200\nwithin = "4h"')
      .replace('time_mode = "arrival"', 'time_mode = "replay"');
  const names = fs.readdirSync(directory).filter((name) => !/^\.|\.test\./.test(name));
  await server.post("/api/v1/packs/wallet", { files: Object.fromEntries(names.map((it) => [it, read(it)])) });
  for (const [wallet, cents] of Object.entries(HELD)) await hold(wallet, cents);
}

const buttonOf = (page, name) => page.getByRole("button", { name, exact: true });
const linkOf = (page, name) => page.getByRole("link", { name, exact: typeof name === "string" });
const regionOf = (page, name) => page.getByRole("region", { name, exact: true });
const waitForText = (page, text) => page.locator("main").getByText(text).first().waitFor();
const isOpen = (page, name) =>
  buttonOf(page.locator(".cases-summary", { hasText: name }), "Genuine").waitFor();
const reviews = async (state) => (await server.get(`${REVIEWS}?state=${state}`)).reviews;
const closed = (event) =>
  until(async () => (await reviews("closed")).find((it) => it.decision.event === event));
const endUndo = (page) => buttonOf(page, "Undo").evaluate(() => globalThis.endUndo());

/** Runs in the page. Presets the author, and holds the undo period open until the test calls `endUndo`. */
function setUp(author) {
  if (author) localStorage.setItem("tollgate.author", author);
  const { setTimeout: wait } = globalThis;
  globalThis.setTimeout = (then, ms) => (ms === 10_000 ? void (globalThis.endUndo = then) : wait(then, ms));
}

const openAs = (author, address, { base = server.base, ...options } = {}) =>
  open(`${base}/console/${address}`, { prepare: (page) => page.addInitScript(setUp, author), ...options });

/** Waits for the button with this shortcut to be enabled, then presses the key. */
async function key(page, name) {
  await page.locator(`[aria-keyshortcuts="${name}"]:enabled`).waitFor();
  await page.keyboard.press(name);
}

async function submitDialog(page, label, text) {
  await write(page, page.getByRole("dialog").getByLabel(label), text);
  await page.keyboard.press("Enter");
  await page.getByRole("dialog").waitFor({ state: "hidden" });
}

/** Starts a server with 10,000 cases. Each amount up to $100.00 occurs once, and the largest is c2857's. */
async function longQueue() {
  const node = await tollgate();
  const files = {
    "schema.sql": `CREATE TABLE orders
        (buyer VARCHAR(8) NOT NULL, at TIMESTAMP NOT NULL, cents BIGINT NOT NULL);
      PARTITION TABLE orders ON COLUMN buyer; CREATE INDEX orders_of_buyer ON orders (buyer, at);`,
    "orders.toml": `policy = "orders"
      procedure = "Order"
      event = { table = "orders", time = "at", money = "cents", currency = "USD" }
      entities = { customer = "buyer" }
      http = { path = "/api/v1/orders" }
      otherwise = { action = "ACCEPT" }
      review = { a_day = 10 }
      rule = [{ name = "held", when = "cents > 0", action = "REVIEW" }]`,
  };
  await node.post("/api/v1/packs/shop", { files });
  const options = { method: "POST", headers: { "Content-Type": "application/json" } };
  const send = async (_, first) => {
    for (let number = first; number < 10_000; number += 100) {
      const body = JSON.stringify({ buyer: `c${number}`, cents: ((number * 7) % 10_000) + 1 });
      const [response] = await once(
        http.request(`${node.base}/api/v1/orders`, options).end(body),
        "response",
      );
      assert.equal((await json(response)).action, "REVIEW");
    }
  };
  await Promise.all(Array.from({ length: 100 }, send));
  return node;
}

const checks = {
  async "an analyst works through the queue with shortcuts"() {
    await server.post(REVIEWS, { id: "ben-4", state: "claimed", reviewer: "eve" });
    const { page, close } = await openAs(null, "cases?sort=due");
    const reviewers = async () => (await reviews("claimed")).map(({ reviewer }) => reviewer);
    await waitForText(page, /^6 open cases, oldest waiting/);
    await linkOf(page, /^ben eve/).waitFor();
    assert.deepEqual(await reviewers(), ["eve"], "viewing the queue claims nothing");
    const [first] = await reviews("open");
    assert.deepEqual([Date.parse(first.due) - Date.parse(first.at), first.money], [4 * 3_600_000, 12_400]);
    await key(page, "t");
    await submitDialog(page, "Your name", "ann");
    await isOpen(page, "ada");
    assert.deepEqual(await reviewers(), ["ann", "eve"]);
    await linkOf(page, /^ada yours/).waitFor();
    await waitForText(page, /tags:\s*\w/);
    await regionOf(page, "Decision ada-4").getByText("burst").first().waitFor();
    await page.getByText("Loading…").first().waitFor({ state: "detached" });
    // The sections below the reviews load independently, and are tested separately.
    await support.checkTree(page, "cases", (tree) =>
      tree
        .split('\n  - region "Later')[0]
        .replaceAll(/(\d+ \w{3,4}(?: \d{4})?, )?\d\d:\d\d:\d\d/g, "TIME")
        .replaceAll(/\b[\da-f]{32}\b/g, "ID")
        .replaceAll(/(waiting|due in) [\d.]+ \w+/g, "$1 DURATION"),
    );

    await page.keyboard.down("f");
    await isOpen(page, "cem");
    // A second keydown without a keyup is an auto-repeat, which must not close the next case.
    await page.keyboard.press("f");
    await support.checkAppearance(page, "cases");
    await key(page, "u");
    await isOpen(page, "ada");
    assert.deepEqual(await reviews("closed"), [], "an undone verdict is never sent");

    await key(page, "n");
    await submitDialog(page, "Note", "called her");
    await key(page, "g");
    await key(page, "1");
    await isOpen(page, "cem");
    await endUndo(page);
    const { verdict, note, reviewer } = await closed("ada-4");
    assert.deepEqual([verdict, note, reviewer], ["genuine", "Customer confirmed it: called her", "ann"]);

    await key(page, "s");
    await isOpen(page, "dora");
    await key(page, "b");
    const dialog = page.getByRole("dialog");
    await choose(page, dialog.getByLabel("Add"), "phone");
    await choose(page, dialog.getByLabel("Duration"), "1 week");
    await dialog.getByText("tollgate rules edit-list crowded_devices phone-of-dora --for 7d").waitFor();
    await press(page, buttonOf(dialog, "Mark as fraud and block"));
    await isOpen(page, "emil");

    await press(page, linkOf(page, /^ben/));
    await waitForText(page, "This case is assigned to eve.");
    assert.equal(await buttonOf(page, "Fraud").count(), 0);
    const free = (await reviews("open")).map(({ decision }) => decision.event);
    assert.deepEqual(free, ["cem-4", "emil-4", "finn-4"], "skipped and abandoned cases are released");
    await press(page, buttonOf(page, "Take over"));
    await isOpen(page, "ben");
    await press(page, buttonOf(page, "Assign…"));
    await submitDialog(page, "User name", "max");
    await waitForText(page, "ann assigned it to max");

    // Leaving the queue sends the waiting verdict.
    await linkOf(page, "Appeals").click();
    assert.equal((await closed("dora-4")).verdict, "fraud");
    const blocked = async () => (await server.get("/api/v1/lists/crowded_devices")).entries;
    await until(async () => (await blocked()).some(({ entry }) => entry === "phone-of-dora"));
    await press(page, linkOf(page, "Results"));
    await page.getByRole("row", { name: "burst 2 1 1 (50%) 1 – – –" }).waitFor();
    await checkAccessibility(page);
    await press(page, linkOf(page, "Closed"));
    await linkOf(page, /^ada genuine/).click();
    await waitForText(page, "Customer confirmed it: called her");
    await close();
  },

  async "a failed verdict is reported and its case stays open"() {
    const { page, close } = await openAs("ann", "cases", { now: Date.now() + 5 * 3_600_000 });
    await waitForText(page, /^4 open cases, oldest waiting 5 hours/);
    assert.equal(await linkOf(page, /overdue$/).count(), 4);
    await page.route("**/cases/verdicts", (route) => route.fulfill(BUSY));
    await key(page, "t");
    await key(page, "f");
    await isOpen(page, "emil");
    await page.evaluate(() => dispatchEvent(new Event("pagehide")));
    await waitForText(page, "Could not save the verdict for cem");
    await linkOf(page, /^cem yours/).waitFor();
    await close(["503"]);
  },

  async "a case has related events and comments, and a late review gets no verdict"() {
    await hold("gus", 500);
    await spend("gus", 5, 600);
    await spend("hal", 1, 700, { device_id: "phone-of-gus" });
    const { page, close } = await openAs("ann", "cases?decision=gus-4");
    await regionOf(page, "Later events")
      .getByRole("row", { name: /REVIEW.*6\.?00/i })
      .waitFor();
    await linkOf(regionOf(page, "Linked events"), "hal").waitFor();
    await page.getByLabel("New comment").fill("<b>same phone</b>");
    await buttonOf(page, "Add comment").click();
    await page.locator(".comment", { hasText: "<b>same phone</b>" }).waitFor();

    await spend("gus", 6, 800);
    await page.getByRole("checkbox", { name: "gus-5" }).check();
    await key(page, "g");
    await key(page, "0");
    await endUndo(page);
    await waitForText(page, "1 review arrived after you opened this case");
    await waitForText(page, "ann marked it as genuine (1 of 3 reviews)");
    await key(page, "f");
    await endUndo(page);
    await waitForText(page, "gus stays open, because 1 review arrived later.");
    const detail = await server.get(`/api/v1/cases/${(await closed("gus-4")).case_id}`);
    assert.deepEqual(
      detail.reviews.map(({ verdict }) => verdict),
      ["fraud", "genuine", null],
    );
    await close();
  },

  async "each case explains its own decision when reviews share an ID"() {
    // Event IDs are unique within a partition, so try several customers to reach both partitions.
    for (const name of "abcdef") await hold(`twin-${name}`, 900, { spend_id: "shared" }).catch(() => {});
    const [oldest, other] = (await server.get("/api/v1/cases?decision=shared&sort=age")).cases;
    const { page, close } = await openAs("zoe", "cases?decision=shared");
    for (const { id, customer } of [oldest, other]) {
      if (id === other.id) await linkOf(regionOf(page, "Queue"), new RegExp(`^${customer}`)).click();
      await regionOf(page, "Decision shared").getByText(`phone-of-${customer}`).first().waitFor();
      const claimed = (await reviews("claimed")).filter(({ reviewer }) => reviewer === "zoe");
      assert.deepEqual(
        claimed.map(({ case_id }) => case_id),
        [id],
      );
    }
    await close();
  },

  async "a logged-in user is not asked for a name"() {
    const session = { user: "uma", roles: [], permissions: ["REVIEW", "DECISIONS"], login_required: true };
    const { page, close } = await open(
      `${server.base}/console/cases?show=free&customer=finn`,
      support.intercepting("**/api/v1/session", (route) => route.fulfill({ json: session })),
    );
    await key(page, "t");
    await isOpen(page, "finn");
    assert((await reviews("claimed")).some(({ reviewer }) => reviewer === "uma"));
    await key(page, "s");
    await until(async () => (await reviews("claimed")).every(({ reviewer }) => reviewer !== "uma"));
    await page.goto(`${server.base}/console/rules`);
    await waitForText(page, "Permission denied");
    await close();
  },

  async "the page shows empty, loading and error states"() {
    await support.checkStates(server.base, { "/console/cases": "**/api/v1/cases?*" });
    const empty = { json: { queues: [], ledgers: [], lists: [], policies: [] } };
    const options = support.intercepting("**/api/v1/casework", (route) => route.fulfill(empty));
    const { page, close } = await open(`${server.base}/console/cases`, options);
    await waitForText(page, "No review queues defined");
    await close();
  },

  async "the largest of 10,000 waiting cases comes first, and its verdict reaches a webhook"() {
    const [node, received] = [await longQueue(), []];
    const receiver = http.createServer(async (request, response) => {
      received.push(await json(request));
      response.end();
    });
    await once(receiver.listen(0, "127.0.0.1").unref(), "listening");
    await node.post("/api/v1/webhooks", { name: "app", url: `http://127.0.0.1:${receiver.address().port}/` });
    const { page, close } = await openAs("ann", "cases", { base: node.base });
    const firstRow = (text) => page.locator(".cases-rows li:first-child", { hasText: text }).waitFor();
    await waitForText(page, /^10,000 open cases/);
    await firstRow(/^c2857.*\$100\.00/);
    await key(page, "t");
    await isOpen(page, "c2857");
    const id = new URL(page.url()).pathname.split("/").pop();
    await key(page, "f");
    await isOpen(page, "$99.99");
    await endUndo(page);
    const { type, data } = await until(() => received[0]);
    assert.deepEqual(
      [type, data.case_id, data.verdict, data.reviewer],
      ["review.closed", id, "fraud", "ann"],
    );

    await waitForText(page, "50 of 9,999 cases");
    await linkOf(page, "Next page").click();
    await firstRow("$99.49");
    await page.getByLabel("Select all cases on this page").check();
    await buttonOf(page, "Genuine…").click();
    await submitDialog(page, "Note", "known campaign");
    await endUndo(page);
    await waitForText(page, /^9,949 open cases/);
    await firstRow("$98.99");
    await until(() => new Set(received.map((message) => message.data.case_id)).size === 51);
    assert.equal(await buttonOf(page, "Dismiss").count(), 0, "no verdict is reported as failed");
    await close();
  },
};

support.run(checks, prepare);
