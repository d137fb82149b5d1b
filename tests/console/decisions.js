// Tests the Decisions page and the page of one decision. See support.js for usage.
"use strict";

const assert = require("node:assert/strict");
const fs = require("node:fs");
const support = require("./support");

const { checkAccessibility, checkAppearance, checkTree, heading, heading2, intercepting } = support;
const SEARCH = /\/api\/v1\/decisions\?/;

const SCHEMA = `
  CREATE TABLE orders (id VARCHAR(20) NOT NULL, buyer VARCHAR(20) NOT NULL, at TIMESTAMP NOT NULL,
    cents BIGINT NOT NULL, code VARCHAR(3), age INTEGER, label VARCHAR(20));
  PARTITION TABLE orders ON COLUMN buyer;
  CREATE INDEX orders_of_buyer ON orders (buyer, at);`;

const POLICY = `
  policy = "orders"
  procedure = "Order"
  event.table = "orders"
  event.time = "at"
  event.id = "id"
  event.label = "label"
  event.currency_column = "code"
  event.optional_fields = ["age"]
  entities = { user = "buyer" }
  http = { path = "/api/v1/orders" }
  score = {}
  level = [{ from = 70, level = "HIGH", action = "DENY" }, { from = 0, level = "LOW", action = "ALLOW" }]
  rule = [
    { name = "repeat", when = 'user.orders.within("1h").size() >= 2', points = 20, reason = "Many orders" },
    { name = "large", when = "cents > 50000", points = 70, reason = "Large amount", advise = "Call them" },
    { name = "tiny", when = "cents < 10", points = 5, reason = "Tiny amount" },
    { name = "minor", when = "age < 18", points = 5, reason = "Under age" },
  ]`;

let node;

const open = (address, options) => support.open(`${node.base}/console/${address}`, options);
const order = (id, buyer, cents, code = "EUR") => node.post("/api/v1/orders", { id, buyer, cents, code });
const events = (page) => page.locator(".decision-event").allTextContents();
const shows = (page, ids) => support.until(async () => String(await events(page)) === String(ids));
const normalize = (tree) =>
  tree
    .replace(/time: .*/g, "time: TIME")
    .replace(/(\d+ \w+( \d{4})?, )?\d\d:\d\d:\d\d/g, "TIME")
    .replace(/\b[\da-f]{16,32}\b/g, "ID")
    .replace(/from=20[^&\s]*/g, "from=TIME");

async function prepare() {
  node = await support.tollgate();
  await node.post("/api/v1/packs/store", { files: { "schema.sql": SCHEMA, "orders.toml": POLICY } });
  await Promise.all(Array.from({ length: 60 }, (_, index) => order(`o${index}`, `u${index}`, 1000)));
  await order("yen", "ann", 60_000, "JPY");
  for (const [id, cents] of Object.entries({ b1: 1050, b2: 1150, b3: 56_000 })) await order(id, "bob", cents);
}

const checks = {
  async "search by ID explains a declined payment"() {
    const { page, close } = await open("decisions?entity=bob");
    await heading2(page, "3 decisions");
    await checkTree(page, "decisions", normalize);
    await page.keyboard.press("/");
    await page.keyboard.type("b3");
    await page.keyboard.press("Enter");
    await heading(page, "Declined: Many orders; large amount.");
    assert.match(page.url(), /\/console\/decisions\/\w+$/);
    await page.getByRole("button", { name: "Edit label" }).waitFor();
    await checkTree(page, "decision", normalize);
    await checkAppearance(page, "decision");
    await page.goto(`${node.base}/console/decisions/tx0`);
    await heading(page, "Decision tx0 not found");
    await close(["404"]);
  },

  async "decisions can be browsed by keyboard, with a detail panel"() {
    const { page, close } = await open("decisions?outcome=reject,block");
    await shows(page, ["b3", "yen"]);
    for (const key of ["j", "j", "Enter"]) await page.keyboard.press(key);
    const panel = page.getByRole("dialog", { name: "Decision" });
    await panel.getByText("¥60,000").first().waitFor();
    await page.keyboard.press("k");
    await panel.getByText("€560.00").first().waitFor();
    await checkAppearance(page, "decisions");
    await page.keyboard.press("o");
    await heading(page, /^Declined: Many orders/);
    await page.goBack();
    await panel.getByRole("heading", { name: "Matched rules" }).waitFor();
    await page.keyboard.press("Escape");
    await panel.waitFor({ state: "detached" });
    await close();
  },

  async "filters update the URL and support the back button"() {
    const { page, close } = await open("decisions");
    const action = page.getByRole("combobox", { name: "Action" });
    await support.choose(page, action, "DENY");
    await shows(page, ["b3", "yen"]);
    assert(await action.evaluate((select) => select === document.activeElement), "the filter keeps focus");
    await support.write(page, page.getByLabel("Min score"), "80");
    await page.keyboard.press("Enter");
    await shows(page, ["b3"]);
    assert.equal(new URL(page.url()).search, "?action=DENY&min_score=80");
    await page.goBack();
    await shows(page, ["b3", "yen"]);
    assert.equal(await page.getByLabel("Min score").inputValue(), "");
    await page.getByRole("combobox", { name: "Label" }).selectOption("Any fraud");
    await page.getByText("No decisions match").waitFor();
    await page.goto(`${node.base}/console/decisions?entity=ann`);
    await heading(page, "Decisions");
    await shows(page, ["yen"]);
    await close();
  },

  async "decisions are filtered and grouped by their fields"() {
    const { page, close } = await open("decisions");
    await support.choose(page, page.getByRole("combobox", { name: "Field" }), "cents");
    await support.choose(page, page.getByRole("combobox", { name: "Operator" }), "is greater than");
    await support.write(page, page.getByLabel("Value"), "1050");
    await page.keyboard.press("Enter");
    await shows(page, ["b3", "b2", "yen"]);

    await support.choose(page, page.getByRole("combobox", { name: "Group by" }), "buyer");
    const groups = page.getByRole("table", { name: "Groups" });
    await groups.getByRole("row", { name: /^bob 2 €571.50 50% 0% 0 1 1 / }).waitFor();
    await groups.getByRole("row", { name: /^ann 1 ¥60,000 100% / }).waitFor();
    await checkAppearance(page, "decision-groups");

    await support.press(page, groups.getByRole("link", { name: "bob" }));
    await shows(page, ["b3", "b2"]);
    assert.equal(new URL(page.url()).searchParams.get("where"), "cents>1050,buyer=bob");
    await page.reload();
    await support.press(page, page.getByRole("button", { name: "Remove cents filter" }));
    await shows(page, ["b3", "b2", "b1"]);

    await page.goto(`${node.base}/console/decisions?by=age&where=id!="a,b",code=JPY`);
    await support.press(page, groups.getByRole("link", { name: "missing" }));
    await page.getByRole("button", { name: "Remove age filter" }).waitFor();
    assert.equal(new URL(page.url()).searchParams.get("where"), 'id!="a,b",code=JPY,age=null');
    await shows(page, ["yen"]);
    await close();
  },

  async "partial groups say what they cover and can be continued"() {
    const stopEarly = (route) => route.continue({ url: `${route.request().url()}&max_decisions=60` });
    const { page, close } = await open("decisions?by=code", intercepting(/v1\/decisions\/groups/, stopEarly));
    await page.getByText(/cover only 60 decisions, back to /).waitFor();
    await page.getByRole("button", { name: "Group older decisions" }).click();
    await page.getByText(/^1 value in 4 decisions before /).waitFor();
    await close();
  },

  async "an event can be labeled from its decision"() {
    const { page, close } = await open("decisions/b1");
    await page.getByRole("button", { name: "Edit label" }).click();
    await page.getByRole("combobox", { name: "Label" }).selectOption("chargeback");
    await page.getByRole("button", { name: "Save" }).click();
    await page.getByRole("region", { name: "Summary" }).getByText("chargeback").waitFor();
    await page.goto(`${node.base}/console/decisions?label=:fraud`);
    await shows(page, ["b1"]);
    await close();
  },

  async "paging and the export cover all matches"() {
    const { page, close } = await open("decisions?action=ALLOW");
    await heading2(page, "62 decisions");
    const first = await events(page);
    await page.keyboard.press("n");
    await page.getByText("12 shown, end of results").waitFor();
    const all = [...first, ...(await events(page))];
    assert.equal(new Set(all).size, 62);
    const download = page.waitForEvent("download");
    await page.getByRole("link", { name: "Export CSV" }).click();
    const lines = fs
      .readFileSync(await (await download).path(), "utf8")
      .trim()
      .split("\n");
    assert.deepEqual(
      lines.slice(1).map((line) => line.split(",")[1]),
      all,
    );
    await page.getByRole("button", { name: "Previous" }).click();
    await shows(page, first);
    await close();
  },

  async "a partial search says so and can be continued"() {
    const stopEarly = (route) =>
      route.continue({
        url: route
          .request()
          .url()
          .replace(/limit=\d+/, "limit=1"),
      });
    const { page, close } = await open("decisions?action=ALLOW", intercepting(SEARCH, stopEarly));
    await page.getByText(/Searched back to .*Older decisions may also match/).waitFor();
    const first = await events(page);
    await page.unroute(SEARCH);
    await page.getByRole("button", { name: "Continue searching" }).click();
    await page.getByText("50 shown").waitFor();
    assert.equal(new Set([...first, ...(await events(page))]).size, 58);
    await close();
  },

  async "amounts in different currencies are never added up"() {
    const { page, close } = await open("");
    await page.getByRole("link", { name: "Total amount (EUR) €1,182.00" }).waitFor();
    await page.getByRole("combobox", { name: "Currency" }).selectOption("JPY");
    await page.getByRole("link", { name: "Total amount (JPY) ¥60,000" }).waitFor();
    await close();
  },

  async "new decisions appear unless the user is browsing or has paused"() {
    const { page, close } = await open("decisions?entity=eve");
    await page.getByText("No decisions match").waitFor();
    await order("e1", "eve", 100);
    await page.getByRole("link", { name: "e1" }).hover();
    await order("e2", "eve", 100);
    await page.getByText("1 new (paused while you browse)").waitFor();
    await page.keyboard.press("p");
    await page.getByRole("button", { name: "Resume" }).hover();
    assert.deepEqual(await events(page), ["e1"]);
    await page.keyboard.press("p");
    await shows(page, ["e2", "e1"]);
    await close();
  },

  async "the decision page shows overridden rules, ignored rules, models and shared IDs"() {
    const remark = "large has action DENY, but regular takes precedence.";
    const decision = await node.get("/api/v1/decisions/b3");
    const other = { ...decision, at: "2020-12-21T00:00:00Z", about: { user: "KEY", card: null } };
    const contributions = [{ input: "age", value: "?", contribution: 0.25 }];
    const models = [{ name: "risk", score: "0.9", method: "tree_shap", contributions }];
    const more = { remarks: [remark], grounds: ["Sanctioned"], muted: ["tiny"], score: -1, models };
    const json = JSON.stringify({
      ...decision,
      ...more,
      features: { spent: 22 },
      same_id: [other, decision],
    });
    const respond = (route) => route.fulfill({ body: json.replace('"KEY"', "9007199254740993") });
    const { page, close } = await open("decisions/b3", intercepting("**/api/v1/decisions/b3", respond));
    await heading(page, "Declined: Sanctioned.");
    for (const text of [remark, "Ignored (suppressed or demoted): tiny.", "no score", "spent"]) {
      await page.getByText(text).waitFor();
    }
    await page.getByRole("row", { name: "age missing +0.250000" }).waitFor();
    const links = page.getByRole("region", { name: "2 decisions share this ID" }).getByRole("link");
    assert.deepEqual(await links.evaluateAll((all) => all.map((link) => link.getAttribute("href"))), [
      "/console/decisions/b3?number=1",
      "/console/entities/9007199254740993?kind=user",
      "/console/entities/bob?kind=user",
    ]);
    await checkAccessibility(page);
    await close();
  },

  async "rule windows and amounts are computed correctly"() {
    const { page, close } = await open("account");
    const [starts, amounts] = await page.evaluate(async () => {
      const { windowStart } = await import("/console/lib/rule-windows.js");
      const { formatMoney } = await import("/console/lib/money.js");
      const starts = [
        'user.payments.within("90m").size() > 5',
        'user.payments.this("hour").size() > 5 && user.payments.this("day").size() > 9',
        'device.payments.within("1h").size() > 5',
        "amount > 5",
      ].map((expression) => windowStart(expression, "user", Date.parse("2026-12-22T02:42:50Z")));
      const amounts = ["USD", "KWD", "USDT", null].map((code) =>
        formatMoney(1250, { minor_units: true }, code),
      );
      return [starts, [...amounts, formatMoney("****"), formatMoney(0.0004, null, "BTC")].join("|")];
    });
    assert.deepEqual(starts, [Date.parse("2026-12-22T01:12:50Z"), Date.parse("2026-12-22"), null, null]);
    assert.equal(amounts.replace(/\s/g, " "), "$12.50|KWD 1.250|USDT 12.50|12.50|****|BTC 0.0004");
    await close();
  },

  async "pages show loading and error states"() {
    await support.checkStates(node.base, {
      "/console/decisions": SEARCH,
      "/console/decisions/b3": /v1\/decisions/,
    });
  },
};

support.run(checks, prepare);
