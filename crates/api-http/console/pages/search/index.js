// Global search: entities by key, decisions and cases by ID, and rules, lists and tables by name.

import { Async, Card, Empty, PageHeader } from "../../components/index.js";
import { plural } from "../../lib/format.js";
import { useQuery } from "../../lib/hooks.js";
import { apiPath, get, nullIfMissing } from "../../lib/http.js";
import { caseUrl, consoleUrl, decisionUrl, decisionsUrl, listUrl } from "../../lib/links.js";
import { fullName } from "../../lib/policies.js";
import { navigate, useParams } from "../../lib/router.js";
import { hasPermission } from "../../lib/session.js";
import { readTables } from "../../lib/sql.js";
import { html, useEffect } from "../../vendor/preact.js";
import { ENTITIES, Warnings, unique } from "../entities/common.js";
import { Results, entityResult } from "./results.js";

const NAMES_MAX = 50;

/** Returns the entities, decision and case that have exactly this key or ID, and any warnings. */
async function findById(text) {
  // Encode the first letter, so that a word such as "summary" does not select another endpoint.
  const id = encodeURIComponent(text).replace(
    /^[a-z](?=[a-z]+$)/,
    (it) => `%${it.charCodeAt(0).toString(16)}`,
  );
  const [{ entities, warnings }, decision, item] = await Promise.all([
    // An event ID can look like an untokenized card number, which the server rejects.
    get(ENTITIES, { key: text }).catch((failure) =>
      failure.parameter === "key" ? { entities: [], warnings: [failure.message] } : Promise.reject(failure),
    ),
    !/^\.\.?$/.test(text) && get(`/api/v1/decisions/${id}`).catch(nullIfMissing),
    /^[\da-f-]{32,36}$/.test(text) &&
      hasPermission("REVIEW") &&
      get(apiPath("cases", text)).catch(nullIfMissing),
  ]);
  const results = [
    ...entities.map(entityResult),
    decision?.id && {
      kind: "decision",
      name: text,
      href: decisionUrl(decision.id),
      detail: decision.sentence,
    },
    item && { kind: "case", name: text, href: caseUrl(text), detail: item.case.queue },
  ];
  return { results: results.filter(Boolean), warnings };
}

/** Returns a result for each policy, rule, list, stream and table that the user may open. */
async function namedObjects() {
  const [{ policies = [], lists = [] }, { streams = [] }, tableMap] = await Promise.all([
    get("/api/v1/casework"),
    hasPermission("STREAMREAD") && get("/api/v1/streams"),
    hasPermission("SQLREAD") ? readTables() : new Map(),
  ]);
  const ofPolicy = (item) => {
    const policy = fullName(item);
    const rule = (name) => ({
      kind: "rule",
      name,
      href: decisionsUrl({ policy, rule: name }),
      detail: policy,
    });
    return [
      { kind: "policy", name: item.policy, href: decisionsUrl({ policy }), detail: policy },
      ...item.rules.map(rule),
    ];
  };
  const listNames = hasPermission("REVIEW") ? unique(lists.map(({ list }) => list)) : [];
  const tableNames = [...tableMap.keys()].filter((name) => !streams.some((stream) => stream.name === name));
  const tableUrl = (name) => consoleUrl(["sql"], { query: `SELECT * FROM ${name.toLowerCase()} LIMIT 100` });
  return [
    ...policies.flatMap(ofPolicy),
    ...listNames.map((name) => ({ kind: "list", name, href: listUrl(name) })),
    ...streams.map(({ name }) => ({ kind: "stream", name, href: consoleUrl(["streams", name]) })),
    ...tableNames.map((name) => ({ kind: "table", name, href: tableUrl(name) })),
  ];
}

/** Searches for the whole input, then for its likely key, such as 4242 in "card 4242", then within names. */
async function search(text) {
  if (!text) return { results: [], warnings: [] };
  const [objects, words, warnings] = [await namedObjects(), text.split(/[\s?!,]+/).filter(Boolean), []];
  for (const term of unique([text, words.find((word) => /\d/.test(word)) ?? words.at(-1) ?? text])) {
    const byId = await findById(term);
    const found = [
      ...byId.results,
      ...objects.filter(({ name }) => name.toLowerCase() === term.toLowerCase()),
    ];
    const ofKind = found.filter(({ kind }) => words.some((word) => word.toLowerCase() === kind));
    warnings.push(...byId.warnings);
    if (found.length > 0) return { results: ofKind.length > 0 ? ofKind : found, warnings, isExact: true };
  }
  const part = text.toLowerCase().replaceAll(" ", "_");
  return { results: objects.filter(({ name }) => name.toLowerCase().includes(part)), warnings };
}

/** Shows the search results, or opens the only exact match. */
export default function Search() {
  const [params] = useParams();
  const text = (params.q ?? params.for ?? "").trim();
  const query = useQuery(() => search(text), [text]);
  const { results, warnings, isExact } = query.data ?? {};
  const only = isExact && results.length === 1 && results[0].href;
  useEffect(() => {
    if (only) navigate(only, { replace: true });
  }, [only]);
  const summary = results?.length > 0 ? plural(results.length, "result") : "No results";
  const content = () => html`<${Warnings} warnings=${unique(warnings)} />
    ${
      results.length > 0
        ? html`<${Results} title=${results.length > NAMES_MAX ? `First ${NAMES_MAX} matches` : "Matches"}
          results=${results.slice(0, NAMES_MAX)} />`
        : html`<${Card}><${Empty} icon="search" title="Search by ID or name">
          Enter the full ID of an account, card, device, decision or case, or part of the name of a rule,
          policy, list, stream or table. Data older than the retention period is not searchable.<//><//>`
    }`;
  return html`<${PageHeader} title=${text ? `${results ? summary : "Searching"} for ${text}` : "Search"} />
    <${Async} query=${query}>${content}<//>`;
}
