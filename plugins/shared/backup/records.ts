/** The coordination records that backups share with other plugins. */

/** The table of the backups plugin. Only full nodes may write it. */
export const backupsTable = "mycnet.backups";
/** Exists while a restore replaces the stores, which then do not answer. */
export const storesClosed = { table: backupsTable, key: "stores-closed" } as const;

/** The records of transactions. */
export const transactionsTable = "mycnet.transactions";
/** The session type that holds the idempotency keys of transactions. */
export const keyTypeName = "mycnet.idempotency";
/** Has the full nodes host that type. */
export const keysEnabled = { table: "mycnet.transactions.keys", key: "enabled" } as const;

/** The session type whose shards hold all job queues. */
export const queuesTypeName = "mycnet.queues";
/** Has the full nodes host that type. */
export const queuesEnabled = { table: "mycnet.queues", key: "enabled" } as const;

/** Returns the part of a key that selects its shard. All rows of a queue share one. */
export function placementKey(type: string, key: string): string {
  return type === queuesTypeName ? key.split("/", 1)[0] : key;
}
