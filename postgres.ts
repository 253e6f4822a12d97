/**
 * PostgreSQL as a participant in transactions, and as a mirror of sessions. It uses your own `pg` or
 * `postgres` client.
 *
 * @example
 * ```ts
 * import type { Node } from "@mycnet/runtime";
 * import { type PgPool, postgresParticipant } from "@mycnet/runtime/postgres";
 *
 * async function placeOrder(node: Node, pool: PgPool) {
 *   const orders = postgresParticipant("orders", pool);
 *   await using _registration = node.participant(orders);
 *   await node.transaction(async (tx) => {
 *     const db = await tx.use(orders);
 *     await db.query("INSERT INTO orders (item) VALUES ($1)", ["tea"]);
 *   });
 * }
 * ```
 * @module
 */
export type {
  BranchContext,
  Participant,
  RecoverableParticipant,
  TransactionAttempt,
  TransactionBranch,
} from "./core/contracts/transactions.ts";
export type { PostgresTransaction } from "./plugins/data/transactions/postgres/branch.ts";
export type {
  PgPool,
  PostgresJsClient,
  PostgresResult,
} from "./plugins/data/shared/postgres/connections.ts";
export {
  type PostgresOptions,
  postgresParticipant,
} from "./plugins/data/transactions/postgres/participant.ts";
export {
  type MirrorOptions,
  mirrorToPostgres,
} from "./plugins/data/sessions/history/postgres/mirror.ts";
