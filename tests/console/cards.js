// Tests the quickstart and entity pages against real servers. See support.js for usage.
"use strict";

const assert = require("node:assert/strict");
const { execFile } = require("node:child_process");
const fs = require("node:fs");
const os = require("node:os");
const path = require("node:path");
const { promisify } = require("node:util");
const support = require("./support");

const { checkAppearance, checkStates, checkTree, heading, heading2, open, press, tabTo, write } = support;
const PAYMENTS = path.join(__dirname, "../../procedures/packs/payments");

let node;

async function search(page, text) {
  await page.keyboard.press("/");
  await page.keyboard.insertText(text);
  await page.keyboard.press("Enter");
}

const checks = {
  async "quickstart makes a first decision and shows working code samples"() {
    const { page, close } = await open(`${node.base}/`);
    await heading(page, "This node is running. Send an event to get your first decision.");
    await press(page, page.getByRole("button", { name: "Tap" }));
    await page.getByText("Remaining Balance: 47.50").waitFor();
    await page.getByText("3 of 3 rules did not match").waitFor();
    await checkAppearance(page, "start");

    await write(page, page.getByLabel("Card", { exact: true }), "8");
    const program = page.locator("pre");
    await program.getByText('"card_id": 8').waitFor();
    const { stdout } = await promisify(execFile)("sh", ["-c", await program.textContent()]);
    assert.match(stdout, /Card Invalid/);
    for (const [name, port] of Object.entries({ Python: node.volt, Java: node.volt, kcat: node.kafka })) {
      await press(page, page.getByRole("button", { name }));
      await program.getByText(port.split(":")[1]).waitFor();
    }
    await press(page, page.getByRole("link", { name: "View details" }));
    await heading(page, "Accepted: no rule matched.");
    await page.goto(`${node.base}/`);
    await page.getByRole("cell", { name: "The card was unknown" }).waitFor();
    await close();
  },

  async "search explains why demo card 4242 was declined"() {
    const demo = await support.demo("--cards", "4242", "--rate", "1");
    const { page, close } = await open(`${demo.base}/`);
    await page.getByRole("heading", { name: "Declined, newest first" }).waitFor();
    await search(page, "why was card 4242 declined?");
    await heading(page, /^Card 4242 was last declined at .*: Entries at \d stations in an hour\.$/);
    await page.getByRole("region", { name: "Matched rules" }).getByText("entry at Alewife").waitFor();
    await page.getByRole("region", { name: "Passed checks" }).getByText("double_tap").waitFor();
    await checkAppearance(page, "card");
    await press(page, page.getByRole("heading", { level: 1 }).getByRole("link"));
    await heading(page, /^Blocked: Entries at/);
    await close(["404"]);
    await demo.kill();
  },

  async "entity history is paginated and finds an old decline"() {
    const start = Date.parse("2024-03-01T08:00:00Z");
    const tap = (hour) =>
      node.post("/api/v1/procedures/ValidateEntry", { parameters: [9, start + hour * 3_600_000, 4, 1, 0] });
    await node.post("/api/v1/procedures/STATIONS.upsert", { parameters: [4, "Harvard", 250, 1] });
    await node.post("/api/v1/procedures/CARDS.insert", { parameters: { card_id: 9, balance: 100 } });
    await tap(0);
    await node.post("/api/v1/procedures/RechargeCard", { parameters: [9, 10_000, 4] });
    await Promise.all(Array.from({ length: 26 }, (_, hour) => tap(hour + 1)));
    const { page, close } = await open(`${node.base}/console/about/card/9`);
    await heading(
      page,
      /declined at 1 Mar 2024, 09:00:00 \(entry at Harvard\): The balance was less than the fare\./,
    );
    await heading2(page, "Recent activity: 25 events, 0 declined");
    await page.keyboard.press("n");
    await heading2(page, /^Before .*: 2 events, 1 declined/);
    await checkTree(page, "card", (tree) =>
      tree.replace(/as of [\d:]+/, "as of TIME").replace(/code: \w{16}/, "code: RULESET"),
    );
    await press(page, page.getByRole("link", { name: "Declined only" }));
    await heading2(page, "Recent activity: 1 event, 1 declined");
    await page.goto(`${node.base}/console/about/card/10`);
    await heading(page, "Card 10 not found");
    await close();
  },

  async "quickstart sends a policy event and search finds its user"() {
    // A deployment writes to its directory, so it must not run in the source tree.
    const copy = path.join(fs.mkdtempSync(path.join(os.tmpdir(), "pack-")), "payments");
    fs.cpSync(PAYMENTS, copy, { recursive: true });
    await node.command("rules", "deploy", copy, "--http", node.http);
    fs.rmSync(path.dirname(copy), { recursive: true });
    const { page, close } = await open(`${node.base}/console/start`);
    await write(page, page.getByLabel("user_id"), "ann");
    await page.keyboard.press("Enter");
    await page.getByRole("link", { name: "View details" }).waitFor();
    for (const [name, value] of Object.entries({
      amount: "60000",
      emulator: "1",
      rooted: "1",
      located: "1",
      country: "XX",
    })) {
      await write(page, page.getByLabel(name, { exact: true }), value);
    }
    await page.keyboard.press("Enter");
    await page.getByText(/^Very large amount;/).waitFor();
    await support.saveScreenshot(page, "start-policy", true);
    await tabTo(page, page.getByRole("button", { name: "Send" }));
    await search(page, "ann");
    await heading(page, /^User ann was last declined at .*: Very large amount; /);
    await heading2(page, "Recent activity: 2 events, 1 declined");
    await checkAppearance(page, "user");
    await search(page, "card_events");
    await page.waitForURL(/console\/sql\?query=SELECT/);
    await close(["404"]);
  },

  async "a node without policies explains how to deploy one"() {
    const empty = await support.tollgate({ keys: "compiled_schemas = false" });
    const { page, close } = await open(`${empty.base}/console/start`);
    await heading(page, "This node is running. It has no policies for you to try yet.");
    await page.getByText("tollgate rules deploy DIR").waitFor();
    await close();
  },

  async "pages show loading and error states"() {
    await checkStates(node.base, {
      "/console/start": /openapi/,
      "/console/about/card/9": /decisions\/about/,
    });
  },
};

support.run(checks, async () => (node = await support.tollgate()));
