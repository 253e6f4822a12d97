/** The adapter for a client of the `postgres` package. */
import { type Host, MycnetError, orAborted } from "../../../../core/mod.ts";
import {
  closeGraceMs,
  type Connection,
  endIfReadOnlySql,
  inTime,
  type Pool,
  type PostgresJsClient,
  responseMs,
  type Result,
  settles,
  suggestsReadOnly,
} from "./connections.ts";

/** A query, or a wait for a connection. The driver drops a connection that ignores a cancel. */
type Request = PromiseLike<unknown> & { cancel?(): Promise<void>; readonly signal?: unknown };

interface Scoped {
  unsafe(text: string, values?: readonly unknown[]): Request;
}

/** Adapts a client. */
export function postgresJsPool(sql: PostgresJsClient, host: Host): Pool {
  return {
    async query(text) {
      const request = sql.unsafe(text);
      await inTime(host, Promise.allSettled([request])).catch((error) => {
        void cancel(request);
        throw error;
      });
      try {
        return resultOf(await request);
      } catch (error) {
        // The driver picks the connection, so it may take several failures to end them all.
        if (suggestsReadOnly(error)) await settles(host, responseMs, sql.unsafe(endIfReadOnlySql));
        throw error;
      }
    },
    begin: (signal) => begin(sql, host, signal),
  };
}

async function cancel(request: Request): Promise<void> {
  // Before version 4, which added `signal`, a cancel that fails would end the process.
  if (request.signal !== undefined) await request.cancel?.().catch(() => {});
}

/** For several statements, the driver returns a list of results. The last one counts. */
function resultOf(result: unknown): Result {
  type Rows = Result["rows"] & { count?: number | null };
  const last = ("count" in (result as Rows) ? result : (result as Rows[]).at(-1)) as Rows;
  return { rows: [...last], rowCount: last.count ?? last.length };
}

/**
 * Uses `begin` rather than `reserve`, because only `begin` reports a lost connection. After a loss
 * the driver reconnects for other users, so nothing more may be sent.
 */
async function begin(sql: PostgresJsClient, host: Host, signal: AbortSignal): Promise<Connection> {
  const opened = Promise.withResolvers<Scoped>();
  const closing = Promise.withResolvers<void>();
  const released = new MycnetError("closed", "the connection was released");
  const running = new Set<Request>();
  let lost: { error: unknown } | undefined;
  let closed: Promise<boolean> | undefined;
  let mayBeReadOnly = false;
  closing.promise.catch(() => {});
  // The driver rolls back when the callback rejects.
  const transaction = sql.begin((it) => (opened.resolve(it as Scoped), closing.promise));
  const ended = transaction.catch((error) => {
    lost = { error };
    opened.reject(error);
  });
  const scoped = await orAborted(opened.promise, signal).catch((error) => {
    void cancel(transaction);
    closing.reject(released);
    throw error;
  });
  const query = async (text: string, values?: readonly unknown[]) => {
    if (lost !== undefined || closed !== undefined) throw lost?.error ?? released;
    const request = scoped.unsafe(text, values);
    running.add(request);
    try {
      return resultOf(await request);
    } catch (error) {
      mayBeReadOnly ||= suggestsReadOnly(error);
      // The driver reports a lost connection after the statement's error.
      await host.sleep(0);
      throw error;
    } finally {
      running.delete(request);
    }
  };
  // Pipelined, since the driver takes back a connection that is idle outside a transaction.
  const pipeline = async (...statements: string[]) => {
    const results = statements.map((it) => query(it));
    await Promise.allSettled(results);
    return (await Promise.all(results))[0];
  };
  const close = async () => {
    if (!await settles(host, closeGraceMs, Promise.allSettled(running))) {
      // A cancel request that arrived after the release could hit the connection's next user.
      await settles(host, responseMs, Promise.all([...running].map(cancel)));
    }
    if (lost === undefined && mayBeReadOnly) {
      await settles(host, responseMs, scoped.unsafe(`ROLLBACK; BEGIN; ${endIfReadOnlySql}`));
      await host.sleep(0);
    }
    if (lost === undefined) closing.reject(released);
    return await settles(host, responseMs, ended) && lost?.error === released;
  };
  return {
    query,
    queryAndBegin: (text) => pipeline(text, "BEGIN"),
    queryOutside: async (text) => void await pipeline("ROLLBACK", text, "BEGIN"),
    close: () => closed ??= close(),
  };
}
