/**
 * `mycnet status`, `peers`, `services` and `version`: the state of a node, its links and services.
 */
import prettyBytes from "pretty-bytes";
import type { NodeCapacity } from "@mycnet/protocols/identity";
import type { StallSummary } from "../../../plugins/shared/node/loop_stalls.ts";
import {
  codeOf,
  type HealthStatus,
  type MethodDescription,
  type NodeReport,
  type PeerInfo,
} from "../../../core/mod.ts";
import { AdminClient, adminOptions } from "../../admin_client.ts";
import { type Command, defineCommand, tagsText } from "../../command.ts";
import { type Cell, exitCodes, type Output, printable, type Style } from "../../output.ts";
import type { UpgradeStatus } from "../../../plugins/shared/node/cluster_format.ts";
import { currentRelease } from "../../../plugins/shared/node/release.ts";
import { adviceRows, applicationRows } from "./status_application.ts";
import { encryptionRows } from "./status_encryption.ts";
import { formatTimeSpan } from "../../time_span.ts";
import type { ResultOf } from "../../../plugins/catalog/admin_api.ts";

type Health = ResultOf<"GET /api/v1/network/health">;
type Stats = ResultOf<"GET /api/v1/network/stats">;

/** The colour of a status. */
export function healthStyle(status: HealthStatus): Style {
  return status === "healthy" ? "green" : status === "degraded" ? "yellow" : "red";
}

/** Says that the node's own event loop has stalled, unless that was for less than a second. */
function stallReason({ stalledMs, longestMs }: StallSummary): string | undefined {
  if (stalledMs < 1000) return undefined;
  const [sum, longest] = [stalledMs, longestMs].map((ms) => (ms / 1000).toFixed(1));
  return `this node's own event loop stalled for ${sum} s within the last minute (longest stall ` +
    `${longest} s), so other nodes and disks may only seem slow: look for a handler that blocks, ` +
    "a CPU limit or a paused process";
}

function releaseText({ release }: Stats, upgrade: UpgradeStatus | undefined | null): string {
  if (upgrade === null) return `${release} (finalization unknown: no answer from a quorum)`;
  if (upgrade?.finalized !== false) return `${release}`;
  return `${release}, not finalized: when \`mycnet upgrade\` shows all nodes done, ` +
    "run `mycnet upgrade finalize`";
}

/** Stopping the next node while this one catches up would pause calls, so it is not shown healthy. */
function statusText(out: Output, status: HealthStatus, report: NodeReport | undefined): string {
  const waitingFor = report?.owes;
  if (status !== "healthy" || waitingFor === undefined) {
    return out.style(healthStyle(status), status);
  }
  const label = report?.awaitsRedundancy ? "cannot be spared" : "catching up";
  return `${out.style("yellow", label)}: it has yet ${printable(waitingFor)}`;
}

/** What `/readyz` answers. */
function readyText({ ready, status }: Health["node"]): string {
  if (!ready) return "no";
  return status === "unhealthy" ? "no: /readyz answers 503 while the node is unhealthy" : "yes";
}

function capacityText({ cpus, memoryBytes, diskBytes }: NodeCapacity = {}): string {
  const size = (bytes: number): string => prettyBytes(bytes, { binary: true });
  return [
    cpus && `${Number(cpus.toFixed(3))} ${cpus === 1 ? "CPU" : "CPUs"}`,
    memoryBytes && `${size(memoryBytes)} memory`,
    diskBytes && `${size(diskBytes)} disk`,
  ].filter(Boolean).join(", ");
}

/** The row for a leave in progress, or else for what depends on the node. */
function holdingRows(report: NodeReport | undefined): [string, string][] {
  if (report?.leaveProgress !== undefined) return [["leaving", printable(report.leaveProgress)]];
  return report?.holdings === undefined ? [] : [["holds", printable(report.holdings)]];
}

function outageRows({ writesRefusedOn }: Health): [string, string][] {
  if (writesRefusedOn === undefined) return [];
  const nodes = printable(writesRefusedOn.slice(0, 5).join(", "));
  return [["writes", `refused, according to ${nodes}; the reasons are below`]];
}

function pendingRows(keys: readonly string[] | undefined): [string, string][] {
  if (keys === undefined) return [];
  return [["config", `waits for a restart: ${printable(keys.join(", "))}`]];
}

/** Undefined if there is none, or if the node lacks the route or a quorum. */
async function readShardAdvice(client: AdminClient): Promise<string[] | undefined> {
  const answer = await client.call("GET /api/v1/shards", { limitMs: 2000 }).catch(() => undefined);
  const advice = new Set(answer?.logs.flatMap((it) => it.advice ?? []));
  return advice.size > 0 ? [...advice] : undefined;
}

export const status: Command = defineCommand({
  summary: "Show the status of a running node and its cluster.",
  usage: ["status [options]"],
  details: "Exits with 1 if this node is unhealthy, or if the cluster refuses writes.",
  options: adminOptions,
  async run(context) {
    const { out } = context;
    const client = await AdminClient.open(context);
    const [health, stats, upgrade, application, advice, stateKeys] = await Promise.all([
      client.call("GET /api/v1/network/health"),
      client.call("GET /api/v1/network/stats"),
      // Nodes without coordination lack the route. Without a quorum it times out.
      client.call("GET /api/v1/upgrade", { limitMs: 2000 })
        .catch((error) => codeOf(error) === "not_found" ? undefined : null),
      // It answers within 2 s, and names what it could not read.
      client.call("GET /api/v1/cluster/application", { limitMs: 3000 }).catch(() => null),
      readShardAdvice(client),
      client.call("GET /api/v1/state-keys", { limitMs: 3000 }).catch(() => undefined),
    ]);
    const report = await client.call("GET /api/v1/network/upkeep/:id", {
      params: { id: stats.node },
      limitMs: 2000,
    })
      .catch(() => undefined);
    const { owes: waitingFor, holdings, leaveProgress } = report ?? {};
    const code = health.status === "unhealthy" ? exitCodes.failed : exitCodes.ok;
    if (out.json) {
      const maintenance = { waitingFor, holdings, leaveProgress, advice };
      const node = { admin: client.address, health, stats, stateKeys };
      out.value({ ...node, upgrade, ...maintenance, application });
      return code;
    }
    const { links } = stats;
    const trip = links.averageRoundTripMs;
    const { healthy, degraded, unhealthy } = health.members;
    const rows: readonly (readonly [string, string])[] = [
      ["node", `${stats.node} (${stats.type}) of ${stats.cluster}`],
      ["status", statusText(out, health.status, report)],
      ...outageRows(health),
      ...pendingRows(health.node.pendingRestart),
      ["ready", readyText(health.node)],
      ...holdingRows(report),
      ["uptime", formatTimeSpan(stats.uptimeMs)],
      ["version", stats.version],
      ["release", releaseText(stats, upgrade)],
      ["addresses", stats.addresses.join(", ") || "none (outbound links only)"],
      ["admin", client.address],
      ["resources", capacityText(stats.resources)],
      ["capacity", capacityText(stats.capacity)],
      ...encryptionRows(stats, stateKeys),
      ["members", `${healthy} healthy, ${degraded} degraded, ${unhealthy} unhealthy`],
      ["links", `${links.up} up${trip === null ? "" : `, ${trip.toFixed(2)} ms round trip`}`],
      [
        "messages",
        `${links.messagesSent} sent, ${links.messagesReceived} received over these links`,
      ],
      ...adviceRows(advice),
      ...applicationRows(out, application, context.runtime.host.wallTime()),
    ];
    for (const [name, value] of rows) {
      if (value !== "") out.line(`${out.style("dim", name.padEnd(9))}  ${value}`);
    }
    const stalled = stats.eventLoop && stallReason(stats.eventLoop);
    if (stalled) out.line(`  - ${stalled}`);
    for (const reason of health.reasons) out.line(`  - ${printable(reason)}`);
    return code;
  },
});

function row(peer: PeerInfo): readonly Cell[] {
  const up = peer.links.filter((it) => it.state === "up");
  const trips = up.flatMap((it) => it.roundTripMs ?? []);
  return [
    peer.id,
    peer.type,
    peer.state,
    [healthStyle(peer.health), peer.health],
    `${up.length}`,
    trips.length === 0 ? "-" : `${Math.min(...trips).toFixed(2)} ms`,
    up[0]?.profile.wanted.name ?? "-",
    up[0]?.profile.inForce.encryption ?? "-",
    [...new Set(up.map((it) => it.transport))].join(", ") || "-",
    peer.addresses[0]?.replace(/^[^:]+:\/\//, "") ?? "-",
    tagsText(peer.certificateTags ?? {}) || "-",
  ];
}

export const peers: Command = defineCommand({
  summary: "List a running node's peers and its links to them.",
  usage: ["peers [id] [options]"],
  details: "TAGS are those of the peer's certificate. With an id, shows the details of that peer.",
  options: adminOptions,
  async run(context) {
    const { out, positionals: [id] } = context;
    const client = await AdminClient.open(context);
    if (id !== undefined) {
      out.value(await client.call("GET /api/v1/network/peers/:id", { params: { id } }));
      return exitCodes.ok;
    }
    const found = await client.call("GET /api/v1/network/peers");
    if (out.json) out.value(found);
    else if (found.peers.length === 0) {
      out.note("No peers are known; `mycnet invite` adds a machine.");
    } else {
      out.table(
        [
          "NODE",
          "TYPE",
          "STATE",
          "HEALTH",
          "LINKS",
          "RTT",
          "PROFILE",
          "ENCRYPTION",
          "TRANSPORT",
          "ADDRESS",
          "TAGS",
        ],
        found.peers.map((it) => row(it)),
      );
    }
    return exitCodes.ok;
  },
});

function methodText({ name, kind, idempotent }: MethodDescription): string {
  return `${name}${kind === "unary" ? "" : ` (${kind})`}${idempotent ? "" : "!"}`;
}

export const services: Command = defineCommand({
  summary: "List the cluster's services and the nodes that serve them.",
  usage: ["services [name] [options]"],
  details:
    "With a name, shows the service's methods and their JSON Schemas. A method marked with ! is not\n" +
    "idempotent: a call that may have run is not retried.",
  options: adminOptions,
  async run(context) {
    const { out, positionals: [name] } = context;
    const client = await AdminClient.open(context);
    if (name !== undefined) {
      out.value(await client.call("GET /services/:service", { params: { service: name } }));
      return exitCodes.ok;
    }
    const found = await client.call("GET /api/v1/services");
    if (out.json) out.value(found);
    else if (found.services.length === 0) out.note("No node offers a service.");
    else {
      out.table(
        ["SERVICE", "VERSION", "NODES", "METHODS"],
        found.services.map(({ service, nodes, older }) => [
          service.session ? `${service.name} (session)` : service.name,
          `${service.version}`,
          nodes.map((it) => older.includes(it) ? `${it} (older)` : it).join(", "),
          // A session deduplicates retries, so none of its methods needs the mark.
          service.methods.map((it) =>
            methodText(service.session ? { ...it, idempotent: true } : it)
          ).join(", "),
        ]),
      );
      out.note("! marks a method that is not idempotent: a call that may have run is not retried.");
    }
    return exitCodes.ok;
  },
});

/** `mycnet version`, also `--version` and `-V`. */
export const version: Command = defineCommand({
  summary: "Print the version and the release.",
  usage: ["version [options]"],
  options: {},
  run({ out, runtime }) {
    const { os, arch } = Deno.build;
    const { version } = runtime;
    const { deno } = Deno.version;
    if (out.json) out.value({ version, release: currentRelease, deno, os, arch });
    else out.line(`mycnet ${version} (deno ${deno}, ${os} ${arch}), release ${currentRelease}`);
    return Promise.resolve(exitCodes.ok);
  },
});
