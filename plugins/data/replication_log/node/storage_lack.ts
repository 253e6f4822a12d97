/** Decides whether this node may hold copies of a durable log. */
import type { Databases, Identity, Store } from "../../../../core/mod.ts";
import type { ReshardableLog } from "../../../shared/shards/layout.ts";
import type { LogConfig } from "../settings/config.ts";
import type { StorageLack } from "./unheld_logs.ts";

/** What a node stores its copies with. */
export interface NodeStorage {
  readonly config: LogConfig;
  readonly identity: Identity;
  readonly store: Store | undefined;
  readonly disk: Pick<Databases, "unavailable"> | undefined;
}

/** Returns why a copy on this node would not survive a restart, or undefined if it may hold one. */
export function storageLack(node: NodeStorage, log: ReshardableLog): StorageLack | undefined {
  const { config, identity: { self }, store, disk } = node;
  const remedy = "host it on nodes that keep their state folder, such as the full nodes";
  if (self.ephemeral) return { reason: "it is ephemeral", remedy, isIntended: true };
  if (!config.persistent) {
    return { reason: "plugins.replication-log.persistent is false", remedy, isIntended: true };
  }
  if (store === undefined) return undefined;
  // A server has an in-memory store only on purpose, so it may host. A client has one by default.
  if (store.isInMemory && self.type !== "hyphae") return undefined;
  if (!log.usesDatabases || disk?.unavailable === undefined) return undefined;
  return {
    reason: disk.unavailable,
    remedy: "run `mycnet init` or `mycnet join`, or set plugins.databases.folder, and restart it",
    isIntended: false,
  };
}
