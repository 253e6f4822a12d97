/** The admin routes, health report and metrics of replicated memories. */
import { z } from "zod";
import type { HealthReport, MetricFamily, PrimaryStatus } from "../../../core/mod.ts";
import type { RegionHosts } from "./hosting.ts";
import type { Leadership } from "./leadership.ts";
import type { ReplicaManager } from "./replica_manager.ts";
import { fileRoutes } from "./file_routes.ts";
import type { LostMemories } from "./lost_memories.ts";
import type { RegionFiles } from "./region_files.ts";
import type { Regions } from "./regions.ts";
import type { Records } from "./records.ts";
import { typedGroup, typedRoute } from "../../shared/http/router.ts";

const path = "/api/v1/memory";
const named = z.strictObject({ name: z.string().min(1).max(200) });

/** Creates the admin routes. */
export function memoryRoutes(replicas: ReplicaManager, lost: LostMemories, files: RegionFiles) {
  return typedGroup(path, [
    typedRoute("GET", path, {
      summary: "Lists replicated memories with their replicas and lag.",
      view: "memories",
      handler: async () => ({
        memories: (await lost.list()).map(({ details: _, ...it }) => it),
      }),
    }),
    typedRoute("POST", `${path}/failover`, {
      summary: "Fails a memory over to its backup.",
      body: named,
      handler: ({ body }) => replicas.failOver(body.name).then(() => ({})),
    }),
    typedRoute("POST", `${path}/remove`, {
      summary: "Removes a memory. A region that a node still hosts needs `force`.",
      body: named.extend({ force: z.boolean().optional() }),
      async handler({ body: { name, force } }) {
        if (!force) await replicas.checkUnhosted(name);
        await replicas.remove(name);
        return {};
      },
    }),
    ...fileRoutes(files),
  ], { unboundedBodies: true });
}

/** Degraded while this node has the only copy of a memory, or there is another problem. */
export function memoryHealth(
  replicas: ReplicaManager,
  { undecided }: Records,
  problems: readonly string[],
  hosts: Pick<RegionHosts, "blocksDeploy" | "warnings">,
  regions: Pick<Regions, "warnings" | "awaitsBackup">,
): HealthReport {
  const reasons = replicas.led().filter(([, it]) => !it.hasRequiredBackup).slice(0, 3)
    .map(([name, it]) => {
      const reason = `"${name}" has no backup (${it.status().problem ?? "none assigned yet"})`;
      if (!regions.awaitsBackup(name)) return reason;
      return `${reason}, so its commits wait: start another holder, or set requireBackup: false`;
    });
  for (const [name, why] of undecided.entries().take(3)) reasons.push(`"${name}" waits: ${why}`);
  reasons.push(...problems);
  const reason = [...reasons, ...hosts.warnings(), ...regions.warnings()].join("; ");
  if (reason === "") return { status: "healthy" };
  if (reasons.length === 0) return { status: "degraded", reason, allowsDeploy: true };
  return { status: "degraded", reason, ...hosts.blocksDeploy && { blocksDeploy: true } };
}

/** The metrics of lost memories, and of those of which this node is the primary. */
export function memoryFamilies(replicas: ReplicaManager, lost: LostMemories): MetricFamily[] {
  const family = (
    name: string,
    help: string,
    value: (status: PrimaryStatus, leadership: Leadership) => number | undefined,
  ): MetricFamily => ({
    name: `mycnet_memory_${name}`,
    help,
    type: name.endsWith("_total") ? "counter" : "gauge",
    read: () =>
      replicas.led()
        .map(([memory, it]) => ({ labels: { memory }, value: value(it.status(), it) ?? 0 })),
  });
  return [
    {
      name: "mycnet_memory_lost",
      help: "1 for a memory of which no copy is left, or none can be reached.",
      type: "gauge",
      read: () => [
        ...lost.names().map((memory) => ({ labels: { memory }, value: 1 })),
        ...replicas.led().map(([memory]) => ({ labels: { memory }, value: 0 })),
      ],
    },
    family(
      "epoch",
      "The memory's epoch, which increases each time its primary changes.",
      (_, it) => it.epoch,
    ),
    family(
      "backed",
      "1 if the memory has a backup that can take over, otherwise 0.",
      (_, it) => it.backup ? 1 : 0,
    ),
    family(
      "checkpoints_total",
      "Checkpoints taken since this node became the primary.",
      (_, it) => it.checkpointsTaken,
    ),
    family(
      "lag_seconds",
      "Age of the oldest unacknowledged checkpoint, in seconds.",
      (it) => it.lagMs / 1000,
    ),
    family("lag_bytes", "Bytes that the backup has not applied yet.", (it) => it.channel?.lagBytes),
    family(
      "pause_p99_seconds",
      "99th percentile of the time that writers are paused for a checkpoint, in seconds.",
      (it) => it.pauseMs.p99 / 1000,
    ),
    family(
      "filled_ratio",
      "Progress of the initial copy to the backup, from 0 to 1.",
      (it) => it.channel?.filled,
    ),
    family(
      "page_bytes_total",
      "Bytes of pages sent, before compression.",
      (it) => it.channel?.pageBytes,
    ),
    family(
      "wire_bytes_total",
      "Bytes of pages sent, after compression.",
      (it) => it.channel?.wireBytes,
    ),
  ];
}
