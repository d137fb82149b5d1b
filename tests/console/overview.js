// Tests the Overview page, and the Decisions page against the demo's history. See support.js for usage.
"use strict";

const assert = require("node:assert/strict");
const fs = require("node:fs");
const support = require("./support");

const { checkAccessibility, checkAppearance, checkStates, heading, heading2, intercepting, open } = support;
const HOUR_MS = 3_600_000;
const DAY_MS = 24 * HOUR_MS;
const HEAP_BYTES_MAX = 50 << 20;
const POLLS_PER_HOUR = 360;

let demo;

const region = (page, name) => page.getByRole("region", { name });
const paramsOf = (page) => Object.fromEntries(new URL(page.url()).searchParams);

/** Reads the demo's event table, which is independent of the search index and the totals. */
async function checkouts(condition) {
  const response = await fetch(`${demo.base}/api/v1/sql`, {
    method: "POST",
    headers: { "Content-Type": "application/json", Accept: "text/csv" },
    body: JSON.stringify({ sql: `SELECT checkout_id FROM shop_checkouts WHERE ${condition}` }),
  });
  const text = await response.text();
  assert(response.ok, text);
  return text.trim().split("\r\n").slice(1);
}

const declinesIn = ({ from, to }) => checkouts(`action = 'DECLINE' AND at >= '${from}' AND at < '${to}'`);

const checks = {
  async "the overview is full on first load and shows the attack"() {
    const { page, close } = await open(`${demo.base}/`);
    const spike = page.locator(".notice", { hasText: /Decline spike.*card_testing/ });
    await spike.waitFor();
    await page.getByRole("link", { name: /Total amount \$\d/ }).waitFor();
    await page.getByRole("link", { name: /Open cases [1-9]/ }).waitFor();
    await region(page, "Top rules")
      .getByRole("row", { name: /card_testing.*▲/ })
      .waitFor();
    await region(page, "Missing fields")
      .getByRole("row", { name: /device_id/ })
      .waitFor();
    await region(page, "Latest declines").waitFor();
    const volume = page.getByRole("figure", { name: "Decisions by action" });
    await volume.getByText(/^v\d$/).first().waitFor();
    // The chart has data from a week before the page was opened.
    await volume.getByRole("img").press("Home");
    await page.keyboard.press("ArrowRight");
    await volume.getByText(/^ALLOW[1-9]/).waitFor();
    await checkAppearance(page, "overview");

    const text = await spike.textContent();
    await spike.getByRole("link", { name: "Investigate" }).click();
    const { length } = await declinesIn(paramsOf(page));
    assert(length > 200 && text.includes(`declined ${length} events`), `${length}: ${text}`);
    assert(Date.now() - Date.parse(paramsOf(page).to) < 2 * DAY_MS + 2 * HOUR_MS);
    await heading2(page, `${length} decisions`);
    await close();
  },

  async "all of last Tuesday's denials by one rule are exported"() {
    const today = new Date().setUTCHours(0, 0, 0, 0);
    const tuesday = today - (((new Date(today).getUTCDay() + 4) % 7) + 1) * DAY_MS;
    const [from, to] = [tuesday, tuesday + DAY_MS].map((ms) => new Date(ms).toISOString());
    const expected = [];
    for (const id of await declinesIn({ from, to })) {
      const { rules } = await (await fetch(`${demo.base}/api/v1/decisions/${id}`)).json();
      if (rules.some(({ name, hit }) => name === "blocked" && hit)) expected.push(id);
    }
    assert(expected.length >= 2);
    const { page, close } = await open(`${demo.base}/console/decisions`, { timezoneId: "UTC" });
    await page.getByRole("button", { name: "Custom" }).click();
    await page.getByLabel("Single day").fill(from.slice(0, 10));
    await page.getByRole("button", { name: "Apply" }).click();
    await page.getByRole("combobox", { name: "Outcome" }).selectOption("Declined");
    await page.getByRole("combobox", { name: "Rule", exact: true }).selectOption("blocked");
    await page.reload();
    await heading2(page, `${expected.length} decisions`);
    const download = page.waitForEvent("download");
    await page.getByRole("link", { name: "Export CSV" }).click();
    const lines = fs
      .readFileSync(await (await download).path(), "utf8")
      .trim()
      .split("\n");
    assert.deepEqual(
      lines
        .slice(1)
        .map((line) => line.split(",")[1])
        .sort(),
      expected.sort(),
    );
    await close();
  },

  async "ranges stay in the URL, and charts open the decisions of a time"() {
    const { page, close } = await open(`${demo.base}/console/?from=-90d`);
    await heading2(page, "Decisions per day");
    await page.getByRole("button", { name: /^24/ }).click();
    await heading2(page, "Decisions per hour");
    const chart = page.getByRole("img", { name: "Decisions by action" });
    const hours = () => (Date.parse(paramsOf(page).to) - Date.parse(paramsOf(page).from)) / HOUR_MS;
    await chart.click();
    await heading(page, "Decisions");
    assert.deepEqual([paramsOf(page).policy, hours()], ["shop.checkout", 1]);
    await page.goBack();
    await chart.dragTo(chart, { sourcePosition: { x: 200, y: 80 }, targetPosition: { x: 600, y: 80 } });
    await heading(page, "Decisions");
    assert(hours() > 8 && hours() < 14, page.url());
    await close();
  },

  async "the overview updates with bounded memory"() {
    const speedUpTimers = () => {
      const { setTimeout } = globalThis;
      globalThis.setTimeout = (work, ms) => setTimeout(work, ms / 50);
    };
    const prepare = (page) => page.addInitScript(speedUpTimers);
    const { page, close } = await open(`${demo.base}/console/?from=-24h`, { prepare });
    await region(page, "Latest declines").waitFor();
    const session = await page.context().newCDPSession(page);
    let polls = 0;
    page.on("response", (response) => (polls += response.url().endsWith("/history")));
    const heapAfter = async (target) => {
      await support.until(() => polls >= target);
      // Some objects are only freed by a second collection.
      await session.send("HeapProfiler.collectGarbage");
      await session.send("HeapProfiler.collectGarbage");
      return (await session.send("Runtime.getHeapUsage")).usedSize;
    };
    const [first, second] = [await heapAfter(10), await heapAfter(25)];
    assert(second + ((second - first) / 15) * POLLS_PER_HOUR < HEAP_BYTES_MAX, `${first}, ${second} bytes`);
    await close();
  },

  async "imported events do not dilute the rates"() {
    const row = (action, outcome, count, fraud) => ({
      ...{ start: new Date().toISOString(), pack: "shop", policy: "checkout" },
      ...{ action, outcome, count, fraud, labeled: fraud, amounts: [] },
    });
    const rows = [row("ALLOW", "accept", 80, 2), row("DENY", "reject", 20, 5), row("", "none", 900, 30)];
    // Only the last part of the series has rows.
    const respond = (route) => {
      const params = new URL(route.request().url()).searchParams;
      const isLast =
        params.get("group_by") === "policy,action" && Date.parse(params.get("to")) > Date.now() - HOUR_MS;
      return route.fulfill({ json: { rows: isLast ? rows : [], complete: true } });
    };

    const address = `${demo.base}/console/?policy=shop.checkout&from=-24h`;
    const { page, close } = await open(address, intercepting(/decisions\/totals/, respond));
    for (const name of ["Decisions 100 ", "Imported 900 ", "Decline rate 20% ", "Chargeback rate 2.5% "]) {
      await page.getByRole("link", { name }).waitFor();
    }
    await close();
  },

  async "incomplete totals and failures are reported"() {
    const json = { rows: [], complete: false, warnings: ["Older decisions are still being indexed."] };
    const partial = intercepting(/decisions\/totals/, (route) => route.fulfill({ json }));
    const { page, close } = await open(`${demo.base}/console/`, partial);
    await page.getByText(json.warnings[0]).waitFor();
    await close();
    await checkStates(demo.base, { "/console/": /decisions\/totals/ });
  },

  async "an empty server points to Setup, and then shows the totals of taps"() {
    const node = await support.tollgate();
    const { page, close } = await open(`${node.base}/console/?from=-1h`);
    await page.getByRole("link", { name: "Open Setup" }).waitFor();
    await checkAccessibility(page);
    // The first taps arrive in the middle of a poll.
    const poll = await new Promise((resolve) => page.route(/decisions\?limit=1$/, resolve, { times: 1 }));
    const call = (name, parameters) => node.post(`/api/v1/procedures/${name}`, { parameters });
    await call("STATIONS.upsert", [1, "Alewife", 250, 1]);
    await call("STATIONS.upsert", [4, "Harvard", 250, 1]);
    await call("CARDS.insert", { card_id: 9, balance: 10_000 });
    const start = Date.now() - HOUR_MS / 2;
    const tap = (card, minute, station) =>
      call("ValidateEntry", [card, start + minute * 60_000, station, 1, 0]);
    for (const args of [
      [9, 0, 1],
      [8, 5, 4],
      [9, 10, 4],
      [9, 10, 4],
    ])
      await tap(...args);
    await poll.continue();
    await page.getByRole("row", { name: /^double_tap .*25%/ }).waitFor();
    await checkAppearance(page, "overview-metro");
    await page.goto(`${node.base}/console/decisions?rule=double_tap`);
    await heading2(page, "1 decision");
    await page.getByRole("link", { name: "entry at Harvard" }).first().click();
    await heading(page, "Blocked: Two taps in one second.");
    await region(page, "Passed checks").getByText("The card was enabled").waitFor();
    await close();
  },

  async "baselines and spikes are computed correctly"() {
    const { page, close } = await open(`${demo.base}/console/account`);
    const found = await page.evaluate(async () => {
      const { Buckets, iso } = await import("/console/lib/totals.js");
      const { findSpikes, ruleStats } = await import("/console/pages/overview/analysis.js");
      const buckets = new Buckets({ from: "2026-12-22T02:42:50Z", to: "2026-12-23T02:00:00Z" });
      const row = (index, count, more) => ({
        start: iso(buckets.starts[index]),
        pack: "a",
        policy: "p",
        count,
        ...more,
      });
      const traffic = (extra) =>
        buckets.starts.flatMap((_, at) => [row(at, 98), row(at, 2 + (extra[at] ?? 0), { outcome: "block" })]);
      const hits = (counts) => Object.entries(counts).map(([rule, count]) => row(0, count, { rule }));
      const rules = ruleStats({
        buckets,
        // No rule evaluated the imported events, although they have an action.
        rows: [row(0, 1000), row(0, 9000, { outcome: "accept", imported: 9000 })],
        previous: [row(0, 10_000)],
        rules: hits({ steady: 110, rising: 40 }),
        previousRules: hits({ steady: 1000, rising: 100, stopped: 500 }),
      });
      return {
        first: buckets.rangeAt(0),
        rules: rules.map((rule) => `${rule.rule} ${rule.baseline} ${rule.deviation}`),
        spikes: findSpikes(buckets, traffic({ 3: 5000, 4: 900, 9: 5, 20: 30 })).map(
          (spike) => `${spike.first}-${spike.last} ${spike.declines}`,
        ),
      };
    });
    assert.deepEqual(found, {
      first: { from: "2026-12-22T02:42:00.000Z", to: "2026-12-22T03:00:00.000Z" },
      rules: ["rising 10 more", "stopped 50 fewer", "steady 100 null"],
      spikes: ["20-20 32", "3-4 5904"],
    });
    await close();
  },
};

support.run(
  checks,
  async () => (demo = await support.demo("payments", "--history-days", "8", "--rate", "0.001")),
);
