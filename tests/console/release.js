// Tests the Release page by keyboard against real servers with the `wallet` pack. See support.js for usage.
"use strict";

const assert = require("node:assert/strict");
const fs = require("node:fs");
const path = require("node:path");
const support = require("./support");

const { checkAccessibility, checkAppearance, choose, heading2, press, write } = support;
const PACK = "/api/v1/packs/wallet";
const KEYS = `packs = [${JSON.stringify(path.join(__dirname, "../../procedures/packs/wallet"))}]`;

let server;

const button = (page, name) => page.getByRole("button", { name, exact: true });
const row = (page, name) => page.getByRole("row", { name }).waitFor();
const activePack = async (node) => (await node.get("/api/v1/packs")).packs.find((it) => it.pack === "wallet");

async function spend(node, wallet, cents) {
  const event = { wallet_id: wallet, spend_id: `${wallet}-1`, cents, payee_id: "shop" };
  return (await node.post("/api/v1/wallet/spends", event)).action;
}

/** Saves a draft with another spending limit, and with one test that expects 350.00 to pass. */
async function saveDraft(node, limit, name = "default", edit = (text) => text) {
  const { files, ruleset: base } = await activePack(node);
  for (const file of Object.keys(files)) files[file] = edit(files[file]);
  files["spends.toml"] = files["spends.toml"].replace("50000", limit);
  files["spends.test.toml"] = `[[case]]\nname = "a usual spend"\n[[case.event]]\nat = "2026-03-02 10:00:00"
body = { wallet_id = "w", spend_id = "s", cents = 35000, payee_id = "p" }\nexpect.action = "PASS"`;
  const request = { method: "PUT", headers: { "Content-Type": "application/json" } };
  await node.get(`${PACK}/drafts/${name}`, {
    ...request,
    body: JSON.stringify({ files, base, revision: null }),
  });
}

const open = (node, address, script = () => localStorage.setItem("tollgate.author", "ann")) =>
  support.open(`${node.base}/console/${address}`, { prepare: (page) => page.addInitScript(script) });

async function key(page, name) {
  await page.locator(`[aria-keyshortcuts="${name}"]:enabled`).waitFor();
  await page.keyboard.press(name);
  return page.getByRole("dialog");
}

/** Checks the CLI command that the dialog shows, and submits it. */
async function submit(page, command) {
  await page.getByRole("dialog").getByText(`tollgate rules ${command}`, { exact: true }).waitFor();
  await press(page, page.locator("dialog [type=submit]:enabled"));
}

const checks = {
  async "the deploy dialog shows the impact, and a guarded deployment is rolled back"() {
    const before = await activePack(server);
    await saveDraft(server, "40000");
    const { page, close } = await open(server, "release/wallet");
    await page.getByRole("insertion").getByText("40000 + 10000 * wallet.trust").waitFor();
    await row(page, /PASS → BLOCK 17 17 \D?7,140.00 16 unlabeled, 1 chargeback/);
    await row(page, /^w16-1 PASS → BLOCK/);
    await checkAppearance(page, "release");
    await page.getByText("The test cases in spends.test.toml changed").waitFor();
    await key(page, "n");
    await row(page, /^w0-1 /);
    const [download] = await Promise.all([page.waitForEvent("download"), button(page, "Export CSV").click()]);
    assert.equal(fs.readFileSync(await download.path(), "utf8").match(/,PASS,.*,BLOCK,/g).length, 17);
    await page.getByLabel("Label", { exact: true }).selectOption("Fraud");
    await row(page, /^w3-1 .* chargeback/);
    assert.equal(await page.getByRole("link", { name: /^w\d+-1$/ }).count(), 1);

    await button(page, "Run in shadow…").click();
    await submit(page, "shadow wallet --author ann");
    await page.getByText("The shadow has not evaluated any events.").waitFor();
    assert.equal(await spend(server, "kim", 41_000), "PASS");
    await button(page, "Refresh").click();
    await row(page.getByRole("region", { name: "Shadow results" }), /PASS → BLOCK 1 1 .* kim-1/);

    const dialog = await key(page, "d");
    await dialog.getByText("17 of 20 decisions would have changed").waitFor();
    await row(dialog, /^Decline rate 5(.0)?% 90(.0)?% \+85/);
    await row(dialog, /^Amount declined \D?900.00 \D?8,040.00/);
    await row(dialog, "Fraud caught 0 1 +1");
    await dialog.getByText("1 test passed").waitFor();
    await checkAccessibility(page);
    await support.saveScreenshot(page, "release-dialog");
    await write(page, dialog.getByLabel("Reason"), "fraud below 500");
    await choose(page, dialog.getByLabel("Guard"), "1 day");
    await submit(page, "deploy wallet --guard 1d --reason 'fraud below 500' --author ann");
    await heading2(page, "No changes to release");
    assert.equal(await page.getByText("17 of 20").count(), 0, "the draft's result is gone");
    await page.getByText("1 test passed").waitFor();
    assert.equal(await spend(server, "lea", 41_000), "BLOCK");

    await press(page, page.getByRole("link", { name: "History" }));
    await page.getByRole("region", { name: "Guarded rules" }).getByText("over_limit").waitFor();
    await row(page, /^version 2 Deployed .* ann fraud below 500 Active/);
    await checkAccessibility(page);
    await press(page, page.getByRole("link", { name: "Roll back to version 1" }));
    await row(dialog, /BLOCK → PASS 19 /);
    await submit(page, `rollback wallet --to ${before.ruleset} --author ann`);
    await heading2(page, "Version 1 is active");
    await page.getByText(/^\d+ tests passed/).waitFor();
    assert.equal(await spend(server, "max", 41_000), "PASS");
    await close(["503"]);
  },

  async "failed tests and a concurrent deployment stop a deployment"() {
    await saveDraft(server, "30000", "strict");
    const { page, close } = await open(server, "release/wallet?draft=strict&dialog=deploy");
    const dialog = page.getByRole("dialog");
    await dialog.getByText("would have changed").waitFor();
    await dialog.getByText("1 of 1 test failed").waitFor();
    assert(await button(dialog, "Deploy").isDisabled());
    const { files } = await activePack(server);
    files["spends.toml"] = files["spends.toml"].replace("heat = 70", "heat = 60");
    await server.post(PACK, { files, skip_tests: true });
    await dialog.getByLabel("Skip tests").check();
    await submit(page, "deploy wallet --skip-tests --author ann");
    await dialog.getByRole("alert").getByText("Another ruleset was deployed").waitFor();
    await page.reload();
    await page.getByRole("deletion").getByText("60", { exact: true }).waitFor();
    assert(await button(page, "Deploy…").isDisabled());
    await close(["412", "503"]);
  },

  async "a breaking change must be confirmed"() {
    const node = await support.tollgate({ keys: KEYS });
    await spend(node, "hal", 300);
    await saveDraft(node, "40000", "default", (text) => text.replaceAll("heat", "warmth"));
    const { page, close } = await open(node, "release/wallet");
    const dialog = await key(page, "d");
    await submit(page, "deploy wallet --author ann");
    await dialog.getByRole("alert").getByText("wallet.heat was removed").waitFor();
    await dialog.getByLabel("Allow breaking changes").check();
    await submit(page, "deploy wallet --allow-breaking-changes --author ann");
    await support.until(async () => (await activePack(node)).files["spends.toml"].includes("warmth"));
    await close(["409", "503"]);
  },

  async "four-eyes mode requires a second user's approval"() {
    const node = await support.tollgate({ keys: `${KEYS}\nfour_eyes = true` });
    await Promise.all([spend(node, "hal", 42_000), spend(node, "ida", 45_500), spend(node, "jon", 300)]);
    await saveDraft(node, "40000");
    const { page, close } = await open(node, "release/wallet");
    const dialog = await key(page, "d");
    await choose(page, dialog.getByLabel("Guard"), "1 day");
    await submit(page, "deploy wallet --guard 1d --author ann");
    await page.getByText("ann requested approval").waitFor();
    assert.equal(await spend(node, "kim", 41_000), "PASS");

    await press(page, page.getByRole("link", { name: /^Review/ }));
    await heading2(page, /is pending approval$/);
    await page.getByRole("insertion").getByText("40000").waitFor();
    await key(page, "a");
    await dialog.getByText("3 of 4 decisions would have changed").waitFor();
    await dialog.getByText("1 test passed").waitFor();
    await write(page, dialog.getByLabel("Your name"), "bob");
    await submit(page, "deploy wallet --guard 1d --author bob");
    await heading2(page, "Version 2 is active");
    assert.equal(await spend(node, "lea", 41_000), "BLOCK");
    await close(["503"]);
  },

  async "a backtest reports progress and a dropped connection"() {
    // Playwright's request interception cannot stream a response, so stub `fetch` inside the page.
    const { page, close } = await open(server, "release/wallet", () => {
      const { fetch: real } = globalThis;
      const body = () => new ReadableStream({ start: (lines) => (globalThis.lines = lines) });
      globalThis.fetch = (to, options) =>
        to.endsWith("/backtest") ? new Response(body()) : real(to, options);
    });
    await key(page, "b");
    await support.until(() => page.evaluate(() => Boolean(globalThis.lines)));
    for (const piece of ['\n{"progress": "judging", "do', 'ne": 250000, "of": 1000000}\n']) {
      await page.evaluate((text) => globalThis.lines.enqueue(new TextEncoder().encode(text)), piece);
    }
    await page.getByText("evaluating: 250,000 of 1,000,000").waitFor();
    await button(page, "Stop").waitFor();
    await page.evaluate(() => globalThis.lines.close());
    await page.getByRole("alert").getByText("Cannot reach this node").waitFor();
    await close();
  },

  async "the page shows loading and error states"() {
    await support.checkStates(server.base, { "/console/release": /api\/v1\/packs$/ });
  },
};

support.run(checks, async () => {
  server = await support.tollgate({ keys: KEYS });
  const amounts = [...Array(17).fill(42_000), 90_000, 300, 300];
  for (const [index, cents] of amounts.entries()) await spend(server, `w${index}`, cents);
  await server.post(`${PACK}/policies/spends/labels`, { labels: [["w3-1", "chargeback"]] });
});
