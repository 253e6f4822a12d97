/** What a backup and a restore have in common: the cluster-wide lock, and the way to the shards. */
import {
  anySignal,
  type BackupOptions,
  codeOf,
  type Coordination,
  type Databases,
  type Host,
  type Identity,
  type LiveList,
  type Lock,
  type LogStatus,
  MycnetError,
  type Replication,
  type ReplicationLog,
  type Spores,
  statedReason,
} from "../../../core/mod.ts";
import type { TakeRaftBackup } from "../../shared/backup/raft_backups.ts";
import { backupsTable } from "../../shared/backup/records.ts";
import { takeLock } from "../../shared/coordination/locks.ts";
import type { AuditSink } from "../../shared/node/audit.ts";
import { missingPlugin } from "../../shared/node/missing_plugin.ts";
import type { Shards } from "../shards/contract.ts";
import type { OutboxReceiver } from "../shards/outbox/receiver.ts";
import { backupLock } from "../shards/requests/requests.ts";
import type { TypeShards } from "../shards/requests/type_shards.ts";
import type { RestoreComparison } from "../shared/partial_restores.ts";
import type { OpenedStores } from "./opened_stores.ts";

/** Longer than the lease of a node that has crashed with the lock, in ms. */
const lockWaitMs = 15_000;
/** A restore may follow a recovery of the Raft group, which grants no lock for 15 s or more. */
const restoreLockWaitMs = 30_000;
/** The errors of a coordination store whose disks are full. */
const unwritableCodes: readonly unknown[] = ["no_quorum", "overloaded"];
/** How long such a store gets to answer a read, in ms. */
const readMs = 2000;

type RunKind = "backup" | "restore" | "dry run of a restore";

/** The dependencies of backups and restores. */
export interface BackupDependencies {
  readonly host: Host;
  readonly identity: Identity;
  readonly engine: Coordination;
  readonly spores: Spores;
  readonly logs: LiveList<ReplicationLog>;
  readonly shards: LiveList<Shards>;
  readonly memories: LiveList<Replication>;
  readonly raftBackups: LiveList<TakeRaftBackup>;
  readonly disks: LiveList<Databases>;
  readonly audits: LiveList<AuditSink>;
  readonly receivers: LiveList<OutboxReceiver>;
  readonly comparisons: LiveList<() => RestoreComparison>;
  /** The stores that this node's program has opened. */
  readonly openedStores: OpenedStores;
  /** The number of runs on this node. */
  readonly running: { count: number };
  /** Aborts when the plugin stops. */
  readonly signal: AbortSignal;
}

/** The options of a run. */
export interface RunOptions extends BackupOptions {
  /** The admin token that has asked for it. */
  readonly by?: string | undefined;
}

/** A backup or restore that holds the lock. Its `signal` also aborts if it loses the lock. */
export interface Run extends BackupDependencies, AsyncDisposable {
  readonly lock: Lock;
  /** @throws `not_found` if no node has hosted the type. */
  open(type: string, signal?: AbortSignal): Promise<TypeShards>;
}

/** A backup. It has no lock if the coordination store takes no writes. */
export interface BackupRun extends Omit<Run, "lock"> {
  readonly lock: Lock | undefined;
}

/** Takes the lock. @throws `permission_denied` unless this is a full node; `conflict`. */
export async function startRun(
  dependencies: BackupDependencies,
  kind: RunKind,
  options: RunOptions,
): Promise<Run> {
  const { host, engine, identity: { self: { id } } } = dependencies;
  checkFullNode(dependencies);
  const wait = kind === "restore" ? restoreLockWaitMs : lockWaitMs;
  const waiting = { wait, signal: anySignal(options.signal, dependencies.signal) };
  const lock = await takeLock({ host, engine, owner: id }, backupLock, waiting).catch((cause) => {
    if (codeOf(cause) !== "lock_held") throw cause;
    const message = `another backup or restore is running: ${cause.message}`;
    throw new MycnetError("conflict", message, { cause, remedy: "Wait until it has ended." });
  });
  return { ...runWith(lock, dependencies, kind, options), lock };
}

/** Like `startRun`, but does without the lock if the coordination store only answers reads. */
export async function startBackup(
  dependencies: BackupDependencies,
  options: RunOptions,
): Promise<BackupRun> {
  try {
    return await startRun(dependencies, "backup", options);
  } catch (error) {
    if (!unwritableCodes.includes(codeOf(error))) throw error;
    const signal = anySignal(options.signal, dependencies.signal);
    await dependencies.engine.read(backupsTable, { signal, timeout: readMs })
      .catch(() => Promise.reject(error));
    return runWith(undefined, dependencies, "backup", options);
  }
}

function runWith(
  lock: Lock | undefined,
  dependencies: BackupDependencies,
  kind: RunKind,
  { by, signal: wanted }: RunOptions,
): BackupRun {
  const { audits, identity: { self: { id, type } } } = dependencies;
  const act = kind === "restore" ? "write" : "read";
  const line = { node: id, type, act, what: "backup", reason: `started a ${kind}` } as const;
  for (const audit of audits) audit.note({ ...line, allowed: true, token: by });
  const signal = anySignal(wanted, dependencies.signal, lock?.signal);
  const owned = new AsyncDisposableStack();
  dependencies.running.count++;
  owned.defer(() => void dependencies.running.count--);
  // A release that fails is retried in the background, and does not undo the work.
  owned.defer(() => lock?.release().catch(() => {}));
  return {
    ...dependencies,
    lock,
    signal,
    open: async (type, own = signal) =>
      await first(dependencies.shards).open(type, { signal: own, by }),
    [Symbol.asyncDispose]: () => owned.disposeAsync(),
  };
}

/** @throws `permission_denied` unless this is a full node. */
export function checkFullNode({ identity: { self } }: BackupDependencies): void {
  if (self.type === "sclerotia") return;
  const message = `only a full node can take or restore a backup, and this is a ${self.type}`;
  throw new MycnetError("permission_denied", message, {
    remedy: "Run the command on a full node (sclerotia).",
  });
}

/**
 * Returns the names of all replication logs, the durable session types, and the retired ones apart.
 * @param probe sends a request to every shard, which waits for it to have a primary.
 */
export async function findTypes(
  run: BackupRun,
  probe = (shards: TypeShards): Promise<unknown> => shards.askAll("isEmpty", null),
): Promise<{ logs: string[]; types: TypeShards[]; retired: string[] }> {
  const logs = await first(run.logs).status();
  const types: TypeShards[] = [];
  const retired: string[] = [];
  for (const log of logs.filter((it) => it.durability === "disk")) {
    try {
      const shards = await run.open(log.name);
      if (await probeUnlessRetired(run, log, shards, probe)) types.push(shards);
      else retired.push(log.name);
    } catch (error) {
      if (codeOf(error) !== "not_found") throw error;
    }
  }
  return { logs: logs.map((it) => it.name), types, retired };
}

/** Returns false for a retired type. */
async function probeUnlessRetired(
  run: BackupRun,
  status: LogStatus,
  shards: TypeShards,
  probe: (shards: TypeShards) => Promise<unknown>,
): Promise<boolean> {
  const isHostedHere = (): boolean => first(run.logs).hosts(status.name);
  if (!isHostedHere() && await isRetired(status, shards)) return false;
  try {
    await probe(shards);
    return true;
  } catch (error) {
    // A node that had only just started or stopped hosting knows by now.
    const mayBeRetired = codeOf(error) === "unavailable" && !isHostedHere();
    if (mayBeRetired && await isRetired(status, shards)) return false;
    throw error;
  }
}

function first<T>([provider]: LiveList<T>): T {
  if (provider !== undefined) return provider;
  throw missingPlugin("mycnet.shards", "backups need the mycnet.shards plugin on this node");
}

/** True if each node with an in-sync copy says that it has retired a type, and no other hosts it. */
async function isRetired(log: LogStatus, shards: TypeShards): Promise<boolean> {
  const holders = new Set(log.shards.flatMap((it) => it.copies.map((copy) => copy.node)));
  for (const node of new Set([...holders, ...log.hosts])) {
    try {
      await shards.inspect(node);
      return false;
    } catch (error) {
      // Nothing removes a former host from the records of a retired type, so it may be long gone.
      if (holders.has(node) && statedReason(error) !== "type_retired") return false;
    }
  }
  return holders.size > 0;
}
