/** What a backup and a restore have in common: the cluster-wide lock, and the way to the shards. */
import type { BackupOptions } from "../../core/contracts/backups.ts";
import type { Coordination } from "../../core/contracts/coordination.ts";
import type { Identity } from "../../core/contracts/identity.ts";
import type { Lock } from "../../core/contracts/locks.ts";
import type { ReplicationLog } from "../../core/contracts/replication_log.ts";
import type { Spores } from "../../core/contracts/spores.ts";
import { codeOf, MycnetError } from "../../core/kernel/errors.ts";
import type { Host } from "../../core/kernel/host.ts";
import type { LiveList } from "../../core/kernel/plugin.ts";
import { anySignal } from "../../core/kit/timeout.ts";
import type { AuditSink } from "../shared/audit.ts";
import { backupLock, type OpenShards, type TypeShards } from "../shared/backup/shard_requests.ts";
import { takeLock } from "../shared/coordination/locks.ts";

/** Longer than the lease of a node that has crashed with the lock, in ms. */
const lockWaitMs = 15_000;

/** The dependencies of backups and restores. */
export interface BackupDependencies {
  readonly host: Host;
  readonly identity: Identity;
  readonly engine: Coordination;
  readonly spores: Spores;
  readonly logs: LiveList<ReplicationLog>;
  readonly shards: LiveList<OpenShards>;
  readonly audits: LiveList<AuditSink>;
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

/** Takes the lock. @throws `permission_denied` unless this is a full node; `conflict`. */
export async function startRun(
  dependencies: BackupDependencies,
  kind: "backup" | "restore",
  { by, signal: wanted }: RunOptions,
): Promise<Run> {
  const { host, engine, audits, identity: { self: { id, type } } } = dependencies;
  checkFullNode(dependencies);
  const waiting = { wait: lockWaitMs, signal: anySignal(wanted, dependencies.signal) };
  const lock = await takeLock({ host, engine, owner: id }, backupLock, waiting).catch((cause) => {
    if (codeOf(cause) !== "lock_held") throw cause;
    const message = `another backup or restore is running: ${cause.message}`;
    throw new MycnetError("conflict", message, { cause, remedy: "Wait until it has ended." });
  });
  const act = kind === "backup" ? "read" : "write";
  const line = { node: id, type, act, what: "backup", reason: `started a ${kind}` } as const;
  for (const audit of audits) audit.note({ ...line, allowed: true, token: by });
  const signal = anySignal(wanted, dependencies.signal, lock.signal);
  return {
    ...dependencies,
    lock,
    signal,
    open: async (type, own = signal) => await first(dependencies.shards)(type, { signal: own, by }),
    // A release that fails is retried in the background, and does not undo the work.
    [Symbol.asyncDispose]: () => lock.release().catch(() => {}),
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

/** Returns the names of all replication logs, and the durable session types among them. */
export async function findTypes(run: Run): Promise<{ logs: string[]; types: TypeShards[] }> {
  const logs = await first(run.logs).status();
  const types: TypeShards[] = [];
  for (const { name } of logs.filter((it) => it.durability === "disk")) {
    try {
      const shards = await run.open(name);
      await shards.askAll("isEmpty", null); // Waits for every shard to have a primary.
      types.push(shards);
    } catch (error) {
      if (codeOf(error) !== "not_found") throw error;
    }
  }
  return { logs: logs.map((it) => it.name), types };
}

function first<T>([provider]: LiveList<T>): T {
  if (provider !== undefined) return provider;
  throw new MycnetError("plugin_missing", "backups need the built-in sessions plugin on this node");
}
