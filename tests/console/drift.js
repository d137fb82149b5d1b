// Tests the Drift page and the warning on the Overview. See support.js for usage.
"use strict";

const assert = require("node:assert/strict");
const support = require("./support");

const { checkAccessibility, checkAppearance, checkStates, heading, heading2, open, press } = support;
const POLICY = "/api/v1/packs/shop/policies/orders";
const HOUR_MS = 3_600_000;

const FILES = {
  "schema.sql": `CREATE TABLE orders (customer BIGINT NOT NULL, at TIMESTAMP NOT NULL, amount BIGINT,
      device VARCHAR(16), country VARCHAR(2));
    PARTITION TABLE orders ON COLUMN customer;
    CREATE INDEX orders_of_customer ON orders (customer, at);`,
  "orders.toml": `policy = "orders"
    event = { table = "orders", time = "at" }
    entities = { buyer = "customer" }
    otherwise = { action = "ALLOW" }
    features = { doubled = "amount * 2" }
    rule = [{ name = "large", when = "amount > 500", action = "DENY" }]`,
};

let server;

const rowOf = (page, table, name) => page.getByRole("table", { name: table }).getByRole("row", { name });

async function prepare() {
  server = await support.tollgate();
  await server.post("/api/v1/packs/shop", { files: FILES });

  // Today's amounts are in cents, and a quarter of today's devices are missing.
  const now = Date.now();
  for (const days of [7, 0]) {
    const at = new Date(now - (24 * days + 2) * HOUR_MS).toISOString();
    const rows = Array.from({ length: 1000 }, (_, customer) => [
      customer,
      at,
      (1 + (customer % 90)) * (days === 0 ? 100 : 1),
      days === 0 && customer % 4 === 0 ? null : `d${customer}`,
      ["DE", "DE", "FR"][customer % 3],
    ]);
    await server.post(`${POLICY}/import`, {
      columns: ["customer", "at", "amount", "device", "country"],
      rows,
    });
  }
  await server.get(`${POLICY}/drift`);
}

const checks = {
  async "the overview's warning leads to the histograms"() {
    const { page, close } = await open(`${server.base}/console/`);
    const warning = page.locator(".notice", { hasText: /Drift in shop.orders.* in amount, device\./ });
    await press(page, warning.getByRole("link", { name: "Compare" }));
    await heading(page, "Drift");
    await heading2(page, "amount");
    await rowOf(page, "Variables", /country.*0\.00 Stable/).waitFor();
    await page.getByText("Only fields are compared.").waitFor();
    await checkAppearance(page, "drift");

    await press(page, rowOf(page, "Variables", /device.*Drifted/));
    await page.reload();
    await rowOf(page, "Histogram of device", "missing 0% 25%").waitFor();
    await press(page, rowOf(page, "Variables", /doubled.*Too little data/));
    await page.getByText("at least 200 values").waitFor();
    await close();
  },

  async "other periods can be chosen"() {
    const { page, close } = await open(`${server.base}/console/drift`);
    const option = (group, name) => page.getByRole("group", { name: group }).getByRole("button", { name });
    await press(page, option("Recent period", "1h"));
    await page.getByText("Too few recent events.").waitFor();
    await checkAccessibility(page);

    await press(page, option("Recent period", "24h"));
    const response = page.waitForResponse(/baseline_from=/);
    await press(page, option("Baseline", "30d"));
    assert.equal((await (await response).json()).baselines.length, 1);
    await rowOf(page, "Variables", /amount.*Drifted/).waitFor();
    await close();
  },

  async "the page survives server failures"() {
    await checkStates(server.base, { "/console/drift": "**/policies/orders/drift*" });
  },
};

support.run(checks, prepare);
