// What the console asks the server, which is nothing but its documented HTTP port.

/** Longer than the server lets a call wait; after it, the node counts as lost. */
const PATIENCE_MS = 10_000;
const PAUSE_MS = 1000;

/** Two answers make a rate: nobody waits a second for the first one. */
const FIRST_PAUSE_MS = 250;
const PAUSE_MAX_MS = 10_000;

const KINDS = { 401: "login", 403: "forbidden", 404: "missing", 503: "busy" };

/**
 * Why there is no answer: `busy`, `lost`, `missing`, `login`, `forbidden` or `refused`. `code` and
 * `parameter` are those of the server's error, if it sent one.
 */
export class Failure extends Error {
  constructor(kind, message, { retryMs, code, parameter } = {}) {
    super(message);
    Object.assign(this, { kind, retryMs, code, parameter });
  }

  /** Whether it is worth asking again. */
  get passes() {
    return this.kind === "busy" || this.kind === "lost";
  }
}

/** For `catch`, where it is no failure that something is not there. */
export const orNothing = (failure) => (failure.kind === "missing" ? null : Promise.reject(failure));

/** The answer, if it is a good one; else a `Failure` is thrown. `options` are those of `fetch`. */
export async function request(address, options = {}) {
  let response;
  try {
    response = await fetch(address, { signal: AbortSignal.timeout(PATIENCE_MS), ...options });
  } catch {
    throw new Failure("lost", "This node does not answer");
  }
  if (response.ok) return response;
  const body = await response.json().catch(() => null);
  const { message = `${address} answered with ${response.status}`, code, parameter } = body?.error ?? {};
  // The frame leads to the login page, whichever page has asked.
  if (code === "login_required") dispatchEvent(new Event("login-required"));
  const retryMs = 1000 * (Number(response.headers.get("retry-after")) || 1);
  const failure = new Failure(KINDS[response.status] ?? "refused", message, { retryMs, code, parameter });
  throw Object.assign(failure, { body });
}

const json = async (address, options) => exactly(await request(address, options));

/** The JSON of an answer. A whole number that a script would round comes as its text. */
export async function exactly(response) {
  const isRounded = (value) => Number.isInteger(value) && !Number.isSafeInteger(value);
  const revive = (_, value, written) => (isRounded(value) ? (written?.source ?? value) : value);
  const address = new URL(response.url).pathname;
  try {
    const text = (await response.text()) || "null";
    // To look at every value takes seconds for a million rows, and few have so many digits.
    return JSON.parse(text, /9\d{15}|\d{17}/.test(text) ? revive : undefined);
  } catch (error) {
    if (error instanceof SyntaxError) throw new Failure("refused", `${address} did not answer with JSON`);
    throw new Failure("lost", "This node does not answer");
  }
}

/** Reads JSON; the parameters that are null or empty are left out. */
export function get(path, parameters = {}) {
  const given = Object.entries(parameters).filter(
    ([, value]) => value !== null && value !== undefined && value !== "",
  );
  const query = new URLSearchParams(given).toString();
  return json(query ? `${path}?${query}` : path);
}

/** Sends JSON, and reads the answer's. It is never repeated: the first one may have been done. */
export function post(path, body = {}, headers = {}) {
  const all = { "Content-Type": "application/json", ...headers };
  return json(path, { method: "POST", headers: all, body: JSON.stringify(body) });
}

export const remove = (path) => json(path, { method: "DELETE" });

export const summary = () => get("/api/v1/decisions/summary");
export const decisions = (parameters) => get("/api/v1/decisions", parameters);
export const decision = (id, number) => get(`/api/v1/decisions/${encodeURIComponent(id)}`, { number });

/** Events of several customers may have one id, and the server tells of the strictest. */
export async function decisionThat(id, isMeant) {
  const strictest = await decision(id);
  const place = isMeant(strictest) ? -1 : (strictest.same_id?.findIndex(isMeant) ?? -1);
  return place < 0 ? strictest : decision(id, place + 1);
}

export const histories = async (key, parameters) =>
  (await get(`/api/v1/decisions/about/${encodeURIComponent(key)}`, parameters)).histories;

/** Reads once, and as often as it takes if there is no answer for now. Returns how to stop. */
export function ask(read, answered, failed) {
  let timer;
  let isStopped = false;
  const turn = async () => {
    try {
      const answer = await read();
      if (!isStopped) answered(answer);
    } catch (failure) {
      if (!(failure instanceof Failure)) throw failure;
      if (isStopped) return;
      failed(failure);
      if (failure.passes) timer = setTimeout(turn, failure.retryMs ?? PAUSE_MS);
    }
  };
  turn();
  return () => {
    isStopped = true;
    clearTimeout(timer);
  };
}

/** Reads again a second after each answer, more seldom while there is none, and never while nobody looks. */
export class Poll {
  #read;
  #show;
  #timer;
  #answers = 0;
  #failures = 0;
  #isReading = false;
  #isStopped = false;
  #look = () => document.hidden || this.#schedule(0);

  /** `show` is called after each attempt, with the failure if it was one. */
  constructor(read, show) {
    this.#read = read;
    this.#show = show;
    document.addEventListener("visibilitychange", this.#look);
    this.#schedule(0);
  }

  stop() {
    this.#isStopped = true;
    clearTimeout(this.#timer);
    document.removeEventListener("visibilitychange", this.#look);
  }

  #schedule(ms) {
    clearTimeout(this.#timer);
    if (!this.#isStopped && !this.#isReading) this.#timer = setTimeout(() => this.#turn(), ms);
  }

  async #turn() {
    if (document.hidden) return;
    let failure = null;
    this.#isReading = true;
    try {
      await this.#read();
      this.#answers += 1;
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
      this.#answers === 1
        ? FIRST_PAUSE_MS
        : Math.min(PAUSE_MS * 2 ** Math.max(this.#failures - 1, 0), PAUSE_MAX_MS);
    this.#show(failure);
    this.#schedule(Math.max(pauseMs, failure?.retryMs ?? 0));
  }
}
