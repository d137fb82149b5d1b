// Tests the Lists page by keyboard against a server with the `wallet` pack. See support.js for usage.
"use strict";

const assert = require("node:assert/strict");
const path = require("node:path");
const support = require("./support");

const { checkAccessibility, checkAppearance, checkTree, choose, heading2, open, press, write } = support;
const PACK = "/api/v1/packs/wallet";

let server;

const buttonOf = (page, name) => page.getByRole("button", { name, exact: typeof name === "string" });
const linkOf = (page, name) => page.getByRole("link", { name, exact: typeof name === "string" });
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
  if (expectedCommand) await dialog.getByText(`tollgate rules ${expectedCommand}`, { exact: true }).waitFor();
  await press(page, dialog.locator("[type=submit]"));
}

const checks = {
  async "list entries can be added, uploaded, paged, searched and removed"() {
    const { page, close } = await open(`${server.base}/console/lists?list=offices`, asAuthor("ann"));
    await heading2(page, "offices is empty");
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
    await heading2(page, "offices has 1 entry");
    await checkTree(page, "lists", (tree) => tree.replace(/\d+ \w+( \d{4})?, \d\d:\d\d:\d\d/g, "TIME"));
    const [{ until: end, at, author }] = await entriesOf("offices");
    assert.deepEqual([Math.round((Date.parse(end) - Date.parse(at)) / 86_400_000), author], [1, "ann"]);

    await press(page, linkOf(page, "sanctioned_payees"));
    await heading2(page, "sanctioned_payees is empty");
    await key(page, "u");
    const payees = Array.from({ length: 450 }, (_, number) => `payee-${1000 + number},ignored\r\n`);
    const sent = [];
    page.on("request", (request) => sent.push(...(request.postDataJSON()?.put ?? [])));
    await submitDialog(page, {
      File: csv(`\ufeff${payees.join("")}\n"the ""Sun"", Ltd"`),
      Reason: "sanctions of March",
    });
    await page.getByText("451 entries added to sanctioned_payees.").waitFor();
    const uploaded = (await entriesOf("sanctioned_payees")).map(({ entry }) => entry);
    assert.deepEqual([sent[0].entry, sent.at(-1).entry], ["payee-1000", 'the "Sun", Ltd']);
    // The server normalizes entries like the pack's `payee_id`.
    assert.deepEqual([uploaded[0], uploaded.at(-1)], ["payee-1000", 'the"sun",ltd']);
    await heading2(page, "sanctioned_payees has more than 50 entries");
    await page.keyboard.press("n");
    await heading2(page, "sanctioned_payees: entries after payee-1049");
    assert.equal(await page.getByRole("rowheader").count(), 50);
    await write(page, page.getByLabel("Search entries"), "payee-1440");
    await page.keyboard.press("Enter");
    await heading2(page, "payee-1440 is on sanctioned_payees");
    await checkAppearance(page, "lists");
    await press(page, buttonOf(page, "Remove payee-1440"));
    await submitDialog(page, {}, "edit-list sanctioned_payees payee-1440 --remove");
    await heading2(page, "payee-1440 is not on sanctioned_payees");
    await close(["422"]);
  },

  async "a penalty is given, appealed, upheld and revoked"() {
    const { page, close } = await open(`${server.base}/console/lists/ledgers`, asAuthor("ann"));
    const heat = () => server.get(`${PACK}/ledgers/heat/gus`);
    await write(page, page.getByLabel("Look up wallet"), "gus");
    await page.keyboard.press("Enter");
    await heading2(page, /^gus has heat 70$/);
    await press(page, buttonOf(page, "Add entry: watched"));
    const giveCommand = "ledger give wallet.watched gus --reason 'reported by the bank' --author ann";
    await submitDialog(page, { Reason: "reported by the bank" }, giveCommand);
    await heading2(page, "gus has heat 70 and the tag watched");
    await press(page, buttonOf(page, "Appeal: heat for gus"));
    await submitDialog(page, { "Reason for appeal": "I was on holiday" });
    await buttonOf(page, "Reject appeal: heat for gus").waitFor();
    await checkAppearance(page, "ledgers");

    await page.goto(`${server.base}/console/lists/appeals`);
    await heading2(page, "1 pending appeal");
    await checkAccessibility(page);
    await press(page, buttonOf(page, "Reject appeal: heat for gus"));
    await submitDialog(page, { Reason: "three blocks are three" });
    await heading2(page, "No pending appeals");
    const [{ state, ruled_by, appeal }] = (await heat()).entries;
    assert.deepEqual([state, ruled_by, appeal], ["upheld", "ann", "I was on holiday"]);

    await page.goBack();
    await press(page, buttonOf(page, "Revoke: heat for gus"));
    await submitDialog(page, {});
    await heading2(page, "gus has the tag watched");
    assert.equal((await heat()).balance, 0);
    await close();
  },

  async "the page shows empty, loading and error states"() {
    await support.checkStates(server.base, { "/console/lists": /api\/v1\/lists/ });
    const json = { queues: [], ledgers: [], lists: [], policies: [] };
    const { page, close } = await open(
      `${server.base}/console/lists`,
      support.intercepting(/v1\/casework/, (route) => route.fulfill({ json })),
    );
    await page.getByText("No lists defined").waitFor();
    await close();
  },
};

support.run(checks, async () => {
  const pack = path.join(__dirname, "../../procedures/packs/wallet");
  server = await support.tollgate({ keys: `packs = [${JSON.stringify(pack)}]` });
  for (const spend_id of ["s1", "s2", "s3"]) {
    await server.post("/api/v1/wallet/spends", {
      wallet_id: "gus",
      spend_id,
      cents: 90_000,
      payee_id: "shop",
      device_id: "phone",
    });
  }
});
