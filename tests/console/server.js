// A mock server for tests and console development. It serves the console's files and generated payments
// through the API in docs/reference/http-api.md. Run it with `node tests/console/server.js 8090`. Files are
// read on every request, so edits appear on reload.

const fs = require("node:fs");
const http = require("node:http");
const path = require("node:path");
const zlib = require("node:zlib");
const payments = require("./payments");

const FILES = path.join(__dirname, "../../crates/api-http/console");
const CONTENT_TYPES = {
  ".css": "text/css",
  ".html": "text/html",
  ".js": "text/javascript",
  ".svg": "image/svg+xml",
};

const ANONYMOUS_SESSION = {
  user: null,
  roles: [],
  permissions: ["ADMIN"],
  login_required: false,
  single_sign_on: false,
};

function file(name) {
  const isPage = !path.extname(name) || name.includes("/");
  const found = path.join(FILES, isPage ? "index.html" : path.basename(name));
  if (!fs.existsSync(found)) return null;
  const kind = `${CONTENT_TYPES[path.extname(found)]}; charset=utf-8`;
  const policy = fs.readFileSync(path.join(FILES, "content-security-policy"), "utf8").trim();
  const headers = { "Content-Type": kind, "Content-Security-Policy": policy, "Content-Encoding": "gzip" };
  return { body: zlib.gzipSync(fs.readFileSync(found)), headers };
}

function handle(url, now) {
  const json = (value) => ({ body: JSON.stringify(value), headers: { "Content-Type": "application/json" } });
  const prefix = "/api/v1/decisions";
  if (url.pathname === "/api/v1/session") return json(ANONYMOUS_SESSION);
  if (url.pathname === "/api/v1/streams") return json({ streams: [] });
  if (url.pathname === "/api/1.0/") return json({ status: 1, results: [{ schema: [], data: [] }] });
  if (url.pathname === prefix) return json(payments.newest(now(), Object.fromEntries(url.searchParams)));
  if (url.pathname === `${prefix}/summary`) return json(payments.summary(now()));
  if (url.pathname.startsWith(`${prefix}/about/`)) return json({ histories: [] });
  if (url.pathname.startsWith(`${prefix}/`)) {
    const found = payments.explained(decodeURIComponent(url.pathname.slice(prefix.length + 1)));
    return found && json(found);
  }
  if (url.pathname === "/") return { status: 303, headers: { Location: "/console/" } };
  return url.pathname.startsWith("/console/") ? file(url.pathname.slice("/console/".length)) : null;
}

/** Starts the server on localhost. `now()` supplies its current time in Unix milliseconds. */
function serve(port, now) {
  const server = http.createServer((request, response) => {
    const url = new URL(request.url, "http://localhost");
    const notFound = {
      status: 404,
      headers: { "Content-Type": "application/json" },
      body: JSON.stringify({ error: { code: "not_found", message: `path not found: ${url.pathname}` } }),
    };
    const { status = 200, headers, body } = handle(url, now) ?? notFound;
    response.writeHead(status, headers).end(body);
  });
  return new Promise((resolve) => server.listen(port, "127.0.0.1", () => resolve(server)));
}

module.exports = { file, serve };

if (require.main === module) {
  const [port = "8090"] = process.argv.slice(2);
  const started = Date.now();
  const now = () => payments.START_MS + Date.now() - started;
  serve(Number(port), now).then((server) => console.log(`http://127.0.0.1:${server.address().port}/`));
}
