/**
 * The rows of idempotency keys: sessions of an internal type, so that locking, replication,
 * recovery, expiry and encryption are those of any session.
 */
import { z } from "zod";
import {
  defineSession,
  type Sessions,
  type TransactionBodyContext,
  transactionLimits,
} from "../../../core/mod.ts";
import { keyTypeName } from "../../shared/shards/internal_types.ts";

/** The maximum size of an encoded result, in bytes. */
export const maxResultBytes: number = 256 * 1024;

/** The row that a committed transaction stores under its key. */
export interface KeyRow {
  /** The id of the attempt that committed. */
  readonly id: string;
  /** Its encoded result. */
  readonly result: Uint8Array;
  /** Its participants that do not make readers wait for the commit. */
  readonly databases: readonly string[];
}

/** One key's row in a transaction. */
export interface KeyClient {
  /** Locks the key, and returns null if it is free. */
  lock(): Promise<KeyRow | null>;
  /** Stores the row with the commit. */
  store(row: KeyRow): Promise<void>;
}

const row: z.ZodType<KeyRow, KeyRow> = z.object({
  id: z.string(),
  result: z.instanceof(Uint8Array).refine((it) => it.length <= maxResultBytes),
  databases: z.array(z.string()).max(transactionLimits.participants),
});

const keyType = defineSession(keyTypeName, {
  version: 1,
  shards: 16,
  expireAfter: "24h",
  state: row.nullable(),
  methods: {
    lock: { input: z.void(), output: row.nullable() },
    store: { input: row, output: z.void() },
  },
});

/** Returns the client of a key's row. */
export function keyClient(session: TransactionBodyContext["session"], key: string): KeyClient {
  return session(keyType, key);
}

/** Hosts the rows until disposed. */
export function hostKeys(sessions: Sessions): AsyncDisposable {
  return sessions.host(keyType, {
    create: () => null,
    lock: (_, { state }) => state,
    store: (row, context) => void (context.state = row),
  });
}
