// The audit trail, newest first, a page at a time.

import { address } from "./casework.js";
import { h } from "./dom.js";
import { clock, count, micros, plural } from "./format.js";
import { get } from "./http.js";
import { section } from "./parts.js";
import { WorkPage, commandLine, wideTable } from "./work_page.js";

const ROWS_SHOWN = 50;

export function auditTrail(element, url, views) {
  const given = url.searchParams.get("before") ?? "";
  const before = /^[1-9]\d{0,14}$/.test(given) ? Number(given) : null;
  const from = before && Math.max(before - ROWS_SHOWN, 0);
  let rows;
  const page = new WorkPage(element, "Audit trail", () => view(page, views, rows, before));
  page.read(
    () => get("/api/v1/audit", { from, limit: ROWS_SHOWN }),
    (answer) => (rows = answer.rows.filter((row) => !before || row.serial < before).reverse()),
  );
  return page.stop;
}

function view(page, views, rows, before) {
  const line = ({ serial, at_us, kind, user_name, origin, subject }) =>
    h(
      "tr",
      h("td.number", count(serial)),
      h("td", micros(at_us)),
      h("td", user_name || "–"),
      h("td.kind", h("span", { class: kind.includes("refus") && "badge reject" }, kind.replace("_", " "))),
      h("td.long", subject),
      h("td.quiet", origin),
    );
  const older = {
    href: address(["admin", "audit"], { before: rows.at(-1)?.serial }),
    "aria-keyshortcuts": "n",
  };
  const newest =
    rows.length > 0
      ? ["The last entry of the audit trail is from ", micros(rows[0].at_us), "."]
      : "Nothing is recorded yet.";
  return [
    h(
      "div.title",
      h("h1", before ? `The audit trail before entry ${count(before)}` : newest),
      h("p.as-of", `as of ${clock(page.readAt)}`),
    ),
    views,
    page.messages(),
    section(
      "audit",
      `${plural(rows.length, "entry", "entries")}, newest first`,
      h("p.quiet", "Each has the hash of the one before, so this finds any that was changed or taken out:"),
      commandLine("tollgate audit verify"),
      rows.length > 0 &&
        wideTable("Audit trail", [">Entry", "Time", "Who", "What", "Subject", "From"], rows.map(line)),
      h(
        "p.buttons",
        before && h("a", { href: address(["admin", "audit"]) }, "Newest entries"),
        rows.length === ROWS_SHOWN && rows.at(-1).serial > 0 && h("a", older, "Older entries"),
      ),
    ),
  ];
}
