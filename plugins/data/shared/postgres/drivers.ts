/** Recognizes the driver of a PostgreSQL client. */
import { type Host, MycnetError } from "../../../../core/mod.ts";
import type { PgPool, Pool, PostgresJsClient } from "./connections.ts";
import { pgPool } from "./pg_pool.ts";
import { postgresJsPool } from "./postgres_js_pool.ts";

/** Wraps a driver's client. @throws `invalid_argument` if it is not a pool of either driver. */
export function poolOf(caller: string, client: PgPool | PostgresJsClient, host: Host): Pool {
  const members: Partial<PgPool & PostgresJsClient> = client ?? {};
  if (typeof members.unsafe === "function" && typeof members.begin === "function") {
    return postgresJsPool(client as PostgresJsClient, host);
  }
  if (typeof members.connect === "function" && typeof members.totalCount === "number") {
    return pgPool(client as PgPool, host);
  }
  throw new MycnetError(
    "invalid_argument",
    `${caller}: the client must be a Pool of \`pg\`, or a client of \`postgres\``,
    { remedy: "Pass new pg.Pool(...) or postgres(...). A single pg.Client is not enough." },
  );
}
