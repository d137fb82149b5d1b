// Tests the application shell and the shared hooks and components. See support.js for usage.
"use strict";

const assert = require("node:assert/strict");
const support = require("./support");

const { BUSY, checkAccessibility, heading, intercepting, open, press } = support;

/** The transfer budget of the overview, including headers and API responses. */
const FIRST_LOAD_BYTES_MAX = 150_000;
const STREAMS = /v1\/streams/;

let node;

/** Opens a page whose component is `Page`. It runs in the browser, and receives the shared modules. */
async function mount(Page) {
  const modules = ["vendor/preact", "components/index", "components/chart", "lib/hooks", "lib/router"];
  const imports = modules.map((name) => `...(await import("/console/${name}.js"))`);
  const body = `const modules = { ${imports} }; export default () => (${Page})(modules);`;
  const respond = (route) => route.fulfill({ contentType: "text/javascript", body });
  return open(`${node.base}/console/account`, intercepting(/pages\/account\/index/, respond));
}

const checks = {
  async "the first load is small"() {
    let bytes = 0;
    const urls = [];
    const prepare = async (page) => {
      const session = await page.context().newCDPSession(page);
      await session.send("Network.enable");
      session.on("Network.loadingFinished", ({ encodedDataLength }) => (bytes += encodedDataLength));
      page.on("request", (request) => urls.push(request.url()));
    };
    const { page, close } = await open(`${node.base}/console/?from=-1h`, { prepare });
    await support.heading2(page, "Get started");
    assert.doesNotMatch(urls.join(), /codemirror|d3-force/);
    assert(bytes > 10_000 && bytes < FIRST_LOAD_BYTES_MAX, `${bytes} bytes`);
    await close();
  },

  async "the help dialog lists shortcuts, and the phone menu navigates"() {
    const { page, close } = await open(`${node.base}/console/streams`);
    await page.locator("[data-row]").first().waitFor();
    await page.keyboard.press("?");
    await page.getByRole("dialog", { name: "Keyboard shortcuts" }).getByText("Search cards").waitFor();
    await checkAccessibility(page);
    // Send the second key before the browser renders the next frame.
    await Promise.all([page.keyboard.press("Escape"), page.keyboard.press("/")]);
    await page.keyboard.type("jo?");
    assert.equal(await page.getByRole("search").locator("input").inputValue(), "jo?");

    await page.setViewportSize({ width: 390, height: 800 });
    await press(page, page.getByRole("button", { name: "Menu" }));
    await support.saveScreenshot(page, "menu-phone");
    await press(page, page.getByRole("link", { name: "Cluster" }));
    await heading(page, "Cluster");
    await page.getByRole("navigation", { name: "Pages" }).waitFor({ state: "hidden" });
    await page.goBack();
    await heading(page, "Streams and exports");
    assert.equal(await page.title(), "Streams and exports · Tollgate");
    await close();
  },

  async "slow, busy and unreachable servers show distinct states and keep loaded data"() {
    let release;
    const released = new Promise((resolve) => (release = resolve));
    let respond = (route) => released.then(() => route.continue());
    const { page, close } = await open(
      `${node.base}/console/streams`,
      intercepting(STREAMS, (route) => respond(route)),
    );
    await heading(page, "Streams and exports");
    await page.getByText("Loading…").waitFor();
    await checkAccessibility(page);
    release();
    await page.getByRole("link", { name: "TRIPS" }).waitFor();
    for (const [failure, message] of [
      [(route) => route.fulfill(BUSY), "Server busy: too many pending calls."],
      [(route) => route.abort("connectionrefused"), "Cannot reach this node."],
    ]) {
      respond = failure;
      await page.getByText(`${message} Showing data from`).waitFor();
      assert(await page.getByRole("link", { name: "TRIPS" }).isVisible());
      await checkAccessibility(page);
    }
    respond = (route) => route.continue();
    await page.getByRole("status").waitFor({ state: "detached" });
    await close(["503", "ERR_CONNECTION_REFUSED"]);
  },

  async "a page that crashes or fails to load has a heading and leaves the navigation usable"() {
    const { page, close } = await mount(() => {
      throw new Error("deliberate crash");
    });
    await page.getByRole("alert").getByText("deliberate crash").waitFor();
    await heading(page, "Your account");
    await page.route(/pages\/cluster\/index/, (route) => route.abort(), { times: 1 });
    await page.getByRole("link", { name: "Cluster" }).click();
    await page.getByText("Check that the node is reachable.").waitFor();
    await press(page, page.getByRole("button", { name: "Reload the page" }));
    await support.heading2(page, "Nodes");
    await close(["deliberate crash", "pages/cluster/index.js"]);
  },

  async "a late response does not replace a newer one, and a pending change is not repeated"() {
    const { page, close } = await mount(({ html, Button, useParams, useQuery }) => {
      const defer = (name) => new Promise((resolve) => (globalThis.calls ??= []).push({ name, resolve }));
      const [{ id }, setParams] = useParams({ id: "old" });
      const { data } = useQuery(() => defer(id), [id]);
      return html`<h1>${data}</h1>
        <${Button} onClick=${() => setParams({ id: "new" })}>Switch<//>
        <${Button} shortcut="s" onClick=${() => defer("save")}>Save<//>`;
    });
    await page.getByRole("button", { name: "Switch" }).click();
    for (const index of [1, 0]) await page.evaluate((at) => calls[at].resolve(calls[at].name), index);
    assert.equal(await page.locator("h1").textContent(), "new");
    await page.keyboard.type("sss");
    assert.deepEqual(await page.evaluate(() => calls.map(({ name }) => name)), ["old", "new", "save"]);
    await close();
  },

  async "a time range is chosen by day or by dragging a chart, whose values are readable by keyboard"() {
    const { page, close } = await mount(({ html, Chart, DateRangePicker, useParams }) => {
      const [range, setRange] = useParams();
      const x = [0, 1, 2, 3].map((hour) => Date.UTC(2026, 0, 6, hour));
      const series = [
        { label: "Allowed", type: "bar", values: [10, 20, 30, 40] },
        { label: "Declined", type: "bar", values: [1, 2, 0, 4] },
        { label: "Rate", axis: "right", values: [0.1, null, 0, 0.1] },
      ];
      const zoom = (from, to) => setRange({ from: new Date(from).toJSON(), to: new Date(to).toJSON() });
      return html`<${DateRangePicker} ...${range} onChange=${setRange} />
        <${Chart} label="Volume" x=${x} series=${series} stacked onZoom=${zoom}
          markers=${[{ x: x[1] + 1000, label: "Deployed" }]} />`;
    });
    const range = () => page.evaluate(() => [...new URLSearchParams(location.search).values()]);
    await press(page, page.getByRole("button", { name: "Custom" }));
    // Daylight saving time makes this day 23 hours long in Berlin.
    await page.getByLabel("Single day").fill("2026-03-29");
    await page.getByRole("button", { name: "Apply" }).click();
    assert.deepEqual(await range(), ["2026-03-28T23:00:00.000Z", "2026-03-29T22:00:00.000Z"]);

    await support.tabTo(page, page.getByRole("img", { name: "Volume" }));
    for (const key of ["Home", "ArrowRight"]) await page.keyboard.press(key);
    await page.getByText(/6 Jan 2026, 02:00Allowed20Declined2Rate–Deployed/).waitFor();
    await support.saveScreenshot(page, "chart");
    const box = await page.locator(".u-over").boundingBox();
    await page.mouse.move(box.x + 0.3 * box.width, box.y + 50);
    await page.mouse.down();
    await page.mouse.move(box.x + 0.7 * box.width, box.y + 50, { steps: 3 });
    await page.mouse.up();
    assert.deepEqual(await range(), ["2026-01-06T01:00:00.000Z", "2026-01-06T03:00:00.000Z"]);
    await close();
  },

  async "actions have distinct colors with sufficient contrast"() {
    const { page, close } = await mount(({ html, ActionBadge }) => {
      const badges = (outcome) =>
        [..."ABCDE"].map((name) => html`<${ActionBadge} action=${name + outcome} outcome=${outcome} />`);
      return html`<h1>Actions</h1><p>${["accept", "review", "reject", "block"].map(badges)}</p>`;
    });
    await heading(page, "Actions");
    const colors = await page
      .locator(".badge")
      .evaluateAll((badges) => badges.map((badge) => getComputedStyle(badge).color));
    assert.equal(new Set(colors).size, 20);
    await support.checkAppearance(page, "actions");
    await close();
  },
};

support.run(checks, async () => (node = await support.tollgate()));
