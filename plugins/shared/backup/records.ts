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
