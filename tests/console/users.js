// Tests authentication, users, roles and the audit log against a real server. Each test depends on the
// previous one. See support.js for usage.
"use strict";

const assert = require("node:assert/strict");
const support = require("./support");

const { checkAccessibility, checkAppearance, checkStates, checkTree, heading, open, press, tabTo, write } =
  support;
const [FIRST, SECOND, THIRD] = ["the first password", " ends in a space ", "a third password"];

let node, administrator;

async function setPassword(page, password, again = password) {
  await write(page, page.getByLabel("New password (at least 12"), password);
  await write(page, page.getByLabel("Confirm password"), again);
}

async function logIn(page, name, password) {
  await write(page, page.getByLabel("Username"), name);
  await write(page, page.getByLabel("Password"), password);
  await page.keyboard.press("Enter");
}

async function tick(page, name) {
  await tabTo(page, page.getByRole("checkbox", { name }));
  await page.keyboard.press("Space");
}

const checks = {
  async "creating the first administrator enables authentication"() {
    administrator = await open(`${node.base}/`);
    const { page } = administrator;
    await press(page, page.getByRole("link", { name: "Set up authentication" }));
    await setPassword(page, FIRST, THIRD);
    await page.keyboard.press("Enter");
    await page.getByText("Passwords do not match.").waitFor();
    await checkAppearance(page, "admin-open");
    await setPassword(page, FIRST);
    await page.keyboard.press("Enter");
    await page.getByText("1 active user").waitFor();
    assert.equal((await fetch(`${node.base}/api/v1/streams`)).status, 401);
  },

  async "a role and a user are added by keyboard"() {
    const { page } = administrator;
    await press(page, page.getByRole("link", { name: "Roles" }));
    await page.getByText("(0 custom)").waitFor();
    await page.keyboard.press("a");
    await page.keyboard.insertText("tills");
    await tick(page, /^STREAMREAD/);
    await write(page, page.getByLabel("Individual procedures"), "call:RechargeCard");
    await checkAccessibility(page);
    await support.saveScreenshot(page, "admin-role-dialog");
    await page.keyboard.press("Enter");
    await page.getByRole("row", { name: /tills .*STREAMREAD.*call:RechargeCard/ }).waitFor();
    await checkAppearance(page, "admin-roles");

    await press(page, page.getByRole("link", { name: "Users" }));
    await page.getByText("1 active user").waitFor();
    await page.keyboard.press("a");
    await page.keyboard.insertText("ann");
    await setPassword(page, SECOND);
    await tick(page, /^tills/);
    await support.saveScreenshot(page, "admin-user-dialog");
    await page.keyboard.press("Enter");
    await page.getByText("User ann added.").waitFor();
    await page.getByText("2 active users").waitFor();
    await checkAppearance(page, "admin");
    await checkTree(page, "admin");
  },

  async "a user logs in, sees only permitted pages, changes their password and is disabled"() {
    const { page, close } = await open(`${node.base}/console/streams/FRAUD`);
    await logIn(page, "ann", FIRST);
    await page.getByText("Incorrect username or password.").waitFor();
    await checkAppearance(page, "login");
    await logIn(page, "ann", SECOND);
    await heading(page, "FRAUD");
    await page.getByText(/^0 rows written/).waitFor();
    assert.deepEqual(
      await page.getByRole("navigation", { name: "Pages" }).getByRole("link").allTextContents(),
      ["Streams"],
    );
    await page.goto(`${node.base}/console/sql`);
    await page.getByText("Permission denied: this page requires SQLREAD.").waitFor();

    await press(page, page.getByRole("link", { name: "ann (tills)" }));
    await write(page, page.getByLabel("Current password"), SECOND);
    await setPassword(page, THIRD);
    await checkAppearance(page, "account");
    await page.keyboard.press("Enter");
    await page.getByText("Password changed.").waitFor();
    await press(page, page.getByRole("button", { name: "Log out" }));
    await heading(page, "Log in to Tollgate");
    await page.goto(`${node.base}/console/login?next=//elsewhere.example/`);
    await logIn(page, "ann", THIRD);
    await page.waitForURL(`${node.base}/console/streams`);

    await press(administrator.page, administrator.page.getByRole("button", { name: "Disable: ann" }));
    await administrator.page.keyboard.press("Enter");
    await heading(page, "Log in to Tollgate");
    await close(["401"]);
  },

  async "the audit log records the changes"() {
    const { page, close } = administrator;
    await press(page, page.getByRole("link", { name: "Audit log" }));
    await page
      .getByRole("row", { name: /admin .*tills/ })
      .first()
      .waitFor();
    await checkAppearance(page, "admin-audit");
    const storageState = await page.context().storageState();
    await close();
    await checkStates(
      node.base,
      { "/console/admin": /v1\/users/, "/console/admin/audit": /v1\/audit/ },
      { storageState },
    );
  },

  async "single sign-on is offered when configured"() {
    const json = { user: null, roles: [], permissions: [], login_required: true, single_sign_on: true };
    const { page, close } = await open(
      `${node.base}/console/sql`,
      support.intercepting(/v1\/session$/, (route) => route.fulfill({ json })),
    );
    const link = page.getByRole("link", { name: "Log in with single sign-on" });
    assert.equal(await link.getAttribute("href"), "/api/v1/session/oidc?next=%2Fconsole%2Fsql");
    await close();
  },
};

support.run(checks, async () => (node = await support.tollgate()));
