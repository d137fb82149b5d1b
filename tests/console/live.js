// The live page and that of one decision, with the made-up payments of server.js: their times and numbers
// are known, so whole pages can be compared. support.js says how to run it.
"use strict";

const assert = require("node:assert/strict");
const payments = require("./payments");
const { serve } = require("./server");
const support = require("./support");

const { BUSY, answering, checkAccessibility, checkLooks, checkTree, heading, heading2, picture } = support;
const ID = "tx1007";
const BYTES_MAX = 100_000;
const HEAP_BYTES_MAX = 50 << 20;
const HOUR_S = 3600;
const HOUR_ANSWERS = 300;

/** What the made-up server takes for the present. */
let now = payments.START_MS + 1000;
let server;

const open = (address, options) => support.open(server.base + address, { now, ...options });

const DECISIONS = /\/api\/v1\/decisions/;

const tasks = {
  async "the first load is small"() {
    let bytes = 0;
    const prepare = async (page) => {
      const session = await page.context().newCDPSession(page);
      await session.send("Network.enable");
      session.on("Network.loadingFinished", ({ encodedDataLength }) => (bytes += encodedDataLength));
    };
    const { page, close } = await open("/", { prepare });
    await page.getByRole("table").first().waitFor();
    assert.equal(new URL(page.url()).pathname, "/console/");
    assert(bytes > 10_000 && bytes < BYTES_MAX, `${bytes} bytes`);
    await close();
  },

  async "somebody finds out why a payment was refused, by its id"() {
    const { page, close } = await open("/");
    await heading(page);
    await page.keyboard.press("/");
    await page.keyboard.type(ID);
    await page.keyboard.press("Enter");
    await heading(page, /^Refused: \w/);
    assert.equal(new URL(page.url()).pathname, `/console/why/${ID}`);
    await page.getByRole("heading", { name: "The rules that hit" }).waitFor();
    await page.getByRole("heading", { name: "Checked, and not the reason" }).waitFor();
    await close();
  },

  async "somebody goes through the refused ones with the keyboard"() {
    const { page, close } = await open("/console/");
    await page.locator("[data-row]").nth(1).waitFor();
    await page.keyboard.press("j");
    await page.keyboard.press("j");
    const id = await page.evaluate(() => document.activeElement.textContent);
    await page.keyboard.press("Enter");
    await page.locator(".facts", { hasText: id }).waitFor();
    await page.goBack();
    await page.locator("[data-row]").first().waitFor();
    await close();
  },

  async "a filter is an address, and the way back leads to the one before"() {
    const { page, close } = await open("/console/");
    const shown = page.getByRole("combobox", { name: "Decision", exact: true });
    await shown.focus();
    await page.keyboard.type("All");
    await heading2(page, "All decisions, newest first");
    assert.equal(new URL(page.url()).searchParams.get("show"), "all");
    assert(
      await shown.evaluate((select) => select === document.activeElement),
      "the keyboard is still there",
    );
    await page.goBack();
    await heading2(page, "Refused, newest first");
    assert.equal(await shown.inputValue(), "refused");
    await close();
  },

  async "keys are listed, and pause the page"() {
    const { page, close } = await open("/console/");
    await page.getByRole("button", { name: "Pause" }).waitFor();
    await page.keyboard.press("?");
    const keys = page.getByRole("dialog", { name: "Keys" });
    await keys.waitFor();
    await checkAccessibility(page);
    // The second key comes before the browser has drawn anything.
    await Promise.all([page.keyboard.press("Escape"), page.keyboard.press("p")]);
    await keys.waitFor({ state: "hidden" });
    await page.getByRole("button", { name: "Go on" }).waitFor();
    await page.keyboard.press("p");
    await page.getByRole("button", { name: "Pause" }).waitFor();
    await close();
  },

  async "pages are finished in light and dark, wide and narrow"() {
    for (const [name, address] of Object.entries({ live: "/console/", why: `/console/why/${ID}` })) {
      const { page, close } = await open(address);
      await page.getByRole("table").first().waitFor();
      await checkLooks(page, name);
      await close();
    }
  },
};

/** What needs answers that are known, or a server in trouble. */
const states = {
  async "assistive technology is told all of it"() {
    const live = await open("/console/?show=all&about=ann");
    await live.page.getByRole("link", { name: "tx1001" }).waitFor();
    await checkTree(live.page, "live");
    await live.close();
    const why = await open("/console/why/tx1007");
    await why.page.getByText("still in force").waitFor();
    await checkTree(why.page, "why");
    await why.close();
  },

  async "a busy server is told from a lost one, and what was read stays"() {
    const { page, close } = await open("/console/");
    await page.locator("[data-row]").first().waitFor();
    await page.route(DECISIONS, (route) => route.fulfill(BUSY));
    await page.getByText("The server is busy: too many calls wait.").waitFor();
    await checkAccessibility(page);
    await picture(page, "live-busy");
    await page.unroute(DECISIONS);
    await page.route(DECISIONS, (route) => route.abort("connectionrefused"));
    await page.getByText("This node does not answer.").waitFor();
    await page.locator("[data-row]").first().waitFor();
    await checkAccessibility(page);
    await picture(page, "live-lost");
    await page.unroute(DECISIONS);
    await page.getByRole("status").waitFor({ state: "detached" });
    await close(["503", "ERR_CONNECTION_REFUSED"]);
  },

  async "a slow server is waited for"() {
    for (const address of ["/console/", "/console/why/tx1001"]) {
      let answer = () => {};
      const isAnswered = new Promise((resolve) => (answer = resolve));
      const slow = answering(DECISIONS, (route) => isAnswered.then(() => route.continue()));
      const { page, close } = await open(address, slow);
      await page.getByText("Asking the server").waitFor();
      await checkAccessibility(page);
      answer();
      await page.getByRole("table").first().waitFor();
      await close();
    }
  },

  async "a server without decisions says what to do"() {
    const nothing = {
      as_of: "2026-12-22T02:42:51.123Z",
      cursor: "0",
      decisions: [],
      decisions_total: 0,
      latency_ms: { p50: 0, p99: 0 },
      policies: [],
    };
    const { page, close } = await open(
      "/console/?show=all",
      answering(DECISIONS, (route) => route.fulfill({ json: nothing })),
    );
    await heading(page, "Nobody has asked for a decision since this node started.");
    await checkAccessibility(page);
    await picture(page, "live-empty");
    await close();
  },

  async "decisions that are kept are listed though none was counted since a deployment"() {
    const uncounted = async (route) => {
      const totals = await (await route.fetch()).json();
      await route.fulfill({ json: { ...totals, decisions_total: 0 } });
    };
    const { page, close } = await open("/console/", answering(/decisions\/summary/, uncounted));
    await heading(page, "Nobody has asked for a decision since the last start or deployment.");
    await page.locator("[data-row]").first().waitFor();
    await page.unrouteAll({ behavior: "ignoreErrors" });
    await close();
  },

  async "what lost, what was suppressed and who else has the id is said beside the decision"() {
    const remark = "amount says REJECT, but regular has precedence.";
    const { page, close } = await open("/console/");
    await page.route("**/api/v1/decisions/tx1007", async (route) => {
      const decision = await (await route.fetch()).json();
      const other = { ...decision, at: "2026-12-21T00:00:00Z", about: { user: "KEY", card: null } };
      const more = { remarks: [remark], grounds: ["Sanctioned"], muted: ["emulator"], score: -1 };
      const json = JSON.stringify({ ...decision, ...more, same_id: [other, decision] });
      await route.fulfill({ body: json.replace('"KEY"', "9007199254740993") });
    });
    await page.goto(`${server.base}/console/why/tx1007`);
    await heading(page, "Refused: Sanctioned.");
    await page.getByText(remark).waitFor();
    await page.getByText("Suppressed or demoted, and so not counted: emulator.").waitFor();
    await page.getByText("without a score").waitFor();
    const links = page.getByRole("region", { name: "2 decisions have this id" }).getByRole("link");
    assert.deepEqual(await links.evaluateAll((all) => all.map((link) => link.getAttribute("href"))), [
      "/console/why/tx1007?number=1",
      "/console/about/user/9007199254740993",
      "/console/about/user/bob",
    ]);
    await checkAccessibility(page);
    await close();
  },

  async "what is not there is said, with where to look"() {
    const { page, close } = await open("/console/why/tx0");
    await heading(page, "No decision is known by tx0.");
    await page.goto(`${server.base}/console/find?for=nobody`);
    await heading(page, "Nothing is known by nobody.");
    await page.goto(`${server.base}/console/find?for=emulator`);
    await page.waitForURL(/show=all&rule=emulator/);
    await close(["404"]);
  },

  async "totals make rates, and rules have windows"() {
    const { page, close } = await open("/console/");
    const found = await page.evaluate(async () => {
      const { Readings } = await import("/console/readings.js");
      const { windowStart } = await import("/console/windows.js");
      const readings = new Readings();
      const add = (seconds, ruleset, decisions, hits) =>
        readings.add({
          as_of: new Date(seconds * 1000).toISOString(),
          decisions_total: decisions,
          policies: [
            {
              policy: "p",
              ruleset,
              decisions_total: decisions,
              outcomes: { accept: decisions - hits, reject: hits },
              rules: [{ name: "r", hits_total: hits }],
            },
          ],
        });
      add(100, "old", 10_000, 100);
      add(110, "old", 11_000, 140);
      const { decisions, refused } = readings.rate();
      const [rule] = readings.rules();
      add(120, "new", 50, 0);
      const at = Date.parse("2026-12-22T02:42:50Z");
      const start = (expression) => {
        const from = windowStart(expression, "user", at);
        return from && new Date(from).toISOString();
      };
      return {
        decisions,
        refused,
        rule,
        deployed: readings.deployments(),
        newRate: readings.rates().at(-1).decisions,
        starts: [
          'user.payments.within("90m").size() > 5',
          'user.payments.this("hour").size() > 5 && user.payments.this("day").size() > 9',
          'device.payments.within("1h").size() > 5',
          "amount > 5",
        ].map(start),
      };
    });
    assert.deepEqual(found, {
      decisions: 100,
      refused: 4,
      rule: { policy: "p", name: "r", hits: 40, usual: 10, deviation: "more" },
      deployed: [{ at: 120_000, policy: "p", ruleset: "new" }],
      newRate: 5,
      starts: ["2026-12-22T01:12:50.000Z", "2026-12-22T00:00:00.000Z", null, null],
    });
    await close();
  },

  async "an hour open costs little memory"() {
    // An hour of the server's passes in so many answers, and the page does not wait between them.
    const hurry = () => {
      const { setTimeout } = globalThis;
      globalThis.setTimeout = (work, ms) => setTimeout(work, ms / 1000);
    };
    const { page, close } = await open("/console/", { prepare: (page) => page.addInitScript(hurry) });
    const session = await page.context().newCDPSession(page);
    const heapAfter = async (answers) => {
      for (let answer = 0; answer < answers; answer += 1) {
        await page.waitForResponse(/summary/);
        now += (HOUR_S * 1000) / (2 * answers);
      }
      // What the first collection finds unused may hold something that only the second one frees.
      await session.send("HeapProfiler.collectGarbage");
      await session.send("HeapProfiler.collectGarbage");
      return (await session.send("Runtime.getHeapUsage")).usedSize;
    };
    const [first, second] = [await heapAfter(HOUR_ANSWERS / 2), await heapAfter(HOUR_ANSWERS / 2)];
    const perAnswer = Math.max(second - first, 0) / (HOUR_ANSWERS / 2);
    await picture(page, "live-hour");
    assert(
      second + perAnswer * HOUR_S < HEAP_BYTES_MAX,
      `${second} bytes, and ${perAnswer} more with each answer`,
    );
    await close();
  },
};

support.run({ ...tasks, ...states }, async () => {
  server = await serve(0, () => now);
  server.base = `http://127.0.0.1:${server.address().port}`;
  support.atEnd(() => server.close());
});
