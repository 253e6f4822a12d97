/** Keeps a PostgreSQL table equal to the sessions of a type. */
import {
  type ChangeHandler,
  checkSessionType,
  createHost,
  type FollowOptions,
  invalidOption,
  option,
  type SessionDefinition,
  validateStrictly,
} from "../../../../../core/mod.ts";
import type { PgPool, PostgresJsClient } from "../../../shared/postgres/connections.ts";
import { poolOf } from "../../../shared/postgres/drivers.ts";
import { MirrorTable } from "./table.ts";

/** Options of {@linkcode mirrorToPostgres}. */
export interface MirrorOptions {
  /** The table, as `name` or `schema.name`. Default: the type's name, with `_` for `.` and `-`. */
  readonly table?: string | undefined;
  /**
   * The consumer's name, which must differ for each mirror of a type. Default: `postgres.<table>`.
   */
  readonly name?: string | undefined;
  /** The id of another cluster whose table this one may take over. The mirror's error names it. */
  readonly takeOverFrom?: string | undefined;
}

/**
 * Mirrors a type that has a `history` to a table of `key`, `state` and `changed_at`, until
 * disposed. Call it on any number of nodes: one of them writes.
 *
 * @example
 * ```ts
 * import type { Node, SessionDefinition } from "@mycnet/runtime";
 * import { mirrorToPostgres, type PgPool } from "@mycnet/runtime/postgres";
 *
 * function mirrorTickets(node: Node, ticket: SessionDefinition, pool: PgPool) {
 *   return mirrorToPostgres(node, ticket, pool, { table: "tickets" });
 * }
 * ```
 * @param client a `Pool` of the `pg` package, or a client of the `postgres` package.
 * @throws `invalid_argument`.
 */
export function mirrorToPostgres(
  node: {
    follow(
      definition: SessionDefinition,
      name: string,
      handler: ChangeHandler<unknown>,
      options: FollowOptions,
    ): AsyncDisposable;
  },
  definition: SessionDefinition,
  client: PgPool | PostgresJsClient,
  options: MirrorOptions = {},
): AsyncDisposable {
  const caller = "mirrorToPostgres";
  checkSessionType(caller, definition);
  validateStrictly<MirrorOptions>(caller, options, {
    table: option.string,
    name: option.string,
    takeOverFrom: option.string,
  });
  const { table = definition.name.replace(/\W/g, "_"), name = `postgres.${table}` } = options;
  if (!/^(\w{1,63}\.)?\w{1,63}$/.test(table)) {
    throw invalidOption(
      caller,
      'the option "table" must be "name" or "schema.name", each of up to 63 letters, digits and "_"',
    );
  }
  const host = createHost();
  const mirror = new MirrorTable(host, poolOf(caller, client, host), {
    table,
    type: definition.name,
    takeOverFrom: options.takeOverFrom,
  });
  // A row must hold the whole record, also while older code runs the mirror.
  const whole = { ...definition, isTable: false };
  return node.follow(whole, name, (changes, context) => mirror.write(changes, context), {
    onListed: (context) => mirror.removeUnlisted(context),
    onResumed: (context) => mirror.verify(context),
  });
}
