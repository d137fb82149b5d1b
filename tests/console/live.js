// Tests the live and decision pages against the mock server in server.js. Its data is deterministic, so whole
// pages can be compared with snapshots. See support.js for usage.
"use strict";

const assert = require("node:assert/strict");
const payments = require("./payments");
const { serve } = require("./server");
const support = require("./support");

const {
  BUSY,
  intercepting,
  checkAccessibility,
  checkAppearance,
  checkTree,
  heading,
  heading2,
  saveScreenshot,
} = support;
const ID = "tx1007";
const BYTES_MAX = 100_000;
const HEAP_BYTES_MAX = 50 << 20;
const HOUR_S = 3600;
const POLLS_PER_HOUR = 300;

/** The mock server's current time. */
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

  async "search by ID explains a declined payment"() {
    const { page, close } = await open("/");
    await heading(page);
    await page.keyboard.press("/");
    await page.keyboard.type(ID);
    await page.keyboard.press("Enter");
    await heading(page, /^Declined: \w/);
    assert.equal(new URL(page.url()).pathname, `/console/why/${ID}`);
    await page.getByRole("heading", { name: "Matched rules" }).waitFor();
    await page.getByRole("heading", { name: "Passed checks" }).waitFor();
    await close();
  },

  async "declined decisions can be browsed by keyboard"() {
    const { page, close } = await open("/console/");
    await page.locator("[data-row]").nth(1).waitFor();
    await page.keyboard.press("j");
    await page.keyboard.press("j");
    const id = await page.evaluate(() => document.activeElement.textContent);
    await page.keyboard.press("Enter");
    await page.locator(".metadata", { hasText: id }).waitFor();
    await page.goBack();
    await page.locator("[data-row]").first().waitFor();
    await close();
  },

  async "filters update the URL and support the back button"() {
    const { page, close } = await open("/console/");
    const filter = page.getByRole("combobox", { name: "Decision", exact: true });
    await filter.focus();
    await page.keyboard.type("All");
    await heading2(page, "All decisions, newest first");
    assert.equal(new URL(page.url()).searchParams.get("show"), "all");
    assert(await filter.evaluate((select) => select === document.activeElement), "the filter keeps focus");
    await page.goBack();
    await heading2(page, "Declined, newest first");
    assert.equal(await filter.inputValue(), "refused");
    await close();
  },

  async "shortcuts open the help dialog and pause updates"() {
    const { page, close } = await open("/console/");
    await page.getByRole("button", { name: "Pause" }).waitFor();
    await page.keyboard.press("?");
    const keys = page.getByRole("dialog", { name: "Keyboard shortcuts" });
    await keys.waitFor();
    await checkAccessibility(page);
    // Send the second key before the browser renders the next frame.
    await Promise.all([page.keyboard.press("Escape"), page.keyboard.press("p")]);
    await keys.waitFor({ state: "hidden" });
    await page.getByRole("button", { name: "Resume" }).waitFor();
    await page.keyboard.press("p");
    await page.getByRole("button", { name: "Pause" }).waitFor();
    await close();
  },

  async "pages render in light, dark and phone layouts"() {
    for (const [name, address] of Object.entries({ live: "/console/", why: `/console/why/${ID}` })) {
      const { page, close } = await open(address);
      await page.getByRole("table").first().waitFor();
      await checkAppearance(page, name);
      await close();
    }
  },
};

/** Tests that need fixed responses or simulated server failures. */
const states = {
  async "accessibility trees match their snapshots"() {
    const live = await open("/console/?show=all&about=ann");
    await live.page.getByRole("link", { name: "tx1001" }).waitFor();
    await checkTree(live.page, "live");
    await live.close();
    const why = await open("/console/why/tx1007");
    await why.page.getByText("(active)").waitFor();
    await checkTree(why.page, "why");
    await why.close();
  },

  async "busy and unreachable servers show distinct errors and keep loaded data"() {
    const { page, close } = await open("/console/");
    await page.locator("[data-row]").first().waitFor();
    await page.route(DECISIONS, (route) => route.fulfill(BUSY));
    await page.getByText("Server busy: too many pending calls.").waitFor();
    await checkAccessibility(page);
    await saveScreenshot(page, "live-busy");
    await page.unroute(DECISIONS);
    await page.route(DECISIONS, (route) => route.abort("connectionrefused"));
    await page.getByText("Cannot reach this node.").waitFor();
    await page.locator("[data-row]").first().waitFor();
    await checkAccessibility(page);
    await saveScreenshot(page, "live-lost");
    await page.unroute(DECISIONS);
    await page.getByRole("status").waitFor({ state: "detached" });
    await close(["503", "ERR_CONNECTION_REFUSED"]);
  },

  async "a slow server shows the loading indicator"() {
    for (const address of ["/console/", "/console/why/tx1001"]) {
      let release = () => {};
      const released = new Promise((resolve) => (release = resolve));
      const slow = intercepting(DECISIONS, (route) => released.then(() => route.continue()));
      const { page, close } = await open(address, slow);
      await page.getByText("Loading…").waitFor();
      await checkAccessibility(page);
      release();
      await page.getByRole("table").first().waitFor();
      await close();
    }
  },

  async "a server without decisions shows the empty state"() {
    const empty = {
      as_of: "2026-12-22T02:42:51.123Z",
      cursor: "0",
      decisions: [],
      decisions_total: 0,
      latency_ms: { p50: 0, p99: 0 },
      policies: [],
    };
    const { page, close } = await open(
      "/console/?show=all",
      intercepting(DECISIONS, (route) => route.fulfill({ json: empty })),
    );
    await heading(page, "No decisions since this node started");
    await checkAccessibility(page);
    await saveScreenshot(page, "live-empty");
    await close();
  },

  async "stored decisions are listed after the counters reset"() {
    const uncounted = async (route) => {
      const totals = await (await route.fetch()).json();
      await route.fulfill({ json: { ...totals, decisions_total: 0 } });
    };
    const { page, close } = await open("/console/", intercepting(/decisions\/summary/, uncounted));
    await heading(page, "No decisions since the last restart or deployment");
    await page.locator("[data-row]").first().waitFor();
    await page.unrouteAll({ behavior: "ignoreErrors" });
    await close();
  },

  async "the decision page shows overridden rules, ignored rules and shared IDs"() {
    const remark = "amount has action REJECT, but regular takes precedence.";
    const { page, close } = await open("/console/");
    await page.route("**/api/v1/decisions/tx1007", async (route) => {
      const decision = await (await route.fetch()).json();
      const other = { ...decision, at: "2026-12-21T00:00:00Z", about: { user: "KEY", card: null } };
      const more = { remarks: [remark], grounds: ["Sanctioned"], muted: ["emulator"], score: -1 };
      const json = JSON.stringify({ ...decision, ...more, same_id: [other, decision] });
      await route.fulfill({ body: json.replace('"KEY"', "9007199254740993") });
    });
    await page.goto(`${server.base}/console/why/tx1007`);
    await heading(page, "Declined: Sanctioned.");
    await page.getByText(remark).waitFor();
    await page.getByText("Ignored (suppressed or demoted): emulator.").waitFor();
    await page.getByText("no score").waitFor();
    const links = page.getByRole("region", { name: "2 decisions share this ID" }).getByRole("link");
    assert.deepEqual(await links.evaluateAll((all) => all.map((link) => link.getAttribute("href"))), [
      "/console/why/tx1007?number=1",
      "/console/about/user/9007199254740993",
      "/console/about/user/bob",
    ]);
    await checkAccessibility(page);
    await close();
  },

  async "unknown IDs are reported and rule names redirect"() {
    const { page, close } = await open("/console/why/tx0");
    await heading(page, "Decision tx0 not found");
    await page.goto(`${server.base}/console/find?for=nobody`);
    await heading(page, "No results for nobody");
    await page.goto(`${server.base}/console/find?for=emulator`);
    await page.waitForURL(/show=all&rule=emulator/);
    await close(["404"]);
  },

  async "rates and rule windows are computed correctly"() {
    const { page, close } = await open("/console/");
    const found = await page.evaluate(async () => {
      const { Samples } = await import("/console/samples.js");
      const { windowStart } = await import("/console/windows.js");
      const samples = new Samples();
      const add = (seconds, ruleset, decisions, hits) =>
        samples.add({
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
      const { decisions, declined } = samples.rate();
      const [rule] = samples.rules();
      add(120, "new", 50, 0);
      const at = Date.parse("2026-12-22T02:42:50Z");
      const start = (expression) => {
        const from = windowStart(expression, "user", at);
        return from && new Date(from).toISOString();
      };
      return {
        decisions,
        declined,
        rule,
        deployed: samples.deployments(),
        newRate: samples.rates().at(-1).decisions,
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
      declined: 4,
      rule: { policy: "p", name: "r", hits: 40, baseline: 10, deviation: "more" },
      deployed: [{ at: 120_000, policy: "p", ruleset: "new" }],
      newRate: 5,
      starts: ["2026-12-22T01:12:50.000Z", "2026-12-22T00:00:00.000Z", null, null],
    });
    await close();
  },

  async "memory stays bounded over an hour"() {
    // Speed up the page's timers, so that `POLLS_PER_HOUR` polls quickly cover an hour of server time.
    const speedUpTimers = () => {
      const { setTimeout } = globalThis;
      globalThis.setTimeout = (work, ms) => setTimeout(work, ms / 1000);
    };
    const { page, close } = await open("/console/", { prepare: (page) => page.addInitScript(speedUpTimers) });
    const session = await page.context().newCDPSession(page);
    const heapAfter = async (responses) => {
      for (let response = 0; response < responses; response += 1) {
        await page.waitForResponse(/summary/);
        now += (HOUR_S * 1000) / (2 * responses);
      }
      // Some objects are only freed by a second collection.
      await session.send("HeapProfiler.collectGarbage");
      await session.send("HeapProfiler.collectGarbage");
      return (await session.send("Runtime.getHeapUsage")).usedSize;
    };
    const [first, second] = [await heapAfter(POLLS_PER_HOUR / 2), await heapAfter(POLLS_PER_HOUR / 2)];
    const perPoll = Math.max(second - first, 0) / (POLLS_PER_HOUR / 2);
    await saveScreenshot(page, "live-hour");
    assert(
      second + perPoll * HOUR_S < HEAP_BYTES_MAX,
      `heap is ${second} bytes and grows by ${perPoll} per poll`,
    );
    await close();
  },
};

support.run({ ...tasks, ...states }, async () => {
  server = await serve(0, () => now);
  server.base = `http://127.0.0.1:${server.address().port}`;
  support.atEnd(() => server.close());
});
