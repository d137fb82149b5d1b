// Operator actions, each confirmed in a dialog.

import { Button, openDialog, toast } from "../../components/index.js";
import { quote, tollgate } from "../../lib/cli.js";
import { jsonOptions, request } from "../../lib/http.js";
import { hasPermission, userName } from "../../lib/session.js";
import { html } from "../../vendor/preact.js";

const clusterCommand = (subcommand) => (name) => tollgate(["cluster", subcommand, name]);
const credentials = () => (userName() ? `--user ${quote(userName())} ` : "");

/** Each operation posts `body` to `path`. */
const OPERATIONS = {
  snapshot: {
    title: () => "Take snapshot",
    description:
      "A snapshot speeds up the next restart and frees old log segments. Calls are not interrupted.",
    submit: "Take snapshot",
    path: "/api/v1/admin/snapshot",
    command: () => `curl -X POST ${credentials()}${location.origin}/api/v1/admin/snapshot`,
    done: () => "Snapshot written.",
  },
  transfer: {
    title: (name) => `Transfer leadership to ${name}`,
    description: "Calls pause briefly during the transfer.",
    submit: "Transfer",
    path: "/api/v1/cluster/transfer",
    body: (node) => ({ node }),
    command: clusterCommand("transfer"),
    done: (name) => `${name} is now the leader.`,
  },
  drain: {
    title: (name) => `Drain ${name}`,
    description: "The node gives up leadership and stops serving clients until it is restarted.",
    submit: "Drain",
    path: "/api/v1/admin/drain",
    command: clusterCommand("drain"),
    done: (name) => `${name} is drained and safe to stop.`,
  },
  remove: {
    title: (name) => `Remove ${name} from the cluster`,
    description: "This cannot be undone. The node can only rejoin with an empty data directory.",
    submit: "Remove",
    danger: true,
    path: "/api/v1/cluster/remove",
    body: (node) => ({ node }),
    command: clusterCommand("remove"),
    done: (name) => `${name} was removed. Stop it and empty its data directory.`,
  },
};

/** A button for one of `OPERATIONS`, shown only to operators. `node` is the name of its target, if any. */
export function OperationButton({ operation, label, node }) {
  if (!hasPermission("OPERATE")) return null;
  const { title, path, body, command, done, ...dialog } = OPERATIONS[operation];
  const onSubmit = async (_, { signal }) => {
    // Passing `signal` replaces the default timeout, because a snapshot can take minutes.
    await request(path, { ...jsonOptions("POST", body?.(node)), signal });
    toast(done(node));
  };
  const open = () => openDialog({ ...dialog, title: title(node), command: () => command(node), onSubmit });
  return html`<${Button} small=${Boolean(node)} label=${node && `${label}: ${node}`} command=${command(node)}
    onClick=${open}>${label}<//>`;
}
