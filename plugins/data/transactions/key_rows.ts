/**
 * The rows of idempotency keys: sessions of an internal type, so that locking, replication,
 * recovery, expiry and encryption are those of any session.
 *
 * Full nodes host the type, but only once a marker in the coordination store says that it is
 * needed. The first transaction with a key writes the marker.
 */
import { z } from "zod";
import {
  backOff,
  type Coordination,
  defineSession,
  type Host,
  type Sessions,
  type TransactionBodyContext,
  transactionLimits,
} from "../../../core/mod.ts";
import { keysEnabled as marker } from "../../shared/shards/internal_types.ts";
import { keyTypeName } from "../../shared/shards/internal_types.ts";

/** The maximum size of an encoded result, in bytes. */
export const maxResultBytes: number = 256 * 1024;

const retries = { initial: 500, cap: 10_000, least: 0.5 };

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

/** Has the full nodes host the rows. @throws the coordination engine's errors. */
export async function enableKeys(engine: Coordination): Promise<void> {
  if ((await engine.read(marker.table)).entries.length > 0) return;
  await engine.commit({ then: [{ ...marker, value: new Uint8Array() }] });
}

/** Calls `start` once any node has called {@linkcode enableKeys}, unless disposed before. */
export function whenKeysEnabled(host: Host, engine: Coordination, start: () => void): Disposable {
  const stopping = new AbortController();
  const { signal } = stopping;
  const isEnabled = async (): Promise<boolean> => {
    for await (const { entries } of engine.watch(marker.table, signal)) {
      if (entries.length > 0) return true;
    }
    return false;
  };
  void (async () => {
    for (let failures = 0; !signal.aborted; failures++) {
      if (await isEnabled().catch(() => false) && !signal.aborted) return start();
      await backOff(host, retries, failures, signal);
    }
  })();
  return { [Symbol.dispose]: () => stopping.abort() };
}
