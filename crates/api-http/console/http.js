// The HTTP client, with retries and polling. The console uses only the documented HTTP API.

/**
 * Request timeout. It is longer than the server lets a call wait, so expiry means the node is unreachable.
 */
const TIMEOUT_MS = 10_000;
const POLL_INTERVAL_MS = 1000;

/** Delay before the second poll. It is short because no rate can be shown until there are two samples. */
const FIRST_INTERVAL_MS = 250;
const BACKOFF_MAX_MS = 10_000;

const KINDS = { 401: "login", 403: "forbidden", 404: "missing", 503: "busy" };

/**
 * An error to show to the user. `kind` is `busy`, `unreachable`, `missing`, `login`, `forbidden` or
 * `rejected`. `code` and `parameter` come from the server's error response, if any.
 */
export class Failure extends Error {
  constructor(kind, message, { retryMs, code, parameter } = {}) {
    super(message);
    Object.assign(this, { kind, retryMs, code, parameter });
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
  } catch {
    throw new Failure("unreachable", "Cannot reach this node");
  }
  if (response.ok) return response;
  const body = await response.json().catch(() => null);
  const { message = `${address} returned HTTP ${response.status}`, code, parameter } = body?.error ?? {};
  // main.js handles this event by redirecting to the login page.
  if (code === "login_required") dispatchEvent(new Event("login-required"));
  const retryMs = 1000 * (Number(response.headers.get("retry-after")) || 1);
  const failure = new Failure(KINDS[response.status] ?? "rejected", message, { retryMs, code, parameter });
  throw Object.assign(failure, { body });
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

/** Fetches JSON, omitting null and empty query parameters. */
export function get(path, parameters = {}) {
  const provided = Object.entries(parameters).filter(
    ([, value]) => value !== null && value !== undefined && value !== "",
  );
  const query = new URLSearchParams(provided).toString();
  return json(query ? `${path}?${query}` : path);
}

/** Posts JSON and returns the parsed response. Never retries, because the request may have taken effect. */
export function post(path, body = {}, headers = {}) {
  const all = { "Content-Type": "application/json", ...headers };
  return json(path, { method: "POST", headers: all, body: JSON.stringify(body) });
}

export const remove = (path) => json(path, { method: "DELETE" });

export const summary = () => get("/api/v1/decisions/summary");
export const decisions = (parameters) => get("/api/v1/decisions", parameters);
export const decision = (id, number) => get(`/api/v1/decisions/${encodeURIComponent(id)}`, { number });

/**
 * Fetches the decision with this ID that satisfies `predicate`. Events of different customers can share an
 * ID. If none satisfies it, returns the server's default, which is the strictest decision.
 */
export async function findDecision(id, predicate) {
  const strictest = await decision(id);
  const index = predicate(strictest) ? -1 : (strictest.same_id?.findIndex(predicate) ?? -1);
  return index < 0 ? strictest : decision(id, index + 1);
}

export const histories = async (key, parameters) =>
  (await get(`/api/v1/decisions/about/${encodeURIComponent(key)}`, parameters)).histories;

/** Calls `read` until it succeeds or fails with a non-retryable error. Returns a function that cancels it. */
export function loadWithRetry(read, onResponse, onFailure) {
  let timer;
  let isStopped = false;
  const attempt = async () => {
    try {
      const response = await read();
      if (!isStopped) onResponse(response);
    } catch (failure) {
      if (!(failure instanceof Failure)) throw failure;
      if (isStopped) return;
      onFailure(failure);
      if (failure.isRetryable) timer = setTimeout(attempt, failure.retryMs ?? POLL_INTERVAL_MS);
    }
  };
  attempt();
  return () => {
    isStopped = true;
    clearTimeout(timer);
  };
}

/** A poller that runs once per second, backs off after failures and pauses while the tab is hidden. */
export class Poll {
  #read;
  #show;
  #timer;
  #successes = 0;
  #failures = 0;
  #isReading = false;
  #isStopped = false;
  #onVisibilityChange = () => document.hidden || this.#schedule(0);

  /** Starts polling. `show` is called after each attempt with the failure, or with null on success. */
  constructor(read, show) {
    this.#read = read;
    this.#show = show;
    document.addEventListener("visibilitychange", this.#onVisibilityChange);
    this.#schedule(0);
  }

  stop() {
    this.#isStopped = true;
    clearTimeout(this.#timer);
    document.removeEventListener("visibilitychange", this.#onVisibilityChange);
  }

  #schedule(ms) {
    clearTimeout(this.#timer);
    if (!this.#isStopped && !this.#isReading) this.#timer = setTimeout(() => this.#attempt(), ms);
  }

  async #attempt() {
    if (document.hidden) return;
    let failure = null;
    this.#isReading = true;
    try {
      await this.#read();
      this.#successes += 1;
      this.#failures = 0;
    } catch (error) {
      if (!(error instanceof Failure)) throw error;
      failure = error;
      this.#failures += 1;
    } finally {
      this.#isReading = false;
    }
    if (this.#isStopped) return;
    const pauseMs =
      this.#successes === 1
        ? FIRST_INTERVAL_MS
        : Math.min(POLL_INTERVAL_MS * 2 ** Math.max(this.#failures - 1, 0), BACKOFF_MAX_MS);
    this.#show(failure);
    this.#schedule(Math.max(pauseMs, failure?.retryMs ?? 0));
  }
}
