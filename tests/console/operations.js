// Tests the streams, SQL and cluster pages against a real server. Cluster failures are simulated by adding
// nodes to that server's status response. See support.js for usage.
"use strict";

const assert = require("node:assert/strict");
const fs = require("node:fs");
const support = require("./support");

const { checkAccessibility, checkAppearance, checkStates, checkTree, heading, open, press, write } = support;

/** An export to an unreachable broker. */
const EXPORT = '[[export]]\nname = "alerts"\nbrokers = "127.0.0.1:1"\nstreams = ["CARD_ALERT_EXPORT"]';
const RECHARGES = 30;

let node;

const member = (member, role, more) => ({
  member,
  name: `n${member}`,
  role,
  is_alive: true,
  is_caught_up: true,
  is_receiving: false,
  committed_index: 900,
  impediment: null,
  warnings: [],
  clock_offset_ms: 0,
  version: "0.1.0",
  http: `n${member}.example:8080`,
  differs_in: [],
  ...more,
});

/** Waits until the page's header shows each of the texts. */
async function summary(page, ...texts) {
  for (const text of texts) await page.locator(".page-header").getByText(text, { exact: true }).waitFor();
}

/** Accepts a completion with Tab. */
async function complete(page, name) {
  await page.getByRole("option", { name, exact: true, selected: true }).waitFor();
  await page.keyboard.press("Tab");
}

async function runSql(page, statement) {
  await write(page, page.getByRole("textbox", { name: "Statement" }), statement);
  await page.keyboard.press("Control+Enter");
}

const checks = {
  async "streams can be browsed by keyboard and a blocked export is reported"() {
    const { page, close } = await open(`${node.base}/console/streams`);
    await page
      .getByText("Export alerts of CARD_ALERT_EXPORT is waiting for its destination (30 rows behind)")
      .waitFor();
    await checkAppearance(page, "streams");
    await page.keyboard.press("j");
    await page.keyboard.press("Enter");
    await heading(page, "CARD_ALERT_EXPORT");
    await page.getByText("30 rows written, 30 retained").waitFor();
    await checkAppearance(page, "stream");
    const { partitions } = (await node.get("/api/v1/streams")).streams[0];
    const { partition } = partitions.find((item) => item.next_offset > 0);
    await press(page, page.getByRole("link", { name: `Partition ${partition}` }));
    await press(page, page.getByRole("button", { name: "Older rows" }));
    await page.getByRole("cell", { name: `${partition}:0`, exact: true }).waitFor();
    await page.goto(`${node.base}/console/streams/trips`);
    await page.getByText("No rows.").waitFor();
    await close();
  },

  async "a stopped import is listed with its lag and its error"() {
    const stopped = {
      ...{ name: "pays", topic: "payments", target: "policy shop.pay", state: "stopped" },
      ...{ error: "topic payments was deleted", lag_records: 1200, records: 7, dead_letters: 0 },
    };
    const { page, close } = await open(
      `${node.base}/console/streams`,
      support.intercepting(/v1\/imports/, (route) => route.fulfill({ json: { imports: [stopped] } })),
    );
    await page.getByText(/Import pays has stopped\..*topic payments was deleted/).waitFor();
    await page.getByRole("row", { name: "pays payments policy shop.pay stopped 7 1,200 0" }).waitFor();
    await checkAppearance(page, "imports");
    await close();
  },

  async "the SQL editor completes, runs, downloads and recalls statements but never runs a link"() {
    const { page, close } = await open(`${node.base}/console/sql?query=DELETE+FROM+cards`);
    const editor = page.getByRole("textbox", { name: "Statement" });
    await write(page, editor, "SELECT card_id, name, expires, bal");
    await complete(page, "balance");
    await page.keyboard.insertText(" FROM card_e");
    await complete(page, "card_events");
    for (const _ of "_events") await page.keyboard.press("Backspace");
    await page.keyboard.insertText("s");
    assert.equal(await editor.textContent(), "SELECT card_id, name, expires, balance FROM cards");
    await page.keyboard.press("Control+Enter");
    await page.getByText(/^1 row in/).waitFor();
    await checkAppearance(page, "sql");
    const [file] = await Promise.all([
      page.waitForEvent("download"),
      press(page, page.getByRole("button", { name: "Download CSV" })),
    ]);
    const lines = `card_id,name,expires,balance\r\n1,"'=1, ""Ann""",2030-01-02T03:04:05.000006Z,3000\r\n`;
    assert.equal(fs.readFileSync(await file.path(), "utf8"), lines);
    const [parquet] = await Promise.all([
      page.waitForEvent("download"),
      press(page, page.getByRole("button", { name: "Download Parquet" })),
    ]);
    assert.match(fs.readFileSync(await parquet.path(), "latin1"), /^PAR1.*=1, "Ann".*balance.*PAR1$/s);

    await runSql(page, "SELECT nothing FROM cards");
    await page
      .getByRole("alert")
      .getByText(/nothing/i)
      .waitFor();
    await runSql(page, "CREATE TABLE big (n BIGINT)");
    await page.getByRole("button", { name: "big", exact: true }).waitFor();
    await runSql(page, "INSERT INTO big VALUES (9007199254740993)");
    await page.getByText(/^1 row changed/).waitFor();
    await runSql(page, "SELECT * FROM big");
    await page.getByRole("cell", { name: "9007199254740993" }).waitFor();
    await press(page, page.getByRole("button", { name: "SELECT nothing FROM cards" }));
    assert.equal(await editor.textContent(), "SELECT nothing FROM cards");

    await page.getByRole("button", { name: "tollgate.reviews" }).waitFor();
    await write(page, editor, "SELECT * FROM tollgate.rev");
    await complete(page, "reviews");
    await page.keyboard.press("Control+Enter");
    await page.getByText("No rows returned.").waitFor();

    const rows = `[${"[7],".repeat(999_999)}[7]]`;
    const body = `{"status":"ok","results":[{"columns":[{"name":"N","type":"BIGINT"}],"rows":${rows}}]}`;
    await page.route(/v1\/sql/, (route) => route.fulfill({ body }));
    await runSql(page, "SELECT * FROM big");
    await page.getByText("Showing 500 of 1,000,000 rows").waitFor();
    await close(["422"]);
  },

  async "a snapshot is taken by keyboard, and its command is shown"() {
    const { page, close } = await open(`${node.base}/console/cluster`);
    await summary(page, "Warning", /^Export alerts/);
    await press(page, page.getByRole("button", { name: "Take snapshot" }));
    await page.getByRole("dialog").getByText(`curl -X POST ${node.base}/api/v1/admin/snapshot`).waitFor();
    await checkAccessibility(page);
    await page.keyboard.press("Enter");
    await page.getByText(/Wrote snapshot \(.*\)/).waitFor();
    await checkAppearance(page, "cluster-alone");
    await close();
  },

  async "an unhealthy cluster shows issues and remedies"() {
    const status = { ...(await node.get("/api/v1/status")), exports: [] };
    const nodes = [member(1, "leader"), member(2, "follower"), member(3, "follower")];
    status.cluster = { id: "c1", term: 2, nodes, leader_changes: [] };
    // The page receives this status repeatedly, so a transient stall captured in it would never end.
    Object.assign(status.service, { long_calls: [], outage: null, writes_refused: null });
    Object.assign(status.machine, { disk_free_bytes: 412e9, memory_bytes: 64e9 });
    const { page, close } = await open(
      `${node.base}/console/cluster`,
      support.intercepting(/v1\/status/, (route) => route.fulfill({ json: status })),
    );
    await summary(page, "Healthy", "3 nodes, leader n1");
    status.service.pack_errors = [{ pack: "shop", file: "pay.toml", line: 7, message: "window too long" }];
    await page.getByText("Pack shop has an error at pay.toml:7: window too long.").first().waitFor();
    status.service.pack_errors = [];
    status.service.awaits_promotion = true;
    status.service.failing_work = [{ kind: "task", name: "SWEEP", state: "failing" }];
    await page.getByText("This restored copy sends no backups").first().waitFor();
    await page.getByText("The task SWEEP is failing.").first().waitFor();
    status.service.awaits_promotion = false;
    status.service.failing_work = [];
    nodes[1] = member(2, "follower", { is_alive: false, is_caught_up: false });
    nodes[2] = member(3, "follower", { impediment: "clock", clock_offset_ms: 4100 });
    await summary(
      page,
      "Critical",
      "n2 is unreachable. One more failure will cause an outage. (+1 more issue)",
    );
    await checkAppearance(page, "cluster");
    await checkTree(page, "cluster", (tree) =>
      tree.slice(tree.indexOf('  - region "Issues"'), tree.indexOf('  - list "This node"')).trimEnd(),
    );

    await page.route(/cluster\/remove/, (route) =>
      route.fulfill(support.errorResponse(409, "refused", `not ${route.request().postDataJSON().node}`)),
    );
    await press(page, page.getByRole("button", { name: "Remove: n2" }));
    await page.getByRole("dialog").getByText("tollgate cluster remove n2").waitFor();
    await page.keyboard.press("Enter");
    await page.getByRole("alert").getByText("not n2.").waitFor();
    await page.keyboard.press("Escape");
    nodes[2].is_alive = false;
    await summary(page, /^The cluster has no leader and cannot serve calls/);
    status.backup = { last_success_us: 0, error: "the bucket is gone", pruning_error: null };
    await page.getByText(/^No successful backup\. .* the bucket is gone\.$/).waitFor();
    await close(["409"]);
  },

  async "pages show loading and error states"() {
    await checkStates(node.base, {
      "/console/streams": /v1\/streams/,
      "/console/sql": /api\/1\.0/,
      "/console/cluster": /v1\/status/,
    });
  },
};

support.run(checks, async () => {
  node = await support.tollgate({ tables: EXPORT });
  const call = (procedure, parameters) => node.post(`/api/v1/procedures/${procedure}`, { parameters });
  await call("STATIONS.insert", [4, "Harvard", 250, 1]);
  await call("CARDS.insert", { card_id: 1, name: '=1, "Ann"', expires: "2030-01-02 03:04:05.000006" });
  await Promise.all(Array.from({ length: RECHARGES }, () => call("RechargeCard", [1, 100, 4])));
});
