// What is wrong with a node, in sentences with the next step. A trouble is `{ isGrave, text, next, command }`;
// grave ones stop work or are one failure away from it. It never knows: how the facts were read.

import { h } from "./dom.js";
import { bytes, moment, percent, plural, span } from "./format.js";
import { section } from "./parts.js";
import { commandLine } from "./work_page.js";

/** From this share of the memory or of the connections on, somebody should look. */
const SHARE_MAX = 0.7;

const grave = (text, next, command) => ({ isGrave: true, text, next, command });
const warning = (text, next, command) => ({ isGrave: false, text, next, command });

const IMPEDIMENTS = {
  disk: ["has a disk that stands still", "Look at its disk; it does not lead meanwhile."],
  clock: ["has a clock that is off", "Set its clock; it does not lead meanwhile."],
  space: ["is short of memory or of room on its disk", "Make room there; it does not lead meanwhile."],
  drain: ["is drained", "Stop it, or restart it to have it serve again."],
};

export const isMember = ({ role }) => ["leader", "follower", "learner"].includes(role);

/** By the answer of `/api/v1/status`; the grave ones first. */
export function troublesOf(status) {
  const all = [
    ...ofCluster(status.cluster),
    ...ofNode(status),
    ...ofOutage(status),
    ...ofBackup(status.backup),
    ...exportTroubles(exportsOf(status.exports)),
  ];
  return all.filter(Boolean).sort((a, b) => b.isGrave - a.isGrave);
}

/** Returns the outages that neither a missing leader nor this node's own rejected writes explain. */
function ofOutage({ service, cluster }) {
  const isExplained = service.writes_refused || (cluster && (cluster.outage ?? "no_leader") === "no_leader");
  if (!service.outage || isExplained) return [];
  return [grave("No decisions are being made.", `Cause: ${service.outage}.`, "tollgate status")];
}

function ofCluster(cluster) {
  if (!cluster) return [];
  if (cluster.id === null)
    return [
      grave("The cluster is not founded yet.", "Found it on one of its nodes.", "tollgate cluster init"),
    ];
  const voters = cluster.nodes.filter(({ role }) => role === "leader" || role === "follower");
  const spare = voters.filter((node) => node.is_alive).length - (Math.floor(voters.length / 2) + 1);
  const hasLeader = voters.some((node) => node.role === "leader" && node.is_alive);
  const left =
    spare === 0
      ? " The next failure stops all calls."
      : spare > 0
        ? ` The cluster survives ${plural(spare, "more failure")}.`
        : "";
  const next =
    spare < 0
      ? "Bring back nodes until more than half of them answer."
      : "The nodes elect one; that takes about a second.";
  return [
    (!hasLeader || spare < 0) &&
      grave("No node leads, so no call is answered.", next, "tollgate cluster status"),
    ...cluster.nodes.filter(isMember).flatMap((node) => ofMember(node, left)),
  ];
}

function ofMember(
  { name, role, is_alive, is_caught_up, is_receiving, impediment, warnings, differs_in },
  left,
) {
  if (!is_alive)
    return [
      grave(
        `${name} does not answer.${left}`,
        "Restart it, or start a new node to replace it.",
        `tollgate cluster replace ${name} NEW`,
      ),
    ];
  const [hindrance, remedy] = IMPEDIMENTS[impediment] ?? [];
  const isNew = is_receiving || role === "learner";
  return [
    hindrance && warning(`${name} ${hindrance}.`, remedy),
    isNew &&
      warning(
        `${name} is getting its copy of the data.`,
        "Wait until it votes.",
        `tollgate cluster add ${name}`,
      ),
    !isNew &&
      !is_caught_up &&
      warning(`${name} is behind the leader.`, "If that lasts, look at its disk and its network."),
    differs_in.length > 0 &&
      warning(
        `${name} is configured otherwise in ${differs_in.join(", ")}.`,
        "Give all nodes the same, and restart those that change.",
      ),
    ...warnings.map((text) => warning(`${name}: ${text}.`, "Its own log says more.")),
  ];
}

function ofNode({ service, machine, process, ports, snapshots, recovery, disk_free_bytes_min }) {
  const { state, writes_refused, long_calls } = service;
  const memory = machine.memory_bytes > 0 ? process.resident_bytes / machine.memory_bytes : 0;
  const long = ({ procedure, caller, running_ms, cannot_be_ended }) => {
    const text = `A call of ${procedure} from ${caller} has run for ${span(running_ms)}, and others wait for it.`;
    return cannot_be_ended
      ? grave(text, "It can't be ended: restart this node.")
      : warning(text, "It is ended at its time limit.");
  };
  const full = ({ protocol, connections, connections_max }) =>
    connections > SHARE_MAX * connections_max &&
    warning(
      `The ${protocol} port has ${connections} of its ${connections_max} connections.`,
      "Look for a client that leaks them, or raise limits.connections.",
    );
  return [
    state === "paused" &&
      grave(
        "Writes are refused: an operator has paused this node.",
        "Let it go on.",
        "tollgate call @Resume",
      ),
    state !== "paused" &&
      writes_refused &&
      grave(
        `Writes are refused: ${writes_refused}.`,
        "Make room, or raise the limit; writes then go on by themselves.",
      ),
    ...long_calls.map(long),
    !writes_refused &&
      machine.disk_free_bytes < 2 * disk_free_bytes_min &&
      warning(
        `Only ${bytes(machine.disk_free_bytes)} of the disk are free.`,
        `Make room: below ${bytes(disk_free_bytes_min)} writes are refused.`,
      ),
    !writes_refused &&
      memory > SHARE_MAX &&
      warning(
        `This node takes ${percent(memory)} of its machine's memory.`,
        "Delete old rows or give it more, before writes are refused.",
      ),
    snapshots.failed > 0 &&
      warning(
        `${plural(snapshots.failed, "snapshot has", "snapshots have")} failed since the start.`,
        "The node's own log says why. Its data log grows until one succeeds.",
      ),
    recovery.snapshots_refused > 0 &&
      warning(
        "A damaged snapshot was passed over at the start.",
        "Nothing is lost, but have the disk looked at.",
      ),
    ...Object.values(ports).map(full),
  ];
}

function ofBackup(backup) {
  if (!backup) return [];
  const { error, pruning_error, last_success_us } = backup;
  const since = last_success_us > 0 ? ` since ${moment(new Date(last_success_us / 1000))}` : "";
  return [
    error &&
      grave(`Nothing was backed up${since}.`, `It is tried again by itself. Its last error: ${error}.`),
    pruning_error && warning("Old backups are not removed.", `The last error: ${pruning_error}.`),
  ];
}

const STATES = ["running", "starting", "waiting", "stopped"];

/** One for each stream of an export, with the sums of its partitions and the worst of their states. */
export function exportsOf(partitions) {
  const all = new Map();
  for (const one of partitions) {
    const key = `${one.export} ${one.stream}`;
    const known = all.get(key);
    const worse = !known || STATES.indexOf(one.state) > STATES.indexOf(known.state) ? one : known;
    const sums = ["rows", "lag_rows", "dead_letters", "lost_rows", "files"]
      .filter((name) => name in one)
      .map((name) => [name, one[name] + (known?.[name] ?? 0)]);
    all.set(key, { ...worse, ...Object.fromEntries(sums) });
  }
  return [...all.values()];
}

export function exportTroubles(exports) {
  const command = "tollgate export status";
  const of = ({ export: name, stream, state, lag_rows, lost_rows, dead_letters, last_error }) => {
    const [which, why] = [
      `Export ${name} of ${stream}`,
      last_error ? ` Its last error: ${last_error.replace(/\.$/, "")}.` : "",
    ];
    return [
      state === "stopped" &&
        grave(
          `${which} has stopped, ${plural(lag_rows, "row")} behind.`,
          `It does not go on by itself.${why}`,
          command,
        ),
      state === "waiting" &&
        warning(
          `${which} waits for its target, ${plural(lag_rows, "row")} behind.`,
          `It goes on when the target takes rows again.${why}`,
          command,
        ),
      lost_rows > 0 &&
        grave(
          `${which} has lost ${plural(lost_rows, "row")}.`,
          "They were trimmed before they could leave: raise limits.stream_rows.",
        ),
      dead_letters > 0 &&
        warning(
          `${which}: the target has refused ${plural(dead_letters, "row")}.`,
          "Look at its dead letters.",
          command,
        ),
    ];
  };
  return exports
    .flatMap(of)
    .filter(Boolean)
    .sort((a, b) => b.isGrave - a.isGrave);
}

export function troubleList(troubles) {
  const line = ({ isGrave, text, next, command }) =>
    h(
      "li",
      h("span.badge", { class: isGrave ? "reject" : "review" }, isGrave ? "act now" : "look"),
      h("div", h("p", h("strong", text), " ", next), command && commandLine(command)),
    );
  const list = troubles.length > 0 && section("troubles", "What is wrong", h("ul", troubles.map(line)));
  if (list) list.dataset.key = "troubles";
  return list;
}
