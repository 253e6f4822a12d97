/** Finds the types that a restore replaces, and asks each of their hosts about itself. */
import { codeOf, type LogStatus, type ShardStatus, textOf } from "../../../core/mod.ts";
import type { HostFacts } from "../shards/requests/requests.ts";
import type { TypeShards } from "../shards/requests/type_shards.ts";
import type { BackupRun, Run } from "./run.ts";

/** How long a new cluster gets to host a type, in ms. */
const hostingMs = 20_000;
const pollMs = 200;

/** One host of a type. */
export interface TargetHost {
  readonly node: string;
  readonly isRunning: boolean;
  readonly facts: HostFacts | undefined;
  /** Why there are no facts. */
  readonly problem?: string;
}

/** A type as the cluster has it now. */
export interface Target {
  readonly shards: TypeShards;
  readonly status: LogStatus;
  readonly hosts: readonly TargetHost[];
}

/** Returns the status of all replication logs. */
export function listLogs({ logs: [log] }: BackupRun): Promise<readonly LogStatus[]> {
  return log?.status() ?? Promise.resolve([]);
}

/** Returns a type, or undefined if the cluster does not have it. */
export async function findTarget(run: BackupRun, type: string): Promise<Target | undefined> {
  const status = (await listLogs(run)).find((it) => it.name === type);
  if (status === undefined) return undefined;
  const shards = await run.open(type);
  const hosts = await Promise.all(status.hosts.map((node) => askHost(run, shards, node)));
  return { shards, status, hosts };
}

/** Returns a type once it is hosted, or undefined if that does not happen soon. */
export async function untilHosted(run: Run, type: string): Promise<Target | undefined> {
  const untilMs = run.host.now() + hostingMs;
  while (true) {
    const target = await findTarget(run, type);
    if (target !== undefined && isHosted(target)) return target;
    if (run.host.now() >= untilMs) return undefined;
    await run.host.sleep(pollMs, run.signal);
  }
}

/** True if a running node hosts a type. */
export function isHosted({ hosts }: Target): boolean {
  return hosts.some((it) => it.isRunning);
}

/** Returns the number of shards that are known to serve. */
export function countOpenShards({ hosts }: Target): number {
  return hosts.reduce((sum, it) => sum + (it.facts?.openShards ?? 0), 0);
}

/** Returns the shards that will not answer unless their loss is accepted, or a node comes back. */
export function lostShards(target: Target): number[] {
  const withoutCopy = shardsWithoutCopy(target);
  return target.status.shards
    .filter((it) => needsOperator(it) || withoutCopy.includes(it.shard))
    .map((it) => it.shard);
}

/** True if a shard's record says that it waits for copies that may never return. */
export function needsOperator({ problem }: ShardStatus): boolean {
  return problem?.includes("accept-loss") ?? false;
}

/** Returns the shards of which no running host has an in-sync copy. */
function shardsWithoutCopy({ status, hosts }: Target): number[] {
  const running = new Set(hosts.filter((it) => it.isRunning).map((it) => it.node));
  return status.shards.filter(({ copies }) => {
    const hasCopy = copies.some((it) => it.role !== "lost" && running.has(it.node));
    return copies.length > 0 && !hasCopy;
  }).map((it) => it.shard);
}

async function askHost(run: BackupRun, shards: TypeShards, node: string): Promise<TargetHost> {
  try {
    return { node, isRunning: true, facts: await shards.inspect(node) };
  } catch (error) {
    run.signal.throwIfAborted();
    if (codeOf(error) === "permission_denied") throw error;
    return { node, isRunning: false, facts: undefined, problem: textOf(error) };
  }
}
