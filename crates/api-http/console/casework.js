// The paths of rules and of what people do with their decisions, as docs/reference/http-api.md has them.

import { Failure, get, post, request } from "./http.js";

const path = (...parts) => `/api/v1/${parts.map(encodeURIComponent).join("/")}`;

export const packPath = (pack, ...rest) => path("packs", pack, ...rest);
export const policyPath = ({ pack, policy }, what) => packPath(pack, "policies", policy, what);
export const ledgerPath = ({ pack, ledger }, ...rest) => packPath(pack, "ledgers", ledger, ...rest);
export const listPath = (list) => path("lists", list);

/** A policy or a ledger as commands name it: `wallet.heat`. */
export const fullName = ({ pack, policy, ledger }) => `${pack}.${policy ?? ledger}`;

/** The review queues, ledgers and lists that packs declare. */
export const casework = () => get("/api/v1/casework");

/** An address of the console, without the parameters that are empty. */
export function address(parts, parameters = {}) {
  const query = new URLSearchParams(Object.entries(parameters).filter(([, value]) => value)).toString();
  return `/console/${parts.map(encodeURIComponent).join("/")}${query && `?${query}`}`;
}

const UNITS_MS = { m: 60_000, h: 3_600_000, d: 86_400_000 };

/** The moment so long from now, `7d`, or so long ago, `-7d`. Without a length there is none. */
export function fromNow(length) {
  const [, number, unit] = /^(-?\d{1,5})([mhd])$/.exec(length ?? "") ?? [];
  return unit ? new Date(Date.now() + number * UNITS_MS[unit]).toISOString() : null;
}

const JSON_BODY = { method: "POST", headers: { "Content-Type": "application/json" } };

/** Sends JSON, which arrives even if the window is closed meanwhile. */
export const postSurely = (to, body) =>
  request(to, { ...JSON_BODY, body: JSON.stringify(body), keepalive: true });

/** Sends what may be sent twice, and again as long as the server is busy. */
export async function postPatiently(to, body, signal) {
  for (;;) {
    try {
      return await post(to, body);
    } catch (failure) {
      if (failure.kind !== "busy" || signal.aborted) throw failure;
      await new Promise((resolve) => setTimeout(resolve, failure.retryMs));
    }
  }
}

/** Runs a back-test or a report, and gives its result. The server ends it when `signal` is aborted. */
export async function job(to, body, signal, progressed) {
  const response = await request(to, { ...JSON_BODY, body: JSON.stringify(body), signal });
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  let rest = "";
  for (;;) {
    const { value, done } = await reader.read().catch(() => ({ done: true }));
    if (done) throw new Failure("lost", "This node does not answer");
    const lines = (rest + value).split("\n");
    rest = lines.pop();
    for (const news of lines.filter(Boolean).map((line) => JSON.parse(line))) {
      if (news.error) throw new Failure("refused", news.error.message, news.error);
      if (!news.progress) return news;
      progressed(news);
    }
  }
}
