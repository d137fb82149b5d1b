// API paths and request helpers for packs, reviews, ledgers and lists. See docs/reference/http-api.md.

import { Failure, get, post, request } from "./http.js";

const path = (...parts) => `/api/v1/${parts.map(encodeURIComponent).join("/")}`;

export const packPath = (pack, ...rest) => path("packs", pack, ...rest);
export const policyPath = ({ pack, policy }, resource) => packPath(pack, "policies", policy, resource);
export const ledgerPath = ({ pack, ledger }, ...rest) => packPath(pack, "ledgers", ledger, ...rest);
export const listPath = (list) => path("lists", list);

/** Returns the qualified name of a policy or ledger as the CLI expects it, such as `wallet.heat`. */
export const fullName = ({ pack, policy, ledger }) => `${pack}.${policy ?? ledger}`;

/** Fetches the review queues, ledgers and lists that the packs declare. */
export const casework = () => get("/api/v1/casework");

/** Builds a console URL, omitting empty parameters. */
export function consoleUrl(parts, parameters = {}) {
  const query = new URLSearchParams(Object.entries(parameters).filter(([, value]) => value)).toString();
  return `/console/${parts.map(encodeURIComponent).join("/")}${query && `?${query}`}`;
}

const UNITS_MS = { m: 60_000, h: 3_600_000, d: 86_400_000 };

/** Returns the ISO timestamp at an offset from now, such as `7d` or `-7d`, or null for any other input. */
export function fromNow(offset) {
  const [, number, unit] = /^(-?\d{1,5})([mhd])$/.exec(offset ?? "") ?? [];
  return unit ? new Date(Date.now() + number * UNITS_MS[unit]).toISOString() : null;
}

const JSON_BODY = { method: "POST", headers: { "Content-Type": "application/json" } };

/** Posts JSON with `keepalive`, so the request completes even if the tab closes. */
export const postKeepalive = (url, body) =>
  request(url, { ...JSON_BODY, body: JSON.stringify(body), keepalive: true });

/** Posts an idempotent request, retrying while the server is busy. */
export async function postWithRetry(url, body, signal) {
  for (;;) {
    try {
      return await post(url, body);
    } catch (failure) {
      if (failure.kind !== "busy" || signal.aborted) throw failure;
      await new Promise((resolve) => setTimeout(resolve, failure.retryMs));
    }
  }
}

/** Runs a backtest or report and returns its result. Aborting `signal` cancels the job on the server. */
export async function runJob(url, body, signal, onProgress) {
  const response = await request(url, { ...JSON_BODY, body: JSON.stringify(body), signal });
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  let rest = "";
  for (;;) {
    const { value, done } = await reader.read().catch(() => ({ done: true }));
    if (done) throw new Failure("unreachable", "Cannot reach this node");
    const lines = (rest + value).split("\n");
    rest = lines.pop();
    for (const update of lines.filter(Boolean).map((line) => JSON.parse(line))) {
      if (update.error) throw new Failure("rejected", update.error.message, update.error);
      if (!update.progress) return update;
      onProgress(update);
    }
  }
}
