// What the scripts beside this one share: a real Chromium, a real server, and the checks of every page.
//
//   NODE_PATH=target/test-tools/console/node_modules node tests/console/SCRIPT PICTURES TOLLGATE
//
// PICTURES is a directory for screenshots, TOLLGATE the server's program. ONLY=words runs the checks with
// those in their name; UPDATE_EXPECT=1 writes the expected trees anew; FROM_DISK=1 takes the pages from
// crates/api-http/console and not from the program, so that a change needs no build.
"use strict";

const assert = require("node:assert/strict");
const { execFile, spawn } = require("node:child_process");
const { once } = require("node:events");
const fs = require("node:fs");
const os = require("node:os");
const path = require("node:path");
const { setTimeout: sleep } = require("node:timers/promises");
const { promisify } = require("node:util");
const zlib = require("node:zlib");
const axe = require("axe-core");
const { chromium } = require("playwright-core");
const { file } = require("./server");

const [pictures, program] = process.argv.slice(2).map((given) => path.resolve(given));

/** The machine may have much else to do. */
const PATIENCE_MS = Number(process.env.PATIENCE_MS ?? 180_000);

/** Chromium asks its maker for this and that unless it is told not to. */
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
const endings = [];
const serverLogs = [];

/** What is to be done when all checks have run. */
const atEnd = (ending) => endings.push(ending);

function fromDisk(route) {
  const found = file(new URL(route.request().url()).pathname.slice("/console/".length));
  if (!found) return route.fulfill({ status: 404 });
  const { "Content-Encoding": _, ...headers } = found.headers;
  return route.fulfill({ headers, body: zlib.gunzipSync(found.body) });
}

/** Runs in the page. The console abandons a request after ten seconds, which a busy machine can exceed. */
function extendRequestTimeouts(ms) {
  AbortSignal.timeout = AbortSignal.timeout.bind(AbortSignal, ms);
}

/**
 * A new window. `close` fails if anything was written to its console but what has one of the `expected` texts
 * in it. `now` stops the page's clock at that moment; `prepare(page)` comes before the page is loaded.
 */
async function open(address, { now, prepare, ...options } = {}) {
  const context = await browser.newContext({ ...VIEW, ...options });
  context.setDefaultTimeout(PATIENCE_MS);
  await context.addInitScript(extendRequestTimeouts, PATIENCE_MS);
  if (process.env.FROM_DISK) await context.route((url) => url.pathname.startsWith("/console/"), fromDisk);
  const page = await context.newPage();
  const complaints = [];
  const { origin } = new URL(address);
  page.on("pageerror", (error) => complaints.push(error.stack));
  page.on("console", (message) => complaints.push(`${message.text()} (${message.location().url})`));
  page.on(
    "request",
    (asked) => new URL(asked.url()).origin === origin || complaints.push(`asked for ${asked.url()}`),
  );
  context.complaints = complaints;
  if (now) await page.clock.setFixedTime(now);
  // The clock brings timers of its own, so what changes timers comes after it.
  await prepare?.(page);
  await page.goto(address);
  const close = async (expected = []) => {
    const unexpected = complaints.filter((text) => !expected.some((part) => text.includes(part)));
    assert.deepEqual(unexpected, [], address);
    await context.close();
  };
  return { page, close };
}

const heading = (page, name) => page.getByRole("heading", { level: 1, name }).waitFor();
const heading2 = (page, name) => page.getByRole("heading", { level: 2, name }).waitFor();

/** Presses Tab until the keyboard is at the element, which shows that it can be reached so. */
async function tabTo(page, locator) {
  let element = await locator.elementHandle();
  const place = () =>
    element.evaluate((wanted) => {
      if (!wanted.isConnected) return "replaced";
      if (wanted === document.activeElement) return "here";
      const isBefore =
        wanted.compareDocumentPosition(document.activeElement) & Node.DOCUMENT_POSITION_FOLLOWING;
      return isBefore ? "Shift+Tab" : "Tab";
    });
  for (let presses = 0; presses < 200; presses += 1) {
    const key = await place();
    if (key === "here") return;
    if (key === "replaced") element = await locator.elementHandle();
    else await page.keyboard.press(key);
  }
  assert.fail(`the keyboard does not reach ${locator}`);
}

/** Follows a link or presses a button, by keyboard. */
async function press(page, locator) {
  await tabTo(page, locator);
  await page.keyboard.press("Enter");
}

/** Writes into a field in place of what it has, by keyboard. */
async function write(page, locator, text) {
  await tabTo(page, locator);
  await page.keyboard.press("Control+a");
  await page.keyboard.insertText(text);
}

/** Selects the option that starts with `prefix`. Uses arrow keys, because type-ahead resets after a second. */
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

const picture = (page, name, fullPage = false) =>
  page.screenshot({ path: path.join(pictures, `${name}.png`), fullPage });

/** The page as it is now, in light and dark and on a phone: no finding of axe, and a screenshot of each. */
async function checkLooks(page, name) {
  for (const colorScheme of ["dark", "light"]) {
    await page.emulateMedia({ colorScheme });
    await checkAccessibility(page);
    await picture(page, `${name}-${colorScheme}`, true);
  }
  await page.setViewportSize(PHONE);
  await picture(page, `${name}-phone`);
  assert.equal(
    await page.evaluate(() => document.documentElement.scrollWidth),
    PHONE.width,
    `${name} fits a phone`,
  );
  await page.setViewportSize(WIDE);
}

/** Compares what assistive technology is told of a page with a file beside this one; `steady` takes out what varies. */
async function checkTree(page, name, steady = (tree) => tree) {
  const expected = path.join(__dirname, `${name}.tree`);
  const tree = `${steady(await page.locator("main").ariaSnapshot())}\n`;
  if (process.env.UPDATE_EXPECT) fs.writeFileSync(expected, tree);
  assert.equal(tree, fs.readFileSync(expected, "utf8"), `${name}.tree`);
}

/** Options of `open`: answers of the server as a state of it would give them, whatever server it is. */
const answering = (pattern, answer) => ({ prepare: (page) => page.route(pattern, answer) });
const refusal = (status, code, message) => ({ status, json: { error: { code, message } } });
const BUSY = { ...refusal(503, "busy", "too many calls wait"), headers: { "Retry-After": "1" } };
const FORBIDDEN = refusal(403, "forbidden", "ann may not do this");

/**
 * Pages while the server is slow, refuses, is lost, and is busy; then they go on by themselves. `pages` has for
 * each address a pattern of the request that it begins with.
 */
async function checkStates(base, pages, options) {
  const { page, close } = await open(`${base}/console/icon.svg`, options);
  for (const [address, pattern] of Object.entries(pages)) {
    const { promise: isAnswered, resolve: answer } = withResolvers();
    let state = (route) => isAnswered.then(() => route.fulfill(FORBIDDEN));
    await page.route(pattern, (route) => state(route));
    await page.goto(base + address);
    await page.getByText("Asking the server").waitFor();
    answer();
    await page.getByText("You have no permission: ann may not do this.").waitFor();
    state = (route) => route.abort("connectionrefused");
    await page.reload();
    await page.getByRole("status").getByText("This node does not answer.").waitFor();
    state = (route) => route.fulfill({ ...BUSY, headers: { "Retry-After": "0.1" } });
    await page.getByText("The server is busy").waitFor();
    await page.unroute(pattern);
    await page.getByRole("heading", { level: 2 }).first().waitFor();
  }
  await close(["403", "503", "ERR_CONNECTION_REFUSED"]);
}

function withResolvers() {
  let resolve;
  return { promise: new Promise((given) => (resolve = given)), resolve };
}

/** Asks until the answer is something. */
async function until(ask) {
  for (const end = Date.now() + PATIENCE_MS; Date.now() < end; await sleep(25)) {
    const answer = await ask();
    if (answer) return answer;
  }
  assert.fail(`waited in vain for ${ask}`);
}

const newDirectory = () => fs.mkdtempSync(path.join(os.tmpdir(), "tollgate-console-"));

/** Runs the program in a directory, both of which go when the script ends. */
function start(directory, ...words) {
  // Addresses are read from the log, so it must have its default level.
  const env = { ...process.env, RUST_LOG: undefined };
  const child = spawn(program, words, { cwd: directory, env, stdio: ["ignore", "ignore", "pipe"] });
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

/** `tollgate demo`, once it has said where its console is. */
async function demo(...options) {
  const ports = PORTS.flatMap((name) => [`--${name}-port`, "0"]);
  const { whileRunning, kill } = start(newDirectory(), "demo", ...ports, ...options);
  const [, base] = await whileRunning((log) => /the console is at (http:[^ ]+?)\/:/.exec(log));
  return { base, kill };
}

/**
 * A real server on empty data, until the script ends. `keys` and `tables` are more of its configuration, as
 * `packs = ["…"]` and `[[users]] …`. `post` sends JSON and gives the answer's; `command` runs the program.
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
  const command = async (...words) => (await promisify(execFile)(program, words, { cwd: directory })).stdout;
  return { base, volt, http, kafka, directory, get: send, post, command, kill };
}

function chromiumPath() {
  const directories = process.env.PATH.split(path.delimiter);
  const places = directories.map((directory) => path.join(directory, "chromium-headless-shell"));
  return places.find((place) => fs.existsSync(place));
}

/** Runs `prepare`, then the checks in their order, and says which failed. */
async function run(checks, prepare) {
  fs.mkdirSync(pictures, { recursive: true });
  let failures = 0;
  try {
    browser = await chromium.launch({ executablePath: chromiumPath(), args: QUIET });
    atEnd(() => browser.close());
    await prepare?.();
    for (const [name, check] of Object.entries(checks)) {
      if (name.includes(process.env.ONLY ?? "") && !(await passes(name, check))) failures += 1;
    }
  } catch (error) {
    reportFailure("test harness", error);
    failures += 1;
  } finally {
    for (const ending of endings) await ending();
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

async function passes(name, check) {
  const start = Date.now();
  try {
    await check();
    console.log(`ok: ${name} (${Date.now() - start} ms)`);
    return true;
  } catch (error) {
    reportFailure(name, error);
    for (const context of browser.contexts()) {
      console.log(context.complaints.join("\n"));
      const screenshot = `failed-${name.replaceAll(/\W+/g, "-")}`;
      for (const page of context.pages()) await picture(page, screenshot, true).catch(console.log);
      await context.close();
    }
    return false;
  }
}

module.exports = {
  BUSY,
  FORBIDDEN,
  answering,
  atEnd,
  checkAccessibility,
  checkLooks,
  checkStates,
  checkTree,
  choose,
  demo,
  heading,
  heading2,
  open,
  picture,
  press,
  refusal,
  run,
  tabTo,
  tollgate,
  until,
  write,
};
