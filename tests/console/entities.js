// Tests the entity page and global search against the demos. See support.js for usage.
"use strict";

const assert = require("node:assert/strict");
const support = require("./support");

const { checkAccessibility, checkAppearance, heading, open, press, tabTo, write } = support;
const RING = [1, 2, 3, 4, 5, 6].map((number) => `acct_700${number}`);
const AS_ANN = {
  prepare: (page) => page.addInitScript(() => localStorage.setItem("tollgate.author", "ann")),
};

let shop;
let checkouts = 0;

async function api(node, path, body) {
  const post = {
    method: "POST",
    headers: { "Content-Type": "application/json" },
    body: JSON.stringify(body),
  };
  const response = await fetch(`${node.base}/api/v1/${path}`, body && post);
  assert(response.ok, `${path}: ${await response.clone().text()}`);
  return response.json();
}

/** Sends a small payment with a new card, by default from a new device, and returns its action. */
async function pay(account_id, device_id) {
  const id = `test_${(checkouts += 1)}`;
  const event = { checkout_id: id, account_id, card_id: id, device_id: device_id ?? id, merchant: id };
  return (await api(shop, "shop/checkouts", { ...event, cents: 900, card_country: "US", ip_country: "US" }))
    .action;
}

async function search(page, text) {
  await page.keyboard.press("/");
  await page.keyboard.insertText(text);
  await page.keyboard.press("Enter");
}

const region = (page, name) => page.getByRole("region", { name, exact: true });
const button = (scope, name) => scope.getByRole("button", { name, exact: true, disabled: false });

async function confirm(page, name) {
  await press(page, button(page.getByRole("dialog"), name));
  await page.getByRole("dialog").waitFor({ state: "detached" });
}

const checks = {
  async "a ring of six accounts on one device is found and blocked in five clicks"() {
    assert.notEqual(await pay(RING[0]), "DECLINE");
    const { page, close } = await open(`${shop.base}/console/`, AS_ANN);
    await page.evaluate(() =>
      addEventListener("click", () => (globalThis.clicks = (globalThis.clicks ?? 0) + 1), true),
    );
    await page
      .getByRole("link", { name: /open cases/i })
      .first()
      .click();
    await heading(page, "Cases");
    await button(page, "Take next case").click();
    await page.locator('a[href^="/console/entities/"]').first().click();
    await heading(page, /^Account acct_/);
    await page.getByText("Device dev_7000 is shared by 6 accounts").waitFor();
    await button(page, "Block 6 accounts…").first().click();
    await page.getByText("shop.checkout returns DECLINE for a listed account (rule blocked).").waitFor();
    await checkAccessibility(page);
    await support.saveScreenshot(page, "entity-block");
    await button(page.getByRole("dialog"), "Block 6 accounts").click();
    for (const key of RING) await page.getByRole("link", { name: `Account ${key}, blocked` }).waitFor();
    assert.equal(await page.evaluate(() => globalThis.clicks), 5);
    for (const account of RING) assert.equal(await pay(account), "DECLINE");
    await checkAppearance(page, "entity");
    await close();
  },

  async "a selection is labeled, annotated, blocked and unblocked by keyboard"() {
    const odd = "a/b?c#%20 é";
    for (const account of [odd, ".."]) await pay(account, "..");
    const { page, close } = await open(`${shop.base}/console/search?q=..`, AS_ANN);
    await heading(page, "2 results for ..");
    await press(page, page.getByRole("link", { name: "Device .." }));
    const graph = page.getByRole("group", { name: "Graph" });
    await tabTo(page, graph.getByRole("link", { name: "Device .." }));
    for (const key of ["ArrowRight", "Space", "ArrowRight", "Space"]) await page.keyboard.press(key);
    const selection = page.getByRole("group", { name: "Selection" });
    await press(page, button(selection, "Label…"));
    await confirm(page, "Label 2 events");
    await graph.getByRole("link", { name: `Account ${odd}, fraud` }).waitFor();
    await page.getByLabel("Select all").press("Space");
    await press(page, button(selection, "Note…"));
    await write(page, page.getByRole("dialog").getByLabel("Note"), "Same courier");
    await confirm(page, "Add note");

    await graph.getByRole("link", { name: `Account ${odd}` }).press("Enter");
    await heading(page, `Account ${odd}`);
    await region(page, "Notes").getByText("Same courier").waitFor();
    for (const [verb, action, lists] of [
      ["Allow", "ALLOW", "trusted_accounts"],
      ["Block", "DECLINE", "blocked_accounts"],
      ["Unblock", "ALLOW", "Not on any list."],
    ]) {
      await button(page, `${verb}…`).press("Enter");
      await confirm(page, verb);
      await region(page, "Lists").getByText(lists).waitFor();
      assert.equal(await pay(odd, ".."), action);
    }
    await close();
  },

  async "a hub needs confirmation, and a missing list links to its template"() {
    const { nodes } = await api(shop, "entities/links?type=device&key=dev_7000&depth=1");
    const { key } = nodes.find(({ hub }) => hub);
    const { page, close } = await open(`${shop.base}/console/entities/${key}?kind=merchant`);
    await page.getByRole("group", { name: "Graph" }).waitFor();
    assert.equal(await page.getByText(`Merchant ${key} is shared by`).count(), 0);
    await button(page, "Block…").click();
    const checkbox = page.getByRole("dialog").getByLabel(`merchant ${key} · Hub`);
    assert.equal(await checkbox.isChecked(), false);
    await checkbox.check();
    await page.getByText("shop.checkout has no merchant blocklist").getByRole("link").click();
    await page.waitForURL(/rules\/shop\?.*template=block_list/);
    await close();
  },

  async "search finds events, rules, lists and tables, and reports unknown IDs"() {
    await pay("acct_search");
    const { page, close } = await open(`${shop.base}/console/search?q=nobody`);
    await heading(page, "No results for nobody");
    for (const [text, title] of [
      [`test_${checkouts}`, "4 results"],
      ["summary", "No results"],
      ["trusted acc", "1 result"],
    ]) {
      await search(page, text);
      await heading(page, `${title} for ${text}`);
    }
    await checkAppearance(page, "search");
    for (const [text, url] of [
      ["card_testing", /decisions\?.*rule=card_testing/],
      ["shop_checkouts", /sql\?query=SELECT/],
    ]) {
      await page.goto(`${shop.base}/console/search?q=${text}`);
      await page.waitForURL(url);
    }
    await close(["404"]);
  },

  async "the page shows loading and error states"() {
    await support.checkStates(shop.base, { "/console/entities/acct_7001": /api\/v1\/entities/ });
  },

  async "the rule that declined metro card 4242 is found, changed and deployed"() {
    const demo = await support.demo("--cards", "4242", "--rate", "1");
    const { page, close } = await open(`${demo.base}/console/search`);
    await heading(page, "Search");
    await search(page, "why was card 4242 declined?");
    await heading(page, "Card 4242");
    const decline = region(page, "Latest decline");
    await decline.getByText(/\): Entries at \d stations in an hour$/).waitFor();
    await page.getByRole("region", { name: "Matched rules" }).getByText("entry at Alewife").waitFor();
    await page.getByRole("region", { name: "Passed checks" }).getByText("double_tap").waitFor();
    await checkAppearance(page, "card");
    await press(page, decline.getByRole("link").first());
    await page.waitForURL(/decisions\/\w{32}/);

    // The rule is tightened, backtested and deployed without leaving the console.
    const button = (scope, name) => scope.getByRole("button", { name, exact: true });
    await page.evaluate(() => localStorage.setItem("tollgate.author", "ann"));
    await region(page, "Matched rules").getByRole("link", { name: "Edit rule" }).click();
    const condition = page.getByRole("textbox", { name: "Condition" });
    await support.write(page, condition, (await condition.textContent()).replace(">= 5", ">= 4"));
    await button(page, "Save to draft").click();
    await page.getByText(/^Draft .*saved/).waitFor();
    await page.getByRole("link", { name: "Review and release" }).click();
    await page.getByRole("row", { name: /^ACCEPT → FRAUD \d/ }).waitFor();
    await support.saveScreenshot(page, "metro-backtest", true);
    await button(page, "Deploy…").click();
    await button(page.getByRole("dialog"), "Deploy").click();
    await page.getByText("No undeployed changes").first().waitFor();

    const totals = await (await fetch(`${demo.base}/api/v1/decisions/totals?group_by=rule`)).json();
    assert.deepEqual(
      totals.rows.map((row) => row.rule),
      ["double_tap", "many_entries", "many_stations"],
    );
    await close(["404"]);
    await demo.kill();
  },

  async "the timeline is paged and finds an old decline"() {
    const node = await support.tollgate();
    const call = (name, parameters) => api(node, `procedures/${name}`, { parameters });
    const tap = (hour) => call("ValidateEntry", [9, Date.UTC(2024, 2, 1, 8 + hour), 4, 1, 0]);
    await call("STATIONS.upsert", [4, "Harvard", 250, 1]);
    await call("CARDS.insert", { card_id: 9, balance: 100 });
    await tap(0);
    await call("RechargeCard", [9, 10_000, 4]);
    await Promise.all(Array.from({ length: 26 }, (_, hour) => tap(hour + 1)));
    const { page, close } = await open(`${node.base}/console/entities/9?kind=card`);
    await page.getByText(/2024, 09:00:00 \(entry at Harvard\): The balance was less than the fare/).waitFor();
    await page.getByText("25 events, newest first").waitFor();
    await page.keyboard.press("n");
    await page.getByText("2 events, newest first").waitFor();
    await region(page, "Timeline").getByText("Declined", { exact: true }).click();
    await page.getByText("1 event, newest first").waitFor();
    await page.getByRole("row", { name: /REFUSE Harvard entry .* less than the fare/ }).waitFor();
    await page.goto(`${node.base}/console/entities/10?kind=card`);
    await page.getByText("No events found").waitFor();
    await close();
  },
};

support.run(
  checks,
  async () => (shop = await support.demo("payments", "--history-days", "3", "--rate", "0.001")),
);
