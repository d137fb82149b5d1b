// Derives health issues from a node's status. An issue is `{ isCritical, text, remedy, command }`. A critical
// issue is an outage, or is one failure away from causing one.

import { bytes, dateTime, duration, plural } from "./format.js";

/** Fraction of connections in use above which a warning is shown. */
const SHARE_MAX = 0.7;

const critical = (text, remedy, command) => ({ isCritical: true, text, remedy, command });
const warning = (text, remedy, command) => ({ isCritical: false, text, remedy, command });

const IMPEDIMENTS = {
  disk: ["has a stalled disk", "Check its disk. It cannot be the leader until the disk recovers."],
  clock: ["has clock skew", "Synchronize its clock. It cannot be the leader until then."],
  space: ["is low on memory or disk space", "Free up space. It cannot be the leader until then."],
  drain: ["is drained", "Stop it, or restart it to return it to service."],
  corruption: ["has corrupt data", "Check its disk. It repairs itself from another node."],
  key: ["has a wrong or missing token key", "It cannot be the leader. Restart it with the right key."],
};

export const isMember = ({ role }) => ["leader", "follower", "learner"].includes(role);

/** Returns the issues in a response from `/api/v1/status`, critical ones first. */
export function issuesOf(status) {
  const all = [
    ...clusterIssues(status.cluster),
    ...nodeIssues(status),
    ...diskTierIssues(status.disk_tier),
    status.service.scrub?.corruption &&
      critical("This node has corrupt data.", status.service.scrub.corruption),
    ...outageIssues(status),
    ...status.service.pack_errors.map(packIssue),
    status.service.awaits_promotion &&
      warning(
        "This restored copy sends no backups, exports, webhooks or import offsets.",
        "Promote it if it replaces the original database.",
        "tollgate promote",
      ),
    ...status.service.failing_work.filter(({ kind }) => !DETAILED_WORK.includes(kind)).map(workIssue),
    ...backupIssues(status.backup),
    ...importIssues(status.imports),
    ...exportIssues(exportsOf(status.exports)),
  ];
  return all.filter(Boolean).sort((a, b) => b.isCritical - a.isCritical);
}

/** Reports an outage, unless it is already reported as a missing leader or as rejected writes. */
function outageIssues({ service, cluster }) {
  const isExplained = service.writes_refused || (cluster && (cluster.outage ?? "no_leader") === "no_leader");
  if (!service.outage || isExplained) return [];
  return [critical("No decisions are being made.", `Cause: ${service.outage}.`, "tollgate status")];
}

/** The kinds of background work whose failures are reported from their own, more detailed status. */
const DETAILED_WORK = ["backup", "import", "export"];

/** Reports background work that is failing or has stopped. */
const workIssue = ({ kind, name, state }) =>
  warning(
    `The ${kind.replace("_", " ")} ${name} ${state === "stopped" ? "has stopped" : "is failing"}.`,
    "An administrator can see the error.",
    "tollgate status",
  );

/** Reports an error in a deployed pack, which keeps running. */
const packIssue = ({ pack, file, line, message }) =>
  warning(
    `Pack ${pack} has an error at ${file}:${line}${message ? `: ${message}` : ""}.`,
    "Its rules may not work as written. Correct the pack and deploy it again.",
  );

function clusterIssues(cluster) {
  if (!cluster) return [];
  if (cluster.id === null)
    return [
      critical("The cluster is not initialized.", "Initialize it on one node.", "tollgate cluster init"),
    ];
  const voters = cluster.nodes.filter(({ role }) => role === "leader" || role === "follower");
  const spare = voters.filter((node) => node.is_alive).length - (Math.floor(voters.length / 2) + 1);
  const hasLeader = voters.some((node) => node.role === "leader" && node.is_alive);
  const tolerance =
    spare === 0
      ? " One more failure will cause an outage."
      : spare > 0
        ? ` The cluster can tolerate ${plural(spare, "more failure")}.`
        : "";
  const remedy =
    spare < 0
      ? "Restore quorum by bringing more than half of the nodes online."
      : "A leader election usually takes about a second.";
  return [
    (!hasLeader || spare < 0) &&
      critical("The cluster has no leader and cannot serve calls.", remedy, "tollgate cluster status"),
    ...cluster.nodes.filter(isMember).flatMap((node) => memberIssues(node, tolerance)),
  ];
}

function memberIssues(
  { name, role, is_alive, is_caught_up, is_receiving, impediment, warnings, differs_in },
  tolerance,
) {
  if (!is_alive)
    return [
      critical(
        `${name} is unreachable.${tolerance}`,
        "Restart it, or start a new node to replace it.",
        `tollgate cluster replace ${name} NEW`,
      ),
    ];
  const [problem, remedy] = IMPEDIMENTS[impediment] ?? [];
  const isNew = is_receiving || role === "learner";
  return [
    problem && warning(`${name} ${problem}.`, remedy),
    isNew &&
      warning(
        `${name} is receiving its copy of the data.`,
        "Wait for it to become a voting member.",
        `tollgate cluster add ${name}`,
      ),
    !isNew &&
      !is_caught_up &&
      warning(`${name} is lagging behind the leader.`, "If this persists, check its disk and network."),
    differs_in.length > 0 &&
      warning(
        `${name} has a configuration mismatch: ${differs_in.join(", ")}.`,
        "Use the same settings on all nodes, and restart the nodes that you change.",
      ),
    ...warnings.map((text) => warning(`${name}: ${text}.`, "See that node's server log for details.")),
  ];
}

function nodeIssues({ service, machine, ports, snapshots, recovery, disk_free_bytes_min }) {
  const { state, writes_refused, memory_warning, long_calls, admission } = service;
  const long = ({ procedure, caller, running_ms, cannot_be_ended }) => {
    const call = `A call to ${procedure} from ${caller}`;
    const text = `${call} has been blocking others for ${duration(running_ms)}.`;
    return cannot_be_ended
      ? critical(text, "It cannot be canceled. Restart this node.")
      : warning(text, "It will be canceled when it reaches its time limit.");
  };
  const full = ({ protocol, connections, connections_max }) =>
    connections > SHARE_MAX * connections_max &&
    warning(
      `The ${protocol} port is using ${connections} of ${connections_max} connections.`,
      "Check clients for connection leaks, or raise limits.connections.",
    );
  return [
    state === "paused" &&
      critical(
        "Writes are rejected: an operator has paused this node.",
        "Resume the node to accept writes.",
        "tollgate call @Resume",
      ),
    state !== "paused" &&
      writes_refused &&
      critical(
        `Writes are rejected: ${writes_refused}.`,
        "Free up space or raise the limit. Writes resume automatically.",
      ),
    admission.overload &&
      warning(
        `This node is overloaded: ${admission.overload}.`,
        "Reduce the load, simplify the slowest rules or add CPUs.",
      ),
    ...long_calls.map(long),
    !writes_refused &&
      machine.disk_free_bytes < 2 * disk_free_bytes_min &&
      warning(
        `Low disk space: ${bytes(machine.disk_free_bytes)} free.`,
        `Free up space. Writes are rejected below ${bytes(disk_free_bytes_min)}.`,
      ),
    !writes_refused &&
      memory_warning &&
      warning(
        `This node's ${memory_warning}.`,
        "Delete old rows or add memory to avoid rejected writes.",
      ),
    snapshots.failed > 0 &&
      warning(
        `${plural(snapshots.failed, "snapshot has", "snapshots have")} failed since startup.`,
        "See the server log for the cause. The write-ahead log grows until a snapshot succeeds.",
      ),
    recovery.snapshots_refused > 0 &&
      warning("A corrupt snapshot was skipped at startup.", "No data was lost. Check the disk for errors."),
    ...Object.values(ports).map(full),
  ];
}

function diskTierIssues({ read_errors }) {
  const text = `${plural(read_errors, "disk read has", "disk reads have")} failed since startup.`;
  return [read_errors > 0 && critical(text, "Calls that need those rows fail. Check the log and the disk.")];
}

function backupIssues(backup) {
  if (!backup) return [];
  const { error, pruning_error, last_success_us } = backup;
  const since = last_success_us > 0 ? ` since ${dateTime(new Date(last_success_us / 1000))}` : "";
  return [
    error && critical(`No successful backup${since}.`, `Retrying automatically. Last error: ${error}.`),
    pruning_error && warning("Old backups could not be pruned.", `Last error: ${pruning_error}.`),
  ];
}

/** The lag from which a running import is reported. */
const IMPORT_LAG_SECONDS = 60;

export function importIssues(imports) {
  const command = "tollgate import status";
  const toIssues = ({ name, state, error, lag_records, lag_seconds, dead_letters }) => {
    const subject = `Import ${name}`;
    const cause = `Last error: ${error}.`;
    return [
      state === "stopped" && critical(`${subject} has stopped.`, cause, command),
      state === "waiting" && critical(`${subject} has failed, and is retrying.`, cause, command),
      state === "paused" &&
        warning(`${subject} is paused.`, "Kafka holds its records.", `tollgate import resume ${name}`),
      state === "running" && error && warning(`${subject} has a problem.`, cause, command),
      state === "running" &&
        lag_records > 0 &&
        lag_seconds >= IMPORT_LAG_SECONDS &&
        warning(`${subject} is ${plural(lag_records, "record")} behind.`, "It is catching up.", command),
      dead_letters > 0 &&
        warning(
          `${subject}: ${plural(dead_letters, "record")} failed.`,
          `The topic ${name}.errors has each with its reason.`,
        ),
    ];
  };
  return imports.flatMap(toIssues).filter(Boolean);
}

const STATES = ["running", "starting", "waiting", "stopped"];

/** Aggregates partitions by export and stream, summing the counters and keeping the worst state. */
export function exportsOf(partitions) {
  const all = new Map();
  for (const item of partitions) {
    const key = `${item.export} ${item.stream}`;
    const previous = all.get(key);
    const worse = !previous || STATES.indexOf(item.state) > STATES.indexOf(previous.state) ? item : previous;
    const sums = ["rows", "lag_rows", "dead_letters", "lost_rows", "files"]
      .filter((name) => name in item)
      .map((name) => [name, item[name] + (previous?.[name] ?? 0)]);
    all.set(key, { ...worse, ...Object.fromEntries(sums) });
  }
  return [...all.values()];
}

export function exportIssues(exports) {
  const command = "tollgate export status";
  const toIssues = ({ export: name, stream, state, lag_rows, lost_rows, dead_letters, last_error }) => {
    const [subject, lastError] = [
      `Export ${name} of ${stream}`,
      last_error ? ` Last error: ${last_error.replace(/\.$/, "")}.` : "",
    ];
    return [
      state === "stopped" &&
        critical(
          `${subject} has stopped (${plural(lag_rows, "row")} behind).`,
          `It will not resume automatically.${lastError}`,
          command,
        ),
      state === "waiting" &&
        warning(
          `${subject} is waiting for its destination (${plural(lag_rows, "row")} behind).`,
          `It resumes when the destination accepts rows again.${lastError}`,
          command,
        ),
      lost_rows > 0 &&
        critical(
          `${subject} has lost ${plural(lost_rows, "row")}.`,
          "The rows were trimmed before they were exported. Raise backlog_rows_max.",
        ),
      dead_letters > 0 &&
        warning(
          `${subject}: the destination rejected ${plural(dead_letters, "row")}.`,
          "Inspect the export's dead letters.",
          command,
        ),
    ];
  };
  return exports
    .flatMap(toIssues)
    .filter(Boolean)
    .sort((a, b) => b.isCritical - a.isCritical);
}
