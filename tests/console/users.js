// From an open node to one with users, roles and an audit trail, with a real server. Each check goes on from the
// one before. support.js says how to run it.
"use strict";

const assert = require("node:assert/strict");
const support = require("./support");

const { checkAccessibility, checkLooks, checkStates, checkTree, heading, open, press, tabTo, write } =
  support;
const [FIRST, SECOND, THIRD] = ["the first password", " ends in a space ", "a third password"];

let node, administrator;

async function setPassword(page, password, again = password) {
  await write(page, page.getByLabel("New password, 12"), password);
  await write(page, page.getByLabel("The same again"), again);
}

async function logIn(page, name, password) {
  await write(page, page.getByLabel("Name"), name);
  await write(page, page.getByLabel("Password"), password);
  await page.keyboard.press("Enter");
}

async function tick(page, name) {
  await tabTo(page, page.getByRole("checkbox", { name }));
  await page.keyboard.press("Space");
}

const checks = {
  async "an open node gets its first password"() {
    administrator = await open(`${node.base}/`);
    const { page } = administrator;
    await press(page, page.getByRole("link", { name: "No password yet: set one" }));
    await setPassword(page, FIRST, THIRD);
    await page.keyboard.press("Enter");
    await page.getByText("The two passwords differ.").waitFor();
    await checkLooks(page, "admin-open");
    await setPassword(page, FIRST);
    await page.keyboard.press("Enter");
    await heading(page, "1 user can log in.");
    assert.equal((await fetch(`${node.base}/api/v1/streams`)).status, 401);
  },

  async "a role and a user are added by keyboard"() {
    const { page } = administrator;
    await press(page, page.getByRole("link", { name: "Roles" }));
    await heading(page, /0 of your own/);
    await page.keyboard.press("a");
    await page.keyboard.insertText("tills");
    await tick(page, /^STREAMREAD/);
    await write(page, page.getByLabel("Single procedures"), "call:RechargeCard");
    await checkAccessibility(page);
    await support.picture(page, "admin-role-dialog");
    await page.keyboard.press("Enter");
    await page.getByRole("row", { name: /tills .*STREAMREAD.*call:RechargeCard/ }).waitFor();
    await checkLooks(page, "admin-roles");

    await press(page, page.getByRole("link", { name: "Users" }));
    await heading(page, "1 user can log in.");
    await page.keyboard.press("a");
    await page.keyboard.insertText("ann");
    await setPassword(page, SECOND);
    await tick(page, /^tills/);
    await support.picture(page, "admin-user-dialog");
    await page.keyboard.press("Enter");
    await heading(page, "2 users can log in.");
    await checkLooks(page, "admin");
    await checkTree(page, "admin");
  },

  async "a user logs in, sees only what she may, changes her password and is shut out"() {
    const { page, close } = await open(`${node.base}/console/streams/FRAUD`);
    await logIn(page, "ann", FIRST);
    await page.getByText("The name or the password is wrong.").waitFor();
    await checkLooks(page, "login");
    await logIn(page, "ann", SECOND);
    await heading(page, /^FRAUD has had 0 rows/);
    assert.deepEqual(
      await page.getByRole("navigation", { name: "Pages" }).getByRole("link").allTextContents(),
      ["Streams"],
    );
    await page.goto(`${node.base}/console/sql`);
    await page.getByText("You have no permission: this page needs SQLREAD.").waitFor();

    await press(page, page.getByRole("link", { name: "ann (tills)" }));
    await write(page, page.getByLabel("Present password"), SECOND);
    await setPassword(page, THIRD);
    await checkLooks(page, "account");
    await page.keyboard.press("Enter");
    await page.getByText("Your password is changed.").waitFor();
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

  async "the audit trail has what was done"() {
    const { page, close } = administrator;
    await press(page, page.getByRole("link", { name: "Audit trail" }));
    await page
      .getByRole("row", { name: /admin .*tills/ })
      .first()
      .waitFor();
    await checkLooks(page, "admin-audit");
    const storageState = await page.context().storageState();
    await close();
    await checkStates(
      node.base,
      { "/console/admin": /v1\/users/, "/console/admin/audit": /v1\/audit/ },
      { storageState },
    );
  },

  async "single sign-on is offered where there is one"() {
    const json = { user: null, roles: [], permissions: [], login_required: true, single_sign_on: true };
    const { page, close } = await open(
      `${node.base}/console/sql`,
      support.answering(/v1\/session$/, (route) => route.fulfill({ json })),
    );
    const link = page.getByRole("link", { name: "Log in with single sign-on" });
    assert.equal(await link.getAttribute("href"), "/api/v1/session/oidc?next=%2Fconsole%2Fsql");
    await close();
  },
};

support.run(checks, async () => (node = await support.tollgate()));
