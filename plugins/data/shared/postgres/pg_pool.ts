/** The adapter for a `Pool` of the `pg` package. */
import { type Host, MycnetError, orAborted, raceTimeout } from "../../../../core/mod.ts";
import {
  closeGraceMs,
  type Connection,
  endIfReadOnlySql,
  inTime,
  type PgPool,
  type Pool,
  responseMs,
  type Result,
  settles,
  suggestsReadOnly,
} from "./connections.ts";

/** The maximum number of waits for a connection. The driver cannot withdraw an abandoned one. */
const maxWaiting = 10_000;

interface Client {
  readonly pipeline?: boolean;
  readonly connection?: { readonly stream?: { cork?(): void; uncork?(): void } };
  query(query: string | object, values?: readonly unknown[]): Promise<unknown>;
  on(event: "error", listener: () => void): unknown;
  off(event: "error", listener: () => void): unknown;
  release(destroy: boolean): void;
}

/** The messages of the extended query protocol. */
type Wire = Record<"parse" | "bind" | "execute" | "sync", (message?: object) => void>;

const ignore = () => {};

/** Adapts a pool. */
export function pgPool(pool: PgPool, host: Host): Pool {
  listenToErrors(pool);
  let waiting = 0;
  const checkOut = async (wait: (client: Promise<Client>) => Promise<Client>) => {
    if (waiting >= maxWaiting) {
      throw new MycnetError("overloaded", `${maxWaiting} requests wait for a connection`, {
        remedy: "Check that PostgreSQL responds, and set the pool's connectionTimeoutMillis.",
      });
    }
    const connecting = (pool.connect() as Promise<Client>).finally(() => waiting--);
    waiting++;
    const client = await wait(connecting).catch((error) => {
      connecting.then((it) => it.release(false)).catch(ignore);
      throw error;
    });
    // Without a listener, a lost connection would end the process. The next query reports it.
    client.on("error", ignore);
    return client;
  };
  return {
    async query(text) {
      const client = await checkOut((it) => inTime(host, it));
      let isClean = false;
      try {
        const result = resultOf(await inTime(host, client.query(text)));
        isClean = true;
        return result;
      } catch (error) {
        if (suggestsReadOnly(error)) {
          await settles(host, responseMs, client.query(endIfReadOnlySql));
        }
        throw error;
      } finally {
        release(client, isClean);
      }
    },
    async begin(signal) {
      const connection = connectionOf(await checkOut((it) => orAborted(it, signal)), host);
      await orAborted(connection.query("BEGIN"), signal).catch((error) => {
        void connection.close();
        throw error;
      });
      return connection;
    },
  };
}

/**
 * A pool emits an error when the server closes an idle connection, which without a listener ends the
 * process. The pool has dropped that connection already.
 */
function listenToErrors(pool: PgPool & Partial<Pick<Client, "on" | "off">>): void {
  // Mirrors and participants may share a pool, and need only one listener.
  pool.off?.("error", ignore);
  pool.on?.("error", ignore);
}

function release(client: Client, isClean: boolean): void {
  if (isClean) client.off("error", ignore);
  client.release(!isClean);
}

/** For several statements, the driver returns a list of results. */
function resultOf(result: unknown, at = -1): Result {
  const { rows, rowCount } = (Array.isArray(result) ? result.at(at) : result) as Result;
  return { rows, rowCount: rowCount ?? 0 };
}

function connectionOf(client: Client, host: Host): Connection {
  let last: Promise<unknown> = Promise.resolve();
  let closed: Promise<boolean> | undefined;
  let mayBeReadOnly = false;
  const noteError = (error: unknown): never => {
    mayBeReadOnly ||= suggestsReadOnly(error);
    throw error;
  };
  const send = <T>(work: () => Promise<T>): Promise<T> => {
    if (closed !== undefined) throw new MycnetError("closed", "the connection was released");
    return last = work().catch(noteError);
  };
  const rollBack = () =>
    client.query(mayBeReadOnly ? `ROLLBACK; ${endIfReadOnlySql}` : "ROLLBACK")
      .then(() => true, () => false);
  const close = async () => {
    const isClean = await settles(host, closeGraceMs, last) &&
      await raceTimeout(host, responseMs, rollBack(), () => false);
    release(client, isClean);
    return isClean;
  };
  return {
    query: async (text, values) => resultOf(await send(() => client.query(text, values))),
    queryAndBegin: async (text) => resultOf(await send(() => client.query(`${text}; BEGIN`)), -2),
    queryOutside: async (text) => await send(() => pipeline(client, ["ROLLBACK", text, "BEGIN"])),
    close: () => closed ??= close(),
  };
}

/**
 * Sends statements with a single Sync, so that a pooler never sees the connection idle between
 * them. One string would not do, because the server runs that as a transaction block.
 */
async function pipeline(client: Client, statements: readonly string[]): Promise<void> {
  if (client.pipeline) {
    // In its own pipeline mode the driver refuses custom queries. One write has the same effect.
    const stream = client.connection?.stream;
    stream?.cork?.();
    const results = statements.map((it) => client.query(it));
    stream?.uncork?.();
    return void await Promise.all(results);
  }
  const { promise, resolve, reject } = Promise.withResolvers<void>();
  // This is the driver's Submittable interface. It wraps `callback` for its query timeout.
  const query = {
    text: statements.join("; "),
    callback: (error?: unknown): void => error ? reject(error) : resolve(),
    submit(wire: Wire) {
      for (const text of statements) {
        wire.parse({ text });
        wire.bind({});
        wire.execute({});
      }
      wire.sync();
    },
    handleCommandComplete: ignore,
    handleError: (error: unknown): void => query.callback(error),
    handleReadyForQuery: (): void => query.callback(),
  };
  await Promise.all([promise, (async () => await client.query(query))()]);
}
