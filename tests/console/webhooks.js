// Tests the Webhooks tab, and verifies its deliveries with the official Standard Webhooks library.
"use strict";

const assert = require("node:assert/strict");
const { once } = require("node:events");
const http = require("node:http");
const { text } = require("node:stream/consumers");
const { Webhook } = require("standardwebhooks");
const {
  atEnd,
  checkAccessibility,
  checkAppearance,
  checkStates,
  open,
  run,
  tollgate,
  until,
} = require("./support");

const FILES = {
  "schema.sql": `CREATE TABLE rides (rider VARCHAR(20) NOT NULL, at TIMESTAMP NOT NULL,
      id VARCHAR(20) NOT NULL);
    PARTITION TABLE rides ON COLUMN rider; CREATE INDEX rides_of_rider ON rides (rider, at);`,
  "rides.toml": `policy = "rides"
    event = { table = "rides", time = "at", id = "id" }
    entities = { rider = "rider" }
    http = { path = "/rides" }
    review = { a_day = 10 }
    otherwise = { action = "REVIEW" }`,
};

let server;
const endpoint = { status: 500, requests: [] };

async function prepare() {
  server = await tollgate();
  await server.post("/api/v1/packs/taxi", { files: FILES });
  const listener = http.createServer(async (request, response) => {
    endpoint.requests.push([await text(request), request.headers]);
    response.writeHead(endpoint.status).end();
  });
  await once(listener.listen(0, "127.0.0.1"), "listening");
  atEnd(() => listener.close());
  endpoint.url = `http://127.0.0.1:${listener.address().port}/webhooks/tollgate`;
}

const verifyLast = (secret) => new Webhook(secret).verify(...endpoint.requests.at(-1));

const checks = {
  "loading and error states": () =>
    checkStates(server.base, { "/console/admin/webhooks": "**/v1/webhooks*" }),

  async "an administrator adds, repairs, rotates and deletes a webhook"() {
    const { page, close } = await open(`${server.base}/console/admin/webhooks`);
    const click = (name) => page.getByRole("button", { name, exact: true }).click();
    const takeSecret = async () => {
      const secret = await page.getByText(/^whsec_/).textContent();
      await click("Done");
      await page.getByText(/whsec_/).waitFor({ state: "detached" });
      return secret;
    };
    await click("Add webhook");
    await page.getByLabel("Name").fill("checkout");
    await page.getByLabel("Endpoint URL").fill("http://[fd00:ec2::254]/");
    await page.getByLabel("finding.created").uncheck();
    await click("Add");
    await page.getByText("must not be a link-local or metadata address").waitFor();
    await checkAccessibility(page);
    await page.getByLabel("Endpoint URL").fill(endpoint.url);
    await click("Add");
    const secrets = [await takeSecret()];
    assert.deepEqual((await server.get("/api/v1/webhooks/checkout")).events, ["review.closed"]);

    await server.post("/rides", { id: "ride-1", rider: "Zoë" });
    const verdict = { id: "ride-1", state: "closed", verdict: "genuine", reviewer: "eve" };
    await server.post("/api/v1/packs/taxi/policies/rides/reviews", verdict);
    await page.getByText("1 message could not be delivered. Last error: HTTP status 500.").waitFor();
    await checkAppearance(page, "webhooks");
    await click("Show messages");
    await page.getByRole("link", { name: "ride-1" }).waitFor();
    await checkAccessibility(page);
    await page.keyboard.press("Escape");
    await until(() => endpoint.requests.length > 1);
    await page.route("**/retry", (route) => {
      endpoint.status = 204;
      return route.continue();
    });
    await click("Retry now");
    await page.getByText("Active", { exact: true }).waitFor();
    const { type, data } = verifyLast(secrets[0]);
    assert.deepEqual([type, data.event_id, data.entity_key], ["review.closed", "ride-1", "Zoë"]);
    assert.equal(new Set(endpoint.requests.map(([, headers]) => headers["webhook-id"])).size, 1);

    for (const label of ["In 24 hours", "Now"]) {
      await click("Rotate secret");
      await page.getByLabel("The current secret expires").selectOption({ label });
      await click("Rotate");
      secrets.unshift(await takeSecret());
      endpoint.requests.length = 0;
      await click("Send test");
      await until(() => endpoint.requests.length);
      assert.equal(verifyLast(secrets[0]).type, "webhook.test");
      if (label === "Now") assert.throws(() => verifyLast(secrets[1]), /No matching signature/);
      else verifyLast(secrets[1]);
    }
    await click("Disable");
    await page.getByText("because an administrator disabled it").waitFor();
    await click("Delete checkout");
    await click("Delete");
    await page.getByText("No webhooks yet").waitFor();
    await close(["422"]);
  },
};

run(checks, prepare);
