// Loads rule packs with their deployment history and drafts.

import { apiPath, get } from "./http.js";
import { hasPermission } from "./session.js";

export const packPath = (pack, ...segments) => apiPath("packs", pack, ...segments);
export const shortId = (ruleset) => ruleset.slice(0, 8);
export const isActivation = ({ kind }) => kind === "deployment" || kind === "rollback";

/** Returns "version 3", or "ruleset 1a2b3c4d" if the ruleset has never been active. */
export function versionLabel(pack, ruleset) {
  const version = [pack, ...pack.history].find((entry) => entry.ruleset === ruleset)?.version;
  return version ? `version ${version}` : `ruleset ${shortId(ruleset)}`;
}

/** Adds `history`, the latest `deployment`, the `pending` one, the `proposals` and the `drafts`. */
async function withDetails(pack) {
  const [{ history }, { pending }, { drafts = [] }] = await Promise.all([
    get(packPath(pack.pack, "history")),
    get(packPath(pack.pack, "pending")),
    hasPermission("RULES") ? get(packPath(pack.pack, "drafts")) : {},
  ]);
  const last = history.findLastIndex(isActivation);
  const proposals = history.slice(last + 1).filter(({ kind }) => kind === "proposal");
  return { ...pack, history, pending, proposals, drafts, deployment: history[last] ?? null };
}

/** Fetches the active packs that `isWanted` selects. */
async function read(isWanted) {
  const { packs, four_eyes } = await get("/api/v1/packs");
  return Promise.all(packs.filter(isWanted).map((pack) => withDetails({ ...pack, four_eyes })));
}

export const readPacks = () => read(() => true);

/** Fetches an active pack, or returns null if it does not exist. */
export async function readPack(name) {
  return (await read(({ pack }) => pack.toLowerCase() === name.toLowerCase()))[0] ?? null;
}
