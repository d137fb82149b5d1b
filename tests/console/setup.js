// Tests the Setup page against real servers. See support.js for usage.
"use strict";

const assert = require("node:assert/strict");
const { execFile } = require("node:child_process");
const fs = require("node:fs");
const path = require("node:path");
const { promisify } = require("node:util");
const { gzipSync } = require("node:zlib");
const support = require("./support");

const { checkAppearance, heading2, open, press, write } = support;
const PAYMENTS = path.join(__dirname, "../../procedures/packs/payments");

let node;

const button = (page, name) => page.getByRole("button", { name, exact: true });
const field = (page, name) => page.getByRole("combobox", { name, exact: true });
const row = (page, name) => page.getByRole("row", { name }).waitFor();
const upload = (page, name, content) =>
  page.locator("[type=file]").setInputFiles({ name, mimeType: "text/csv", buffer: Buffer.from(content) });

/** Runs a code sample, and returns its output. */
async function runSample(page, language, ...program) {
  await button(page, language).click();
  await page.getByRole("button", { name: language, exact: true, pressed: true }).waitFor();
  const code = await page.getByRole("region", { name: "Code samples" }).locator("pre").textContent();
  return (await promisify(execFile)(program[0], [program[1], code])).stdout;
}

/** An unsorted European export without IDs. One of its two frauds is large, and two rows are invalid. */
function bankExport() {
  const line = (n) => {
    const [amount, status] = [n === 7 ? "9.000,00" : "25,50", [7, 8].includes(n) ? "storno" : "ok"];
    return `${((n * 11) % 28) + 1}/03/2019 10:00;k${n % 60};${amount};"a ""b"";\r\nc";;${status}\r\n`;
  };
  const lines = Array.from({ length: 400 }, (_, n) => line(n)).join("");
  return `\ufeffDatum;Kunde Nr.;Betrag (€);Notiz;Notiz;Status\r\n${lines}gestern;k1;1,00;;;ok\r\nSumme;1`;
}

const checks = {
  async "the metro example makes a first decision and shows working code samples"() {
    const { page, close } = await open(`${node.base}/console/setup?tab=send`);
    await press(page, button(page, "Tap"));
    await page.getByText("Remaining Balance: 47.50").waitFor();
    await page.getByText("3 of 3 rules did not match").waitFor();
    await support.checkAccessibility(page);
    await write(page, page.getByLabel("Card", { exact: true }), "8");
    assert.match(await runSample(page, "curl", "sh", "-c"), /Card Invalid/);
    for (const [name, port] of [
      ["Python (VoltDB)", node.volt],
      ["Java", node.volt],
      ["kcat", node.kafka],
    ]) {
      await press(page, button(page, name));
      await page.locator("pre").getByText(port.split(":")[1]).waitFor();
    }
    await press(page, page.getByRole("link", { name: "View details" }));
    await page.getByText("no rule matched").first().waitFor();
    await close();
  },

  async "a policy event is sent from a form"() {
    const files = Object.fromEntries(
      fs.readdirSync(PAYMENTS).map((name) => [name, fs.readFileSync(path.join(PAYMENTS, name), "utf8")]),
    );
    await node.post("/api/v1/packs/payments", { files, skip_tests: true });
    const { page, close } = await open(`${node.base}/console/setup?tab=send`);
    await write(page, page.getByLabel("user_id"), "ann");
    await page.keyboard.press("Enter");
    await page.getByRole("link", { name: "View details" }).waitFor();
    const risky = { amount: "60000", emulator: "1", rooted: "1", located: "1", country: "XX" };
    for (const [name, value] of Object.entries(risky))
      await page.getByLabel(name, { exact: true }).fill(value);
    await page.keyboard.press("Enter");
    await page.getByText(/^Very large amount;/).waitFor();
    await close();
  },

  async "a user's own file is backtested without a terminal"() {
    const { page, close } = await open(`${node.base}/console/setup`);
    await upload(page, "My Bank.csv", bankExport());
    await row(page, /Datum Event time .* Betrag \(€\) Amount .* Notiz\.1/);
    await page.getByRole("checkbox", { name: "Kunde Nr." }).check();
    await field(page, "Currency").selectOption("EUR");
    await field(page, "Label").selectOption("Status");
    await page.getByText("set “Fraud values” with any of: ok, storno").waitFor();
    await page.getByRole("checkbox", { name: "storno" }).check();
    await page.getByText("schema.sql", { exact: true }).waitFor();
    await checkAppearance(page, "setup");
    await button(page, "Create pack and backtest").click();
    await page.getByText("1 of 400 events would have been flagged").waitFor();
    await row(page, /^Datum: invalid timestamp 'gestern'.* 802 1$/);
    await row(page, "2 fields, 6 expected 803 1");
    await row(page, "Fraud amount caught €9,000.00");
    await row(page, /REVIEW .* k7 €9,000.00 \d+ high_betrag.* storno/);
    await row(page, /^Precision 100% \([\d.]+%–100%\)$/);
    const curve = page.getByRole("region", { name: "Threshold curve" });
    await curve.getByRole("slider", { name: "Threshold:" }).press("Home");
    await curve.getByText(/^400 \(100/).waitFor();
    await support.checkAccessibility(page);
    await support.saveScreenshot(page, "setup-backtest", true);
    for (const sample of [
      ["curl", "sh", "-c"],
      ["Python", "python3", "-c"],
      ["Node", process.execPath, "-e"],
    ]) {
      assert.match(await runSample(page, ...sample), /APPROVE/);
    }

    await button(page, "Choose another file").click();
    await upload(page, "My Bank.csv.gz", gzipSync(bankExport().replace("gestern", "30/03/2019 10:00")));
    await button(page, "Use the name my_bank_2").waitFor();
    await button(page, "Import into my_bank.events").click();
    // The corrected row and the event from the code samples are new.
    await page.getByText("1 of 402 events would have been flagged").waitFor();
    await close(["503"]);
  },

  async "a Windows-1252 file with a split time is imported, and its history is charted"() {
    const line = (n) => {
      const date = new Date(Date.now() - (120 + (n % 30)) * 86_400_000).toISOString().slice(0, 10);
      return `${date};10:${10 + (n % 50)}:00;a${n % 40};a${n % 17};1.${100 + n};Café\n`;
    };
    const lines = Array.from({ length: 200 }, (_, n) => line(n));
    const text = `Date;Time;Account;Account;Amount;Shop\n${lines.join("")}`;
    const { page, close } = await open(`${node.base}/console/setup`);
    await upload(page, "transfers.csv", Buffer.from(text, "latin1"));
    await row(page, /Date Event time Time Event time Account Entity Account\.1 /);
    await page.getByRole("cell", { name: "Café" }).first().waitFor();
    assert.equal(await field(page, "Time part 2").inputValue(), "Time");
    await field(page, "Number format").selectOption("1.234,5");
    await button(page, "Create pack and backtest").click();
    await page.getByText(/of 200 events would have been flagged/).waitFor();
    const { decisions } = await node.get("/api/v1/decisions?pack=transfers&limit=1");
    assert(Number(decisions[0].amount) > 1000, decisions[0].amount);

    await press(page, page.getByRole("link", { name: "View history in Overview" }));
    await page.getByRole("link", { name: /^Imported 200/ }).waitFor();
    assert.equal(await page.getByText("Decline rate").count(), 0);
    await page.goto(`${node.base}/console/?policy=transfers.events`);
    await page.getByRole("link", { name: /^Imported 200/ }).waitFor();
    await checkAppearance(page, "overview-imported");
    await page.goto(`${node.base}/console/decisions?policy=transfers.events&from=all`);
    await page.getByText("Includes 200 imported events.").waitFor();
    await close(["503"]);
  },

  async "an old file without a header or with lines before it is read, and the Overview opens on its period"() {
    const line = (n) => `2018-04-${10 + (n % 9)} 10:${10 + (n % 50)},K${n % 120},${n}.25\n`;
    const lines = Array.from({ length: 300 }, (_, n) => line(n));
    const empty = await support.tollgate({ keys: "compiled_schemas = false" });
    const { page, close } = await open(`${empty.base}/console/setup`);
    await upload(page, "old.csv", `Statement 2018\n${lines.join("")}`);
    await row(page, /column_1 Event time column_2 Entity column_3 Amount/);
    await page.getByText("come from all 300 rows").waitFor();
    await page.getByLabel("Lines to skip").fill("11");
    await page.getByText("come from all 290 rows").waitFor();
    await button(page, "Create pack and backtest").click();
    await page.getByText(/of 290 events would have been flagged/).waitFor();

    await page.goto(`${empty.base}/console/`);
    await page.getByRole("link", { name: /^Imported 290/ }).waitFor();
    await support.saveScreenshot(page, "overview-2018", true);
    await page.goto(`${empty.base}/console/?from=-7d`);
    await press(page, page.getByRole("link", { name: "Show all events" }));
    await page.getByRole("link", { name: /^Imported 290/ }).waitFor();
    await page.goto(`${empty.base}/console/decisions?from=all`);
    await page.getByText("Includes 290 imported events.").waitFor();

    await empty.post("/api/v1/decide/old", { event_id: "live", column_2: "K1", column_3: 1 });
    await page.goto(`${empty.base}/console/`);
    await press(page, page.getByRole("link", { name: "Show imported events" }));
    await page.getByRole("link", { name: /^Imported 290/ }).waitFor();
    await close(["503"]);
  },

  async "identical rows without an ID are separate events across batches"() {
    const schema = "CREATE TABLE taps (card BIGINT NOT NULL, at TIMESTAMPTZ NOT NULL);";
    const partitioning = "PARTITION TABLE taps ON COLUMN card; CREATE INDEX by_card ON taps (card, at);";
    const policy = `policy = "taps"\n[event]\ntable = "taps"\ntime = "at"\n[entities]\nrider = "card"
      [[rule]]\nname = "zero"\nwhen = "card == 0"\naction = "DECLINE"\n[otherwise]\naction = "APPROVE"`;
    await node.post("/api/v1/packs/gates", {
      files: { "schema.sql": schema + partitioning, "taps.toml": policy },
    });

    const { page, close } = await open(`${node.base}/console/setup`);
    const lines = Array.from({ length: 1200 }, (_, n) => `${n % 600},2020-01-01\n`);
    const imported = await page.evaluate(
      async (text) => {
        const { importFile } = await import("/console/pages/setup/import.js");
        const target = { pack: "gates", policy: "taps", file: new Blob([text]) };
        return (await importFile(target, new AbortController().signal, () => {})).imported;
      },
      `card,at\n${lines.join("")}`,
    );
    assert.equal(imported, 1200);
    await close();
  },

  async "the import waits for the approval of a new pack"() {
    const empty = await support.tollgate({ keys: "compiled_schemas = false\nfour_eyes = true" });
    const { page, close } = await open(`${empty.base}/console/setup?tab=send`);
    await heading2(page, "No policies to try yet");
    await page.getByText("tollgate rules deploy DIR").waitFor();
    await page.getByRole("link", { name: "Backtest a file" }).click();
    await upload(page, "orders.csv", "at,amount\n2020-01-01,5\n2020-01-02,500\n");
    await button(page, "Request approval…").click();
    await page.getByLabel("Your name").fill("ann");
    await button(page, "Request approval").click();
    const approver = await open(await page.getByRole("link", { name: /release\/orders$/ }).textContent());
    // Once the pack exists, this page may start a backtest, which would race with the other page's import.
    await approver.page.route(/\/backtest$/, () => {});
    await approver.page.getByRole("button", { name: "Approve…" }).click();
    await approver.page.getByLabel("Your name").fill("bob");
    await button(approver.page, "Approve").click();
    await page.getByText("of 2 events would have been flagged").waitFor();
    await button(approver.page, "Edit tests").click();
    await approver.page.getByText("[[case]]").first().waitFor();
    await approver.close();
    await close();
  },

  async "a large file is read in chunks, with or without compression"() {
    const { page, close } = await open(`${node.base}/console/setup`);
    const found = await page.evaluate(async () => {
      const { post } = await import("/console/lib/http.js");
      const { readRows } = await import("/console/pages/setup/file.js");
      const note = (n) => `é"${"\r\n,".repeat(n % 5)}${'€"'.repeat(200)}`;
      const lines = Array.from({ length: 2500 }, (_, n) => `${n},"${note(n).replaceAll('"', '""')}"\r\n`);
      const plain = new Blob(["n,note\r\n", lines.join("")]);
      const compressed = await new Response(plain.stream().pipeThrough(new CompressionStream("gzip"))).blob();

      const read = async (file) => {
        const chunks = await Array.fromAsync(readRows(file, {}, post));
        const rows = chunks.flatMap((chunk) => chunk.rows);
        return [chunks.length, rows.filter(({ fields }, n) => fields.join() === `${n},${note(n)}`).length];
      };
      return [await read(plain), await read(compressed)];
    });
    assert.deepEqual(found, Array(2).fill([3, 2500]));
    await upload(page, "book.csv", "PK\x03\x04\0\0");
    await page.getByRole("alert").getByText("not a CSV file").waitFor();
    await close(["422"]);
  },

  async "the page shows loading and error states"() {
    await support.checkStates(node.base, { "/console/setup?tab=send": /openapi/ });
  },
};

support.run(checks, async () => (node = await support.tollgate()));
