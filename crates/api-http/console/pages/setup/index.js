// The Setup page: turns a CSV file into a backtested pack, and sends first events.

import { PageHeader, Tabs } from "../../components/index.js";
import { consoleUrl } from "../../lib/links.js";
import { navigate, useParams } from "../../lib/router.js";
import { hasPermission } from "../../lib/session.js";
import { html, useState } from "../../vendor/preact.js";
import { TryIt } from "./try-it.js";
import { Wizard } from "./wizard.js";

const TABS = [
  { id: "file", label: "Backtest a file", href: consoleUrl(["setup"]) },
  { id: "send", label: "Send an event", href: consoleUrl(["setup"], { tab: "send" }) },
];

export default function Setup() {
  const [{ tab }] = useParams();
  const [attempt, setAttempt] = useState(0);
  const current = tab === "send" || !hasPermission("RULES") ? "send" : "file";
  const restart = () => {
    navigate(consoleUrl(["setup"]));
    setAttempt(attempt + 1);
  };
  return html`<${PageHeader} title="Setup" subtitle="Try rules on your data, then connect your app." />
    ${hasPermission("RULES") && html`<${Tabs} label="Setup" current=${current} tabs=${TABS} />`}
    ${current === "send" ? html`<${TryIt} />` : html`<${Wizard} key=${attempt} onRestart=${restart} />`}`;
}
