// The HTTP client. The console uses only the documented HTTP API.

/**
 * Request timeout. It is longer than the server lets a call wait, so expiry means the node is unreachable.
 */
const TIMEOUT_MS = 10_000;

const KINDS = { 401: "login", 403: "forbidden", 404: "missing", 503: "busy" };

/**
 * An error to show to the user. `kind` is `busy`, `unreachable`, `missing`, `login`, `forbidden` or
 * `rejected`. `code` and `parameter` come from the server's error response, if any.
 */
export class Failure extends Error {
  constructor(kind, message, { retryMs, status, code, parameter, body, isCanceled } = {}) {
    super(message);
    Object.assign(this, { kind, retryMs, status, code, parameter, body, isCanceled });
  }

  get isRetryable() {
    return this.kind === "busy" || this.kind === "unreachable";
  }
}

/** Converts a 404 failure to null and rethrows any other. For use with `catch`. */
export const nullIfMissing = (failure) => (failure.kind === "missing" ? null : Promise.reject(failure));

/** Calls `fetch` and returns the response. Throws a `Failure` on a network error or an error status. */
export async function request(address, options = {}) {
  let response;
  try {
    response = await fetch(address, { signal: AbortSignal.timeout(TIMEOUT_MS), ...options });
  } catch (error) {
    throw new Failure("unreachable", "Cannot reach this node", { isCanceled: error.name === "AbortError" });
  }
  if (response.ok) return response;
  const body = await response.json().catch(() => null);
  const { message = `${address} returned HTTP ${response.status}`, code, parameter } = body?.error ?? {};
  // session.js handles this event by reloading the session, which leads to the login page.
  if (code === "login_required") dispatchEvent(new Event("login-required"));
  const retryMs = 1000 * (Number(response.headers.get("retry-after")) || 1);
  const { status } = response;
  throw new Failure(KINDS[status] ?? "rejected", message, { retryMs, status, code, parameter, body });
}

const json = async (address, options) => parseJson(await request(address, options));

/** Parses a JSON response. Integers outside the safe range are returned as strings to avoid rounding. */
export async function parseJson(response) {
  const isRounded = (value) => Number.isInteger(value) && !Number.isSafeInteger(value);
  const revive = (_, value, context) => (isRounded(value) ? (context?.source ?? value) : value);
  const address = new URL(response.url).pathname;
  try {
    const text = (await response.text()) || "null";
    // A reviver takes seconds on a million rows, so use it only if the body may contain a large integer.
    return JSON.parse(text, /9\d{15}|\d{17}/.test(text) ? revive : undefined);
  } catch (error) {
    if (error instanceof SyntaxError) throw new Failure("rejected", `${address} returned invalid JSON`);
    throw new Failure("unreachable", "Cannot reach this node");
  }
}

/** Appends a query string to `path`, omitting null and empty parameters. */
export function withQuery(path, parameters = {}) {
  const query = new URLSearchParams(Object.entries(parameters).filter(([, value]) => (value ?? "") !== ""));
  return query.size > 0 ? `${path}?${query}` : path;
}

/** Builds an API path from unescaped segments. */
export const apiPath = (...segments) => `/api/v1/${segments.map(encodeURIComponent).join("/")}`;

/** Returns the `fetch` options for sending `body` as JSON. */
export const jsonOptions = (method, body = {}, headers = {}) => ({
  method,
  headers: { "Content-Type": "application/json", ...headers },
  body: JSON.stringify(body),
});

export const get = (path, parameters) => json(withQuery(path, parameters));

// Writes are never retried automatically, because a failed request may have taken effect.
export const post = (path, body, headers) => json(path, jsonOptions("POST", body, headers));
export const put = (path, body) => json(path, jsonOptions("PUT", body));
export const remove = (path, parameters) => json(withQuery(path, parameters), { method: "DELETE" });

/** Posts a request that can outlast the usual timeout. It ends when `signal` is aborted. */
export const postSlow = (path, body, signal, headers) =>
  json(path, { ...jsonOptions("POST", body, headers), signal });

/** Posts JSON with `keepalive`, so the request completes even if the tab closes. */
export const postKeepalive = (url, body) => request(url, { ...jsonOptions("POST", body), keepalive: true });

/** Posts an idempotent request, retrying while the server is busy. */
export async function postWithRetry(url, body, signal) {
  for (;;) {
    try {
      return await post(url, body);
    } catch (failure) {
      if (failure.kind !== "busy" || signal?.aborted) throw failure;
      await new Promise((resolve) => setTimeout(resolve, failure.retryMs));
    }
  }
}

/** Yields the values of an NDJSON response. The caller stops at the final one, so an end is a failure. */
export async function* readLines(url, options) {
  const response = await request(url, options);
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  let rest = "";
  for (;;) {
    const { value, done } = await reader.read().catch(() => ({ done: true }));
    if (done) throw new Failure("unreachable", "Cannot reach this node");
    const lines = (rest + value).split("\n");
    rest = lines.pop();
    yield* lines.filter(Boolean).map((line) => JSON.parse(line));
  }
}

/** Runs a backtest or report and returns its result. Aborting `signal` cancels the job on the server. */
export async function runJob(url, body, signal, onProgress) {
  for await (const update of readLines(url, { ...jsonOptions("POST", body), signal })) {
    if (update.error) throw new Failure("rejected", update.error.message, update.error);
    if (!update.progress) return update;
    onProgress?.(update);
  }
}
