// Tests the Rules page against a real server. Changes are verified through the API. See support.js for usage.
"use strict";

const assert = require("node:assert/strict");
const fs = require("node:fs");
const path = require("node:path");
const support = require("./support");

const { checkAppearance, choose, open, press, run, tollgate, until, write } = support;

const WALLET = "/api/v1/packs/wallet";
let server;

const button = (page, name) => page.getByRole("button", { name, exact: true });
const link = (page, name) => page.getByRole("link", { name, exact: true });
const row = (page, name) => page.getByRole("row", { name }).waitFor();
const shown = (page, text) => page.getByText(text).first().waitFor();
const editor = (page, name) => page.getByRole("textbox", { name });
const activePack = async (name) =>
  (await server.get("/api/v1/packs")).packs.find(({ pack }) => pack === name);
const draftText = async (name) => (await server.get(`${WALLET}/drafts/${name}`)).files["spends.toml"];
const saved = (page) => shown(page, /^Draft .*saved/);

const openRules = (address) =>
  open(`${server.base}/console/rules${address}`, {
    prepare: (page) => page.addInitScript(() => localStorage.setItem("tollgate.author", "ann")),
  });

const spend = (wallet_id, number, cents, device_id = `phone-of-${wallet_id}`) =>
  server.post("/api/v1/wallet/spends", {
    wallet_id,
    spend_id: `${wallet_id}-${number}`,
    cents,
    payee_id: "shop",
    device_id,
  });

async function prepare() {
  server = await tollgate();
  const packs = { wallet: ["spends.toml", "nightly.toml"], payments: ["assess.toml", "amount.csv"] };
  for (const [pack, names] of Object.entries(packs)) {
    const read = (name) => [
      name,
      fs.readFileSync(path.join(__dirname, "../../procedures/packs", pack, name), "utf8"),
    ];
    await server.post(`/api/v1/packs/${pack}`, {
      files: Object.fromEntries([...names, "schema.sql"].map(read)),
    });
  }
  for (const number of [1, 2, 3]) await spend("gus", number, 90_000);
  await spend("hal", 1, 42_000);
}

async function saveRule(page, name) {
  await button(page, "Save to draft").click();
  await row(page, new RegExp(`\\b${name}:? .* in draft`));
  await saved(page);
}

const checks = {
  async "uploaded chargebacks update rule performance"() {
    const { page, close } = await openRules("/wallet/performance");
    await button(page, "Upload chargebacks…").waitFor();
    await page.keyboard.press("u");
    const buffer = Buffer.from('sum;payment\n"1,5;gus-1\n1;gus-2\n2";hal-1\n2;nobody-1\n');
    await page.locator("input[type=file]").setInputFiles({ name: "lines.csv", mimeType: "text/csv", buffer });
    await write(page, page.getByLabel("ID column"), "payment");
    await shown(page, "tollgate rules label wallet.spends lines.csv --as chargeback --id-column payment");
    await press(page, button(page, "Upload"));
    await shown(page, "3 events labeled. 1 ID not found: nobody-1.");
    await row(page, /^over_limit 3 \D*2,700\.00 2 \D*1,800\.00 2 0 1 100% \([\d.]+%–100%\) 66\.7% \(/);
    await shown(page, "The outcome of 1 of 4 events is unknown: 1 declined");
    await link(page, "hal-1").waitFor();
    await checkAppearance(page, "rule-performance");
    await press(page, link(page, "over_limit").first());
    assert.equal(await editor(page, "Condition").textContent(), "is_over_limit");

    await server.post(`${WALLET}/policies/spends/suppress`, { holder: "ida", rules: ["burst"], lasts: "1h" });
    await link(page, "Cancel").click();
    await row(page, /^over_limit .* Active BLOCK 3 hits.* 75(\.0)?% .*2 of 2 labeled/);
    await row(page, /^burst .* Suppressed \(1\) /);
    await checkAppearance(page, "rules");
    await link(page, "3 hits of over_limit").click();
    await link(page, "gus-3").waitFor();
    await close();
  },

  async "a velocity rule is added without seeing TOML, and the file's comments survive"() {
    const before = (await activePack("wallet")).files["spends.toml"];
    const { page, close } = await openRules("");
    await press(page, link(page, "wallet"));
    await press(page, link(page, "Add rule").first());
    await write(page, page.getByLabel("More than"), "2");
    await choose(page, page.getByLabel("Per", { exact: true }), "device_id");
    await choose(page, page.getByLabel("Action"), "BLOCK");
    await shown(page, /^No errors/);
    assert.equal(await page.getByText(/\[\[rule]]|when =/).count(), 0);
    await press(page, button(page, "Show past matches"));
    await shown(page, /^1 hit \(25%\) in 4 events/);
    await shown(page, "No hit changes a decision.");
    await write(page, page.getByLabel("More than"), "0");
    await row(page, /^hal-1 .* chargeback PASS → BLOCK/);
    await checkAppearance(page, "rule-form");
    await write(page, page.getByLabel("More than"), "2");
    // The server runs one backtest at a time, and the release page starts another.
    await shown(page, /^1 hit \(25%\) in 4 events/);
    await saveRule(page, "device_velocity");
    await link(page, "Review and release").click();
    await button(page, "Deploy…").click();
    await button(page.getByRole("dialog"), "Deploy").click();
    await shown(page, "No undeployed changes");

    const actions = [];
    for (const wallet of ["a", "b", "c"]) actions.push((await spend(wallet, 1, 100, "shared")).action);
    assert.deepEqual(actions, ["PASS", "PASS", "BLOCK"]);
    const { files, version } = await activePack("wallet");
    assert.equal(files["spends.toml"].replace(/\[\[rule]]\nname = "device_velocity"\n(.+\n)+\n/, ""), before);
    assert.equal(version, 2);
    await until(async () => (await server.get(`${WALLET}/drafts`)).drafts.length === 0);
    await close();
  },

  async "the other templates match the right events in a scoring policy"() {
    const { page, close } = await openRules("/payments?template=block_list&field=device_id");
    await saveRule(page, "blocked_device");
    for (const [template, name, settings] of [
      ["Amount sum", "user_amount_sum", { "More than": 30 }],
      ["Distinct count", "device_user_count", { Per: "device_id", "More than": 1 }],
      ["First-seen value", "user_new_device", { Field: "device_id" }],
      ["Threshold", "amount_threshold", { Value: 20 }],
      ["Allow list", "allowed_user", {}],
    ]) {
      await link(page, "Add rule").click();
      await page.getByRole("radio", { name: template }).check();
      for (const [label, value] of Object.entries(settings)) {
        const field = page.getByLabel(label, { exact: true });
        await (typeof value === "number" ? field.fill(`${value}`) : field.selectOption(value));
      }
      await saveRule(page, name);
    }
    await page.getByRole("switch", { name: "Enable no_location" }).click();
    await row(page, /^No location no_location: .* Disabled in draft/);
    await link(page, "No device id").click();
    await button(page, "Delete…").click();
    await button(page, "Delete").click();
    await row(page, /^No device id no_device: .* Deleted in draft/);
    await saved(page);
    const { files } = await server.get("/api/v1/packs/payments/drafts/default");
    await server.post("/api/v1/packs/payments", { files });
    await server.post("/api/v1/lists/blocked_devices", { put: [{ entry: "stolen" }] });
    await server.post("/api/v1/lists/allowed_users", { put: [{ entry: "vip" }] });
    for (const [user_id, device_id, transaction_amount, action, rules] of [
      ["u", "d", 20, "APPROVE", []],
      ["u", "d", 10, "APPROVE", []],
      ["u", "e", 1, "REVIEW", ["user_amount_sum", "user_new_device"]],
      ["v", "d", 21, "REVIEW", ["device_user_count", "amount_threshold"]],
      ["w", "stolen", 1, "REJECT", ["blocked_device"]],
      ["vip", null, 31, "APPROVE", ["user_amount_sum", "amount_threshold", "allowed_user"]],
    ]) {
      const event = { user_id, transaction_amount, merchant_id: "m", payment_method: "card" };
      await server.post("/api/v1/risk/assess", { ...event, device_info: { device_id } });
      const [decision] = (await server.get(`/api/v1/decisions?entity=${user_id}`)).decisions;
      assert.deepEqual([decision.action, decision.rules], [action, rules]);
    }
    await close();
  },

  async "a condition is completed and its errors are underlined"() {
    const { page, close } = await openRules("/wallet?rule=regular&draft=completion");
    const condition = editor(page, "Condition");
    await write(page, condition, "wallet.trst > 1");
    assert.equal(await page.locator(".cm-lintRange-error").textContent(), "trst");
    await button(page, "Save to draft").click();
    await shown(page, /not saved.*did you mean trust/);
    await condition.press("Control+a");
    await condition.press("Backspace");
    for (const [typed, suggestion] of [
      ["wallet.sp", "spends"],
      [".wit", "within"],
      ['"1h").sum(s, s.cen', "cents"],
    ]) {
      await page.keyboard.insertText(typed);
      await page.getByRole("listbox").getByRole("option", { name: suggestion, selected: true }).waitFor();
      await page.keyboard.press("Tab");
    }
    // Real key presses, which must not trigger the page's shortcuts.
    await page.keyboard.type(") / 2 > 5");
    await saveRule(page, "regular");
    assert(
      (await draftText("completion")).includes(
        `'wallet.spends.within("1h").sum(s, s.cents) / 2 > 5'\ngive = `,
      ),
    );
    await close();
  },

  async "an invalid file is saved, and two tabs cannot overwrite each other"() {
    const lines = (await activePack("wallet")).files["spends.toml"].split("\n");
    const line = lines.findIndex((text) => text.includes("wallet.trust"));
    const address = `/wallet/files?draft=tabs&line=${line + 1}&column=${lines[line].indexOf("trust") + 1}`;
    const [one, two] = [await openRules(address), await openRules(address)];
    const type = async ({ page }, text) => {
      await page.locator(".cm-content:focus").waitFor();
      await page.keyboard.insertText(text);
    };
    await shown(two.page, /^No errors.* Ruleset \w{8}\./);
    await type(one, "x");
    await saved(one.page);
    await type(two, "y");
    await shown(two.page, "This draft was changed elsewhere");
    await two.page.reload();
    await shown(two.page, "wallet.ytrust");
    assert.match(await draftText("tabs"), /wallet\.xtrust/);
    await one.close();

    const { page } = two;
    await button(page, "Load their changes").click();
    await page.locator(".cm-lintRange-error", { hasText: "xtrust" }).waitFor();
    await shown(page, /did you mean trust/);
    await checkAppearance(page, "rule-files");
    await press(page, link(page, /^spends.toml, line/).first());
    await page.locator(".cm-content:focus").waitFor();
    await page.keyboard.press("Delete");
    await shown(page, "No undeployed changes");
    await two.close(["409"]);
  },

  async "a stale draft is merged with the other deployment"() {
    const { page, close } = await openRules("/wallet?rule=regular");
    await write(page, editor(page, "Condition"), "cents >= 2000");
    await saveRule(page, "regular");
    const { files } = await activePack("wallet");
    const theirs = files["spends.toml"].replace("heat = 70", "heat = 60");
    await server.post(WALLET, { files: { ...files, "spends.toml": theirs }, author: "bob" });
    await page.goto(`${server.base}/console/release/wallet`);
    await shown(page, "This draft is out of date");
    assert(await button(page, "Deploy…").isDisabled());
    await button(page, "Update draft").click();
    await page.getByText("This draft is out of date").waitFor({ state: "detached" });
    assert.equal(await draftText("default"), theirs.replace("cents >= 1000", "cents >= 2000"));
    await button(page, "Discard…").click();
    await button(page, "Discard").click();
    await shown(page, "No undeployed changes");
    await close(["503"]);
  },

  async "suggested rules are added to the draft"() {
    const columns = ["id", "at", "customer", "amount", "channel", "is_fraud"];
    const start = Date.now() - 100 * 86_400_000;
    const rows = Array.from({ length: 3000 }, (_, n) => {
      const amount = 10 + ((n * 37) % 490);
      const channel = ["web", "app", "phone"][n % 3];
      const isFraud = channel === "phone" && amount > 400 && n % 7 > 0;
      const at = new Date(start + n * 1_800_000).toISOString();
      return [`e${n}`, at, `c${n % 211}`, `${amount}.50`, channel, isFraud ? "1" : "0"];
    });
    // These few rows yield only rules for outliers, which miss most of the fraud.
    const data = btoa([columns, ...rows.slice(0, 200)].join("\n"));
    const { files } = await server.post("/api/v1/packs/orders/generate", { data });
    await server.post("/api/v1/packs/orders", { files });
    await server.post("/api/v1/packs/orders/policies/events/import", { columns, rows });

    const { page, close } = await openRules("/orders");
    await press(page, link(page, "Suggest rules"));
    await page.getByRole("table", { name: "Suggested rules" }).waitFor();

    // The number of rules depends on the time of day at which the events start.
    const someRow = (name) => page.getByRole("row", { name }).first().waitFor();
    await someRow(/phone.* \d+(\.\d)?% \([\d.]+%–[\d.]+%\)$/);
    await checkAppearance(page, "rule-suggestions");
    await press(page, button(page, "Add to draft"));
    await someRow(/phone.* New in draft/);
    await saved(page);
    const draft = await server.get("/api/v1/packs/orders/drafts/default");
    assert.equal(draft.files["schema.sql"], files["schema.sql"]);
    assert.match(draft.files["events.toml"], /when = .*phone/);
    await close(["503"]);
  },

  async "the page shows empty, loading and error states"() {
    const noPacks = support.intercepting("**/api/v1/packs", (route) =>
      route.fulfill({ json: { packs: [] } }),
    );
    const { page, close } = await open(`${server.base}/console/rules/wallet`, noPacks);
    await link(page, "Show all packs").click();
    await shown(page, "No rule packs deployed");
    await close();
    await support.checkStates(server.base, { "/console/rules": "**/api/v1/packs" });
  },
};

run(checks, prepare);
