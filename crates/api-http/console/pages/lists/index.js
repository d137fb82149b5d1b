// The Lists page: the lists that rules check, ledgers of penalties, rewards and tags, and pending appeals.

import { Async, PageHeader, Tabs } from "../../components/index.js";
import { useQuery } from "../../lib/hooks.js";
import { get } from "../../lib/http.js";
import { consoleUrl } from "../../lib/links.js";
import { useParams } from "../../lib/router.js";
import { html } from "../../vendor/preact.js";
import { Appeals } from "./appeals.js";
import { ListEntries } from "./entries.js";
import { Ledgers } from "./ledgers.js";

const TABS = [
  { id: "lists", label: "Lists", href: consoleUrl(["lists"]) },
  { id: "ledgers", label: "Penalties, rewards and tags", href: consoleUrl(["lists", "ledgers"]) },
  { id: "appeals", label: "Appeals", href: consoleUrl(["lists", "appeals"]) },
];

export default function Lists({ path: [name] }) {
  const [{ list = name }] = useParams();
  // Use the lists that packs declare, because enumerating all lists makes the server scan every entry.
  const declared = useQuery(() => get("/api/v1/casework"), []);
  const tab = TABS.find(({ id }) => id === name)?.id ?? "lists";
  const content = {
    lists: ({ lists }) => html`<${ListEntries} declarations=${lists} requested=${list} />`,
    ledgers: ({ ledgers }) => html`<${Ledgers} ledgers=${ledgers} />`,
    appeals: () => html`<${Appeals} />`,
  };
  return html`<${PageHeader} title="Lists" subtitle="Changes take effect without a deployment." />
    <${Tabs} label="Lists and ledgers" current=${tab} tabs=${TABS} />
    <${Async} query=${declared}>${content[tab]}<//>`;
}
