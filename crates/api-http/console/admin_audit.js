// The paginated audit log, newest entry first.

import { consoleUrl } from "./casework.js";
import { section } from "./components.js";
import { h } from "./dom.js";
import { clock, count, micros, plural } from "./format.js";
import { get } from "./http.js";
import { PageController, commandLine, wideTable } from "./page_controller.js";

const ROWS_SHOWN = 50;

export function auditLog(element, url, views) {
  const provided = url.searchParams.get("before") ?? "";
  const before = /^[1-9]\d{0,14}$/.test(provided) ? Number(provided) : null;
  const from = before && Math.max(before - ROWS_SHOWN, 0);
  let rows;
  const page = new PageController(element, "Audit log", () => view(page, views, rows, before));
  page.read(
    () => get("/api/v1/audit", { from, limit: ROWS_SHOWN }),
    (response) => (rows = response.rows.filter((row) => !before || row.serial < before).reverse()),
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
    href: consoleUrl(["admin", "audit"], { before: rows.at(-1)?.serial }),
    "aria-keyshortcuts": "n",
  };
  const newest =
    rows.length > 0 ? ["Audit log: last entry at ", micros(rows[0].at_us)] : "The audit log is empty";
  return [
    h(
      "div.title",
      h("h1", before ? `The audit log before entry ${count(before)}` : newest),
      h("p.as-of", `as of ${clock(page.readAt)}`),
    ),
    views,
    page.messages(),
    section(
      "audit",
      `${plural(rows.length, "entry", "entries")}, newest first`,
      h("p.quiet", "Entries form a hash chain. To detect modified or deleted entries, run:"),
      commandLine("tollgate audit verify"),
      rows.length > 0 &&
        wideTable("Audit log", [">Entry", "Time", "User", "Event", "Subject", "Source"], rows.map(line)),
      h(
        "p.buttons",
        before && h("a", { href: consoleUrl(["admin", "audit"]) }, "Newest entries"),
        rows.length === ROWS_SHOWN && rows.at(-1).serial > 0 && h("a", older, "Older entries"),
      ),
    ),
  ];
}
