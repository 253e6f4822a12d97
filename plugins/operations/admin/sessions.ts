/**
 * The shards and sessions of the whole cluster. Any node knows the placement, but only a primary
 * knows the lag and the hot keys, and only a holder knows most problems, so the hosts are asked.
 */
import { shorten } from "@mycnet/protocols/text";
import { z } from "zod";
import {
  codeOf,
  type Host,
  logLimits,
  type LogStatus,
  MycnetError,
  raceTimeout,
  type ShardStatus,
  textOf,
  type Views,
} from "../../../core/mod.ts";
import type { ClusterLog, ClusterSessions } from "../../shared/views/failover_views.ts";

/** How long a host has to answer, in ms. */
const answerMs = 3000;
const maxAsked = 256;
const maxHotKeys = 10;

const name = z.string().max(255);
const figure = z.number().min(-1e18).max(1e18);
const shardsSchema = z.lazy(() =>
  z.object({
    logs: z.array(z.object({
      name,
      durability: z.enum(["disk", "memory"]),
      partitioned: z.boolean().optional(),
      generation: figure.optional(),
      resharding: z.object({ shards: z.int(), partitioned: z.boolean(), node: name }).optional(),
      advice: z.array(z.string()).optional(),
      hosts: z.array(name),
      shards: z.array(z.object({
        shard: z.int(),
        epoch: figure,
        copies: z.array(z.object({
          node: name,
          role: z.enum(["primary", "backup", "catching up", "lost"]),
          lag: figure.optional(),
        })),
        committed: figure.optional(),
        problem: z.string().optional(),
      })).max(logLimits.shards),
    })),
  })
);
const sessionsSchema = z.lazy(() =>
  z.object({
    types: z.array(z.object({
      type: name,
      sessionsInMemory: figure,
      hotKeys: z.array(z.object({ key: z.string(), callsPerSecond: figure })),
    })),
  })
);

interface HostView extends z.infer<typeof sessionsSchema> {
  readonly logs: readonly LogStatus[];
}

/** Reads and merges the views of all hosts. @throws `plugin_missing`, `no_quorum`. */
export async function clusterSessions(host: Host, views: Views): Promise<ClusterSessions> {
  const { seenFrom, nodes } = await views.cluster();
  const { logs } = shardsSchema.parse(
    await views.read(seenFrom, "shards").catch((cause) => {
      if (codeOf(cause) !== "not_found") throw cause;
      const message = `"${seenFrom}" does not run the plugin "replication-log"`;
      throw new MycnetError("plugin_missing", message, {
        cause,
        remedy: 'Ask a node that runs it, or add "sessions": {} to mycnet.plugins.',
      });
    }),
  );
  const holders = (log: LogStatus) => log.shards.flatMap((it) => it.copies.map(({ node }) => node));
  const ids = [...new Set(logs.flatMap((it) => [...it.hosts, ...holders(it)]))].sort();
  const answers = await Promise.all(ids.map((id, at) => {
    const state = nodes.find((it) => it.id === id)?.state;
    if (state === "dead") return "it is dead";
    if (state === "left") return "it has stopped";
    if (at >= maxAsked) return `only ${maxAsked} hosts are asked`;
    const answer = readHost(views, id).catch((error) => shorten(textOf(error), 300));
    return raceTimeout(host, answerMs, answer, () => `no answer within ${answerMs / 1000} s`);
  }));
  const hosts = new Map<string, HostView>();
  const silent = ids.flatMap((node, at) => {
    const answer = answers[at];
    if (typeof answer === "string") return { node, reason: answer };
    hosts.set(node, answer);
    return [];
  });
  return { logs: logs.map((it) => mergeLog(it, hosts)), silent };
}

async function readHost(views: Views, id: string): Promise<HostView | string> {
  const [shards, sessions] = await Promise.all([
    views.read(id, "shards"),
    views.read(id, "sessions").catch((error) => {
      if (codeOf(error) !== "not_found") throw error;
      return { types: [] };
    }),
  ]);
  const [logs, types] = [shardsSchema.safeParse(shards), sessionsSchema.safeParse(sessions)];
  return logs.success && types.success
    ? { ...logs.data, ...types.data }
    : "its response is malformed";
}

function mergeLog(log: LogStatus, hosts: ReadonlyMap<string, HostView>): ClusterLog {
  const types = [...hosts].flatMap(([node, { types }]) =>
    types.filter((it) => it.type === log.name).map((it) => ({ ...it, node }))
  );
  const hotKeys = types.flatMap(({ node, hotKeys }) => hotKeys.map((it) => ({ ...it, node })));
  return {
    ...log,
    shards: log.shards.map((it) => mergeShard(log.name, it, hosts)),
    isSessionType: types.length > 0,
    sessionsInMemory: types.reduce((sum, it) => sum + it.sessionsInMemory, 0),
    hotKeys: hotKeys.sort((a, b) => b.callsPerSecond - a.callsPerSecond).slice(0, maxHotKeys),
  };
}

/** Prefers the view of the running primary, which may be later than the placement that was read. */
function mergeShard(
  log: string,
  placed: ShardStatus,
  hosts: ReadonlyMap<string, HostView>,
): ShardStatus {
  const seen = placed.copies.flatMap(({ node }) =>
    hosts.get(node)?.logs.find((it) => it.name === log)?.shards[placed.shard] ?? []
  );
  const [led] = seen.filter((it) => it.committed !== undefined).sort((a, b) => b.epoch - a.epoch);
  if (led !== undefined) return { ...led, shard: placed.shard };
  const problem = [placed, ...seen].find((it) => it.problem !== undefined)?.problem;
  if (problem !== undefined || placed.copies.length === 0) return { ...placed, problem };
  const nodes = placed.copies.map((it) => `"${it.node}"`);
  if (seen.length === 0) {
    return { ...placed, problem: `none of its nodes answers (${nodes.join(", ")})` };
  }
  const isUnhosted = ({ node }: { node: string }) =>
    hosts.get(node)?.types.every((it) => it.type !== log);
  if (placed.copies.every(isUnhosted)) {
    return { ...placed, problem: `none of its nodes hosts it now (${nodes.join(", ")})` };
  }
  const state = hosts.has(placed.copies[0].node) ? "is not serving it" : "does not answer";
  return { ...placed, problem: `its primary ${nodes[0]} ${state}` };
}
