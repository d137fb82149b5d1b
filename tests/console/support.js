// The browser test harness: starts Chromium and Tollgate, and provides shared assertions. Usage:
//
//   NODE_PATH=target/test-tools/console/node_modules node tests/console/SCRIPT SCREENSHOTS TOLLGATE
//
// SCREENSHOTS is the output directory for screenshots, and TOLLGATE is the server binary. Environment:
//
//   ONLY=text        Runs only the tests whose names contain the text.
//   UPDATE_EXPECT=1  Rewrites the `.tree` snapshots.
//   PATIENCE_MS=n    Sets the timeout for each wait.
//
// To test edits without a rebuild, set TOLLGATE_CONSOLE_DIR to the absolute path of crates/api-http/console.
"use strict";

const assert = require("node:assert/strict");
const { execFile, spawn } = require("node:child_process");
const { once } = require("node:events");
const fs = require("node:fs");
const os = require("node:os");
const path = require("node:path");
const { setTimeout: sleep } = require("node:timers/promises");
const { promisify } = require("node:util");
const axe = require("axe-core");
const { chromium } = require("playwright-core");

const [screenshotDirectory, program] = process.argv.slice(2).map((provided) => path.resolve(provided));

/** The default is generous because the machine may be heavily loaded. */
const TIMEOUT_MS = Number(process.env.PATIENCE_MS ?? 180_000);

/** Flags that disable Chromium's background network traffic. */
const QUIET = [
  "--disable-quic",
  "--disable-background-networking",
  "--disable-component-update",
  "--disable-sync",
];
const PORTS = ["volt", "http", "kafka", "postgres"];
const WIDE = { width: 1280, height: 860 };
const PHONE = { width: 390, height: 800 };
const VIEW = { viewport: WIDE, timezoneId: "Europe/Berlin", locale: "en-GB" };

let browser;
const cleanups = [];
const serverLogs = [];

/** Registers a cleanup function to run after all tests. */
const atEnd = (cleanup) => cleanups.push(cleanup);

/** Runs in the page. The console abandons a request after ten seconds, which a busy machine can exceed. */
function extendRequestTimeouts(ms) {
  AbortSignal.timeout = AbortSignal.timeout.bind(AbortSignal, ms);
}

/**
 * Opens a page in a new browser context. `now` freezes the page's clock, and `prepare(page)` runs before it
 * loads. The returned `close(expected)` fails on any page error, console message or cross-origin request that
 * does not contain one of the `expected` strings.
 */
async function open(address, { now, prepare, ...options } = {}) {
  const context = await browser.newContext({ ...VIEW, ...options });
  context.setDefaultTimeout(TIMEOUT_MS);
  await context.addInitScript(extendRequestTimeouts, TIMEOUT_MS);
  const page = await context.newPage();
  const errors = [];
  const { origin } = new URL(address);
  page.on("pageerror", (error) => errors.push(error.stack));
  page.on("console", (message) => errors.push(`${message.text()} (${message.location().url})`));
  page.on(
    "request",
    (request) =>
      new URL(request.url()).origin === origin || errors.push(`cross-origin request to ${request.url()}`),
  );
  context.errors = errors;
  if (now) await page.clock.setFixedTime(now);
  // The fake clock replaces the timer functions, so install it before `prepare` can wrap them.
  await prepare?.(page);
  await page.goto(address);
  const close = async (expected = []) => {
    const unexpected = errors.filter((text) => !expected.some((part) => text.includes(part)));
    assert.deepEqual(unexpected, [], address);
    await context.close();
  };
  return { page, close };
}

const heading = (page, name) => page.getByRole("heading", { level: 1, name }).waitFor();
const heading2 = (page, name) => page.getByRole("heading", { level: 2, name }).waitFor();

/** Presses Tab until the element has focus, which proves that it is reachable by keyboard. */
async function tabTo(page, locator) {
  let element = await locator.elementHandle();
  const nextKey = () =>
    element.evaluate((target) => {
      if (!target.isConnected) return "replaced";
      const { activeElement, host = target } = target.getRootNode();
      if (target === activeElement) return "here";
      const isBefore =
        host.compareDocumentPosition(document.activeElement) & Node.DOCUMENT_POSITION_FOLLOWING;
      return isBefore ? "Shift+Tab" : "Tab";
    });
  for (let presses = 0; presses < 200; presses += 1) {
    const key = await nextKey();
    if (key === "here") return;
    if (key === "replaced") element = await locator.elementHandle();
    else await page.keyboard.press(key);
  }
  assert.fail(`${locator} is not reachable by keyboard`);
}

/** Follows a link or presses a button, by keyboard. */
async function press(page, locator) {
  await tabTo(page, locator);
  await page.keyboard.press("Enter");
}

/** Replaces the contents of a field by keyboard. In a code editor, `fill` can lose its selection. */
async function write(page, locator, text) {
  await tabTo(page, locator);
  await page.keyboard.press("Control+a");
  await page.keyboard.insertText(text);
}

/** Selects the option that starts with `prefix`. Uses arrow keys, because type-ahead can time out. */
async function choose(page, locator, prefix) {
  await tabTo(page, locator);
  const labels = await locator.locator("option").allTextContents();
  const index = labels.findIndex((label) => label.toLowerCase().startsWith(prefix.toLowerCase()));
  assert(index >= 0, `no option starts with "${prefix}": ${labels}`);
  await page.keyboard.press("Home");
  for (let step = 0; step < index; step += 1) await page.keyboard.press("ArrowDown");
}

async function checkAccessibility(page) {
  if (!(await page.evaluate(() => "axe" in globalThis))) await page.evaluate(axe.source);
  const { violations } = await page.evaluate(() => globalThis.axe.run({ resultTypes: ["violations"] }));
  const found = violations.map(({ id, nodes }) => `${id}: ${nodes.map((node) => node.html).join("\n    ")}`);
  assert.deepEqual(found, [], page.url());
}

const saveScreenshot = (page, name, fullPage = false) =>
  page.screenshot({ path: path.join(screenshotDirectory, `${name}.png`), fullPage });

/** Checks accessibility in light and dark mode and the width on a phone, taking a screenshot of each. */
async function checkAppearance(page, name) {
  for (const colorScheme of ["dark", "light"]) {
    await page.emulateMedia({ colorScheme });
    await checkAccessibility(page);
    await saveScreenshot(page, `${name}-${colorScheme}`, true);
  }
  await page.setViewportSize(PHONE);
  await saveScreenshot(page, `${name}-phone`);
  assert.equal(
    await page.evaluate(() => document.documentElement.scrollWidth),
    PHONE.width,
    `${name} fits a phone`,
  );
  await page.setViewportSize(WIDE);
}

/** Compares the page's accessibility tree with `NAME.tree`. `normalize` removes values that vary. */
async function checkTree(page, name, normalize = (tree) => tree) {
  const expected = path.join(__dirname, `${name}.tree`);
  const tree = `${normalize(await page.locator("main").ariaSnapshot())}\n`;
  if (process.env.UPDATE_EXPECT) fs.writeFileSync(expected, tree);
  assert.equal(tree, fs.readFileSync(expected, "utf8"), `${name}.tree`);
}

/** Returns `open` options that intercept requests matching `pattern`. */
const intercepting = (pattern, respond) => ({ prepare: (page) => page.route(pattern, respond) });
const errorResponse = (status, code, message) => ({ status, json: { error: { code, message } } });
const BUSY = { ...errorResponse(503, "busy", "too many pending calls"), headers: { "Retry-After": "1" } };
const FORBIDDEN = errorResponse(403, "forbidden", "ann lacks the required role");

/**
 * Checks the loading, forbidden, unreachable and busy states of each page, and that it then recovers. `pages`
 * maps each page's path to a pattern that matches its first request.
 */
async function checkStates(base, pages, options) {
  const { page, close } = await open(`${base}/console/icon.svg`, options);
  for (const [address, pattern] of Object.entries(pages)) {
    const { promise: released, resolve: respond } = withResolvers();
    let state = (route) => released.then(() => route.fulfill(FORBIDDEN));
    await page.route(pattern, (route) => state(route));
    await page.goto(base + address);
    await page.getByText("Loading…").first().waitFor();
    respond();
    await page.getByText("Permission denied: ann lacks the required role.").first().waitFor();
    state = (route) => route.abort("connectionrefused");
    await page.reload();
    await page.getByRole("status").getByText("Cannot reach this node.").first().waitFor();
    state = (route) => route.fulfill({ ...BUSY, headers: { "Retry-After": "0.1" } });
    await page.getByText("Server busy").first().waitFor();
    await page.unroute(pattern);
    await page.getByRole("heading", { level: 2 }).first().waitFor();
  }
  await close(["403", "503", "ERR_CONNECTION_REFUSED"]);
}

function withResolvers() {
  let resolve;
  return { promise: new Promise((provided) => (resolve = provided)), resolve };
}

/** Polls `condition` until it returns a truthy value, and returns that value. */
async function until(condition) {
  for (const end = Date.now() + TIMEOUT_MS; Date.now() < end; await sleep(25)) {
    const result = await condition();
    if (result) return result;
  }
  assert.fail(`timed out waiting for ${condition}`);
}

const newDirectory = () => fs.mkdtempSync(path.join(os.tmpdir(), "tollgate-console-"));

/** Runs the binary in `directory`. Kills it and deletes the directory when the script ends. */
function start(directory, ...args) {
  // Addresses are read from the log, so it must have its default level.
  const env = { ...process.env, RUST_LOG: undefined };
  const child = spawn(program, args, { cwd: directory, env, stdio: ["ignore", "ignore", "pipe"] });
  let log = "";
  child.stderr.on("data", (text) => (log += text));
  const ended = once(child, "exit");
  const kill = () => child.kill("SIGKILL") && ended;
  atEnd(async () => {
    await kill();
    fs.rmSync(directory, { recursive: true });
  });
  serverLogs.push(() => log);
  const whileRunning = (condition) =>
    until(() => {
      assert.equal(child.exitCode ?? child.signalCode, null, `the server exited: ${log.slice(-500)}`);
      return condition(log);
    });
  return { whileRunning, kill };
}

/** Starts `tollgate demo` and waits for it to print the console's URL. */
async function demo(...options) {
  const ports = PORTS.flatMap((name) => [`--${name}-port`, "0"]);
  const { whileRunning, kill } = start(newDirectory(), "demo", ...options, ...ports);
  const [, base] = await whileRunning((log) => /the console is at (http:\S+?)\/\s/.exec(log));
  return { base, kill };
}

/**
 * Starts a server with an empty data directory. `keys` and `tables` add TOML to its configuration, such as
 * `packs = ["…"]` and `[[users]] …`. In the result, `get` and `post` call the API and `command` runs the CLI.
 */
async function tollgate({ keys = "", tables = "" } = {}) {
  const directory = newDirectory();
  const listen = ["[listen]", ...PORTS.map((name) => `${name} = "127.0.0.1:0"`)].join("\n");
  // With a disk limit, a nearly full host would add a warning to the pages.
  const small = '[log]\nsegment_bytes = "4MiB"\n[limits]\ndisk_free_bytes = 0';
  const config = ['data_dir = "data"', "partitions = 2", keys, listen, small, tables].join("\n");
  fs.writeFileSync(path.join(directory, "tollgate.toml"), config);
  const { whileRunning, kill } = start(directory, "serve", "--config", "tollgate.toml");
  const addresses = /volt_address=(\S+) http_address=(\S+) kafka_address=(\S+) /;
  const [, volt, http, kafka] = await whileRunning((log) => addresses.exec(log));
  const base = `http://${http}`;
  await whileRunning(async () => (await fetch(`${base}/api/v1/health`).catch(() => null))?.ok);
  const send = async (address, options) => {
    const response = await fetch(base + address, options);
    const text = await response.text();
    assert(response.ok, `${address}: ${text}`);
    return JSON.parse(text);
  };
  const post = (address, body, headers) =>
    send(address, {
      method: "POST",
      headers: { "Content-Type": "application/json", ...headers },
      body: JSON.stringify(body),
    });
  const command = async (...args) => (await promisify(execFile)(program, args, { cwd: directory })).stdout;
  return { base, volt, http, kafka, directory, get: send, post, command, kill };
}

function chromiumPath() {
  const directories = process.env.PATH.split(path.delimiter);
  const candidates = directories.map((directory) => path.join(directory, "chromium-headless-shell"));
  return candidates.find((candidate) => fs.existsSync(candidate));
}

/** Runs `prepare`, then the tests in order, and reports the failures. */
async function run(checks, prepare) {
  fs.mkdirSync(screenshotDirectory, { recursive: true });
  let failures = 0;
  try {
    browser = await chromium.launch({ executablePath: chromiumPath(), args: QUIET });
    atEnd(() => browser.close());
    await prepare?.();
    for (const [name, check] of Object.entries(checks)) {
      if (name.includes(process.env.ONLY ?? "") && !(await runTest(name, check))) failures += 1;
    }
  } catch (error) {
    reportFailure("test harness", error);
    failures += 1;
  } finally {
    for (const cleanup of cleanups) await cleanup();
  }
  console.log(failures > 0 ? `${failures} failed` : "done");
  process.exitCode = failures > 0 ? 1 : 0;
}

function reportFailure(name, error) {
  console.log(`FAILED: ${name}\n${error.stack}`);
  for (const log of serverLogs) console.log(`server log:\n${log().slice(-4000)}`);
  // The test summary shows only the last line of stderr.
  console.error(`${name}: ${error.stack.replaceAll(/\s+/g, " ").slice(0, 700)}`);
}

async function runTest(name, check) {
  const start = Date.now();
  try {
    await check();
    console.log(`ok: ${name} (${Date.now() - start} ms)`);
    return true;
  } catch (error) {
    reportFailure(name, error);
    for (const context of browser.contexts()) {
      console.log(context.errors.join("\n"));
      const screenshot = `failed-${name.replaceAll(/\W+/g, "-")}`;
      for (const page of context.pages()) await saveScreenshot(page, screenshot, true).catch(console.log);
      await context.close();
    }
    return false;
  }
}

module.exports = {
  BUSY,
  FORBIDDEN,
  intercepting,
  atEnd,
  checkAccessibility,
  checkAppearance,
  checkStates,
  checkTree,
  choose,
  demo,
  heading,
  heading2,
  open,
  saveScreenshot,
  press,
  errorResponse,
  run,
  tabTo,
  tollgate,
  until,
  write,
};
